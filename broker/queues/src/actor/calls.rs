//! Dispatches the calls of brokers to the engine.

use super::{Actor, Responder};
use crate::Holder;
use tidelog_broker_cluster::rpc::{QueueCall, QueueReply, QueueStatus, SeekCall};

/// The most iterations for which a request for the counts waits until the engine has caught up with
/// the log.
const COUNT_ITERATIONS_MAX: u32 = 256;

impl Actor {
    pub(super) fn handle_call(&mut self, call: QueueCall, responder: Responder) {
        let reply = match call {
            QueueCall::Append(batch) => return self.append(batch, responder),
            QueueCall::Receive(call) => return self.receive(call, responder),
            QueueCall::AbandonReceive(call) => return self.abandon_receive(&call, responder),
            QueueCall::ChangeLeases(call) => return self.change_leases(&call, responder),
            QueueCall::Count(is_use) => {
                if is_use {
                    self.engine.note_use();
                }
                return self.counts.push(responder);
            }
            QueueCall::Consumer(call) if call.attach.is_some() && self.has_ended(&call.holder) => {
                QueueReply::of(
                    QueueStatus::Gone,
                    "the session of the consumer's broker has ended",
                )
            }
            QueueCall::Consumer(call) => self.engine.handle_consumer(&call),
            QueueCall::Purge(call) => return self.purge(call, responder),
            QueueCall::Seek(call) => self.seek(&call),
            QueueCall::Session(call) => self.engine.handle_session(&call),
            QueueCall::Named(request) => self.engine.handle_named(&request),
            QueueCall::Peek(call) => self.engine.peek(&call),
            QueueCall::CancelDelayed(list) => match self.engine.cancel_delayed(&list.offsets) {
                true => QueueReply::ok(),
                false => QueueReply::still_reading(),
            },
            QueueCall::Delete(call) => return self.delete(call, responder),
            QueueCall::Redeclare(()) => {
                self.engine.note_declaration();
                QueueReply::ok()
            }
            QueueCall::Flush(()) => return self.request_flush(responder),
            QueueCall::Read(_) => QueueReply::of(QueueStatus::Invalid, "not a stream"),
        };
        self.reply(responder, reply);
    }

    fn has_ended(&self, holder: &str) -> bool {
        let image = self.queues.cluster.metadata.load();
        Holder::parse(holder).is_some_and(|holder| image.catalog.has_ended(holder.broker_session))
    }

    fn seek(&mut self, call: &SeekCall) -> QueueReply {
        if self.engine.has_dead_letters() {
            return QueueReply::of(QueueStatus::Retry, "dead letters wait for their target");
        }
        let snapshot =
            (call.group.as_ref()).map(|group| self.partition.log().share_progress(group));
        match snapshot {
            None => self.engine.seek_to_offset(call),
            Some(Some(snapshot)) => self.engine.seek_to_snapshot(&snapshot),
            Some(None) => {
                return QueueReply::of(QueueStatus::Invalid, "the other queue has been deleted");
            }
        }
        QueueReply::ok()
    }

    pub(super) fn answer_counts(&mut self) {
        self.count_iterations += 1;
        let may_wait = self.count_iterations < COUNT_ITERATIONS_MAX && !self.engine.is_unreadable();
        if self.engine.is_behind() && may_wait {
            return;
        }
        self.count_iterations = 0;
        for responder in std::mem::take(&mut self.counts) {
            let key = (self.queue.id, self.partition.spec().partition);
            let forwarder = self.queues.forwarders.lock().get(&key).cloned();
            let (mut forwarder, obstacles) = (forwarder.map(Box::new), self.engine.obstacles());
            if !obstacles.is_empty() {
                forwarder.get_or_insert_default().obstacles = obstacles;
            }
            let reply = QueueReply {
                forwarder,
                ..QueueReply::with_counts(self.engine.counts())
            };
            self.reply(responder, reply);
        }
    }
}

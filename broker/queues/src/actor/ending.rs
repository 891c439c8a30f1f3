//! Deletes a queue at its leader, after its dead letters have left.
//!
//! If a target is unavailable, full or forbidden, a queue that is due for automatic deletion
//! *lingers*: it is served as before, until its dead letters have left or a client uses it again.

use super::{Actor, DELETE_RETRY, End, PUSH_TIMEOUT, Responder};
use futures_util::StreamExt as _;
use tidelog_broker_cluster::controller::catalog::delete_queue;
use tidelog_broker_cluster::rpc::{CountsRecord, DeleteCall, QueueReply, QueueStatus};
use tidelog_messaging::{DiscardReason, Discards};
use tidelog_replication::tasks;
use tokio::time::sleep;

/// The calls that wait until the dead letters in transit have been forwarded.
#[derive(Default)]
pub(super) struct Ending {
    flushes: Vec<Responder>,
    /// The call that deletes the queue, and the reply that it gets after the deletion.
    deletion: Option<(Responder, QueueReply)>,
    is_lingering: bool,
}

impl Actor {
    /// Deletes the queue if it meets the conditions of the call. The actor accepts no message and
    /// no consumer between the check and the deletion.
    pub(super) fn delete(&mut self, call: DeleteCall, responder: Responder) {
        self.engine.end_iteration();
        let mut counts = self.engine.counts();
        counts.consumers = counts.consumers.max(self.engine.may_be_in_use().into());
        // The dead letters that a target refuses would be lost, so a queue that has any is not
        // empty.
        counts.delayed += (counts.waiting_dead_letters).saturating_sub(self.engine.in_transit());
        let is_refused = (call.if_unused && counts.consumers > 0)
            || (call.if_empty && counts.ready + counts.delayed > 0);
        let reply = QueueReply::with_counts(counts);
        if is_refused {
            return self.reply(responder, reply);
        }
        self.ending.deletion = Some((responder, reply));
        self.end = Some(End::Abandoned);
    }

    pub(super) fn request_flush(&mut self, responder: Responder) {
        self.ending.flushes.push(responder);
    }

    /// Stops serving commands in this iteration if the queue must be deleted, or if a call waits
    /// for its dead letters.
    pub(super) fn check_ending(&mut self) {
        let is_abandoned = self.engine.is_abandoned();
        self.ending.is_lingering &= is_abandoned;
        if is_abandoned
            && !(self.ending.is_lingering && self.engine.in_transit() + self.engine.refused() > 0)
        {
            self.end = self.end.or(Some(End::Abandoned));
        } else if !self.ending.flushes.is_empty() && !self.engine.is_behind() {
            self.end = self.end.or(Some(End::Flush));
        }
    }

    /// Waits for the dead letters that `end` depends on. Returns `None` if the actor must continue.
    pub(super) async fn prepare_end(&mut self, end: End) -> Option<End> {
        if end == End::Reopen {
            // A client's change of the queue counts as a use.
            self.engine.note_use();
            self.complete_batches().await;
        }
        if !matches!(end, End::Abandoned | End::Flush) {
            return self.end;
        }
        self.end = None;
        let is_flushed = self.flush().await && self.engine.refused() == 0;
        for responder in std::mem::take(&mut self.ending.flushes) {
            let counts = CountsRecord {
                waiting_dead_letters: self.engine.in_transit(),
                // As in a deletion, the refused dead letters count as delayed.
                delayed: self.engine.refused(),
                ready: self.engine.unrouted(),
                ..CountsRecord::default()
            };
            self.reply(responder, QueueReply::with_counts(counts));
        }
        if end == End::Abandoned && self.end.is_none() {
            self.ending.is_lingering = !is_flushed;
            self.end = is_flushed.then_some(end);
        }
        if let Some((responder, mut reply)) = self.ending.deletion.take() {
            if self.end != Some(End::Abandoned) {
                let reason = "its dead letters wait for a target; `tidelog queue purge --dead-letters` discards them";
                reply = QueueReply::of(QueueStatus::Retry, reason);
            }
            self.reply(responder, reply);
        }
        self.end
    }

    /// Counts the messages that were discarded with a deleted queue.
    pub(super) fn count_remains(&mut self) {
        let (counts, mut discards) = (self.engine.counts(), Discards::default());
        let remains = counts.ready + counts.leased + counts.delayed + counts.waiting_dead_letters;
        discards.add(DiscardReason::QueueDeleted, remains);
        discards += self.engine.pending_discards();
        (self.queues.count_discards)(discards);
    }

    /// Completes the work that is in flight. The last replies of an abandoned queue are sent after
    /// its deletion.
    pub(super) async fn finish(&mut self, end: End) {
        if end == End::Lost {
            return;
        }
        // A publisher that misses its reply would have to report an unknown outcome.
        let mut events = std::mem::take(&mut self.events);
        let drained = async move { while events.next().await.is_some() {} };
        tasks::spawn(tokio::time::timeout(PUSH_TIMEOUT, drained));
        while let Some(effects) = self.steps.next().await {
            self.release(effects);
            if self.end == Some(End::Lost) {
                return;
            }
        }
        if end == End::Abandoned {
            if !self.partition.confirm_leader(self.epoch).await {
                return;
            }
            while let Err(error) = delete_queue(&self.queues.cluster, self.queue.id).await {
                tracing::info!("cannot delete an unused queue; will retry: {error}");
                sleep(DELETE_RETRY).await;
                if self.check().is_some() {
                    return;
                }
            }
            if self.queue.has_lasting_topic() {
                tracing::info!("deleted the unused queue {}", self.queue.resource);
            }
            let replies = std::mem::take(&mut self.effects.replies);
            replies.into_iter().for_each(|reply| reply());
        } else if end != End::Deleted {
            self.propose();
            if let Some(effects) = self.steps.next().await {
                self.release(effects);
            }
        }
    }
}

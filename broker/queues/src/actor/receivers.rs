//! Serves timed leases, and keeps the receives that wait for a message in the order of arrival.

use super::{Actor, Responder};
use crate::engine::LeaseRefusal;
use std::collections::{BTreeMap, HashMap};
use tidelog_broker_cluster::rpc::{
    AbandonReceive, DeliveredRecord, Disposition, LeaseCall, QueueReply, QueueStatus, ReceiveCall,
};

/// Identifies a waiting receive by the lock of its session (0 without a session) and its number in
/// the order of arrival.
type Ticket = (u64, u64);

#[derive(Default)]
pub(super) struct Receivers {
    waiting: BTreeMap<Ticket, (ReceiveCall, Responder)>,
    by_holder: HashMap<String, Ticket>,
    arrivals: u64,
}

impl Receivers {
    fn add(&mut self, call: ReceiveCall, responder: Responder) {
        self.arrivals += 1;
        let ticket = (call.session, self.arrivals);
        self.by_holder.insert(call.holder.clone(), ticket);
        self.waiting.insert(ticket, (call, responder));
    }

    fn first_of(
        &self,
        session: u64,
        has_credit: impl Fn(&ReceiveCall) -> bool,
    ) -> Option<(Ticket, &ReceiveCall)> {
        let (ticket, (call, _)) = self
            .waiting
            .range((session, 0)..=(session, u64::MAX))
            .find(|(_, (call, _))| has_credit(call))?;
        Some((*ticket, call))
    }

    /// Ends the wait of this holder's receive, without messages.
    fn dismiss(&mut self, holder: &str, reply: QueueReply) {
        let arrival = self.by_holder.remove(holder);
        if let Some((_, responder)) = arrival.and_then(|arrival| self.waiting.remove(&arrival)) {
            let _ = responder.send(reply);
        }
    }

    /// Ends all waits before their calls time out. The other broker calls again.
    pub fn dismiss_all(&mut self) {
        for (_, responder) in std::mem::take(self).waiting.into_values() {
            let _ = responder.send(QueueReply::ok());
        }
    }
}

impl Actor {
    pub(super) fn receive(&mut self, call: ReceiveCall, responder: Responder) {
        if call.session != 0 && !self.engine.has_session(call.session) {
            return self.reply(responder, QueueReply::lock_lost());
        }
        let repeated = QueueReply::of(QueueStatus::Invalid, "a later receive has this attempt id");
        self.receivers.dismiss(&call.holder, repeated);
        let mut records = self.engine.receive_again(&call);
        if records.is_empty() && !self.engine.is_unreadable() {
            records = self.engine.receive_timed(&call);
        }
        if !records.is_empty() {
            self.deliver(responder, records);
        } else if self.engine.is_unreadable() || (self.engine.is_behind() && !call.waits) {
            let _ = responder.send(QueueReply::still_reading());
        } else if call.waits {
            self.receivers.add(call, responder);
        } else {
            self.deliver(responder, records);
        }
    }

    /// Gives the ready messages to the receives that wait.
    pub(super) fn serve_receivers(&mut self) {
        if self.engine.is_recovering() {
            return;
        }
        for session in self.engine.take_woken_sessions().into_iter().chain([0]) {
            while let Some((ticket, call)) = self
                .receivers
                .first_of(session, |call| self.engine.has_credit(call))
                && let records = self.engine.receive_timed(call)
                && !records.is_empty()
                && let Some((call, responder)) = self.receivers.waiting.remove(&ticket)
            {
                self.receivers.by_holder.remove(&call.holder);
                self.deliver(responder, records);
            }
        }
    }

    fn deliver(&mut self, responder: Responder, records: Vec<DeliveredRecord>) {
        let reply = QueueReply {
            records,
            generation: self.engine.generation(),
            ..QueueReply::ok()
        };
        self.reply(responder, reply);
    }

    pub(super) fn abandon_receive(&mut self, call: &AbandonReceive, responder: Responder) {
        self.receivers.dismiss(&call.holder, QueueReply::ok());
        if call.returns_messages {
            self.engine.settle_all(&call.holder, Disposition::Unsent);
        }
        let _ = responder.send(QueueReply::ok());
    }

    pub(super) fn change_leases(&mut self, call: &LeaseCall, responder: Responder) {
        let mut reply = QueueReply::ok();
        for (index, change) in (0..).zip(&call.changes) {
            // A message is not settled without the annotations that were meant for it.
            let refused = reply.oversized.last().map(|at| &call.changes[*at as usize]);
            if refused.is_some_and(|refused| refused.offset == change.offset) {
                reply.oversized.push(index);
                continue;
            }
            match self.engine.change_lease(change, call.is_lenient) {
                Ok(()) => {}
                Err(LeaseRefusal::Stale) => reply.refused.push(index),
                Err(LeaseRefusal::Oversized) => reply.oversized.push(index),
            }
        }
        self.engine.note_use();
        self.reply(responder, reply);
    }
}

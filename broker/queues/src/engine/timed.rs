//! Timed leases that are named by tokens, so that any broker may change them.

use super::{Engine, FORWARDER};
use crate::index::DeliveryState;
use crate::source::Source;
use std::sync::Arc;
use tidelog_broker_cluster::rpc::{DeliveredRecord, Disposition, LeaseChangeRecord, ReceiveCall};
use tidelog_messaging::DiscardReason;

/// The prefix of the names of the holders of timed leases. Each receive has its own holder.
pub const TIMED_HOLDER_PREFIX: &str = "receive/";

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum LeaseRefusal {
    Stale,
    /// The annotations exceed a limit.
    Oversized,
}

impl<S: Source> Engine<S> {
    /// Renews the leases of an earlier receive with the same holder, and returns their messages.
    pub fn receive_again(&mut self, call: &ReceiveCall) -> Vec<DeliveredRecord> {
        let mut records = Vec::new();
        for offset in self.index.held_by(&call.holder) {
            if call.session == 0 {
                self.renew(offset, call.lease_ms);
            }
            records.extend(self.delivered(offset));
        }
        records
    }

    /// Leases the messages that are ready now. A message is followed by the others of its key. The
    /// session, if the call has one, must be locked.
    pub fn receive_timed(&mut self, call: &ReceiveCall) -> Vec<DeliveredRecord> {
        self.note_use();
        let holder: Arc<str> = call.holder.as_str().into();
        let session = self.sessions.key_of(call.session);
        let lease_ms = session.is_none().then_some(call.lease_ms);
        let (mut records, mut bytes, mut key) = (Vec::new(), 0, session);
        let mut deferred = call.deferred.iter().copied();
        while records.len() < call.messages as usize
            && bytes < call.bytes
            && self.may_lease()
            && self.has_credit(call)
            && !self.consumers.is_exclusive()
        {
            let next = if call.deferred.is_empty() {
                // This call also advances the scan, in case the key's next message is not in the
                // index yet.
                let any = self.next_ready().filter(|_| session.is_none());
                key.and_then(|key| self.index.next_of_key(key)).or(any)
            } else {
                deferred.find(|offset| self.is_deferred_for(*offset, session))
            };
            let Some(offset) = next else { break };
            if let Some(record) = self.lease_at(offset, &holder, lease_ms) {
                key = self.index.get(offset).and_then(|entry| entry.key);
                bytes += record.fields.len() as u64;
                records.push(record);
            }
        }
        records
    }

    /// Returns whether the window of the receive allows another lease.
    pub fn has_credit(&self, call: &ReceiveCall) -> bool {
        self.index.windows().has_credit(&call.holder)
    }

    fn is_deferred_for(&self, offset: i64, session: Option<u64>) -> bool {
        let deferred = self
            .index
            .get(offset)
            .filter(|e| e.delivery_state == DeliveryState::Deferred);
        deferred.is_some_and(|entry| match session {
            Some(_) => entry.key == session,
            None => entry.key.is_none_or(|key| !self.sessions.is_locked(key)),
        })
    }

    pub fn change_lease(
        &mut self,
        change: &LeaseChangeRecord,
        is_lenient: bool,
    ) -> Result<(), LeaseRefusal> {
        let offset = change.offset;
        let accepts = change.disposition() == Disposition::Accept && change.extend_ms.is_none();
        if change.generation != self.info.generation {
            return Err(LeaseRefusal::Stale);
        }
        let Some(entry) = self.index.get(offset) else {
            let is_superseded =
                !is_lenient && self.ack_history.is_superseded(offset, change.deliveries);
            return (accepts && !is_superseded && self.is_finished(offset))
                .then_some(())
                .ok_or(LeaseRefusal::Stale);
        };
        let deliveries = u32::from(entry.deliveries);
        let is_valid = match &entry.delivery_state {
            _ if accepts && is_lenient => deliveries >= change.deliveries,
            DeliveryState::Leased { holder, .. } => {
                (holder.starts_with(TIMED_HOLDER_PREFIX) || &**holder == FORWARDER)
                    && deliveries == change.deliveries
            }
            DeliveryState::Ready | DeliveryState::Delayed { .. } | DeliveryState::Deferred => false,
        };
        match (&change.annotations, change.extend_ms) {
            _ if !is_valid => return Err(LeaseRefusal::Stale),
            (Some(added), _) => {
                return self
                    .annotate(offset, added)
                    .then_some(())
                    .ok_or(LeaseRefusal::Oversized);
            }
            (None, Some(lease_ms)) => self.renew(offset, lease_ms),
            (None, None) => {
                // Pub/Sub counts a successful push as a use of its subscription.
                if accepts && self.settings().forwarding.is_some() {
                    self.note_use();
                }
                if accepts && !is_lenient && deliveries > 1 {
                    self.ack_history.add(offset, deliveries, self.now_ms);
                }
                self.settle_with_delay(offset, change.disposition(), change.delay_ms);
            }
        }
        Ok(())
    }

    /// Removes messages whose first delivery is not due. Returns false if it has not read all of
    /// them yet.
    pub fn cancel_delayed(&mut self, offsets: &[i64]) -> bool {
        self.index_ahead();
        for offset in offsets {
            let entry = self.index.get(*offset).filter(|e| e.deliveries == 0);
            if entry
                .is_some_and(|entry| matches!(entry.delivery_state, DeliveryState::Delayed { .. }))
            {
                self.discard(*offset, DiscardReason::Cancelled);
            }
        }
        !offsets.iter().any(|at| (self.scan..self.end).contains(at))
    }
}

//! Leases messages and settles them.

use super::entries::RETURNED;
use super::{Engine, LEASES_MAX};
use crate::index::{DeliveryState, Entry};
use crate::source::{Record, Source, Unreadable};
use std::sync::Arc;
use tidelog_broker_cluster::rpc::{DeliveredRecord, Disposition};
use tidelog_messaging::DiscardReason;
use tidelog_storage::log::DeadReason;

/// A request for timed leases, which belong to no connection.
#[derive(Debug, Clone)]
pub struct Receive {
    pub holder: Arc<str>,
    pub messages: usize,
    /// The most bytes to lease. The last message may exceed the limit.
    pub bytes: usize,
    pub lease_ms: u64,
}

pub(super) fn delivery(record: Record, entry: &Entry) -> DeliveredRecord {
    DeliveredRecord {
        offset: record.offset,
        timestamp_ms: record.timestamp_ms,
        deliveries: entry.deliveries.into(),
        failures: entry.failures.into(),
        first_delivered_ms: entry.first_delivered_ms,
        fields: record.fields,
        ..DeliveredRecord::default()
    }
}

impl<S: Source> Engine<S> {
    /// Leases the next message, without a deadline if `lease_ms` is `None`.
    pub(super) fn lease(
        &mut self,
        holder: &Arc<str>,
        lease_ms: Option<u64>,
    ) -> Option<DeliveredRecord> {
        while self.may_lease() {
            let offset = self.next_ready()?;
            if let Some(record) = self.lease_at(offset, holder, lease_ms) {
                return Some(record);
            }
        }
        None
    }

    pub(super) fn may_lease(&self) -> bool {
        self.index.counts().leased < LEASES_MAX && !self.is_unreadable
    }

    /// Leases the message at `offset`. Returns `None` if the message has expired, or if
    /// [`Engine::read_record`] does.
    pub(super) fn lease_at(
        &mut self,
        offset: i64,
        holder: &Arc<str>,
        lease_ms: Option<u64>,
    ) -> Option<DeliveredRecord> {
        let now_ms = self.now_ms;
        if self.index.get(offset)?.expires_ms <= now_ms {
            self.dead_letter(offset, DeadReason::Expired);
            return None;
        }
        let record = self.read_record(offset)?;
        let deadline_ms = lease_ms.map_or(0, |ms| now_ms.saturating_add_unsigned(ms));
        let mut delivered = DeliveredRecord::default();
        self.index.change(offset, |entry| {
            // Only timed leases record this time, so that the leases of a consumer can be stored as
            // one state batch.
            if entry.first_delivered_ms == 0 && deadline_ms != 0 {
                entry.first_delivered_ms = now_ms;
            }
            entry.deliveries = entry.deliveries.saturating_add(1);
            entry.delivery_state = DeliveryState::Leased {
                holder: holder.clone(),
                deadline_ms,
            };
            delivered = delivery(record, entry);
        });
        self.dequeued += u64::from(delivered.deliveries == 1);
        self.index.totals().redelivered += u64::from(delivered.deliveries > 1);
        Some(delivered)
    }

    /// Returns the current delivery of a leased message.
    pub(super) fn delivered(&mut self, offset: i64) -> Option<DeliveredRecord> {
        let record = self.read_record(offset)?;
        Some(delivery(record, self.index.get(offset)?))
    }

    /// Reads the record of a message. Returns `None` if the log is unreadable, or if the record is
    /// gone, in which case its message has been finished.
    pub(super) fn read_record(&mut self, offset: i64) -> Option<Record> {
        self.spend(1);
        match self.source.record(offset) {
            Ok(Some(record)) => return Some(self.with_annotations(record)),
            Ok(None) => self.discard(offset, DiscardReason::Retention),
            Err(Unreadable) => self.is_unreadable = true,
        }
        None
    }

    /// Leases the messages that are ready now, in the order of delivery. Stops before a lower
    /// offset, because a Kafka consumer sorts what it receives. Also stops after the last attempt
    /// of a message, so that a later one which crashes the consumer cannot exhaust it.
    pub fn receive(&mut self, request: &Receive) -> Vec<DeliveredRecord> {
        self.note_use();
        let (mut records, mut bytes) = (Vec::<DeliveredRecord>::new(), 0);
        while records.len() < request.messages
            && bytes < request.bytes
            && !self.consumers.is_exclusive()
            && self.next_ready() > records.last().map(|last| last.offset)
            && let Some(record) = self.lease(&request.holder, Some(request.lease_ms))
        {
            let limit = self.settings().delivery_limit;
            let is_last_attempt = limit.is_some_and(|max| record.failures >= max.max(1).into());
            bytes += record.fields.len();
            records.push(record);
            if is_last_attempt {
                break;
            }
        }
        records
    }

    /// Returns the number of the message's deliveries, if `holder` holds it.
    pub fn lease_of(&self, holder: &str, offset: i64) -> Option<u16> {
        let entry = self.index.get(offset)?;
        let is_held = matches!(&entry.delivery_state, DeliveryState::Leased { holder: by, .. } if **by == *holder);
        is_held.then_some(entry.deliveries)
    }

    /// Returns whether the message was read, and no consumer can get it any more.
    pub fn is_finished(&self, offset: i64) -> bool {
        offset < self.scan && self.index.get(offset).is_none()
    }

    /// Makes a lease end `lease_ms` from now.
    pub fn renew(&mut self, offset: i64, lease_ms: u64) {
        let renewed_ms = self.now_ms.saturating_add_unsigned(lease_ms);
        self.index.change(offset, |entry| {
            if let DeliveryState::Leased { deadline_ms, .. } = &mut entry.delivery_state {
                *deadline_ms = renewed_ms;
            }
        });
    }

    /// Ends the lease of a message, which must be leased.
    pub fn settle(&mut self, offset: i64, disposition: Disposition) {
        self.settle_with_delay(offset, disposition, None);
    }

    /// Ends the lease of a message. `delay_ms`, if it is set, replaces the queue's retry delay.
    pub(super) fn settle_with_delay(
        &mut self,
        offset: i64,
        disposition: Disposition,
        delay_ms: Option<u64>,
    ) {
        let Some(entry) = self.index.get(offset) else {
            return;
        };
        let (mut deliveries, mut failures) = (entry.deliveries, entry.failures);
        let mut delivery_state = DeliveryState::Ready;
        let is_deferred = entry.is_deferred || disposition == Disposition::Defer;
        match disposition {
            Disposition::Accept => {
                self.note_acceptance();
                self.index.totals().acknowledged += 1;
                return self.index.finish(offset);
            }
            Disposition::Reject => return self.dead_letter(offset, DeadReason::Rejected),
            Disposition::Defer => {}
            Disposition::Unsent => deliveries = deliveries.saturating_sub(1),
            Disposition::Fail | Disposition::Release => {
                failures = failures.saturating_add((disposition == Disposition::Fail).into());
                if self
                    .settings()
                    .delivery_limit
                    .is_some_and(|max| failures > max)
                {
                    return self.dead_letter(offset, DeadReason::Exhausted);
                }
                if entry.is_immediate {
                    return self.dead_letter(offset, DeadReason::Expired);
                }
                let delay_ms = delay_ms.unwrap_or_else(|| self.retry_delay_ms(deliveries));
                delivery_state =
                    self.set_state_until(self.now_ms.saturating_add_unsigned(delay_ms));
            }
        }
        let comes_first = self.settings().has_two_priorities && deliveries > 0;
        self.index.change(offset, |entry| {
            (entry.deliveries, entry.failures) = (deliveries, failures);
            if comes_first {
                entry.priority = RETURNED;
            }
            entry.delivery_state = if is_deferred {
                DeliveryState::Deferred
            } else {
                delivery_state
            };
            entry.is_deferred = is_deferred;
            if deliveries == 0 {
                entry.first_delivered_ms = 0;
            }
        });
    }

    /// Ends all leases of a holder.
    pub fn settle_all(&mut self, holder: &str, disposition: Disposition) {
        for offset in self.index.held_by(holder) {
            self.settle(offset, disposition);
        }
    }

    /// Ends the leases of a holder that has closed cleanly. Only the first message may have been
    /// attempted, and only if `is_first_attempted`; the others were merely prefetched.
    pub fn close_holder(&mut self, holder: &str, is_first_attempted: bool) {
        if is_first_attempted && let Some(first) = self.index.held_by(holder).first() {
            self.settle(*first, Disposition::Fail);
        }
        self.settle_all(holder, Disposition::Unsent);
    }

    fn retry_delay_ms(&self, deliveries: u16) -> u64 {
        let settings = self.settings();
        let delay_ms = settings.retry_delay_ms.unwrap_or(0);
        let delay_ms = delay_ms.saturating_mul(deliveries.into());
        delay_ms.min(settings.retry_delay_max_ms.unwrap_or(u64::MAX))
    }

    pub(super) fn run_timers(&mut self) {
        while self.work_left > 0
            && let Some((at_ms, offset)) = self.index.first_timer()
            && at_ms <= self.now_ms
        {
            self.spend(1);
            match self
                .index
                .get(offset)
                .map(|entry| entry.delivery_state.clone())
            {
                Some(DeliveryState::Leased { holder, .. }) if self.consumers.contains(&holder) => {
                    self.time_out(&holder);
                }
                Some(DeliveryState::Leased { .. }) => self.settle(offset, Disposition::Fail),
                _ => self.index.move_locally(offset, DeliveryState::Ready),
            }
        }
    }
}

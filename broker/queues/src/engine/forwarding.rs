//! Leases messages to a front end's forwarder.

use super::Engine;
use crate::source::Source;
use tidelog_broker_cluster::rpc::{DeliveredRecord, Disposition};
use tidelog_messaging::FORWARD_TIMEOUT;

/// The holder of the messages that a front end's forwarder works on.
pub const FORWARDER: &str = "forwarder";
/// The most messages that may wait for a retry before a forwarder stops taking new ones. An
/// unreachable receiver would otherwise put the whole backlog into the replicated state.
const RETRYING_MAX: u64 = 10_000;

impl<S: Source> Engine<S> {
    /// Leases messages that were appended up to `until_ms` to a forwarder. A forwarder that
    /// `keeps_order` by itself gets several messages of a key together.
    pub fn lease_to_forwarder(
        &mut self,
        (messages, bytes_max): (usize, usize),
        until_ms: i64,
        keeps_order: bool,
    ) -> Vec<DeliveredRecord> {
        let (holder, lease_ms) = (FORWARDER.into(), 2 * FORWARD_TIMEOUT.as_millis() as u64);
        let (mut records, mut bytes, mut key) = (Vec::new(), 0, None);
        while records.len() < messages
            && bytes < bytes_max
            && self.may_lease()
            && self.index.counts().retrying < RETRYING_MAX
        {
            // This call also advances the scan, in case the key's next message is not in the index
            // yet.
            let any = self.next_appended_until(until_ms);
            let following = key.and_then(|key| self.index.next_of_key(key));
            let Some(offset) = following.or(any) else {
                break;
            };
            if keeps_order && until_ms == i64::MAX {
                key = self.index.get(offset).and_then(|entry| entry.key);
            }
            let record = self.lease_at(offset, &holder, Some(lease_ms));
            bytes += record.as_ref().map_or(0, |record| record.fields.len());
            records.extend(record);
        }
        records
    }

    fn next_appended_until(&mut self, until_ms: i64) -> Option<i64> {
        loop {
            let offset = self.next_ready()?;
            if let Some(record) = self.read_record(offset) {
                return (record.timestamp_ms <= until_ms).then_some(offset);
            }
        }
    }

    /// Returns whether the forwarder has no more messages that were appended up to `until_ms`.
    pub fn has_forwarded(&mut self, until_ms: i64) -> bool {
        self.next_appended_until(until_ms).is_none()
            && !self.is_behind()
            && !self.index.is_holder(FORWARDER)
            && self.index.counts().retrying == 0
    }

    /// Releases the forwarder's leases that it does not know of, such as a previous leader's.
    pub fn release_from_forwarder(&mut self, sorted_known: &[i64]) {
        for offset in self.index.held_by(FORWARDER) {
            if sorted_known.binary_search(&offset).is_err() {
                self.settle(offset, Disposition::Release);
            }
        }
    }
}

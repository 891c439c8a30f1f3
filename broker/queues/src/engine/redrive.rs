//! The two ends of a redrive: a dead-letter queue leases the messages that it names, and the
//! original queue delivers finished messages again.

use super::Engine;
use super::leases::Receive;
use super::read_ahead::PARTITION_MAX;
use crate::index::DeliveryState;
use crate::source::Source;
use tidelog_broker_cluster::rpc::DeliveredRecord;

impl<S: Source> Engine<S> {
    /// Leases the messages at these ascending offsets, except for those that are leased or finished.
    /// Also returns how many of the offsets it has handled, which is 0 while it must read on.
    pub fn receive_at(
        &mut self,
        request: &Receive,
        offsets: &[i64],
    ) -> (Vec<DeliveredRecord>, usize) {
        let (mut records, mut bytes) = (Vec::new(), 0);
        for (handled, &offset) in offsets.iter().enumerate() {
            while (self.scan..self.end).contains(&offset)
                && !self.is_behind()
                && self.read_ahead_used() < PARTITION_MAX
            {
                self.scan_more();
            }
            if self.is_behind() || bytes >= request.bytes {
                return (records, handled);
            }
            let state = self.index.get(offset).map(|entry| &entry.delivery_state);
            if !matches!(state, None | Some(DeliveryState::Leased { .. }))
                && self.may_lease()
                && let Some(record) = self.lease_at(offset, &request.holder, Some(request.lease_ms))
            {
                bytes += record.fields.len();
                records.push(record);
            }
        }
        (records, offsets.len())
    }

    /// Makes finished messages ready again, with new delivery counts. Returns the offsets that the
    /// queue cannot deliver, or `None` if the call must be repeated.
    ///
    /// A record past half of the topic's `retention_ms` counts as missing, because its dead letter
    /// is removed, and retention could then delete the only copy.
    pub fn redeliver(&mut self, offsets: &[i64], retention_ms: i64) -> Option<Vec<i64>> {
        let oldest_ms = match retention_ms {
            ..0 => i64::MIN,
            _ => self.now_ms.saturating_sub(retention_ms / 2),
        };
        let mut leaving = Vec::from_iter(self.outbox.offsets());
        leaving.sort_unstable_by_key(|span| *span.start());
        let (stored, mut missing) = (self.source.bounds().0..self.end, Vec::new());
        for &offset in offsets {
            let span = leaving.get(leaving.partition_point(|span| *span.end() < offset));
            let is_leaving = span.is_some_and(|span| span.contains(&offset));
            if is_leaving || !stored.contains(&offset) || self.named.is_some() {
                missing.push(offset);
                continue;
            }
            if !self.is_finished(offset) {
                continue;
            }
            let record = self
                .read_record(offset)
                .filter(|record| record.timestamp_ms >= oldest_ms && self.passes_filter(record));
            if self.is_behind() {
                return None;
            }
            let entry = record.map(|record| self.entry_of(&record));
            let Some(entry) = entry.filter(|entry| entry.expires_ms > self.now_ms) else {
                missing.push(offset);
                continue;
            };
            let indexed = self
                .index
                .first_from(0)
                .map_or(self.scan, |(first, _)| first);
            let unfinished = leaving
                .first()
                .map_or(indexed, |span| indexed.min(*span.start()));
            if offset < unfinished {
                self.index.reopen(offset, unfinished);
            }
            self.index.insert(offset, entry);
            self.index.change(offset, |_| ());
        }
        Some(missing)
    }
}

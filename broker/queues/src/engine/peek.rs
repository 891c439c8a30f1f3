//! Reads unfinished messages without leasing them.

use super::Engine;
use super::leases::delivery;
use crate::index::{DeliveryState, Entry};
use crate::source::{Record, Source};
use tidelog_broker_cluster::rpc::{PeekCall, PeekedState, QueueReply};
use tidelog_messaging::record::scheduling;

const PEEK_BYTES_MAX: usize = 4 << 20;

impl<S: Source> Engine<S> {
    /// Reads unfinished messages. It stops when the iteration's work is used up, so the reply may
    /// be empty before the end of the queue.
    pub fn peek(&mut self, call: &PeekCall) -> QueueReply {
        let (mut reply, mut next, mut bytes) = (QueueReply::ok(), call.from, 0);
        while reply.records.len() < call.messages as usize
            && bytes < PEEK_BYTES_MAX
            && next < self.end
            && !self.is_behind()
        {
            let Some((record, entry)) = self.peek_next(&mut next) else {
                continue;
            };
            let state = match entry.delivery_state {
                DeliveryState::Leased { .. } => PeekedState::Leased,
                // Only a peek finds a deferred message, which expires when a receive names it.
                DeliveryState::Deferred => PeekedState::Deferred,
                _ if entry.expires_ms <= self.now_ms => continue,
                DeliveryState::Ready => PeekedState::Ready,
                DeliveryState::Delayed { .. } => PeekedState::Delayed,
            };
            if call.key.is_none() || call.key.as_deref() == scheduling(&record.fields).key {
                bytes += record.fields.len();
                let mut peeked = delivery(record, &entry);
                peeked.set_state(state);
                reply.records.push(peeked);
            }
        }
        if self.is_unreadable {
            return QueueReply::still_reading();
        }
        reply.next_offset = if next < self.end { next } else { -1 };
        reply
    }

    /// Advances `next` by at least one offset. Records beyond the scan position stay out of the
    /// index.
    fn peek_next(&mut self, next: &mut i64) -> Option<(Record, Entry)> {
        if let Some((offset, entry)) = self.index.first_from(*next) {
            let entry = entry.clone();
            *next = offset + 1;
            return Some((self.read_record(offset)?, entry));
        }
        if *next < self.scan {
            *next = self.scan;
            return None;
        }
        self.spend(1);
        let Ok((records, after)) = self.source.read(*next) else {
            self.is_unreadable = true;
            return None;
        };
        let record = records.first().cloned();
        *next = record.as_ref().map_or(after, |record| record.offset + 1);
        let record = record.filter(|record| self.passes_filter(record))?;
        let entry = self.entry_of(&record);
        Some((record, entry))
    }
}

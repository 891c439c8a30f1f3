//! The offsets that no member has acquired yet. Not all of them are jobs: transaction markers,
//! aborted or compacted records, and copies for other groups are never delivered.

use super::SharePartition;
use super::batches::{Batches, ReadOptions};
use std::sync::Arc;

/// Bytes of the backlog whose batch headers are inspected. The rest counts as deliverable, because
/// every metrics scrape would otherwise read the whole backlog.
const SCAN_BYTES: usize = 256 << 10;
/// Scans in a row while none finds a deliverable record, as in a large aborted transaction.
const MAX_SCANS: usize = 64;

/// What the start of a backlog contains.
#[derive(Debug, Default)]
pub struct Backlog {
    /// Offsets without a deliverable record.
    pub undeliverable: i64,
    /// The offset after the undeliverable ones at the start.
    pub first_offset: i64,
    /// The batch timestamp of the first deliverable record, if one was found.
    pub first_timestamp_ms: Option<i64>,
}

impl SharePartition {
    /// Inspects the offsets from `from` up to `end`. Offsets that cannot be read count as
    /// deliverable: the fetch that reaches them reports the error.
    pub(super) fn backlog(&self, from: i64, end: i64) -> Backlog {
        // Every metrics scrape comes here, so nothing is downloaded.
        let reader = self.reader(None);
        let options = ReadOptions {
            group: &self.context.source.group,
            read_committed: self.config().read_committed,
            max_bytes: SCAN_BYTES,
            at_least_one: true,
        };
        let mut backlog = Backlog {
            first_offset: from,
            ..Backlog::default()
        };
        for _ in 0..MAX_SCANS {
            let from = backlog.first_offset;
            let batches = Batches::read(reader, &[(from, end - 1)], options).unwrap_or_default();
            for part in &batches.found {
                let offsets = part.last + 1 - part.first.max(from);
                match part.batch {
                    Some(batch) => {
                        backlog.undeliverable += (offsets - i64::from(batch.record_count)).max(0);
                        backlog
                            .first_timestamp_ms
                            .get_or_insert(batch.max_timestamp);
                    }
                    None => {
                        backlog.undeliverable += offsets;
                        if backlog.first_timestamp_ms.is_none() {
                            backlog.first_offset = part.last + 1;
                        }
                    }
                }
            }
            if backlog.first_timestamp_ms.is_some() || backlog.first_offset == from {
                break;
            }
        }
        backlog
    }

    /// Moves past the undeliverable offsets at the start of the backlog. Once retention has deleted
    /// them, they are indistinguishable from jobs and would count as lost.
    pub fn skip_undeliverable(self: &Arc<Self>) {
        let (_, from) = self.fetch_position();
        let end = self.context.partition.log().log_end_offset();
        let first = self.backlog(from, end).first_offset;
        if first > from {
            drop(self.change(|state, _, _| Ok(state.skip(from, first - 1))));
        }
    }
}

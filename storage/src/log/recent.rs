//! Serves consumers at the end of the log from the bytes that producers sent.
//!
//! This process verified those bytes when they arrived, and they have not left its memory since, so
//! they need no second checksum. The leader offers a batch before it proposes it, and
//! [`PartitionLog::append`] recognizes the batch by its address. Batches that arrive in any other
//! way, such as a follower's, are never served from memory. The exception is a transaction's marker,
//! which is small enough to be verified and copied when it is applied.
//!
//! Only offsets of the active segment are served. Compaction and tiering leave that segment alone,
//! an erasure closes it, and a repair restores the same bytes, so nothing here is ever invalidated.

use super::PartitionLog;
use super::append::Accepted;
use super::read::LogRead;
use super::read_activity::ReadActivity;
use super::recent_cache::RequestBuffer;
use super::slice::Slice;
use crate::batch::{HEADER_BYTES, batch_crc};
use crate::ids::Offset;
use bytes::Bytes;
use parking_lot::Mutex;
use std::collections::VecDeque;
use std::sync::Weak;

/// The most batches that a log lists, both before and after they are applied. A consumer that is
/// further behind reads many small batches, which one range of the segment serves more cheaply.
pub(super) const BATCHES_MAX: usize = 512;
/// A consumer that lags by no more than this counts as reading the end of the log.
const NEAR_END_BYTES: u64 = 8 << 20;

/// The batches of one log that the broker's cache may still hold.
pub struct RecentBatches {
    /// Whether consumers read near the end of the log.
    consumers: ReadActivity,
    lists: Mutex<Lists>,
}

#[derive(Default)]
struct Lists {
    /// Batches that have not been applied, with their addresses, roughly in the order of proposal.
    offered: VecDeque<(usize, Weak<Bytes>)>,
    /// In offset order, with gaps where batches were not kept.
    applied: VecDeque<AppliedBatch>,
}

struct AppliedBatch {
    base_offset: Offset,
    next_offset: Offset,
    /// As in the segment, with the assigned offset and leader epoch.
    header: [u8; HEADER_BYTES],
    body: Body,
}

enum Body {
    /// The whole batch, as the producer sent it.
    Sent(Weak<Bytes>),
    /// The bytes after the header of a marker.
    Marker(Bytes),
}

impl Body {
    /// The bytes after the header, unless the cache has evicted them.
    fn records(&self) -> Option<Bytes> {
        match self {
            Body::Sent(sent) => Some(sent.upgrade()?.slice(HEADER_BYTES..)),
            Body::Marker(records) => Some(records.clone()),
        }
    }
}

impl Default for RecentBatches {
    fn default() -> RecentBatches {
        RecentBatches {
            consumers: ReadActivity::inactive(),
            lists: Mutex::default(),
        }
    }
}

impl RecentBatches {
    /// Assigns their offsets to those of `batches` that were offered. Call it before they become
    /// readable, or a waiting consumer would miss them.
    pub(super) fn record_applied(&self, batches: &[Accepted<'_>]) {
        let mut lists = self.lists.lock();
        if lists.offered.is_empty() && lists.applied.is_empty() {
            return;
        }
        for batch in batches {
            let body = match batch.header.is_control() {
                true => verified_marker(batch),
                false => lists.take_offered(batch),
            };
            let Some(body) = body else {
                continue;
            };
            if lists.applied.len() == BATCHES_MAX {
                lists.applied.pop_front();
            }
            lists.applied.push_back(AppliedBatch {
                base_offset: batch.header.base_offset,
                next_offset: batch.header.last_offset() + 1,
                header: batch.patched,
                body,
            });
        }
    }

    /// Ages the record of consumer reads, and frees the lists if the cache has evicted their batches.
    pub(super) fn release_idle(&self) {
        self.consumers.tick();
        let mut lists = self.lists.lock();
        lists.forget_evicted();
        lists.offered.shrink_to_fit();
        lists.applied.shrink_to_fit();
    }
}

fn verified_marker(batch: &Accepted<'_>) -> Option<Body> {
    let whole = Bytes::from([&batch.patched, batch.rest].concat());
    (batch_crc(&whole) == batch.header.crc).then(|| Body::Marker(whole.slice(HEADER_BYTES..)))
}

impl Lists {
    fn take_offered(&mut self, batch: &Accepted<'_>) -> Option<Body> {
        let address = batch.rest.as_ptr().addr().wrapping_sub(HEADER_BYTES);
        // The address of an evicted batch may have been reused.
        let is_same =
            |(offered, sent): &(usize, Weak<Bytes>)| *offered == address && sent.strong_count() > 0;
        let position = self.offered.iter().position(is_same)?;
        Some(Body::Sent(self.offered.remove(position)?.1))
    }

    /// A marker goes with the batches before it.
    fn forget_evicted(&mut self) {
        let Lists { offered, applied } = self;
        let is_evicted = |sent: &Weak<Bytes>| sent.strong_count() == 0;
        while offered.pop_front_if(|(_, sent)| is_evicted(sent)).is_some() {}
        let is_gone = |batch: &mut AppliedBatch| match &batch.body {
            Body::Sent(sent) => is_evicted(sent),
            Body::Marker(_) => true,
        };
        while applied.pop_front_if(is_gone).is_some() {}
    }

    /// Returns `None` if a batch that belongs to the result is missing.
    fn read(
        &self,
        from: Offset,
        upper: Offset,
        max_bytes: usize,
        min_one_batch: bool,
    ) -> Option<LogRead> {
        let first = self.applied.partition_point(|b| b.next_offset <= from);
        let mut batches = self.applied.range(first..);
        let (mut headers, mut bodies) = (Vec::new(), Vec::new());
        let (mut next_offset, mut bytes) = (from, 0);
        while next_offset < upper {
            let batch = batches.next().filter(|b| b.base_offset <= next_offset)?;
            let records = batch.body.records()?;
            let batch_bytes = HEADER_BYTES + records.len();
            if bytes + batch_bytes > max_bytes && !(min_one_batch && bytes == 0) {
                break;
            }
            headers.extend_from_slice(&batch.header);
            bodies.push(records);
            bytes += batch_bytes;
            next_offset = batch.next_offset;
        }
        let mut headers = Bytes::from(headers);
        let parts = bodies
            .into_iter()
            .flat_map(|body| [headers.split_to(HEADER_BYTES), body]);
        Some(LogRead {
            slices: parts.map(Slice::from).collect(),
            bytes,
            next_offset,
            ..LogRead::default()
        })
    }
}

impl PartitionLog {
    /// Keeps `batch` in memory if consumers read the end of this log. The caller must have verified
    /// its checksum, and then proposes the same `Bytes`. The batch must keep no memory alive other
    /// than `request`, or a copy of itself.
    pub fn offer_verified(&self, batch: &Bytes, request: &mut RequestBuffer<'_>) {
        if !self.recent.consumers.is_active() {
            return;
        }
        let Some(sent) = request.keep(batch) else {
            return;
        };
        let mut lists = self.recent.lists.lock();
        lists.forget_evicted();
        if lists.offered.len() == BATCHES_MAX {
            lists.offered.pop_front();
        }
        lists.offered.push_back((batch.as_ptr().addr(), sent));
    }

    /// Returns from memory the bytes that [`PartitionLog::read`] would return, or `None` if that
    /// method has to be called. Each batch takes two slices: its header and its records.
    ///
    /// A call near the end of the log makes the log keep the batches that are offered next.
    pub fn read_recent(
        &self,
        from: Offset,
        upper: Offset,
        max_bytes: usize,
        min_one_batch: bool,
    ) -> Option<LogRead> {
        let recent = &self.recent;
        let end = self.log_end_offset();
        let upper = upper.min(end);
        let is_readable = (self.log_start_offset()..upper).contains(&from)
            && self.check_open().is_ok()
            && !self.is_behind(from)
            && self.erasure_of_read(from).is_none();
        let read = match is_readable {
            true => (recent.lists.lock()).read(from, upper, max_bytes, min_one_batch),
            false => None,
        };
        if read.is_some() || from == end || self.bytes_behind(from) <= NEAR_END_BYTES {
            recent.consumers.record_fetch();
        }
        read
    }
}

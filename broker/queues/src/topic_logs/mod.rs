//! The leader's part of [`tidelog_messaging::Topics`]: selective scans, and the search for messages
//! that must be appended only once. None of this state is replicated.

mod summaries;
#[cfg(test)]
mod tests;

use crate::Source;
use bytes::Bytes;
use parking_lot::Mutex;
use std::collections::HashMap;
use std::ops::Range;
use std::sync::{Arc, Weak};
use summaries::Summaries;
use tidelog_messaging::record::scheduling;
use tokio::sync::{Mutex as TurnLock, OwnedMutexGuard, Semaphore};
use uuid::Uuid;

const CONCURRENT_SCANS: usize = 2;
/// The most reads of one search, each of about 64 KiB.
const SEARCH_READS_MAX: usize = 64;

/// A topic, a partition and the writer's name.
type Writer = (Uuid, i32, String);

pub struct TopicLogs {
    pub summaries: Summaries,
    /// Throttles selective scans, which read much more than they return.
    pub scans: Semaphore,
    turns: Mutex<HashMap<Writer, Weak<TurnLock<()>>>>,
}

impl Default for TopicLogs {
    fn default() -> TopicLogs {
        TopicLogs {
            summaries: Summaries::default(),
            scans: Semaphore::new(CONCURRENT_SCANS),
            turns: Mutex::default(),
        }
    }
}

impl TopicLogs {
    /// Waits until the writer's earlier operations have ended, and returns the lock that keeps its
    /// later ones waiting.
    pub fn turn(&self, writer: Writer) -> impl Future<Output = OwnedMutexGuard<()>> + use<> {
        let mut turns = self.turns.lock();
        if turns.len() == turns.capacity() {
            turns.retain(|_, lock| lock.strong_count() > 0);
            let in_use = turns.len();
            turns.reserve(in_use);
        }
        let known = turns.entry(writer).or_default();
        let lock = known.upgrade().unwrap_or_default();
        *known = Arc::downgrade(&lock);
        lock.lock_owned()
    }
}

/// Searches the first part of `offsets` for the deduplication ids of `records`. Returns the indexes
/// of those that it has found, and the offset at which it has stopped. Returns `None` if the log is
/// unreadable.
pub fn search(
    source: &mut dyn Source,
    offsets: Range<i64>,
    records: &[Bytes],
) -> Option<(Vec<u32>, i64)> {
    let ids = records
        .iter()
        .zip(0..)
        .filter_map(|(fields, index)| Some((scheduling(fields).dedup_id?, index)));
    let mut missing: HashMap<Vec<u8>, u32> = ids.map(|(id, index)| (id.to_vec(), index)).collect();
    let (mut found, mut next) = (Vec::new(), offsets.start.max(source.bounds().0));
    for _ in 0..SEARCH_READS_MAX {
        if next >= offsets.end || missing.is_empty() {
            break;
        }
        let (stored, after) = source.read(next).ok()?;
        found.extend(
            stored
                .iter()
                .filter_map(|record| missing.remove(scheduling(&record.fields).dedup_id?)),
        );
        next = after;
    }
    Some((found, next))
}

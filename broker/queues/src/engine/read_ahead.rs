//! Decides how far the engine reads ahead of its deliveries.

use super::Engine;
use crate::source::{Record, Source, Unreadable};
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use tidelog_messaging::record::scheduling;

/// The most unfinished messages that the leader keeps in memory for a partition.
pub(super) const PARTITION_MAX: usize = 1_000_000;
/// The most unfinished messages in memory for all partitions of a broker. At this limit, only the
/// partitions that have nothing to deliver continue to read.
const BROKER_MAX: usize = 4_000_000;
/// The number of messages that a partition may keep although the others have used up the broker's
/// budget.
const PARTITION_MIN: usize = 10_000;

/// One partition's part of the messages that the broker keeps in memory.
#[derive(Debug, Default)]
pub struct Budget {
    total: Arc<AtomicUsize>,
    own: usize,
}

impl Budget {
    pub fn within(total: Arc<AtomicUsize>) -> Budget {
        Budget { total, own: 0 }
    }

    pub(super) fn set(&mut self, own: usize) {
        let change = own.wrapping_sub(std::mem::replace(&mut self.own, own));
        if change != 0 {
            self.total.fetch_add(change, Ordering::Relaxed);
        }
    }

    /// Returns the most messages that the partition may keep now.
    pub(super) fn limit(&self) -> usize {
        let others = self.total.load(Ordering::Relaxed).saturating_sub(self.own);
        (BROKER_MAX.saturating_sub(others)).clamp(PARTITION_MIN, PARTITION_MAX)
    }
}

impl Drop for Budget {
    fn drop(&mut self) {
        self.set(0);
    }
}

impl<S: Source> Engine<S> {
    pub(super) fn read_ahead_used(&self) -> usize {
        self.index.size() + self.outbox.spans()
    }

    /// Makes the scan run ahead from now on, and advances it as far as the iteration allows.
    pub(super) fn index_ahead(&mut self) {
        self.is_eager = true;
        self.next_ready();
    }

    /// Reads some more records if they may come before the next message. Returns whether it did.
    pub(super) fn read_ahead(&mut self) -> bool {
        // Nothing overtakes the ready messages of a sequential queue.
        let is_waiting = self.settings().is_sequential && self.index.counts().ready > 0;
        let is_stalled = self.index.head().is_none() && !is_waiting;
        let limit = if is_stalled {
            PARTITION_MAX
        } else {
            self.budget.limit()
        };
        // Markers, aborted and erased records must not count as ready messages, so the scan passes
        // them. Neither must the copies that were redriven for other queues, so a queue that
        // seems full reads on before it drops or refuses a message.
        let has_gaps = self.scan < self.markers_end.max(self.erased_end);
        if self.is_eager || is_stalled || has_gaps || self.exceeds_limit(1, 0) {
            let has_room = self.scan < self.end && self.read_ahead_used() < limit;
            if has_room {
                self.scan_more();
            }
            return has_room;
        }
        let from = self.inspected.max(self.scan);
        let has_priorities = self.settings().max_priority.is_some_and(|max| max > 0);
        let is_due = has_priorities && from < self.end && from - self.scan < limit as i64;
        if is_due {
            self.inspect(from);
        }
        is_due
    }

    /// Looks for a message with a priority or a delay, without adding to the index. Many queues
    /// allow priorities that no publisher sets, and their waiting messages thus take no memory.
    fn inspect(&mut self, from: i64) {
        let is_special = |record: &Record| {
            let fields = scheduling(&record.fields);
            fields.priority.is_some_and(|priority| priority > 0) || fields.due_ms.is_some()
        };
        match self.source.read(from) {
            Ok((records, next)) => {
                let work = records.len().max(1);
                self.is_eager = records.iter().any(is_special);
                self.inspected = next;
                self.spend(work);
            }
            Err(Unreadable) => self.is_unreadable = true,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn partitions_share_the_budget_and_return_their_parts() {
        let total = Arc::new(AtomicUsize::new(0));
        let mut budgets: Vec<_> = (0..6).map(|_| Budget::within(total.clone())).collect();
        let mut limits = Vec::new();
        for budget in &mut budgets {
            limits.push(budget.limit());
            budget.set(budget.limit());
        }
        assert_eq!(limits[3..], [PARTITION_MAX, PARTITION_MIN, PARTITION_MIN]);
        budgets.drain(..2);
        assert_eq!(budgets[3].limit(), PARTITION_MAX);
        budgets.clear();
        assert_eq!(total.load(Ordering::Relaxed), 0);
    }
}

//! What a consumer has read and committed, shared with its committers.
//!
//! Callers commit plain offsets, from any task and some time after they have read them. The history
//! adds the topic ID and leader epoch under which each offset was read, and knows whether a rebalance
//! has taken records away before they were committed.

use crate::TopicPartition;
use crate::group::commit::{Commit, Commits};
use parking_lot::Mutex;
use std::collections::{BTreeMap, HashMap, VecDeque};
use std::sync::Arc;

/// The ranges kept per partition. An older offset is committed without an epoch.
const RANGES_MAX: usize = 16;

/// Clones share one history.
#[derive(Debug, Clone, Default)]
pub(crate) struct ReadHistory(Arc<Mutex<State>>);

#[derive(Debug, Default)]
struct State {
    assigned: HashMap<TopicPartition, PartitionHistory>,
    /// The partitions that the group has taken away and not assigned again, each with the offset that
    /// was known to be committed then.
    released: HashMap<TopicPartition, Option<i64>>,
    /// For partitions that were taken away with uncommitted records, the offset after those records.
    abandoned: HashMap<TopicPartition, i64>,
}

#[derive(Debug, Default)]
struct PartitionHistory {
    /// The ranges that were read, oldest first. After a seek or a truncation they may overlap.
    ranges: VecDeque<ReadRange>,
    /// The group's offset, if it is known.
    committed: Option<Commit>,
}

/// The records from `first` to just before `end.offset`, which share a topic ID and a leader epoch.
#[derive(Debug)]
struct ReadRange {
    first: i64,
    end: Commit,
}

impl PartitionHistory {
    fn record_read(&mut self, first: i64, end: Commit) {
        // An empty range describes the record before it.
        let first = first.min(end.offset - 1);
        if let Some(last) = self.ranges.back_mut()
            && (last.end.topic_id, last.end.leader_epoch) == (end.topic_id, end.leader_epoch)
            && (last.first..=last.end.offset).contains(&first)
        {
            last.end.offset = last.end.offset.max(end.offset);
            return;
        }
        if self.ranges.len() == RANGES_MAX {
            self.ranges.pop_front();
        }
        self.ranges.push_back(ReadRange { first, end });
    }

    fn commit_of(&self, offset: i64) -> Commit {
        let mut ranges = self.ranges.iter().rev();
        let range = ranges.find(|range| range.first < offset && offset <= range.end.offset);
        match (range, self.ranges.back()) {
            (Some(range), _) => Commit {
                offset,
                ..range.end
            },
            (None, Some(last)) => Commit {
                topic_id: last.end.topic_id,
                ..Commit::at(offset)
            },
            (None, None) => Commit::at(offset),
        }
    }
}

impl ReadHistory {
    /// Starts an empty history of a partition.
    pub(super) fn assign(&self, partition: &TopicPartition) {
        let mut state = self.0.lock();
        state.released.remove(partition);
        state
            .assigned
            .insert(partition.clone(), PartitionHistory::default());
    }

    pub(super) fn remove(&self, partition: &TopicPartition) {
        self.0.lock().assigned.remove(partition);
    }

    /// Removes all partitions, when the consumer leaves its group or gets another manual assignment.
    pub(super) fn clear(&self) {
        let mut state = self.0.lock();
        state.assigned.clear();
        state.released.clear();
    }

    /// Records that the member no longer has a partition, from which it has returned the records
    /// before `returned_end`.
    pub(super) fn release(&self, partition: &TopicPartition, returned_end: Option<i64>) {
        let mut state = self.0.lock();
        let committed = state
            .assigned
            .remove(partition)
            .and_then(|history| history.committed);
        state
            .released
            .insert(partition.clone(), committed.map(|commit| commit.offset));
        if let Some(end) = returned_end
            && committed.is_none_or(|committed| committed.offset < end)
        {
            state.abandoned.insert(partition.clone(), end);
        }
    }

    /// Records that the offsets from `first` to just before `end.offset` were read.
    pub(super) fn record_read(&self, partition: &TopicPartition, first: i64, end: Commit) {
        if let Some(history) = self.0.lock().assigned.get_mut(partition) {
            history.record_read(first, end);
        }
    }

    /// Records the committed offset at which the consumer starts to read.
    pub(super) fn record_start(&self, partition: &TopicPartition, start: Commit) {
        if let Some(history) = self.0.lock().assigned.get_mut(partition) {
            history.record_read(start.offset, start);
            history.committed = Some(start);
        }
    }

    /// Adds what is known about the origin of each offset.
    pub(crate) fn commits(&self, offsets: &BTreeMap<TopicPartition, i64>) -> Commits {
        let state = self.0.lock();
        let commits = offsets.iter().map(|(partition, &offset)| {
            let history = state.assigned.get(partition);
            let commit = history.map_or(Commit::at(offset), |history| history.commit_of(offset));
            (partition.clone(), commit)
        });
        commits.collect()
    }

    /// Like [`ReadHistory::commits`], without the offsets that the group is known to have.
    pub(super) fn new_commits(&self, offsets: &BTreeMap<TopicPartition, i64>) -> Commits {
        let mut commits = self.commits(offsets);
        let state = self.0.lock();
        commits.retain(|partition, commit| {
            let history = state.assigned.get(partition);
            history.is_none_or(|history| history.committed != Some(*commit))
        });
        commits
    }

    /// Records that these offsets are being committed. Until that succeeds, the group's are unknown.
    pub(super) fn record_committing(&self, commits: &Commits) {
        let mut state = self.0.lock();
        for partition in commits.keys() {
            if let Some(history) = state.assigned.get_mut(partition) {
                history.committed = None;
            }
        }
    }

    pub(crate) fn record_committed(&self, commits: &Commits) {
        let mut state = self.0.lock();
        for (partition, commit) in commits {
            if let Some(history) = state.assigned.get_mut(partition) {
                history.committed = Some(*commit);
            }
            if state
                .abandoned
                .get(partition)
                .is_some_and(|&end| end <= commit.offset)
            {
                state.abandoned.remove(partition);
            }
        }
    }

    pub(super) fn is_assigned(&self, partition: &TopicPartition) -> bool {
        self.0.lock().assigned.contains_key(partition)
    }

    pub(super) fn is_released(&self, partition: &TopicPartition) -> bool {
        self.0.lock().released.contains_key(partition)
    }

    /// Removes the released partitions from `commits`. Returns whether that loses any progress.
    pub(super) fn remove_released(&self, commits: &mut Commits) -> bool {
        let (state, mut loses_progress) = (self.0.lock(), false);
        commits.retain(|partition, commit| {
            let Some(committed) = state.released.get(partition) else {
                return true;
            };
            loses_progress |= *committed != Some(commit.offset);
            false
        });
        loses_progress
    }

    /// Whether a partition with uncommitted records was released since the previous call.
    pub(super) fn take_abandoned(&self) -> bool {
        !std::mem::take(&mut self.0.lock().abandoned).is_empty()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::batch::NO_EPOCH;
    use proptest::prelude::*;
    use uuid::Uuid;

    fn commit(offset: i64, leader_epoch: i32, topic_id: u128) -> Commit {
        Commit {
            offset,
            leader_epoch,
            topic_id: Uuid::from_u128(topic_id),
        }
    }

    proptest! {
        /// The model remembers each offset separately.
        #[test]
        fn an_offset_is_committed_as_it_was_last_read(
            reads in prop::collection::vec((0_i64..30, 1_i64..8, 0..3, 1_u128..3), 1..=RANGES_MAX),
        ) {
            let mut history = PartitionHistory::default();
            let mut model = BTreeMap::new();
            for &(first, count, epoch, id) in &reads {
                history.record_read(first, commit(first + count, epoch, id));
                let offsets = first + 1..=first + count;
                model.extend(offsets.map(|offset| (offset, commit(offset, epoch, id))));
            }
            let last_id = reads[reads.len() - 1].3;
            for offset in 0..40 {
                let expected = model.remove(&offset).unwrap_or(commit(offset, NO_EPOCH, last_id));
                prop_assert_eq!(history.commit_of(offset), expected);
            }
        }
    }

    #[test]
    fn only_uncommitted_records_are_abandoned() {
        let partition = TopicPartition::new("t", 0);
        let committed = |offset| Commits::from([(partition.clone(), commit(offset, 0, 1))]);
        for (before, returned_end, after, expected) in [
            (None, None, None, false),
            (None, Some(5), None, true),
            (Some(4), Some(5), None, true),
            (Some(5), Some(5), None, false),
            // A transaction with the offsets was still open.
            (None, Some(5), Some(5), false),
            (None, Some(5), Some(4), true),
        ] {
            let history = ReadHistory::default();
            history.assign(&partition);
            before.inspect(|&offset| history.record_committed(&committed(offset)));
            history.release(&partition, returned_end);
            after.inspect(|&offset| history.record_committed(&committed(offset)));
            history.assign(&partition);
            assert_eq!(
                history.take_abandoned(),
                expected,
                "{before:?} {returned_end:?} {after:?}"
            );
            assert!(!history.take_abandoned());
        }
    }
}

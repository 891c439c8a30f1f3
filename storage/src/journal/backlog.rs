//! Submissions waiting for the disk. When they exceed one batch, groups are served round robin, so
//! that a busy group delays the others only by its share of a batch and not by its whole queue.
//! Records that a queued checkpoint supersedes are not written.

use super::format::record_bytes;
use super::{Completion, Record, Submission};
use crate::ids::GroupId;
use std::collections::{HashMap, VecDeque};

/// Minimum share of a batch per group, so that few rounds are needed to fill one.
const SHARE_BYTES_MIN: usize = 16 * 1024;

/// Submissions not yet written. Those of one group stay in order.
#[derive(Default)]
pub struct Backlog {
    /// In submission order, not yet distributed to the per-group queues.
    arrived: Vec<Submission>,
    bytes: usize,
    groups: HashMap<GroupId, GroupQueue>,
    /// Groups with queued submissions; the first is served next.
    round_robin: VecDeque<GroupId>,
    barriers: Vec<Barrier>,
    next_number: u64,
    /// Bytes superseded since the last call to `take_superseded`.
    superseded: usize,
}

/// One group's queue.
#[derive(Default)]
struct GroupQueue {
    /// Each with its global sequence number.
    submissions: VecDeque<(u64, Submission)>,
    /// Bytes that the group may write, as in deficit round robin: credit accumulates for a
    /// submission larger than one share.
    credit: usize,
}

impl GroupQueue {
    /// Queues a checkpoint with the entries after `applied`, or a removal. Either holds the group's
    /// full state, so nothing queued has to be written before it. New entries at the tail of the
    /// queue follow the checkpoint and are removed from it, so that they are not written twice. The
    /// rest of the queue is superseded. Returns the bytes saved.
    fn checkpoint(
        &mut self,
        number: u64,
        mut checkpoint: Submission,
        applied: Option<u64>,
    ) -> usize {
        let is_new = |record: &Record| {
            let index = record.entry_index();
            index.is_some_and(|index| applied.is_none_or(|applied| index > applied))
        };
        let following = self.submissions.iter().rev();
        let following = following.take_while(|(_, s)| s.records.iter().all(is_new));
        let at = self.submissions.len() - following.count();
        let after = self.submissions.split_off(at);
        let before = std::mem::replace(&mut self.submissions, after);
        let oldest = before.front().or(self.submissions.front());
        // Inherit the oldest number, so that barriers waiting for superseded submissions keep
        // waiting.
        let number = oldest.map_or(number, |(oldest, _)| *oldest);
        let mut saved: usize = before.iter().map(|(_, s)| s.bytes).sum();
        let following = self.submissions.front();
        if let Some(first) = following.and_then(|(_, next)| next.records.first()?.entry_index()) {
            let repeated =
                |record: &mut Record| record.entry_index().is_some_and(|index| index >= first);
            let repeated = checkpoint.records.extract_if(.., repeated);
            let bytes = repeated.map(|record| record_bytes(&record)).sum::<usize>();
            checkpoint.bytes -= bytes;
            saved += bytes;
        }
        // Keep the order of completions: those of superseded submissions run with the checkpoint,
        // and the checkpoint's own runs last.
        let own = checkpoint.done.take();
        checkpoint.done = combine(before.into_iter().filter_map(|(_, s)| s.done));
        self.submissions.push_front((number, checkpoint));
        if let Some((_, last)) = self.submissions.back_mut() {
            last.done = combine(last.done.take().into_iter().chain(own));
        }
        saved
    }
}

/// Combines completions into one.
fn combine(completions: impl Iterator<Item = Completion>) -> Option<Completion> {
    let completions: Vec<Completion> = completions.collect();
    if completions.is_empty() {
        return None;
    }
    Some(Box::new(move || {
        completions.into_iter().for_each(|done| done());
    }))
}

/// A completion without records. It runs once all submissions with a lower number are durable, or
/// only the checkpoints.
struct Barrier {
    number: u64,
    checkpoints_only: bool,
    done: Completion,
}

impl Backlog {
    pub fn extend(&mut self, submissions: &mut Vec<Submission>) {
        self.bytes += submissions.iter().map(|s| s.bytes).sum::<usize>();
        self.arrived.append(submissions);
    }

    pub fn is_empty(&self) -> bool {
        self.arrived.is_empty() && self.round_robin.is_empty()
    }

    /// Takes the next batch: everything if it fits in `bytes_max`, otherwise each group's share. A
    /// single larger submission forms its own batch.
    pub fn take(&mut self, bytes_max: usize) -> Vec<Submission> {
        if self.round_robin.is_empty() && self.bytes <= bytes_max {
            self.bytes = 0;
            return std::mem::take(&mut self.arrived);
        }
        self.distribute();
        let share = (bytes_max / self.round_robin.len().max(1)).max(SHARE_BYTES_MIN);
        let mut batch = Vec::new();
        let mut bytes = 0;
        while let Some(group) = self.round_robin.front() {
            let Some(queue) = self.groups.get_mut(group) else {
                self.round_robin.pop_front();
                continue;
            };
            queue.credit += share;
            while let Some((_, next)) = queue.submissions.front()
                && next.bytes <= queue.credit
            {
                if bytes > 0 && bytes + next.bytes > bytes_max {
                    self.bytes -= bytes;
                    return batch;
                }
                bytes += next.bytes;
                queue.credit -= next.bytes;
                batch.extend(queue.submissions.pop_front().map(|(_, next)| next));
            }
            if queue.submissions.is_empty() {
                self.groups.remove(group);
                self.round_robin.pop_front();
            } else {
                self.round_robin.rotate_left(1);
            }
        }
        self.bytes -= bytes;
        batch
    }

    fn distribute(&mut self) {
        for submission in std::mem::take(&mut self.arrived) {
            let Some(record) = submission.records.first() else {
                self.push_barrier(submission);
                continue;
            };
            let number = self.next_number;
            self.next_number += 1;
            let group = record.group();
            let queue = self.groups.entry(group).or_default();
            if queue.submissions.is_empty() {
                self.round_robin.push_back(group);
            }
            let applied = match record {
                Record::Checkpoint { applied, .. } => Some(applied.map(|(index, _)| index)),
                // A removal supersedes everything queued for the group.
                Record::Remove { .. } => Some(Some(u64::MAX)),
                _ => None,
            };
            if let Some(applied) = applied {
                let superseded = queue.checkpoint(number, submission, applied);
                self.superseded += superseded;
                self.bytes -= superseded;
            } else {
                queue.submissions.push_back((number, submission));
            }
        }
    }

    /// Returns the bytes that checkpoints have superseded since the last call.
    pub fn take_superseded(&mut self) -> usize {
        std::mem::take(&mut self.superseded)
    }

    /// Requeues a batch that could not be written.
    pub fn put_back(&mut self, batch: Vec<Submission>) {
        self.bytes += batch.iter().map(|s| s.bytes).sum::<usize>();
        if self.round_robin.is_empty() && self.barriers.is_empty() {
            // Requeue it as if it had just arrived.
            self.arrived.splice(..0, batch);
            return;
        }
        for submission in batch.into_iter().rev() {
            let Some(group) = submission.records.first().map(Record::group) else {
                self.push_barrier(submission);
                continue;
            };
            let queue = self.groups.entry(group).or_default();
            if queue.submissions.is_empty() {
                self.round_robin.push_front(group);
            }
            // Number 0 is older than any barrier, so all barriers wait for it, even those that need
            // not.
            queue.submissions.push_front((0, submission));
        }
    }

    /// Queues a barrier behind all current submissions.
    fn push_barrier(&mut self, barrier: Submission) {
        let number = self.next_number;
        self.next_number += 1;
        let checkpoints_only = barrier.checkpoints_only;
        self.barriers.extend(barrier.done.map(|done| Barrier {
            number,
            checkpoints_only,
            done,
        }));
    }

    /// Takes the queued checkpoints that fit in `bytes_max`. They depend on no earlier record of
    /// their groups.
    pub fn take_checkpoints(&mut self, bytes_max: usize) -> Vec<Submission> {
        self.distribute();
        let mut batch = Vec::new();
        let mut bytes = 0;
        for group in &self.round_robin {
            if let Some(queue) = self.groups.get_mut(group)
                && let Some((_, next)) = queue.submissions.front()
                && next.is_checkpoint()
                && bytes + next.bytes <= bytes_max
            {
                bytes += next.bytes;
                batch.extend(queue.submissions.pop_front().map(|(_, next)| next));
            }
        }
        self.groups.retain(|_, queue| !queue.submissions.is_empty());
        self.round_robin
            .retain(|group| self.groups.contains_key(group));
        self.bytes -= bytes;
        batch
    }

    /// Whether a checkpoint is among the distributed submissions.
    pub fn has_checkpoints(&self) -> bool {
        let mut fronts = self.groups.values().filter_map(|w| w.submissions.front());
        fronts.any(|(_, next)| next.is_checkpoint())
    }

    /// Takes the completions of the barriers that are satisfied.
    pub fn take_passed_barriers(&mut self) -> Vec<Completion> {
        if self.barriers.is_empty() {
            return Vec::new();
        }
        let fronts = self.groups.values().filter_map(|w| w.submissions.front());
        let oldest = fronts.map(|(number, _)| *number).min();
        let has_checkpoints = self.has_checkpoints();
        let passes = |barrier: &mut Barrier| match barrier.checkpoints_only {
            true => !has_checkpoints,
            false => oldest.is_none_or(|oldest| barrier.number < oldest),
        };
        self.barriers
            .extract_if(.., passes)
            .map(|barrier| barrier.done)
            .collect()
    }
}

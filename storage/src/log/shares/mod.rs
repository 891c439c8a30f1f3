//! The delivery state of the log's records for each share group (KIP-932).
//!
//! Like producer state, it is part of the log's state: identical on all replicas, and included in
//! checkpoints and catch-up manifests. The leader makes all decisions. A [`ShareChange`] gives the
//! new states of some records and the [`ShareVersion`] that it is based on. A change based on any
//! other version has no effect.
//!
//! Records that were never delivered take no memory, nor do those below the start offset.
//! [`StateBatch`]s exist only for the records in between.

mod deleted;
mod queued;
mod record;
mod removals;
mod spans;
#[cfg(test)]
mod tests;

pub use deleted::{DeletedRange, DeletedRecords, Deletion, LastDeleted};
pub use queued::{
    ConsumerRecord, DeadReason, NamedRecord, QueueInfo, QueuedPhase, QueuedState, SessionRecord,
};
pub use record::{ProgressRecord, ShareChange, ShareStep};
pub use removals::{RemovalCall, Removals};
pub use spans::{Span, Spans};

use crate::ids::Offset;
use bytes::Bytes;
use std::collections::BTreeMap;
use std::sync::Arc;

/// Consecutive records in the same state.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct StateBatch {
    pub first: Offset,
    pub last: Offset,
    pub state: ShareState,
}

/// The delivery state of a record.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum ShareState {
    /// The record was never delivered.
    New,
    /// The record was released, and is available for redelivery after `not_before_ms` (milliseconds
    /// since the Unix epoch).
    Available {
        delivery_count: u16,
        not_before_ms: i64,
    },
    /// A member has acquired the record.
    Acquired {
        delivery_count: u16,
        member: Arc<str>,
    },
    /// The record was archived, and its dead letter is still to be written.
    Dead {
        delivery_count: u16,
        reason: ArchiveReason,
    },
    /// An unfinished message of a queue in the catalog.
    Queued(QueuedState),
    /// The record is finished, and is never delivered again.
    Done,
}

/// The reason why a record was archived.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum ArchiveReason {
    /// A member rejected the record.
    Rejected,
    /// The record reached the delivery limit.
    Exhausted,
}

/// The number of records that a group has finished, by outcome.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct ShareTotals {
    pub acknowledged: u64,
    pub rejected: u64,
    pub exhausted: u64,
    /// The records that were deleted from the log before they were finished.
    pub lost: u64,
    /// The archived records that were written to a dead letter topic.
    pub dead_letters: u64,
    /// The number of redeliveries, which is not an outcome.
    pub redelivered: u64,
    /// The messages that a queue of the catalog has discarded, by the broker's number of the
    /// reason.
    pub discarded: [u64; DISCARD_REASONS_MAX],
}

pub const DISCARD_REASONS_MAX: usize = 14;

impl ShareTotals {
    pub fn add(&mut self, more: ShareTotals) {
        self.acknowledged += more.acknowledged;
        self.rejected += more.rejected;
        self.exhausted += more.exhausted;
        self.lost += more.lost;
        self.dead_letters += more.dead_letters;
        self.redelivered += more.redelivered;
        for (total, more) in self.discarded.iter_mut().zip(more.discarded) {
            *total += more;
        }
    }
}

/// The number of records in each state from the start offset on, excluding [`ShareState::New`].
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct StateCounts {
    pub available: u64,
    pub acquired: u64,
    pub dead: u64,
    /// The records that are finished, but are preceded by unfinished records.
    pub done: u64,
}

impl StateCounts {
    fn of(&mut self, state: &ShareState) -> Option<&mut u64> {
        match state {
            ShareState::New => None,
            ShareState::Available { .. } => Some(&mut self.available),
            ShareState::Acquired { .. } => Some(&mut self.acquired),
            ShareState::Dead { .. } => Some(&mut self.dead),
            ShareState::Queued(state) => Some(match state.phase {
                QueuedPhase::Returned { .. } => &mut self.available,
                QueuedPhase::Leased { .. } => &mut self.acquired,
                QueuedPhase::Dead(_) => &mut self.dead,
            }),
            ShareState::Done => Some(&mut self.done),
        }
    }

    /// Returns the number of records that have been delivered and are not finished.
    pub fn in_flight(&self) -> u64 {
        self.available + self.acquired + self.dead
    }
}

/// The version of a group's progress that a change is based on. A writer first takes the group
/// over, and may then propose a change before the previous one is committed. Versions of different
/// writers never coincide, whichever changes are lost.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct ShareVersion {
    /// The index of the Raft entry that took the group over, or 0 before the group starts.
    pub since: u64,
    /// The number of changes since that entry.
    pub changes: u64,
}

impl ShareVersion {
    #[must_use]
    pub fn next(self) -> ShareVersion {
        ShareVersion {
            changes: self.changes + 1,
            ..self
        }
    }
}

/// The progress of one share group.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct ShareProgress {
    pub version: ShareVersion,
    /// The start offset. All earlier records are finished.
    pub start: Offset,
    state_batches: Spans<ShareState>,
    counts: StateCounts,
    pub totals: ShareTotals,
    pub queue: Option<QueueInfo>,
    /// The sessions of an ordered queue, by key.
    pub sessions: BTreeMap<Bytes, SessionRecord>,
    /// The values of [`NamedRecord`]s, by key. Copies of the progress share them.
    pub named: Arc<BTreeMap<Vec<u8>, Vec<u8>>>,
}

impl ShareProgress {
    /// Returns the progress of a group that starts at `start`.
    pub fn begin(since: u64, start: Offset) -> ShareProgress {
        ShareProgress {
            version: ShareVersion { since, changes: 0 },
            start,
            ..ShareProgress::default()
        }
    }

    /// Applies `step` as a new change. The start offset advances past finished records.
    pub fn advance(&mut self, step: &ShareStep) {
        self.begin_change();
        self.amend(step);
    }

    /// Starts a new change, to which the following steps belong.
    pub fn begin_change(&mut self) {
        self.version = self.version.next();
    }

    /// Applies one of the steps that are [joined](ShareStep::join) into the last change.
    pub fn amend(&mut self, step: &ShareStep) {
        self.totals.add(step.totals);
        self.queue = step.queue.or(self.queue);
        self.set_sessions(&step.sessions);
        self.set_named(&step.named);
        if let Some(start) = step.start {
            self.start = start;
        }
        for state_batch in &step.state_batches {
            self.set(state_batch);
        }
        if let Some((first, _, _)) = self.state_batches.first()
            && first < self.start
        {
            self.uncount(first, self.start - 1);
            self.state_batches.remove_below(self.start);
        }
        if let Some((first, last, ShareState::Done)) = self.state_batches.first()
            && first == self.start
        {
            self.uncount(first, last);
            self.start = last + 1;
            self.state_batches.remove_below(self.start);
        }
    }

    fn set_named(&mut self, records: &[NamedRecord]) {
        for record in records {
            let named = Arc::make_mut(&mut self.named);
            match &record.value {
                Some(value) => named.insert(record.key.clone(), value.clone()),
                None => named.remove(&record.key),
            };
        }
    }

    fn set_sessions(&mut self, sessions: &[SessionRecord]) {
        for session in sessions {
            match session.is_vacant() {
                true => self.sessions.remove(&session.key),
                false => self.sessions.insert(session.key.clone(), session.clone()),
            };
        }
    }

    fn set(&mut self, state_batch: &StateBatch) {
        if state_batch.last < state_batch.first {
            return;
        }
        self.uncount(state_batch.first, state_batch.last);
        let count = self.counts.of(&state_batch.state);
        let is_known = count.is_some();
        if let Some(count) = count {
            *count += (state_batch.last - state_batch.first + 1) as u64;
        }
        let state = is_known.then(|| state_batch.state.clone());
        self.state_batches
            .set(state_batch.first, state_batch.last, state);
    }

    fn uncount(&mut self, first: Offset, last: Offset) {
        for (first, last, state) in self.state_batches.within(first, last) {
            if let Some(count) = self.counts.of(state) {
                *count -= (last - first + 1) as u64;
            }
        }
    }

    /// Returns the state batches that are not [`ShareState::New`], from the start offset on.
    pub fn state_batches(&self) -> impl DoubleEndedIterator<Item = StateBatch> + '_ {
        self.state_batches.iter().map(state_batch)
    }

    /// Returns the state batches from the one that contains or follows `offset`.
    pub fn state_batches_from(&self, offset: Offset) -> impl Iterator<Item = StateBatch> + '_ {
        self.state_batches.from(offset).map(state_batch)
    }

    /// Returns the states of `[first, last]`, excluding [`ShareState::New`].
    pub fn within(
        &self,
        first: Offset,
        last: Offset,
    ) -> impl Iterator<Item = Span<'_, ShareState>> {
        self.state_batches.within(first, last)
    }

    /// Returns the state of the record at `offset`.
    pub fn state_of(&self, offset: Offset) -> ShareState {
        if offset < self.start {
            return ShareState::Done;
        }
        let mut spans = self.state_batches.within(offset, offset);
        spans
            .next()
            .map_or(ShareState::New, |state_batch| state_batch.2.clone())
    }

    /// Returns the offset from which no record has been delivered.
    pub fn first_undelivered(&self) -> Offset {
        let last = self.state_batches.iter().next_back();
        last.map_or(self.start, |(_, last, _)| last + 1)
    }

    pub fn counts(&self) -> StateCounts {
        self.counts
    }

    /// Returns the number of state batches.
    pub fn len(&self) -> usize {
        self.state_batches.len()
    }

    pub fn is_empty(&self) -> bool {
        self.len() == 0
    }
}

fn state_batch((first, last, state): (Offset, Offset, &ShareState)) -> StateBatch {
    StateBatch {
        first,
        last,
        state: state.clone(),
    }
}

/// The progress of all share groups in one log, and its deleted records.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Shares {
    groups: BTreeMap<String, ShareProgress>,
    deleted: DeletedRecords,
    pub removals: Removals,
}

impl Shares {
    /// Applies the change in Raft entry `index`. Returns the index of the group's last takeover, 0
    /// if the group was deleted, or `None` if the change was based on another version. For
    /// [`ShareChange::DeleteRecords`], it returns the number of records that this change has
    /// deleted.
    pub fn apply(&mut self, index: u64, change: &ShareChange) -> Option<u64> {
        let (group, follows) = (change.group(), change.follows());
        let present = self.groups.get_mut(group);
        let version = present
            .as_ref()
            .map_or_else(Default::default, |p| p.version);
        match (change, present) {
            (ShareChange::DeleteRecords(deletion), _) => {
                Some(self.removals.apply(&mut self.deleted, deletion))
            }
            _ if version != follows => None,
            (ShareChange::Begin { start, .. }, _) => {
                let progress = ShareProgress::begin(index, *start);
                self.groups.insert(group.to_owned(), progress);
                Some(index)
            }
            (ShareChange::TakeOver { .. }, Some(progress)) => {
                progress.version = ShareVersion {
                    since: index,
                    changes: 0,
                };
                Some(index)
            }
            (ShareChange::Advance { step, .. }, Some(progress)) => {
                progress.advance(step);
                Some(progress.version.since)
            }
            (ShareChange::TakeOver { .. } | ShareChange::Advance { .. }, None) => None,
            (ShareChange::Delete { .. }, _) => {
                self.groups.remove(group);
                Some(0)
            }
        }
    }

    /// Whether the counts of every group are those of its state batches, none of which precedes its start.
    pub(super) fn accounts_for_all_records(&self) -> bool {
        self.groups.values().all(|progress| {
            let mut counts = StateCounts::default();
            for (first, last, state) in progress.state_batches.iter() {
                match counts.of(state) {
                    Some(count) if first >= progress.start => *count += (last - first + 1) as u64,
                    _ => return false,
                }
            }
            counts == progress.counts
        })
    }

    pub fn deleted(&self) -> &DeletedRecords {
        &self.deleted
    }

    pub fn get(&self, group: &str) -> Option<&ShareProgress> {
        self.groups.get(group)
    }

    /// Returns the groups that have started on this log.
    pub fn groups(&self) -> impl Iterator<Item = &str> {
        self.groups.keys().map(String::as_str)
    }
}

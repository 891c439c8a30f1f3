//! Appends entries to a group's log, and passes them to the journal.
//!
//! The Raft core must not wait for the disk, so it only *stages* the entries that are worth a
//! speculative write. A disk thread writes their batches, and then journals references. Any other
//! record of the group first journals the staged entries in full, which keeps the journal in order
//! without waiting for that thread.

use super::{Entries, GroupLog, MESSAGE_BYTES_MAX};
use crate::group::speculative_writes::Backlog;
use crate::group::state_machine::leader_epoch;
use crate::raft::types::*;
use bytes::Bytes;
use parking_lot::MutexGuard;
use std::collections::VecDeque;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::{Duration, Instant};
use tidelog_storage::batch::{BatchHeader, UNCHECKED_BYTES};
use tidelog_storage::journal::{Completion, EntryReference, ReferencedFile};
use tidelog_storage::log::{PendingBatch, SpeculativeBatch};

/// A staged write with this many entries takes no further append.
const SHARED_ENTRIES_MAX: usize = 64;
/// The longest that staged entries wait for the first batch of their segment.
const HOLD_MAX: Duration = Duration::from_secs(1);

/// The entries of one append, which the journal does not have yet.
struct Append {
    entries: Vec<RaftEntry>,
    is_speculative: bool,
    done: Completion,
}

/// The work that waits for a disk thread.
#[derive(Default)]
pub(super) struct Staged {
    appends: VecDeque<Append>,
    /// The disk thread is writing the first of `appends`.
    is_writing: bool,
    /// The partition log has yet to discard its speculative writes from this index on.
    truncated_from: Option<u64>,
    /// Since when entries have waited for the first batch of their segment.
    held_since: Option<Instant>,
}

impl Staged {
    /// Consecutive speculative appends share one write.
    fn push(&mut self, mut append: Append) {
        let is_last_free = self.appends.len() > usize::from(self.is_writing);
        let can_share = |last: &mut Append| {
            let both = last.entries.iter().chain(&append.entries);
            is_last_free
                && last.is_speculative
                && append.is_speculative
                && last.entries.len() < SHARED_ENTRIES_MAX
                && both.map(batch_bytes).sum::<usize>() <= MESSAGE_BYTES_MAX
        };
        if let Some(Append { entries, done, .. }) = self.appends.pop_back_if(can_share) {
            let later = append.done;
            append.entries.splice(..0, entries);
            append.done = Box::new(move || {
                done();
                later();
            });
        }
        self.appends.push_back(append);
    }

    /// Whether the entries may stay staged while those before `apply_end` are applied.
    fn may_wait(&mut self, apply_end: u64, now: Instant) -> bool {
        self.first_index().is_some_and(|first| first >= apply_end)
            && self.truncated_from.is_none()
            && self.appends.iter().all(|append| append.is_speculative)
            && now < *self.held_since.get_or_insert(now) + HOLD_MAX
    }

    fn first_index(&self) -> Option<u64> {
        Some(self.appends.front()?.entries.first()?.log_id.index)
    }

    pub fn record_truncation(&mut self, end: u64) {
        self.truncated_from = Some(self.truncated_from.map_or(end, |from| from.min(end)));
    }

    pub fn shrink(&mut self) {
        self.appends.shrink_to_fit();
    }
}

/// Entries whose batches were written to a segment.
struct SegmentReferences {
    /// Must be synced before the journal references it.
    file: Arc<dyn ReferencedFile>,
    /// The location of each entry's batch, if it was written.
    references: Vec<Option<EntryReference>>,
}

impl GroupLog {
    /// Appends entries that follow the last one; `done` runs once they are durable.
    pub fn append(&self, new: Vec<RaftEntry>, done: Completion) {
        if self.append_or_stage(new, done) {
            drop(self.lock_journaled());
        }
    }

    /// Like [`GroupLog::append`]. If it returns true, the caller must have a disk thread call
    /// [`GroupLog::write_staged`].
    #[must_use]
    pub fn append_or_stage(&self, new: Vec<RaftEntry>, done: Completion) -> bool {
        let new_bytes: usize = new.iter().map(batch_bytes).sum();
        let is_speculative = self.should_write_speculatively(new_bytes);
        let mut entries = self.entries.lock();
        if entries.closed {
            return false;
        }
        let mut added = 0;
        for entry in &new {
            if let Some(last) = entries.queue.back() {
                assert_eq!(
                    last.log_id.index + 1,
                    entry.log_id.index,
                    "a Raft log has no gaps"
                );
            }
            added += entry_bytes(entry);
            entries.queue.push_back(entry.clone());
        }
        entries.bytes += added;
        self.total_bytes.add(added);
        let append = Append {
            entries: new,
            is_speculative,
            done: self.count_until_synced(new_bytes, done),
        };
        let is_staged = is_speculative || !entries.staged.appends.is_empty();
        match is_staged {
            true => entries.staged.push(append),
            false => self.submit(&mut entries, append, None),
        }
        is_staged
    }

    /// Whether the staged entries should wait for an earlier batch, which gives the segment its file. They
    /// would otherwise be written twice, on a volume that is short of bandwidth.
    pub fn holds_staged(&self, apply_end: u64) -> bool {
        if self.journal.reference_backlog_bytes(self.group).is_none() {
            return false;
        }
        let lacks_file = self
            .partition
            .as_ref()
            .is_some_and(|log| log.lacks_first_batch());
        let mut entries = self.entries.lock();
        entries.staged.held_since.take_if(|_| !lacks_file);
        let first = entries.staged.first_index().filter(|_| lacks_file);
        first.is_some_and(|first| !entries.pending_before(first).is_empty())
            && entries.staged.may_wait(apply_end, Instant::now())
    }

    /// Writes and journals the entries that are staged now. Blocks on the disk. Unless
    /// [`GroupLog::holds_staged`], it must precede every apply step. It must not overlap with one.
    pub fn write_staged(&self) {
        let Some(partition) = &self.partition else {
            return;
        };
        let mut entries = self.entries.lock();
        let mut left = entries.staged.appends.len();
        loop {
            while let Some(from) = entries.staged.truncated_from.take() {
                let after = from.checked_sub(1);
                MutexGuard::unlocked(&mut entries, || partition.truncate_speculative(after));
            }
            let Some(next) = entries.staged.appends.front().filter(|_| left > 0) else {
                return;
            };
            left -= 1;
            let first = next.entries.first().map_or(0, |entry| entry.log_id.index);
            let mut written = None;
            // A snapshot may have overtaken the entries, and the size of kept ones is not at hand.
            let follows_kept = entries
                .kept
                .back()
                .is_some_and(|r| r.index > entries.applied);
            if next.is_speculative && first > entries.applied && !follows_kept {
                let (new, pending) = (next.entries.clone(), entries.pending_before(first));
                entries.staged.is_writing = true;
                let write = || self.write_speculatively(&pending, &new);
                written = MutexGuard::unlocked(&mut entries, write);
                if !std::mem::take(&mut entries.staged.is_writing) {
                    // The entries were journaled in full meanwhile.
                    continue;
                }
            }
            if let Some(append) = entries.staged.appends.pop_front() {
                self.submit(&mut entries, append, written);
            }
        }
    }

    /// Locks the log once the journal has all its entries, so that further records follow them.
    pub(super) fn lock_journaled(&self) -> MutexGuard<'_, Entries> {
        let mut entries = self.entries.lock();
        entries.staged.is_writing = false;
        while let Some(append) = entries.staged.appends.pop_front() {
            self.submit(&mut entries, append, None);
        }
        entries
    }

    fn submit(&self, entries: &mut Entries, append: Append, written: Option<SegmentReferences>) {
        let (file, references) = written.map(|w| (w.file, w.references)).unzip();
        entries
            .references
            .extend(references.into_iter().flatten().flatten());
        let record = |entry| entries.record_of(self.group, entry);
        let records = append.entries.iter().map(record).collect();
        match file {
            Some(file) => self.journal.submit_after(file, records, Some(append.done)),
            None => self.journal.submit(records, Some(append.done)),
        }
    }

    fn count_until_synced(&self, bytes: usize, done: Completion) -> Completion {
        if bytes == 0 {
            return done;
        }
        let unsynced_bytes = self.unsynced_bytes.clone();
        unsynced_bytes.fetch_add(bytes, Ordering::Relaxed);
        Box::new(move || {
            unsynced_bytes.fetch_sub(bytes, Ordering::Relaxed);
            done();
        })
    }

    /// Whether enough bytes are waiting for the disk.
    fn should_write_speculatively(&self, new_bytes: usize) -> bool {
        if self.partition.is_none() || new_bytes == 0 {
            return false;
        }
        let backlog = Backlog {
            new_bytes,
            unsynced_bytes: self.unsynced_bytes.load(Ordering::Relaxed),
        };
        self.write_speculatively.is_worthwhile(
            backlog,
            self.journal.reference_backlog_bytes(self.group),
            &mut self.backlog_history.lock(),
        )
    }

    /// Writes the batches of the `new` entries to the partition's segment.
    fn write_speculatively(
        &self,
        pending: &[PendingBatch],
        new: &[RaftEntry],
    ) -> Option<SegmentReferences> {
        let partition = self.partition.as_ref()?;
        if self.journal.is_sync_queue_full() {
            return None;
        }
        let batches = new.iter().filter_map(|entry| {
            let leader_epoch = match &entry.payload {
                Payload::Normal(Command::Mirrored(batch)) => {
                    BatchHeader::parse(batch).ok()?.leader_epoch
                }
                _ => leader_epoch(entry.log_id.term),
            };
            Some(SpeculativeBatch {
                index: entry.log_id.index,
                leader_epoch,
                bytes: batch_of(entry)?.clone(),
                // Other commands carry more than the batch, which a reference would lose.
                write: matches!(
                    entry.payload,
                    Payload::Normal(Command::Produce(_) | Command::Mirrored(_))
                ),
            })
        });
        let batches: Vec<SpeculativeBatch> = batches.collect();
        let written = partition.write_speculative(pending, &batches)?;
        let path = written.path().strip_prefix(self.journal.data_dir());
        let segment: Arc<str> = path.ok()?.to_str()?.into();
        let mut positions = batches.iter().zip(&written.positions).peekable();
        let reference = |entry: &RaftEntry| {
            let index = entry.log_id.index;
            let (batch, position) = positions.next_if(|(batch, _)| batch.index == index)?;
            let record = entry_to_record(entry);
            Some(EntryReference {
                index,
                term: record.term,
                kind: record.kind,
                segment: segment.clone(),
                position: (*position)?,
                head: batch.bytes[..UNCHECKED_BYTES].try_into().ok()?,
            })
        };
        Some(SegmentReferences {
            references: new.iter().map(reference).collect(),
            file: written.file,
        })
    }
}

impl Entries {
    /// The batches that will be applied before the entry `index`.
    fn pending_before(&self, index: u64) -> Vec<PendingBatch> {
        let first = self
            .queue
            .partition_point(|e| e.log_id.index <= self.applied);
        let earlier = self
            .queue
            .range(first..)
            .take_while(|e| e.log_id.index < index);
        let batches = earlier.filter_map(|e| PendingBatch::of(e.log_id.index, batch_of(e)?));
        batches.collect()
    }
}

fn batch_of(entry: &RaftEntry) -> Option<&Bytes> {
    match &entry.payload {
        Payload::Normal(command) => command.batch().map(|(batch, _)| batch),
        _ => None,
    }
}

pub(super) fn batch_bytes(entry: &RaftEntry) -> usize {
    batch_of(entry).map_or(0, Bytes::len)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn append(index: u64, is_speculative: bool) -> Append {
        let (log_id, payload) = (
            LogId { term: 1, index },
            Payload::Normal(Command::Produce(Bytes::new())),
        );
        Append {
            entries: vec![RaftEntry { log_id, payload }],
            is_speculative,
            done: Box::new(|| {}),
        }
    }

    #[test]
    fn only_uncommitted_batches_stay_staged_and_not_for_long() {
        let (mut staged, now) = (Staged::default(), Instant::now());
        assert!(!staged.may_wait(0, now));
        staged.push(append(5, true));
        assert!(staged.may_wait(5, now) && !staged.may_wait(6, now));
        assert!(!staged.may_wait(5, now + HOLD_MAX));
        staged.push(append(6, false));
        assert!(!staged.may_wait(5, now));
    }
}

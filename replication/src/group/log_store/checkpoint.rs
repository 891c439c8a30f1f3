//! The records that supersede a group's earlier ones, and the state file that they reference.

use super::{Entries, GroupLog};
use crate::raft::types::*;
use bytes::Bytes;
use tidelog_storage::error::StorageError;
use tidelog_storage::journal::{Completion, Record, RecoveredGroup, StateReference};

/// Where a checkpoint has the state of its group.
pub enum StoredState {
    Inline(Bytes),
    File(StateReference),
}

impl GroupLog {
    /// The state file of the last checkpoint, if it still exists. Blocks on the disk.
    pub fn state_file(&self) -> Option<StateReference> {
        let reference = self.entries.lock().state_file;
        reference.filter(|reference| self.journal.has_state(self.group, *reference))
    }

    /// Prepares `state` for the next checkpoint. Blocks on the disk.
    pub fn store(&self, state: Bytes, has_changed: bool) -> Result<StoredState, StorageError> {
        let previous = self.entries.lock().state_file;
        if previous.is_some() {
            // A start may checkpoint before it knows the `metadata.version`.
            self.journal.allow_state_files();
        }
        if !self
            .journal
            .prefers_state_file(state.len(), has_changed && previous.is_none())
        {
            return Ok(StoredState::Inline(state));
        }
        match self.journal.write_state(self.group, previous, &state) {
            // The journal reuses its own files, and must go on so that deletions can free space.
            Err(error @ StorageError::DiskFull { .. }) => {
                self.journal.record_error(&error);
                Ok(StoredState::Inline(state))
            }
            written => written.map(StoredState::File),
        }
    }

    /// A completion that deletes all state files of the group.
    fn discarding_all(&self, entries: &Entries) -> Option<Completion> {
        let files = [entries.state_file, entries.replaced_state_file];
        let all = files.map(|file| Some(self.journal.discarding(self.group, file?)));
        Some(Box::new(|| {
            all.into_iter().flatten().for_each(|discard| discard())
        }))
    }

    /// Keeps every entry after `applied` in memory until [`GroupLog::checkpoint`] has run.
    pub fn pin(&self, applied: Option<u64>) {
        self.entries.lock().pinned_after = Some(applied.unwrap_or(0));
    }

    /// Makes later checkpoints include the batches of the present entries, instead of their references.
    pub fn forget_references(&self) {
        self.lock_journaled().references.clear();
    }

    /// Journals the group's full state: the vote, `state` as of `applied`, and the later entries.
    /// Holds the log's lock, so that the journal order matches the order of changes. Returns false
    /// if a snapshot has meanwhile replaced the entries after `applied`; the caller must then
    /// capture the state again. The checkpoint is written with the next journal write, or by
    /// [`GroupLog::sync`].
    pub fn checkpoint(&self, applied: Option<LogId>, state: StoredState) -> bool {
        let (state, state_file) = match state {
            StoredState::Inline(state) => (state, None),
            StoredState::File(reference) => (Bytes::new(), Some(reference)),
        };
        let mut entries = self.lock_journaled();
        entries.pinned_after = None;
        let is_other_file = state_file.map(|r| r.file) != entries.state_file.map(|r| r.file);
        if entries.closed || !entries.continues(applied) {
            if let Some(unused) = state_file.filter(|_| is_other_file) {
                self.journal.discarding(self.group, unused)();
            }
            return entries.closed;
        }
        let group = self.group;
        let mut records = vec![Record::Checkpoint {
            group,
            vote: entries.vote.map(|vote| entries.vote_record(&vote)),
            applied: applied.as_ref().map(position),
            state,
        }];
        records.extend(state_file.map(|reference| Record::StateFile { group, reference }));
        records.extend(entries.after(applied).map(|e| entries.record_of(group, e)));
        let discard = std::mem::replace(&mut entries.state_file, state_file)
            .filter(|_| is_other_file)
            .and_then(|replaced| entries.replaced_state_file.replace(replaced))
            .map(|obsolete| self.journal.discarding(group, obsolete));
        let settled = self.partition.clone().zip(applied);
        let settle = move || {
            if let Some((partition, applied)) = settled {
                partition.mark_checkpointed(applied.index);
            }
            if let Some(discard) = discard {
                discard();
            }
        };
        self.journal
            .submit_deferred(records, Some(Box::new(settle)));
        if let Some(upto) = entries.deferred_purge.take() {
            self.drop_through(&mut entries, upto);
        }
        true
    }

    /// Journals the removal of the group.
    pub fn remove(&self) {
        let mut entries = self.lock_journaled();
        entries.closed = true;
        self.release_committed(&mut entries, u64::MAX);
        self.total_bytes.sub(entries.bytes);
        entries.queue.clear();
        self.release_kept(&mut entries);
        entries.bytes = 0;
        self.journal.submit(
            vec![Record::Remove { group: self.group }],
            self.discarding_all(&entries),
        );
    }

    /// Journals the group's full state for the last time, and returns it as a restart would find it.
    /// `state` is that of the last applied entry.
    pub fn close(&self, applied: Option<LogId>, state: Bytes) -> RecoveredGroup {
        let mut entries = self.lock_journaled();
        let closed = RecoveredGroup {
            vote: entries.vote.map(|vote| entries.vote_record(&vote)),
            applied: applied.as_ref().map(position),
            state: Some(state),
            state_file: None,
            entries: entries.after(applied).map(entry_to_record).collect(),
            kept: Vec::from_iter(
                entries
                    .kept
                    .iter()
                    .filter(|r| r.index >= end_of(applied))
                    .cloned(),
            ),
            committed: None,
        };
        self.journal
            .submit(closed.records(self.group), self.discarding_all(&entries));
        entries.closed = true;
        self.release_committed(&mut entries, u64::MAX);
        self.total_bytes.sub(entries.bytes);
        entries.queue.clear();
        self.release_kept(&mut entries);
        entries.bytes = 0;
        closed
    }
}

impl Entries {
    fn after(&self, applied: Option<LogId>) -> impl Iterator<Item = &RaftEntry> {
        self.range(end_of(applied)..u64::MAX)
    }

    /// Whether all entries after `applied` are still in memory.
    fn continues(&self, applied: Option<LogId>) -> bool {
        let mut kept = self.after(applied).zip(end_of(applied)..).peekable();
        match kept.peek() {
            Some(_) => kept.all(|(entry, index)| entry.log_id.index == index),
            None => end_of(self.purged) <= end_of(applied),
        }
    }
}

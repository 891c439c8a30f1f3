//! The entries whose batches a start has left in the journal's files, for lack of memory.

use super::{Entries, GroupLog};
use crate::raft::types::{RaftEntry, entry_from_parts};
use tidelog_storage::error::StorageError;
use tidelog_storage::journal::EntryReference;

impl Entries {
    pub(super) fn kept_at(&self, index: u64) -> Option<&EntryReference> {
        let at = self.kept.binary_search_by_key(&index, |kept| kept.index);
        self.kept.get(at.ok()?)
    }
}

impl GroupLog {
    /// Gives the entries of `run` that are `kept` their batches. Blocks on the disk.
    pub(super) fn load_kept(
        &self,
        run: &mut [RaftEntry],
        kept: &[EntryReference],
    ) -> Result<(), StorageError> {
        if kept.is_empty() {
            return Ok(());
        }
        let first = run[0].log_id.index;
        for (kept, body) in kept.iter().zip(self.journal.read_kept(kept)?) {
            run[(kept.index - first) as usize] =
                entry_from_parts(kept.index, kept.term, kept.kind, body)
                    .expect("an entry that consists of a batch always decodes");
        }
        Ok(())
    }

    /// Drops the locations of the entries that have left the log.
    pub(super) fn release_kept(&self, entries: &mut Entries) {
        if entries.kept.is_empty() {
            return;
        }
        let index = |entry: Option<&RaftEntry>| entry.map(|entry| entry.log_id.index);
        let (first, last) = (index(entries.queue.front()), index(entries.queue.back()));
        let is_gone = |kept: &mut EntryReference| !(first..=last).contains(&Some(kept.index));
        while entries.kept.pop_front_if(is_gone).is_some() {}
        while entries.kept.pop_back_if(is_gone).is_some() {}
        if entries.kept.is_empty() {
            entries.kept.shrink_to_fit();
            self.journal.release_kept();
        }
    }
}

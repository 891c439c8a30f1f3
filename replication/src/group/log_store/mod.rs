//! One group's Raft log: entries in memory, made durable by the shared journal.
//!
//! The journal is read at startup. Entries stay in memory until they are applied and purged; a
//! follower that needs older entries catches up from the partition log instead.
//!
//! When a partition has many bytes waiting for the disk, its batches are written speculatively to
//! the segment and the journal stores only references (`append`), which halves the bytes written.
//! `waiting` counts the entries that wait for the disk, and `kept` loads those that a start has not.

mod append;
mod checkpoint;
mod kept;
mod waiting;

pub use checkpoint::StoredState;

use super::log_bytes::LogBytes;
use super::speculative_writes::{BacklogHistory, SpeculativeWrites};
use crate::raft::Terms;
use crate::raft::configuration::{GroupMembership, Memberships};
use crate::raft::types::*;
use append::{Staged, batch_bytes};
use bytes::Bytes;
use parking_lot::Mutex;
use std::collections::VecDeque;
use std::ops::Range;
use std::sync::Arc;
use std::sync::atomic::AtomicUsize;
use tidelog_storage::error::StorageError;
use tidelog_storage::ids::GroupId;
use tidelog_storage::journal::{
    Completion, EntryReference, Journal, Record, RecoveredGroup, StateReference,
};
use tidelog_storage::log::PartitionLog;

/// Maximum entry bytes in one message to a follower.
pub const MESSAGE_BYTES_MAX: usize = 1024 * 1024;

#[derive(Default)]
struct Entries {
    /// Contiguous by index; the first follows `purged`.
    queue: VecDeque<RaftEntry>,
    purged: Option<LogId>,
    vote: Option<Vote>,
    /// Stored with the vote; see `rebuild/join.rs`.
    floor: Option<LogId>,
    bytes: usize,
    /// While a checkpoint runs, entries above this index must be kept even if they are purged.
    pinned_after: Option<u64>,
    /// A purge that is deferred because a checkpoint still needs the entries.
    deferred_purge: Option<LogId>,
    /// Index of the last applied entry; may lag slightly.
    applied: u64,
    committed: waiting::Committed,
    /// Set when the group is removed: nothing is journaled any more.
    closed: bool,
    /// Locations of the batches that were written speculatively and are not yet applied, ordered by
    /// index.
    references: VecDeque<EntryReference>,
    /// Locations of the batches that the start has left in the journal's files, ordered by index. Their
    /// entries in `queue` have empty batches.
    kept: VecDeque<EntryReference>,
    staged: Staged,
    /// The reference in the last checkpoint that was submitted.
    state_file: Option<StateReference>,
    /// The file before that one. It is kept, so that a snapshot of the journal's volume still fits a
    /// slightly later one of the data volume.
    replaced_state_file: Option<StateReference>,
}

/// Shared by the group, its state machine and the checkpointer.
pub struct GroupLog {
    group: GroupId,
    journal: Journal,
    entries: Mutex<Entries>,
    /// Bytes held by all groups' logs of this broker.
    total_bytes: Arc<LogBytes>,
    /// The partition log that batches are applied to.
    partition: Option<Arc<PartitionLog>>,
    write_speculatively: Arc<SpeculativeWrites>,
    /// Bytes of batches that are not durable yet.
    unsynced_bytes: Arc<AtomicUsize>,
    backlog_history: Mutex<BacklogHistory>,
}

impl Entries {
    fn range(&self, indices: Range<u64>) -> impl Iterator<Item = &RaftEntry> {
        let first = self
            .queue
            .partition_point(|e| e.log_id.index < indices.start);
        self.queue
            .range(first..)
            .take_while(move |e| e.log_id.index < indices.end)
    }

    /// Id of the last entry, even if it is purged.
    fn last_log_id(&self) -> Option<LogId> {
        self.queue.back().map(|e| e.log_id).or(self.purged)
    }

    /// Encodes `vote` for the journal.
    fn vote_record(&self, vote: &Vote) -> Bytes {
        with_floor(vote_to_bytes(vote), self.floor)
    }

    /// The journal record for an entry: a reference if its batch is already in a segment, or is kept.
    fn record_of(&self, group: GroupId, entry: &RaftEntry) -> Record {
        let index = entry.log_id.index;
        let reference = self.references.binary_search_by_key(&index, |r| r.index);
        let reference = reference.ok().map(|at| &self.references[at]);
        let reference = reference.or_else(|| self.kept_at(index));
        match reference.filter(|r| r.term == entry.log_id.term) {
            Some(reference) => Record::Reference {
                group,
                entry: reference.clone(),
            },
            None => Record::Entry {
                group,
                entry: entry_to_record(entry),
            },
        }
    }
}

impl GroupLog {
    /// Restores a group's log from the journal, or creates an empty one. With a `partition`,
    /// batches may be written speculatively.
    pub fn new(
        group: GroupId,
        journal: Journal,
        total_bytes: Arc<LogBytes>,
        recovered: Option<RecoveredGroup>,
        partition: Option<Arc<PartitionLog>>,
        speculative_writes: Arc<SpeculativeWrites>,
    ) -> Result<Arc<GroupLog>, Malformed> {
        let mut entries = Entries::default();
        if let Some(recovered) = recovered {
            entries.purged = recovered.applied.map(|(index, term)| log_id(term, index));
            entries.applied = recovered.applied.map_or(0, |(index, _)| index);
            entries.vote = recovered.vote.as_deref().map(vote_from_bytes).transpose()?;
            entries.floor = recovered.vote.as_deref().and_then(floor_from_bytes);
            entries.state_file = recovered.state_file;
            entries.kept = recovered.kept.into();
            for record in recovered.entries {
                let entry = entry_from_parts(record.index, record.term, record.kind, record.body)?;
                entries.bytes += entry_bytes(&entry);
                entries.queue.push_back(entry);
            }
            total_bytes.add(entries.bytes);
        }
        if let Some(partition) = partition.as_ref().filter(|_| journal.allows_direct_io()) {
            partition.allow_direct_writes();
        }
        Ok(Arc::new(GroupLog {
            group,
            journal,
            entries: Mutex::new(entries),
            total_bytes,
            partition,
            write_speculatively: speculative_writes,
            unsynced_bytes: Arc::default(),
            backlog_history: Mutex::default(),
        }))
    }

    pub fn journal(&self) -> &Journal {
        &self.journal
    }

    /// Bytes of entries in memory.
    pub fn bytes(&self) -> usize {
        self.entries.lock().bytes
    }

    /// Records the index of the last applied entry.
    pub fn set_applied(&self, index: u64) {
        let mut entries = self.entries.lock();
        entries.applied = index;
        self.release_committed(&mut entries, index);
        while entries
            .references
            .pop_front_if(|r| r.index <= index)
            .is_some()
        {}
    }

    /// Blocks until everything journaled so far is durable. Returns false if the journal was closed
    /// first.
    #[must_use]
    pub fn sync(&self) -> bool {
        drop(self.lock_journaled());
        self.journal.sync_barrier()
    }

    /// Whether the group is removed.
    pub fn is_closed(&self) -> bool {
        self.entries.lock().closed
    }

    /// The ids of the entries after `applied`.
    pub fn ids_after(&self, applied: Option<LogId>) -> Vec<LogId> {
        let entries = self.entries.lock();
        let ids = entries.queue.iter().map(|entry| entry.log_id);
        ids.filter(|id| id.index >= end_of(applied)).collect()
    }

    /// Id of the last entry, even if it is purged or not yet synced.
    pub fn last_log_id(&self) -> Option<LogId> {
        self.entries.lock().last_log_id()
    }

    /// Whether the log holds more than `bytes` of entries, including at least one at or below
    /// `applied`.
    pub fn holds_applied(&self, bytes: usize, applied: u64) -> bool {
        let entries = self.entries.lock();
        let first = entries.queue.front();
        entries.bytes > bytes && first.is_some_and(|entry| entry.log_id.index <= applied)
    }

    /// The memory of the entries with these indices; `None` if the first is purged.
    pub fn bytes_in(&self, indices: Range<u64>) -> Option<usize> {
        let entries = self.entries.lock();
        let is_kept = indices.start >= end_of(entries.purged);
        is_kept.then(|| entries.range(indices).map(entry_bytes).sum())
    }

    /// The largest value that `value_of` finds among the entries with these indices.
    pub fn max_of<T: Ord>(
        &self,
        indices: Range<u64>,
        value_of: impl Fn(&RaftEntry) -> Option<T>,
    ) -> Option<T> {
        self.entries
            .lock()
            .range(indices)
            .filter_map(value_of)
            .max()
    }

    /// The bytes of the batches in the applied entries from index `from` on.
    pub fn applied_batch_bytes(&self, from: u64) -> usize {
        let entries = self.entries.lock();
        entries
            .range(from..entries.applied + 1)
            .map(batch_bytes)
            .sum()
    }

    fn drop_through(&self, entries: &mut Entries, upto: LogId) {
        let mut limit = upto.index;
        let last = entries.queue.back().map_or(0, |e| e.log_id.index);
        // A purge beyond the last entry means that a snapshot has replaced the log, so the pin is
        // ignored.
        if let Some(pinned) = entries.pinned_after
            && limit > pinned
            && limit <= last
        {
            limit = pinned;
            entries.deferred_purge = Some(upto);
        }
        let mut freed = 0;
        while entries
            .queue
            .front()
            .is_some_and(|e| e.log_id.index <= limit)
        {
            if let Some(entry) = entries.queue.pop_front() {
                freed += entry_bytes(&entry);
            }
        }
        entries.bytes -= freed;
        self.total_bytes.sub(freed);
        self.release_kept(entries);
        if entries.queue.is_empty() {
            entries.queue.shrink_to(16);
        }
    }

    /// The entries in `start..end`, up to `bytes_max` but at least one. `None` if the first is
    /// purged or unreadable, or the group is removed.
    pub fn read(&self, start: u64, end: u64, bytes_max: usize) -> Option<Vec<RaftEntry>> {
        self.try_read(start, end, bytes_max).ok().flatten()
    }

    /// Like [`GroupLog::read`]. Blocks on the disk, and can fail, only for entries that are kept.
    pub fn try_read(
        &self,
        start: u64,
        end: u64,
        bytes_max: usize,
    ) -> Result<Option<Vec<RaftEntry>>, StorageError> {
        let Some((mut run, kept)) = self.select(start, end, bytes_max) else {
            return Ok(None);
        };
        self.load_kept(&mut run, &kept).map(|()| Some(run))
    }

    fn select(
        &self,
        start: u64,
        end: u64,
        bytes_max: usize,
    ) -> Option<(Vec<RaftEntry>, Vec<EntryReference>)> {
        let entries = self.entries.lock();
        let first = entries.queue.front().map(|e| e.log_id.index);
        let skipped = start.checked_sub(first?)?;
        if entries.closed {
            return None;
        }
        let (mut bytes, mut kept) = (0, Vec::new());
        let fits = |entry: &&RaftEntry| {
            let (is_first, reference) = (bytes == 0, entries.kept_at(entry.log_id.index));
            bytes += entry_bytes(entry) + reference.map_or(0, |r| r.body_bytes() as usize);
            let fits = entry.log_id.index < end && (is_first || bytes <= bytes_max);
            kept.extend(reference.filter(|_| fits).cloned());
            fits
        };
        let requested = entries.queue.iter().skip(skipped as usize);
        let run = requested.take_while(fits).cloned().collect();
        Some((run, kept))
    }

    /// Whether a vote is stored, and the floor that is stored with it.
    pub fn floor(&self) -> (bool, Option<LogId>) {
        let entries = self.entries.lock();
        (entries.vote.is_some(), entries.floor)
    }

    /// Stores `floor` with every later vote.
    pub fn set_floor(&self, floor: LogId) {
        self.entries.lock().floor = Some(floor);
    }

    /// Journals a vote; `done` runs once it is durable.
    pub fn save_vote(&self, vote: Vote, done: Completion) {
        let mut entries = self.lock_journaled();
        if entries.closed {
            return;
        }
        entries.vote = Some(vote);
        let vote = entries.vote_record(&vote);
        let group = self.group;
        self.journal
            .submit(vec![Record::Vote { group, vote }], Some(done));
    }

    /// Journals a vote with the next write, without a sync of its own.
    pub fn save_vote_deferred(&self, vote: Vote) {
        let mut entries = self.lock_journaled();
        if !entries.closed {
            entries.vote = Some(vote);
            let (group, vote) = (self.group, entries.vote_record(&vote));
            self.journal
                .submit_deferred(vec![Record::Vote { group, vote }], None);
        }
    }

    /// Removes the entries from `end` on.
    pub fn truncate(&self, end: u64) {
        let mut entries = self.lock_journaled();
        if entries.closed {
            return;
        }
        let mut freed = 0;
        while let Some(removed) = entries.queue.pop_back_if(|e| e.log_id.index >= end) {
            freed += entry_bytes(&removed);
        }
        entries.bytes -= freed;
        while entries.references.pop_back_if(|r| r.index >= end).is_some() {}
        self.release_kept(&mut entries);
        let after = end.checked_sub(1);
        entries.staged.record_truncation(end);
        self.total_bytes.sub(freed);
        // Journal order is enough for durability: any later append is written after this record.
        let group = self.group;
        self.journal
            .submit(vec![Record::Truncate { group, after }], None);
    }

    /// Drops the entries up to `upto`, which must be applied.
    pub fn purge(&self, upto: LogId) {
        let mut entries = self.entries.lock();
        if entries.purged.is_none_or(|p| p < upto) {
            entries.purged = Some(upto);
        }
        self.drop_through(&mut entries, upto);
    }

    /// Releases unused capacity.
    pub fn shrink(&self) {
        let mut entries = self.entries.lock();
        entries.queue.shrink_to_fit();
        entries.references.shrink_to_fit();
        entries.committed.shrink_to_fit();
        entries.staged.shrink();
    }

    /// The last vote that was saved, even if it is not yet synced.
    pub fn vote(&self) -> Option<Vote> {
        self.entries.lock().vote
    }

    /// The last entry that is purged.
    pub fn purged(&self) -> Option<LogId> {
        self.entries.lock().purged
    }

    /// The index of the first entry in memory; 0 if there is none.
    pub fn first_index(&self) -> u64 {
        let entries = self.entries.lock();
        entries.queue.front().map_or(0, |entry| entry.log_id.index)
    }

    /// The state recovered from the journal: the vote, the entries' terms, and the configurations
    /// from the `applied` one on.
    pub fn recovered_state(&self, applied: GroupMembership) -> (Option<Vote>, Terms, Memberships) {
        let entries = self.entries.lock();
        let terms = Terms::new(entries.purged, entries.queue.iter().map(|e| e.log_id));
        let mut memberships = Memberships::new(applied);
        entries.queue.iter().for_each(|e| memberships.on_append(e));
        (entries.vote, terms, memberships)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use tidelog_storage::journal::JournalConfig;

    fn journal(dir: &std::path::Path) -> (Journal, Option<RecoveredGroup>) {
        let config = JournalConfig {
            dir: dir.to_owned(),
            file_bytes: 1 << 20,
            direct_io: false,
            ..JournalConfig::default()
        };
        let (journal, mut recovered) = Journal::open(config).expect("a journal");
        (journal, recovered.groups.remove(&GroupId(9)))
    }

    fn log_of(journal: &Journal, recovered: Option<RecoveredGroup>) -> Arc<GroupLog> {
        let (journal, bytes) = (journal.clone(), Arc::default());
        GroupLog::new(GroupId(9), journal, bytes, recovered, None, Arc::default()).expect("a log")
    }

    fn entry(index: u64) -> RaftEntry {
        let payload = Payload::Normal(Command::LogStart(0));
        RaftEntry {
            log_id: log_id(1, index),
            payload,
        }
    }

    fn indices(log: &GroupLog, from: u64) -> Option<Vec<u64>> {
        let read = log.read(from, 6, usize::MAX)?;
        Some(read.iter().map(|e| e.log_id.index).collect())
    }

    #[test]
    fn entries_are_read_until_they_are_purged() {
        let dir = tempfile::tempdir().expect("a temp dir");
        let (opened, _) = journal(dir.path());
        let log = log_of(&opened, None);
        log.append((0..6).map(entry).collect(), Box::new(|| {}));
        assert_eq!(indices(&log, 0), Some((0..6).collect()));
        assert_eq!(log.read(0, 6, 1).map(|read| read.len()), Some(1));
        log.set_applied(2);
        log.purge(log_id(1, 2));
        assert_eq!(indices(&log, 2), None);
        assert_eq!(indices(&log, 3), Some(vec![3, 4, 5]));
        assert_eq!(indices(&log, 6), Some(Vec::new()));
        log.truncate(4);
        assert_eq!(indices(&log, 3), Some(vec![3]));
        log.remove();
        assert_eq!(indices(&log, 3), None);
        opened.close();
    }

    /// No disk thread ever writes the staged entries here, as if the data volume hung.
    #[test]
    fn staged_entries_are_journaled_before_a_truncation() {
        let [dir, data] = [(); 2].map(|()| tempfile::tempdir().expect("a temp dir"));
        let (opened, _) = journal(dir.path());
        let partition =
            PartitionLog::open(&data.path().join("t-0"), [0; 16], Default::default(), None);
        let partition = Some(Arc::new(partition.expect("a partition")));
        let writes = Arc::new(SpeculativeWrites { bytes_min: Some(1) });
        let log = GroupLog::new(
            GroupId(9),
            opened.clone(),
            Arc::default(),
            None,
            partition,
            writes,
        )
        .expect("a log");
        let batch = RaftEntry {
            log_id: log_id(1, 1),
            payload: Payload::Normal(Command::Produce(Bytes::from_static(b"batch"))),
        };
        assert!(!log.append_or_stage(vec![entry(0)], Box::new(|| {})));
        assert!(log.append_or_stage(vec![batch], Box::new(|| {})));
        assert!(log.append_or_stage(vec![entry(2), entry(3)], Box::new(|| {})));
        log.truncate(3);
        assert!(log.sync());
        opened.close();
        let recovered = journal(dir.path()).1.expect("the group");
        let kept: Vec<u64> = recovered.entries.iter().map(|e| e.index).collect();
        assert_eq!(kept, [0, 1, 2]);
    }

    /// After a crash during snapshot installation, previously acknowledged entries must still be
    /// there.
    #[test]
    fn entries_are_journaled_until_a_snapshot_replaces_them() {
        let dir = tempfile::tempdir().expect("a temp dir");
        let (opened, _) = journal(dir.path());
        let log = log_of(&opened, None);
        log.append((0..6).map(entry).collect(), Box::new(|| {}));
        log.set_applied(3);
        assert!(log.checkpoint(Some(log_id(1, 3)), StoredState::Inline("old".into())));
        assert!(log.sync());
        opened.close();
        let (opened, recovered) = journal(dir.path());
        let recovered = recovered.expect("the group");
        assert_eq!(recovered.applied, Some((3, 1)));
        let kept: Vec<u64> = recovered.entries.iter().map(|e| e.index).collect();
        assert_eq!(kept, [4, 5]);

        let log = log_of(&opened, Some(recovered));
        log.set_applied(20);
        assert!(log.checkpoint(Some(log_id(1, 20)), StoredState::Inline("new".into())));
        log.purge(log_id(1, 20));
        // A state from before the snapshot is rejected.
        assert!(!log.checkpoint(Some(log_id(1, 3)), StoredState::Inline("old".into())));
        assert!(log.sync());
        opened.close();
        let (_, recovered) = journal(dir.path());
        let recovered = recovered.expect("the group");
        assert_eq!(
            (recovered.applied, recovered.entries.len()),
            (Some((20, 1)), 0)
        );
    }
}

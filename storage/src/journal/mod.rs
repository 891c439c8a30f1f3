//! The broker's journal: one append-only sequence of files for all Raft groups.
//!
//! A dedicated thread takes everything that was submitted while the last sync ran, writes it as one
//! batch, syncs once and runs the completions. So the cost of durability does not depend on
//! the number of partitions. When the disk is slower than those who write, groups take turns
//! (`backlog`). When a file is full, or a few where there are many groups, a checkpoint makes every
//! group's applied state durable elsewhere, and the older files are recycled.
//!
//! `format` is the bytes, `recovery` reads them back, `files` creates and recycles files, `writer`
//! is the thread, `backlog` what it has yet to write, `turns` a journal without threads for the
//! simulation.

mod backlog;
mod bodies;
mod files;
mod format;
mod held;
pub mod inspect;
mod metrics;
mod recovery;
mod turns;
mod writer;

pub use metrics::JournalMetrics;
pub use recovery::{JournalDamage, Recovered, RecoveredGroup, read_journal_bytes};
pub use turns::Turns;

use crate::batch::{LENGTH_PREFIX_BYTES, UNCHECKED_BYTES};
use crate::error::{Shortage, StorageError};
use crate::ids::GroupId;
use bytes::Bytes;
use files::FileSet;
use held::Held;
use metrics::Counters;
use parking_lot::{Condvar, Mutex};
use std::ops::Range;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::thread::JoinHandle;
use writer::Writer;

/// Most files a start should have to read.
const FILES_TO_REPLAY: u64 = 2;
/// Most full files between two checkpoints.
const FILES_APART_MAX: u64 = 4;
/// So much is worth a write, though nobody waits for it.
const WAITING_BYTES_MAX: u64 = 64 * 1024;

/// How the journal is kept.
#[derive(Debug, Clone)]
pub struct JournalConfig {
    /// Folder of the journal's files.
    pub dir: PathBuf,
    /// Size of one file.
    pub file_bytes: u64,
    /// Write around the page cache where the file system allows it.
    pub direct_io: bool,
    /// Most record bytes one sync covers, apart from a single larger record.
    pub max_batch_bytes: usize,
}

impl Default for JournalConfig {
    fn default() -> Self {
        JournalConfig {
            dir: PathBuf::new(),
            file_bytes: 64 * 1024 * 1024,
            direct_io: true,
            max_batch_bytes: 4 * 1024 * 1024,
        }
    }
}

/// One Raft log entry. `kind` and `body` mean nothing to the journal.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct EntryRecord {
    pub index: u64,
    pub term: u64,
    pub kind: u8,
    pub body: Bytes,
}

/// One Raft log entry whose body, a record batch, lies in a segment.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct EntryReference {
    pub index: u64,
    pub term: u64,
    pub kind: u8,
    /// Path of the segment's file, from the folder that holds the journal's
    /// ([`Journal::data_dir`]).
    pub segment: Arc<str>,
    /// Where in the file the batch begins.
    pub position: u64,
    /// How the batch began when it came. There, it has the offset and the leader epoch that it
    /// will get; these are not covered by its checksum, which is part of this.
    pub head: [u8; UNCHECKED_BYTES],
}

impl EntryReference {
    /// Bytes of the batch.
    pub fn body_bytes(&self) -> u64 {
        let length = [self.head[8], self.head[9], self.head[10], self.head[11]];
        LENGTH_PREFIX_BYTES as u64 + u64::from(u32::from_be_bytes(length))
    }
}

/// One change of one group.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Record {
    Entry {
        group: GroupId,
        entry: EntryRecord,
    },
    /// As [`Record::Entry`].
    Reference {
        group: GroupId,
        entry: EntryReference,
    },
    Vote {
        group: GroupId,
        vote: Bytes,
    },
    /// Entries with a greater index are gone; `None`: all are.
    Truncate {
        group: GroupId,
        after: Option<u64>,
    },
    /// The group's whole state. Replay forgets its earlier records; the entries after `applied`
    /// follow in the same submission. `applied` is `(index, term)`.
    Checkpoint {
        group: GroupId,
        vote: Option<Bytes>,
        applied: Option<(u64, u64)>,
        state: Bytes,
    },
    /// A hint how far the group had committed.
    Committed {
        group: GroupId,
        index: u64,
        term: u64,
    },
    /// The group is deleted.
    Remove {
        group: GroupId,
    },
}

impl Record {
    fn group(&self) -> GroupId {
        match self {
            Record::Entry { group, .. }
            | Record::Reference { group, .. }
            | Record::Vote { group, .. }
            | Record::Truncate { group, .. }
            | Record::Checkpoint { group, .. }
            | Record::Committed { group, .. }
            | Record::Remove { group } => *group,
        }
    }

    /// Index of the entry that it is.
    fn entry_index(&self) -> Option<u64> {
        match self {
            Record::Entry { entry, .. } => Some(entry.index),
            Record::Reference { entry, .. } => Some(entry.index),
            _ => None,
        }
    }

    /// Where the batch is that it refers to.
    fn referred(&self) -> Option<Range<u64>> {
        match self {
            Record::Reference { entry, .. } => {
                Some(entry.position..entry.position + entry.body_bytes())
            }
            _ => None,
        }
    }

    /// Bytes elsewhere that a start has to read for it.
    fn referred_bytes(&self) -> u64 {
        self.referred().map_or(0, |range| range.end - range.start)
    }
}

/// A file that records refer to.
pub trait Elsewhere: Send + Sync {
    /// The same for the same file.
    fn id(&self) -> usize;

    /// Makes durable what was written to `range` of it before the call, and its name.
    ///
    /// # Errors
    /// When that is not certain: the process ends then.
    fn sync(&self, range: Range<u64>) -> Result<(), StorageError>;
}

/// Runs on the journal's thread once the submission is durable.
pub type Completion = Box<dyn FnOnce() + Send>;

/// Makes every group's applied state durable and journals it.
pub trait Checkpointer: Send + Sync {
    /// Submits, group by group, a [`Record::Checkpoint`] followed by the entries not yet applied;
    /// one submission a group, made under the lock its other submissions are made under. False when
    /// a group was left out: its older records are still needed.
    fn checkpoint(&self, journal: &Journal) -> bool;

    /// How many bytes should be written between two checkpoints, so that what one costs is little
    /// beside what they cost. The journal checkpoints after one to four full files.
    fn bytes_apart(&self) -> u64;
}

struct Submission {
    records: Vec<Record>,
    bytes: usize,
    done: Option<Completion>,
    /// Without records: `done` waits for the checkpoints and removals before it only.
    of_checkpoints: bool,
    /// It is written with whatever comes next.
    can_wait: bool,
}

impl Submission {
    fn new(records: Vec<Record>, done: Option<Completion>) -> Submission {
        Submission {
            bytes: records.iter().map(format::record_bytes).sum(),
            records,
            done,
            of_checkpoints: false,
            can_wait: false,
        }
    }

    /// Where in a segment the batches are that its records refer to.
    fn referred(&self) -> Range<u64> {
        let all = self.records.iter().filter_map(Record::referred);
        let all = all.reduce(|all, next| all.start.min(next.start)..all.end.max(next.end));
        all.unwrap_or(0..0)
    }

    /// Whether it says all about its group, as a removal does, too: older records of the group are
    /// not needed once it is durable.
    fn is_checkpoint(&self) -> bool {
        matches!(
            self.records.first(),
            Some(Record::Checkpoint { .. } | Record::Remove { .. })
        )
    }
}

#[derive(Default)]
struct Queue {
    waiting: Vec<Submission>,
    bytes: u64,
    /// Not all of `waiting` can wait.
    is_due: bool,
    closed: bool,
    /// A full disk closes the journal instead of being waited for.
    ends_when_full: bool,
    /// The writer sleeps and has to be woken.
    idle: bool,
}

/// State the threads share.
struct Shared {
    config: JournalConfig,
    queue: Mutex<Queue>,
    filled: Condvar,
    held: Held,
    files: FileSet,
    counters: Counters,
    /// Counts file changes and close requests for the checkpoint thread.
    rolled: Mutex<Rolled>,
    rolled_changed: Condvar,
}

impl Shared {
    /// Queues it for the writer; a closed journal drops it.
    fn push(&self, submission: Submission) {
        let wake = {
            let mut queue = self.queue.lock();
            if queue.closed {
                return;
            }
            queue.bytes += submission.bytes as u64;
            queue.is_due |= !submission.can_wait || queue.bytes >= WAITING_BYTES_MAX;
            queue.waiting.push(submission);
            queue.idle && queue.is_due
        };
        if wake {
            self.filled.notify_one();
        }
    }
}

#[derive(Default)]
struct Rolled {
    due: bool,
    prepare: bool,
    closed: bool,
}

/// Handle of the journal; clones share it.
#[derive(Clone)]
pub struct Journal {
    shared: Arc<Shared>,
    threads: Arc<Mutex<Vec<JoinHandle<()>>>>,
    /// `Some` when it has no threads.
    turns: Option<Turns>,
}

impl Journal {
    /// Reads what an earlier run left and starts the writer.
    ///
    /// # Errors
    /// When the folder cannot be read or written. Damage is not an error: see
    /// [`Recovered::damage`].
    pub fn open(config: JournalConfig) -> Result<(Journal, Recovered), StorageError> {
        let (shared, writer, recovered) = open(config)?;
        let journal = Journal {
            shared,
            threads: Arc::new(Mutex::new(vec![writer::start(writer)])),
            turns: None,
        };
        Ok((journal, recovered))
    }

    /// As [`Journal::open`], without threads: nothing is written but in the turns that are taken.
    /// `filled` is called when there is something for a turn.
    ///
    /// # Errors
    /// As [`Journal::open`].
    pub fn open_without_threads(
        config: JournalConfig,
        filled: impl Fn() + Send + Sync + 'static,
    ) -> Result<(Journal, Turns, Recovered), StorageError> {
        let (shared, writer, recovered) = open(config)?;
        let turns = Turns::new(shared.clone(), writer, Box::new(filled));
        let journal = Journal {
            shared,
            threads: Arc::default(),
            turns: Some(turns.clone()),
        };
        Ok((journal, turns, recovered))
    }

    /// Queues records of one group; `done` runs when they are durable, and all before them of that
    /// group. Never waits. A closed journal takes nothing: the records and `done` are dropped.
    pub fn submit(&self, records: Vec<Record>, done: Option<Completion>) {
        self.submit_in_order(Submission::new(records, done));
    }

    /// As [`Journal::submit`], for records that are not worth a sync of their own: they are written
    /// with the next ones, or for a barrier, or when the journal is closed.
    pub fn submit_with_next(&self, records: Vec<Record>, done: Option<Completion>) {
        self.submit_in_order(Submission {
            can_wait: true,
            ..Submission::new(records, done)
        });
    }

    fn submit_in_order(&self, submission: Submission) {
        if let Some(submission) = self.shared.held.follow(submission) {
            self.push(submission);
        }
    }

    /// As [`Journal::submit`], once `elsewhere`, which the records refer to, is synced. What the
    /// group submits later waits for that, too.
    pub fn submit_after(
        &self,
        elsewhere: Arc<dyn Elsewhere>,
        records: Vec<Record>,
        done: Option<Completion>,
    ) {
        let submission = Submission::new(records, done);
        if self.turns.is_some() {
            held::sync(&*elsewhere, submission.referred());
            self.push(submission);
        } else {
            held::hold(&self.shared, submission, elsewhere);
        }
    }

    fn push(&self, submission: Submission) {
        self.shared.push(submission);
        if let Some(turns) = &self.turns {
            turns.filled();
        }
    }

    /// Whether so many groups wait for their segments that others should do without
    /// [`Journal::submit_after`].
    pub fn is_crowded(&self) -> bool {
        self.shared.held.is_crowded()
    }

    /// The folder that holds the journal's and those of the partitions.
    pub fn data_dir(&self) -> &Path {
        let dir = &self.shared.config.dir;
        dir.parent().unwrap_or(dir)
    }

    /// Starts the thread that checkpoints when files are full and recycles the older ones. The
    /// checkpointer must know every recovered group by now.
    pub fn start_checkpoints(&self, checkpointer: Arc<dyn Checkpointer>) {
        // Each start begins a new file: give up those that many short runs have left.
        let files = &self.shared.files;
        let due = files.count() > FILES_TO_REPLAY || files.is_short_of_space();
        self.shared.rolled.lock().due |= due;
        if let Some(turns) = &self.turns {
            turns.set_checkpointer(&checkpointer);
            return;
        }
        let journal = self.clone();
        let thread = std::thread::Builder::new()
            .name("journal-files".to_owned())
            .spawn(move || files::keep(&journal, &*checkpointer));
        match thread {
            Ok(thread) => self.threads.lock().push(thread),
            Err(error) => {
                tracing::error!("cannot start the checkpoint thread: {error}");
                std::process::abort();
            }
        }
    }

    /// Blocks until everything submitted before is durable; false when the journal was closed
    /// before this call and nothing can be said.
    pub fn sync_barrier(&self) -> bool {
        self.barrier(false)
    }

    /// The same for the checkpoints among it, which need not wait for anything else.
    fn checkpoint_barrier(&self) -> bool {
        self.barrier(true)
    }

    fn barrier(&self, of_checkpoints: bool) -> bool {
        let (done, durable) = std::sync::mpsc::channel::<()>();
        let barrier = || {
            let done = done.clone();
            let done: Completion = Box::new(move || {
                let _ = done.send(());
            });
            Submission {
                of_checkpoints,
                ..Submission::new(Vec::new(), Some(done))
            }
        };
        // One behind what each group has waiting for segments, one behind the rest.
        let mut awaited = 1 + self.shared.held.follow_all(&barrier);
        self.push(barrier());
        drop(done);
        if let Some(turns) = &self.turns {
            turns.write_all();
        }
        while awaited > 0 && durable.recv().is_ok() {
            awaited -= 1;
        }
        awaited == 0
    }

    /// Bytes that the journal's thread has yet to write.
    pub fn queued_bytes(&self) -> u64 {
        self.shared.queue.lock().bytes
    }

    /// Counters so far.
    pub fn metrics(&self) -> JournalMetrics {
        let mut metrics = self.shared.counters.read();
        metrics.queued_bytes = self.queued_bytes() + self.shared.held.bytes();
        metrics.files = self.shared.files.count();
        metrics
    }

    /// From now on a full disk is not waited for: it closes the journal, and what is queued is
    /// dropped as in a crash. For a broker that stops.
    pub fn end_when_full(&self) {
        self.shared.queue.lock().ends_when_full = true;
    }

    /// Makes what is queued durable, as far as the disk has room, and ends the threads.
    pub fn close(&self) {
        self.shared.held.close();
        {
            let mut queue = self.shared.queue.lock();
            queue.closed = true;
            queue.ends_when_full = true;
        }
        self.shared.filled.notify_one();
        if let Some(turns) = &self.turns {
            turns.write_all();
        }
        self.shared.rolled.lock().closed = true;
        self.shared.rolled_changed.notify_one();
        let threads = std::mem::take(&mut *self.threads.lock());
        for thread in threads {
            let _ = thread.join();
        }
    }
}

fn open(config: JournalConfig) -> Result<(Arc<Shared>, Writer, Recovered), StorageError> {
    std::fs::create_dir_all(&config.dir).map_err(|e| StorageError::io(&config.dir, e))?;
    let (recovered, position) = recovery::recover(&config.dir)?;
    let submissions = entries_in_segments(&recovered);
    let needed = submissions.iter().map(|s| s.bytes as u64).sum();
    let (files, active) = FileSet::open(&config, &position, needed)?;
    let shared = Arc::new(Shared {
        config,
        queue: Mutex::default(),
        filled: Condvar::new(),
        held: Held::default(),
        files,
        counters: Counters::default(),
        rolled: Mutex::default(),
        rolled_changed: Condvar::new(),
    });
    let mut writer = Writer::new(shared.clone(), active, position.next_batch);
    bring_home(&shared, &mut writer, submissions)?;
    Ok((shared, writer, recovered))
}

/// The state of each group with entries whose bodies were found in segments.
fn entries_in_segments(recovered: &Recovered) -> Vec<Submission> {
    if recovered.damage.is_some() {
        return Vec::new();
    }
    let records = |group: &GroupId| Some(recovered.groups.get(group)?.records(*group));
    let records = recovered.elsewhere.iter().filter_map(records);
    records.map(|r| Submission::new(r, None)).collect()
}

/// Writes entries whose bodies were found in segments into the journal: opening the partitions cuts
/// the segments.
fn bring_home(
    shared: &Shared,
    writer: &mut Writer,
    mut submissions: Vec<Submission>,
) -> Result<(), StorageError> {
    if submissions.is_empty() {
        return Ok(());
    }
    {
        let mut queue = shared.queue.lock();
        queue.bytes = submissions.iter().map(|s| s.bytes as u64).sum();
        queue.ends_when_full = true;
    }
    if !writer.write_all(&mut submissions) {
        return Err(StorageError::DiskFull {
            path: shared.config.dir.clone(),
            cause: Shortage::DiskSpace,
        });
    }
    shared.queue.lock().ends_when_full = false;
    Ok(())
}

/// The records' bytes, as a batch holds them.
#[cfg(test)]
pub(crate) fn record_bytes_of(records: &[Record]) -> Vec<u8> {
    let mut out = Vec::new();
    for record in records {
        format::write_record(record, &mut out);
    }
    out
}

#[cfg(test)]
mod tests;

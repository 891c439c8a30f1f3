//! Recovers the journal at startup.
//!
//! A batch that fails its checksum with nothing valid after it is a torn write from a crash or
//! power loss. It was never acknowledged and is truncated. If a valid batch follows, it had been
//! acknowledged: that is corruption, and is reported instead of silently shortening the log. (A
//! flipped bit in the very last acknowledged batch looks like a torn write; a single copy cannot
//! distinguish the two.)

use super::format::{BATCH_HEADER, BLOCK, DecodeError, FileHeader, JournalBatchHeader, blocks};
use super::kept::{KeptDirs, LoadLimit};
use super::overflow::Overflow;
use super::source::Source;
use super::{EntryRecord, EntryReference, Record, StateReference, references, state_file};
use crate::error::StorageError;
use crate::ids::GroupId;
use bytes::Bytes;
use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::ops::Range;
use std::os::unix::fs::FileExt;
use std::path::{Path, PathBuf};
use std::sync::Arc;

/// The recovered state of one group.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct RecoveredGroup {
    pub vote: Option<Bytes>,
    /// `(index, term)` of the last entry that the last checkpoint covers.
    pub applied: Option<(u64, u64)>,
    /// State of the last checkpoint.
    pub state: Option<Bytes>,
    /// The file from which `state` was read, unless the journal has it.
    pub state_file: Option<StateReference>,
    /// Contiguous entries after `applied`.
    pub entries: Vec<EntryRecord>,
    /// Where the entries are whose bodies were not loaded, by index. Their files exist for as long as
    /// these references or their clones do.
    pub kept: Vec<EntryReference>,
    /// `(index, term)` known to be committed.
    pub committed: Option<(u64, u64)>,
}

/// The result of recovery.
#[derive(Debug, Default)]
pub struct Recovered {
    pub groups: BTreeMap<GroupId, RecoveredGroup>,
    /// Set when acknowledged bytes are unreadable.
    pub corruption: Option<JournalCorruption>,
    /// Groups with entries whose bodies were read from segments.
    pub groups_with_references: BTreeSet<GroupId>,
}

impl RecoveredGroup {
    /// The position in `entries` of the entry with `index`, if present.
    pub(super) fn position_of(&self, index: u64) -> Option<usize> {
        let first = self.entries.first()?.index;
        let position = usize::try_from(index.checked_sub(first)?).ok()?;
        (position < self.entries.len()).then_some(position)
    }

    /// The group's full state as records, ready to be submitted.
    pub fn records(&self, group: GroupId) -> Vec<Record> {
        let mut records = vec![Record::Checkpoint {
            group,
            vote: self.vote.clone(),
            applied: self.applied,
            state: self
                .state
                .clone()
                .filter(|_| self.state_file.is_none())
                .unwrap_or_default(),
        }];
        records.extend(
            self.state_file
                .map(|reference| Record::StateFile { group, reference }),
        );
        let mut kept = self.kept.iter().cloned().peekable();
        records.extend(self.entries.iter().cloned().map(|entry| {
            match kept.next_if(|kept| kept.index == entry.index) {
                Some(entry) => Record::Reference { group, entry },
                None => Record::Entry { group, entry },
            }
        }));
        records
    }

    pub(super) fn loaded_bytes(&self) -> u64 {
        self.entries.iter().map(|e| e.body.len() as u64).sum()
    }
}

/// The location of unreadable data.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct JournalCorruption {
    pub file: PathBuf,
    pub position: u64,
    pub reason: String,
}

impl fmt::Display for JournalCorruption {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(
            f,
            "{} at byte {}: {}",
            self.file.display(),
            self.position,
            self.reason
        )
    }
}

/// How far a journal has come. Neither number ever decreases, so an older copy lacks one of them.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct Progress {
    /// Sequence number of a file. Every start creates one.
    pub file: u64,
    /// Number of a batch; 0 before the first.
    pub batch: u64,
}

impl Progress {
    /// Whether a journal with this progress has reached `other`.
    pub fn includes(self, other: Progress) -> bool {
        self.file >= other.file && self.batch >= other.batch
    }
}

impl fmt::Display for Progress {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "file {} and batch {}", self.file, self.batch)
    }
}

/// Where writing resumes.
#[derive(Debug, Default, Clone)]
pub struct Position {
    /// Sequence number of the next file.
    pub next_file: u64,
    pub next_batch: u64,
    /// Number of the last batch that was read; 0 if there is none.
    pub last_batch: u64,
    /// Files that hold records, oldest first.
    pub files: Vec<(u64, PathBuf)>,
    /// The length to which each file can be truncated without losing a batch. Empty if the journal
    /// is corrupt, so that the evidence is kept.
    pub used_bytes: Vec<(PathBuf, u64)>,
}

/// Batch numbers jump by this much at startup, so that a missing batch shows as a gap of a
/// different size.
const RESTART_GAP: u64 = 1_000_000;
pub const SUFFIX: &str = "journal";

/// The journal files in a directory, sorted by sequence number.
pub fn list(dir: &Path) -> Result<Vec<(u64, PathBuf)>, StorageError> {
    let mut files = Vec::new();
    for entry in std::fs::read_dir(dir).map_err(|e| StorageError::io(dir, e))? {
        let path = entry.map_err(|e| StorageError::io(dir, e))?.path();
        let sequence = path
            .file_stem()
            .and_then(|s| s.to_str())
            .and_then(|s| s.parse().ok());
        if path.extension().is_some_and(|e| e == SUFFIX)
            && let Some(sequence) = sequence
        {
            files.push((sequence, path));
        }
    }
    files.sort();
    Ok(files)
}

/// Replays all files in `dir`, loads the referenced batches, and truncates torn writes.
pub fn recover(
    dir: &Path,
    data_dir: &Path,
    limit: LoadLimit,
) -> Result<(Recovered, Position), StorageError> {
    let Replayed {
        mut recovered,
        mut position,
        unfinished,
        references,
    } = replay(dir, data_dir, limit)?;
    read_bodies(dir, data_dir, &mut recovered, references, limit)?;
    // A process that was killed before its sync has left its last batch in the page cache. That
    // batch counts as durable from now on.
    let mut used = position.used_bytes.iter();
    if let Some((path, _)) = used.rfind(|(_, bytes)| *bytes > BLOCK as u64) {
        let synced = std::fs::File::open(path).and_then(|file| file.sync_data());
        synced.map_err(|e| StorageError::io(path, e))?;
    }
    for torn in &unfinished {
        tracing::info!(
            "truncating an incomplete batch at the end of the journal, in {} at byte {}",
            torn.file.display(),
            torn.position
        );
        wipe(torn)?;
        if torn.position == 0 {
            position.files.retain(|(_, path)| *path != torn.file);
        }
    }
    Ok((recovered, position))
}

/// Loads the entry bodies in segments and the states in files, unless corruption was already found.
pub fn read_bodies(
    dir: &Path,
    data_dir: &Path,
    recovered: &mut Recovered,
    references: References,
    limit: LoadLimit,
) -> Result<(), StorageError> {
    if recovered.corruption.is_some() {
        return Ok(());
    }
    let states = state_file::read_all(data_dir, recovered);
    let dirs = KeptDirs::new(dir, data_dir);
    match states.and_then(|()| references::read(&dirs, &mut recovered.groups, references, limit)) {
        Ok(groups) => recovered.groups_with_references = groups,
        Err(failed) => recovered.corruption = Some(failed.into_corruption()?),
    }
    Ok(())
}

/// The result of replaying all files.
pub struct Replayed {
    /// Entries whose bodies are in segments have empty bodies.
    pub recovered: Recovered,
    pub position: Position,
    /// The torn batches that recovery will truncate; empty if there is corruption.
    pub unfinished: Vec<JournalCorruption>,
    /// References to bodies in segments, including some for entries that no longer exist.
    pub references: References,
}

/// Keyed by group and entry index.
pub type References = BTreeMap<(GroupId, u64), EntryReference>;

/// Reads all files in `dir` without modifying them.
pub fn replay(dir: &Path, data_dir: &Path, limit: LoadLimit) -> Result<Replayed, StorageError> {
    let files = list(dir)?;
    let mut replay = Replay {
        limit: Some(limit),
        ..Replay::default()
    };
    let mut position = Position {
        next_file: 1,
        next_batch: 1,
        last_batch: 0,
        files: Vec::new(),
        used_bytes: Vec::new(),
    };
    // Positions from which a file is unreadable, with no valid batch found after any of them yet.
    let mut broken: Vec<JournalCorruption> = Vec::new();
    for (sequence, path) in files {
        let stored = Overflow::new(dir, data_dir).locate(&path);
        let mut source = Source::open(&stored)?;
        if let Some(version) = FileHeader::other_version(source.bytes(0, BLOCK)) {
            return Err(StorageError::newer(
                &path,
                format!("journal version {version}"),
            ));
        }
        position.next_file = position.next_file.max(sequence + 1);
        let origin = Origin {
            path: &path,
            sequence,
            kept_name: &KeptDirs::new(dir, data_dir).name_of(&stored),
        };
        let scan_only = !broken.is_empty();
        let scan = scan(&mut source, origin, &mut replay, scan_only);
        source.finish()?;
        if let Some(kind) = replay.unknown {
            return Err(StorageError::newer(&path, format!("record kind {kind}")));
        }
        if let Some(at) = scan.bad_block {
            let corruption = origin.corruption(at as usize, "a block stays unreadable".to_owned());
            replay.corruption.get_or_insert(corruption);
        }
        if scan.found_after_break || (scan_only && scan.batches > 0) {
            // Valid batches follow an unreadable position in this file or an earlier one.
            let corruption = broken.drain(..).next().unwrap_or(JournalCorruption {
                file: path.clone(),
                position: scan.broken_at.unwrap_or(0),
                reason: "an unreadable batch is followed by valid batches".to_owned(),
            });
            replay.corruption.get_or_insert(corruption);
        } else if let Some(at) = scan.broken_at {
            broken.push(JournalCorruption {
                file: path.clone(),
                position: at,
                reason: "an unreadable batch is followed by valid batches in a later file"
                    .to_owned(),
            });
        }
        if scan.used_bytes > 0 {
            position.used_bytes.push((path.clone(), scan.used_bytes));
        }
        position.files.push((sequence, path));
    }
    replay.end();
    position.last_batch = replay.last_batch;
    position.next_batch = replay.last_batch + RESTART_GAP;
    if replay.corruption.is_some() {
        broken.clear();
        position.used_bytes.clear();
    }
    Ok(Replayed {
        recovered: Recovered {
            groups: replay.groups,
            corruption: replay.corruption,
            ..Recovered::default()
        },
        position,
        unfinished: broken,
        references: replay.references,
    })
}

/// Zeroes the header of a torn batch, so that it is not mistaken for corruption once later files
/// exist. Its block never held acknowledged data. A file without a valid header holds none at all
/// and is deleted.
fn wipe(torn: &JournalCorruption) -> Result<(), StorageError> {
    let clear = || -> std::io::Result<()> {
        if torn.position == 0 {
            return std::fs::remove_file(&torn.file);
        }
        let file = std::fs::OpenOptions::new().write(true).open(&torn.file)?;
        file.write_all_at(&[0; BLOCK], torn.position)?;
        file.sync_data()
    };
    clear().map_err(|e| StorageError::io(&torn.file, e))
}

/// Replays the bytes of one journal file, for fuzzing and offline inspection.
pub fn read_journal_bytes(bytes: &[u8]) -> Recovered {
    let mut replay = Replay::default();
    let sequence = FileHeader::parse(bytes).map_or(0, |head| head.sequence);
    let origin = Origin {
        path: Path::new(""),
        sequence,
        kept_name: &Arc::default(),
    };
    let scan = scan(&mut Source::of_bytes(bytes), origin, &mut replay, false);
    replay.end();
    if scan.found_after_break {
        replay.corruption.get_or_insert(JournalCorruption {
            file: PathBuf::new(),
            position: scan.broken_at.unwrap_or(0),
            reason: "an unreadable batch is followed by valid batches".to_owned(),
        });
    }
    Recovered {
        groups: replay.groups,
        corruption: replay.corruption,
        ..Recovered::default()
    }
}

#[derive(Default)]
struct Scan {
    batches: u64,
    /// End of the last valid batch, or of the header; 0 if the header is unreadable.
    used_bytes: u64,
    /// The first block after the last valid batch, if it holds unreadable data.
    broken_at: Option<u64>,
    found_after_break: bool,
    /// A bad block where a header or a batch may have been. No crash causes that.
    bad_block: Option<u64>,
}

/// The file that is being replayed.
#[derive(Clone, Copy)]
struct Origin<'a> {
    path: &'a Path,
    sequence: u64,
    kept_name: &'a Arc<str>,
}

impl Origin<'_> {
    fn corruption(&self, at: usize, reason: String) -> JournalCorruption {
        JournalCorruption {
            file: self.path.to_owned(),
            position: at as u64,
            reason,
        }
    }
}

/// Replays one file's batches into `replay`, or only counts them with `scan_only`.
fn scan(source: &mut Source, origin: Origin<'_>, replay: &mut Replay, scan_only: bool) -> Scan {
    let (last_batch, mut result) = (replay.last_batch, Scan::default());
    let head = FileHeader::parse(source.bytes(0, BLOCK));
    let head = head.filter(|head| head.sequence == origin.sequence);
    let Some(FileHeader { key, .. }) = head else {
        // The key is unknown, so any newer batch counts: a header is durable before its first
        // batch.
        result.broken_at = Some(0);
        result.bad_block = source.bad_block_in(0..BLOCK);
        result.found_after_break = source.batches_after(0, None, last_batch).next().is_some();
        return result;
    };
    let mut at = BLOCK;
    let mut last = last_batch;
    while let Some((head, payload)) = source.valid_batch(at, Some(key), last) {
        result.batches += 1;
        last = head.batch;
        if !scan_only {
            if last_batch_missing(replay.last_batch, head.batch) {
                let (from, to) = (replay.last_batch, head.batch);
                replay.corruption.get_or_insert_with(|| {
                    origin.corruption(at, format!("batches between {from} and {to} are missing"))
                });
            }
            replay.last_batch = head.batch;
            replay.apply(source, payload.clone(), origin, at);
        }
        at += blocks(BATCH_HEADER + payload.len());
    }
    result.used_bytes = at as u64;
    if at < source.file_bytes() {
        // The rest is stale data of a recycled file, zeros, or a torn batch.
        let next = JournalBatchHeader::parse(source.bytes(at, BLOCK));
        let next = next.filter(|head| head.key == key && head.batch > last);
        let next_bytes = next.map_or(BLOCK, |head| BATCH_HEADER + head.payload_bytes as usize);
        result.bad_block = source.bad_block_in(at..at + next_bytes);
        let is_torn = JournalBatchHeader::resembles_header(source.bytes(at, BLOCK), key, last);
        result.found_after_break = source.batches_after(at, Some(key), last).next().is_some();
        if result.found_after_break || is_torn {
            result.broken_at = Some(at as u64);
        }
    }
    result
}

/// Whether an acknowledged batch is missing between two consecutive batches.
fn last_batch_missing(last: u64, next: u64) -> bool {
    last != 0 && next != last + 1 && next != last + RESTART_GAP
}

#[derive(Default)]
struct Replay {
    groups: BTreeMap<GroupId, RecoveredGroup>,
    corruption: Option<JournalCorruption>,
    /// The kind of a record that this build does not support.
    unknown: Option<u8>,
    last_batch: u64,
    /// Groups whose first entries were in recycled files, and where that was detected. Files are
    /// recycled only once every group has a checkpoint, so one must follow for each of these.
    missing_prefix: BTreeMap<GroupId, JournalCorruption>,
    references: References,
    /// Beyond it, references take the place of entries. `None` loads all.
    limit: Option<LoadLimit>,
    /// The bytes of the bodies in `groups`.
    loaded_bytes: u64,
}

impl Replay {
    fn apply(
        &mut self,
        source: &mut Source,
        mut payload: Range<usize>,
        origin: Origin<'_>,
        at: usize,
    ) {
        while !payload.is_empty() {
            let applied = match source.next_record(&mut payload) {
                Ok(record) => {
                    let record = self.within_limit(record, origin, payload.start);
                    self.apply_record(record, origin, at)
                }
                Err(error) => {
                    if let DecodeError::Unknown(kind) = error {
                        self.unknown.get_or_insert(kind);
                    }
                    Err("a record in a valid batch is malformed".to_owned())
                }
            };
            if let Err(reason) = applied {
                self.corruption
                    .get_or_insert_with(|| origin.corruption(at, reason));
                return;
            }
        }
    }

    /// Counts the bodies that `record`, which ends at position `end`, adds or removes. Turns an entry
    /// beyond the limit into a reference.
    fn within_limit(&mut self, record: Record, origin: Origin<'_>, end: usize) -> Record {
        let (group, first_removed) = match &record {
            Record::Entry { group, entry } => {
                let loaded_bytes = self.loaded_bytes + entry.body.len() as u64;
                let limit = self.limit.filter(|limit| loaded_bytes > limit.bytes);
                let group = *group;
                return match limit.and_then(|limit| limit.reference(entry, origin.kept_name, end)) {
                    Some(entry) => Record::Reference { group, entry },
                    None => {
                        self.loaded_bytes = loaded_bytes;
                        record
                    }
                };
            }
            Record::Truncate { group, after } => {
                (*group, after.map_or(0, |at| at.saturating_add(1)))
            }
            Record::Checkpoint { group, .. } | Record::Remove { group } => (*group, 0),
            _ => return record,
        };
        let entries = self.groups.get(&group).into_iter();
        let removed = entries.flat_map(|state| state.entries.iter().rev());
        let removed = removed.take_while(|entry| entry.index >= first_removed);
        self.loaded_bytes -= removed.map(|entry| entry.body.len() as u64).sum::<u64>();
        record
    }

    /// Called after the last file. A group that still has neither its first entries nor a
    /// checkpoint is corrupt.
    fn end(&mut self) {
        if let Some((_, corruption)) = self.missing_prefix.pop_first() {
            self.corruption.get_or_insert(corruption);
        }
    }

    fn apply_record(
        &mut self,
        record: Record,
        origin: Origin<'_>,
        at: usize,
    ) -> Result<(), String> {
        match record {
            Record::Reference { group, entry } => {
                let (index, term, kind) = (entry.index, entry.term, entry.kind);
                let without_body = EntryRecord {
                    index,
                    term,
                    kind,
                    body: Bytes::new(),
                };
                let record = Record::Entry {
                    group,
                    entry: without_body,
                };
                let applied = self.apply_record(record, origin, at);
                self.references.insert((group, index), entry);
                applied
            }
            Record::Entry { group, entry } => {
                self.references.remove(&(group, entry.index));
                let state = self.groups.entry(group).or_default();
                if state.lacks_prefix_before(&entry) {
                    let reason = format!(
                        "group {} begins with entry {} and has no checkpoint",
                        group.0, entry.index
                    );
                    self.missing_prefix
                        .entry(group)
                        .or_insert_with(|| origin.corruption(at, reason));
                }
                state.push(group, entry)
            }
            Record::Vote { group, vote } => {
                self.groups.entry(group).or_default().vote = Some(vote);
                Ok(())
            }
            Record::Truncate { group, after } => {
                let state = self.groups.entry(group).or_default();
                state
                    .entries
                    .retain(|e| after.is_some_and(|after| e.index <= after));
                Ok(())
            }
            Record::Checkpoint {
                group,
                vote,
                applied,
                state,
            } => {
                self.missing_prefix.remove(&group);
                let group = self.groups.entry(group).or_default();
                *group = RecoveredGroup {
                    vote,
                    applied,
                    state: Some(state),
                    state_file: None,
                    entries: Vec::new(),
                    kept: Vec::new(),
                    committed: group.committed.max(applied),
                };
                Ok(())
            }
            Record::StateFile { group, reference } => {
                self.groups.entry(group).or_default().state_file = Some(reference);
                Ok(())
            }
            Record::Committed { group, index, term } => {
                let state = self.groups.entry(group).or_default();
                state.committed = state.committed.max(Some((index, term)));
                Ok(())
            }
            Record::Remove { group } => {
                self.missing_prefix.remove(&group);
                self.groups.remove(&group);
                Ok(())
            }
        }
    }
}

impl RecoveredGroup {
    /// Whether `entry` is the first one found of a log that starts earlier. Raft indices start at
    /// 0.
    fn lacks_prefix_before(&self, entry: &EntryRecord) -> bool {
        self.entries.is_empty() && self.applied.is_none() && entry.index > 0
    }

    fn push(&mut self, group: GroupId, entry: EntryRecord) -> Result<(), String> {
        let last = self.entries.last().map(|e| e.index);
        let previous = last.or(self.applied.map(|(index, _)| index));
        if let Some(previous) = previous
            && previous.checked_add(1) != Some(entry.index)
        {
            return Err(format!(
                "group {} has entry {} after entry {previous}",
                group.0, entry.index
            ));
        }
        self.entries.push(entry);
        Ok(())
    }
}

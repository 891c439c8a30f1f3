//! Read-only access to the journal's files for tools, whether or not a broker is running.

use super::Record;
use super::files::with_extension;
use super::format::{BATCH_HEADER, BLOCK, DecodeError, FileHeader, blocks};
use super::kept::{self, LoadLimit};
use super::recovery::{self, JournalCorruption, Progress, Recovered};
use super::source::Source;
use crate::error::StorageError;
use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::sync::Arc;

/// One batch of a journal file: the records made durable by one sync.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct JournalBatch {
    /// Byte position in the file.
    pub position: u64,
    /// The batch number. Numbers increase by one, and by a million at each startup.
    pub number: u64,
    /// Bytes of its records.
    pub payload_bytes: u64,
    pub records: Vec<Record>,
}

/// One journal file.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct JournalFile {
    pub path: PathBuf,
    pub sequence: u64,
    pub file_bytes: u64,
    /// Bytes up to the end of its last readable batch.
    pub used_bytes: u64,
    pub batches: Vec<JournalBatch>,
}

/// The state that recovery would find.
#[derive(Debug)]
pub struct JournalState {
    pub recovered: Recovered,
    /// Incomplete batches at the end. They were never acknowledged, and recovery truncates them.
    pub unfinished: Vec<JournalCorruption>,
    pub files: usize,
    /// The position of the first referenced batch in each segment, keyed by its path relative to
    /// the data directory. Recovery rewrites the segment from there.
    pub referenced: BTreeMap<Arc<str>, u64>,
}

/// The journal files in a directory, oldest first.
///
/// # Errors
/// [`StorageError::Io`].
pub fn files(dir: &Path) -> Result<Vec<PathBuf>, StorageError> {
    let files = recovery::list(dir)?;
    Ok(files.into_iter().map(|(_, path)| path).collect())
}

/// The former journal files in `dir` that checkpoints may still reference.
///
/// # Errors
/// [`StorageError::Io`].
pub fn kept_files(dir: &Path) -> Result<Vec<PathBuf>, StorageError> {
    with_extension(dir, kept::SUFFIX).map_err(|e| StorageError::io(dir, e))
}

/// The last file and the last intact batch of a journal, also beyond a corrupt one. Reads the files
/// from the newest to the first that has a batch.
///
/// # Errors
/// [`StorageError::Io`].
pub fn progress(dir: &Path) -> Result<Progress, StorageError> {
    let files = recovery::list(dir)?;
    let file = files.last().map_or(0, |(sequence, _)| *sequence);
    for (_, path) in files.iter().rev() {
        let mut source = Source::open(path)?;
        let key = FileHeader::parse(source.bytes(0, BLOCK)).map(|head| head.key);
        let last = source.batches_after(0, key, 0).map(|head| head.batch).max();
        source.finish()?;
        if let Some(batch) = last {
            return Ok(Progress { file, batch });
        }
    }
    Ok(Progress { file, batch: 0 })
}

/// Reads the whole journal in `dir` and the batches that it references in `data_dir`, as recovery
/// does, but changes nothing. If a broker is running, referenced data may be gone.
///
/// # Errors
/// [`StorageError::Io`]. Corruption is reported in the result, not as an error.
pub fn state(dir: &Path, data_dir: &Path) -> Result<JournalState, StorageError> {
    let mut replayed = recovery::replay(dir, data_dir, LoadLimit::NONE)?;
    let mut referenced = BTreeMap::new();
    for ((group, index), reference) in &replayed.references {
        let group = replayed.recovered.groups.get(group);
        if reference.is_kept() || group.and_then(|group| group.position_of(*index)).is_none() {
            // A checkpoint covers this entry, so recovery leaves its segment data alone.
            continue;
        }
        let first = referenced.entry(reference.segment.clone());
        let first = first.or_insert(reference.position);
        *first = reference.position.min(*first);
    }
    recovery::read_bodies(
        dir,
        data_dir,
        &mut replayed.recovered,
        replayed.references,
        LoadLimit::NONE,
    )?;
    Ok(JournalState {
        recovered: replayed.recovered,
        unfinished: replayed.unfinished,
        files: replayed.position.files.len(),
        referenced,
    })
}

/// Reads one file up to the first position that is not one of its batches. Uses about the
/// file's size in memory.
///
/// # Errors
/// [`StorageError::Io`]; [`StorageError::Newer`] if another version wrote the file;
/// [`StorageError::Corrupt`] if it has no readable header or a valid batch holds a malformed
/// record.
pub fn read_file(path: &Path) -> Result<JournalFile, StorageError> {
    let mut source = Source::open(path)?;
    let file = read_batches(&mut source, path);
    source.finish().and(file)
}

fn read_batches(source: &mut Source, path: &Path) -> Result<JournalFile, StorageError> {
    if let Some(version) = FileHeader::other_version(source.bytes(0, BLOCK)) {
        return Err(StorageError::newer(
            path,
            format!("journal version {version}"),
        ));
    }
    let head = FileHeader::parse(source.bytes(0, BLOCK))
        .ok_or_else(|| StorageError::corrupt(path, "no valid journal file header"))?;
    let mut batches = Vec::new();
    let (mut at, mut last) = (BLOCK, 0);
    while let Some((batch, payload)) = source.valid_batch(at, Some(head.key), last) {
        let (mut unread, mut records) = (payload.clone(), Vec::new());
        while !unread.is_empty() {
            let record =
                source
                    .next_record(&mut unread)
                    .map_err(|unreadable| match unreadable {
                        DecodeError::Unknown(kind) => {
                            StorageError::newer(path, format!("record kind {kind}"))
                        }
                        DecodeError::Malformed => StorageError::corrupt(
                            path,
                            format!("malformed record in the batch at byte {at}"),
                        ),
                    })?;
            records.push(record);
        }
        batches.push(JournalBatch {
            position: at as u64,
            number: batch.batch,
            payload_bytes: batch.payload_bytes,
            records,
        });
        last = batch.batch;
        at += blocks(BATCH_HEADER + payload.len());
    }
    Ok(JournalFile {
        path: path.to_owned(),
        sequence: head.sequence,
        file_bytes: source.file_bytes() as u64,
        used_bytes: at as u64,
        batches,
    })
}

//! Read-only access to the journal's files for tools, whether or not a broker is running.

use super::Record;
use super::format::{BATCH_HEADER, BLOCK, DecodeError, FileHeader, RecordReader, blocks};
use super::recovery::{self, JournalCorruption, Progress, Recovered, valid_batch};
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

/// The last file and the last intact batch of a journal, also beyond a corrupt one. Reads the files
/// from the newest to the first that has a batch.
///
/// # Errors
/// [`StorageError::Io`].
pub fn progress(dir: &Path) -> Result<Progress, StorageError> {
    let files = recovery::list(dir)?;
    let file = files.last().map_or(0, |(sequence, _)| *sequence);
    for (_, path) in files.iter().rev() {
        let bytes = std::fs::read(path).map_err(|e| StorageError::io(path, e))?;
        let key = FileHeader::parse(&bytes).map(|head| head.key);
        let positions = (BLOCK..bytes.len()).step_by(BLOCK);
        let batches = positions.filter_map(|at| valid_batch(&bytes, at, key, 0));
        if let Some(batch) = batches.map(|(head, _)| head.batch).max() {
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
    let mut replayed = recovery::replay(dir, data_dir)?;
    let mut referenced = BTreeMap::new();
    for ((group, index), reference) in &replayed.references {
        let group = replayed.recovered.groups.get(group);
        if group.and_then(|group| group.position_of(*index)).is_none() {
            // A checkpoint covers this entry, so recovery leaves its segment data alone.
            continue;
        }
        let first = referenced.entry(reference.segment.clone());
        let first = first.or_insert(reference.position);
        *first = reference.position.min(*first);
    }
    recovery::read_bodies(data_dir, &mut replayed.recovered, replayed.references);
    Ok(JournalState {
        recovered: replayed.recovered,
        unfinished: replayed.unfinished,
        files: replayed.position.files.len(),
        referenced,
    })
}

/// Reads one file up to the first position that is not one of its batches. Uses about twice the
/// file's size in memory.
///
/// # Errors
/// [`StorageError::Io`]; [`StorageError::Newer`] if another version wrote the file;
/// [`StorageError::Corrupt`] if it has no readable header or a valid batch holds a malformed
/// record.
pub fn read_file(path: &Path) -> Result<JournalFile, StorageError> {
    let bytes = std::fs::read(path).map_err(|e| StorageError::io(path, e))?;
    if let Some(version) = FileHeader::other_version(&bytes) {
        return Err(StorageError::newer(
            path,
            format!("journal version {version}"),
        ));
    }
    let head = FileHeader::parse(&bytes)
        .ok_or_else(|| StorageError::corrupt(path, "no valid journal file header"))?;
    let mut batches = Vec::new();
    let (mut at, mut last) = (BLOCK, 0);
    while let Some((batch, payload)) = valid_batch(&bytes, at, Some(head.key), last) {
        let mut reader = RecordReader::new(payload);
        let mut records = Vec::new();
        while !reader.is_empty() {
            let record = reader
                .next_record()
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
        file_bytes: bytes.len() as u64,
        used_bytes: at as u64,
        batches,
    })
}

//! Inspects the files of a partition directory without opening the log, whether or not a broker is
//! running. It is read-only, uses bounded memory and continues past corrupt data.

use super::direct::PADDING_PREFIX;
use super::index::{OFFSET_ENTRY_BYTES, TIME_ENTRY_BYTES, be_u32, read_file};
pub use super::txn_index::AbortedTransaction;
use super::txn_index::ENTRY_BYTES as TXN_ENTRY_BYTES;
use crate::bad_block;
use crate::batch::{BatchHeader, HEADER_BYTES, batch_crc, for_each_record};
use crate::error::StorageError;
use crate::ids::Offset;
use bytes::Bytes;
use std::cell::Cell;
use std::collections::BTreeSet;
use std::fs::File;
use std::path::{Path, PathBuf};

/// Begins the reason for a log that is shorter than its checkpoint. The check also rejects a log that
/// was compacted beyond its checkpoint, which does not show that anything is missing.
pub const SHORT_LOG: &str = "the segments do not reach their checkpoint";

/// Read size when searching for the next valid batch.
const SEARCH_BYTES: usize = 1 << 20;

/// One batch of a segment.
#[derive(Debug, Clone)]
pub struct SegmentBatch {
    /// Position in the file.
    pub position: u64,
    pub header: BatchHeader,
    /// The whole batch.
    pub bytes: Bytes,
}

/// A region of a segment file.
#[derive(Debug, Clone)]
pub enum SegmentPart {
    /// A batch with a valid checksum and valid records.
    Batch(SegmentBatch),
    /// Bytes `[from, to)` are not a valid batch. `to` is the next batch or the end of the file.
    Unreadable { from: u64, to: u64, reason: String },
    /// The rest of the file is not written yet: zeros, or the padding of a direct write.
    Reserved { from: u64, to: u64 },
}

/// Lists the segments of a partition directory, sorted by base offset.
///
/// # Errors
/// Returns [`StorageError::Io`] if the directory cannot be read.
pub fn segments(dir: &Path) -> Result<Vec<(Offset, PathBuf)>, StorageError> {
    let mut segments = super::files::named_by_offset(dir, "log")?;
    segments.sort_unstable();
    Ok(segments)
}

/// Segments that start below this offset were compacted and may have offset gaps. The active
/// segment and topics that were never compacted have no gaps.
///
/// # Errors
/// Returns [`StorageError::Io`], or [`StorageError::Corrupt`] if the compaction state is invalid.
pub fn gaps_below(dir: &Path) -> Result<Offset, StorageError> {
    Ok(super::compaction::CompactionState::read(dir)?.gaps_below)
}

/// The offset below which the replica last dropped its segments for remote storage, if it has.
///
/// # Errors
/// Returns [`StorageError::Io`] if the directory cannot be read.
pub fn local_start(dir: &Path) -> Result<Option<Offset>, StorageError> {
    super::files::marked(dir, super::files::Mark::LocalStart)
}

/// The ranges in remote storage, as of the replica's last checkpoint.
///
/// # Errors
/// Returns [`StorageError::Io`], or [`StorageError::Corrupt`] if their file is invalid.
pub fn remote_ranges(dir: &Path) -> Result<Vec<super::RemoteRange>, StorageError> {
    Ok(super::RangeFile::inspect(dir)?.ranges)
}

/// The extent of a log.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct LogSummary {
    pub start_offset: Offset,
    pub end_offset: Offset,
    /// The largest timestamp of the last batch, if that is known.
    pub last_timestamp_ms: Option<i64>,
    /// The ids of the producers with an open transaction.
    pub open_transactions: BTreeSet<i64>,
}

impl LogSummary {
    /// The log in `dir` as of its `checkpoint`.
    ///
    /// # Errors
    /// Returns [`StorageError::Corrupt`] if the checkpoint is invalid.
    pub fn read(dir: &Path, checkpoint: Option<&[u8]>) -> Result<LogSummary, StorageError> {
        let Some(checkpoint) = checkpoint else {
            return Ok(LogSummary::default());
        };
        let state = super::checkpoint::LogState::read(checkpoint, dir)?;
        let open = state
            .producers
            .iter()
            .filter(|p| p.txn_first_offset.is_some());
        // Records may have been deleted since the checkpoint.
        let marked = dir
            .exists()
            .then(|| super::files::marked(dir, super::files::Mark::LogStart));
        let marked = marked.transpose()?.flatten().unwrap_or(0);
        Ok(LogSummary {
            start_offset: state.start_offset.max(marked.min(state.end_offset)),
            end_offset: state.end_offset,
            last_timestamp_ms: last_timestamp(dir, state.end_offset),
            open_transactions: open.map(|producer| producer.id).collect(),
        })
    }

    /// Adds a batch at the end.
    pub fn add(&mut self, header: &BatchHeader) {
        self.end_offset += i64::from(header.last_offset_delta) + 1;
        self.last_timestamp_ms = Some(header.max_timestamp);
        if header.is_control() {
            self.open_transactions.remove(&header.producer_id);
        } else if header.is_transactional() {
            self.open_transactions.insert(header.producer_id);
        }
    }
}

/// The largest timestamp of the last batch before `end`. `None` if no local segment has one.
pub fn last_timestamp(dir: &Path, end: Offset) -> Option<i64> {
    let (_, path) = segments(dir)
        .ok()?
        .into_iter()
        .rfind(|(base, _)| *base < end)?;
    let timestamp = last_batch(&path, end)?.header.max_timestamp;
    (timestamp >= 0).then_some(timestamp)
}

/// The last valid batch before the offset `end` in a segment.
pub(super) fn last_batch(path: &Path, end: Offset) -> Option<SegmentBatch> {
    let index = offset_index(&path.with_extension("index")).unwrap_or_default();
    let indexed = index.iter().rfind(|entry| entry.offset < end);
    let reader = SegmentReader::open(path).ok()?;
    let search = |mut position: u64| {
        let mut last = None;
        while let Ok(Ok(batch)) = reader.batch_at(position) {
            if batch.header.base_offset >= end {
                break;
            }
            position += batch.bytes.len() as u64;
            last = Some(batch);
        }
        last
    };
    let found = indexed.and_then(|entry| search(entry.position.min(reader.length)));
    found.or_else(|| search(0))
}

/// Checks that the segments in `dir` end as the `checkpoint` says, or continue from there. That can
/// fail if the journal and the segments were copied at different moments.
///
/// # Errors
/// Returns [`StorageError::Corrupt`] if they do not, or an I/O error.
pub fn check_against(dir: &Path, checkpoint: &[u8]) -> Result<(), StorageError> {
    let state = super::checkpoint::LogState::read(checkpoint, dir)?;
    let end = state.end_offset;
    if end <= state.start_offset.max(state.local_start) {
        return Ok(());
    }
    let marked_start = super::files::marked(dir, super::files::Mark::LogStart)?;
    if marked_start.max(local_start(dir)?) >= Some(end) {
        return Ok(());
    }
    let (is_active, gaps_below) = (state.segment_bytes > 0, gaps_below(dir)?);
    if gaps_below > if is_active { state.segment_base } else { end } {
        let reason = format!("the log was compacted after its checkpoint at offset {end}");
        return Err(StorageError::corrupt(dir, reason));
    }
    let is_complete = |(base, path): (Offset, PathBuf)| {
        let is_last = |batch: SegmentBatch| {
            let bytes = batch.position + batch.bytes.len() as u64;
            batch.header.last_offset() + 1 == end && (!is_active || bytes == state.segment_bytes)
        };
        !is_active && base < gaps_below || last_batch(&path, end).is_some_and(is_last)
    };
    let last = segments(dir)?.into_iter().rfind(|(base, _)| *base < end);
    match last.is_some_and(is_complete) {
        true => Ok(()),
        false => Err(StorageError::corrupt(
            dir,
            format!("{SHORT_LOG} at offset {end}"),
        )),
    }
}

/// Reads the parts of one segment sequentially.
pub struct SegmentReader {
    file: File,
    path: PathBuf,
    length: u64,
    position: u64,
    base_offset: Offset,
    /// The lowest valid base offset of the next batch.
    next_offset: Offset,
    /// The first bad block that was met since the last unreadable part.
    bad_block: Cell<Option<u64>>,
}

impl SegmentReader {
    /// # Errors
    /// Returns [`StorageError::Io`], or [`StorageError::Corrupt`] if the file name is not an
    /// offset.
    pub fn open(path: &Path) -> Result<SegmentReader, StorageError> {
        let base_offset = base_of(path)?;
        let file = File::open(path).map_err(|e| StorageError::io(path, e))?;
        let length = file
            .metadata()
            .map_err(|e| StorageError::io(path, e))?
            .len();
        Ok(SegmentReader {
            file,
            path: path.to_owned(),
            length,
            position: 0,
            base_offset,
            next_offset: base_offset,
            bad_block: Cell::default(),
        })
    }

    /// Size of the file.
    pub fn file_bytes(&self) -> u64 {
        self.length
    }

    /// Returns the next part, or `None` at the end of the file.
    ///
    /// # Errors
    /// Returns [`StorageError::Io`] if the file cannot be read.
    pub fn next_part(&mut self) -> Result<Option<SegmentPart>, StorageError> {
        let from = self.position;
        if from >= self.length {
            return Ok(None);
        }
        let reason = match self.batch_at(from)? {
            Ok(batch) => {
                self.position = from + batch.bytes.len() as u64;
                self.next_offset = batch.header.last_offset() + 1;
                return Ok(Some(SegmentPart::Batch(batch)));
            }
            Err(reason) => reason,
        };
        let found = self.search(from + 1)?;
        let to = found.unwrap_or(self.length);
        self.position = to;
        let reason = match self.bad_block.take().filter(|at| (from..to).contains(at)) {
            Some(at) => format!("the disk cannot read the block at byte {at}"),
            None if found.is_none() && self.is_unwritten(from)? => {
                return Ok(Some(SegmentPart::Reserved { from, to }));
            }
            None => reason,
        };
        Ok(Some(SegmentPart::Unreadable { from, to, reason }))
    }

    /// Reads zeros for bad blocks.
    fn read(&self, position: u64, bytes: usize) -> Result<Vec<u8>, StorageError> {
        let left = usize::try_from(self.length - position).unwrap_or(usize::MAX);
        let mut buffer = vec![0; bytes.min(left)];
        let bad = bad_block::read_around(&self.file, &self.path, &mut buffer, position)?;
        self.bad_block.set(self.bad_block.get().or(bad));
        Ok(buffer)
    }

    /// The batch at `position`, or the reason why it is invalid.
    fn batch_at(&self, position: u64) -> Result<Result<SegmentBatch, String>, StorageError> {
        let header = match BatchHeader::parse(&self.read(position, HEADER_BYTES)?) {
            Ok(header) => header,
            Err(error) => return Ok(Err(error.to_string())),
        };
        if let Err(reason) = self.plausible(&header, position) {
            return Ok(Err(reason));
        }
        let bytes = self.read(position, header.size_in_bytes())?;
        if let Err(reason) = check(&header, &bytes) {
            return Ok(Err(reason));
        }
        Ok(Ok(SegmentBatch {
            position,
            header,
            bytes: bytes.into(),
        }))
    }

    fn plausible(&self, header: &BatchHeader, position: u64) -> Result<(), String> {
        let left = self.length - position;
        if header.size_in_bytes() as u64 > left {
            return Err(format!(
                "the batch declares {} bytes, but only {left} remain in the file",
                header.size_in_bytes()
            ));
        }
        if header.base_offset < self.next_offset || header.base_offset > i64::MAX / 2 {
            return Err(format!(
                "the batch starts at offset {}, expected at least {}",
                header.base_offset, self.next_offset
            ));
        }
        if header.last_offset().saturating_sub(self.base_offset) > i64::from(i32::MAX) {
            return Err(format!(
                "the batch starts at offset {}, too far from the segment's base offset",
                header.base_offset
            ));
        }
        if header.last_offset_delta < 0 || header.record_count < 0 {
            return Err("the batch has a negative record count or offset delta".to_owned());
        }
        Ok(())
    }

    /// Finds the first position at or after `from` where a valid batch starts.
    fn search(&self, from: u64) -> Result<Option<u64>, StorageError> {
        let mut at = from;
        while at < self.length {
            let window = self.read(at, SEARCH_BYTES + HEADER_BYTES)?;
            for start in 0..window.len().saturating_sub(HEADER_BYTES).min(SEARCH_BYTES) {
                // The magic byte cheaply rules out nearly every position.
                if window[start + 16] != 2 {
                    continue;
                }
                let candidate = at + start as u64;
                let header = BatchHeader::parse(&window[start..]);
                let plausible = header.is_ok_and(|h| self.plausible(&h, candidate).is_ok());
                if plausible && self.batch_at(candidate)?.is_ok() {
                    return Ok(Some(candidate));
                }
            }
            at += SEARCH_BYTES as u64;
        }
        Ok(None)
    }

    fn is_unwritten(&self, from: u64) -> Result<bool, StorageError> {
        let prefix = self.read(from, PADDING_PREFIX.len())?;
        let is_padding = PADDING_PREFIX.starts_with(&prefix);
        let mut at = from + if is_padding { prefix.len() as u64 } else { 0 };
        while at < self.length {
            let window = self.read(at, SEARCH_BYTES)?;
            if window.iter().any(|&byte| byte != 0) {
                return Ok(false);
            }
            at += window.len() as u64;
        }
        Ok(true)
    }
}

/// Checks that the checksum, the records and the counts are consistent.
fn check(header: &BatchHeader, bytes: &[u8]) -> Result<(), String> {
    let crc = batch_crc(bytes);
    if crc != header.crc {
        return Err(format!(
            "CRC-32C is {crc:08x}, but the batch header has {:08x}",
            header.crc
        ));
    }
    if header.record_count == 0 {
        return Ok(());
    }
    let mut last = header.base_offset - 1;
    let mut misplaced = None;
    let iterated = for_each_record(bytes, |record| {
        if record.offset <= last || record.offset > header.last_offset() {
            misplaced = Some(record.offset);
        }
        last = record.offset;
        misplaced.is_none()
    });
    iterated.map_err(|error| error.to_string())?;
    match misplaced {
        Some(offset) => Err(format!("a record has offset {offset}, out of order")),
        None => Ok(()),
    }
}

/// An entry of an offset index.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct IndexedOffset {
    /// Last offset of the batch.
    pub offset: Offset,
    /// Position of the batch in the segment.
    pub position: u64,
}

/// An entry of a time index.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct IndexedTime {
    pub timestamp_ms: i64,
    /// Last offset of the batch that holds the timestamp.
    pub offset: Offset,
}

/// Reads a segment's `.index` file. A missing file has no entries.
///
/// # Errors
/// Returns [`StorageError::Io`], or [`StorageError::Corrupt`] if entries are truncated or not
/// increasing.
pub fn offset_index(path: &Path) -> Result<Vec<IndexedOffset>, StorageError> {
    let base = base_of(path)?;
    let entry = |entry: &[u8]| IndexedOffset {
        offset: base + i64::from(be_u32(&entry[..4])),
        position: u64::from(be_u32(&entry[4..])),
    };
    let is_increasing =
        |a: &IndexedOffset, b: &IndexedOffset| a.offset < b.offset && a.position < b.position;
    entries(path, OFFSET_ENTRY_BYTES, entry, is_increasing)
}

/// Reads a segment's `.timeindex` file. A missing file has no entries.
///
/// # Errors
/// See [`offset_index`].
pub fn time_index(path: &Path) -> Result<Vec<IndexedTime>, StorageError> {
    let base = base_of(path)?;
    let entry = |entry: &[u8]| {
        let mut timestamp = [0; 8];
        timestamp.copy_from_slice(&entry[..8]);
        IndexedTime {
            timestamp_ms: i64::from_be_bytes(timestamp),
            offset: base + i64::from(be_u32(&entry[8..])),
        }
    };
    let is_increasing =
        |a: &IndexedTime, b: &IndexedTime| a.timestamp_ms < b.timestamp_ms && a.offset <= b.offset;
    entries(path, TIME_ENTRY_BYTES, entry, is_increasing)
}

/// Reads the aborted transactions in a segment's `.txnindex` file. A missing file has none.
///
/// # Errors
/// Returns [`StorageError::Io`], or [`StorageError::Corrupt`] if entries are truncated or corrupt,
/// or their markers are out of order.
pub fn aborted_transactions(path: &Path) -> Result<Vec<AbortedTransaction>, StorageError> {
    let base = base_of(path)?;
    let is_increasing = |a: &Option<AbortedTransaction>, b: &Option<AbortedTransaction>| {
        a.zip(*b)
            .is_some_and(|(a, b)| a.last_offset < b.last_offset)
    };
    let entries = entries(
        path,
        TXN_ENTRY_BYTES,
        AbortedTransaction::parse,
        is_increasing,
    )?;
    let valid: Option<Vec<_>> = entries.into_iter().collect();
    // The entries are increasing, so checking the first is enough.
    let valid = valid.filter(|all| all.first().is_none_or(|first| first.last_offset >= base));
    valid.ok_or_else(|| StorageError::corrupt(path, "entry 0 is corrupt"))
}

fn base_of(path: &Path) -> Result<Offset, StorageError> {
    let base = path
        .file_stem()
        .and_then(|stem| stem.to_str()?.parse().ok());
    base.ok_or_else(|| StorageError::corrupt(path, "the file name is not an offset"))
}

fn entries<T>(
    path: &Path,
    entry_bytes: usize,
    entry: impl Fn(&[u8]) -> T,
    is_increasing: impl Fn(&T, &T) -> bool,
) -> Result<Vec<T>, StorageError> {
    let file = read_file(path)?;
    let chunks = file.chunks_exact(entry_bytes);
    let left = chunks.remainder().len();
    let entries: Vec<T> = chunks.map(entry).collect();
    if let Some(n) = entries
        .windows(2)
        .position(|pair| !is_increasing(&pair[0], &pair[1]))
    {
        let reason = format!("entry {} is not greater than the one before it", n + 1);
        return Err(StorageError::corrupt(path, reason));
    }
    if left > 0 {
        return Err(StorageError::corrupt(
            path,
            format!("{left} trailing bytes"),
        ));
    }
    Ok(entries)
}

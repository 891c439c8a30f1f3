//! The sparse offset index and time index of one segment, in Kafka's file formats.
//!
//! An `.index` entry holds the relative offset of a batch's last record and the batch's position, 4
//! bytes each. A `.timeindex` entry holds an 8-byte timestamp and a 4-byte relative offset. All are
//! big-endian. The entries of the active segment are kept in memory and, once there are many,
//! written when the segment is synced. Only a sample of the persisted entries stays in memory,
//! which would otherwise grow by 5 MB per GB of small batches. Lookups scan the batches between
//! samples and read the file only near corrupt data. An index that is not in use keeps only its last
//! entries ([`load`]).

mod load;

pub use load::Lookup;

use super::files::sync_data;
use super::segment::file_name;
use crate::error::StorageError;
use crate::ids::Offset;
use crate::platform::start_write_back;
use parking_lot::{RwLock, RwLockUpgradableReadGuard};
use std::fs::{File, OpenOptions};
use std::os::unix::fs::FileExt;
use std::path::{Path, PathBuf};

pub(super) const OFFSET_ENTRY_BYTES: usize = 8;
pub(super) const TIME_ENTRY_BYTES: usize = 12;

/// Bytes of the active segment that may lack index entries on disk. Scanning their headers on open
/// takes half a millisecond. Creating, writing and syncing two files takes as long, and thousands
/// of small partitions would each pay that.
pub(super) const UNINDEXED_MAX: u64 = 1 << 20;

/// One offset entry stays in memory per this many segment bytes.
const OFFSET_SAMPLE_BYTES: u64 = 64 << 10;
/// One time entry stays in memory per this many segment bytes. Time lookups are rare.
const TIME_SAMPLE_BYTES: u64 = 1 << 20;
/// Maximum distance from an index position to the requested batch, unless batches or
/// `index.interval.bytes` are large.
pub const INDEX_STEP_MAX: u64 = 2 * OFFSET_SAMPLE_BYTES;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct OffsetEntry {
    /// Offset of the batch's last record, relative to the segment's base offset.
    pub relative: u32,
    /// Position of the batch in the segment.
    pub position: u32,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct TimeEntry {
    pub timestamp: i64,
    /// Relative offset of the last record of the batch that holds `timestamp`.
    pub relative: u32,
}

pub struct SegmentIndex {
    offset_path: PathBuf,
    time_path: PathBuf,
    offsets: Vec<OffsetEntry>,
    times: Vec<TimeEntry>,
    /// The largest timestamp so far, indexed or not.
    latest: Option<TimeEntry>,
    bytes_since_entry: u64,
    /// Numbers of in-memory entries that are also in the files.
    persisted_offsets: usize,
    persisted_times: usize,
    /// Numbers of entries that are only in the files.
    dropped_offsets: usize,
    dropped_times: usize,
    /// Whether `offsets` and `times` sample only the end of the segment. Neither is empty then.
    is_partial: bool,
    /// The sample of a partial index's whole files, while lookups need it. It has time entries only
    /// after a lookup by time.
    sample: Option<Box<SegmentIndex>>,
    /// Set once the segment is closed. Its index files must then exist, even if empty.
    sealed: bool,
    /// Whether the files may hold unsynced data.
    unsynced: bool,
}

impl SegmentIndex {
    pub fn empty(dir: &Path, base_offset: Offset) -> SegmentIndex {
        let path = |kind| dir.join(file_name(base_offset, kind));
        SegmentIndex::at(path("index"), path("timeindex"))
    }

    fn at(offset_path: PathBuf, time_path: PathBuf) -> SegmentIndex {
        SegmentIndex {
            offset_path,
            time_path,
            offsets: Vec::new(),
            times: Vec::new(),
            latest: None,
            bytes_since_entry: 0,
            persisted_offsets: 0,
            persisted_times: 0,
            dropped_offsets: 0,
            dropped_times: 0,
            is_partial: false,
            sample: None,
            sealed: false,
            unsynced: false,
        }
    }

    /// Drops most persisted entries from memory, keeping the last of each interval.
    fn thin_out(&mut self) {
        if self.last_position() < UNINDEXED_MAX {
            return;
        }
        let bucket = |e: &OffsetEntry| u64::from(e.position) / OFFSET_SAMPLE_BYTES;
        self.dropped_offsets += keep_last(&mut self.offsets, &mut self.persisted_offsets, bucket);
        let mut offsets = self.offsets.iter().peekable();
        let bucket = |time: &TimeEntry| {
            while offsets.next_if(|e| e.relative < time.relative).is_some() {}
            offsets
                .peek()
                .map_or(u64::MAX, |e| u64::from(e.position) / TIME_SAMPLE_BYTES)
        };
        self.dropped_times += keep_last(&mut self.times, &mut self.persisted_times, bucket);
    }

    /// The lengths of the offset index and the time index, as far as they have been written.
    pub fn file_bytes(&self) -> [usize; 2] {
        [self.offset_file_bytes(), self.time_file_bytes()]
    }

    fn offset_file_bytes(&self) -> usize {
        (self.dropped_offsets + self.persisted_offsets) * OFFSET_ENTRY_BYTES
    }

    fn time_file_bytes(&self) -> usize {
        (self.dropped_times + self.persisted_times) * TIME_ENTRY_BYTES
    }

    #[cfg(test)]
    pub fn memory_bytes(&self) -> usize {
        self.offsets.capacity() * size_of::<OffsetEntry>()
            + self.times.capacity() * size_of::<TimeEntry>()
            + self.sample.as_deref().map_or(0, SegmentIndex::memory_bytes)
    }

    /// Records a batch, and adds entries once `interval` bytes have passed since the previous ones.
    pub fn add(&mut self, offset: OffsetEntry, time: Option<TimeEntry>, bytes: u64, interval: u32) {
        if let Some(time) = time {
            self.latest = Some(time);
        }
        if self.bytes_since_entry > u64::from(interval) {
            self.offsets.push(offset);
            self.push_latest();
            self.bytes_since_entry = 0;
        }
        self.bytes_since_entry += bytes;
    }

    /// An index with offset entries always has time entries, so that a lost time index is detected.
    /// −1 stands for records without a timestamp.
    fn push_latest(&mut self) {
        let placeholder = self.offsets.last().map(|last| TimeEntry {
            timestamp: -1,
            relative: last.relative,
        });
        let is_newer = |latest: &TimeEntry| {
            let last = self.times.last();
            last.is_none_or(|l| l.timestamp < latest.timestamp)
        };
        if let Some(latest) = self.latest.or(placeholder).filter(is_newer) {
            self.times.push(latest);
        }
    }

    pub fn seal(&mut self) {
        self.push_latest();
        self.sealed = true;
        self.offsets.shrink_to_fit();
        self.times.shrink_to_fit();
    }

    /// An empty index for the same files, to be rebuilt.
    pub fn emptied(&self) -> SegmentIndex {
        SegmentIndex::at(self.offset_path.clone(), self.time_path.clone())
    }

    pub fn is_sealed(&self) -> bool {
        self.sealed
    }

    pub fn last_timestamp(&self) -> i64 {
        self.latest.map_or(-1, |l| l.timestamp)
    }

    /// The entry of the largest timestamp. Without one, that is −1 at the segment's first record.
    pub fn latest(&self) -> TimeEntry {
        self.latest.unwrap_or(TimeEntry {
            timestamp: -1,
            relative: 0,
        })
    }

    /// Position of the last indexed batch.
    pub fn last_position(&self) -> u64 {
        self.offsets.last().map_or(0, |l| u64::from(l.position))
    }

    pub fn last_entry(&self) -> Option<OffsetEntry> {
        self.offsets.last().copied()
    }

    /// The position of an indexed batch at or before `relative`. It is only an estimate while the
    /// entries for `relative` are not loaded.
    pub fn position_before(&self, relative: u32) -> u64 {
        if !self.is_loaded(Lookup::Offset(relative)) {
            let first = self.offsets[0];
            return u64::from(first.position) * u64::from(relative) / u64::from(first.relative);
        }
        let (entry, _) = self.entries_around(relative);
        entry.map_or(0, |entry| u64::from(entry.position))
    }

    /// Returns an indexed batch that ends at or before `relative`, and one that starts after it.
    pub fn entries_around(&self, relative: u32) -> (Option<OffsetEntry>, Option<OffsetEntry>) {
        let after = self.offsets.partition_point(|e| e.relative <= relative);
        if after == 0
            && let Some(sample) = &self.sample
        {
            return sample.entries_around(relative);
        }
        let first = after.checked_sub(1).map(|i| self.offsets[i]);
        // Entries hold the last offset of a batch, so the next one may contain `relative` itself.
        (first, self.offsets.get(after + 1).copied())
    }

    /// A relative offset below which all timestamps are earlier than `timestamp`.
    pub fn offset_before_timestamp(&self, timestamp: i64) -> u32 {
        let after = self.times.partition_point(|e| e.timestamp < timestamp);
        if after == 0
            && let Some(sample) = &self.sample
        {
            return sample.offset_before_timestamp(timestamp);
        }
        after.checked_sub(1).map_or(0, |i| self.times[i].relative)
    }

    /// Takes over the largest timestamp of `old`, if it belongs to a later batch than this index's.
    pub fn keep_latest_of(&mut self, old: &SegmentIndex) {
        let own = self.latest;
        let is_later = |old: &TimeEntry| {
            own.is_none_or(|own| own.timestamp < old.timestamp && own.relative < old.relative)
        };
        self.latest = old.latest.filter(is_later).or(own);
    }

    /// Whether the files should be made durable with the segment.
    fn is_due(&self) -> bool {
        let written = self.persisted_offsets.checked_sub(1);
        let written = written.map_or(0, |last| u64::from(self.offsets[last].position));
        let unsynced = self.unsynced && self.persisted_offsets > 0;
        self.sealed || unsynced || self.last_position() - written >= UNINDEXED_MAX
    }

    /// Calls `sync_batches`, and makes the files durable if they are due. They are written first, so
    /// that one commit of the file system covers all three files. Must not be called concurrently.
    /// Releases the lock while waiting for the disk, because every append and read needs it.
    pub fn sync_if_due(
        index: &RwLock<SegmentIndex>,
        sync_batches: impl FnOnce() -> Result<(), StorageError>,
    ) -> Result<(), StorageError> {
        let mut locked = index.upgradable_read();
        if !locked.is_due() {
            drop(locked);
            return sync_batches();
        }
        let (offsets, times) = (locked.persisted_offsets, locked.persisted_times);
        let written = SegmentIndex::write_new(&mut locked, true);
        drop(locked);
        let sync = |(path, file): (PathBuf, File)| {
            sync_data(&file).map_err(|e| StorageError::io(&path, e))
        };
        let synced = written.and_then(|files| {
            for (_, file) in &files {
                start_write_back(file, 0..i64::MAX as u64);
            }
            sync_batches()?;
            files.into_iter().try_for_each(sync)
        });
        let mut locked = index.write();
        if synced.is_ok() {
            locked.thin_out();
        } else {
            // The kernel may mark pages clean after a failed write, so write them again.
            locked.persisted_offsets = locked.persisted_offsets.min(offsets);
            locked.persisted_times = locked.persisted_times.min(times);
            locked.unsynced = true;
        }
        synced
    }

    /// Writes the entries that are not in the files yet. Does nothing if there are none.
    pub fn persist(index: &RwLock<SegmentIndex>) -> Result<(), StorageError> {
        SegmentIndex::write_new(&mut index.upgradable_read(), false).map(drop)
    }

    /// Writes the new entries and returns the files, for a caller that will `sync` them. The index
    /// stays readable meanwhile.
    fn write_new(
        index: &mut RwLockUpgradableReadGuard<'_, SegmentIndex>,
        sync: bool,
    ) -> Result<Vec<(PathBuf, File)>, StorageError> {
        let files = index.append_new(sync)?;
        index.with_upgraded(|index| {
            index.persisted_offsets = index.offsets.len();
            index.persisted_times = index.times.len();
            index.unsynced = !sync;
        });
        Ok(files)
    }

    fn append_new(&self, sync: bool) -> Result<Vec<(PathBuf, File)>, StorageError> {
        let mut files = Vec::new();
        let mut bytes = Vec::new();
        for entry in &self.offsets[self.persisted_offsets..] {
            bytes.extend_from_slice(&entry.relative.to_be_bytes());
            bytes.extend_from_slice(&entry.position.to_be_bytes());
        }
        let at = self.offset_file_bytes();
        if self.must_write(&self.offset_path, &bytes, at, sync) {
            files.push((
                self.offset_path.clone(),
                append(&self.offset_path, &bytes, at)?,
            ));
        }
        bytes.clear();
        for entry in &self.times[self.persisted_times..] {
            bytes.extend_from_slice(&entry.timestamp.to_be_bytes());
            bytes.extend_from_slice(&entry.relative.to_be_bytes());
        }
        let at = self.time_file_bytes();
        if self.must_write(&self.time_path, &bytes, at, sync) {
            files.push((self.time_path.clone(), append(&self.time_path, &bytes, at)?));
        }
        Ok(files)
    }

    /// Whether a file must be written: there are new or unsynced entries, or its contents belong to
    /// a discarded index.
    fn must_write(&self, path: &Path, bytes: &[u8], at: usize, sync: bool) -> bool {
        let first = at == 0 && (self.sealed || path.exists());
        let kept = at > 0 && sync && self.unsynced;
        !bytes.is_empty() || first || kept
    }
}

impl SegmentIndex {
    /// Writes the index files of a closed segment atomically: after a crash each is complete or
    /// absent. The index stays readable meanwhile.
    pub fn write_atomically(index: &RwLock<SegmentIndex>) -> Result<(), StorageError> {
        let index = index.upgradable_read();
        index.replace_files()?;
        let mut index = RwLockUpgradableReadGuard::upgrade(index);
        index.persisted_offsets = index.offsets.len();
        index.persisted_times = index.times.len();
        index.thin_out();
        Ok(())
    }

    fn replace_files(&self) -> Result<(), StorageError> {
        let mut bytes = Vec::with_capacity(self.offsets.len() * OFFSET_ENTRY_BYTES);
        for entry in &self.offsets {
            bytes.extend_from_slice(&entry.relative.to_be_bytes());
            bytes.extend_from_slice(&entry.position.to_be_bytes());
        }
        super::files::replace(&self.offset_path, &bytes)?;
        super::compaction::crash_point::passed();
        bytes.clear();
        for entry in &self.times {
            bytes.extend_from_slice(&entry.timestamp.to_be_bytes());
            bytes.extend_from_slice(&entry.relative.to_be_bytes());
        }
        super::files::replace(&self.time_path, &bytes)
    }
}

/// Thins the first `count` entries to the last one of each `bucket` and updates `count`. Returns
/// the number of entries removed.
fn keep_last<T: Copy>(
    entries: &mut Vec<T>,
    count: &mut usize,
    mut bucket: impl FnMut(&T) -> u64,
) -> usize {
    let (mut kept, mut last) = (Vec::new(), None);
    for entry in &entries[..*count] {
        let this = bucket(entry);
        if last.replace(this) == Some(this) {
            kept.pop();
        }
        kept.push(*entry);
    }
    *entries = [&kept, &entries[*count..]].concat();
    std::mem::replace(count, kept.len()) - kept.len()
}

pub(super) fn be_u32(bytes: &[u8]) -> u32 {
    bytes.iter().fold(0, |n, b| n << 8 | u32::from(*b))
}

pub(super) fn read_file(path: &Path) -> Result<Vec<u8>, StorageError> {
    match crate::bad_block::read(path) {
        Err(e) if e.kind() == std::io::ErrorKind::NotFound => Ok(Vec::new()),
        other => other.map_err(|e| StorageError::io(path, e)),
    }
}

/// Writes at position `at`. At position 0 the file is recreated.
pub(super) fn append(path: &Path, bytes: &[u8], at: usize) -> Result<File, StorageError> {
    let write = || -> std::io::Result<File> {
        let file = if at == 0 {
            // A new file leaves a bad block of the old one behind.
            super::segment::remove_file(path)?;
            File::create(path)?
        } else {
            OpenOptions::new().write(true).open(path)?
        };
        file.write_all_at(bytes, at as u64)?;
        Ok(file)
    };
    write().map_err(|e| StorageError::write(path, e))
}

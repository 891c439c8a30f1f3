//! Reads and validates index files.
//!
//! Opening a segment reads only the last entries, which suffice for appends, for retention and for
//! the check of its tail. Such an index is *partial*. A lookup of an earlier batch needs a sample of
//! the whole files.

use super::{
    OFFSET_ENTRY_BYTES, OffsetEntry, SegmentIndex, TIME_ENTRY_BYTES, TimeEntry, be_u32, read_file,
};
use crate::error::StorageError;
use crate::ids::Offset;
use crate::log::scan::unless_corrupt;
use parking_lot::RwLock;
use std::fs::{File, OpenOptions};
use std::io;
use std::os::unix::fs::FileExt;
use std::path::Path;

/// The entries that opening a segment reads from each file. They usually lie within one page.
const TAIL_ENTRIES: usize = 128;

/// The key that a reader searches an index for.
#[derive(Debug, Clone, Copy)]
pub enum Lookup {
    /// An offset relative to the segment's base offset.
    Offset(u32),
    Timestamp(i64),
}

impl SegmentIndex {
    /// Loads the end of the index files and truncates entries beyond `bytes` of the segment, which a
    /// crash may have left. Returns `None` if the entries do not match a segment of that length. The
    /// index of a `closed` segment must be complete.
    pub fn load(
        dir: &Path,
        base_offset: Offset,
        bytes: u64,
        closed: bool,
    ) -> Result<Option<SegmentIndex>, StorageError> {
        let load = |count| {
            let loaded = SegmentIndex::empty(dir, base_offset).load_last(count, bytes, closed);
            unless_corrupt(loaded).map(Option::flatten)
        };
        match load(TAIL_ENTRIES)? {
            // All of the last entries may lie beyond the checkpoint.
            None if !closed => load(usize::MAX),
            loaded => Ok(loaded),
        }
    }

    fn load_last(
        mut self,
        count: usize,
        bytes: u64,
        closed: bool,
    ) -> Result<Option<SegmentIndex>, StorageError> {
        let (skipped_offsets, offsets) = read_last(&self.offset_path, count, OFFSET_ENTRY_BYTES)?;
        let (skipped_times, times) = read_last(&self.time_path, count, TIME_ENTRY_BYTES)?;
        self.is_partial = skipped_offsets + skipped_times > 0;
        let is_valid =
            self.parse_offsets(&offsets, bytes, closed) && self.parse_times(&times, closed);
        let is_empty = self.offsets.is_empty() || self.times.is_empty();
        if !is_valid || self.is_partial && is_empty {
            return Ok(None);
        }
        self.latest = self.times.last().copied();
        self.sealed = closed;
        // The process may have exited before syncing the files.
        self.unsynced = !closed;
        self.dropped_offsets = skipped_offsets;
        self.dropped_times = skipped_times;
        self.persisted_offsets = self.offsets.len();
        self.persisted_times = self.times.len();
        let length = skipped_offsets * OFFSET_ENTRY_BYTES + offsets.len();
        truncate(&self.offset_path, length, self.offset_file_bytes())?;
        let length = skipped_times * TIME_ENTRY_BYTES + times.len();
        truncate(&self.time_path, length, self.time_file_bytes())?;
        self.thin_out();
        Ok(Some(self))
    }

    /// Whether the entries for `lookup` are in memory. Otherwise its result is correct, but leads to
    /// a scan from the start of the segment.
    pub fn is_loaded(&self, lookup: Lookup) -> bool {
        match lookup {
            _ if !self.is_partial => true,
            Lookup::Offset(relative) => {
                relative == 0 || relative >= self.offsets[0].relative || self.sample.is_some()
            }
            Lookup::Timestamp(timestamp) => {
                timestamp > self.times[0].timestamp
                    || self.sample.as_ref().is_some_and(|s| !s.times.is_empty())
            }
        }
    }

    /// Loads the sample that a partial index needs for `lookup`, without holding the lock while it
    /// waits for the disk. The index must not be rebuilt meanwhile.
    ///
    /// # Errors
    /// Returns [`StorageError::Corrupt`] if a file is missing, is invalid or does not lead up to the
    /// entries in memory, or an I/O error.
    pub fn load_sample(index: &RwLock<SegmentIndex>, lookup: Lookup) -> Result<(), StorageError> {
        let locked = index.read();
        let mut sample = locked.emptied();
        let (offset_bytes, time_bytes) = (locked.offset_file_bytes(), locked.time_file_bytes());
        let last_offset = locked.offsets[..locked.persisted_offsets].last().copied();
        let last_time = locked.times[..locked.persisted_times].last().copied();
        drop(locked);
        let invalid =
            |path: &Path| StorageError::corrupt(path, "the index is incomplete or corrupt");
        let mut file = read_file(&sample.offset_path)?;
        file.truncate(offset_bytes);
        if !sample.parse_offsets(&file, u64::MAX, true) || sample.last_entry() != last_offset {
            return Err(invalid(&sample.offset_path));
        }
        if matches!(lookup, Lookup::Timestamp(_)) {
            file = read_file(&sample.time_path)?;
            file.truncate(time_bytes);
            if !sample.parse_times(&file, true) || sample.times.last().copied() != last_time {
                return Err(invalid(&sample.time_path));
            }
        }
        sample.persisted_offsets = sample.offsets.len();
        sample.persisted_times = sample.times.len();
        sample.thin_out();
        index.write().sample = Some(Box::new(sample));
        Ok(())
    }

    /// Frees the entries that can be loaded again. Must not be called during a sync.
    pub fn unload(&mut self) {
        self.sample = None;
        let (offsets, times) = (self.offsets.len(), self.times.len());
        let is_written = (self.persisted_offsets, self.persisted_times) == (offsets, times);
        let is_large = self.dropped_offsets + offsets > TAIL_ENTRIES;
        if self.sealed && !self.unsynced && is_written && is_large && offsets > 1 && times > 0 {
            self.offsets = vec![self.offsets[offsets - 1]];
            self.times = vec![self.times[times - 1]];
            self.dropped_offsets += offsets - 1;
            self.dropped_times += times - 1;
            self.persisted_offsets = 1;
            self.persisted_times = 1;
            self.is_partial = true;
        }
    }

    /// Loads the full offset index, to narrow down a corrupt batch. Returns `None` if all entries
    /// are already in memory or the file differs from what was written.
    pub fn with_all_offsets(&self) -> Option<SegmentIndex> {
        if self.dropped_offsets == 0 {
            return None;
        }
        let file = read_file(&self.offset_path).ok()?;
        let file = file.get(..self.offset_file_bytes())?;
        let (persisted, newer) = self.offsets.split_at(self.persisted_offsets);
        let mut all = self.emptied();
        let fits =
            all.parse_offsets(file, u64::MAX, true) && all.offsets.last() == persisted.last();
        all.offsets.extend(newer);
        fits.then_some(all)
    }

    fn parse_offsets(&mut self, file: &[u8], bytes: u64, closed: bool) -> bool {
        let (entries, rest) = file.as_chunks::<OFFSET_ENTRY_BYTES>();
        let complete = rest.is_empty();
        for entry in entries {
            let entry = OffsetEntry {
                relative: be_u32(&entry[..4]),
                position: be_u32(&entry[4..]),
            };
            let past_the_end = u64::from(entry.position) >= bytes;
            if past_the_end && !closed {
                return true;
            }
            // The first batch has no entry, so zeros are the result of a power failure during the
            // first write.
            let follows = self.offsets.last().map_or(entry.position > 0, |l| {
                l.relative < entry.relative && l.position < entry.position
            });
            if !follows || past_the_end {
                return false;
            }
            self.offsets.push(entry);
        }
        // A closed segment without entries is short and cheap to scan again.
        complete && !(closed && self.offsets.is_empty())
    }

    fn parse_times(&mut self, file: &[u8], closed: bool) -> bool {
        let last = self.offsets.last().map_or(0, |l| l.relative);
        let (entries, rest) = file.as_chunks::<TIME_ENTRY_BYTES>();
        let complete = rest.is_empty();
        for entry in entries {
            let mut timestamp = [0; 8];
            timestamp.copy_from_slice(&entry[..8]);
            let entry = TimeEntry {
                timestamp: i64::from_be_bytes(timestamp),
                relative: be_u32(&entry[8..]),
            };
            // The entry written when a segment is closed lies beyond the last offset entry.
            if entry.relative > last && !closed {
                return true;
            }
            let zeros = entry.timestamp == 0 && entry.relative == 0;
            let follows = self.times.last().map_or(!zeros, |l| {
                l.timestamp < entry.timestamp && l.relative <= entry.relative
            });
            if !follows {
                return false;
            }
            self.times.push(entry);
        }
        complete && (self.offsets.is_empty() || !self.times.is_empty())
    }
}

/// Returns the number of entries before the last `count`, and the rest of the file. A missing file
/// has no entries.
fn read_last(
    path: &Path,
    count: usize,
    entry_bytes: usize,
) -> Result<(usize, Vec<u8>), StorageError> {
    let read = || -> io::Result<(usize, Vec<u8>)> {
        let file = File::open(path)?;
        let length = file.metadata()?.len() as usize;
        let skipped = (length / entry_bytes).saturating_sub(count);
        let mut bytes = vec![0; length - skipped * entry_bytes];
        file.read_exact_at(&mut bytes, (skipped * entry_bytes) as u64)?;
        Ok((skipped, bytes))
    };
    match crate::bad_block::checked(path, 0, read) {
        Err(e) if e.kind() == io::ErrorKind::NotFound => Ok((0, Vec::new())),
        other => other.map_err(|e| StorageError::io(path, e)),
    }
}

fn truncate(path: &Path, bytes: usize, kept: usize) -> Result<(), StorageError> {
    if bytes == kept {
        return Ok(());
    }
    let truncate = || -> io::Result<()> {
        let file = OpenOptions::new().write(true).open(path)?;
        file.set_len(kept as u64)
    };
    truncate().map_err(|e| StorageError::io(path, e))
}

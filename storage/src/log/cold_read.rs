//! Loads the parts of segments that have left the page cache, in steps that yield to producers.

use super::PartitionLog;
use super::index::{INDEX_STEP_MAX, Lookup};
use super::segment::Segment;
use crate::ids::Offset;
use crate::platform;
use crate::volume::{PendingOperation, Priority, StepSize};
use std::fs::File;
use std::ops::Range;
use std::time::{Duration, Instant};

/// Sampling interval of the page cache probe. Pages written together are usually evicted together.
const PROBE_INTERVAL_BYTES: usize = 128 * 1024;
/// A prefetch starts no further step after this time, so that a request does not time out.
const PREFETCH_TIME_MAX: Duration = Duration::from_millis(500);
/// A lagging consumer's next reads are loaded in advance, up to this many and this size.
const READS_AHEAD: u64 = 4;
const READ_AHEAD_BYTES_MAX: u64 = 8 << 20;
/// The kernel cuts a longer hint to the device's read-ahead window, whose default this is.
const HINT_BYTES: u64 = 128 * 1024;
/// A read hangs after this long.
const READ_DELAY_MAX: Duration = Duration::from_secs(5);

/// Whether a range of a file is in the page cache.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Residency {
    Cached,
    Evicted,
    /// The file system cannot tell.
    Unknown,
}

impl Residency {
    /// Probes some pages of `range`.
    pub(super) fn of(file: &File, range: Range<u64>) -> Residency {
        // The start of the range is often cached, because the previous read has ended there.
        for position in range.rev().step_by(PROBE_INTERVAL_BYTES) {
            match platform::is_cached(file, position) {
                Some(true) => {}
                Some(false) => return Residency::Evicted,
                None => return Residency::Unknown,
            }
        }
        Residency::Cached
    }

    fn of_segment(segment: &Segment, range: Range<u64>) -> Residency {
        if range.is_empty() {
            return Residency::Cached;
        }
        let file = segment.file();
        file.map_or(Residency::Unknown, |file| Residency::of(&file, range))
    }
}

impl PartitionLog {
    /// Counts as a read from the disk until the result is dropped.
    pub fn track_read(&self) -> PendingOperation<'static> {
        self.volume.reads.begin()
    }

    /// Whether a read of any log on this volume has not returned for seconds.
    pub fn has_hanging_read(&self) -> bool {
        self.volume.reads.longest(Instant::now()) >= READ_DELAY_MAX
    }

    /// Whether reading up to `bytes` starting at `offset` has to open a file, which may wait for the
    /// disk. `lists_aborted` includes the indexes of aborted transactions.
    pub fn must_open_file(&self, offset: Offset, mut bytes: u64, lists_aborted: bool) -> bool {
        let segments = self.segments_from(offset);
        let until = segments.last().map_or(offset, |last| last.base_offset + 1);
        let lacks_aborted = || {
            self.segments_with_markers(offset, until)
                .iter()
                .any(|segment| {
                    let index = segment.txn_index.try_read();
                    index.is_none_or(|index| !index.is_in_memory())
                })
        };
        let lacks_batches = segments.iter().any(|segment| {
            let is_read = bytes > 0 && segment.is_on_disk();
            let from = segment.position_before(offset);
            bytes = bytes.saturating_sub(segment.bytes().saturating_sub(from));
            is_read && !(segment.has_open_file() && segment.has_index_for(offset))
        });
        lacks_batches || lists_aborted && lacks_aborted()
    }

    /// Loads the index entries that a read from `offset` needs. Blocks on the disk. An error surfaces
    /// in that read.
    pub fn load_index(&self, offset: Offset) {
        if let Some(segment) = self.segments_from(offset).first() {
            let lookup = Lookup::Offset(segment.relative(offset));
            drop(segment.loaded_index(lookup, Some(self.volume)));
        }
    }

    /// Whether up to `bytes` starting at `offset` appear to be in the page cache. Call
    /// [`PartitionLog::load_index`] first if [`PartitionLog::must_open_file`] holds.
    pub fn residency(&self, offset: Offset, mut bytes: u64) -> Residency {
        for segment in self.segments_from(offset) {
            let from = segment.position_before(offset);
            let to = segment.bytes().min(from.saturating_add(bytes));
            bytes -= to - from;
            match Residency::of_segment(&segment, from..to) {
                Residency::Cached => {}
                other => return other,
            }
        }
        Residency::Cached
    }

    /// Loads up to `bytes` starting at `offset` from disk, in larger reads than page faults would
    /// cause. Blocks, also while producers need the volume. Returns the bytes that the caller should
    /// read, which are fewer if the volume is busy. Errors surface when a page is accessed.
    pub fn prefetch(&self, offset: Offset, bytes: usize) -> usize {
        self.load_index(offset);
        // The read begins at an index entry, because finding the exact position would fault pages in.
        let total = (bytes as u64).saturating_add(INDEX_STEP_MAX);
        let (began, mut loaded) = (Instant::now(), 0);
        for segment in self.segments_from(offset) {
            let (mut from, left) = (segment.position_before(offset), total - loaded);
            let end = segment.bytes().min(from.saturating_add(left));
            while from < end
                && let Ok(view) = segment.view(from, from + 1)
            {
                if loaded > 0 && began.elapsed() >= PREFETCH_TIME_MAX {
                    return bytes.min(loaded as usize);
                }
                let to = end.min(view.end()).min(from + self.volume.step_bytes());
                let populate = || {
                    let _pending = self.track_read();
                    view.populate(from, to);
                };
                match Residency::of_segment(&segment, from..to) {
                    Residency::Cached => populate(),
                    _ => {
                        let size = StepSize::of_one_file(to - from);
                        self.volume.step(Priority::Background, size, populate);
                    }
                }
                loaded += to - from;
                from = to;
            }
        }
        bytes
    }

    /// Like [`PartitionLog::prefetch`], but does nothing unless the range is known to be evicted.
    pub fn prefetch_evicted(&self, offset: Offset, bytes: usize) -> usize {
        self.load_index(offset);
        match self.residency(offset, bytes as u64) {
            Residency::Evicted => self.prefetch(offset, bytes),
            _ => bytes,
        }
    }

    /// Starts to load what follows a read of `read_bytes` that has ended at `offset`. It does not wait for
    /// the data, but may block on the disk's queue.
    pub fn read_ahead(&self, offset: Offset, read_bytes: usize) {
        if let Some(segment) = self.segments_from(offset).first()
            && segment.has_open_file()
            && let Ok(file) = segment.file()
        {
            let from = segment.position_before(offset);
            let wanted = (READS_AHEAD * read_bytes as u64).min(READ_AHEAD_BYTES_MAX);
            let bytes = self
                .volume
                .admit_read_ahead(wanted.min(segment.bytes().saturating_sub(from)));
            for at in (from..from + bytes).step_by(HINT_BYTES as usize) {
                platform::read_ahead(&file, at, HINT_BYTES);
            }
        }
    }

    /// Whether producers lack processors, or the volume if the read `uses_disk`.
    pub fn read_delays_producers(&self, uses_disk: bool) -> bool {
        self.volume.read_delays_commits(uses_disk)
    }

    /// Whether the volume is so slow that it limits a cold reader long before the processors do.
    pub fn is_on_slow_volume(&self) -> bool {
        self.volume.is_slow()
    }
}

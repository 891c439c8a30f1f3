//! One segment: a `.log` file of complete batches and its two sparse indexes.
//!
//! The file is written with `pwrite`, verified with `pread` and sent from mapped windows
//! ([`super::window`]). The readable length is published after the bytes are written. [`super::seek`]
//! finds the batches.

use super::direct::DirectWrites;
use super::index::{OffsetEntry, SegmentIndex, TimeEntry, UNINDEXED_MAX};
use super::lazy_index::IndexUse;
use super::overwrite::zero_bad_tail;
use super::scan::Found;
use super::segment_file::SegmentFile;
use super::split_sync;
use super::synced::SyncState;
use super::txn_index::TxnIndex;
use super::window::View;
use super::write::{Caching, evict_pages, page_start, sync_range, write_all};
use super::write_back::{DirtyRange, WriteBack};
use crate::batch::BatchHeader;
use crate::defect::Defect;
use crate::deferred_delete::SharedFile;
use crate::error::StorageError;
use crate::ids::Offset;
use crate::platform;
use crate::volume::Volume;
use parking_lot::{Mutex, RwLock};
use std::fs::{File, OpenOptions};
use std::io::{self, IoSlice};
use std::ops::Range;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicI64, AtomicU64, Ordering};
use std::time::{SystemTime, UNIX_EPOCH};

/// Maximum number of slices per `pwritev` (Linux's `IOV_MAX`).
const IOV_MAX: usize = 1024;

/// Name of a segment's file.
pub fn file_name(base_offset: Offset, suffix: &str) -> String {
    format!("{base_offset:020}.{suffix}")
}

/// Data written speculatively beyond the published end, which may never be published
/// ([`super::speculative`]).
#[derive(Default)]
struct SpeculativeTail {
    /// End position of the data in the file.
    end: AtomicU64,
    /// One past the last Raft entry that the journal may reference in this file.
    referenced_until: AtomicU64,
    /// Set when it is unknown which of the data is still needed, so its bytes must not change.
    frozen: AtomicBool,
}

pub struct Segment {
    pub base_offset: Offset,
    path: PathBuf,
    /// Size of a mapping. No batch ends beyond it.
    capacity: u64,
    published: AtomicU64,
    file: Arc<SegmentFile>,
    /// The offset after the last batch, even if that batch is corrupt or missing.
    end_offset: AtomicI64,
    /// Whether compaction may have left gaps between the batches.
    is_sparse: bool,
    /// The first offset of corrupt batches that the indexes lack.
    pub unindexed_from: Mutex<Option<Offset>>,
    /// The bytes of finished batches that the last rewrite had to keep.
    pub residue_bytes: AtomicU64,
    pub index: RwLock<SegmentIndex>,
    pub index_use: IndexUse,
    /// Aborted transactions whose markers are in this segment.
    pub txn_index: RwLock<TxnIndex>,
    /// The aborted transactions that continue beyond this segment have their markers in segments
    /// whose base offsets do not exceed this one.
    pub aborts_reach: AtomicI64,
    max_timestamp: AtomicI64,
    /// The entry of the time index from which a start has taken `max_timestamp`, until it is confirmed.
    pub unconfirmed_time: Mutex<Option<TimeEntry>>,
    /// Whether the files are removed or about to be. An earlier checkpoint may still hold the
    /// segment.
    removed: AtomicBool,
    synced: Mutex<SyncState>,
    tail_state: SpeculativeTail,
    pub direct: DirectWrites,
    write_back: WriteBack,
    /// Creation time. After a restart, it is estimated for the active segment, and is the time of the
    /// last write for a closed one.
    pub created_ms: i64,
    /// The largest timestamp of the first batch that has one, or −1. Valid for the active segment.
    first_timestamp: AtomicI64,
    /// Time of the last write.
    written_ms: AtomicI64,
}

impl Segment {
    /// Creates an empty segment. Its file is created by the first write.
    pub fn create(dir: &Path, base_offset: Offset, capacity: u64) -> Segment {
        let created_ms = now_ms();
        Segment {
            base_offset,
            path: dir.join(file_name(base_offset, "log")),
            capacity,
            published: AtomicU64::new(0),
            file: Arc::default(),
            end_offset: AtomicI64::new(base_offset),
            is_sparse: false,
            unindexed_from: Mutex::default(),
            residue_bytes: AtomicU64::new(0),
            index: RwLock::new(SegmentIndex::empty(dir, base_offset)),
            index_use: IndexUse::default(),
            txn_index: RwLock::new(TxnIndex::empty(dir, base_offset)),
            max_timestamp: AtomicI64::new(-1),
            unconfirmed_time: Mutex::default(),
            aborts_reach: AtomicI64::new(base_offset),
            removed: AtomicBool::new(false),
            synced: Mutex::default(),
            tail_state: SpeculativeTail::default(),
            direct: DirectWrites::default(),
            write_back: WriteBack::default(),
            created_ms,
            first_timestamp: AtomicI64::new(-1),
            written_ms: AtomicI64::new(created_ms),
        }
    }

    /// Opens a segment with a length of `bytes`. Missing bytes become zeros, and thus corrupt batches.
    /// A `closed` segment is read-only and has complete indexes; the indexes of the active one are
    /// brought up to date. Invalid indexes are rebuilt.
    pub fn open(
        dir: &Path,
        offsets: Range<Offset>,
        bytes: u64,
        capacity: u64,
        interval: u32,
        closed: bool,
        is_sparse: bool,
    ) -> Result<Segment, StorageError> {
        let base_offset = offsets.start;
        let path = dir.join(file_name(base_offset, "log"));
        let file = OpenOptions::new()
            .read(true)
            .write(true)
            .create(true)
            .truncate(false)
            .open(&path)
            .map_err(|e| StorageError::io(&path, e))?;
        let metadata = file.metadata().map_err(|e| StorageError::io(&path, e))?;
        let length = metadata.len();
        let written_ms = metadata.modified().map_or_else(|_| now_ms(), ms_of);
        let is_written = !closed && bytes > 0;
        let first_timestamp = is_written.then(|| read_first_timestamp(&file)).flatten();
        // Not every file system has the creation time, and a copy of the file has a new one.
        let born_ms = metadata.created().ok().filter(|_| is_written).map(ms_of);
        let created_ms = born_ms.into_iter().chain(first_timestamp).min();
        if length < bytes {
            let path = path.display();
            tracing::error!(
                "{path} is corrupt: it lacks synced bytes, and has {length} instead of {bytes}"
            );
        }
        if length != bytes {
            let resize = || file.set_len(bytes);
            let resize = || match resize() {
                Err(_) if zero_bad_tail(&file, &path, length.min(bytes)) => resize(),
                resized => resized,
            };
            preserving_mtime(&file, resize).map_err(|e| StorageError::io(&path, e))?;
        }
        let loaded = SegmentIndex::load(dir, base_offset, bytes, closed)?;
        let intact = loaded.is_some();
        let index = loaded.unwrap_or_else(|| SegmentIndex::empty(dir, base_offset));
        let segment = Segment {
            base_offset,
            path,
            capacity: capacity.max(bytes),
            published: AtomicU64::new(bytes),
            file: Arc::new(SegmentFile::existing(closed)),
            end_offset: AtomicI64::new(offsets.end),
            is_sparse,
            unindexed_from: Mutex::default(),
            residue_bytes: AtomicU64::new(0),
            max_timestamp: AtomicI64::new(index.last_timestamp()),
            unconfirmed_time: Mutex::new(intact.then(|| index.latest())),
            index: RwLock::new(index),
            index_use: IndexUse::default(),
            // Loaded once the segment's last offset is known.
            txn_index: RwLock::new(TxnIndex::empty(dir, base_offset)),
            aborts_reach: AtomicI64::new(base_offset),
            removed: AtomicBool::new(false),
            synced: Mutex::default(),
            tail_state: SpeculativeTail::default(),
            direct: DirectWrites::default(),
            write_back: WriteBack::default(),
            created_ms: created_ms.unwrap_or(written_ms),
            first_timestamp: AtomicI64::new(first_timestamp.unwrap_or(-1)),
            written_ms: AtomicI64::new(written_ms),
        };
        // Opening a log checks the tail of each segment, and should not wait for one at a time.
        let tail = segment.index.read().last_position();
        platform::read_ahead(&file, tail, bytes.saturating_sub(tail));
        if !closed || !intact {
            segment.correct_last_entry()?;
            segment.reindex(interval)?;
        }
        if closed && !intact {
            segment.seal();
        } else if !intact {
            // Overwrite the discarded index files, so that the next startup does not find them.
            SegmentIndex::persist(&segment.index)?;
        }
        Ok(segment)
    }

    pub fn bytes(&self) -> u64 {
        self.published.load(Ordering::Acquire)
    }

    pub fn capacity(&self) -> u64 {
        self.capacity
    }

    /// Whether the segment is small enough to scan without index files.
    pub fn is_small(&self) -> bool {
        self.bytes() < UNINDEXED_MAX
    }

    pub fn path(&self) -> &Path {
        &self.path
    }

    pub fn max_timestamp(&self) -> i64 {
        self.max_timestamp.load(Ordering::Acquire)
    }

    /// The timestamp that retention uses. As in Kafka, records without a timestamp are as old as
    /// the last write.
    pub fn retention_timestamp(&self) -> i64 {
        match self.max_timestamp() {
            timestamp if timestamp < 0 => self.written_ms(),
            timestamp => timestamp,
        }
    }

    pub fn first_timestamp(&self) -> Option<i64> {
        Some(self.first_timestamp.load(Ordering::Relaxed)).filter(|ms| *ms >= 0)
    }

    pub fn written_ms(&self) -> i64 {
        self.written_ms.load(Ordering::Acquire)
    }

    /// Whether any written data is not known to be durable. Also true while another thread syncs.
    pub fn needs_sync(&self) -> bool {
        self.file.needs_sync()
    }

    /// Marks the segment as needing a sync.
    pub fn mark_written(&self) {
        self.file.dirty.store(true, Ordering::Release);
    }

    /// Whether the file exists.
    pub fn is_on_disk(&self) -> bool {
        self.bytes() > 0
    }

    pub fn file(&self) -> Result<Arc<SharedFile>, StorageError> {
        let file = self.file.get(false, || self.open_file());
        file.map_err(|error| match self.has_lost_file() {
            true => StorageError::corrupt(&self.path, "the file is missing"),
            false => StorageError::io(&self.path, error),
        })
    }

    /// Whether the file of a closed segment is missing from its directory. A volume that is gone has
    /// no directory.
    pub fn has_lost_file(&self) -> bool {
        self.is_closed()
            && self.is_on_disk()
            && !self.removed.load(Ordering::SeqCst)
            && self.path.try_exists().is_ok_and(|exists| !exists)
            && self.path.parent().is_some_and(Path::is_dir)
    }

    fn open_file(&self) -> io::Result<File> {
        if !self.is_on_disk() {
            // Remove stale indexes of a segment that had this base offset before a crash. The new
            // ones may be written much later.
            remove_files(&self.path, &["index", "timeindex"])?;
        }
        // Only an empty segment has no file yet.
        let opened = OpenOptions::new()
            .read(true)
            .write(true)
            .create(!self.is_on_disk())
            .truncate(false)
            .open(&self.path)?;
        platform::tune_segment(&opened);
        Ok(opened)
    }

    /// Keeps the file open before it is unlinked or replaced, so that remaining readers of this
    /// segment do not reopen its path.
    pub fn pin(&self) -> Result<(), StorageError> {
        self.detach_index();
        self.txn_index.write().pin()?;
        let file = self.file.get(true, || self.open_file());
        file.map(drop).map_err(|e| StorageError::io(&self.path, e))
    }

    /// Whether offsets may be missing between two batches.
    pub fn is_sparse(&self) -> bool {
        self.is_sparse
    }

    pub fn is_closed(&self) -> bool {
        self.file.is_closed()
    }

    pub fn end_offset(&self) -> Offset {
        self.end_offset.load(Ordering::Acquire)
    }

    pub fn end_at(&self, end: Offset) {
        self.end_offset.store(end, Ordering::Release);
    }

    /// Whether the batch of `header` may follow a batch that ended just before `next`. No checksum
    /// covers base offsets, so they are validated against their neighbours.
    pub fn follows(&self, header: &BatchHeader, next: Offset) -> bool {
        let is_within = || {
            let end = self.end_offset();
            (next..end).contains(&header.base_offset) && header.last_offset() < end
        };
        header.base_offset == next || self.is_sparse && is_within()
    }

    /// Writes `slices` at the end without publishing them. After an error nothing is visible, and
    /// the next write overwrites the partial data.
    pub fn write(&self, slices: &[IoSlice<'_>]) -> Result<(), StorageError> {
        self.direct.record_append();
        let mut written = self.write_at(slices, self.bytes());
        // The kernel reads the last block before it adds to it.
        if written.is_err()
            && self.written_end() <= self.bytes()
            && zero_bad_tail(&**self.file()?, &self.path, self.bytes())
        {
            written = self.write_at(slices, self.bytes());
        }
        match written {
            Ok(end) => self.synced.lock().record_append(end),
            Err(_) if self.written_end() <= self.bytes() => {
                // A partial write must not be mistaken for records once the segment is closed.
                // Nothing beyond the published end has been read.
                let file = self.file.if_open();
                if file.is_some_and(|file| file.set_len(self.bytes()).is_err()) && self.is_on_disk()
                {
                    self.record_excess();
                }
            }
            Err(_) => {}
        }
        written.map(|_| ())
    }

    /// Records that the file has bytes after the published end that cannot be cut off now. The log then
    /// rolls, and checkpoints record the length of this segment.
    fn record_excess(&self) {
        (self.tail_state.end).fetch_max(self.bytes() + 1, Ordering::AcqRel);
    }

    /// Writes `slices` at or beyond the published end and returns their end position.
    pub fn write_at(&self, slices: &[IoSlice<'_>], mut at: u64) -> Result<u64, StorageError> {
        assert!(
            at >= self.bytes(),
            "published batches are never overwritten"
        );
        let failed = |error| StorageError::write(&self.path, error);
        let file = self.file.get(false, || self.open_file()).map_err(failed)?;
        self.direct.end(&file).map_err(failed)?;
        for chunk in slices.chunks(IOV_MAX) {
            at += write_all(&file, chunk, at).map_err(failed)?;
        }
        Ok(at)
    }

    /// See [`DirectWrites::write`].
    pub fn write_directly(
        &self,
        slices: &[IoSlice<'_>],
        at: u64,
    ) -> Result<Option<u64>, StorageError> {
        assert!(
            at >= self.bytes(),
            "published batches are never overwritten"
        );
        let written = self.direct.write(&**self.file()?, slices, at);
        written.map_err(|error| StorageError::write(&self.path, error))
    }

    /// Cuts off the padding of direct writes, if there is any.
    pub fn end_direct_writes(&self) -> Result<(), StorageError> {
        if !self.direct.is_padded() {
            return Ok(());
        }
        let ended = self.direct.end(&**self.file()?);
        ended.map_err(|error| StorageError::write(&self.path, error))
    }

    /// Records that a speculative write is about to extend the file to `end`, with Raft entry
    /// `index` last.
    pub fn reserve_speculative(&self, end: u64, index: u64) {
        self.tail_state.end.fetch_max(end, Ordering::AcqRel);
        self.tail_state
            .referenced_until
            .fetch_max(index + 1, Ordering::AcqRel);
    }

    /// End position of the speculative data. Does not exceed the published end if there is none.
    pub fn written_end(&self) -> u64 {
        self.tail_state.end.load(Ordering::Acquire)
    }

    pub fn referenced_until(&self) -> u64 {
        self.tail_state.referenced_until.load(Ordering::Acquire)
    }

    /// Records that the journal references nothing in this closed segment any more.
    pub fn forget_references(&self) {
        self.tail_state.referenced_until.store(0, Ordering::Release);
    }

    pub fn freeze_tail(&self) {
        self.tail_state.frozen.store(true, Ordering::Release);
    }

    pub fn unfreeze_tail(&self) {
        self.tail_state.frozen.store(false, Ordering::Release);
    }

    pub fn is_tail_frozen(&self) -> bool {
        self.tail_state.frozen.load(Ordering::Acquire)
    }

    /// Durably truncates the file of a closed segment to its published length.
    pub fn truncate_to_published(&self) -> Result<(), StorageError> {
        self.end_direct_writes()?;
        let file = self.file()?;
        preserving_mtime(&file, || file.set_len(self.bytes()))
            .map_err(|e| StorageError::write(&self.path, e))?;
        file.sync_all()
            .map_err(|e| StorageError::io(&self.path, e))?;
        self.tail_state.end.store(0, Ordering::Release);
        Ok(())
    }

    /// The error for a corrupt batch at `position`.
    pub fn corrupt_batch(&self, position: u64, reason: &str) -> StorageError {
        StorageError::corrupt(&self.path, format!("batch at byte {position}: {reason}"))
    }

    /// Makes the batch of `header`, already written at the published end, readable.
    pub fn publish(&self, header: &BatchHeader, interval: u32) {
        let position = self.bytes();
        let size = header.size_in_bytes() as u64;
        assert!(
            position + size <= self.capacity,
            "a published batch lies within the segment's mapping"
        );
        self.index_batch(header, position, interval);
        self.mark_written();
        self.written_ms.store(now_ms(), Ordering::Release);
        self.end_at(header.last_offset() + 1);
        self.published.store(position + size, Ordering::Release);
    }

    /// Takes over `bytes` of already indexed batches in a file that will become this segment's.
    pub fn adopt(&mut self, bytes: u64, end: Offset, written_ms: i64, is_sparse: bool) {
        self.index.get_mut().seal();
        self.published = AtomicU64::new(bytes);
        self.capacity = bytes;
        self.created_ms = written_ms;
        self.written_ms = AtomicI64::new(written_ms);
        self.end_at(end);
        self.is_sparse = is_sparse;
        self.file.mark_closed();
    }

    /// Indexes the batch of `header` at `position`. An empty batch contributes no timestamp.
    pub fn index_batch(&self, header: &BatchHeader, position: u64, interval: u32) {
        let timestamp = if header.record_count == 0 {
            -1
        } else {
            header.max_timestamp
        };
        if self.first_timestamp().is_none() {
            self.first_timestamp.store(timestamp, Ordering::Relaxed);
        }
        let max = self.max_timestamp().max(timestamp);
        let newer = timestamp > self.max_timestamp();
        self.max_timestamp.store(max, Ordering::Release);
        self.index.write().add(
            OffsetEntry {
                relative: (header.last_offset() - self.base_offset) as u32,
                position: position as u32,
            },
            newer.then_some(TimeEntry {
                timestamp,
                relative: (header.last_offset() - self.base_offset) as u32,
            }),
            header.size_in_bytes() as u64,
            interval,
        );
    }

    /// Indexes the batches after the last index entry.
    fn reindex(&self, interval: u32) -> Result<(), StorageError> {
        let indexed = self
            .index
            .read()
            .last_entry()
            .map(|entry| u64::from(entry.position));
        let mut tail = self.tail()?;
        while let Some(found) = tail.step(None)? {
            match found {
                Found::Batch(position, _) if Some(position) == indexed => {}
                Found::Batch(position, header) => self.index_batch(&header, position, interval),
                Found::Corrupt(range) => {
                    self.unindexed_from.lock().get_or_insert(range.start.offset);
                    // The timestamps of those batches are unknown, and the segment must not appear
                    // older than it is.
                    self.raise_max_timestamp(self.written_ms());
                }
            }
        }
        Ok(())
    }

    pub fn raise_max_timestamp(&self, timestamp: i64) {
        self.max_timestamp.fetch_max(timestamp, Ordering::AcqRel);
    }

    /// For a closed segment whose batches have all been read.
    pub fn set_max_timestamp(&self, timestamp: i64) {
        self.max_timestamp.store(timestamp, Ordering::Release);
    }

    /// A view that covers `[from, to)`. Readers may access it up to `bytes()`.
    pub fn view(&self, from: u64, to: u64) -> Result<View, StorageError> {
        if let Some(view) = self.file.windows.cached(from, to) {
            return Ok(view);
        }
        let mapped = self.file.windows.map(self.file()?, from, to, self.capacity);
        mapped.map_err(|e| StorageError::io(&self.path, e))
    }

    pub fn has_open_file(&self) -> bool {
        self.file.if_open().is_some()
    }

    /// Closes the file if it is synced. It is reopened on demand.
    pub fn close_file(&self) {
        self.file.close();
    }

    /// Unmaps the window, and closes the file if it is synced.
    pub fn release(&self) {
        self.file.windows.unmap();
        self.file.close();
    }

    /// Syncs and releases the file of a closed segment, and leaves its indexes for [`Segment::sync`].
    /// This needs no further descriptor.
    pub fn sync_batches_and_release(&self, caching: Caching) -> Result<(), StorageError> {
        if self.has_open_file() {
            self.file.sync_closed(|| self.sync_batches(caching))?;
        }
        self.release();
        Ok(())
    }

    /// See [`SegmentFile::were_descriptors_scarce`].
    pub fn were_descriptors_scarce(&self) -> bool {
        self.file.were_descriptors_scarce()
    }

    /// See [`SegmentFile::release_idle`] and [`Segment::release_idle_index`].
    pub fn release_idle(&self) {
        self.file.release_idle();
        self.release_idle_index();
    }

    /// Makes the speculative write to `part` of the segment's `file` durable. `is_written_out` is the
    /// result of [`split_sync::write_out`].
    pub fn sync_speculative(
        &self,
        file: &File,
        part: Range<u64>,
        is_written_out: bool,
        caching: Caching,
    ) -> Result<(), StorageError> {
        let follows = part.start <= self.bytes() || self.synced.lock().is_contiguous_at(part.start);
        match is_written_out {
            _ if Defect::ReferenceWithoutFlush.is_on() => {}
            true => split_sync::commit(file).map_err(|e| StorageError::io(&self.path, e))?,
            false => self.sync_part(file, part.clone())?,
        }
        if caching == Caching::Drop {
            // Otherwise an earlier batch has yet to be written to the first page.
            let from = if follows {
                page_start(part.start)
            } else {
                part.start
            };
            evict_pages(file, from..part.end);
        }
        self.synced.lock().record_speculative_sync(part);
        Ok(())
    }

    fn sync_part(&self, file: &File, part: Range<u64>) -> Result<(), StorageError> {
        let is_last = part.end >= self.written_end();
        sync_range(file, part, is_last).map_err(|e| StorageError::io(&self.path, e))
    }

    /// Records that `bytes` were written and published. Returns the data whose writeback is due.
    pub fn due_write_back(
        &self,
        volume: &Volume,
        bytes: u64,
    ) -> Option<(Arc<SharedFile>, DirtyRange)> {
        let dirty = self.write_back.written(volume, bytes, self.bytes())?;
        Some((self.file.if_open()?, dirty))
    }

    /// The data that a sync would write, and whose writeback has not been requested.
    pub fn unsent(&self) -> Option<(Arc<SharedFile>, DirtyRange)> {
        // A closed file is already synced.
        let file = self.file.if_open()?;
        let missing = self.synced.lock().unsynced_range(self.bytes());
        Some((file, self.write_back.unsent(missing)))
    }

    /// Makes everything published before the call durable, including the indexes. Does not block
    /// concurrent reads or writes.
    pub fn sync(&self, caching: Caching) -> Result<(), StorageError> {
        let _syncing = self.file.syncing.lock();
        let is_removed = || self.removed.load(Ordering::SeqCst);
        if !self.file.dirty.swap(false, Ordering::AcqRel) || is_removed() {
            return Ok(());
        }
        SegmentIndex::sync_if_due(&self.index, || self.sync_batches(caching))
            .and_then(|()| TxnIndex::sync(&self.txn_index))
            // Retention may remove the files meanwhile, after it has recorded the log start durably.
            .or_else(|error| if is_removed() { Ok(()) } else { Err(error) })
            .inspect_err(|_| self.mark_written())
    }

    /// Makes the aborted transactions durable, without the batches.
    pub fn sync_aborted(&self) -> Result<(), StorageError> {
        let _syncing = self.file.syncing.lock();
        match self.removed.load(Ordering::SeqCst) {
            true => Ok(()),
            false => TxnIndex::sync(&self.txn_index),
        }
    }

    fn sync_batches(&self, caching: Caching) -> Result<(), StorageError> {
        // Data beyond the published end is synced when the journal is about to reference it.
        let (file, end) = (self.file()?, self.bytes());
        let missing = self.synced.lock().unsynced_range(end);
        if !Defect::CheckpointWithoutFlush.is_on() {
            self.sync_part(&file, missing.clone())?;
        }
        if caching == Caching::Drop {
            evict_pages(&file, page_start(missing.start)..end);
        }
        self.synced.lock().record_full_sync(end);
        self.write_back.synced(end);
        Ok(())
    }

    /// Closes the segment for writing. As in Kafka, adds the last timestamp to the time index, and
    /// writes the index files for external tools. They are synced with the segment.
    pub fn seal(&self) {
        if self.end_direct_writes().is_err() {
            self.record_excess();
        }
        if self.written_end() > self.bytes() {
            self.freeze_tail();
        }
        self.txn_index.write().close();
        self.index.write().seal();
        self.mark_written();
        self.file.mark_closed();
        if let Err(error) = SegmentIndex::persist(&self.index) {
            tracing::debug!(
                "cannot write the index of a closed segment; the next sync will retry: {error}"
            );
        }
    }

    /// Removes the files. Readers that still hold the segment keep its data.
    pub fn remove(&self) -> io::Result<()> {
        if self.is_on_disk() {
            // If the file is already gone, there is nothing to keep for readers.
            let _ = self.pin();
        }
        self.removed.store(true, Ordering::SeqCst);
        remove_files(
            &self.path,
            &["log", "index", "timeindex", "txnindex", "snapshot", "tmp"],
        )
    }
}

/// Removes a segment's files with the given suffixes, if they exist. `path` is its log file.
pub fn remove_files(path: &Path, suffixes: &[&str]) -> io::Result<()> {
    (suffixes.iter()).try_for_each(|suffix| remove_file(&path.with_extension(suffix)))
}

/// A missing file is no error.
pub fn remove_file(path: &Path) -> io::Result<()> {
    match std::fs::remove_file(path) {
        Err(e) if e.kind() == io::ErrorKind::NotFound => Ok(()),
        result => result,
    }
}

/// Runs `change`, which adds no newer records, and preserves the file's modification time. That
/// time is the age of records without timestamps, also after a restart.
pub fn preserving_mtime<T>(file: &File, change: impl FnOnce() -> io::Result<T>) -> io::Result<T> {
    let modified = file.metadata()?.modified()?;
    let changed = change()?;
    match file.set_modified(modified) {
        // Only the file's owner may set that time. The records then seem newer, and stay longer.
        Err(error) if error.kind() == io::ErrorKind::PermissionDenied => Ok(changed),
        restored => restored.map(|()| changed),
    }
}

fn read_first_timestamp(file: &File) -> Option<i64> {
    let mut bytes = [0; crate::batch::HEADER_BYTES];
    std::os::unix::fs::FileExt::read_exact_at(file, &mut bytes, 0).ok()?;
    let header = BatchHeader::parse(&bytes).ok()?;
    Some(header.max_timestamp).filter(|ms| *ms >= 0 && header.record_count > 0)
}

pub fn now_ms() -> i64 {
    ms_of(SystemTime::now())
}

fn ms_of(time: SystemTime) -> i64 {
    time.duration_since(UNIX_EPOCH)
        .map_or(0, |d| d.as_millis() as i64)
}

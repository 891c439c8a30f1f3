//! One segment: a `.log` file of whole batches and its two sparse indexes.
//!
//! Written with `pwrite`, read through mapped windows of the file ([`super::window`]). The length
//! readers may touch is published after the bytes are written, so no page past the end of the file
//! is ever touched. [`super::seek`] finds the batches in it.

use super::index::{OffsetEntry, SegmentIndex, TimeEntry, UNINDEXED_MAX};
use super::synced::Synced;
use super::txn_index::TxnIndex;
use super::window::{View, Windows};
use super::write::{Caching, forget, page_of, sync_range, write_all};
use super::write_back::{WriteBack, send, send_soon};
use crate::batch::BatchHeader;
use crate::blocks::SharedFile;
use crate::error::StorageError;
use crate::ids::Offset;
use parking_lot::{Mutex, RwLock};
use std::fs::{File, OpenOptions};
use std::io::{self, IoSlice};
use std::ops::Range;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicI64, AtomicU64, Ordering};
use std::time::{SystemTime, UNIX_EPOCH};

/// Most slices one `pwritev` takes (Linux's `IOV_MAX`).
const IOV_MAX: usize = 1024;

/// Name of a segment's file.
pub fn file_name(base_offset: Offset, suffix: &str) -> String {
    format!("{base_offset:020}.{suffix}")
}

#[derive(Default)]
struct OpenFile {
    handle: Option<Arc<SharedFile>>,
    /// The path leads to this file no more: the handle is all there is.
    pinned: bool,
}

/// What was written behind the published end, and may never be published ([`super::ahead`]).
#[derive(Default)]
struct Behind {
    /// Where it ends in the file.
    end: AtomicU64,
    /// After the last Raft entry that the journal may look for in this file.
    referred_until: AtomicU64,
    /// It is unknown what of it is needed: a write here must repeat the bytes that are there.
    spoilt: AtomicBool,
}

pub struct Segment {
    pub base_offset: Offset,
    path: PathBuf,
    /// Bytes a mapping covers; the file never becomes larger.
    capacity: u64,
    published: AtomicU64,
    file: Mutex<OpenFile>,
    /// Where the segment ends when compaction may have left gaps between its batches, else −1.
    sparse_end: AtomicI64,
    pub windows: Windows,
    pub index: RwLock<SegmentIndex>,
    /// Aborted transactions whose markers are here.
    pub txn_index: RwLock<TxnIndex>,
    max_timestamp: AtomicI64,
    /// Bytes or index entries were written since the last sync.
    dirty: AtomicBool,
    /// Its files are removed, or about to be. A checkpoint that began before may still hold it.
    removed: AtomicBool,
    /// Held while a sync is under way.
    syncing: Mutex<()>,
    synced: Mutex<Synced>,
    behind: Behind,
    write_back: WriteBack,
    /// When it was made, or after a restart, when it was last written.
    pub created_ms: i64,
    /// When it was last written.
    written_ms: AtomicI64,
}

impl Segment {
    /// A segment to be written; its file is made at the first write.
    pub fn create(dir: &Path, base_offset: Offset, capacity: u64) -> Segment {
        let created_ms = now_ms();
        Segment {
            base_offset,
            path: dir.join(file_name(base_offset, "log")),
            capacity,
            published: AtomicU64::new(0),
            file: Mutex::default(),
            sparse_end: AtomicI64::new(-1),
            windows: Windows::default(),
            index: RwLock::new(SegmentIndex::empty(dir, base_offset)),
            txn_index: RwLock::new(TxnIndex::empty(dir, base_offset)),
            max_timestamp: AtomicI64::new(-1),
            dirty: AtomicBool::new(false),
            removed: AtomicBool::new(false),
            syncing: Mutex::new(()),
            synced: Mutex::default(),
            behind: Behind::default(),
            write_back: WriteBack::default(),
            created_ms,
            written_ms: AtomicI64::new(created_ms),
        }
    }

    /// A segment of an earlier run, `bytes` long; what lies behind is cut. `closed` means that it
    /// is written no more and its indexes are complete; those of the last segment are brought
    /// up to its length. Indexes that cannot be right are built anew, up to the first damaged
    /// header if there is one. Offsets may be missing below `sparse_end`.
    pub fn open(
        dir: &Path,
        base_offset: Offset,
        bytes: u64,
        capacity: u64,
        interval: u32,
        closed: bool,
        sparse_end: Option<Offset>,
    ) -> Result<Segment, StorageError> {
        let path = dir.join(file_name(base_offset, "log"));
        let file = OpenOptions::new()
            .read(true)
            .write(true)
            .open(&path)
            .map_err(|e| StorageError::io(&path, e))?;
        let metadata = file.metadata().map_err(|e| StorageError::io(&path, e))?;
        let length = metadata.len();
        let created_ms = metadata.modified().map_or_else(|_| now_ms(), ms_of);
        if length < bytes {
            return Err(StorageError::corrupt(
                &path,
                format!("{length} bytes, but {bytes} were synced"),
            ));
        }
        if length > bytes {
            keeping_age(&file, || file.set_len(bytes)).map_err(|e| StorageError::io(&path, e))?;
        }
        let loaded = SegmentIndex::load(dir, base_offset, bytes, closed)?;
        let intact = loaded.is_some();
        let index = loaded.unwrap_or_else(|| SegmentIndex::empty(dir, base_offset));
        let segment = Segment {
            base_offset,
            path,
            capacity: capacity.max(bytes),
            published: AtomicU64::new(bytes),
            file: Mutex::default(),
            sparse_end: AtomicI64::new(sparse_end.unwrap_or(-1)),
            windows: Windows::default(),
            max_timestamp: AtomicI64::new(index.last_timestamp()),
            index: RwLock::new(index),
            // Read back once the segment's last offset is known.
            txn_index: RwLock::new(TxnIndex::empty(dir, base_offset)),
            dirty: AtomicBool::new(false),
            removed: AtomicBool::new(false),
            syncing: Mutex::new(()),
            synced: Mutex::default(),
            behind: Behind::default(),
            write_back: WriteBack::default(),
            created_ms,
            written_ms: AtomicI64::new(created_ms),
        };
        if !closed || !intact {
            segment.reindex(interval)?;
        }
        if closed && !intact {
            segment.seal();
        } else if !intact {
            // The files that were thrown away must not be there the next time.
            segment.index.write().persist()?;
        }
        Ok(segment)
    }

    pub fn bytes(&self) -> u64 {
        self.published.load(Ordering::Acquire)
    }

    pub fn capacity(&self) -> u64 {
        self.capacity
    }

    /// Whether it is read so quickly that no other file needs to tell what is in it.
    pub fn is_small(&self) -> bool {
        self.bytes() < UNINDEXED_MAX
    }

    pub fn path(&self) -> &Path {
        &self.path
    }

    pub fn max_timestamp(&self) -> i64 {
        self.max_timestamp.load(Ordering::Acquire)
    }

    /// For retention; records without a timestamp are as old as the last write, as in Kafka.
    pub fn retention_timestamp(&self) -> i64 {
        match self.max_timestamp() {
            timestamp if timestamp < 0 => self.written_ms(),
            timestamp => timestamp,
        }
    }

    pub fn written_ms(&self) -> i64 {
        self.written_ms.load(Ordering::Acquire)
    }

    /// Whether something written is not known to be durable. True also while another thread syncs.
    pub fn needs_sync(&self) -> bool {
        self.dirty.load(Ordering::Acquire) || self.syncing.try_lock().is_none()
    }

    /// Says that something of it was written.
    pub fn mark_written(&self) {
        self.dirty.store(true, Ordering::Release);
    }

    /// Whether the file exists.
    pub fn is_on_disk(&self) -> bool {
        self.bytes() > 0
    }

    pub fn file(&self) -> Result<Arc<SharedFile>, StorageError> {
        self.open_file(&mut self.file.lock())
    }

    fn open_file(&self, file: &mut OpenFile) -> Result<Arc<SharedFile>, StorageError> {
        if let Some(handle) = &file.handle {
            return Ok(handle.clone());
        }
        if !self.is_on_disk() {
            // Of a segment that began here before a crash; this one's may be written much later.
            remove_files(&self.path, &["index", "timeindex"])
                .map_err(|e| StorageError::io(&self.path, e))?;
        }
        // Only a segment that nothing was written to has no file yet.
        let opened = OpenOptions::new()
            .read(true)
            .write(true)
            .create(!self.is_on_disk())
            .truncate(false)
            .open(&self.path)
            .map_err(|e| StorageError::io(&self.path, e))?;
        let opened = Arc::new(SharedFile::from(opened));
        file.handle = Some(opened.clone());
        Ok(opened)
    }

    /// Holds on to the file, which is about to lose its name: readers that still have this segment
    /// must not find another file, or none, under its path.
    pub fn pin(&self) -> Result<(), StorageError> {
        self.txn_index.write().hold()?;
        let mut file = self.file.lock();
        self.open_file(&mut file)?;
        file.pinned = true;
        Ok(())
    }

    /// Whether offsets may be missing between two batches.
    pub fn is_sparse(&self) -> bool {
        self.sparse_end.load(Ordering::Acquire) >= 0
    }

    /// Lets offsets be missing below `end`, where the next segment begins.
    pub fn set_sparse(&self, end: Offset) {
        self.sparse_end.store(end, Ordering::Release);
    }

    /// Whether the batch of `header` may be the one after an offset before `next`. Base offsets are
    /// not covered by a checksum, so that they have to fit between their neighbours.
    pub fn follows(&self, header: &BatchHeader, next: Offset) -> bool {
        let sparse_end = self.sparse_end.load(Ordering::Acquire);
        header.base_offset == next
            || (header.base_offset > next && header.last_offset() < sparse_end)
    }

    /// Writes `slices` at the end without publishing them. On an error nothing is visible, and the
    /// next write goes over what was written.
    pub fn write(&self, slices: &[IoSlice<'_>]) -> Result<(), StorageError> {
        let written = self.write_at(slices, self.bytes());
        match written {
            Ok(end) => {
                self.synced.lock().note_appended(end);
                if let Some(part) = self.write_back.written(end - self.bytes(), end) {
                    send_soon(&self.file()?, part);
                }
            }
            Err(_) if self.written_end() <= self.bytes() => {
                // What was half written must not be taken for records once the segment is
                // closed. Nothing past the published end has ever been read.
                let _ = self.file()?.set_len(self.bytes());
            }
            Err(_) => {}
        }
        written.map(|_| ())
    }

    /// Writes `slices` at a position from the published end on; where they end.
    pub fn write_at(&self, slices: &[IoSlice<'_>], mut at: u64) -> Result<u64, StorageError> {
        let file = self.file()?;
        for chunk in slices.chunks(IOV_MAX) {
            let written = write_all(&file, chunk, at);
            at += written.map_err(|e| StorageError::io(&self.path, e))?;
        }
        Ok(at)
    }

    /// Says that something is about to be written up to `end`, the last of it being Raft entry
    /// `index`.
    pub fn write_behind_end(&self, end: u64, index: u64) {
        self.behind.end.fetch_max(end, Ordering::AcqRel);
        self.behind
            .referred_until
            .fetch_max(index + 1, Ordering::AcqRel);
    }

    /// Where what was written behind the published end ends; not behind that when there is nothing.
    pub fn written_end(&self) -> u64 {
        self.behind.end.load(Ordering::Acquire)
    }

    pub fn referred_until(&self) -> u64 {
        self.behind.referred_until.load(Ordering::Acquire)
    }

    pub fn spoil(&self) {
        self.behind.spoilt.store(true, Ordering::Release);
    }

    pub fn is_spoilt(&self) -> bool {
        self.behind.spoilt.load(Ordering::Acquire)
    }

    /// Ends the file of a closed segment where what was published ends, durably.
    pub fn cut(&self) -> Result<(), StorageError> {
        let file = self.file()?;
        keeping_age(&file, || file.set_len(self.bytes()))
            .and_then(|()| file.sync_all())
            .map_err(|e| StorageError::io(&self.path, e))?;
        self.behind.end.store(0, Ordering::Release);
        Ok(())
    }

    /// Replaces published bytes that are damaged by what they were, and syncs. A reader that had
    /// the damaged bytes has not passed their checksum.
    pub fn overwrite(&self, position: u64, bytes: &[u8]) -> Result<(), StorageError> {
        let file = self.file()?;
        let write = || write_all(&file, &[IoSlice::new(bytes)], position);
        keeping_age(&file, write)
            .and_then(|_| file.sync_data())
            .map_err(|e| StorageError::io(&self.path, e))
    }

    /// The error of a batch at `position` that is not what was written.
    pub fn damaged(&self, position: u64, reason: &str) -> StorageError {
        StorageError::corrupt(&self.path, format!("batch at byte {position}: {reason}"))
    }

    /// Makes the batch of `header`, written at the present end, readable.
    pub fn publish(&self, header: &BatchHeader, interval: u32) {
        let position = self.bytes();
        let size = header.size_in_bytes() as u64;
        self.index_batch(header, position, interval);
        self.mark_written();
        self.written_ms.store(now_ms(), Ordering::Release);
        self.published.store(position + size, Ordering::Release);
    }

    /// Takes over `bytes` that lie in a file which will be this segment's, indexed batch by batch.
    pub fn adopt(&mut self, bytes: u64, end: Offset, written_ms: i64) {
        self.index.get_mut().seal();
        self.published = AtomicU64::new(bytes);
        self.capacity = bytes;
        self.created_ms = written_ms;
        self.written_ms = AtomicI64::new(written_ms);
        self.set_sparse(end);
    }

    /// Notes the batch of `header` at `position`. One without records has no timestamp to be found.
    pub fn index_batch(&self, header: &BatchHeader, position: u64, interval: u32) {
        let timestamp = if header.record_count == 0 {
            -1
        } else {
            header.max_timestamp
        };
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

    /// Notes what is behind the last batch in the index.
    fn reindex(&self, interval: u32) -> Result<(), StorageError> {
        for batch in self.tail() {
            match batch {
                Ok((position, header, indexed)) if !indexed => {
                    self.index_batch(&header, position, interval);
                }
                Ok(_) => {}
                Err(StorageError::Corrupt { .. }) => {
                    // Nobody knows what is behind it; it must not be taken for older than it is.
                    self.max_timestamp
                        .fetch_max(self.created_ms, Ordering::AcqRel);
                    break;
                }
                Err(error) => return Err(error),
            }
        }
        Ok(())
    }

    /// A view that covers `[from, to)`, which readers may touch up to `bytes()`.
    pub fn view(&self, from: u64, to: u64) -> Result<View, StorageError> {
        if let Some(view) = self.windows.present(from, to) {
            return Ok(view);
        }
        let mapped = self.windows.map(self.file()?, from, to, self.capacity);
        mapped.map_err(|e| StorageError::io(&self.path, e))
    }

    pub fn has_open_file(&self) -> bool {
        self.file.lock().handle.is_some()
    }

    /// Closes the file if it is synced. It is opened again when it is needed.
    pub fn close_file(&self) {
        let mut file = self.file.lock();
        if !file.pinned && !self.needs_sync() {
            file.handle = None;
        }
    }

    /// Makes durable what was written ahead to `part` of its `file`.
    pub fn sync_ahead(
        &self,
        file: &File,
        part: Range<u64>,
        caching: Caching,
    ) -> Result<(), StorageError> {
        let follows = part.start <= self.bytes() || self.synced.lock().goes_on_at(part.start);
        self.sync_part(file, part.clone())?;
        if caching == Caching::Drop {
            // Otherwise a batch before it is still to be written to its first page.
            let from = if follows {
                page_of(part.start)
            } else {
                part.start
            };
            forget(file, from..part.end);
        }
        self.synced.lock().note_ahead(part);
        Ok(())
    }

    fn sync_part(&self, file: &File, part: Range<u64>) -> Result<(), StorageError> {
        let is_last = part.end >= self.written_end();
        sync_range(file, part, is_last).map_err(|e| StorageError::io(&self.path, e))
    }

    /// Sends to the disk what a sync would have to; how many bytes that is at most.
    pub fn send_unsynced(&self) -> u64 {
        // A file that is closed is synced.
        let Some(file) = self.file.lock().handle.clone() else {
            return 0;
        };
        let missing = self.synced.lock().missing(self.bytes());
        let part = self.write_back.unsent(missing);
        let bytes = part.end - part.start;
        send(&file, part);
        bytes
    }

    /// Makes everything published before the call durable, indexes included. Nobody who writes or
    /// reads meanwhile waits for that.
    pub fn sync(&self, caching: Caching) -> Result<(), StorageError> {
        let _syncing = self.syncing.lock();
        let is_removed = || self.removed.load(Ordering::SeqCst);
        if !self.dirty.swap(false, Ordering::AcqRel) || is_removed() {
            return Ok(());
        }
        self.sync_batches(caching)
            .and_then(|()| SegmentIndex::sync_if_due(&self.index))
            .and_then(|()| TxnIndex::sync(&self.txn_index))
            // Retention may remove the files meanwhile, after it has recorded the log start durably.
            .or_else(|error| if is_removed() { Ok(()) } else { Err(error) })
            .inspect_err(|_| self.mark_written())
    }

    fn sync_batches(&self, caching: Caching) -> Result<(), StorageError> {
        // What lies behind the end goes to the disk when the journal is to refer to it.
        let (file, end) = (self.file()?, self.bytes());
        let missing = self.synced.lock().missing(end);
        self.sync_part(&file, missing.clone())?;
        if caching == Caching::Drop {
            forget(&file, page_of(missing.start)..end);
        }
        self.synced.lock().note_all(end);
        self.write_back.synced(end);
        Ok(())
    }

    /// Ends writing: the last timestamp goes into the time index, as in Kafka, and the index files
    /// are there for whoever looks at the closed segment. They are synced with the segment.
    pub fn seal(&self) {
        if self.written_end() > self.bytes() {
            self.spoil();
        }
        self.txn_index.write().close();
        let mut index = self.index.write();
        index.seal();
        self.mark_written();
        if let Err(error) = index.persist() {
            tracing::debug!("index of a closed segment, tried again with its sync: {error}");
        }
    }

    /// Removes the files. Readers that still have the segment keep its bytes.
    pub fn remove(&self) -> io::Result<()> {
        if self.is_on_disk() {
            // Gone already: nobody can want to read it.
            let _ = self.pin();
        }
        self.removed.store(true, Ordering::SeqCst);
        remove_files(
            &self.path,
            &["log", "index", "timeindex", "txnindex", "snapshot", "tmp"],
        )
    }
}

/// Removes those of a segment's files that are there; `path` is that of its log file.
pub fn remove_files(path: &Path, suffixes: &[&str]) -> io::Result<()> {
    for suffix in suffixes {
        match std::fs::remove_file(path.with_extension(suffix)) {
            Err(e) if e.kind() != io::ErrorKind::NotFound => return Err(e),
            _ => {}
        }
    }
    Ok(())
}

/// Does `change`, which brings no newer records: where they have no timestamps, they are as old as
/// the last modification of their file, also after a restart.
fn keeping_age<T>(file: &File, change: impl FnOnce() -> io::Result<T>) -> io::Result<T> {
    let modified = file.metadata()?.modified()?;
    let changed = change()?;
    file.set_modified(modified)?;
    Ok(changed)
}

pub fn now_ms() -> i64 {
    ms_of(SystemTime::now())
}

fn ms_of(time: SystemTime) -> i64 {
    time.duration_since(UNIX_EPOCH)
        .map_or(0, |d| d.as_millis() as i64)
}

//! Starts writeback of dirty pages early.
//!
//! By default the kernel keeps dirty pages in memory until a sync, or for 30 seconds. It then
//! writes them all at once, and every journal on the same disk waits for all of them.

use super::write::page_start;
use crate::deferred_delete::SharedFile;
use std::ffi::{c_int, c_uint};
use std::fs::File;
use std::ops::Range;
use std::os::fd::AsRawFd;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::mpsc::{SyncSender, sync_channel};
use std::sync::{Arc, LazyLock, Weak};

/// Bytes per writeback request. Files that grow less than this between checkpoints are left to the
/// checkpoint ([`super::batch_flush`]).
const BYTES: u64 = 1024 * 1024;
const SYNC_FILE_RANGE_WRITE: c_uint = 2;

unsafe extern "C" {
    /// Linux: starts writeback of the dirty pages in a file range, and blocks only for space in the
    /// disk queue. It reads no memory of this process, and the pages stay dirty if it fails.
    safe fn sync_file_range(file: c_int, offset: i64, bytes: i64, flags: c_uint) -> c_int;
}

/// Phase of the next file. Without phases, files that grow at the same rate would all be due at
/// once.
static NEXT_PHASE: AtomicU64 = AtomicU64::new(0);
/// Chosen so that its multiples are spread evenly modulo `BYTES`.
const PHASE_STEP: u64 = 648_064;

/// Maximum number of queued ranges. Further ranges are left to checkpoints.
const PARTS_MAX: usize = 4096;

/// A range of a file. The weak reference does not keep the file open.
type Part = (Weak<SharedFile>, Range<u64>);

/// Queue of the writeback thread. Writeback can block on a busy disk, and writer threads also serve
/// other partitions.
static PARTS: LazyLock<SyncSender<Part>> = LazyLock::new(|| {
    let (parts, waiting) = sync_channel::<Part>(PARTS_MAX);
    let thread = std::thread::Builder::new().name("write-back".to_owned());
    // If the thread cannot be spawned, everything is left to checkpoints.
    let _ = thread.spawn(move || {
        for (file, part) in waiting {
            if let Some(file) = file.upgrade() {
                start_write_back(&file, part);
            }
        }
    });
    parts
});

/// Starts writeback of a range of a file. May block.
pub fn start_write_back(file: &File, part: Range<u64>) {
    // The kernel interprets a length of 0 as the rest of the file.
    if !part.is_empty() {
        let (from, bytes) = (part.start as i64, (part.end - part.start) as i64);
        sync_file_range(file.as_raw_fd(), from, bytes, SYNC_FILE_RANGE_WRITE);
    }
}

/// Queues writeback of a range of a file without blocking.
pub fn queue_write_back(file: &Arc<SharedFile>, part: Range<u64>) {
    let _ = PARTS.try_send((Arc::downgrade(file), part));
}

/// Tracks how far writeback of a growing file has been started. The data is not durable until a
/// sync.
pub struct WriteBack {
    phase: u64,
    sent: AtomicU64,
    /// Bytes accumulated towards the next request. Speculative writes do not count, because they
    /// are synced.
    pending_bytes: AtomicU64,
}

impl Default for WriteBack {
    fn default() -> WriteBack {
        let phase = NEXT_PHASE.fetch_add(PHASE_STEP, Ordering::Relaxed) % BYTES / 2;
        WriteBack {
            phase,
            sent: AtomicU64::new(0),
            pending_bytes: AtomicU64::new(phase),
        }
    }
}

impl WriteBack {
    /// Records that `bytes` were appended, up to `end`. Returns the range that is due for
    /// writeback, if any.
    pub fn written(&self, bytes: u64, end: u64) -> Option<Range<u64>> {
        if self.pending_bytes.fetch_add(bytes, Ordering::Relaxed) + bytes < BYTES {
            return None;
        }
        self.pending_bytes.store(0, Ordering::Relaxed);
        // Skip the last page, which is about to be written again.
        let whole = page_start(end);
        let sent = self.sent.swap(whole, Ordering::Relaxed);
        (sent < whole).then_some(sent..whole)
    }

    /// The part of `part` whose writeback has not been started.
    pub fn unsent(&self, part: Range<u64>) -> Range<u64> {
        let sent = self.sent.load(Ordering::Relaxed);
        sent.clamp(part.start, part.end)..part.end
    }

    /// Records that the file is synced up to `end`.
    pub fn synced(&self, end: u64) {
        self.sent.store(end, Ordering::Relaxed);
        self.pending_bytes.store(self.phase, Ordering::Relaxed);
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::test_disk::cached;
    use std::os::unix::fs::FileExt;
    use std::time::{Duration, Instant};

    const PAGE_BYTES: u64 = 4096;

    /// Number of dirty pages of the file.
    fn dirty(file: &File) -> Option<u64> {
        cached(file, 0..0).map(|pages| pages.dirty)
    }

    #[test]
    fn full_pages_are_written_back_before_a_sync() {
        let Some(dir) = crate::test_disk::on_disk() else {
            return;
        };
        let file = File::create(dir.path().join("file")).expect("a file");
        let file = Arc::new(SharedFile::from(file));
        let write_back = WriteBack::default();
        let mut end = 0;
        while end < 4 * BYTES {
            file.write_all_at(&[7; 10_001], end).expect("written");
            end += 10_001;
            if let Some(part) = write_back.written(10_001, end) {
                queue_write_back(&file, part);
            }
        }
        let Some(mut left) = dirty(&file) else {
            return;
        };
        // By default the kernel itself writes the pages back after 30 s.
        let limit = Instant::now() + Duration::from_secs(15);
        while left > BYTES / PAGE_BYTES && Instant::now() < limit {
            std::thread::sleep(Duration::from_millis(1));
            left = dirty(&file).unwrap_or(left);
        }
        assert!(left <= BYTES / PAGE_BYTES, "{left} pages are still dirty");
    }
}

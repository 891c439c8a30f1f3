//! Has written pages leave for the disk soon.
//!
//! Left to itself the system keeps them in memory until a sync asks for them, or for half a minute.
//! Then they go all at once, and who waits for the disk meanwhile, as every journal on it does,
//! waits for all of them.

use super::write::page_of;
use crate::blocks::SharedFile;
use std::ffi::{c_int, c_uint};
use std::fs::File;
use std::ops::Range;
use std::os::fd::AsRawFd;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::mpsc::{SyncSender, sync_channel};
use std::sync::{Arc, LazyLock, Weak};

/// So much is sent at a time. Where there are so many files that a checkpoint finds less in each,
/// it is left to that ([`super::together`]).
const BYTES: u64 = 1024 * 1024;
const SYNC_FILE_RANGE_WRITE: c_uint = 2;

unsafe extern "C" {
    /// Of Linux: sends what is dirty in a range of a file, and waits for room in the disk's queue
    /// at most. It reads no memory of ours, and where it fails the pages stay dirty.
    safe fn sync_file_range(file: c_int, offset: i64, bytes: i64, flags: c_uint) -> c_int;
}

/// Of the next file. Those that grow alike would all have a part due at once.
static NEXT_PHASE: AtomicU64 = AtomicU64::new(0);
/// No few of its multiples are close to each other, in a circle of `BYTES`.
const PHASE_STEP: u64 = 648_064;

/// Parts that wait to be sent. More are left to checkpoints.
const PARTS_MAX: usize = 4096;

/// Of a file that it does not keep open.
type Part = (Weak<SharedFile>, Range<u64>);

/// To the thread that sends: a busy disk lets it wait, and those who write serve other partitions, too.
static PARTS: LazyLock<SyncSender<Part>> = LazyLock::new(|| {
    let (parts, waiting) = sync_channel::<Part>(PARTS_MAX);
    let thread = std::thread::Builder::new().name("write-back".to_owned());
    // Without a thread all is left to checkpoints.
    let _ = thread.spawn(move || {
        for (file, part) in waiting {
            if let Some(file) = file.upgrade() {
                send(&file, part);
            }
        }
    });
    parts
});

/// Sends a part of a file to the disk, for a thread that may wait.
pub fn send(file: &File, part: Range<u64>) {
    // To the system, no bytes would mean all.
    if !part.is_empty() {
        let (from, bytes) = (part.start as i64, (part.end - part.start) as i64);
        sync_file_range(file.as_raw_fd(), from, bytes, SYNC_FILE_RANGE_WRITE);
    }
}

/// The same for one that must not.
pub fn send_soon(file: &Arc<SharedFile>, part: Range<u64>) {
    let _ = PARTS.try_send((Arc::downgrade(file), part));
}

/// How far pages of a file that grows have been sent to the disk. None of it is durable before a
/// sync.
pub struct WriteBack {
    phase: u64,
    sent: AtomicU64,
    /// Bytes that count towards the next part. What is written ahead does not: it is synced.
    gathered: AtomicU64,
}

impl Default for WriteBack {
    fn default() -> WriteBack {
        let phase = NEXT_PHASE.fetch_add(PHASE_STEP, Ordering::Relaxed) % BYTES / 2;
        WriteBack {
            phase,
            sent: AtomicU64::new(0),
            gathered: AtomicU64::new(phase),
        }
    }
}

impl WriteBack {
    /// Says that the file has got `bytes` more, and is written up to `end`; what is to be sent.
    pub fn written(&self, bytes: u64, end: u64) -> Option<Range<u64>> {
        if self.gathered.fetch_add(bytes, Ordering::Relaxed) + bytes < BYTES {
            return None;
        }
        self.gathered.store(0, Ordering::Relaxed);
        // The last page is about to be written to again.
        let whole = page_of(end);
        let sent = self.sent.swap(whole, Ordering::Relaxed);
        (sent < whole).then_some(sent..whole)
    }

    /// What of `part` has not been sent.
    pub fn unsent(&self, part: Range<u64>) -> Range<u64> {
        let sent = self.sent.load(Ordering::Relaxed);
        sent.clamp(part.start, part.end)..part.end
    }

    /// Says that the file is synced up to `end`.
    pub fn synced(&self, end: u64) {
        self.sent.store(end, Ordering::Relaxed);
        self.gathered.store(self.phase, Ordering::Relaxed);
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::test_disk::cached;
    use std::os::unix::fs::FileExt;
    use std::time::{Duration, Instant};

    const PAGE_BYTES: u64 = 4096;

    /// Pages of the file that have yet to be sent to the disk.
    fn dirty(file: &File) -> Option<u64> {
        cached(file, 0..0).map(|pages| pages.dirty)
    }

    #[test]
    fn whole_pages_leave_for_the_disk_before_a_sync() {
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
                send_soon(&file, part);
            }
        }
        let Some(mut left) = dirty(&file) else {
            return;
        };
        let limit = Instant::now() + Duration::from_secs(3);
        while left > BYTES / PAGE_BYTES && Instant::now() < limit {
            std::thread::sleep(Duration::from_millis(1));
            left = dirty(&file).unwrap_or(left);
        }
        assert!(left <= BYTES / PAGE_BYTES, "{left} pages are still there");
    }
}

//! Writes dirty pages back early, in steps that the volume admits.
//!
//! By default the kernel keeps dirty pages in memory until a sync, or for 30 seconds. It then
//! writes them all at once, and every journal on the same disk waits for all of them.

use super::write::page_start;
use crate::deferred_delete::SharedFile;
use crate::platform::{start_write_back, wait_for_write_back};
use crate::volume::{Priority, StepSize, Volume};
use std::fs::File;
use std::ops::Range;
use std::sync::atomic::{AtomicBool, AtomicU8, AtomicU64, Ordering};
use std::sync::mpsc::{SyncSender, sync_channel};
use std::sync::{Arc, LazyLock, Weak};
use std::time::Instant;

/// A file's write-back is due after one step, or after this many bytes on a fast volume. Files that
/// grow less between checkpoints are left to the checkpoint ([`super::batch_flush`]).
const DUE_BYTES_MAX: u64 = 1024 * 1024;
/// The first write-back of a file comes earlier, but not before this many bytes.
const FIRST_BYTES_MIN: u64 = 64 * 1024;
/// Maximum number of queued ranges. Further ranges are left to checkpoints.
const PARTS_MAX: usize = 4096;
/// Maximum number of files in one step.
const STEP_FILES_MAX: u64 = 64;

/// A range of a file with dirty pages. Speculative writes in it are clean, because they are synced.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct DirtyRange {
    range: Range<u64>,
    /// About this many of its bytes are dirty.
    bytes: u64,
}

impl DirtyRange {
    fn new(range: Range<u64>, bytes: u64) -> DirtyRange {
        let bytes = bytes.min(range.end - range.start);
        DirtyRange { range, bytes }
    }

    /// Splits off the first step, on the assumption that the dirty bytes are at the end.
    fn take_step(&mut self, step_bytes: u64) -> DirtyRange {
        // A short rest is not worth an operation of its own.
        let rest = self.bytes.saturating_sub(step_bytes);
        let end = match rest < step_bytes / 2 {
            true => self.range.end,
            false => page_start(self.range.end - rest),
        };
        let rest = DirtyRange::new(end..self.range.end, self.bytes);
        let step = DirtyRange::new(self.range.start..end, self.bytes - rest.bytes);
        *self = rest;
        step
    }
}

/// A range of a file. The weak reference does not keep the file open.
struct QueuedPart {
    volume: &'static Volume,
    file: Weak<SharedFile>,
    dirty: DirtyRange,
    queued: Instant,
}

/// Queue of the writeback thread. Writeback waits for the disk, and writer threads also serve other
/// partitions.
static PARTS: LazyLock<SyncSender<QueuedPart>> = LazyLock::new(|| {
    let (parts, waiting) = sync_channel::<QueuedPart>(PARTS_MAX);
    // If the thread cannot be spawned, everything is left to checkpoints.
    let _ = crate::threads::spawn("write-back", move || {
        while let Ok(first) = waiting.recv() {
            let mut step = WriteBackStep::new(first.volume.step_bytes());
            let (volume, queued) = (first.volume, first.queued);
            for part in std::iter::once(first).chain(waiting.try_iter()) {
                if let Some(file) = part.file.upgrade() {
                    step.add(file, part.dirty);
                }
                if step.is_full() {
                    break;
                }
            }
            volume.track_write_back(queued, || step.run(volume, Priority::WriteBack));
        }
    });
    parts
});

/// Queues writeback of a range of a file without blocking.
pub fn queue_write_back(volume: &'static Volume, file: &Arc<SharedFile>, dirty: DirtyRange) {
    let file = Arc::downgrade(file);
    let _ = PARTS.try_send(QueuedPart {
        volume,
        file,
        dirty,
        queued: Instant::now(),
    });
}

/// Ranges of files that are written back together.
pub struct WriteBackStep {
    step_bytes: u64,
    size: StepSize,
    parts: Vec<(Arc<SharedFile>, DirtyRange)>,
}

impl WriteBackStep {
    pub fn new(step_bytes: u64) -> WriteBackStep {
        WriteBackStep {
            step_bytes,
            size: StepSize::default(),
            parts: Vec::new(),
        }
    }

    pub fn add(&mut self, file: Arc<SharedFile>, dirty: DirtyRange) {
        if dirty.bytes > 0 {
            self.size.bytes += dirty.bytes;
            self.size.files += 1;
            self.parts.push((file, dirty));
        }
    }

    /// Whether another range would make the step too long for a journal write to wait behind it.
    pub fn is_full(&self) -> bool {
        let average = self.size.cost() / self.size.files.max(1);
        self.size.cost() + average > self.step_bytes || self.size.files >= STEP_FILES_MAX
    }

    /// Writes the ranges back, and blocks until that is done. Ranges that are much longer than a
    /// step take several.
    pub fn run(self, volume: &Volume, priority: Priority) {
        if self.size.bytes > 2 * self.step_bytes {
            for (file, dirty) in self.parts {
                write_back_in_steps(volume, priority, &file, dirty);
            }
        } else if !self.parts.is_empty() {
            volume.step(priority, self.size, || {
                for (file, dirty) in &self.parts {
                    start_write_back(file, dirty.range.clone());
                }
                for (file, dirty) in &self.parts {
                    wait_for_write_back(file, dirty.range.clone());
                }
            });
        }
    }
}

/// Writes a range back that a compaction or a copy has written. Blocks until that is done if
/// producers use the volume, which slows the caller down to what they leave. On a slow volume it
/// always blocks, because the next producer would find a long queue.
pub fn write_back_in_background(volume: &Volume, file: &File, dirty: DirtyRange) {
    match volume.is_slow() || volume.is_contended(Priority::Background) {
        true => write_back_in_steps(volume, Priority::Background, file, dirty),
        false => start_write_back(file, dirty.range),
    }
}

fn write_back_in_steps(volume: &Volume, priority: Priority, file: &File, mut dirty: DirtyRange) {
    while dirty.bytes > 0 {
        let DirtyRange { range, bytes } = dirty.take_step(volume.step_bytes());
        volume.step(priority, StepSize::of_one_file(bytes), || {
            start_write_back(file, range.clone());
            wait_for_write_back(file, range);
        });
    }
}

/// Tracks how far writeback of a growing file has been requested. The data is not durable until a
/// sync.
pub struct WriteBack {
    /// How much earlier the first request after a sync is due, in 256ths. Files that grow at the
    /// same rate would otherwise all be due at once.
    phase: u8,
    is_first: AtomicBool,
    sent: AtomicU64,
    /// Bytes accumulated towards the next request. Speculative writes do not count, because they
    /// are synced.
    pending_bytes: AtomicU64,
}

impl Default for WriteBack {
    fn default() -> WriteBack {
        /// Chosen so that its multiples are spread evenly modulo 256.
        const PHASE_STEP: u8 = 159;
        static NEXT_PHASE: AtomicU8 = AtomicU8::new(0);
        WriteBack {
            phase: NEXT_PHASE.fetch_add(PHASE_STEP, Ordering::Relaxed),
            is_first: AtomicBool::new(true),
            sent: AtomicU64::new(0),
            pending_bytes: AtomicU64::new(0),
        }
    }
}

impl WriteBack {
    /// Records that `bytes` were appended, up to `end`. Returns the range that is due for
    /// writeback, if any.
    pub fn written(&self, volume: &Volume, bytes: u64, end: u64) -> Option<DirtyRange> {
        let mut due_bytes = volume.step_bytes().min(DUE_BYTES_MAX);
        if self.is_first.load(Ordering::Relaxed) {
            // On a fast volume, a small file is cheaper to leave to the checkpoint.
            let first_min = if volume.is_slow() {
                FIRST_BYTES_MIN
            } else {
                due_bytes / 2
            };
            due_bytes -= due_bytes.saturating_sub(first_min) * u64::from(self.phase) / 256;
        }
        let pending = self.pending_bytes.fetch_add(bytes, Ordering::Relaxed) + bytes;
        if pending < due_bytes {
            return None;
        }
        self.pending_bytes.store(0, Ordering::Relaxed);
        self.is_first.store(false, Ordering::Relaxed);
        // Skip the last page, which is about to be written again.
        let whole = page_start(end);
        let sent = self.sent.swap(whole, Ordering::Relaxed);
        (sent < whole).then(|| DirtyRange::new(sent..whole, pending))
    }

    /// The part of `part` whose writeback has not been requested.
    pub fn unsent(&self, part: Range<u64>) -> DirtyRange {
        let sent = self.sent.load(Ordering::Relaxed);
        let pending = self.pending_bytes.load(Ordering::Relaxed);
        DirtyRange::new(sent.clamp(part.start, part.end)..part.end, pending)
    }

    /// Records that the file is synced up to `end`.
    pub fn synced(&self, end: u64) {
        self.sent.store(end, Ordering::Relaxed);
        self.is_first.store(true, Ordering::Relaxed);
        self.pending_bytes.store(0, Ordering::Relaxed);
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::test_disk::cached;
    use std::os::unix::fs::FileExt;
    use std::time::Duration;

    const PAGE_BYTES: u64 = 4096;
    const BYTES: u64 = DUE_BYTES_MAX;

    /// Number of dirty pages of the file.
    fn dirty(file: &File) -> Option<u64> {
        cached(file, 0..0).map(|pages| pages.dirty)
    }

    proptest::proptest! {
        #[test]
        fn steps_cover_a_range_and_are_charged_for_its_dirty_bytes(
            start in 0..1_u64 << 30,
            clean in 0..1_u64 << 30,
            bytes in 1..1_u64 << 24,
            step_bytes in 1_u64 << 17..1 << 22,
        ) {
            let end = start + clean + bytes;
            let mut rest = DirtyRange::new(start..end, bytes);
            let (mut covered, mut charged) = (start, 0);
            while rest.bytes > 0 {
                let step = rest.take_step(step_bytes);
                assert_eq!(step.range.start, covered);
                assert!((1..=step_bytes * 3 / 2).contains(&step.bytes));
                (covered, charged) = (step.range.end, charged + step.bytes);
            }
            assert_eq!((covered, charged), (end, bytes));
        }
    }

    #[test]
    fn full_pages_are_written_back_before_a_sync() {
        let Some(dir) = crate::test_disk::on_disk() else {
            return;
        };
        let file = File::create(dir.path().join("file")).expect("a file");
        let file = Arc::new(SharedFile::from(file));
        let write_back = WriteBack::default();
        let volume = Volume::of(dir.path()).expect("a volume");
        let mut end = 0;
        while end < 4 * BYTES {
            file.write_all_at(&[7; 10_001], end).expect("written");
            end += 10_001;
            if let Some(part) = write_back.written(volume, 10_001, end) {
                queue_write_back(volume, &file, part);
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

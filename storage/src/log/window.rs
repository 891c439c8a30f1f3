//! Memory-mapped windows from which the kernel sends a segment's batches.
//!
//! Windows are small, so that a broker's memory does not grow with the amount that consumers read.

use super::slice::Mapped;
use crate::deferred_delete::SharedFile;
use crate::platform;
use bytes::Bytes;
use memmap2::{Mmap, MmapOptions};
use parking_lot::RwLock;
use std::io;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

/// Size of a window. Windows start at multiples of half this size, so any read of up to half a
/// window fits in one.
const WINDOW_BYTES: u64 = 4 * 1024 * 1024;
/// Window alignment: a multiple of the page size on any machine.
const PAGE_BYTES: u64 = 64 * 1024;

#[derive(Clone)]
struct Mapping {
    bytes: Arc<Mmap>,
    /// Keeps the file's blocks allocated while it is mapped.
    _file: Arc<SharedFile>,
}

impl AsRef<[u8]> for Mapping {
    fn as_ref(&self) -> &[u8] {
        &self.bytes
    }
}

/// Mapped bytes of a segment.
#[derive(Clone)]
pub struct View {
    /// File position at which the view starts.
    base: u64,
    bytes: Bytes,
    mapping: Mapping,
    file: Arc<SharedFile>,
}

impl View {
    /// Position in the file at which the view ends.
    pub fn end(&self) -> u64 {
        self.base + self.bytes.len() as u64
    }

    /// Bytes `[from, to)` of the file. The range must lie within the view.
    pub fn part(&self, from: u64, to: u64) -> Mapped {
        let range = (from - self.base) as usize..(to - self.base) as usize;
        Mapped::new(self.bytes.slice(range), self.file.clone(), from)
    }

    /// Reads `[from, to)` of the file from disk in a few large requests and maps the pages
    /// immediately. The range must lie within the view.
    pub fn populate(&self, from: u64, to: u64) {
        let begin = from - from % PAGE_BYTES;
        if begin == to {
            return;
        }
        // If the kernel supports neither call, the pages are faulted in one at a time.
        platform::read_ahead(&self.file, begin, to - begin);
        let (at, length) = ((begin - self.base) as usize, (to - begin) as usize);
        platform::populate(&self.mapping.bytes, at, length);
    }

    fn covers(&self, from: u64, to: u64) -> bool {
        from >= self.base && to <= self.end()
    }
}

/// The windows of a file. The last one is cached for the next reader.
#[derive(Default)]
pub struct Windows {
    last: RwLock<Option<View>>,
    /// Whether a read occurred since the last idle check.
    used: AtomicBool,
}

impl Windows {
    /// The cached window, if it covers `[from, to)`.
    pub fn cached(&self, from: u64, to: u64) -> Option<View> {
        self.used.store(true, Ordering::Relaxed);
        let last = self.last.read();
        last.as_ref().filter(|view| view.covers(from, to)).cloned()
    }

    /// Maps a window that covers `[from, to)` of `file`. Readers must stay below the published
    /// length. No batch ends beyond `capacity`.
    pub fn map(
        &self,
        file: Arc<SharedFile>,
        from: u64,
        to: u64,
        capacity: u64,
    ) -> io::Result<View> {
        let mut base = from - from % (WINDOW_BYTES / 2);
        let mut end = (base + WINDOW_BYTES).min(capacity);
        if end < to {
            base = from - from % PAGE_BYTES;
            end = to;
        }
        // SAFETY: the mapping is read-only, and only the kernel accesses it, so neither a repair nor a
        // page that cannot be read affects this process.
        let map = unsafe {
            MmapOptions::new()
                .offset(base)
                .len((end - base) as usize)
                .map(&**file)?
        };
        let mapping = Mapping {
            bytes: Arc::new(map),
            _file: file.clone(),
        };
        let view = View {
            base,
            bytes: Bytes::from_owner(mapping.clone()),
            mapping,
            file,
        };
        *self.last.write() = Some(view.clone());
        Ok(view)
    }

    /// Unmaps the window if it was not used since the last call. Returns false if it was used.
    pub fn release_idle(&self) -> bool {
        let is_idle = !self.used.swap(false, Ordering::Relaxed);
        if is_idle {
            self.unmap();
        }
        is_idle
    }

    /// Drops the cached window. Readers keep the views that they have.
    pub fn unmap(&self) {
        if self.last.read().is_some() {
            *self.last.write() = None;
        }
    }
}

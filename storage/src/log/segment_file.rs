//! The descriptor and the mapping of a segment's file, which are opened on demand.
//!
//! A process keeps them only for the closed segments that it has opened most recently, so that open
//! files and mappings do not grow with the number of segments.

use super::window::Windows;
use crate::deferred_delete::SharedFile;
use parking_lot::Mutex;
use rustix::process::{Resource, getrlimit};
use std::collections::VecDeque;
use std::fs::File;
use std::io;
use std::os::fd::AsRawFd as _;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Weak};

/// The most closed segments that stay open for readers, and their largest share of the file limit.
pub const OPEN_SEGMENTS_MAX: usize = 256;
const FILE_LIMIT_DIVISOR: u64 = 8;

/// The closed segments that were opened or closed most recently, oldest first.
static RECENT: Mutex<VecDeque<Weak<SegmentFile>>> = Mutex::new(VecDeque::new());

#[derive(Default)]
struct Descriptor {
    open: Option<Arc<SharedFile>>,
    /// A reader may still use the descriptor after it was closed here. It is then reused, because
    /// dropping a second descriptor of a deleted file would free the blocks under that reader.
    shared: Weak<SharedFile>,
    /// The path no longer refers to this file, so the descriptor must stay open.
    is_pinned: bool,
}

#[derive(Default)]
pub struct SegmentFile {
    descriptor: Mutex<Descriptor>,
    /// Held while the file is opened, which may wait for the disk. Lock it before `descriptor`.
    opening: Mutex<()>,
    pub windows: Windows,
    /// Whether bytes or index entries were written since the last sync.
    pub dirty: AtomicBool,
    /// Held during a sync.
    pub syncing: Mutex<()>,
    /// The segment gets no more batches.
    is_closed: AtomicBool,
    /// The segment is closed and its batches are durable. Only its indexes can need a sync.
    is_durable: AtomicBool,
    /// The file is in [`RECENT`].
    is_listed: AtomicBool,
}

impl SegmentFile {
    /// The file of a segment that is found at startup.
    pub fn existing(is_closed: bool) -> SegmentFile {
        SegmentFile {
            is_closed: AtomicBool::new(is_closed),
            is_durable: AtomicBool::new(is_closed),
            ..SegmentFile::default()
        }
    }

    /// Whether any written data is not known to be durable. Also true while another thread syncs.
    pub fn needs_sync(&self) -> bool {
        self.dirty.load(Ordering::Acquire) || self.syncing.try_lock().is_none()
    }

    /// The descriptor, unless it would have to be opened.
    pub fn if_open(&self) -> Option<Arc<SharedFile>> {
        self.descriptor.lock().open.clone()
    }

    /// The descriptor, for which `open` is called if necessary. With `pin`, it is never closed again.
    pub fn get(
        self: &Arc<Self>,
        pin: bool,
        open: impl FnOnce() -> io::Result<File>,
    ) -> io::Result<Arc<SharedFile>> {
        let opening = self.opening.lock();
        let shared = self.descriptor.lock().shared.upgrade();
        let file = match shared {
            Some(file) => file,
            None => Arc::new(SharedFile::from(open()?)),
        };
        let mut descriptor = self.descriptor.lock();
        if descriptor.open.is_none() {
            descriptor.shared = Arc::downgrade(&file);
            descriptor.open = Some(file.clone());
        }
        descriptor.is_pinned |= pin;
        drop((descriptor, opening));
        if self.is_closed.load(Ordering::Acquire) {
            self.list();
        }
        Ok(file)
    }

    pub fn is_closed(&self) -> bool {
        self.is_closed.load(Ordering::Acquire)
    }

    /// Records that the segment gets no more batches.
    pub fn mark_closed(self: &Arc<Self>) {
        self.is_closed.store(true, Ordering::Release);
        self.list();
    }

    /// Runs `sync`, which makes the batches of a closed segment durable without its indexes.
    pub fn sync_closed<E>(&self, sync: impl FnOnce() -> Result<(), E>) -> Result<(), E> {
        let _syncing = self.syncing.lock();
        if self.is_closed.load(Ordering::Acquire) && !self.is_durable.load(Ordering::Acquire) {
            sync()?;
            self.is_durable.store(true, Ordering::Release);
        }
        Ok(())
    }

    /// Whether half of the file limit was in use when the descriptor was opened. A new file gets the
    /// lowest free descriptor.
    pub fn were_descriptors_scarce(&self) -> bool {
        let limit = getrlimit(Resource::Nofile).current.unwrap_or(u64::MAX);
        (self.if_open()).is_some_and(|file| u64::from(file.as_raw_fd().unsigned_abs()) >= limit / 2)
    }

    /// Closes the descriptor if the file is synced. A descriptor that is opened later might not
    /// report a failed write.
    pub fn close(&self) {
        let mut descriptor = self.descriptor.lock();
        let is_durable = self.is_durable.load(Ordering::Acquire);
        if !descriptor.is_pinned && (is_durable || !self.needs_sync()) {
            descriptor.open = None;
        }
    }

    /// Unmaps the window if it was not used since the last call. A closed segment also closes its
    /// descriptor then.
    pub fn release_idle(&self) {
        if self.windows.release_idle() && self.is_closed.load(Ordering::Acquire) {
            self.close();
        }
    }

    /// Adds this file to the recent ones, and releases the oldest if there are too many.
    fn list(self: &Arc<Self>) {
        if self.is_listed.swap(true, Ordering::AcqRel) {
            return;
        }
        let share = getrlimit(Resource::Nofile).current.unwrap_or(u64::MAX) / FILE_LIMIT_DIVISOR;
        let limit = share.clamp(1, OPEN_SEGMENTS_MAX as u64) as usize;
        let oldest: Vec<_> = {
            let mut recent = RECENT.lock();
            recent.push_back(Arc::downgrade(self));
            let excess = recent.len().saturating_sub(limit);
            recent.drain(..excess).collect()
        };
        for file in oldest.iter().filter_map(Weak::upgrade) {
            file.is_listed.store(false, Ordering::Release);
            file.windows.unmap();
            file.close();
        }
    }
}

//! The lock of a log's single writer, which readers can pass while the writer waits for the disk.

use super::Writer;
use parking_lot::{Mutex, MutexGuard};
use std::ops::{Deref, DerefMut};

pub(super) struct WriterLock {
    /// Held for a whole change, including its disk operations.
    exclusive: Mutex<()>,
    /// Never held during a disk operation.
    state: Mutex<Writer>,
}

/// Excludes other changes of the log.
pub(super) struct WriterGuard<'a> {
    state: MutexGuard<'a, Writer>,
    _exclusive: MutexGuard<'a, ()>,
}

impl WriterLock {
    pub fn new(writer: Writer) -> WriterLock {
        WriterLock {
            exclusive: Mutex::new(()),
            state: Mutex::new(writer),
        }
    }

    /// Waits for the change in progress, and thus for the disk.
    pub fn lock(&self) -> WriterGuard<'_> {
        WriterGuard {
            _exclusive: self.exclusive.lock(),
            state: self.state.lock(),
        }
    }

    /// Returns `None` while a change is in progress.
    pub fn try_lock(&self) -> Option<WriterGuard<'_>> {
        Some(WriterGuard {
            _exclusive: self.exclusive.try_lock()?,
            state: self.state.lock(),
        })
    }

    /// Never waits for the disk. During an append, the producers' state already includes the
    /// committed batches that are being written.
    pub fn read(&self) -> impl Deref<Target = Writer> {
        self.state.lock()
    }
}

impl WriterGuard<'_> {
    /// Admits readers during `work`, which may wait for the disk.
    pub fn on_disk<T>(&mut self, work: impl FnOnce() -> T) -> T {
        MutexGuard::unlocked(&mut self.state, work)
    }
}

impl Deref for WriterGuard<'_> {
    type Target = Writer;

    fn deref(&self) -> &Writer {
        &self.state
    }
}

impl DerefMut for WriterGuard<'_> {
    fn deref_mut(&mut self) -> &mut Writer {
        &mut self.state
    }
}

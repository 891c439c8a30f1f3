//! Guards file creation in a log's directory against the deletion of the log.

use crate::error::StorageError;
use parking_lot::{RwLock, RwLockReadGuard};
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicBool, Ordering};

/// Prevents files from being created in a directory during or after its removal, when it may belong
/// to a new partition of the same name.
pub struct DirGuard {
    dir: PathBuf,
    deleted: AtomicBool,
    /// Read-locked by threads that create files.
    in_use: RwLock<()>,
}

impl DirGuard {
    pub fn new(dir: &Path) -> DirGuard {
        DirGuard {
            dir: dir.to_owned(),
            deleted: AtomicBool::new(false),
            in_use: RwLock::new(()),
        }
    }

    /// Keeps the directory from being removed while the guard is held. Not reentrant.
    ///
    /// # Errors
    /// Returns [`StorageError::Closed`] if the log is deleted.
    pub fn hold(&self) -> Result<RwLockReadGuard<'_, ()>, StorageError> {
        let guard = self.in_use.read();
        self.check().map(|()| guard)
    }

    /// # Errors
    /// Returns [`StorageError::Closed`] if the log is deleted.
    pub fn check(&self) -> Result<(), StorageError> {
        if self.is_deleted() {
            return Err(StorageError::Closed {
                path: self.dir.clone(),
            });
        }
        Ok(())
    }

    pub fn is_deleted(&self) -> bool {
        self.deleted.load(Ordering::Acquire)
    }

    /// Forbids further file creation and waits until all guards are released.
    pub fn mark_deleted(&self) {
        self.deleted.store(true, Ordering::Release);
        drop(self.in_use.write());
    }
}

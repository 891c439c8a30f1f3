//! Guards file creation in a log's directory against the deletion of the log.

use crate::error::StorageError;
use parking_lot::{RwLock, RwLockReadGuard};
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicBool, Ordering};

/// Prevents files from being created in a directory during or after its removal, when it may belong
/// to a new partition of the same name.
pub struct Presence {
    dir: PathBuf,
    gone: AtomicBool,
    /// Read-locked by threads that create files.
    used: RwLock<()>,
}

impl Presence {
    pub fn new(dir: &Path) -> Presence {
        Presence {
            dir: dir.to_owned(),
            gone: AtomicBool::new(false),
            used: RwLock::new(()),
        }
    }

    /// Keeps the directory from being removed while the guard is held. Not reentrant.
    ///
    /// # Errors
    /// Returns [`StorageError::Closed`] if the log is deleted.
    pub fn hold(&self) -> Result<RwLockReadGuard<'_, ()>, StorageError> {
        let held = self.used.read();
        self.check().map(|()| held)
    }

    /// # Errors
    /// Returns [`StorageError::Closed`] if the log is deleted.
    pub fn check(&self) -> Result<(), StorageError> {
        if self.is_gone() {
            return Err(StorageError::Closed {
                path: self.dir.clone(),
            });
        }
        Ok(())
    }

    pub fn is_gone(&self) -> bool {
        self.gone.load(Ordering::Acquire)
    }

    /// Forbids further file creation and waits until all guards are released.
    pub fn end(&self) {
        self.gone.store(true, Ordering::Release);
        drop(self.used.write());
    }
}

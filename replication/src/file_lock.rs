//! The advisory locks that keep other processes out of a broker's directories.

use std::fs::{File, TryLockError};
use std::path::Path;

/// An exclusive lock on a file or a directory. It ends when it is dropped, or when the process
/// exits, also after a crash.
#[derive(Debug)]
pub struct FileLock(File);

impl FileLock {
    /// Locks `file` without waiting.
    ///
    /// # Errors
    /// Fails if the file is locked already, or if its file system has no locks.
    pub fn acquire(file: File) -> Result<FileLock, TryLockError> {
        file.try_lock()?;
        Ok(FileLock(file))
    }

    /// Whether `path` is locked. It does not create a missing file.
    pub fn is_held(path: &Path) -> bool {
        File::open(path).is_ok_and(|file| FileLock(file).0.try_lock_shared().is_err())
    }
}

impl Drop for FileLock {
    fn drop(&mut self) {
        // Closing the file is not enough: a child process that any thread is starting has a copy of
        // the descriptor until it executes its program, and that copy would keep the lock.
        let _ = self.0.unlock();
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_copy_of_the_descriptor_does_not_keep_a_dropped_lock() -> std::io::Result<()> {
        let dir = tempfile::tempdir()?;
        let file = File::open(dir.path())?;
        let _inherited = file.try_clone()?;
        let lock = FileLock::acquire(file)?;
        assert!(FileLock::is_held(dir.path()));
        let second = FileLock::acquire(File::open(dir.path())?);
        assert!(matches!(second, Err(TryLockError::WouldBlock)));

        drop(lock);
        assert!(!FileLock::is_held(dir.path()));
        FileLock::acquire(File::open(dir.path())?)?;
        Ok(())
    }
}

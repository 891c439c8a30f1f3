//! Storage errors.

use crate::batch::BatchError;
use crate::ids::Offset;
use std::io;
use std::path::{Path, PathBuf};

/// Errors of the storage layer.
#[derive(Debug, thiserror::Error)]
pub enum StorageError {
    #[error("{}: {source}", path.display())]
    Io { path: PathBuf, source: io::Error },
    /// The disk is full or has rejected a write, or the process has too many open files. Nothing
    /// visible was written, and the call may be retried.
    #[error("{}: {cause}", path.display())]
    DiskFull { path: PathBuf, cause: Shortage },
    /// `offset` is not within `[start, end)`.
    #[error("offset {offset} is outside of [{start}, {end})")]
    OffsetOutOfRange {
        offset: Offset,
        start: Offset,
        end: Offset,
    },
    /// The record at `offset` is in the log, but not on this replica's disk.
    #[error("offset {offset} is only in remote storage")]
    Remote { offset: Offset },
    /// The data is intact, but was written by a newer build.
    #[error(
        "{}: {what} is not known to this build: start the broker with the build that wrote it",
        path.display()
    )]
    Newer { path: PathBuf, what: String },
    /// The stored data is corrupt.
    #[error("{}: corrupt: {reason}", path.display())]
    Corrupt { path: PathBuf, reason: String },
    #[error(transparent)]
    Batch(#[from] BatchError),
    #[error("the partition log in {} is closed", path.display())]
    Closed { path: PathBuf },
}

/// Why a write must be repeated later.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub enum Shortage {
    #[error("no space left on the disk")]
    DiskSpace,
    #[error("too many open files")]
    OpenFiles,
    /// Unlike a failed sync, this leaves all earlier data as it was.
    #[error("a write has failed: {}", io::Error::from_raw_os_error(*.0))]
    WriteError(i32),
}

impl Shortage {
    /// `None` for an error with another cause.
    pub(crate) fn of(error: &io::Error) -> Option<Shortage> {
        /// `ENFILE` and `EMFILE`.
        const TOO_MANY_FILES: [Option<i32>; 2] = [Some(23), Some(24)];
        if error.kind() == io::ErrorKind::StorageFull {
            return Some(Shortage::DiskSpace);
        }
        let is_file_limit = TOO_MANY_FILES.contains(&error.raw_os_error());
        is_file_limit.then_some(Shortage::OpenFiles)
    }
}

/// Whether the error is a full disk or too many open files, so that a retry may succeed.
pub(crate) fn is_resource_shortage(error: &io::Error) -> bool {
    Shortage::of(error).is_some()
}

impl StorageError {
    /// Wraps an I/O error with its path. A resource shortage becomes [`StorageError::DiskFull`].
    pub fn from_io(path: &Path, source: io::Error) -> StorageError {
        if crate::bad_block::is_bad_block(&source) {
            return StorageError::corrupt(path, source.to_string());
        }
        let path = path.to_owned();
        match Shortage::of(&source) {
            Some(cause) => StorageError::DiskFull { path, cause },
            None => StorageError::Io { path, source },
        }
    }

    pub(crate) fn io(path: &Path, source: io::Error) -> StorageError {
        StorageError::from_io(path, source)
    }

    /// Wraps the error of a write, which must not be that of a sync.
    pub(crate) fn write(path: &Path, source: io::Error) -> StorageError {
        match (Shortage::of(&source), source.raw_os_error()) {
            // A missing file does not come back.
            (None, Some(code)) if source.kind() != io::ErrorKind::NotFound => {
                StorageError::DiskFull {
                    path: path.to_owned(),
                    cause: Shortage::WriteError(code),
                }
            }
            _ => StorageError::from_io(path, source),
        }
    }

    pub(crate) fn newer(path: &Path, what: impl Into<String>) -> StorageError {
        StorageError::Newer {
            path: path.to_owned(),
            what: what.into(),
        }
    }

    pub(crate) fn corrupt(path: &Path, reason: impl Into<String>) -> StorageError {
        StorageError::Corrupt {
            path: path.to_owned(),
            reason: reason.into(),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_full_disk_and_too_many_open_files_are_retriable() {
        for (code, expected) in [(28, true), (24, true), (23, true), (5, false)] {
            let error = io::Error::from_raw_os_error(code);
            assert_eq!(is_resource_shortage(&error), expected, "{error}");
        }
    }

    #[test]
    fn the_message_names_one_cause() {
        let message = |code| {
            StorageError::from_io(Path::new("d"), io::Error::from_raw_os_error(code)).to_string()
        };
        assert_eq!(message(28), "d: no space left on the disk");
        assert_eq!(message(24), "d: too many open files");
    }
}

//! Small auxiliary files in a partition directory.

use crate::error::StorageError;
use crate::ids::Offset;
use base64::Engine;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use parking_lot::Mutex;
use std::fs::File;
use std::io::{ErrorKind, Write};
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicBool, Ordering};

/// Replaces a file atomically: after a crash it holds either the old or the new bytes.
pub fn replace(path: &Path, bytes: &[u8]) -> Result<(), StorageError> {
    replace_after(path, bytes, sync_data)
}

/// Makes a file's bytes durable.
pub fn sync_data(file: &File) -> std::io::Result<()> {
    #[cfg(test)]
    crate::test_disk::before_sync()?;
    file.sync_data()
}

/// Replaces a file that the broker never reads. Readers see the old or the new bytes, but after a
/// power failure the file may hold neither.
pub fn replace_unsynced(path: &Path, bytes: &[u8]) -> Result<(), StorageError> {
    replace_after(path, bytes, |_| Ok(()))
}

fn replace_after(
    path: &Path,
    bytes: &[u8],
    written: impl Fn(&File) -> std::io::Result<()>,
) -> Result<(), StorageError> {
    let temporary = path.with_extension("tmp");
    let failed = |error| StorageError::write(path, error);
    let mut file = File::create(&temporary).map_err(failed)?;
    file.write_all(bytes).map_err(failed)?;
    written(&file).map_err(|e| StorageError::io(path, e))?;
    std::fs::rename(&temporary, path).map_err(failed)
}

/// Creates the directory of a partition. Returns false if it already existed.
pub fn create_dir(dir: &Path) -> Result<bool, StorageError> {
    let created = match std::fs::create_dir(dir) {
        Err(e) if e.kind() == ErrorKind::AlreadyExists => return Ok(false),
        Err(e) if e.kind() == ErrorKind::NotFound => std::fs::create_dir_all(dir),
        created => created,
    };
    created.map_err(|e| StorageError::io(dir, e)).map(|()| true)
}

const PARTITION_METADATA: &str = "partition.metadata";

/// Writes Kafka's `partition.metadata` for operators and external tools. The broker does not depend
/// on it, so it is not synced. Incorrect contents are rewritten.
pub fn write_partition_metadata(dir: &Path, topic_id: [u8; 16]) -> Result<(), StorageError> {
    let path = dir.join(PARTITION_METADATA);
    let text = format!("version: 0\ntopic_id: {}", URL_SAFE_NO_PAD.encode(topic_id));
    if std::fs::read(&path).is_ok_and(|existing| existing == text.as_bytes()) {
        return Ok(());
    }
    std::fs::write(&path, text).map_err(|e| StorageError::io(&path, e))
}

/// Whether the directory's `partition.metadata` is valid, and names another topic than `topic_id`.
pub fn names_other_topic(dir: &Path, topic_id: [u8; 16]) -> bool {
    let text = std::fs::read_to_string(dir.join(PARTITION_METADATA)).unwrap_or_default();
    let id = text
        .rsplit_once("topic_id: ")
        .map(|(_, id)| URL_SAFE_NO_PAD.decode(id));
    id.is_some_and(|id| id.is_ok_and(|id| id.len() == topic_id.len() && id != topic_id))
}

/// Corrects an existing `partition.metadata`, which may be torn or belong to an earlier topic.
pub fn correct_partition_metadata(dir: &Path, topic_id: [u8; 16]) -> Result<(), StorageError> {
    if dir.join(PARTITION_METADATA).exists() {
        write_partition_metadata(dir, topic_id)?;
    }
    Ok(())
}

/// An offset that is recorded as an empty file named after it. Such a file can be created on a full
/// disk, where only removing segments frees space.
#[derive(Debug, Clone, Copy)]
pub enum Mark {
    LogStart,
    LocalStart,
    /// The first offset of a copy that no checkpoint covers yet.
    Copy,
}

impl Mark {
    fn suffix(self) -> &'static str {
        match self {
            Mark::LogStart => "start",
            Mark::LocalStart => "local",
            Mark::Copy => "copy",
        }
    }
}

/// Durably records `offset`. Call it before removing the segments below, which the journal's
/// checkpoint may still reference.
pub fn mark(dir: &Path, mark: Mark, offset: Offset) -> Result<(), StorageError> {
    mark_unsynced(dir, mark, offset)?;
    sync_dir(dir)?;
    remove_marks(dir, mark, |older| older < offset)
}

/// Records `offset` without waiting for the disk.
pub fn mark_unsynced(dir: &Path, mark: Mark, offset: Offset) -> Result<(), StorageError> {
    let path = dir.join(super::segment::file_name(offset, mark.suffix()));
    match path.exists() {
        true => Ok(()),
        false => (File::create(&path).map(drop)).map_err(|e| StorageError::write(&path, e)),
    }
}

/// Moves a recorded offset back to `offset`.
pub fn lower_mark(dir: &Path, kind: Mark, offset: Offset) -> Result<(), StorageError> {
    mark(dir, kind, offset)?;
    remove_marks(dir, kind, |later| later > offset)?;
    sync_dir(dir)
}

/// The offset last recorded by [`mark`].
pub fn marked(dir: &Path, mark: Mark) -> Result<Option<Offset>, StorageError> {
    let marks = named_by_offset(dir, mark.suffix())?;
    Ok(marks.into_iter().map(|m| m.0).max())
}

/// Removes the marks that an earlier log left in the directory.
pub fn clear_marks(dir: &Path) -> Result<(), StorageError> {
    remove_marks(dir, Mark::LogStart, |_| true)?;
    remove_marks(dir, Mark::LocalStart, |_| true)
}

/// Removes the marks whose offsets `which` selects.
pub fn remove_marks(
    dir: &Path,
    mark: Mark,
    which: impl Fn(Offset) -> bool,
) -> Result<(), StorageError> {
    for (offset, path) in named_by_offset(dir, mark.suffix())? {
        if which(offset) {
            std::fs::remove_file(&path).map_err(|e| StorageError::write(&path, e))?;
        }
    }
    Ok(())
}

/// Lists the files in `dir` that are named `<offset>.<suffix>`, in any order.
pub fn named_by_offset(dir: &Path, suffix: &str) -> Result<Vec<(Offset, PathBuf)>, StorageError> {
    let mut found = Vec::new();
    for entry in std::fs::read_dir(dir).map_err(|e| StorageError::io(dir, e))? {
        let path = entry.map_err(|e| StorageError::io(dir, e))?.path();
        let stem = path.file_stem().and_then(|s| s.to_str());
        if path.extension().is_some_and(|e| e == suffix)
            && let Some(offset) = stem.and_then(|s| s.parse().ok())
        {
            found.push((offset, path));
        }
    }
    Ok(found)
}

/// Makes the creation and removal of directory entries durable.
pub fn sync_dir(dir: &Path) -> Result<(), StorageError> {
    #[cfg(test)]
    crate::test_disk::before_sync().map_err(|e| StorageError::io(dir, e))?;
    File::open(dir)
        .and_then(|d| d.sync_all())
        .map_err(|e| StorageError::io(dir, e))
}

/// Tracks whether a directory's entries have changed since it was last synced.
pub struct DirSync {
    dir: PathBuf,
    needed: AtomicBool,
    syncing: Mutex<()>,
}

impl DirSync {
    pub fn needed(dir: &Path) -> DirSync {
        DirSync {
            dir: dir.to_owned(),
            needed: AtomicBool::new(true),
            syncing: Mutex::new(()),
        }
    }

    pub fn mark_dirty(&self) {
        self.needed.store(true, Ordering::Release);
    }

    /// Makes all earlier changes durable, even if another thread is already syncing.
    pub fn sync(&self) -> Result<(), StorageError> {
        let _syncing = self.syncing.lock();
        if !self.needed.swap(false, Ordering::AcqRel) {
            return Ok(());
        }
        sync_dir(&self.dir).inspect_err(|_| self.mark_dirty())
    }
}

#[cfg(test)]
mod tests {
    #[test]
    fn torn_partition_metadata_is_rewritten() {
        let dir = tempfile::tempdir().expect("create a temporary directory");
        let path = dir.path().join("partition.metadata");
        std::fs::write(&path, "version: 0").expect("write a partial file");
        let id = *b"\0\x01\x02\x03\x04\x05\x06\x07\x08\x09\x0a\x0b\x0c\x0d\xfe\xff";
        super::correct_partition_metadata(dir.path(), id).expect("rewrite the file");
        let text = std::fs::read_to_string(&path).expect("read the file");
        // Kafka's format for topic IDs.
        assert_eq!(text, "version: 0\ntopic_id: AAECAwQFBgcICQoLDA3-_w");
    }
}

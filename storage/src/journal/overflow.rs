//! Moves full files from a journal volume to the data volume, if a start or a checkpoint needs more
//! space than the journal volume has.
//!
//! A symbolic link replaces each moved file. The format of the journal therefore stays the same, and
//! older builds and the tools read it as before.

use super::CHECKPOINTS_DIR;
use super::files::with_extension;
use super::recovery::SUFFIX;
use crate::error::StorageError;
use crate::log::files::sync_dir;
use std::fs::File;
use std::io;
use std::os::unix::fs::{MetadataExt, symlink};
use std::path::{Path, PathBuf};

/// A move leaves at least this many times its file's size free on the data volume.
const FREE_FILES_MIN: u64 = 2;

pub struct Overflow {
    journal_dir: PathBuf,
    data_dir: PathBuf,
}

impl Overflow {
    pub fn new(journal_dir: &Path, data_dir: &Path) -> Overflow {
        Overflow {
            journal_dir: journal_dir.to_owned(),
            data_dir: data_dir
                .canonicalize()
                .unwrap_or_else(|_| data_dir.to_owned()),
        }
    }

    fn dir(&self) -> PathBuf {
        self.data_dir.join(CHECKPOINTS_DIR)
    }

    pub fn has_other_volume(&self) -> bool {
        let device = |dir: &Path| dir.metadata().ok().map(|dir| dir.dev());
        device(&self.journal_dir) != device(&self.data_dir)
    }

    /// Moves a file that is no longer written. Returns whether that has freed its space.
    pub fn take(&self, file: &Path) -> bool {
        if !self.can_take(file).unwrap_or(false) {
            return false;
        }
        let moved = self.copy_and_link(file);
        let (file, dir) = (file.display(), self.dir());
        match &moved {
            Ok(()) => tracing::warn!(
                "the journal volume is full, so {file} is kept in {} until a checkpoint releases it",
                dir.display()
            ),
            Err(error) => tracing::debug!("cannot move {file} to the data volume: {error}"),
        }
        moved.is_ok()
    }

    fn can_take(&self, file: &Path) -> io::Result<bool> {
        let (file, volume) = (
            file.symlink_metadata()?,
            rustix::fs::statvfs(&self.data_dir)?,
        );
        Ok(self.has_other_volume()
            && volume.f_bavail * volume.f_frsize >= (1 + FREE_FILES_MIN) * file.len())
    }

    fn copy_and_link(&self, file: &Path) -> Result<(), StorageError> {
        let dir = self.dir();
        let copy = dir.join(file.file_name().unwrap_or_default());
        let failed = |error| StorageError::io(&copy, error);
        // The link comes first, because the journal volume may lack the space even for that.
        let link = self.new_link(&copy).map_err(failed)?;
        std::fs::create_dir_all(&dir).map_err(failed)?;
        // An earlier copy may be a hard link to a file that is in use.
        let _ = std::fs::remove_file(&copy);
        let _bytes = std::fs::copy(file, &copy).map_err(failed)?;
        let copied = File::open(&copy).map_err(failed)?;
        #[cfg(test)]
        crate::test_disk::record_sync(&copied, 0.._bytes);
        copied.sync_all().map_err(failed)?;
        sync_dir(&dir)?;
        sync_dir(&self.data_dir)?;
        self.replace(file, &link)
    }

    fn new_link(&self, target: &Path) -> io::Result<PathBuf> {
        // Every build deletes files with this extension at its start.
        let link = self.journal_dir.join("link.new");
        let _ = std::fs::remove_file(&link);
        symlink(target, &link).map(|()| link)
    }

    fn replace(&self, file: &Path, link: &Path) -> Result<(), StorageError> {
        sync_dir(&self.journal_dir)?;
        std::fs::rename(link, file).map_err(|e| StorageError::io(file, e))?;
        sync_dir(&self.journal_dir)
    }

    /// The copy in this data directory that a link stands for. An older build may have renamed the link.
    fn copy_of(&self, link: &Path) -> Option<PathBuf> {
        Some(self.dir().join(link.read_link().ok()?.file_name()?))
    }

    /// Where the contents of a journal file are, even if its link has not been corrected.
    pub fn locate(&self, file: &Path) -> PathBuf {
        let copy = self
            .copy_of(file)
            .filter(|copy| copy.exists() || !file.exists());
        copy.unwrap_or_else(|| file.to_owned())
    }

    /// Corrects the links after the data directory has been moved or copied.
    pub fn correct_links(&self) -> Result<(), StorageError> {
        let failed = |error| StorageError::io(&self.journal_dir, error);
        for file in with_extension(&self.journal_dir, SUFFIX).map_err(failed)? {
            if let Some(copy) = self.copy_of(&file).filter(|copy| copy.exists())
                && file.read_link().map_err(failed)? != copy
            {
                self.replace(&file, &self.new_link(&copy).map_err(failed)?)?;
            }
        }
        Ok(())
    }

    /// Deletes the copies whose links are gone. The removal of those links must be durable.
    pub fn delete_unlinked(&self) -> io::Result<()> {
        let mut copies = with_extension(&self.dir(), SUFFIX)?;
        if copies.is_empty() {
            return Ok(());
        }
        for file in with_extension(&self.journal_dir, SUFFIX)? {
            if file.symlink_metadata()?.is_symlink() {
                let target = file.read_link()?;
                copies.retain(|copy| copy.file_name() != target.file_name());
            }
        }
        copies
            .iter()
            .try_for_each(|copy| crate::deferred_delete::remove_file(copy))
    }
}

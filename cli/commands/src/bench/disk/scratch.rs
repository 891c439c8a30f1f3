//! The directory for the benchmark's files.
//!
//! Unlinked files would need no deletion, but Btrfs and ZFS skip the syncs of such files.

use anyhow::{Context, Error, Result, anyhow, ensure};
use std::fs;
use std::io::{self, ErrorKind};
use std::path::{Path, PathBuf};

/// The types that `statfs` reports for tmpfs and ramfs.
const IN_MEMORY: [u32; 2] = [0x0102_1994, 0x8584_58f6];

/// A new directory, which is deleted with its files on drop.
pub struct Scratch {
    /// Empty after [`Scratch::delete`].
    path: PathBuf,
}

impl Scratch {
    /// The directory that this process creates in `parent`.
    pub fn path_in(parent: &Path) -> PathBuf {
        parent.join(format!("tidelog-bench-{}", std::process::id()))
    }

    /// # Errors
    /// Fails if `parent` is not a writable directory with `space_bytes` of free space, or has an
    /// entry of the new directory's name.
    pub fn create(parent: &Path, space_bytes: u64) -> Result<Scratch> {
        let path = Scratch::path_in(parent);
        if let Err(error) = fs::create_dir(&path) {
            ensure!(
                error.kind() != ErrorKind::AlreadyExists,
                "{} exists already; delete it if a killed benchmark has left it",
                path.display()
            );
            return Err(explain(parent, error));
        }
        let scratch = Scratch { path };
        let disk = rustix::fs::statvfs(parent).map_err(|e| explain(parent, e.into()))?;
        let free_bytes = disk.f_bavail.saturating_mul(disk.f_frsize);
        // A file system without a size, such as ramfs, reports no blocks.
        ensure!(
            disk.f_blocks == 0 || free_bytes >= space_bytes,
            "{} has {} MiB of free space, but the benchmark needs {} MiB; free some space or \
             lower --space",
            parent.display(),
            free_bytes >> 20,
            space_bytes.div_ceil(1 << 20)
        );
        Ok(scratch)
    }

    pub fn path(&self) -> &Path {
        &self.path
    }

    /// Whether the file system keeps its files only in memory.
    pub fn is_in_memory(&self) -> bool {
        rustix::fs::statfs(&self.path).is_ok_and(|disk| IN_MEMORY.contains(&(disk.f_type as u32)))
    }

    /// Deletes the directory like a drop, but reports a failure.
    pub fn delete(mut self) -> Result<()> {
        let path = std::mem::take(&mut self.path);
        fs::remove_dir_all(&path).with_context(|| format!("cannot delete {}", path.display()))
    }
}

impl Drop for Scratch {
    fn drop(&mut self) {
        if !self.path.as_os_str().is_empty() {
            let _ = fs::remove_dir_all(&self.path);
        }
    }
}

/// Describes a failed write in `dir`, with the remedy.
pub fn explain(dir: &Path, error: io::Error) -> Error {
    let dir = dir.display();
    match error.kind() {
        ErrorKind::NotFound => anyhow!("{dir} does not exist; name a directory on the disk"),
        ErrorKind::NotADirectory => {
            anyhow!("{dir} is not a directory; name a directory on the mounted disk")
        }
        ErrorKind::ReadOnlyFilesystem => {
            anyhow!("{dir} is on a read-only file system; mount it for writing")
        }
        ErrorKind::PermissionDenied => {
            anyhow!("no permission to write in {dir}; run the command as the broker's user")
        }
        ErrorKind::StorageFull | ErrorKind::QuotaExceeded => {
            anyhow!("the disk of {dir} is full; free some space or lower --space")
        }
        _ => Error::new(error).context(format!("cannot write in {dir}")),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_existing_entry_of_the_same_name_is_kept() {
        let parent = tempfile::tempdir().unwrap();
        let first = Scratch::create(parent.path(), 1).unwrap();
        fs::write(first.path().join("file"), "kept").unwrap();
        let error = Scratch::create(parent.path(), 1).err().unwrap();
        assert!(error.to_string().contains("exists already"), "{error}");
        assert_eq!(fs::read(first.path().join("file")).unwrap(), b"kept");
        drop(first);
        assert_eq!(fs::read_dir(parent.path()).unwrap().count(), 0);
    }
}

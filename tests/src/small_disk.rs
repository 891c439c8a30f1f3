//! A small file system that can be filled completely and emptied again.

use std::fs::{self, File};
use std::io::{ErrorKind, Write};
use std::path::{Path, PathBuf};
use std::process::Command;

use anyhow::{Context, Result, ensure};
use tempfile::TempDir;

/// A tmpfs that is unmounted on drop. Drop it after the brokers that use it.
pub struct SmallDisk {
    dir: TempDir,
}

impl SmallDisk {
    /// Mounts `mebibytes` MiB. Returns `None` if the current user may not mount.
    ///
    /// # Errors
    /// Fails if the mount point cannot be created.
    pub fn mount(mebibytes: u32) -> Result<Option<Self>> {
        let dir = TempDir::with_prefix("tidelog-disk-")?;
        let mounted = Command::new("mount")
            .args(["-t", "tmpfs", "-o", &format!("size={mebibytes}m"), "tmpfs"])
            .arg(dir.path())
            .output();
        match mounted {
            Ok(output) if output.status.success() => Ok(Some(Self { dir })),
            Ok(output) => {
                eprintln!(
                    "no small disk: {}",
                    String::from_utf8_lossy(&output.stderr).trim()
                );
                Ok(None)
            }
            Err(error) => {
                eprintln!("no small disk: mount: {error}");
                Ok(None)
            }
        }
    }

    /// A broker data directory on the file system.
    #[must_use]
    pub fn data_dir(&self) -> PathBuf {
        self.dir.path().join("data")
    }

    fn ballast(&self) -> PathBuf {
        self.dir.path().join("ballast")
    }

    /// Uses up all free space.
    ///
    /// # Errors
    /// Fails if a write fails for any reason other than a full disk.
    pub fn fill(&self) -> Result<()> {
        let mut file = File::options()
            .create(true)
            .append(true)
            .open(self.ballast())?;
        for block in [1 << 20, 4 << 10, 1] {
            let zeros = vec![0; block];
            loop {
                match file.write(&zeros) {
                    Ok(_) => {}
                    Err(error) if error.kind() == ErrorKind::StorageFull => break,
                    Err(error) => return Err(error).context("fill the small disk"),
                }
            }
        }
        Ok(())
    }

    /// Uses up all free space except `left` bytes.
    ///
    /// # Errors
    /// Fails if fewer than `left` bytes are free.
    pub fn fill_except(&self, left: u64) -> Result<()> {
        let bytes = self
            .free_bytes()?
            .checked_sub(left)
            .context("not enough free space")?;
        let file = File::create(self.ballast())?;
        rustix::fs::fallocate(&file, rustix::fs::FallocateFlags::empty(), 0, bytes)?;
        Ok(())
    }

    /// The free space in bytes.
    ///
    /// # Errors
    /// Fails if `statvfs` fails.
    pub fn free_bytes(&self) -> Result<u64> {
        let stat = rustix::fs::statvfs(self.path())?;
        Ok(stat.f_bavail * stat.f_frsize)
    }

    /// Releases the space that [`SmallDisk::fill`] used.
    ///
    /// # Errors
    /// Fails if the file cannot be removed.
    pub fn free(&self) -> Result<()> {
        fs::remove_file(self.ballast()).context("free the small disk")
    }

    /// Resizes the file system.
    ///
    /// # Errors
    /// Fails if the remount fails.
    pub fn resize(&self, mebibytes: u32) -> Result<()> {
        let resized = Command::new("mount")
            .args(["-o", &format!("remount,size={mebibytes}m")])
            .arg(self.path())
            .status()?;
        ensure!(resized.success(), "remount exited with {resized}");
        Ok(())
    }

    fn path(&self) -> &Path {
        self.dir.path()
    }
}

impl Drop for SmallDisk {
    fn drop(&mut self) {
        // Unmount lazily: after a failed test, an exiting process may still be using the file
        // system.
        let _ = Command::new("umount").arg("-l").arg(self.path()).status();
    }
}

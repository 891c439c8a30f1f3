//! A file system that fails on request, for the cluster tests, the fault injection and the simulation.
//!
//! FUSE serves it from a private tmpfs, so its files take memory and vanish with it. The kernel caches
//! its pages as usual. A fault below the cache is therefore noticed only after
//! [`FaultyDisk::evict`], or by direct I/O. Writes reach the disk at once, so a write reports its own
//! failure, and not the next sync.
//!
//! It needs root, FUSE, a C compiler and `libfuse3-dev`. All methods fail if the server has exited,
//! and those with a path also if it names no file on this disk.

mod server;
#[cfg(test)]
mod tests;

use std::fs::{self, File};
use std::os::unix::fs::{FileExt, MetadataExt};
use std::path::{Path, PathBuf};
use std::sync::{Mutex, PoisonError};

use anyhow::{Context, Result};

use server::Server;

/// The unit in which the disk fails.
pub const BLOCK_BYTES: u64 = 4096;

const EIO: i32 = 5;

/// The properties of a new disk.
#[derive(Clone, Copy, Debug)]
pub struct Options {
    pub capacity_bytes: u64,
    /// Keeps the spelling of names, but ignores their case, as a Mac does.
    pub ignores_case: bool,
    /// Bypasses the page cache, so that a shared `mmap` fails with `ENODEV`.
    pub refuses_shared_mappings: bool,
}

impl Default for Options {
    fn default() -> Self {
        Self {
            capacity_bytes: 8 << 30,
            ignores_case: false,
            refuses_shared_mappings: false,
        }
    }
}

/// What fails. The server knows the same numbers.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Operation {
    Read = 0,
    Write = 1,
    /// A sync of a file or a directory, also as part of a write with `O_DSYNC`.
    Sync = 2,
}

/// How long a fault lasts.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Lasting {
    /// Until the block is overwritten whole or freed, as a sector that the disk then remaps.
    UntilOverwritten,
    ForGood,
    /// For so many requests. The kernel repeats a failed read-ahead, so one buffered read can take two.
    Times(u32),
}

/// The state of the whole volume. The server knows the same numbers.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum State {
    Working = 0,
    /// Everything that is not cached fails with `EIO`.
    Detached = 1,
    /// Writes, syncs and changes of directories wait, as on a frozen file system.
    WritesHang = 2,
    /// Everything that is not cached waits. Unlike on a real disk, `kill -9` ends the wait.
    AllHangs = 3,
}

/// What a disk has done since it was mounted.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Counts {
    /// The requests that a fault has failed, other than for a lack of space.
    pub failures: u64,
    /// The bytes that were read from below the page cache.
    pub read_bytes: u64,
}

/// A mounted disk. It is unmounted when it is dropped, or when this process dies.
pub struct FaultyDisk {
    dir: PathBuf,
    below: PathBuf,
    server: Mutex<Server>,
}

impl FaultyDisk {
    /// Mounts a disk on a temporary directory. If this machine cannot, it reports that the test is
    /// skipped and returns `None`, or fails if `JEPSEN_REQUIRE_DISKS` is set.
    pub fn mount(options: Options) -> Result<Option<Self>> {
        let dir = tempfile::TempDir::with_prefix("tidelog-disk-")?;
        match Self::mount_at(dir.path(), options) {
            Ok(disk) => {
                // The server removes the directory.
                let _ = dir.keep();
                Ok(Some(disk))
            }
            Err(error) if std::env::var_os("JEPSEN_REQUIRE_DISKS").is_some() => Err(error),
            Err(error) => {
                eprintln!("SKIPPED: {error:#}");
                Ok(None)
            }
        }
    }

    /// Creates the directory `dir`, and mounts a disk on it.
    pub fn mount_at(dir: &Path, options: Options) -> Result<Self> {
        fs::create_dir_all(dir)?;
        let (server, below) = Server::start(dir, &options)?;
        Ok(Self {
            dir: dir.to_owned(),
            below,
            server: Mutex::new(server),
        })
    }

    /// The mount point.
    #[must_use]
    pub fn dir(&self) -> &Path {
        &self.dir
    }

    /// A place for a broker's `data.dir`.
    #[must_use]
    pub fn data_dir(&self) -> PathBuf {
        self.dir.join("data")
    }

    /// The same file or directory below the page cache, where no fault applies.
    pub fn below(&self, path: &Path) -> Result<PathBuf> {
        let relative = path.strip_prefix(&self.dir);
        let relative = relative.with_context(|| format!("{} is elsewhere", path.display()))?;
        Ok(self.below.join(relative))
    }

    /// Fails an operation with `EIO` on the block that has the byte at `position`. The fault follows
    /// the file through renames.
    pub fn fail_block(
        &self,
        operation: Operation,
        path: &Path,
        position: u64,
        lasting: Lasting,
    ) -> Result<()> {
        let block = (self.id_of(path)?, position / BLOCK_BYTES);
        self.add_rule(operation, block, lasting, EIO, "*")
    }

    /// Fails an operation with `EIO` on all present and future files whose paths match `pattern`. The
    /// paths begin below the mount point, and `*` also matches slashes, as in `data/partitions/*.log`.
    pub fn fail_files(&self, operation: Operation, pattern: &str, lasting: Lasting) -> Result<()> {
        self.fail_files_with(operation, pattern, lasting, EIO)
    }

    /// Like [`fail_files`](Self::fail_files), with another error number.
    pub fn fail_files_with(
        &self,
        operation: Operation,
        pattern: &str,
        lasting: Lasting,
        errno: i32,
    ) -> Result<()> {
        self.add_rule(operation, (0, 0), lasting, errno, pattern)
    }

    /// Ends the faults of [`fail_files`](Self::fail_files).
    pub fn heal_files(&self) -> Result<()> {
        self.send("forgive 0")
    }

    /// Ends all faults, and gives the space back. Changed bytes stay.
    pub fn heal(&self) -> Result<()> {
        self.send("forgive 1")?;
        self.set_state(State::Working)?;
        self.leave_free(u64::MAX)
    }

    /// Flips the bits of `mask` in the byte at `position`, below the page cache.
    pub fn flip(&self, path: &Path, position: u64, mask: u8) -> Result<()> {
        let mut byte = [0];
        File::open(self.below(path)?)?.read_exact_at(&mut byte, position)?;
        self.overwrite(path, position, &[byte[0] ^ mask])
    }

    /// Gives the block with `position` the contents of another block, below the page cache.
    pub fn misdirect(
        &self,
        path: &Path,
        position: u64,
        source: &Path,
        source_position: u64,
    ) -> Result<()> {
        let start = |position| position / BLOCK_BYTES * BLOCK_BYTES;
        let mut block = [0; BLOCK_BYTES as usize];
        File::open(self.below(source)?)?.read_at(&mut block, start(source_position))?;
        self.overwrite(path, start(position), &block)
    }

    /// Changes bytes below the page cache. The file keeps its length and its time.
    pub fn overwrite(&self, path: &Path, position: u64, bytes: &[u8]) -> Result<()> {
        let file = File::options().write(true).open(self.below(path)?)?;
        let before = file.metadata()?;
        let length = before
            .len()
            .saturating_sub(position)
            .min(bytes.len() as u64);
        file.write_all_at(&bytes[..length as usize], position)?;
        Ok(file.set_modified(before.modified()?)?)
    }

    /// Drops a file's cached pages, also those that a process has mapped. It waits for requests that hang.
    pub fn evict(&self, path: &Path) -> Result<()> {
        self.send(&format!("evict {}", self.id_of(path)?))
    }

    /// Drops the cached pages of all files.
    pub fn evict_all(&self) -> Result<()> {
        self.send("evict 0")
    }

    pub fn set_state(&self, state: State) -> Result<()> {
        self.send(&format!("state {}", state as u8))
    }

    /// Lets another program take all free space but `bytes`, or give space back. Space that is freed
    /// afterwards is available.
    pub fn leave_free(&self, bytes: u64) -> Result<()> {
        self.send(&format!("free {bytes}"))
    }

    /// Resizes the disk, and undoes [`leave_free`](Self::leave_free).
    pub fn set_capacity(&self, bytes: u64) -> Result<()> {
        self.send(&format!("capacity {bytes}"))
    }

    pub fn counts(&self) -> Result<Counts> {
        self.call("count")
    }

    fn id_of(&self, path: &Path) -> Result<u64> {
        let status = self.below(path)?.metadata();
        Ok(status.with_context(|| path.display().to_string())?.ino())
    }

    fn add_rule(
        &self,
        operation: Operation,
        (id, block): (u64, u64),
        lasting: Lasting,
        errno: i32,
        pattern: &str,
    ) -> Result<()> {
        let times = match lasting {
            Lasting::UntilOverwritten => -2,
            Lasting::ForGood => -1,
            Lasting::Times(times) => i64::from(times),
        };
        let operation = operation as u8;
        self.send(&format!(
            "fail {operation} {id} {block} {times} {errno} {pattern}"
        ))
    }

    fn send(&self, command: &str) -> Result<()> {
        self.call(command).map(drop)
    }

    fn call(&self, command: &str) -> Result<Counts> {
        let mut server = self.server.lock().unwrap_or_else(PoisonError::into_inner);
        server.call(command)
    }
}

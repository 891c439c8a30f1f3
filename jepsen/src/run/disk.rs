//! A separate disk for each broker: an ext4 image on a loop device.
//!
//! - *Power loss*: the file system is shut down without flushing (`FS_IOC_SHUTDOWN`, as in
//!   xfstests), then the broker is killed and the image is remounted. Data that was neither synced
//!   nor written back is lost, and the file system recovers from its own journal. A device that
//!   loses writes from its own cache is not simulated.
//! - *Disk error*: the same shutdown while the broker keeps running, so its writes and syncs fail.
//! - *Full*: a filler file takes all free space.
//! - *Stall*: the file system is frozen (`fsfreeze`), so writes and syncs block.
//!
//! The mounts are in this process's own mount namespace, so they disappear when it exits. See
//! [`enter_mount_namespace`].

use std::fs::{self, File};
use std::os::unix::process::CommandExt;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::{Duration, Instant};

use anyhow::{Context, Result, bail, ensure};
use rustix::fs::FallocateFlags;
use rustix::ioctl::{Setter, ioctl};

use super::volume::MIN_DISK_BYTES;

/// `FS_IOC_SHUTDOWN`: `_IOR('X', 125, __u32)`.
const SHUTDOWN: u32 = 0x8004_587d;
/// `FS_SHUTDOWN_FLAGS_NOLOGFLUSH`: not even the file system's journal is flushed.
const WITHOUT_FLUSH: u32 = 2;
const UMOUNT_TIMEOUT: Duration = Duration::from_secs(10);

/// An environment variable that is set once the process has its own mount namespace.
const MARK: &str = "TIDELOG_JEPSEN_OWN_MOUNTS";

/// Re-executes this program in a new mount namespace, unless it is in one already. Does not return
/// on success. On failure it prints a message and returns, and disks cannot be created.
pub fn enter_mount_namespace() {
    if std::env::var_os(MARK).is_some() {
        return;
    }
    let Ok(program) = std::env::current_exe() else {
        return;
    };
    // The brokers' namespaces are copies of this one. Unmounts must propagate to them, but not to
    // the host.
    let error = Command::new("unshare")
        .args(["--mount", "--propagation", "slave", "sh", "-c"])
        .arg("mount --make-rshared / && exec \"$0\" \"$@\"")
        .arg(program)
        .args(std::env::args_os().skip(1))
        .env(MARK, "1")
        .exec();
    eprintln!("cannot create a mount namespace: {error}");
}

/// One broker's disk.
pub struct Disk {
    image: PathBuf,
    dir: PathBuf,
    filler: PathBuf,
    frozen: bool,
}

impl Disk {
    /// Checks that disks can be created here.
    ///
    /// # Errors
    /// Fails without a private mount namespace, loop devices, ext4, or permission to use them.
    pub fn check(dir: &Path) -> Result<()> {
        ensure!(std::env::var_os(MARK).is_some(), "needs unshare and root");
        let mut probe = Self::create(dir, "probe", MIN_DISK_BYTES)?;
        let lost = probe.power_off();
        probe.unmount()?;
        fs::remove_file(&probe.image)?;
        lost
    }

    /// Creates an empty disk, mounted at `dir/NAME`.
    ///
    /// # Errors
    /// Fails if the image cannot be created or mounted.
    pub fn create(dir: &Path, name: &str, bytes: u64) -> Result<Self> {
        let disk = Self {
            image: dir.join(format!("{name}.img")),
            dir: dir.join(name),
            filler: dir.join(name).join("filler"),
            frozen: false,
        };
        fs::create_dir_all(&disk.dir)?;
        File::create(&disk.image)?.set_len(bytes)?;
        run(
            "mkfs.ext4",
            &["-q", "-F", "-E", "nodiscard"],
            &[&disk.image],
        )?;
        disk.mount()?;
        Ok(disk)
    }

    /// The mount point.
    #[must_use]
    pub fn dir(&self) -> &Path {
        &self.dir
    }

    fn mount(&self) -> Result<()> {
        run("mount", &["-o", "loop,noatime"], &[&self.image, &self.dir])
    }

    fn unmount(&mut self) -> Result<()> {
        self.thaw();
        let deadline = Instant::now() + UMOUNT_TIMEOUT;
        loop {
            match run("umount", &[], &[&self.dir]) {
                Ok(()) => return Ok(()),
                Err(error) if Instant::now() > deadline => return Err(error),
                Err(_) => std::thread::sleep(Duration::from_millis(50)),
            }
        }
    }

    /// Simulates a power loss: unwritten data is lost, and further writes fail.
    ///
    /// # Errors
    /// Fails if the file system rejects the shutdown.
    pub fn power_off(&mut self) -> Result<()> {
        self.thaw();
        let root = File::open(&self.dir)?;
        // SAFETY: this opcode reads one u32 through the pointer, which is what `Setter` passes.
        let lost = unsafe { ioctl(&root, Setter::<SHUTDOWN, u32>::new(WITHOUT_FLUSH)) };
        lost.context("shut the file system down")
    }

    /// Remounts the disk after a power loss. No process may be using it.
    ///
    /// # Errors
    /// Fails if it cannot be remounted.
    pub fn power_on(&mut self) -> Result<()> {
        self.unmount()?;
        self.mount()
    }

    /// Fills all free space.
    ///
    /// # Errors
    /// Fails if the filler file cannot be allocated.
    pub fn fill(&mut self) -> Result<()> {
        if self.frozen {
            // Writing to a frozen file system would block this process too.
            return Ok(());
        }
        let filler = File::create(&self.filler)?;
        let mut length = fs::metadata(&self.image)?.len();
        let mut at = 0;
        // Allocate ever smaller pieces until no block is left.
        while length >= 4096 {
            match rustix::fs::fallocate(&filler, FallocateFlags::empty(), at, length) {
                Ok(()) => at += length,
                Err(rustix::io::Errno::NOSPC) => length /= 2,
                Err(error) => return Err(error).context("fill the disk"),
            }
        }
        Ok(())
    }

    /// Frees the space taken by [`fill`](Self::fill).
    pub fn empty(&mut self) {
        // The filler may not exist. Truncate it first, because unlinking does not free the space
        // while a newly forked child still holds an inherited descriptor before its exec.
        let _ = File::options()
            .write(true)
            .open(&self.filler)
            .and_then(|filler| filler.set_len(0));
        let _ = fs::remove_file(&self.filler);
    }

    /// Blocks all writes and syncs.
    ///
    /// # Errors
    /// Fails if the file system cannot be frozen.
    pub fn freeze(&mut self) -> Result<()> {
        if !self.frozen {
            run("fsfreeze", &["--freeze"], &[&self.dir])?;
            self.frozen = true;
        }
        Ok(())
    }

    /// Unblocks writes and syncs.
    pub fn thaw(&mut self) {
        if self.frozen {
            let _ = run("fsfreeze", &["--unfreeze"], &[&self.dir]);
            self.frozen = false;
        }
    }
}

impl Drop for Disk {
    fn drop(&mut self) {
        // If this fails, the mount disappears with the namespace.
        let _ = self.unmount();
    }
}

fn run(program: &str, options: &[&str], paths: &[&Path]) -> Result<()> {
    let done = Command::new(program).args(options).args(paths).output();
    let done = done.with_context(|| format!("run {program}: install util-linux and e2fsprogs"))?;
    if !done.status.success() {
        let stderr = String::from_utf8_lossy(&done.stderr);
        bail!("{program}: {}", stderr.trim());
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::io::Write;

    /// Needs root and its own mount namespace (`unshare -m`). Otherwise it is skipped with a
    /// message.
    #[test]
    fn unsynced_data_is_lost_on_power_loss() {
        let dir = std::env::temp_dir().join(format!("jepsen-disk-{}", std::process::id()));
        fs::create_dir_all(&dir).unwrap();
        let created = Disk::create(&dir, "disk", MIN_DISK_BYTES);
        let Ok(mut disk) = created else {
            eprintln!("SKIPPED: {:#}", created.err().unwrap());
            let _ = fs::remove_dir_all(&dir);
            return;
        };
        let put = |name: &str, synced: bool| {
            let mut file = File::create(disk.dir().join(name)).unwrap();
            file.write_all(b"bytes").unwrap();
            if synced {
                file.sync_all().unwrap();
            }
        };
        put("synced", true);
        put("not-synced", false);
        disk.power_off().unwrap();
        assert!(File::create(disk.dir().join("later")).is_err());
        disk.power_on().unwrap();
        assert_eq!(fs::read(disk.dir().join("synced")).unwrap(), b"bytes");
        let lost = fs::read(disk.dir().join("not-synced")).unwrap_or_default();
        assert_eq!(lost, b"", "it was never synced");
        disk.fill().unwrap();
        let mut file = File::create(disk.dir().join("no-room")).unwrap();
        assert!(file.write_all(&[1; 8192]).is_err());
        let still_open = File::open(&disk.filler).unwrap();
        disk.empty();
        file.write_all(&[1; 8192]).unwrap();
        drop((file, still_open));
        drop(disk);
        fs::remove_dir_all(&dir).unwrap();
    }
}

//! A separate disk for each broker: an ext4 or XFS image on a loop device, with a volatile write
//! cache between the two (`device`).
//!
//! - *Power loss*: the device fails all requests, so that nothing can be flushed any more. The file
//!   system is then shut down (`FS_IOC_SHUTDOWN`, as in xfstests), and the broker is killed. The
//!   page cache is lost, and so are some or all of the device's unflushed writes. The file system
//!   recovers from its own journal when it is mounted again.
//! - *Disk error*: only the shutdown, while the broker keeps running, so its writes and syncs fail.
//! - *Full*: a filler file takes all free space.
//! - *Stall*: the file system is frozen (`fsfreeze`), so writes and syncs block.
//! - *Stalled device*: the device completes no request, while the page cache still accepts writes.
//!
//! The mounts are in this process's own mount namespace, so they disappear when it exits. See
//! [`enter_mount_namespace`].

mod device;
mod setup;
#[cfg(test)]
#[cfg(target_os = "linux")]
mod tests;

use std::fs::{self, File};
use std::os::unix::process::CommandExt;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::{Duration, Instant};

use anyhow::{Context, Result, bail};
use rustix::fs::FallocateFlags;
use rustix::ioctl::{Opcode, Setter, ioctl};

use device::Device;
pub use device::{Loss, LostBlocks};
pub use setup::{DiskKind, DiskOptions, FileSystem};

/// `FS_IOC_SHUTDOWN`: `_IOR('X', 125, __u32)`.
const SHUTDOWN: Opcode = 0x8004_587d;
/// `FS_SHUTDOWN_FLAGS_NOLOGFLUSH`: not even the file system's journal is flushed.
const WITHOUT_FLUSH: u32 = 2;
/// The unit in which a power loss can tear a write.
const SECTOR_BYTES: u64 = 4096;
const UMOUNT_TIMEOUT: Duration = Duration::from_secs(10);

/// An environment variable that is set once the process has its own mount namespace.
const MARK: &str = "TIDELOG_JEPSEN_OWN_MOUNTS";
/// The options of `unshare`, and the value of [`MARK`], for a process that also has its own network.
const MOUNTS_AND_NETWORK: &str = "--mount --net";

/// Re-executes this program in a new mount namespace, unless it is in one already. Does not return
/// on success. On failure it prints a message and returns, and disks cannot be created.
pub fn enter_mount_namespace() {
    enter_namespaces("--mount");
}

/// Like [`enter_mount_namespace`], and also leaves the machine's network.
pub fn enter_mount_and_network_namespaces() {
    enter_namespaces(MOUNTS_AND_NETWORK);
}

/// Whether [`enter_mount_and_network_namespaces`] has succeeded.
pub(super) fn has_own_network() -> bool {
    std::env::var_os(MARK).is_some_and(|value| value == MOUNTS_AND_NETWORK)
}

fn enter_namespaces(options: &str) {
    if std::env::var_os(MARK).is_some() {
        return;
    }
    let Ok(program) = std::env::current_exe() else {
        return;
    };
    // The brokers' namespaces are copies of this one. Unmounts must propagate to them, but not to
    // the host.
    let error = Command::new("unshare")
        .args(options.split(' '))
        .args(["--propagation", "slave", "sh", "-c"])
        .arg("mount --make-rshared / && exec \"$0\" \"$@\"")
        .arg(program)
        .args(std::env::args_os().skip(1))
        .env(MARK, options)
        .exec();
    eprintln!("cannot create a mount namespace: {error}");
}

/// One broker's disk.
pub struct Disk {
    image: PathBuf,
    dir: PathBuf,
    filler: PathBuf,
    /// Without a device, the loop device writes directly to the image.
    device: Option<Device>,
    /// The root directory, until the shutdown. It could not be opened on a failed file system.
    root: Option<File>,
    /// What the device loses, while its power is cut.
    loss: Option<Loss>,
    is_cut_pending: bool,
    is_mounted: bool,
    frozen: bool,
    is_stalled: bool,
}

impl Disk {
    /// Creates an empty disk, mounted at `dir/NAME`.
    ///
    /// # Errors
    /// Fails if the image cannot be created or mounted.
    pub fn create(kind: &DiskKind, dir: &Path, name: &str, bytes: u64) -> Result<Self> {
        let image = dir.join(format!("{name}.img"));
        fs::create_dir_all(dir.join(name))?;
        File::create(&image)?.set_len(bytes.next_multiple_of(SECTOR_BYTES))?;
        let (mkfs, options) = kind.file_system.mkfs();
        run(Command::new(mkfs).args(options).arg(&image))?;
        let program = kind.device_program.as_ref();
        let device = program.map(|program| Device::start(program, &image));
        let mut disk = Self {
            device: device.transpose()?,
            image,
            dir: dir.join(name),
            filler: dir.join(name).join("filler"),
            root: None,
            loss: None,
            is_cut_pending: false,
            is_mounted: false,
            frozen: false,
            is_stalled: false,
        };
        disk.mount()?;
        Ok(disk)
    }

    /// The mount point.
    #[must_use]
    pub fn dir(&self) -> &Path {
        &self.dir
    }

    fn mount(&mut self) -> Result<()> {
        let file = self.device.as_ref().map_or(&*self.image, Device::file);
        let attach = [
            "--find",
            "--show",
            "--sector-size",
            &SECTOR_BYTES.to_string(),
        ];
        let loop_device = run(Command::new("losetup").args(attach).arg(file))?;
        // An earlier user of the loop device may have disabled its flushes.
        let block = loop_device.replace("/dev/", "/sys/block/");
        let enabled = fs::write(format!("{block}/queue/write_cache"), "write back");
        let enabled = match self.device {
            Some(_) => enabled.context("enable the flushes of a loop device"),
            None => Ok(()),
        };
        let mut mount = Command::new("mount");
        mount.args(["-o", "noatime", &loop_device]).arg(&self.dir);
        let mounted = enabled.and_then(|()| run(&mut mount));
        self.is_mounted = mounted.is_ok();
        // The kernel defers this until the file system is unmounted.
        run(Command::new("losetup").args(["--detach", &loop_device]))?;
        mounted?;
        self.root = Some(File::open(&self.dir)?);
        Ok(())
    }

    fn unmount(&mut self) -> Result<()> {
        self.thaw();
        self.root = None;
        let deadline = Instant::now() + UMOUNT_TIMEOUT;
        while self.is_mounted {
            match run(Command::new("umount").arg(&self.dir)) {
                Ok(_) => self.is_mounted = false,
                Err(error) if Instant::now() > deadline => return Err(error),
                Err(_) => std::thread::sleep(Duration::from_millis(50)),
            }
        }
        Ok(())
    }

    /// Begins a power loss, without waiting, so that many disks can lose power at the same moment.
    /// [`shut_down`](Self::shut_down) must follow.
    ///
    /// # Errors
    /// Fails if the device has exited.
    pub fn cut_power(&mut self, loss: Loss) -> Result<()> {
        self.thaw();
        if let Some(device) = &mut self.device
            && self.loss.is_none()
        {
            device.begin_power_off()?;
            (self.loss, self.is_cut_pending) = (Some(loss), true);
        }
        Ok(())
    }

    fn await_cut(&mut self) -> Result<()> {
        match &mut self.device {
            Some(device) if std::mem::take(&mut self.is_cut_pending) => device.await_off(),
            _ => Ok(()),
        }
    }

    /// Shuts the file system down: unwritten data is lost, and further writes fail.
    ///
    /// # Errors
    /// Fails if the file system rejects the shutdown.
    pub fn shut_down(&mut self) -> Result<()> {
        self.thaw();
        self.await_cut()?;
        let Some(root) = self.root.take() else {
            return Ok(());
        };
        // SAFETY: this opcode reads one u32 through the pointer, which is what `Setter` passes.
        match unsafe { ioctl(&root, Setter::<SHUTDOWN, u32>::new(WITHOUT_FLUSH)) } {
            // The file system has already shut itself down, because its device failed.
            Err(rustix::io::Errno::IO) if self.loss.is_some() => Ok(()),
            result => result.context("shut the file system down"),
        }
    }

    /// Remounts the disk after a shutdown. No process may be using it. Returns what the device has
    /// lost, if its power was cut.
    ///
    /// # Errors
    /// Fails if it cannot be remounted.
    pub fn power_on(&mut self) -> Result<Option<LostBlocks>> {
        self.unmount()?;
        let cut = self.device.as_mut().zip(self.loss.take());
        let lost = cut.map(|(device, loss)| device.power_on(loss));
        let lost = lost.transpose()?;
        self.mount()?;
        Ok(lost)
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

    /// Fills the disk further, until only `free_bytes` are available.
    ///
    /// # Errors
    /// Fails if the filler file cannot be allocated.
    pub fn fill_until(&mut self, free_bytes: u64) -> Result<()> {
        let filler = File::options()
            .create(true)
            .append(true)
            .open(&self.filler)?;
        let volume = rustix::fs::fstatvfs(&filler)?;
        let excess = (volume.f_bavail * volume.f_frsize).saturating_sub(free_bytes);
        if excess > 0 {
            let at = filler.metadata()?.len();
            rustix::fs::fallocate(&filler, FallocateFlags::empty(), at, excess)
                .context("fill the disk")?;
        }
        Ok(())
    }

    /// Frees the space taken by [`fill`](Self::fill) or [`fill_until`](Self::fill_until).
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
            run(Command::new("fsfreeze").arg("--freeze").arg(&self.dir))?;
            self.frozen = true;
        }
        Ok(())
    }

    /// Makes the device leave all requests waiting.
    ///
    /// # Errors
    /// Fails if the disk has no write cache, or its device has exited.
    pub fn stall_device(&mut self) -> Result<()> {
        let device = self.device.as_mut();
        device
            .context("only a disk with a write cache can stall")?
            .set_stalled(true)?;
        self.is_stalled = true;
        Ok(())
    }

    /// Undoes [`freeze`](Self::freeze) and [`stall_device`](Self::stall_device).
    pub fn thaw(&mut self) {
        if std::mem::take(&mut self.is_stalled)
            && let Some(device) = &mut self.device
        {
            let _ = device.set_stalled(false);
        }
        if self.frozen {
            let _ = run(Command::new("fsfreeze").arg("--unfreeze").arg(&self.dir));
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

/// Runs a command, and returns its output.
fn run(command: &mut Command) -> Result<String> {
    let program = command.get_program().display().to_string();
    let done = command.output();
    let done =
        done.with_context(|| format!("run {program}: install util-linux, e2fsprogs and xfsprogs"))?;
    if !done.status.success() {
        let stderr = String::from_utf8_lossy(&done.stderr);
        bail!("{program}: {}", stderr.trim());
    }
    Ok(String::from_utf8_lossy(&done.stdout).trim().to_owned())
}

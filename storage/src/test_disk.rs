//! Directories and file systems for tests.

use parking_lot::Mutex;
use std::cell::RefCell;
use std::collections::BTreeMap;
use std::ffi::c_long;
use std::fs::File;
use std::io;
use std::ops::Range;
use std::os::fd::AsRawFd;
use std::os::unix::fs::FileExt;
use std::path::{Path, PathBuf};
use std::process::Command;
use tempfile::TempDir;

const CACHESTAT: c_long = 451;

unsafe extern "C" {
    fn syscall(number: c_long, ...) -> c_long;
}

/// Counts of a file's pages in the page cache.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct CachedPages {
    pub all: u64,
    /// Pages that have not been written back.
    pub dirty: u64,
}

/// Counts the cached pages of a range of `file`, or of the whole file if the range is empty. Prints
/// a message and returns `None` if the kernel lacks `cachestat`.
pub fn cached(file: &File, part: Range<u64>) -> Option<CachedPages> {
    if cfg!(not(target_os = "linux")) {
        return None;
    }
    let range = [part.start, part.end - part.start];
    // Cached, dirty and under writeback, followed by two unused counts.
    let mut counts = [0_u64; 5];
    // SAFETY: the call reads two integers from `range` and writes five to `counts`, which have
    // those sizes.
    let done = unsafe {
        let (range, counts) = (range.as_ptr(), counts.as_mut_ptr());
        syscall(CACHESTAT, file.as_raw_fd(), range, counts, 0)
    };
    if done != 0 {
        eprintln!("SKIPPED: the kernel does not support cachestat");
        return None;
    }
    Some(CachedPages {
        all: counts[0],
        dirty: counts[1],
    })
}

/// A temporary directory, in memory if possible, because the tests open logs thousands of times.
pub fn scratch() -> TempDir {
    let memory = Path::new("/dev/shm");
    if memory.is_dir()
        && let Ok(dir) = tempfile::tempdir_in(memory)
    {
        return dir;
    }
    tempfile::tempdir().expect("create a temporary directory")
}

/// A temporary directory for a test of Linux's page cache or direct I/O. Prints a message and returns
/// `None` if this build controls neither, or temporary files are in memory.
pub fn on_disk() -> Option<TempDir> {
    const TMPFS: i128 = 0x0102_1994;
    if cfg!(any(not(target_os = "linux"), feature = "portable")) {
        eprintln!("SKIPPED: the test needs the system calls of Linux");
        return None;
    }
    let dir = tempfile::tempdir().expect("create a temporary directory");
    let system = rustix::fs::statfs(dir.path()).expect("a file system");
    if i128::from(system.f_type) == TMPFS {
        eprintln!("SKIPPED: temporary files are in memory");
        return None;
    }
    Some(dir)
}

/// Maps each directory whose synced data is mirrored to the directory of its copy.
static COPIED: Mutex<BTreeMap<PathBuf, PathBuf>> = Mutex::new(BTreeMap::new());

/// The durable contents of a directory: its initial files and the ranges synced since. New files
/// start empty.
pub struct DiskCopy {
    of: PathBuf,
    copy: TempDir,
}

impl DiskCopy {
    pub fn of(dir: &Path) -> DiskCopy {
        let copy = scratch();
        for file in std::fs::read_dir(dir).into_iter().flatten() {
            let file = file.expect("an entry");
            std::fs::copy(file.path(), copy.path().join(file.file_name())).expect("copied");
        }
        let of = dir.to_owned();
        COPIED.lock().insert(of.clone(), copy.path().to_owned());
        DiskCopy { of, copy }
    }

    /// Simulates a power failure: resets the files with `extension` in `dir`, a later state of the
    /// mirrored directory, to their durable contents.
    pub fn restore(&self, dir: &Path, extension: &str) {
        for file in std::fs::read_dir(dir).expect("list the directory") {
            let file = file.expect("an entry").path();
            if file.extension().is_none_or(|e| e != extension) {
                continue;
            }
            let copy = self.copy.path().join(file.file_name().expect("a name"));
            let length = file.metadata().expect("a file").len();
            std::fs::remove_file(&file).expect("removed");
            if copy.exists() {
                std::fs::copy(&copy, &file).expect("restore the synced contents");
                // The file may have been truncated since.
                let file = File::options().write(true).open(&file).expect("the file");
                let synced = file.metadata().expect("a file").len();
                file.set_len(length.min(synced)).expect("cut");
            }
        }
    }
}

impl Drop for DiskCopy {
    fn drop(&mut self) {
        COPIED.lock().remove(&self.of);
    }
}

#[cfg(target_os = "linux")]
fn path_of(file: &File) -> PathBuf {
    std::fs::read_link(format!("/proc/self/fd/{}", file.as_raw_fd())).expect("a path")
}

#[cfg(target_os = "macos")]
fn path_of(file: &File) -> PathBuf {
    let path = rustix::fs::getpath(file).unwrap_or_default();
    let path = path.to_string_lossy();
    // Tests reach temporary files through the links `/tmp` and `/var`.
    PathBuf::from(path.strip_prefix("/private").unwrap_or(&path))
}

/// Records that a range of `file` is about to be synced.
pub fn record_sync(file: &File, part: Range<u64>) {
    let copied = COPIED.lock();
    if copied.is_empty() {
        return;
    }
    let path = path_of(file);
    let Some(copy) = path.parent().and_then(|dir| copied.get(dir)) else {
        return;
    };
    let mut bytes = vec![0; (part.end - part.start) as usize];
    file.read_exact_at(&mut bytes, part.start).expect("read");
    let copy = File::options()
        .write(true)
        .create(true)
        .truncate(false)
        .open(copy.join(path.file_name().expect("a name")));
    let written = copy.and_then(|copy| copy.write_all_at(&bytes, part.start));
    written.expect("copied");
}

type AtSync = Box<dyn FnMut() -> io::Result<()>>;

thread_local! {
    static AT_SYNC: RefCell<Option<AtSync>> = const { RefCell::new(None) };
}

/// Runs `work`, calling `at_sync` before each sync. An error from it fails the sync.
pub fn at_each_sync<T>(
    at_sync: impl FnMut() -> io::Result<()> + 'static,
    work: impl FnOnce() -> T,
) -> T {
    AT_SYNC.set(Some(Box::new(at_sync)));
    let done = work();
    AT_SYNC.set(None);
    done
}

/// Runs this thread's sync hook. Called before every sync.
pub fn before_sync() -> io::Result<()> {
    AT_SYNC.with_borrow_mut(|at_sync| at_sync.as_mut().map_or(Ok(()), |at_sync| at_sync()))
}

/// A small separate file system that a test can fill up.
pub struct SmallDisk(TempDir);

impl SmallDisk {
    /// Prints a message and returns `None` if mounting is not permitted.
    pub fn new(bytes: usize) -> Option<SmallDisk> {
        let dir = tempfile::tempdir().expect("create a temporary directory");
        let mounted = Command::new("mount")
            .args(["-t", "tmpfs", "-o", &format!("size={bytes}"), "tmpfs"])
            .arg(dir.path())
            .output();
        match mounted {
            Ok(output) if output.status.success() => Some(SmallDisk(dir)),
            other => {
                eprintln!("SKIPPED: cannot mount a small file system: {other:?}");
                None
            }
        }
    }

    /// A Btrfs file system of 32 MiB. Prints a message and returns `None` if it cannot be mounted.
    pub fn btrfs() -> Option<SmallDisk> {
        let dir = tempfile::tempdir().expect("create a temporary directory");
        let script = r#"truncate -s 32M "$0/disk" && mkfs.btrfs -q --mixed "$0/disk" && mount -o loop "$0/disk" "$0""#;
        match Command::new("sh")
            .args(["-c", script])
            .arg(dir.path())
            .output()
        {
            Ok(output) if output.status.success() => Some(SmallDisk(dir)),
            other => {
                eprintln!("SKIPPED: cannot mount a Btrfs file system: {other:?}");
                None
            }
        }
    }

    pub fn path(&self) -> &Path {
        self.0.path()
    }
}

impl Drop for SmallDisk {
    fn drop(&mut self) {
        let _ = Command::new("umount").arg("-l").arg(self.path()).status();
    }
}

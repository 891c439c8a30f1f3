//! Folders and file systems for tests.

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

/// Pages of a file in the page cache.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Cached {
    pub all: u64,
    /// Those that have yet to be sent to the disk.
    pub dirty: u64,
}

/// Pages of a part of `file`, or of all of it where the part is empty; `None`, and a message, where
/// the kernel does not tell.
pub fn cached(file: &File, part: Range<u64>) -> Option<Cached> {
    let range = [part.start, part.end - part.start];
    // Pages in the cache, dirty, under way, and two more counts.
    let mut counts = [0_u64; 5];
    // SAFETY: the call reads two and writes five integers, which are there.
    let done = unsafe {
        let (range, counts) = (range.as_ptr(), counts.as_mut_ptr());
        syscall(CACHESTAT, file.as_raw_fd(), range, counts, 0)
    };
    if done != 0 {
        eprintln!("SKIPPED: the kernel does not tell what is in the page cache");
        return None;
    }
    Some(Cached {
        all: counts[0],
        dirty: counts[1],
    })
}

/// A folder in memory where the machine has one: the tests open logs thousands of times.
pub fn scratch() -> TempDir {
    let memory = Path::new("/dev/shm");
    if memory.is_dir()
        && let Ok(dir) = tempfile::tempdir_in(memory)
    {
        return dir;
    }
    tempfile::tempdir().expect("a temporary folder")
}

/// A folder on a disk; `None`, and a message, where temporary files are in memory.
pub fn on_disk() -> Option<TempDir> {
    const TMPFS: i64 = 0x0102_1994;
    let dir = tempfile::tempdir().expect("a temporary folder");
    let system = rustix::fs::statfs(dir.path()).expect("a file system");
    if system.f_type == TMPFS {
        eprintln!("SKIPPED: temporary files are in memory");
        return None;
    }
    Some(dir)
}

/// Folders whose files are copied as they are synced, and where to.
static COPIED: Mutex<BTreeMap<PathBuf, PathBuf>> = Mutex::new(BTreeMap::new());

/// What a disk has of the files in a folder: what was there in the beginning, and the parts that
/// were synced. New files begin with nothing.
pub struct DiskCopy {
    of: PathBuf,
    copy: TempDir,
}

impl DiskCopy {
    pub fn of(folder: &Path) -> DiskCopy {
        let copy = scratch();
        for file in std::fs::read_dir(folder).into_iter().flatten() {
            let file = file.expect("an entry");
            std::fs::copy(file.path(), copy.path().join(file.file_name())).expect("copied");
        }
        let of = folder.to_owned();
        COPIED.lock().insert(of.clone(), copy.path().to_owned());
        DiskCopy { of, copy }
    }

    /// Makes the files in `folder`, which is what the copied one has become, those of the disk.
    pub fn restore(&self, folder: &Path, extension: &str) {
        for file in std::fs::read_dir(folder).expect("the folder") {
            let file = file.expect("an entry").path();
            if file.extension().is_none_or(|e| e != extension) {
                continue;
            }
            let copy = self.copy.path().join(file.file_name().expect("a name"));
            let length = file.metadata().expect("a file").len();
            std::fs::remove_file(&file).expect("removed");
            if copy.exists() {
                std::fs::copy(&copy, &file).expect("as it was synced");
                // It may have been cut.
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

/// Says that a part of `file` is about to be synced.
pub fn note_synced(file: &File, part: Range<u64>) {
    let copied = COPIED.lock();
    if copied.is_empty() {
        return;
    }
    let link = format!("/proc/self/fd/{}", file.as_raw_fd());
    let path = std::fs::read_link(link).expect("a path");
    let Some(copy) = path.parent().and_then(|folder| copied.get(folder)) else {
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

/// Does `work`, and `at_sync` whenever a log waits for the disk in it: that may fail the sync.
pub fn at_each_sync<T>(
    at_sync: impl FnMut() -> io::Result<()> + 'static,
    work: impl FnOnce() -> T,
) -> T {
    AT_SYNC.set(Some(Box::new(at_sync)));
    let done = work();
    AT_SYNC.set(None);
    done
}

/// Says that this thread is about to sync something.
pub fn wait_for_disk() -> io::Result<()> {
    AT_SYNC.with_borrow_mut(|at_sync| at_sync.as_mut().map_or(Ok(()), |at_sync| at_sync()))
}

/// A small file system of its own, to be filled up.
pub struct SmallDisk(TempDir);

impl SmallDisk {
    /// `None`, and a message, without the right to mount.
    pub fn new(bytes: usize) -> Option<SmallDisk> {
        let dir = tempfile::tempdir().expect("a temporary folder");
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

    pub fn path(&self) -> &Path {
        self.0.path()
    }
}

impl Drop for SmallDisk {
    fn drop(&mut self) {
        let _ = Command::new("umount").arg("-l").arg(self.path()).status();
    }
}

//! Frees the blocks of deleted files gradually.
//!
//! Deleting a file frees all its blocks at once. On a file system mounted with `discard`, every
//! write to the disk waits for that: a few hundred MiB stall all journals on the disk for some
//! tenths of a second.

use crate::platform;
use parking_lot::Mutex;
use rustix::fs::{fstat, fstatvfs};
use std::collections::VecDeque;
use std::fs::{File, OpenOptions};
use std::io;
use std::ops::Deref;
use std::os::fd::{AsFd, BorrowedFd};
use std::path::Path;
use std::time::{Duration, Instant};

/// Smaller files are freed at once.
const BYTES_MIN: u64 = 8 * 1024 * 1024;
/// Bytes freed per step.
const STEP: u64 = 4 * 1024 * 1024;
/// The pause between two steps as a multiple of a step's duration, and its minimum.
const PAUSE_FACTOR: u32 = 4;
const PAUSE_MIN: Duration = Duration::from_millis(5);
/// Maximum queued files, each of which holds a file descriptor. Further files are freed at once.
pub const FILES_MAX: usize = 64;
/// Below this much free disk space, there are no pauses.
const LOW_SPACE_BYTES: u64 = 4 << 30;

/// A file with several users. If it is unlinked when the last user drops it, its blocks are freed
/// gradually.
pub struct SharedFile(File);

impl From<File> for SharedFile {
    fn from(file: File) -> SharedFile {
        SharedFile(file)
    }
}

impl Deref for SharedFile {
    type Target = File;

    fn deref(&self) -> &File {
        &self.0
    }
}

impl AsFd for SharedFile {
    fn as_fd(&self) -> BorrowedFd<'_> {
        self.0.as_fd()
    }
}

impl std::fmt::Debug for SharedFile {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        self.0.fmt(f)
    }
}

impl Drop for SharedFile {
    fn drop(&mut self) {
        free_if_unlinked(&self.0);
    }
}

#[derive(Default)]
struct DeleteQueue {
    files: VecDeque<File>,
    /// Whether a thread is draining the queue.
    has_worker: bool,
}

static QUEUE: Mutex<DeleteQueue> = Mutex::new(DeleteQueue {
    files: VecDeque::new(),
    has_worker: false,
});

/// Deletes a file that is not in use.
///
/// # Errors
/// Fails if the file does not exist or cannot be deleted.
pub fn remove_file(path: &Path) -> io::Result<()> {
    let file = OpenOptions::new().write(true).open(path);
    std::fs::remove_file(path)?;
    if let Ok(file) = file {
        free_if_unlinked(&file);
    }
    Ok(())
}

/// Queues a file that is about to be closed for gradual freeing, if it is large and unlinked.
fn free_if_unlinked(file: &File) {
    let is_large = |stat: rustix::fs::Stat| {
        stat.st_nlink == 0 && stat.st_blocks.unsigned_abs() * 512 >= BYTES_MIN
    };
    if !fstat(file).is_ok_and(is_large) {
        return;
    }
    let Ok(file) = file.try_clone() else {
        return;
    };
    let mut queue = QUEUE.lock();
    if queue.files.len() >= FILES_MAX {
        return;
    }
    queue.files.push_back(file);
    if !queue.has_worker {
        queue.has_worker = crate::threads::spawn("freed-blocks", run_worker).is_ok();
        if !queue.has_worker {
            queue.files.clear();
        }
    }
}

fn run_worker() {
    loop {
        let file = {
            let mut queue = QUEUE.lock();
            let next = queue.files.pop_front();
            queue.has_worker = next.is_some();
            next
        };
        let Some(file) = file else {
            return;
        };
        // Any remaining blocks are freed when the file is closed.
        let _ = free(&file);
    }
}

/// Punches holes over the whole file. The length is kept, so that other processes that still have
/// it open read zeros instead of end of file.
fn free(file: &File) -> io::Result<()> {
    let mut left = file.metadata()?.len();
    while left > 0 {
        let began = Instant::now();
        let from = (left - 1) / STEP * STEP;
        platform::punch_hole(file, from, STEP)?;
        left = from;
        let disk = fstatvfs(file)?;
        if disk.f_bavail * disk.f_frsize >= LOW_SPACE_BYTES {
            std::thread::sleep((began.elapsed() * PAUSE_FACTOR).max(PAUSE_MIN));
        }
    }
    Ok(())
}

#[cfg(test)]
#[cfg(all(target_os = "linux", not(feature = "portable")))]
mod tests {
    use super::*;
    use std::io::Write as _;
    use std::os::unix::fs::{FileExt, MetadataExt};

    fn large(path: &Path) -> File {
        let mut file = File::options()
            .create_new(true)
            .read(true)
            .write(true)
            .open(path);
        let file = file.as_mut().expect("a file");
        file.write_all(&vec![7; BYTES_MIN as usize + 1])
            .expect("written");
        file.try_clone().expect("the same file")
    }

    fn await_blocks(file: &File, condition: impl Fn(u64) -> bool) {
        let end = Instant::now() + Duration::from_secs(60);
        while !condition(file.metadata().expect("metadata").blocks()) {
            assert!(Instant::now() < end, "the blocks were not freed in time");
            std::thread::sleep(Duration::from_millis(5));
        }
    }

    #[test]
    fn blocks_are_freed_when_the_last_user_drops_an_unlinked_file() {
        let dir = crate::test_disk::scratch();
        let path = dir.path().join("file");
        let other = large(&path);
        let shared = std::sync::Arc::new(SharedFile::from(other.try_clone().expect("a file")));
        drop(shared.clone());
        std::fs::remove_file(&path).expect("removed");
        drop(shared.clone());
        let mut byte = [0];
        shared.read_exact_at(&mut byte, 0).expect("read");
        assert_eq!(byte, [7], "the file is still in use");
        drop(shared);
        await_blocks(&other, |blocks| blocks == 0);
        assert_eq!(other.metadata().expect("metadata").len(), BYTES_MIN + 1);
    }

    #[test]
    fn a_file_with_another_hard_link_keeps_its_blocks() {
        let dir = crate::test_disk::scratch();
        let (path, copy) = (dir.path().join("file"), dir.path().join("copy"));
        let file = large(&path);
        std::fs::hard_link(&path, &copy).expect("a hard link");
        remove_file(&path).expect("removed");
        drop(SharedFile::from(file));
        // The queue is FIFO, so once the next file is freed, the first has been handled.
        let next = dir.path().join("next");
        let other = large(&next);
        remove_file(&next).expect("removed");
        await_blocks(&other, |blocks| blocks == 0);
        assert_eq!(
            std::fs::read(&copy).expect("read"),
            vec![7; BYTES_MIN as usize + 1]
        );
    }
}

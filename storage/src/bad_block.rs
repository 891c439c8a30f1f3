//! Tells a block that stays unreadable, which is corruption, from a file system that fails as a whole.
//!
//! Both return `EIO`. A block is bad only if it fails twice, and another block of its file system can
//! be read from the device after each failure. Every read of stored data goes through [`checked`].
//!
//! The page cache reads up to 2 MiB as one folio, which fails as a whole. Only direct reads show which of
//! its blocks are bad.

use crate::error::StorageError;
use crate::platform;
use parking_lot::Mutex;
use rustix::io::Errno;
use std::collections::VecDeque;
use std::fs::File;
use std::io;
use std::num::NonZeroU64;
use std::os::unix::fs::{FileExt, MetadataExt, OpenOptionsExt};
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

/// The unit in which disks fail.
pub const BLOCK_BYTES: u64 = 4096;
/// How the kernel reports a medium error, and a checksum that the device or the file system has rejected.
const MEDIUM_ERRORS: [Errno; 4] = [Errno::IO, Errno::NODATA, Errno::BADMSG, Errno::ILSEQ];
/// The probe tries this many files in each of this many directories, from the failed file upwards.
const PROBED_FILES: usize = 4;
const PROBED_DIRECTORIES: usize = 3;
const FOLIO_BYTES_MAX: u64 = 2 << 20;
const FAULTS_MAX: usize = 1024;

/// The latest failed reads, oldest first.
static FAULTS: Mutex<VecDeque<Fault>> = Mutex::new(VecDeque::new());

struct Fault {
    time: Instant,
    path: PathBuf,
    /// `None` if the whole file system has failed.
    block: Option<u64>,
}

#[derive(Debug, thiserror::Error)]
#[error("a block stays unreadable: {0}")]
struct BadBlock(io::Error);

/// The failed reads of some files.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct ReadFaults {
    /// Each block counts once.
    pub bad_blocks: usize,
    /// The reads that failed together with their whole file system.
    pub other_errors: usize,
}

/// The reads of files below `dir` that have failed within the last `period`.
pub fn read_faults(dir: &Path, period: Duration) -> ReadFaults {
    let (faults, mut counts) = (FAULTS.lock(), ReadFaults::default());
    let is_counted = |fault: &&Fault| fault.time.elapsed() <= period && fault.path.starts_with(dir);
    for fault in faults.iter().filter(is_counted) {
        match fault.block {
            Some(_) => counts.bad_blocks += 1,
            None => counts.other_errors += 1,
        }
    }
    counts
}

fn record(path: &Path, block: Option<u64>) {
    let mut faults = FAULTS.lock();
    faults.retain(|fault| block.is_none() || fault.block != block || fault.path != path);
    if faults.len() == FAULTS_MAX {
        faults.pop_front();
    }
    let (time, path) = (Instant::now(), path.to_owned());
    faults.push_back(Fault { time, path, block });
}

/// Whether [`checked`] has found a bad block.
pub fn is_bad_block(error: &io::Error) -> bool {
    error.get_ref().is_some_and(|inner| inner.is::<BadBlock>())
}

fn is_of_medium(error: &io::Error) -> bool {
    Errno::from_io_error(error).is_some_and(|errno| MEDIUM_ERRORS.contains(&errno))
}

/// Runs `read`, which reads the file at `path` from `position` on, and repeats it after an error of the
/// disk.
///
/// # Errors
/// Returns the error of `read`. That of a bad block has the kind `InvalidData`, and satisfies
/// [`is_bad_block`].
pub fn checked<T>(
    path: &Path,
    position: u64,
    mut read: impl FnMut() -> io::Result<T>,
) -> io::Result<T> {
    let mut is_repeated = false;
    loop {
        let error = match read() {
            Err(error) if is_of_medium(&error) => error,
            other => return other,
        };
        if !is_file_system_readable(path) {
            record(path, None);
            return Err(error);
        }
        if std::mem::replace(&mut is_repeated, true) {
            record(path, Some(position / BLOCK_BYTES));
            return Err(io::Error::new(io::ErrorKind::InvalidData, BadBlock(error)));
        }
    }
}

/// Reads a whole file.
///
/// # Errors
/// See [`checked`].
pub fn read(path: &Path) -> io::Result<Vec<u8>> {
    checked(path, 0, || std::fs::read(path))
}

/// Fills `buffer` from `position` of `file`, which is at `path`.
///
/// # Errors
/// Returns [`StorageError::Corrupt`] for a bad block or a file that ends too early, or an I/O error.
pub fn read_exact_at(
    file: &File,
    path: &Path,
    buffer: &mut [u8],
    position: u64,
) -> Result<(), StorageError> {
    if read_cached(file, path, buffer, position)? {
        return Ok(());
    }
    parts(buffer, position).try_for_each(|(part, at)| read_part(file, path, part, at))
}

/// Like [`read_exact_at`], but reads zeros for the blocks that are bad or missing. Returns the position of
/// the first of them.
///
/// # Errors
/// Returns any other I/O error.
pub fn read_around(
    file: &File,
    path: &Path,
    buffer: &mut [u8],
    position: u64,
) -> Result<Option<u64>, StorageError> {
    let mut first_bad = None;
    if !read_cached(file, path, buffer, position)? {
        for (part, at) in parts(buffer, position) {
            part.fill(0);
            match read_part(file, path, part, at) {
                Err(StorageError::Corrupt { .. }) => first_bad = first_bad.or(Some(at)),
                other => other?,
            }
        }
    }
    Ok(first_bad)
}

/// Returns false if the blocks have to be read one by one.
fn read_cached(
    file: &File,
    path: &Path,
    buffer: &mut [u8],
    position: u64,
) -> Result<bool, StorageError> {
    match file.read_exact_at(buffer, position) {
        Ok(()) => Ok(true),
        Err(error) if error.kind() == io::ErrorKind::UnexpectedEof => Ok(false),
        Err(error) if is_of_medium(&error) => {
            // A failed folio would also fail the sending of its intact blocks, and the repair's write.
            let from = position - position % FOLIO_BYTES_MAX;
            let to = (position + buffer.len() as u64).next_multiple_of(FOLIO_BYTES_MAX);
            platform::evict(file, from, NonZeroU64::new(to - from));
            Ok(false)
        }
        Err(error) => Err(StorageError::io(path, error)),
    }
}

/// Splits the `buffer` for `position` at the boundaries of blocks.
fn parts(buffer: &mut [u8], position: u64) -> impl Iterator<Item = (&mut [u8], u64)> {
    let first = buffer
        .len()
        .min((BLOCK_BYTES - position % BLOCK_BYTES) as usize);
    let (first, rest) = buffer.split_at_mut(first);
    let later = (position + first.len() as u64..).step_by(BLOCK_BYTES as usize);
    std::iter::once((first, position)).chain(rest.chunks_mut(BLOCK_BYTES as usize).zip(later))
}

/// Fills `part`, which lies within one block, as far as the file reaches.
fn read_part(file: &File, path: &Path, part: &mut [u8], at: u64) -> Result<(), StorageError> {
    let (mut block, skipped) = (Block::EMPTY, (at % BLOCK_BYTES) as usize);
    let read = checked(path, at, || block.read(file, path, at - skipped as u64));
    let length = read.map_err(|error| match is_bad_block(&error) {
        true => StorageError::corrupt(path, format!("at byte {at}: {error}")),
        false => StorageError::io(path, error),
    })?;
    let count = part.len().min(length.saturating_sub(skipped));
    part[..count].copy_from_slice(&block.0[skipped..][..count]);
    match count == part.len() {
        true => Ok(()),
        false => Err(StorageError::corrupt(
            path,
            format!("the file ends before byte {}", at + count as u64),
        )),
    }
}

#[repr(align(4096))]
struct Block([u8; BLOCK_BYTES as usize]);

impl Block {
    const EMPTY: Block = Block([0; BLOCK_BYTES as usize]);

    /// Bypasses the page cache, if the file system allows that and `file` is still at `path`.
    fn read(&mut self, file: &File, path: &Path, position: u64) -> io::Result<usize> {
        let mut options = File::options();
        options
            .read(true)
            .custom_flags(platform::DIRECT_IO.unwrap_or(0));
        let inode = file.metadata()?.ino();
        let is_same = |direct: &File| direct.metadata().is_ok_and(|found| found.ino() == inode);
        if let Some(direct) = options.open(path).ok().filter(is_same) {
            match direct.read_at(&mut self.0, position) {
                Err(error) if error.kind() == io::ErrorKind::InvalidInput => {}
                read => return read,
            }
        }
        platform::evict(file, position, NonZeroU64::new(BLOCK_BYTES));
        file.read_at(&mut self.0, position)
    }
}

/// Whether the device delivers the first block of `path`, or of a file near it.
fn is_file_system_readable(path: &Path) -> bool {
    let Ok(path) = std::fs::canonicalize(path) else {
        return false;
    };
    let Ok(device) = path.metadata().map(|metadata| metadata.dev()) else {
        return false;
    };
    let has_block = |path: &PathBuf| {
        let metadata = path.metadata();
        metadata.is_ok_and(|m| m.is_file() && m.dev() == device && m.len() > 0 && m.blocks() > 0)
    };
    let files_in = |dir: &Path| {
        let entries = std::fs::read_dir(dir)
            .into_iter()
            .flatten()
            .map_while(Result::ok);
        let files = entries.filter(|entry| entry.file_type().is_ok_and(|kind| kind.is_file()));
        files
            .map(|entry| entry.path())
            .filter(has_block)
            .take(PROBED_FILES)
    };
    let near = path
        .ancestors()
        .skip(1)
        .take(PROBED_DIRECTORIES)
        .flat_map(files_in);
    let own = Some(path.clone()).filter(has_block);
    own.into_iter()
        .chain(near)
        .any(|file| read_first_block(&file).is_ok())
}

/// The page cache outlives a detached volume, and must not answer.
fn read_first_block(path: &Path) -> io::Result<usize> {
    let mut block = Block::EMPTY;
    block.read(&File::open(path)?, path, 0)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn failing(times: u32, errno: Errno) -> impl FnMut() -> io::Result<()> {
        let mut left = times;
        move || match left.checked_sub(1) {
            Some(rest) => {
                left = rest;
                Err(errno.into())
            }
            None => Ok(()),
        }
    }

    #[test]
    fn only_a_repeated_error_of_the_medium_is_a_bad_block() {
        let dir = crate::test_disk::scratch();
        let path = dir.path().join("file");
        std::fs::write(&path, [7; 8192]).expect("written");
        let is_bad = |read| checked(&path, 5000, read).map_err(|error| is_bad_block(&error));
        assert_eq!(is_bad(failing(1, Errno::IO)), Ok(()));
        assert_eq!(is_bad(failing(9, Errno::NOMEM)), Err(false));
        assert_eq!(is_bad(failing(9, Errno::IO)), Err(true));
        assert_eq!(is_bad(failing(9, Errno::BADMSG)), Err(true));
        assert_eq!(read_faults(dir.path(), Duration::MAX).bad_blocks, 1);
    }
}

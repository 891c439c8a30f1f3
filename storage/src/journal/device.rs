//! What the journal needs from its file system: direct writes into blocks that are already allocated.

use super::format::BLOCK;
use crate::defect::Defect;
use crate::platform::{self, copies_on_write};
use rustix::io::Errno;
use std::fs::{File, OpenOptions};
use std::io;
use std::os::unix::fs::{FileExt, OpenOptionsExt};
use std::path::Path;

const ZEROS: usize = 256 * 1024;

/// Makes Btrfs overwrite the files in place that are created in `dir` from now on.
pub fn disable_copy_on_write(dir: &Path) {
    if copies_on_write(dir)
        && let Err(error) = platform::overwrite_in_place(dir)
    {
        tracing::warn!(
            "cannot disable copy-on-write for {}, so a full disk may stop the broker: {error}",
            dir.display()
        );
    }
}

/// Opens a file for direct, synchronous writes, or for buffered writes if direct I/O is
/// unsupported.
pub fn open_for_writing(path: &Path, direct_io: bool) -> io::Result<(File, bool)> {
    let open = |flags: i32| {
        OpenOptions::new()
            .write(true)
            .create(true)
            .truncate(false)
            .custom_flags(flags)
            .open(path)
    };
    if direct_io
        && !Defect::AckBeforeFsync.is_on()
        && let Some(direct) = platform::DIRECT_IO
    {
        // rustix defines its `DSYNC` as `O_SYNC`, with which each write would also commit the file
        // system's journal, for the sake of the modification time.
        let sync = match Defect::JournalWithoutFlush.is_on() {
            true => 0,
            false => libc::O_DSYNC,
        };
        match open(direct | sync) {
            Ok(file) => return Ok((file, true)),
            Err(e) if e.raw_os_error() == Some(libc::EINVAL) => {}
            Err(e) => return Err(e),
        }
    }
    Ok((open(0)?, false))
}

/// The end of the blocks of a file that have been written before. A recycled file has fresh blocks
/// too, if references or a restart ended it early. File systems report such blocks as holes.
pub fn initialized_end(file: &File, bytes: u64) -> u64 {
    let hole = platform::first_fresh_position(file);
    (hole.min(bytes) / BLOCK as u64).max(1) * BLOCK as u64
}

/// Reserves `bytes` by writing zeros, if the file system does not support `fallocate`.
pub fn fill_if_unsupported(
    allocated: Result<(), Errno>,
    file: &File,
    bytes: u64,
) -> io::Result<()> {
    if !matches!(allocated, Err(Errno::OPNOTSUPP | Errno::NOSYS)) {
        return Ok(allocated?);
    }
    let zeros = Aligned::copy_of(&vec![0; ZEROS]);
    for at in (0..bytes).step_by(ZEROS) {
        let length = (bytes - at).min(ZEROS as u64) as usize;
        // Direct I/O writes whole blocks.
        file.write_all_at(&zeros.as_slice()[..length.next_multiple_of(BLOCK)], at)?;
    }
    Ok(())
}

/// A buffer aligned to a block boundary, as direct I/O requires.
#[derive(Default)]
pub struct Aligned {
    bytes: Vec<u8>,
    start: usize,
}

impl Aligned {
    /// Empties the buffer and reserves `len` bytes after an aligned start.
    pub fn reset(&mut self, len: usize) -> &mut Vec<u8> {
        self.bytes.clear();
        self.bytes.reserve(len + BLOCK);
        self.start = self.bytes.as_ptr().align_offset(BLOCK);
        self.bytes.resize(self.start, 0);
        &mut self.bytes
    }

    pub fn as_slice(&self) -> &[u8] {
        &self.bytes[self.start..]
    }

    /// Frees the buffer if its capacity exceeds `len`.
    pub fn shrink(&mut self, len: usize) {
        if self.bytes.capacity() > len {
            self.bytes = Vec::new();
            self.start = 0;
        }
    }

    pub fn copy_of(bytes: &[u8]) -> Aligned {
        let mut aligned = Aligned::default();
        aligned.reset(bytes.len()).extend_from_slice(bytes);
        aligned
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    #[cfg(all(target_os = "linux", not(feature = "portable")))]
    fn journal_files_are_opened_with_o_dsync_and_not_o_sync() {
        let Some(dir) = crate::test_disk::on_disk() else {
            return;
        };
        let (file, synchronous) = open_for_writing(&dir.path().join("file"), true).unwrap();
        assert!(synchronous, "the file system supports direct I/O");
        let flags = rustix::fs::fcntl_getfl(&file).unwrap().bits() as i32;
        // `O_SYNC` consists of the bit of `O_DSYNC` and one more.
        assert_eq!(flags & libc::O_SYNC, libc::O_DSYNC);
        assert_ne!(flags & libc::O_DIRECT, 0);
    }

    #[test]
    fn zeros_are_written_where_fallocate_is_not_supported() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("file");
        let (file, _) = open_for_writing(&path, true).unwrap();
        let full = fill_if_unsupported(Err(Errno::NOSPC), &file, 1).unwrap_err();
        assert_eq!(full.kind(), io::ErrorKind::StorageFull);
        let bytes = ZEROS + 3 * BLOCK;
        fill_if_unsupported(Err(Errno::OPNOTSUPP), &file, bytes as u64).unwrap();
        assert_eq!(std::fs::read(&path).unwrap(), vec![0; bytes]);
    }
}

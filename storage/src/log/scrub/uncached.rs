//! Reads a file from the disk, although the page cache may have its pages.

use crate::bad_block::{self, BLOCK_BYTES};
use crate::error::StorageError;
use crate::platform;
use std::fs::File;
use std::io;
use std::os::unix::fs::FileExt as _;
use std::path::{Path, PathBuf};

pub struct UncachedFile {
    file: File,
    path: PathBuf,
}

/// Bytes of a file.
pub struct Chunk {
    buffer: Vec<u8>,
    range: std::ops::Range<usize>,
    /// Whether fewer bytes than requested were read, because the file has ended or a block is bad.
    pub is_short: bool,
}

impl std::ops::Deref for Chunk {
    type Target = [u8];

    fn deref(&self) -> &[u8] {
        &self.buffer[self.range.clone()]
    }
}

impl UncachedFile {
    /// A missing file is corrupt.
    pub fn open(path: &Path) -> Result<UncachedFile, StorageError> {
        let file = platform::open_uncached(path).map_err(|error| match error.kind() {
            io::ErrorKind::NotFound => StorageError::corrupt(path, "the file is missing"),
            _ => StorageError::io(path, error),
        })?;
        let path = path.to_owned();
        Ok(UncachedFile { file, path })
    }

    /// Reads `[from, to)`, or the part before the first bad block.
    pub fn read(&self, from: u64, to: u64) -> Result<Chunk, StorageError> {
        let (block, first) = (BLOCK_BYTES as usize, from - from % BLOCK_BYTES);
        let length = (to.next_multiple_of(BLOCK_BYTES) - first) as usize;
        let mut buffer = vec![0; length + block];
        let aligned = buffer.as_ptr().align_offset(block);
        let blocks = &mut buffer[aligned..aligned + length];
        let mut filled = self.file.read_at(blocks, first).unwrap_or(0);
        // After a failure, single blocks show which one is bad.
        while first + (filled as u64) < to && filled.is_multiple_of(block) {
            let position = first + filled as u64;
            let read = || (self.file).read_at(&mut blocks[filled..filled + block], position);
            match bad_block::checked(&self.path, position, read) {
                Ok(0) => break,
                Ok(bytes) => filled += bytes,
                Err(error) if bad_block::is_bad_block(&error) => break,
                Err(error) => return Err(StorageError::io(&self.path, error)),
            }
        }
        let end = (first + filled as u64).clamp(from, to);
        Ok(Chunk {
            buffer,
            range: aligned + (from - first) as usize..aligned + (end - first) as usize,
            is_short: end < to,
        })
    }
}

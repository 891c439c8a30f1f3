//! Writes the batches of a busy partition past the page cache.
//!
//! Such a write covers whole blocks. It repeats the earlier bytes of its first block, as the kernel's
//! write-back does, and pads the last one. The next direct write replaces the padding, and anything else
//! that changes the file first cuts it off. A start ignores padding that a crash has left.

use super::segment::preserving_mtime;
use super::write::page_start;
use crate::batch::LENGTH_PREFIX_BYTES;
use crate::platform;
use memmap2::MmapMut;
use parking_lot::Mutex;
use rustix::param::page_size;
use rustix::process::{Resource, getrlimit};
use std::cell::Cell;
use std::fs::File;
use std::io::{self, IoSlice};
use std::os::fd::AsRawFd as _;
use std::os::unix::fs::FileExt;
use std::sync::atomic::{AtomicU8, Ordering};

/// Direct writes begin with a write of this size, because each one waits for the disk.
const FIRST_BYTES_MIN: u64 = 64 << 10;
/// They also need this many bytes without an ordinary append, because each change between the two kinds
/// of writes takes two further operations.
const RUN_BYTES_MIN: u64 = 1 << 20;
/// The most bytes of one operation: a huge page.
const BUFFER_BYTES: usize = 2 << 20;
/// Direct writes need a second descriptor, and begin only while less than this fraction of the limit is in use.
const FILE_LIMIT_DIVISOR: u64 = 4;
/// The padding is cut off after this many checks without a write.
const IDLE_CHECKS: u8 = 2;

/// The padding begins like a batch that is longer than any file, and continues with zeros. Kafka's tools
/// stop at an incomplete batch, but fail at one of length 0.
pub const PADDING_PREFIX: [u8; LENGTH_PREFIX_BYTES] =
    [0, 0, 0, 0, 0, 0, 0, 0, 0x7F, 0xFF, 0xFF, 0xFF];

thread_local! {
    /// Batches do not arrive aligned.
    static BUFFER: Cell<Option<MmapMut>> = const { Cell::new(None) };
}

/// The direct writes to one segment.
#[derive(Default)]
pub struct DirectWrites {
    /// Held during each operation.
    state: Mutex<State>,
    /// Counts down to 1 while the file is padded and gets no writes. Otherwise it is 0.
    checks_left: AtomicU8,
}

#[derive(Default)]
struct State {
    /// The bytes that could have been written directly since the last ordinary append.
    run_bytes: u64,
    padded: Option<Box<PaddedFile>>,
}

struct PaddedFile {
    direct: File,
    /// The position at which the padding begins.
    end: u64,
    /// The bytes of the last block before `end`.
    last_block: Vec<u8>,
}

impl DirectWrites {
    /// Writes `slices` at `at`, which must not precede any data of `file`, and returns their end. Returns
    /// `None` without a write if the page cache suits them better, or the file system is unsuitable.
    pub fn write(&self, file: &File, slices: &[IoSlice<'_>], at: u64) -> io::Result<Option<u64>> {
        let mut state = self.state.lock();
        let bytes: u64 = slices.iter().map(|slice| slice.len() as u64).sum();
        let is_busy = state.run_bytes >= RUN_BYTES_MIN && bytes >= FIRST_BYTES_MIN;
        state.run_bytes += bytes;
        if state.padded.as_ref().is_some_and(|padded| padded.end != at) {
            self.cut_padding(&mut state, file)?;
        }
        if state.padded.is_none() && is_busy {
            state.padded = PaddedFile::open(file, at)?;
        }
        let Some(padded) = &mut state.padded else {
            return Ok(None);
        };
        self.checks_left.store(IDLE_CHECKS + 1, Ordering::Relaxed);
        let mut buffer = match BUFFER.take() {
            Some(buffer) => buffer,
            None => platform::aligned_buffer(BUFFER_BYTES)?,
        };
        let written = padded.append(file, slices, &mut buffer);
        BUFFER.set(Some(buffer));
        written.map(|()| Some(padded.end))
    }

    /// Must precede any other change of `file`. Blocks on the disk.
    pub fn end(&self, file: &File) -> io::Result<()> {
        self.cut_padding(&mut self.state.lock(), file)
    }

    /// Records a batch that was written when it was applied.
    pub fn record_append(&self) {
        self.state.lock().run_bytes = 0;
    }

    pub fn is_padded(&self) -> bool {
        self.checks_left.load(Ordering::Relaxed) > 0
    }

    /// Counts one periodic check, and returns whether the padding should be cut off.
    pub fn check_idle(&self) -> bool {
        let count_down = |left| (left > 1).then(|| left - 1);
        let before =
            (self.checks_left).try_update(Ordering::Relaxed, Ordering::Relaxed, count_down);
        matches!(before, Ok(2) | Err(1))
    }

    fn cut_padding(&self, state: &mut State, file: &File) -> io::Result<()> {
        if let Some(padded) = &state.padded {
            preserving_mtime(file, || padded.cut(file))?;
        }
        state.padded = None;
        self.checks_left.store(0, Ordering::Relaxed);
        Ok(())
    }
}

impl PaddedFile {
    fn open(file: &File, end: u64) -> io::Result<Option<Box<PaddedFile>>> {
        // A new file gets the lowest free descriptor.
        let spare = getrlimit(Resource::Nofile).current.unwrap_or(u64::MAX) / FILE_LIMIT_DIVISOR;
        let is_spare = |direct: &File| u64::from(direct.as_raw_fd().unsigned_abs()) < spare;
        let Some(direct) = platform::reopen_direct(file).filter(is_spare) else {
            return Ok(None);
        };
        // Space that is reserved for a pending batch may lie beyond the end of the file.
        let (from, length) = (page_start(end), file.metadata()?.len());
        let mut last_block = vec![0; (end - from) as usize];
        let existing = (length.clamp(from, end) - from) as usize;
        file.read_exact_at(&mut last_block[..existing], from)?;
        Ok(Some(Box::new(PaddedFile {
            direct,
            end,
            last_block,
        })))
    }

    /// After an error, `self` is unchanged, and everything from `self.end` on counts as padding.
    fn append(&mut self, file: &File, slices: &[IoSlice<'_>], buffer: &mut [u8]) -> io::Result<()> {
        let (mut position, mut filled) = (page_start(self.end), 0);
        let slices = slices.iter().map(|slice| &**slice);
        for mut rest in std::iter::once(&*self.last_block).chain(slices) {
            while !rest.is_empty() {
                if filled == buffer.len() {
                    self.write_blocks(file, buffer, position)?;
                    (position, filled) = (position + filled as u64, 0);
                }
                let (part, others) = rest.split_at(rest.len().min(buffer.len() - filled));
                buffer[filled..][..part.len()].copy_from_slice(part);
                (filled, rest) = (filled + part.len(), others);
            }
        }
        let length = filled.next_multiple_of(page_size());
        let padding = PADDING_PREFIX.into_iter().chain(std::iter::repeat(0));
        (buffer[filled..length].iter_mut().zip(padding)).for_each(|(byte, value)| *byte = value);
        self.write_blocks(file, &buffer[..length], position)?;
        self.end = position + filled as u64;
        self.last_block.clear();
        (self.last_block).extend_from_slice(&buffer[page_start(filled as u64) as usize..filled]);
        Ok(())
    }

    fn cut(&self, file: &File) -> io::Result<()> {
        let mut block = self.last_block.clone();
        block.resize(block.len().next_multiple_of(page_size()), 0);
        // This only spares the kernel a read of that block, which may have become unreadable.
        let _ = file.write_all_at(&block, page_start(self.end));
        file.set_len(self.end)
    }

    /// A failed direct write may have destroyed acknowledged bytes in its first block, and no later sync
    /// would report that. The page cache therefore gets the same blocks, and their sync decides.
    fn write_blocks(&self, file: &File, blocks: &[u8], position: u64) -> io::Result<()> {
        (self.direct.write_all_at(blocks, position))
            .or_else(|_| file.write_all_at(blocks, position))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::test_disk::on_disk;

    #[test]
    fn the_blocks_of_a_failed_direct_write_go_to_the_page_cache() {
        let Some(dir) = on_disk() else { return };
        let path = dir.path().join("file");
        let file = File::create_new(&path).unwrap();
        // As if the failed write had destroyed the earlier bytes.
        file.write_all_at(&[0xEE; 100], 0).unwrap();
        let mut padded = PaddedFile {
            direct: File::open(&path).unwrap(),
            end: 100,
            last_block: vec![1; 100],
        };
        let mut buffer = vec![0; 2 * page_size()];
        let batch = vec![2; 5 * page_size()];
        (padded.append(&file, &[IoSlice::new(&batch)], &mut buffer)).unwrap();
        padded.cut(&file).unwrap();
        assert!(std::fs::read(&path).unwrap() == [vec![1; 100], batch].concat());
    }
}

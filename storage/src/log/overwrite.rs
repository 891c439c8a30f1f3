//! Overwrites the corrupt blocks of a segment.
//!
//! Only a write of a whole block replaces a bad one. For a part, the kernel would first read the rest.

use super::PartitionLog;
use super::segment::{Segment, preserving_mtime};
use crate::bad_block::{self, BLOCK_BYTES};
use crate::error::StorageError;
use crate::platform;
use std::fs::File;
use std::num::NonZeroU64;
use std::os::unix::fs::FileExt;
use std::path::Path;
use std::sync::Arc;

fn block_bytes() -> u64 {
    BLOCK_BYTES.max(rustix::param::page_size() as u64)
}

/// Replaces the block in which the first `length` bytes of `file` end with zeros if it is bad, and cuts the
/// file to that length. Returns whether it has.
pub fn zero_bad_tail(file: &File, path: &Path, length: u64) -> bool {
    let mut block = vec![0; block_bytes() as usize];
    let used = length % block_bytes();
    let read = bad_block::read_around(file, path, &mut block[..used as usize], length - used);
    matches!(read, Ok(Some(_)))
        && file.write_all_at(&block, length - used).is_ok()
        && file.set_len(length).is_ok()
}

impl PartitionLog {
    /// Durably restores published bytes of `segment`, unless it has left the log.
    pub(super) fn overwrite(
        &self,
        segment: &Arc<Segment>,
        position: u64,
        bytes: &[u8],
    ) -> Result<(), StorageError> {
        let _guard = self.dir_guard.hold()?;
        let _swap = self.swap_lock.lock();
        if !self.is_listed(segment) {
            return Ok(());
        }
        // A direct write repeats the last block from memory, and fails beside a write to the page cache.
        let _speculating = (!segment.is_closed()).then(|| self.speculating.lock());
        segment.end_direct_writes()?;
        let path = segment.path();
        let io = |error| StorageError::io(path, error);
        // The kernel reports a failed write once to each open file, and a checkpoint must see it too.
        let file = File::options()
            .read(true)
            .write(true)
            .open(path)
            .map_err(io)?;
        let end = position + bytes.len() as u64;
        let from = position - position % block_bytes();
        let to = end.next_multiple_of(block_bytes());
        let write = || {
            let published = segment.bytes().min(to);
            let mut blocks = vec![0; (to - from) as usize];
            let (before, rest) = blocks.split_at_mut((position - from) as usize);
            let (middle, after) = rest.split_at_mut(bytes.len());
            middle.copy_from_slice(bytes);
            bad_block::read_around(&file, path, before, from)?;
            bad_block::read_around(&file, path, &mut after[..(published - end) as usize], end)?;
            // Speculative batches may follow the published ones.
            if segment.written_end() > published {
                blocks.truncate((published - from) as usize);
            }
            let write = || {
                file.write_all_at(&blocks, from)?;
                match from + blocks.len() as u64 > published {
                    true => file.set_len(published),
                    false => Ok(()),
                }
            };
            preserving_mtime(&file, write).map_err(io)
        };
        match to > segment.bytes() {
            true => self.writer.lock().on_disk(write)?,
            false => write()?,
        }
        file.sync_data().map_err(io)?;
        // Not every disk remaps a bad sector when it is written.
        platform::evict(&file, from, NonZeroU64::new(to - from));
        match bad_block::read_around(&file, path, &mut vec![0; bytes.len()], position)? {
            Some(at) => Err(io(std::io::Error::other(format!(
                "the block at byte {at} stays unreadable"
            )))),
            None => Ok(()),
        }
    }
}

//! The aborted transactions whose markers lie in one segment, in the format of Kafka's `.txnindex`.
//!
//! An entry has 34 bytes, big-endian: version 0, the producer ID, the transaction's first offset in
//! this partition, the offset of its marker, and the last stable offset after the marker. Entries
//! are in marker order. Those of the active segment are kept in memory and written when the segment
//! is synced. Of a closed segment, only a summary of each block of entries stays in memory, and a
//! fetch reads the blocks that concern it.

use super::files::sync_data;
use super::index::append;
use super::scan::unless_corrupt;
use super::segment::file_name;
use crate::bad_block;
use crate::error::StorageError;
use crate::ids::{Offset, ProducerId};
use parking_lot::RwLock;
use std::borrow::Cow;
use std::fs::{File, OpenOptions};
use std::io::ErrorKind;
use std::ops::Range;
use std::os::unix::fs::FileExt;
use std::path::{Path, PathBuf};
use std::sync::Arc;

pub(super) const ENTRY_BYTES: usize = 34;
/// Entries per block, which then has about the size of a page. Stored checksums depend on it.
const BLOCK_ENTRIES: usize = 120;
/// The checksum and the file of an index whose entries are unknown. A start accepts neither.
const LOST_CHECKSUM: u32 = u32::MAX;
pub const LOST_FILE: &[u8] = &[0xff];

/// One aborted transaction in one partition.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct AbortedTransaction {
    pub producer_id: ProducerId,
    pub first_offset: Offset,
    /// Offset of the abort marker.
    pub last_offset: Offset,
    /// The last stable offset just after the marker was written. A reader that stays below it needs
    /// no later entries.
    pub last_stable_offset: Offset,
}

impl AbortedTransaction {
    fn bytes(&self) -> [u8; ENTRY_BYTES] {
        let mut out = [0; ENTRY_BYTES];
        out[2..10].copy_from_slice(&self.producer_id.to_be_bytes());
        out[10..18].copy_from_slice(&self.first_offset.to_be_bytes());
        out[18..26].copy_from_slice(&self.last_offset.to_be_bytes());
        out[26..34].copy_from_slice(&self.last_stable_offset.to_be_bytes());
        out
    }

    pub(super) fn parse(entry: &[u8]) -> Option<AbortedTransaction> {
        let field = |at: usize| Some(i64::from_be_bytes(entry.get(at..at + 8)?.try_into().ok()?));
        let parsed = AbortedTransaction {
            producer_id: field(2)?,
            first_offset: field(10)?,
            last_offset: field(18)?,
            last_stable_offset: field(26)?,
        };
        let valid = entry[..2] == [0, 0] && parsed.first_offset <= parsed.last_offset;
        valid.then_some(parsed)
    }
}

/// The bounds and the checksum of a block of consecutive entries.
#[derive(Clone, Copy, PartialEq, Eq)]
struct Block {
    first_offset_min: Offset,
    last_offset_max: Offset,
    last_stable_offset_max: Offset,
    crc: u32,
}

impl Block {
    const EMPTY: Block = Block {
        first_offset_min: Offset::MAX,
        last_offset_max: Offset::MIN,
        last_stable_offset_max: Offset::MIN,
        crc: 0,
    };

    fn with(self, entry: &AbortedTransaction) -> Block {
        let mut hasher = crc32fast::Hasher::new_with_initial(self.crc);
        hasher.update(&entry.bytes());
        Block {
            crc: hasher.finalize(),
            first_offset_min: self.first_offset_min.min(entry.first_offset),
            last_offset_max: self.last_offset_max.max(entry.last_offset),
            last_stable_offset_max: self.last_stable_offset_max.max(entry.last_stable_offset),
        }
    }

    fn of(entries: &[AbortedTransaction]) -> Block {
        entries.iter().fold(Block::EMPTY, Block::with)
    }
}

fn blocks_of(entries: &[AbortedTransaction]) -> Vec<Block> {
    entries.chunks(BLOCK_ENTRIES).map(Block::of).collect()
}

/// The aborted transaction index of one segment.
pub struct TxnIndex {
    path: PathBuf,
    /// `None` if the entries are only on disk.
    entries: Option<Arc<Vec<AbortedTransaction>>>,
    blocks: Vec<Block>,
    count: usize,
    persisted: usize,
    closed: bool,
    /// Set when the entries can no longer be reloaded from the file.
    pinned: bool,
    /// The entries are unknown until they are rebuilt from the batches.
    is_lost: bool,
}

impl TxnIndex {
    pub fn empty(dir: &Path, base_offset: Offset) -> TxnIndex {
        TxnIndex {
            path: dir.join(file_name(base_offset, "txnindex")),
            entries: Some(Arc::default()),
            blocks: Vec::new(),
            count: 0,
            persisted: 0,
            closed: false,
            pinned: false,
            is_lost: false,
        }
    }

    /// Loads the file. The segment's markers lie below `end`; later entries, which a crash may have
    /// left in the active segment's index, are truncated. Returns `None` if the file is invalid.
    pub fn load(
        dir: &Path,
        base_offset: Offset,
        end: Offset,
        closed: bool,
    ) -> Result<Option<TxnIndex>, StorageError> {
        let mut index = TxnIndex::empty(dir, base_offset);
        let bytes = match bad_block::read(&index.path) {
            Err(e) if bad_block::is_bad_block(&e) => return Ok(None),
            Err(e) if e.kind() == ErrorKind::NotFound => {
                index.closed = closed;
                return Ok(Some(index));
            }
            other => other.map_err(|e| StorageError::io(&index.path, e))?,
        };
        let mut entries: Vec<AbortedTransaction> = Vec::new();
        let (chunks, rest) = bytes.as_chunks::<ENTRY_BYTES>();
        let complete = rest.is_empty();
        for chunk in chunks {
            let entry = AbortedTransaction::parse(chunk);
            let after = entries.last().map_or(base_offset - 1, |e| e.last_offset);
            match entry {
                // The remaining entries belong to truncated batches.
                Some(entry) if entry.last_offset >= end && !closed => break,
                Some(entry) if entry.last_offset > after && entry.last_offset < end => {
                    entries.push(entry);
                }
                // A torn tail in the active segment's index.
                _ if !closed => break,
                _ => return Ok(None),
            }
        }
        if closed && !complete {
            return Ok(None);
        }
        index.blocks = blocks_of(&entries);
        index.count = entries.len();
        index.persisted = entries.len();
        index.closed = closed;
        index.entries = (!closed || entries.is_empty()).then(|| Arc::new(entries));
        let kept = index.persisted * ENTRY_BYTES;
        if kept != bytes.len() {
            OpenOptions::new()
                .write(true)
                .open(&index.path)
                .and_then(|f| f.set_len(kept as u64))
                .map_err(|e| StorageError::io(&index.path, e))?;
        }
        Ok(Some(index))
    }

    /// Creates the index of a closed segment, and the bytes that the caller must write to `path`.
    pub fn of_closed(path: PathBuf, entries: Vec<AbortedTransaction>) -> (TxnIndex, Vec<u8>) {
        let bytes = entries.iter().flat_map(AbortedTransaction::bytes).collect();
        let index = TxnIndex {
            path,
            blocks: blocks_of(&entries),
            count: entries.len(),
            persisted: entries.len(),
            closed: true,
            pinned: false,
            is_lost: false,
            entries: entries.is_empty().then(Arc::default),
        };
        (index, bytes)
    }

    /// Replaces all entries.
    pub fn replace(&mut self, entries: Vec<AbortedTransaction>) {
        self.blocks = blocks_of(&entries);
        self.count = entries.len();
        self.persisted = 0;
        self.entries = Some(Arc::new(entries));
        self.is_lost = false;
    }

    /// Makes all lookups fail until [`TxnIndex::replace`] is called.
    pub fn mark_lost(&mut self) {
        self.replace(Vec::new());
        self.is_lost = true;
    }

    pub fn is_lost(&self) -> bool {
        self.is_lost
    }

    fn corruption(&self) -> StorageError {
        let reason = "the aborted transaction index is incomplete or corrupt";
        StorageError::corrupt(&self.path, reason)
    }

    pub fn push(&mut self, entry: AbortedTransaction) {
        match self.blocks.get_mut(self.count / BLOCK_ENTRIES) {
            Some(block) => *block = block.with(&entry),
            None => self.blocks.push(Block::of(&[entry])),
        }
        self.count += 1;
        // The entries of the active segment are always in memory.
        Arc::make_mut(self.entries.get_or_insert_default()).push(entry);
    }

    /// The checksum that a checkpoint stores, because Kafka's format has none. `None` without entries.
    pub fn checksum(&self) -> Option<u32> {
        if self.is_lost {
            return Some(LOST_CHECKSUM);
        }
        self.blocks
            .iter()
            .map(|block| block.crc)
            .reduce(u32::wrapping_add)
    }

    /// The length of the file, as far as it has been written.
    pub fn file_bytes(&self) -> usize {
        self.persisted * ENTRY_BYTES
    }

    /// Whether `bytes` are the first entries, or all of them if they are not in memory.
    pub fn begins_with(&self, bytes: &[u8]) -> bool {
        let parsed = bytes
            .as_chunks::<ENTRY_BYTES>()
            .0
            .iter()
            .map(|entry| AbortedTransaction::parse(entry));
        let parsed: Option<Vec<_>> = parsed.collect();
        parsed.is_some_and(|parsed| match &self.entries {
            Some(entries) => entries.starts_with(&parsed),
            None => blocks_of(&parsed) == self.blocks,
        })
    }

    pub fn is_in_memory(&self) -> bool {
        self.entries.is_some()
    }

    /// All entries, loaded from the file if they are not in memory.
    pub fn entries(&self) -> Result<Arc<Vec<AbortedTransaction>>, StorageError> {
        if self.is_lost {
            return Err(self.corruption());
        }
        if let Some(entries) = &self.entries {
            return Ok(entries.clone());
        }
        self.read_blocks(0..self.blocks.len())
            .map(|entries| Arc::new(entries.into_owned()))
    }

    /// The offset at which the earliest of the transactions began.
    pub fn first_offset(&self) -> Option<Offset> {
        let known = self.blocks.iter().map(|block| block.first_offset_min);
        known.chain(self.is_lost.then_some(0)).min()
    }

    /// Adds the transactions with batches in `[from, until)` to `found`. Returns true if later
    /// segments cannot have any.
    pub fn collect_overlapping(
        &self,
        from: Offset,
        until: Offset,
        found: &mut Vec<AbortedTransaction>,
    ) -> Result<bool, StorageError> {
        if self.is_lost {
            return Err(self.corruption());
        }
        let first = self.blocks.partition_point(|b| b.last_offset_max < from);
        for (number, block) in self.blocks.iter().enumerate().skip(first) {
            if block.first_offset_min < until {
                let entries = self.read_blocks(number..number + 1)?;
                let later = entries.iter().filter(|e| e.last_offset >= from);
                found.extend(later.filter(|e| e.first_offset < until).copied());
            }
            if block.last_stable_offset_max >= until {
                return Ok(true);
            }
        }
        Ok(false)
    }

    /// The entries of `blocks`, from the file if they are not in memory.
    fn read_blocks(
        &self,
        blocks: Range<usize>,
    ) -> Result<Cow<'_, [AbortedTransaction]>, StorageError> {
        let range = blocks.start * BLOCK_ENTRIES..self.count.min(blocks.end * BLOCK_ENTRIES);
        if let Some(entries) = &self.entries {
            return Ok(Cow::Borrowed(&entries[range]));
        }
        let mut bytes = vec![0; range.len() * ENTRY_BYTES];
        let position = (range.start * ENTRY_BYTES) as u64;
        let read = || File::open(&self.path)?.read_exact_at(&mut bytes, position);
        let read = bad_block::checked(&self.path, position, read);
        let entries: Option<Vec<AbortedTransaction>> = match read {
            Ok(()) => bytes
                .as_chunks::<ENTRY_BYTES>()
                .0
                .iter()
                .map(|entry| AbortedTransaction::parse(entry))
                .collect(),
            Err(e) if matches!(e.kind(), ErrorKind::UnexpectedEof | ErrorKind::NotFound) => None,
            Err(e) => return Err(StorageError::io(&self.path, e)),
        };
        let expected = &self.blocks[blocks];
        match entries {
            Some(entries) if blocks_of(&entries) == expected => Ok(Cow::Owned(entries)),
            _ => Err(self.corruption()),
        }
    }

    /// Keeps the entries in memory, because the file is about to be removed or replaced.
    pub fn pin(&mut self) -> Result<(), StorageError> {
        match unless_corrupt(self.entries())? {
            Some(entries) => self.entries = Some(entries),
            None => self.mark_lost(),
        }
        self.pinned = true;
        Ok(())
    }

    /// Marks the index complete. Its memory is freed once the entries are on disk.
    pub fn close(&mut self) {
        self.closed = true;
        self.evict_persisted();
    }

    fn evict_persisted(&mut self) {
        if self.closed && !self.pinned && self.persisted == self.count && self.count > 0 {
            self.entries = None;
        }
    }

    /// Writes the new entries and syncs the file, without holding the lock meanwhile. Must
    /// not be called concurrently. A segment without entries has no file.
    pub fn sync(index: &RwLock<TxnIndex>) -> Result<(), StorageError> {
        let (path, bytes, at, count) = {
            let index = index.read();
            let fresh = index.entries.as_ref().map(|all| &all[index.persisted..]);
            let Some(fresh @ [_, ..]) = fresh else {
                return Ok(());
            };
            let bytes: Vec<u8> = fresh.iter().flat_map(AbortedTransaction::bytes).collect();
            let at = index.persisted * ENTRY_BYTES;
            (index.path.clone(), bytes, at, index.count)
        };
        let synced = sync_data(&append(&path, &bytes, at)?);
        let mut index = index.write();
        synced.map_err(|e| StorageError::io(&index.path, e))?;
        index.persisted = count;
        index.evict_persisted();
        Ok(())
    }
}

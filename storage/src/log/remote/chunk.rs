//! A downloaded chunk of an object, which serves reads as a segment does.

use super::ADOPTED_EPOCH;
use super::object::{ChunkInfo, Footer, ObjectError, invalid};
use super::ranges::RemoteRange;
use crate::batch::{BatchHeader, HEADER_BYTES};
use crate::deferred_delete::SharedFile;
use crate::error::StorageError;
use crate::ids::Offset;
use crate::log::epochs::EPOCH_FIELD;
use crate::log::lookup::{TimestampedOffset, find_in_batch};
use crate::log::read::LogRead;
use crate::log::slice::Slice;
use crate::log::txn_index::AbortedTransaction;
use crate::log::window::Windows;
use crate::platform;
use bytes::Bytes;
use std::io::{self, Write as _};
use std::ops::Range;
use std::os::unix::fs::FileExt as _;
use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

/// The least distance between two indexed batches.
const INDEX_INTERVAL_BYTES: usize = 16 << 10;
/// Each part of a chunk's file with this size has a checksum in memory.
const CHECKED_BYTES: usize = 16 << 10;

/// The verified batches of one chunk.
pub struct RemoteChunk {
    /// Identifies the object within its partition.
    pub nonce: u64,
    info: ChunkInfo,
    /// The base offset and position of some batches, including the first.
    index: Vec<(Offset, usize)>,
    aborted: Vec<AbortedTransaction>,
    data: Data,
    has_failed: AtomicBool,
}

enum Data {
    Memory(Bytes),
    /// A file without a name, and its checksums. Each read maps it anew, so an unused chunk has no
    /// resident pages.
    File(Arc<SharedFile>, Vec<u32>),
}

impl RemoteChunk {
    /// Verifies the downloaded `bytes` of the chunk `info` of an object.
    ///
    /// # Errors
    /// Fails if the bytes differ from those that were uploaded.
    pub fn verify(
        range: &RemoteRange,
        footer: &Footer,
        info: ChunkInfo,
        mut bytes: Bytes,
    ) -> Result<RemoteChunk, ObjectError> {
        if bytes.len() as u64 != info.bytes || crc32fast::hash(&bytes) != info.crc {
            let (base, last) = (info.base, info.end - 1);
            return invalid(format!("checksum mismatch in offsets {base} to {last}"));
        }
        let mut index: Vec<(Offset, usize)> = Vec::new();
        let mut epoch_positions = Vec::new();
        let (mut next, mut end) = (info.base, 0);
        for (header, position) in batches(&bytes, 0) {
            let after = next.checked_add(i64::from(header.last_offset_delta) + 1);
            let Some(after) = after.filter(|after| *after > next && header.base_offset == next)
            else {
                break;
            };
            if index
                .last()
                .is_none_or(|(_, at)| position - at >= INDEX_INTERVAL_BYTES)
            {
                index.push((next, position));
            }
            epoch_positions.extend(range.is_adopted.then_some(position));
            next = after;
            end = position + header.size_in_bytes();
        }
        if (next, end) != (info.end, bytes.len()) {
            return invalid(format!("the batch at offset {next} is invalid"));
        }
        if range.is_adopted {
            let mut patched = Vec::from(bytes);
            for position in epoch_positions {
                patched[position..][EPOCH_FIELD].copy_from_slice(&ADOPTED_EPOCH.to_be_bytes());
            }
            bytes = patched.into();
        }
        Ok(RemoteChunk {
            nonce: range.nonce,
            info,
            index,
            aborted: footer.aborted_in(&info),
            data: Data::Memory(bytes),
            has_failed: AtomicBool::new(false),
        })
    }

    /// Moves the batches from memory to a file without a name in `dir`, which needs no cleanup.
    ///
    /// # Errors
    /// Fails if the file cannot be written. The chunk then stays in memory.
    pub fn move_to_disk(&mut self, dir: &Path) -> io::Result<()> {
        if let Data::Memory(bytes) = &self.data {
            let mut file = platform::unnamed_file(dir)?;
            file.write_all(bytes)?;
            let checksums = bytes.chunks(CHECKED_BYTES).map(crc32fast::hash).collect();
            self.data = Data::File(Arc::new(file.into()), checksums);
        }
        Ok(())
    }

    pub fn info(&self) -> &ChunkInfo {
        &self.info
    }

    /// Whether the file has failed a read, so that the chunk must be downloaded again.
    pub fn has_failed(&self) -> bool {
        self.has_failed.load(Ordering::Relaxed)
    }

    /// All batches of the chunk.
    ///
    /// # Errors
    /// Fails if the chunk's file cannot be read.
    pub fn all(&self) -> Result<Bytes, StorageError> {
        self.bytes(0..self.info.bytes as usize)
    }

    fn bytes(&self, range: Range<usize>) -> Result<Bytes, StorageError> {
        let (file, checksums) = match &self.data {
            Data::Memory(bytes) => return Ok(bytes.slice(range)),
            Data::File(file, checksums) => (file, checksums),
        };
        let first = range.start / CHECKED_BYTES;
        let from = first * CHECKED_BYTES;
        let until = range
            .end
            .next_multiple_of(CHECKED_BYTES)
            .min(self.info.bytes as usize);
        let mut bytes = vec![0; until - from];
        let read = file.read_exact_at(&mut bytes, from as u64).and_then(|()| {
            let mut parts = bytes.chunks(CHECKED_BYTES).zip(&checksums[first..]);
            match parts.all(|(part, checksum)| crc32fast::hash(part) == *checksum) {
                true => Ok(()),
                false => Err(io::Error::other("checksum mismatch")),
            }
        });
        self.has_failed.fetch_or(read.is_err(), Ordering::Relaxed);
        read.map_err(cache_error)?;
        Ok(Bytes::from(bytes).slice(range.start - from..range.end - from))
    }

    fn slice(&self, range: Range<usize>) -> Result<Slice, StorageError> {
        let (from, to) = (range.start as u64, range.end as u64);
        let bytes = self.bytes(range)?;
        let Data::File(file, _) = &self.data else {
            return Ok(bytes.into());
        };
        let view = Windows::default().map(file.clone(), from, to, self.info.bytes);
        Ok(Slice::copy_of(
            view.map_err(cache_error)?.part(from, to),
            bytes,
        ))
    }

    /// As [`PartitionLog::read`](crate::log::PartitionLog::read), up to the end of the chunk, which
    /// must hold `from`.
    ///
    /// # Errors
    /// Fails if the chunk's file cannot be read.
    pub fn read(
        &self,
        from: Offset,
        upper: Offset,
        max_bytes: usize,
        min_one_batch: bool,
    ) -> Result<LogRead, StorageError> {
        let mut read = LogRead {
            next_offset: from,
            is_behind: true,
            ..LogRead::default()
        };
        let after = self.index.partition_point(|(base, _)| *base <= from);
        let headers = self.headers(after.saturating_sub(1))?;
        let first = headers.iter().find(|(h, _)| h.last_offset() >= from);
        let Some(&(first, start)) = first.filter(|_| from < upper) else {
            return Ok(read);
        };
        let required = if min_one_batch {
            first.size_in_bytes()
        } else {
            0
        };
        let limit = start.saturating_add(max_bytes.max(required));
        let is_within = |(base, at): &(Offset, usize)| *base < upper && *at <= limit;
        let last = self.index.partition_point(is_within).saturating_sub(1);
        let (mut end, mut headers) = (start, headers);
        if self.index[last].1 > start {
            (read.next_offset, end) = self.index[last];
            headers = self.headers(last)?;
        }
        for (header, position) in headers.into_iter().filter(|(_, at)| *at >= start) {
            if header.base_offset >= upper || position + header.size_in_bytes() > limit {
                break;
            }
            read.next_offset = header.last_offset() + 1;
            end = position + header.size_in_bytes();
        }
        read.bytes = end - start;
        if end > start {
            read.slices.push(self.slice(start..end)?);
        }
        Ok(read)
    }

    /// The headers and positions of the batches from entry `i` of the index up to the next entry.
    fn headers(&self, i: usize) -> Result<Vec<(BatchHeader, usize)>, StorageError> {
        let (from, length) = (self.index[i].1, self.info.bytes as usize);
        let until = self.index.get(i + 1).map_or(length, |next| next.1);
        let until = until.min(from + INDEX_INTERVAL_BYTES + HEADER_BYTES);
        let bytes = self.bytes(from..until)?;
        let (mut headers, mut at) = (Vec::new(), 0);
        while let Some(rest) = bytes.get(at..).filter(|rest| !rest.is_empty()) {
            let header = BatchHeader::parse(rest)?;
            headers.push((header, from + at));
            at += header.size_in_bytes();
        }
        Ok(headers)
    }

    /// The aborted transactions with batches in `[from, until)`.
    pub fn aborted_transactions(&self, from: Offset, until: Offset) -> Vec<AbortedTransaction> {
        let overlaps = |a: &&AbortedTransaction| a.last_offset >= from && a.first_offset < until;
        self.aborted.iter().filter(overlaps).copied().collect()
    }

    /// The first record at or after `start` whose timestamp is at least `timestamp`.
    ///
    /// # Errors
    /// Fails if the batches cannot be read.
    pub fn offset_for_timestamp(
        &self,
        timestamp: i64,
        start: Offset,
    ) -> Result<Option<TimestampedOffset>, StorageError> {
        let all = self.all()?;
        for (header, position) in self.batches_from(&all, start) {
            if header.max_timestamp >= timestamp {
                let batch = &all[position..][..header.size_in_bytes()];
                let matches = |ts, offset| ts >= timestamp && offset >= start;
                if let Some(found) = find_in_batch(batch, &header, start, matches)? {
                    return Ok(Some(found));
                }
            }
        }
        Ok(None)
    }

    /// The largest timestamp at or after `start`.
    ///
    /// # Errors
    /// Fails if the batches cannot be read.
    pub fn max_timestamp_from(&self, start: Offset) -> Result<Option<i64>, StorageError> {
        let all = self.all()?;
        let mut max = None;
        for (header, position) in self.batches_from(&all, start) {
            if header.base_offset >= start {
                max = max.max((header.record_count > 0).then_some(header.max_timestamp));
                continue;
            }
            let batch = &all[position..][..header.size_in_bytes()];
            find_in_batch(batch, &header, start, |timestamp, offset| {
                max = max.max((offset >= start).then_some(timestamp));
                false
            })?;
        }
        Ok(max)
    }

    /// The batches of `all` from the one that holds `offset`, with their positions.
    fn batches_from<'a>(
        &self,
        all: &'a [u8],
        offset: Offset,
    ) -> impl Iterator<Item = (BatchHeader, usize)> + use<'a> {
        let after = self.index.partition_point(|(base, _)| *base <= offset);
        let position = self.index[..after].last().map_or(0, |(_, at)| *at);
        batches(all, position).skip_while(move |(header, _)| header.last_offset() < offset)
    }
}

fn cache_error(error: io::Error) -> StorageError {
    StorageError::io(Path::new("the remote storage cache"), error)
}

/// The whole batches of `bytes` from `position` on, with their positions.
pub(super) fn batches(
    bytes: &[u8],
    mut position: usize,
) -> impl Iterator<Item = (BatchHeader, usize)> {
    std::iter::from_fn(move || {
        let header = BatchHeader::parse(bytes.get(position..)?).ok()?;
        let start = position;
        position += header.size_in_bytes();
        (position <= bytes.len()).then_some((header, start))
    })
}

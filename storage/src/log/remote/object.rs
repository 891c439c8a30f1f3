//! The format of an object in remote storage.
//!
//! | Part | Contents |
//! |---|---|
//! | batches | as in a segment, without gaps; divided into *chunks*, the unit of a download |
//! | footer | [`Footer`], as a protocol buffer |
//! | trailer | the footer's length and CRC-32, as little-endian `u32`, and `TIDESEG1` |

use super::cut::{CutTransaction, FooterTransactions};
use super::ranges::RemoteRange;
use crate::batch::BatchHeader;
use crate::ids::{LeaderEpoch, Offset};
use crate::log::txn_index::AbortedTransaction;
use bytes::Bytes;
use prost::Message;

const MAGIC: [u8; 8] = *b"TIDESEG1";
pub const TRAILER_BYTES: usize = 16;
/// A chunk ends with the batch that reaches this size.
pub const CHUNK_BYTES: u64 = 8 << 20;

/// An object, or a part of one, is invalid.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("{0}")]
pub struct ObjectError(pub(super) String);

pub(super) fn invalid<T>(reason: impl Into<String>) -> Result<T, ObjectError> {
    Err(ObjectError(reason.into()))
}

/// Describes the batches of an object.
#[derive(Clone, PartialEq, Eq, Message)]
pub struct Footer {
    /// In order, and never empty.
    #[prost(message, repeated, tag = "1")]
    pub chunks: Vec<ChunkInfo>,
    /// All aborted transactions with batches in the object. Only records below the last stable
    /// offset are uploaded, so the list is complete.
    #[prost(message, repeated, tag = "2")]
    aborted: Vec<AbortedRecord>,
    /// The log start offset at the time of the upload.
    #[prost(int64, tag = "3")]
    pub log_start_offset: Offset,
    /// See [`RemoteRange::first_timestamp`].
    #[prost(int64, tag = "4")]
    first_timestamp: i64,
    /// See [`RemoteRange::retention_timestamp`].
    #[prost(int64, tag = "5")]
    retention_timestamp: i64,
    /// `None` in objects from before `metadata.version` 8.
    #[prost(message, optional, tag = "6")]
    pub transactions: Option<FooterTransactions>,
}

/// The batches of the offsets `[base, end)`, and their place in the object.
#[derive(Clone, Copy, PartialEq, Eq, Message)]
pub struct ChunkInfo {
    #[prost(int64, tag = "1")]
    pub base: Offset,
    #[prost(int64, tag = "2")]
    pub end: Offset,
    #[prost(uint64, tag = "3")]
    pub position: u64,
    #[prost(uint64, tag = "4")]
    pub bytes: u64,
    /// CRC-32 of the bytes. It also covers the header fields that a batch's own checksum omits.
    #[prost(fixed32, tag = "5")]
    pub crc: u32,
    #[prost(int64, tag = "6")]
    pub max_timestamp: i64,
}

#[derive(Clone, Copy, PartialEq, Eq, Message)]
struct AbortedRecord {
    #[prost(int64, tag = "1")]
    producer_id: i64,
    #[prost(int64, tag = "2")]
    first_offset: Offset,
    #[prost(int64, tag = "3")]
    last_offset: Offset,
    #[prost(int64, tag = "4")]
    last_stable_offset: Offset,
}

impl Footer {
    /// The size of the footer and trailer, from the last [`TRAILER_BYTES`] or more of an object.
    ///
    /// # Errors
    /// Fails if the bytes do not end with a trailer of this format.
    pub fn size_from_trailer(tail: &[u8]) -> Result<u64, ObjectError> {
        let (length, _) = trailer(tail)?;
        Ok(u64::from(length) + TRAILER_BYTES as u64)
    }

    /// Decodes the footer and trailer of the object of `range`, whose offsets and `bytes` it must
    /// describe.
    ///
    /// # Errors
    /// Fails if the footer is corrupt or belongs to another object.
    pub fn parse(bytes: &[u8], range: &RemoteRange) -> Result<Footer, ObjectError> {
        let (length, crc) = trailer(bytes)?;
        let body = &bytes[..bytes.len() - TRAILER_BYTES];
        if body.len() != length as usize || crc32fast::hash(body) != crc {
            return invalid("checksum mismatch in the footer");
        }
        let footer = Footer::decode(body).or_else(|e| invalid(format!("footer: {e}")))?;
        let mut next = (range.base, 0_u64);
        for chunk in &footer.chunks {
            let is_sized = (1..=u64::from(u32::MAX)).contains(&chunk.bytes);
            if (chunk.base, chunk.position) != next || chunk.end <= chunk.base || !is_sized {
                return invalid("the footer's chunks are not contiguous");
            }
            next = (chunk.end, chunk.position.saturating_add(chunk.bytes));
        }
        if footer.chunks.is_empty() || next != (range.end, range.bytes) {
            return invalid("the footer describes other records than the object's name");
        }
        Ok(footer)
    }

    fn with_trailer(&self) -> Bytes {
        let mut bytes = self.encode_to_vec();
        let (length, crc) = (bytes.len() as u32, crc32fast::hash(&bytes));
        bytes.extend(length.to_le_bytes());
        bytes.extend(crc.to_le_bytes());
        bytes.extend(MAGIC);
        bytes.into()
    }

    /// Adds the timestamps to a range that was parsed from the object's name.
    pub fn describe(&self, range: RemoteRange) -> RemoteRange {
        let timestamps = self.chunks.iter().map(|chunk| chunk.max_timestamp);
        RemoteRange {
            first_timestamp: self.first_timestamp,
            max_timestamp: timestamps.max().unwrap_or(-1),
            retention_timestamp: self.retention_timestamp,
            ..range
        }
    }

    /// The chunk that holds `offset`.
    pub fn chunk_of(&self, offset: Offset) -> Option<&ChunkInfo> {
        let index = self.chunks.partition_point(|chunk| chunk.end <= offset);
        self.chunks.get(index).filter(|chunk| chunk.base <= offset)
    }

    /// The aborted transactions that overlap `chunk`.
    pub(super) fn aborted_in(&self, chunk: &ChunkInfo) -> Vec<AbortedTransaction> {
        let overlaps =
            |a: &&AbortedRecord| a.first_offset < chunk.end && a.last_offset >= chunk.base;
        let aborted = self.aborted.iter().filter(overlaps);
        let aborted = aborted.map(|a| AbortedTransaction {
            producer_id: a.producer_id,
            first_offset: a.first_offset,
            last_offset: a.last_offset,
            last_stable_offset: a.last_stable_offset,
        });
        aborted.collect()
    }
}

/// The length and checksum of the footer that ends `bytes`.
fn trailer(bytes: &[u8]) -> Result<(u32, u32), ObjectError> {
    let Some((rest, magic)) = bytes.split_last_chunk::<8>() else {
        return invalid("the footer is missing");
    };
    if *magic != MAGIC && magic.starts_with(&MAGIC[..7]) {
        return invalid("the object's format is not known to this build");
    }
    match rest.last_chunk::<8>() {
        Some([a, b, c, d, e, f, g, h]) if *magic == MAGIC => Ok((
            u32::from_le_bytes([*a, *b, *c, *d]),
            u32::from_le_bytes([*e, *f, *g, *h]),
        )),
        _ => invalid("the footer is missing"),
    }
}

/// Builds the footer of an object while its batches are uploaded.
pub struct ObjectWriter {
    chunk_bytes: u64,
    footer: Footer,
    /// The checksum of the last chunk so far.
    hasher: crc32fast::Hasher,
}

impl ObjectWriter {
    /// `chunk_bytes` is [`CHUNK_BYTES`] except in tests.
    pub fn new(chunk_bytes: u64) -> ObjectWriter {
        ObjectWriter {
            chunk_bytes,
            footer: Footer::default(),
            hasher: crc32fast::Hasher::new(),
        }
    }

    /// Makes the footer describe the transactions too; see [`FooterTransactions`]. Call it before the
    /// first batch.
    pub fn trace_transactions(&mut self, log_end_offset: Offset, cut: Vec<CutTransaction>) {
        self.footer.transactions = Some(FooterTransactions {
            log_end_offset,
            cut,
            ..FooterTransactions::default()
        });
    }

    /// The first offset, once there is a batch.
    pub fn base(&self) -> Option<Offset> {
        self.footer.chunks.first().map(|chunk| chunk.base)
    }

    /// Adds the next batches of the object.
    ///
    /// # Errors
    /// Fails unless `batches` are whole and continue the earlier ones without a gap.
    pub fn push(&mut self, mut batches: &[u8]) -> Result<(), ObjectError> {
        while !batches.is_empty() {
            let header = BatchHeader::parse(batches).or_else(|e| invalid(e.to_string()))?;
            let Some((batch, rest)) = batches.split_at_checked(header.size_in_bytes()) else {
                return invalid("a batch is truncated");
            };
            let mut chunk = self.take_open_chunk(&header);
            if chunk.end != header.base_offset {
                return invalid(format!("offset {} is missing", chunk.end));
            }
            if let Some(transactions) = &mut self.footer.transactions {
                transactions.trace.push(&header);
            }
            self.hasher.update(batch);
            chunk.crc = self.hasher.clone().finalize();
            chunk.end = header.last_offset() + 1;
            chunk.bytes += batch.len() as u64;
            if header.record_count > 0 {
                chunk.max_timestamp = chunk.max_timestamp.max(header.max_timestamp);
            }
            self.footer.chunks.push(chunk);
            batches = rest;
        }
        Ok(())
    }

    /// Removes the last chunk if it has room for the batch of `header`, or else starts a new one.
    fn take_open_chunk(&mut self, header: &BatchHeader) -> ChunkInfo {
        let chunks = &mut self.footer.chunks;
        if let Some(open) = chunks.pop_if(|chunk| chunk.bytes < self.chunk_bytes) {
            return open;
        }
        let last = chunks.last().map(|c| (c.end, c.position + c.bytes));
        if last.is_none() {
            self.footer.first_timestamp = header.max_timestamp;
        }
        let (base, position) = last.unwrap_or((header.base_offset, 0));
        self.hasher = crc32fast::Hasher::new();
        ChunkInfo {
            base,
            end: base,
            position,
            max_timestamp: -1,
            ..ChunkInfo::default()
        }
    }

    /// Returns the object's entry for the list, and its last bytes. Records without a timestamp
    /// count as written at `now_ms`.
    ///
    /// # Errors
    /// Fails if the object has no batch.
    pub fn finish(
        mut self,
        (leader_epoch, nonce): (LeaderEpoch, u64),
        aborted: &[AbortedTransaction],
        log_start_offset: Offset,
        now_ms: i64,
    ) -> Result<(RemoteRange, Bytes), ObjectError> {
        let (Some(base), Some(&last)) = (self.base(), self.footer.chunks.last()) else {
            return invalid("the object has no records");
        };
        let aborted = aborted.iter().map(|a| AbortedRecord {
            producer_id: a.producer_id,
            first_offset: a.first_offset,
            last_offset: a.last_offset,
            last_stable_offset: a.last_stable_offset,
        });
        self.footer.aborted = aborted.collect();
        self.footer.log_start_offset = log_start_offset;
        let newest = self.footer.chunks.iter().map(|c| c.max_timestamp).max();
        self.footer.retention_timestamp = newest.filter(|ms| *ms >= 0).unwrap_or(now_ms);
        let bytes = self.footer.with_trailer();
        let range = self.footer.describe(RemoteRange {
            base,
            end: last.end,
            leader_epoch,
            nonce,
            bytes: last.position + last.bytes,
            footer_bytes: bytes.len() as u64,
            ..RemoteRange::default()
        });
        Ok((range, bytes))
    }

    /// Like [`ObjectWriter::finish`], for an object with the same batches as the one that `old`
    /// describes, but fewer records. `range` has its name.
    ///
    /// # Errors
    /// Fails if the batches have other offsets than `range`.
    pub fn finish_as(
        self,
        old: &Footer,
        range: RemoteRange,
    ) -> Result<(RemoteRange, Bytes), ObjectError> {
        let footer = Footer {
            chunks: self.footer.chunks,
            ..old.clone()
        };
        let bytes = footer.with_trailer();
        let range = footer.describe(RemoteRange {
            bytes: footer.chunks.iter().map(|chunk| chunk.bytes).sum(),
            footer_bytes: bytes.len() as u64,
            ..range
        });
        Footer::parse(&bytes, &range).map(|_| (range, bytes))
    }
}

//! The journal's on-disk format: file header, batch header and records.
//!
//! A file is a 4 KiB header block followed by batches, each starting on a 4 KiB boundary. One batch
//! is one sync. Each batch carries its file's key, a random number chosen whenever a file is
//! started, so stale bytes in a recycled file are never mistaken for current ones, whatever clients
//! put in them. Batch numbers continue across files, so a missing batch leaves a gap.

use super::{EntryRecord, EntryReference, Record, StateReference};
use crate::batch::UNCHECKED_BYTES;
use crate::ids::GroupId;
use bytes::Bytes;

pub const BLOCK: usize = 4096;
pub const BATCH_HEADER: usize = 40;
/// Bytes of the first block that are in use.
pub const FILE_HEADER: usize = 28;
const FILE_MAGIC: [u8; 8] = *b"TIDEJRN1";
/// Length of the magic prefix that all versions share.
const MAGIC_PREFIX_BYTES: usize = 7;
const BATCH_MAGIC: u32 = 0x5444_4C42;
/// A larger length means corruption: no record batch can be this long.
const PAYLOAD_MAX: u64 = 1 << 31;

const TAG_ENTRY: u8 = 1;
const TAG_VOTE: u8 = 2;
const TAG_TRUNCATE: u8 = 3;
const TAG_CHECKPOINT: u8 = 4;
const TAG_REMOVE: u8 = 5;
const TAG_COMMITTED: u8 = 6;
const TAG_REFERENCE: u8 = 7;
const TAG_STATE_FILE: u8 = 8;

/// Rounds up to whole blocks.
pub fn blocks(len: usize) -> usize {
    len.div_ceil(BLOCK) * BLOCK
}

/// Header of a file.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct FileHeader {
    pub sequence: u64,
    /// Random; every batch of the file repeats it.
    pub key: u64,
}

impl FileHeader {
    /// The file's first block.
    pub fn block(&self) -> [u8; BLOCK] {
        let mut block = [0; BLOCK];
        block[..8].copy_from_slice(&FILE_MAGIC);
        block[8..16].copy_from_slice(&self.sequence.to_le_bytes());
        block[16..24].copy_from_slice(&self.key.to_le_bytes());
        let crc = crc32fast::hash(&block[..24]);
        block[24..FILE_HEADER].copy_from_slice(&crc.to_le_bytes());
        block
    }

    /// The version of an intact header, if it differs from the one that this build writes.
    pub fn other_version(block: &[u8]) -> Option<char> {
        let block = block.get(..FILE_HEADER)?;
        let crc = u32::from_le_bytes(block[24..].try_into().ok()?);
        let other = block[..MAGIC_PREFIX_BYTES] == FILE_MAGIC[..MAGIC_PREFIX_BYTES]
            && block[..8] != FILE_MAGIC;
        (other && crc == crc32fast::hash(&block[..24]))
            .then_some(char::from(block[MAGIC_PREFIX_BYTES]))
    }

    pub fn parse(block: &[u8]) -> Option<FileHeader> {
        let block = block.get(..FILE_HEADER)?;
        let crc = u32::from_le_bytes(block[24..].try_into().ok()?);
        if block[..8] != FILE_MAGIC || crc != crc32fast::hash(&block[..24]) {
            return None;
        }
        Some(FileHeader {
            sequence: u64::from_le_bytes(block[8..16].try_into().ok()?),
            key: u64::from_le_bytes(block[16..24].try_into().ok()?),
        })
    }
}

/// Header of a batch.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct JournalBatchHeader {
    /// Key of the file.
    pub key: u64,
    pub batch: u64,
    pub payload_bytes: u64,
    pub records: u32,
    /// CRC-32 of the payload.
    pub crc: u32,
}

impl JournalBatchHeader {
    pub fn write(&self, out: &mut [u8]) {
        out[0..4].copy_from_slice(&BATCH_MAGIC.to_le_bytes());
        out[4..12].copy_from_slice(&self.key.to_le_bytes());
        out[12..20].copy_from_slice(&self.batch.to_le_bytes());
        out[20..28].copy_from_slice(&self.payload_bytes.to_le_bytes());
        out[28..32].copy_from_slice(&self.records.to_le_bytes());
        out[32..36].copy_from_slice(&self.crc.to_le_bytes());
        let crc = crc32fast::hash(&out[..36]);
        out[36..40].copy_from_slice(&crc.to_le_bytes());
    }

    pub fn parse(bytes: &[u8]) -> Option<JournalBatchHeader> {
        let bytes = bytes.get(..BATCH_HEADER)?;
        let u32_at = |i: usize| bytes[i..i + 4].try_into().map(u32::from_le_bytes).ok();
        let u64_at = |i: usize| bytes[i..i + 8].try_into().map(u64::from_le_bytes).ok();
        if u32_at(0)? != BATCH_MAGIC || u32_at(36)? != crc32fast::hash(&bytes[..36]) {
            return None;
        }
        let head = JournalBatchHeader {
            key: u64_at(4)?,
            batch: u64_at(12)?,
            payload_bytes: u64_at(20)?,
            records: u32_at(28)?,
            crc: u32_at(32)?,
        };
        (head.payload_bytes <= PAYLOAD_MAX).then_some(head)
    }
}

impl JournalBatchHeader {
    /// Whether `bytes` were written as a batch header of the file with `key`, newer than `last`,
    /// even if they have been corrupted since. If the checksum fails, the magic and key (96 bits)
    /// must still match in all but one byte.
    pub fn resembles_header(bytes: &[u8], key: u64, last: u64) -> bool {
        if let Some(head) = JournalBatchHeader::parse(bytes) {
            return head.key == key && head.batch > last;
        }
        let mut expected = [0; 12];
        expected[..4].copy_from_slice(&BATCH_MAGIC.to_le_bytes());
        expected[4..].copy_from_slice(&key.to_le_bytes());
        let different = bytes
            .iter()
            .zip(expected)
            .filter(|(a, b)| **a != *b)
            .count();
        bytes.len() >= BATCH_HEADER && different <= 1
    }
}

/// Encoded size of a record.
pub fn record_bytes(record: &Record) -> usize {
    9 + match record {
        Record::Entry { entry, .. } => 21 + entry.body.len(),
        Record::Reference { entry, .. } => 17 + 4 + entry.segment.len() + 8 + entry.head.len(),
        Record::Vote { vote, .. } => 4 + vote.len(),
        Record::Truncate { .. } => 9,
        Record::Checkpoint { vote, state, .. } => {
            5 + vote.as_ref().map_or(0, Bytes::len) + 17 + 4 + state.len()
        }
        Record::StateFile { .. } => 20,
        Record::Committed { .. } => 16,
        Record::Remove { .. } => 0,
    }
}

/// Appends an encoded record to `out`.
pub fn write_record(record: &Record, out: &mut Vec<u8>) {
    let head = |tag: u8, group: &GroupId, out: &mut Vec<u8>| {
        out.push(tag);
        out.extend_from_slice(&group.0.to_le_bytes());
    };
    match record {
        Record::Entry { group, entry } => {
            head(TAG_ENTRY, group, out);
            out.extend_from_slice(&entry.index.to_le_bytes());
            out.extend_from_slice(&entry.term.to_le_bytes());
            out.push(entry.kind);
            put_bytes(&entry.body, out);
        }
        Record::Reference { group, entry } => {
            head(TAG_REFERENCE, group, out);
            out.extend_from_slice(&entry.index.to_le_bytes());
            out.extend_from_slice(&entry.term.to_le_bytes());
            out.push(entry.kind);
            put_bytes(entry.segment.as_bytes(), out);
            out.extend_from_slice(&entry.position.to_le_bytes());
            out.extend_from_slice(&entry.head);
        }
        Record::Vote { group, vote } => {
            head(TAG_VOTE, group, out);
            put_bytes(vote, out);
        }
        Record::Truncate { group, after } => {
            head(TAG_TRUNCATE, group, out);
            out.push(u8::from(after.is_some()));
            out.extend_from_slice(&after.unwrap_or(0).to_le_bytes());
        }
        Record::Checkpoint {
            group,
            vote,
            applied,
            state,
        } => {
            head(TAG_CHECKPOINT, group, out);
            out.push(u8::from(vote.is_some()));
            put_bytes(vote.as_deref().unwrap_or_default(), out);
            out.push(u8::from(applied.is_some()));
            let (index, term) = applied.unwrap_or((0, 0));
            out.extend_from_slice(&index.to_le_bytes());
            out.extend_from_slice(&term.to_le_bytes());
            put_bytes(state, out);
        }
        Record::StateFile { group, reference } => {
            head(TAG_STATE_FILE, group, out);
            out.extend_from_slice(&reference.file.to_le_bytes());
            out.extend_from_slice(&reference.end.to_le_bytes());
            out.extend_from_slice(&reference.crc.to_le_bytes());
        }
        Record::Committed { group, index, term } => {
            head(TAG_COMMITTED, group, out);
            out.extend_from_slice(&index.to_le_bytes());
            out.extend_from_slice(&term.to_le_bytes());
        }
        Record::Remove { group } => head(TAG_REMOVE, group, out),
    }
}

fn put_bytes(bytes: &[u8], out: &mut Vec<u8>) {
    out.extend_from_slice(&(bytes.len() as u32).to_le_bytes());
    out.extend_from_slice(bytes);
}

/// Why a record of a valid batch cannot be read.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum DecodeError {
    Malformed,
    /// A record kind that this build does not support. The checksum is valid, so a newer build
    /// wrote it.
    Unknown(u8),
}

/// Reads records one after another.
pub struct RecordReader<'a> {
    bytes: &'a [u8],
}

impl<'a> RecordReader<'a> {
    pub fn new(bytes: &'a [u8]) -> Self {
        RecordReader { bytes }
    }

    pub fn remaining(&self) -> usize {
        self.bytes.len()
    }

    fn take(&mut self, count: usize) -> Option<&'a [u8]> {
        let (taken, rest) = self.bytes.split_at_checked(count)?;
        self.bytes = rest;
        Some(taken)
    }

    fn u8(&mut self) -> Option<u8> {
        Some(self.take(1)?[0])
    }

    fn u64(&mut self) -> Option<u64> {
        Some(u64::from_le_bytes(self.take(8)?.try_into().ok()?))
    }

    fn owned(&mut self) -> Option<Bytes> {
        let len = u32::from_le_bytes(self.take(4)?.try_into().ok()?) as usize;
        Some(Bytes::copy_from_slice(self.take(len)?))
    }

    pub fn next_record(&mut self) -> Result<Record, DecodeError> {
        match self.bytes.first() {
            Some(&tag) if !(TAG_ENTRY..=TAG_STATE_FILE).contains(&tag) => {
                Err(DecodeError::Unknown(tag))
            }
            _ => self.known_record().ok_or(DecodeError::Malformed),
        }
    }

    fn known_record(&mut self) -> Option<Record> {
        let tag = self.u8()?;
        let group = GroupId(self.u64()?);
        Some(match tag {
            TAG_ENTRY => Record::Entry {
                group,
                entry: EntryRecord {
                    index: self.u64()?,
                    term: self.u64()?,
                    kind: self.u8()?,
                    body: self.owned()?,
                },
            },
            TAG_VOTE => Record::Vote {
                group,
                vote: self.owned()?,
            },
            TAG_TRUNCATE => {
                let some = self.u8()? == 1;
                let after = self.u64()?;
                Record::Truncate {
                    group,
                    after: some.then_some(after),
                }
            }
            TAG_CHECKPOINT => {
                let has_vote = self.u8()? == 1;
                let vote = self.owned()?;
                let has_applied = self.u8()? == 1;
                let applied = (self.u64()?, self.u64()?);
                Record::Checkpoint {
                    group,
                    vote: has_vote.then_some(vote),
                    applied: has_applied.then_some(applied),
                    state: self.owned()?,
                }
            }
            TAG_STATE_FILE => Record::StateFile {
                group,
                reference: StateReference {
                    file: self.u64()?,
                    end: self.u64()?,
                    crc: u32::from_le_bytes(self.take(4)?.try_into().ok()?),
                },
            },
            TAG_COMMITTED => Record::Committed {
                group,
                index: self.u64()?,
                term: self.u64()?,
            },
            TAG_REMOVE => Record::Remove { group },
            TAG_REFERENCE => Record::Reference {
                group,
                entry: EntryReference {
                    index: self.u64()?,
                    term: self.u64()?,
                    kind: self.u8()?,
                    segment: std::str::from_utf8(&self.owned()?).ok()?.into(),
                    position: self.u64()?,
                    head: self.take(UNCHECKED_BYTES)?.try_into().ok()?,
                },
            },
            _ => return None,
        })
    }
}

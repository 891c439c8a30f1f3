//! Decodes message sets (magic 0 and 1), the record format of Apache Kafka before 0.11. Old topics
//! may still contain them, and brokers send them unconverted.
//!
//! ```text
//! offset i64 | length i32 | CRC-32 u32 | magic i8 | attributes i8 | timestamp i64 (format 1) |
//! key length i32 | key | value length i32 | value
//! ```
//! The CRC covers everything after itself; a length of -1 means null. Compressed messages are the
//! value of a wrapper message, which carries the offset of the last inner message. With magic 1,
//! inner offsets are relative to the start of the set as it was written (KIP-31).

use super::{
    ATTRIBUTE_COMPRESSION, ATTRIBUTE_LOG_APPEND_TIME, CorruptBatch, FetchedBatch,
    LENGTH_PREFIX_BYTES, MAGIC_AT, first_frame,
};
use crate::TopicPartition;
use crate::record::ConsumerRecord;
use bytes::{Buf, Bytes};
use crc_fast::{CrcAlgorithm, checksum};
use tidelog_records::Compression;

/// The timestamp of a magic 0 message.
const NO_TIMESTAMP: i64 = -1;

#[derive(Debug)]
struct Message {
    offset: i64,
    magic: i8,
    /// Only the bits that have the same meaning in magic 2.
    attributes: i16,
    timestamp_ms: i64,
    key: Option<Bytes>,
    value: Option<Bytes>,
}

impl Message {
    /// Removes the first message from a set. Returns `None` if it is truncated.
    fn take(set: &mut Bytes) -> Result<Option<Message>, CorruptBatch> {
        let Some((offset, total)) = first_frame(set)? else {
            return Ok(None);
        };
        let corrupt = |reason: &str| CorruptBatch {
            offset,
            reason: reason.to_owned(),
        };
        let magic = set[MAGIC_AT] as i8;
        if !(0..=1).contains(&magic) {
            return Err(corrupt("not a message with magic 0 or 1"));
        }
        let mut fields = set.split_to(total).slice(LENGTH_PREFIX_BYTES..);
        let stored = fields.get_u32();
        if stored != checksum(CrcAlgorithm::Crc32IsoHdlc, &fields) as u32 {
            return Err(corrupt("checksum mismatch"));
        }
        fields.advance(1);
        let attributes = i16::from(fields.get_i8());
        let truncated = || corrupt("the message is shorter than its fields");
        let (attribute_mask, timestamp_ms) = if magic == 0 {
            (ATTRIBUTE_COMPRESSION, NO_TIMESTAMP)
        } else {
            let timestamp_ms = fields.try_get_i64().map_err(|_| truncated())?;
            (
                ATTRIBUTE_COMPRESSION | ATTRIBUTE_LOG_APPEND_TIME,
                timestamp_ms,
            )
        };
        Ok(Some(Message {
            offset,
            magic,
            attributes: attributes & attribute_mask,
            timestamp_ms,
            key: get_bytes(&mut fields).ok_or_else(truncated)?,
            value: get_bytes(&mut fields).ok_or_else(truncated)?,
        }))
    }

    fn is_compressed(&self) -> bool {
        self.attributes & ATTRIBUTE_COMPRESSION != 0
    }
}

/// The outer `None` means malformed; the inner one means null.
#[expect(
    clippy::option_option,
    reason = "malformed and null are distinct results"
)]
fn get_bytes(fields: &mut Bytes) -> Option<Option<Bytes>> {
    match fields.try_get_i32().ok()? {
        -1 => Some(None),
        length => {
            let length = usize::try_from(length).ok()?;
            (length <= fields.len()).then(|| Some(fields.split_to(length)))
        }
    }
}

/// Removes the first batch from a message set: either one compressed wrapper message, or all
/// uncompressed messages up to the next wrapper. Returns `None` if the first message is truncated.
pub(super) fn take_batch(set: &mut Bytes) -> Result<Option<FetchedBatch>, CorruptBatch> {
    let whole = set.clone();
    let Some(first) = Message::take(set)? else {
        return Ok(None);
    };
    let mut last_offset = first.offset;
    let records = if first.is_compressed() {
        first.value.unwrap_or_default()
    } else {
        let mut rest = set.clone();
        while let Ok(Some(next)) = Message::take(&mut rest)
            && !next.is_compressed()
        {
            last_offset = next.offset;
            *set = rest.clone();
        }
        whole.slice(..whole.len() - set.len())
    };
    Ok(Some(FetchedBatch {
        magic: first.magic,
        base_offset: first.offset,
        last_offset,
        leader_epoch: super::NO_EPOCH,
        attributes: first.attributes,
        base_timestamp_ms: first.timestamp_ms,
        max_timestamp_ms: first.timestamp_ms,
        producer_id: -1,
        count: 0,
        records,
        skip: false,
    }))
}

/// Appends the records at or after offset `from` of a batch returned by [`take_batch`].
///
/// # Errors
/// Fails if the messages are malformed or decompress to more than `max` bytes.
pub(super) fn read(
    batch: &FetchedBatch,
    topic_partition: &TopicPartition,
    from: i64,
    max: usize,
    out: &mut Vec<ConsumerRecord>,
) -> Result<(), CorruptBatch> {
    let corrupt = |reason: String| CorruptBatch {
        offset: batch.base_offset,
        reason,
    };
    let compressed = batch.is_compressed();
    let mut set: Bytes = if compressed {
        let decompressed = decompress(batch, max).map_err(|e| corrupt(e.to_string()))?;
        decompressed.into()
    } else {
        batch.records.clone()
    };
    let mut messages = Vec::new();
    // Ignore a truncated final message. The broker did not count it as a record either.
    while let Some(message) = Message::take(&mut set)
        .map_err(|inner| corrupt(format!("corrupt inner message: {}", inner.reason)))?
    {
        if compressed && message.is_compressed() {
            return Err(corrupt("an inner message is compressed again".to_owned()));
        }
        messages.push(message);
    }
    let base_offset = match messages.last() {
        Some(last) if compressed && batch.magic == 1 => batch.last_offset - last.offset,
        Some(_) => 0,
        None => return Err(corrupt("the wrapper contains no messages".to_owned())),
    };
    if base_offset < 0 {
        return Err(corrupt(
            "the inner messages start before offset 0".to_owned(),
        ));
    }
    let appended = compressed && batch.attributes & ATTRIBUTE_LOG_APPEND_TIME != 0;
    for message in messages {
        let offset = base_offset + message.offset;
        if offset < from {
            continue;
        }
        out.push(ConsumerRecord {
            topic: topic_partition.topic.clone(),
            partition: topic_partition.partition,
            offset,
            timestamp_ms: if appended && message.magic == 1 {
                batch.max_timestamp_ms
            } else {
                message.timestamp_ms
            },
            key: message.key,
            value: message.value,
            headers: Vec::new(),
        });
    }
    Ok(())
}

fn decompress(batch: &FetchedBatch, max: usize) -> std::io::Result<Vec<u8>> {
    match Compression::from_id(batch.attributes & ATTRIBUTE_COMPRESSION) {
        Some(Compression::Lz4) if batch.magic == 0 => {
            Compression::Lz4.decompress(&with_fixed_checksum(&batch.records), max)
        }
        // Zstandard was introduced after magic 2.
        Some(codec) if codec != Compression::Zstd => codec.decompress(&batch.records, max),
        _ => Err(std::io::Error::other("unknown compression codec")),
    }
}

/// Returns an LZ4 frame with its header checksum recomputed. With magic 0, clients wrongly included
/// the frame's magic number in the checksum, so readers must ignore it (KIP-57).
fn with_fixed_checksum(frame: &[u8]) -> Vec<u8> {
    const FLAGS_AT: usize = 4;
    const HAS_CONTENT_SIZE: u8 = 1 << 3;
    let mut frame = frame.to_vec();
    let has_size = frame
        .get(FLAGS_AT)
        .is_some_and(|flags| flags & HAS_CONTENT_SIZE != 0);
    let checksum_at = if has_size { 14 } else { 6 };
    // The decompressor rejects a shorter frame.
    if checksum_at < frame.len() {
        frame[checksum_at] = (xxh32(&frame[FLAGS_AT..checksum_at]) >> 8) as u8;
    }
    frame
}

/// XXH32 with seed 0, valid only for inputs shorter than 16 bytes.
fn xxh32(bytes: &[u8]) -> u32 {
    const PRIMES: [u32; 5] = [
        0x9e37_79b1,
        0x85eb_ca77,
        0xc2b2_ae3d,
        0x27d4_eb2f,
        0x1656_67b1,
    ];
    let mut hash = PRIMES[4].wrapping_add(bytes.len() as u32);
    let (words, rest) = bytes.as_chunks::<4>();
    for word in words {
        hash = hash.wrapping_add(u32::from_le_bytes(*word).wrapping_mul(PRIMES[2]));
        hash = hash.rotate_left(17).wrapping_mul(PRIMES[3]);
    }
    for &byte in rest {
        hash = hash.wrapping_add(u32::from(byte).wrapping_mul(PRIMES[4]));
        hash = hash.rotate_left(11).wrapping_mul(PRIMES[0]);
    }
    hash = (hash ^ (hash >> 15)).wrapping_mul(PRIMES[1]);
    hash = (hash ^ (hash >> 13)).wrapping_mul(PRIMES[2]);
    hash ^ (hash >> 16)
}

#[cfg(test)]
#[path = "legacy_tests.rs"]
mod tests;

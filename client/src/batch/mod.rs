//! Encodes and decodes Kafka record batches (magic 2). `legacy` decodes the older message formats.
//!
//! ```text
//! base offset i64 | length i32 | leader epoch i32 | magic i8 | CRC-32C u32 | attributes i16 |
//! last offset delta i32 | base timestamp i64 | max timestamp i64 | producer id i64 |
//! producer epoch i16 | base sequence i32 | record count i32 | records
//! ```
//! The CRC covers everything after itself.

mod filter;
mod legacy;

pub use filter::{RecordFilter, RecordHead};

use crate::TopicPartition;
use crate::record::{ConsumerRecord, Header, Record};
use bytes::{Buf, Bytes};
use tidelog_records::Compression;
pub(crate) use tidelog_records::batch::HEADER_BYTES;
use tidelog_records::batch::{
    ATTRIBUTE_COMPRESSION, ATTRIBUTE_CONTROL, ATTRIBUTE_FOR_ONE_GROUP, ATTRIBUTE_LOG_APPEND_TIME,
    ATTRIBUTE_TRANSACTIONAL, BatchHeader, LENGTH_PREFIX_BYTES, RecordFields, batch_crc, get_varint,
    sequence_add,
};

/// Stands for an unknown leader epoch.
pub(crate) const NO_EPOCH: i32 = -1;
/// The smallest valid length: a magic 0 message without key or value.
const LENGTH_MIN: usize = 14;
/// No partition reaches this offset, and sums of smaller offsets cannot overflow.
const OFFSET_MAX: i64 = i64::MAX / 4;
const MAGIC_AT: usize = 16;
const MAGIC: i8 = 2;
/// The maximum size of a record's varints and attributes, excluding its headers.
const RECORD_OVERHEAD_BYTES: usize = 1 + 5 + 10 + 5 + 5 + 5 + 5;

/// The producer ID, epoch and base sequence of a batch, by which the broker detects duplicates.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct ProducerStamp {
    pub id: i64,
    pub epoch: i16,
    pub sequence: i32,
    /// Whether the batch is part of a transaction.
    pub transactional: bool,
}

impl ProducerStamp {
    fn applied_to(self, header: BatchHeader) -> BatchHeader {
        let transactional = if self.transactional {
            ATTRIBUTE_TRANSACTIONAL
        } else {
            0
        };
        BatchHeader {
            attributes: header.attributes & ATTRIBUTE_COMPRESSION | transactional,
            producer_id: self.id,
            producer_epoch: self.epoch,
            base_sequence: self.sequence,
            ..header
        }
    }

    /// The stamp of the batch that follows `count` records. Sequence numbers wrap to 0 after
    /// `i32::MAX`.
    pub(crate) fn after(self, count: i32) -> ProducerStamp {
        if self == ProducerStamp::NONE {
            return self;
        }
        ProducerStamp {
            sequence: sequence_add(self.sequence, count),
            ..self
        }
    }

    /// The stamp of a non-idempotent producer.
    pub(crate) const NONE: ProducerStamp = ProducerStamp {
        id: -1,
        epoch: -1,
        sequence: -1,
        transactional: false,
    };
}

/// A batch that still accepts records.
#[derive(Debug)]
pub(crate) struct BatchBuilder {
    /// Space for the header, followed by the uncompressed records.
    bytes: Vec<u8>,
    count: i32,
    base_timestamp_ms: i64,
    max_timestamp_ms: i64,
}

impl BatchBuilder {
    /// Starts a batch with its first record. `bytes` must be empty.
    pub(crate) fn new(record: &Record, timestamp_ms: i64, mut bytes: Vec<u8>) -> BatchBuilder {
        bytes.reserve(HEADER_BYTES + size_bound(record));
        bytes.resize(HEADER_BYTES, 0);
        let mut batch = BatchBuilder {
            bytes,
            count: 0,
            base_timestamp_ms: timestamp_ms,
            max_timestamp_ms: timestamp_ms,
        };
        batch.push(record, timestamp_ms);
        batch
    }

    /// The uncompressed size so far, in bytes.
    pub(crate) fn len(&self) -> usize {
        self.bytes.len()
    }

    /// The size that the batch can reach without reallocating.
    #[cfg(test)]
    pub(crate) fn capacity(&self) -> usize {
        self.bytes.capacity()
    }

    pub(crate) fn count(&self) -> i32 {
        self.count
    }

    pub(crate) fn push(&mut self, record: &Record, timestamp_ms: i64) {
        self.max_timestamp_ms = self.max_timestamp_ms.max(timestamp_ms);
        let headers = record.headers.iter();
        let fields = RecordFields {
            timestamp_delta: timestamp_ms - self.base_timestamp_ms,
            offset_delta: self.count.into(),
            key: record.key.as_deref(),
            value: record.value.as_deref(),
            headers: headers.map(|header| (header.key.as_bytes(), header.value.as_deref())),
        };
        fields.write_to(&mut self.bytes);
        self.count += 1;
    }

    /// Compresses the records. The batch must then be sealed with its [`ProducerStamp`].
    pub(crate) fn close(self, codec: impl Into<Codec>) -> std::io::Result<ClosedBatch> {
        let Codec(codec, level) = codec.into();
        let bytes = match codec {
            Compression::None => self.bytes,
            codec => {
                codec.compress_at(level, &self.bytes[HEADER_BYTES..], vec![0; HEADER_BYTES])?
            }
        };
        Ok(ClosedBatch {
            bytes,
            codec,
            count: self.count,
            base_timestamp_ms: self.base_timestamp_ms,
            max_timestamp_ms: self.max_timestamp_ms,
        })
    }
}

/// A compression codec, and its level unless that is the default.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Codec(pub Compression, pub Option<i32>);

impl From<Compression> for Codec {
    fn from(compression: Compression) -> Codec {
        Codec(compression, None)
    }
}

/// A batch whose records are final.
#[derive(Debug)]
pub(crate) struct ClosedBatch {
    bytes: Vec<u8>,
    codec: Compression,
    count: i32,
    base_timestamp_ms: i64,
    max_timestamp_ms: i64,
}

impl ClosedBatch {
    pub(crate) fn len(&self) -> usize {
        self.bytes.len()
    }

    pub(crate) fn count(&self) -> i32 {
        self.count
    }

    pub(crate) fn seal(self, stamp: ProducerStamp) -> Bytes {
        let mut bytes = self.bytes;
        let header = BatchHeader {
            attributes: self.codec.id(),
            last_offset_delta: self.count - 1,
            base_timestamp: self.base_timestamp_ms,
            max_timestamp: self.max_timestamp_ms,
            record_count: self.count,
            ..BatchHeader::EMPTY
        };
        stamp.applied_to(header).write_to(&mut bytes);
        bytes.into()
    }
}

/// Returns a copy of a sealed batch with a different producer stamp.
pub(crate) fn restamp(batch: &Bytes, stamp: ProducerStamp) -> Bytes {
    with_header(batch, |header| stamp.applied_to(header))
}

/// Returns a copy of a sealed batch flagged for a single share group.
pub(crate) fn for_one_group(batch: &Bytes) -> Bytes {
    with_header(batch, |header| BatchHeader {
        attributes: header.attributes | ATTRIBUTE_FOR_ONE_GROUP,
        ..header
    })
}

fn with_header(sealed: &Bytes, change: impl FnOnce(BatchHeader) -> BatchHeader) -> Bytes {
    let header = BatchHeader::parse(sealed).expect("a sealed batch has a valid header");
    let mut bytes = sealed.to_vec();
    change(header).write_to(&mut bytes);
    bytes.into()
}

/// An upper bound on the uncompressed size of `record` in a batch.
pub(crate) fn size_bound(record: &Record) -> usize {
    let headers: usize = record
        .headers
        .iter()
        .map(|h| 10 + h.key.len() + h.value.as_ref().map_or(0, |v| v.len()))
        .sum();
    let key = record.key.as_ref().map_or(0, |k| k.len());
    let value = record.value.as_ref().map_or(0, |v| v.len());
    RECORD_OVERHEAD_BYTES + key + value + headers
}

/// Flags the batches of aborted transactions so that their records are skipped. `aborted` holds
/// (producer ID, first offset) pairs; an abort marker ends each transaction.
pub(crate) fn skip_aborted(batches: &mut [FetchedBatch], mut aborted: Vec<(i64, i64)>) {
    aborted.sort_by_key(|&(_, first_offset)| std::cmp::Reverse(first_offset));
    let mut open = std::collections::HashSet::new();
    for batch in batches {
        while let Some(&(producer_id, first_offset)) = aborted.last()
            && first_offset <= batch.last_offset
        {
            open.insert(producer_id);
            aborted.pop();
        }
        if batch.attributes & ATTRIBUTE_CONTROL != 0 {
            if batch.is_abort_marker() {
                open.remove(&batch.producer_id);
            }
        } else {
            let transactional = batch.attributes & ATTRIBUTE_TRANSACTIONAL != 0;
            batch.skip = transactional && open.contains(&batch.producer_id);
        }
    }
}

/// Some records of a transaction, or the marker that ends it.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct TransactionalBatch {
    /// The producer, which has at most one open transaction.
    pub producer_id: i64,
    /// The offsets of the batch, which may begin before the fetched records.
    pub offsets: std::ops::Range<i64>,
    /// For a marker, whether the transaction is committed. `None` for records.
    pub is_committed: Option<bool>,
}

/// A fetched batch whose checksum is verified but whose records are not yet decompressed.
#[derive(Debug, Clone)]
pub(crate) struct FetchedBatch {
    magic: i8,
    pub base_offset: i64,
    pub last_offset: i64,
    /// The epoch of the leader that appended the batch; [`NO_EPOCH`] in the older formats.
    pub leader_epoch: i32,
    attributes: i16,
    base_timestamp_ms: i64,
    max_timestamp_ms: i64,
    producer_id: i64,
    count: i32,
    records: Bytes,
    /// Whether the batch belongs to an aborted transaction.
    skip: bool,
}

/// Splits fetched bytes into batches. Omits a truncated final batch, since a broker sends as many
/// bytes as fit. Also stops at a corrupt batch that follows valid ones, so that the next fetch
/// starts there.
pub(crate) fn split_batches(mut bytes: Bytes) -> Result<Vec<FetchedBatch>, CorruptBatch> {
    let mut batches = Vec::new();
    loop {
        match take_batch(&mut bytes) {
            Ok(Some(batch)) => batches.push(batch),
            Err(corrupt) if batches.is_empty() => return Err(corrupt),
            Ok(None) | Err(_) => return Ok(batches),
        }
    }
}

/// Returns the offset and size in bytes of the first batch or message, or `None` if it is
/// truncated.
fn first_frame(bytes: &[u8]) -> Result<Option<(i64, usize)>, CorruptBatch> {
    let Some((mut prefix, rest)) = bytes.split_at_checked(LENGTH_PREFIX_BYTES) else {
        return Ok(None);
    };
    let (offset, length) = (prefix.get_i64(), prefix.get_i32());
    let bytes = usize::try_from(length).unwrap_or(0);
    if bytes < LENGTH_MIN || !(0..=OFFSET_MAX).contains(&offset) {
        let reason = format!("invalid header with offset {offset} and length {length}");
        return Err(CorruptBatch { offset, reason });
    }
    let total = LENGTH_PREFIX_BYTES + bytes;
    Ok((bytes <= rest.len()).then_some((offset, total)))
}

/// Removes the first batch from `bytes`. Returns `None` if it is truncated.
fn take_batch(bytes: &mut Bytes) -> Result<Option<FetchedBatch>, CorruptBatch> {
    let Some((base_offset, total)) = first_frame(bytes)? else {
        return Ok(None);
    };
    let corrupt = |reason: String| CorruptBatch {
        offset: base_offset,
        reason,
    };
    match bytes[MAGIC_AT] as i8 {
        0 | 1 => return legacy::take_batch(bytes),
        MAGIC if total >= HEADER_BYTES => {}
        MAGIC => return Err(corrupt(format!("the batch has only {total} bytes"))),
        magic => return Err(corrupt(format!("unknown magic value {magic}"))),
    }
    let batch = bytes.split_to(total);
    let header = BatchHeader::parse(&batch).map_err(|error| corrupt(error.to_string()))?;
    if header.crc != batch_crc(&batch) {
        return Err(corrupt("checksum mismatch".to_owned()));
    }
    if header.last_offset_delta < 0 || header.record_count < 0 {
        return Err(corrupt("negative record count or offset delta".to_owned()));
    }
    Ok(Some(FetchedBatch {
        magic: MAGIC,
        base_offset,
        last_offset: header.last_offset(),
        leader_epoch: header.leader_epoch,
        attributes: header.attributes,
        base_timestamp_ms: header.base_timestamp,
        max_timestamp_ms: header.max_timestamp,
        producer_id: header.producer_id,
        count: header.record_count,
        records: batch.slice(HEADER_BYTES..),
        skip: false,
    }))
}

/// A batch that cannot be decoded.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct CorruptBatch {
    pub offset: i64,
    pub reason: String,
}

impl FetchedBatch {
    /// Copies the records out of the buffer of their response.
    pub(crate) fn detach(&mut self) {
        self.records = Bytes::copy_from_slice(&self.records);
    }

    pub(crate) fn is_compressed(&self) -> bool {
        self.attributes & ATTRIBUTE_COMPRESSION != 0
    }

    /// Returns `None` for an unknown codec.
    pub(crate) fn compression(&self) -> Option<Compression> {
        Compression::from_id(self.attributes & ATTRIBUTE_COMPRESSION)
    }

    /// Whether the timestamps are log append times.
    pub(crate) fn has_append_time(&self) -> bool {
        self.attributes & ATTRIBUTE_LOG_APPEND_TIME != 0
    }

    /// The size of the records as sent, in bytes.
    pub(crate) fn len(&self) -> usize {
        self.records.len()
    }

    /// Returns `None` unless the batch belongs to a transaction.
    pub(crate) fn transaction(&self) -> Option<TransactionalBatch> {
        let is_marker = self.attributes & ATTRIBUTE_CONTROL != 0;
        (is_marker || self.attributes & ATTRIBUTE_TRANSACTIONAL != 0).then(|| TransactionalBatch {
            producer_id: self.producer_id,
            offsets: self.base_offset..self.last_offset + 1,
            is_committed: is_marker.then(|| !self.is_abort_marker()),
        })
    }

    /// Whether this control batch is an abort marker. Its record's key is a version and a type,
    /// where type 0 is abort.
    fn is_abort_marker(&self) -> bool {
        let topic_partition = TopicPartition::new("", 0);
        let record = self.read_record((&self.records, &mut &self.records[..]), &topic_partition);
        let key = record.and_then(|record| record.key);
        key.is_some_and(|key| key.get(2..4) == Some(&[0, 0]))
    }

    /// Appends the records at or after offset `from` to `out`. Control batches and batches of
    /// aborted transactions yield no records.
    ///
    /// # Errors
    /// Fails if the records are malformed or decompress to more than `max` bytes.
    pub(crate) fn read(
        &self,
        topic_partition: &TopicPartition,
        from: i64,
        max: usize,
        out: &mut Vec<ConsumerRecord>,
    ) -> Result<(), CorruptBatch> {
        if self.magic != MAGIC {
            return legacy::read(self, topic_partition, from, max, out);
        }
        if self.attributes & ATTRIBUTE_CONTROL != 0 || self.skip {
            return Ok(());
        }
        let bytes = self.decompressed(max)?;
        let mut rest = &bytes[..];
        for _ in 0..self.count {
            let record = self.read_record((&bytes, &mut rest), topic_partition);
            let record = record.ok_or_else(|| self.corrupt("truncated record"))?;
            if record.offset >= from {
                out.push(record);
            }
        }
        Ok(())
    }

    fn corrupt(&self, reason: &str) -> CorruptBatch {
        CorruptBatch {
            offset: self.base_offset,
            reason: reason.to_owned(),
        }
    }

    fn decompressed(&self, max: usize) -> Result<Bytes, CorruptBatch> {
        match self.compression() {
            None => Err(self.corrupt("unknown compression codec")),
            Some(Compression::None) => Ok(self.records.clone()),
            Some(codec) => match codec.decompress(&self.records, max) {
                Ok(bytes) => Ok(bytes.into()),
                Err(error) => Err(self.corrupt(&error.to_string())),
            },
        }
    }

    /// Takes the first record of `rest`, which is a part of `all`. Each clone of that is an atomic operation.
    fn read_record(
        &self,
        (all, rest): (&Bytes, &mut &[u8]),
        topic_partition: &TopicPartition,
    ) -> Option<ConsumerRecord> {
        let mut record = field(rest)??;
        // Attributes: none are defined.
        record.try_get_u8().ok()?;
        let timestamp_delta = get_varint(&mut record)?;
        let offset_delta = get_varint(&mut record)?;
        let shared = |part: Option<&[u8]>| part.map(|part| all.slice_ref(part));
        let key = shared(field(&mut record)?);
        let value = shared(field(&mut record)?);
        let header_count = usize::try_from(get_varint(&mut record)?).ok()?;
        // Each header takes at least two bytes. This check keeps a bogus count from causing a large
        // allocation.
        if header_count > record.len() / 2 {
            return None;
        }
        let mut headers = Vec::with_capacity(header_count);
        for _ in 0..header_count {
            let key = field(&mut record)??;
            headers.push(Header {
                key: String::from_utf8(key.into()).ok()?,
                value: shared(field(&mut record)?),
            });
        }
        let log_append_time = self.attributes & ATTRIBUTE_LOG_APPEND_TIME != 0;
        Some(ConsumerRecord {
            topic: topic_partition.topic.clone(),
            partition: topic_partition.partition,
            offset: self.base_offset.checked_add(offset_delta)?,
            timestamp_ms: if log_append_time {
                self.max_timestamp_ms
            } else {
                self.base_timestamp_ms.checked_add(timestamp_delta)?
            },
            key,
            value,
            headers,
        })
    }
}

/// Takes a field with a length prefix. The outer `None` means malformed; the inner one means null.
#[expect(
    clippy::option_option,
    reason = "malformed and null are distinct results"
)]
fn field<'a>(bytes: &mut &'a [u8]) -> Option<Option<&'a [u8]>> {
    let length = get_varint(bytes)?;
    if length == -1 {
        return Some(None);
    }
    let (taken, rest) = bytes.split_at_checked(usize::try_from(length).ok()?)?;
    *bytes = rest;
    Some(Some(taken))
}

#[cfg(test)]
mod tests;

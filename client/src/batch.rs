//! Kafka's record batch, format 2: built record by record, and read back. `legacy` reads what there
//! was before it.
//!
//! ```text
//! base offset i64 | length i32 | leader epoch i32 | magic i8 | CRC-32C u32 | attributes i16 |
//! last offset delta i32 | base timestamp i64 | max timestamp i64 | producer id i64 |
//! producer epoch i16 | base sequence i32 | record count i32 | records
//! ```
//! The CRC covers everything after itself.

mod legacy;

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

/// The shortest length there is: of a message in format 0 with neither key nor value.
const LENGTH_MIN: usize = 14;
/// No partition gets that far, and sums of offsets below it hold.
const OFFSET_MAX: i64 = i64::MAX / 4;
const MAGIC_AT: usize = 16;
const MAGIC: i8 = 2;
/// The five varints of a record, its attributes, and two bytes a header, at their longest.
const RECORD_OVERHEAD_BYTES: usize = 1 + 5 + 10 + 5 + 5 + 5 + 5;

/// Who wrote a batch and as which in order; what a broker tells repeated batches by.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct ProducerMark {
    pub id: i64,
    pub epoch: i16,
    pub sequence: i32,
    /// Part of a transaction.
    pub transactional: bool,
}

impl ProducerMark {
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

    /// Of what follows `count` records. Numbers go on from 0 after the largest i32.
    pub(crate) fn after(self, count: i32) -> ProducerMark {
        if self == ProducerMark::NONE {
            return self;
        }
        ProducerMark {
            sequence: sequence_add(self.sequence, count),
            ..self
        }
    }

    /// Of a producer that does not ask for duplicates to be recognised.
    pub(crate) const NONE: ProducerMark = ProducerMark {
        id: -1,
        epoch: -1,
        sequence: -1,
        transactional: false,
    };
}

/// A batch that records are still added to.
#[derive(Debug)]
pub(crate) struct BatchBuilder {
    /// Room for the header, then the records, not compressed.
    bytes: Vec<u8>,
    count: i32,
    base_timestamp_ms: i64,
    max_timestamp_ms: i64,
}

impl BatchBuilder {
    /// Begins a batch with its first record, in a buffer that is empty.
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

    /// Bytes of the batch so far, not compressed.
    pub(crate) fn len(&self) -> usize {
        self.bytes.len()
    }

    /// Bytes that it can have without being moved.
    #[cfg(test)]
    pub(crate) fn room(&self) -> usize {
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

    /// Compresses the records; the batch then waits for its [`ProducerMark`].
    pub(crate) fn close(self, codec: Compression) -> std::io::Result<ClosedBatch> {
        let bytes = match codec {
            Compression::None => self.bytes,
            codec => codec.compress(&self.bytes[HEADER_BYTES..], vec![0; HEADER_BYTES])?,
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
    pub(crate) fn count(&self) -> i32 {
        self.count
    }

    pub(crate) fn seal(self, mark: ProducerMark) -> Bytes {
        let mut bytes = self.bytes;
        let header = BatchHeader {
            attributes: self.codec.id(),
            last_offset_delta: self.count - 1,
            base_timestamp: self.base_timestamp_ms,
            max_timestamp: self.max_timestamp_ms,
            record_count: self.count,
            ..BatchHeader::EMPTY
        };
        mark.applied_to(header).write_to(&mut bytes);
        bytes.into()
    }
}

/// Gives a sealed batch another mark, in a copy.
pub(crate) fn remark(batch: &Bytes, mark: ProducerMark) -> Bytes {
    with_header(batch, |header| mark.applied_to(header))
}

/// Marks a sealed batch for one share group, in a copy.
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

/// At least the bytes that `record` takes in a batch, not compressed.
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

/// Marks the batches of aborted transactions, given as producer id and first offset, so that their
/// records are not read. Control batches end them.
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

/// A batch as fetched, its checksum verified and its records not yet decompressed.
#[derive(Debug, Clone)]
pub(crate) struct FetchedBatch {
    magic: i8,
    pub base_offset: i64,
    pub last_offset: i64,
    attributes: i16,
    base_timestamp_ms: i64,
    max_timestamp_ms: i64,
    producer_id: i64,
    count: i32,
    records: Bytes,
    /// Of an aborted transaction.
    skip: bool,
}

/// Cuts fetched bytes into batches. A batch that is cut off at the end is left out: a broker sends
/// as much as fits. So is a damaged one behind others, and what follows it: the next fetch begins
/// there.
pub(crate) fn split_batches(mut bytes: Bytes) -> Result<Vec<FetchedBatch>, DamagedBatch> {
    let mut batches = Vec::new();
    loop {
        match take_batch(&mut bytes) {
            Ok(Some(batch)) => batches.push(batch),
            Err(damaged) if batches.is_empty() => return Err(damaged),
            Ok(None) | Err(_) => return Ok(batches),
        }
    }
}

/// Where the first batch or message begins, and how many bytes it has. None when it is cut off.
fn first_frame(bytes: &[u8]) -> Result<Option<(i64, usize)>, DamagedBatch> {
    let Some((mut prefix, rest)) = bytes.split_at_checked(LENGTH_PREFIX_BYTES) else {
        return Ok(None);
    };
    let (offset, length) = (prefix.get_i64(), prefix.get_i32());
    let bytes = usize::try_from(length).unwrap_or(0);
    if bytes < LENGTH_MIN || !(0..=OFFSET_MAX).contains(&offset) {
        let reason = format!("it has offset {offset} and length {length}");
        return Err(DamagedBatch { offset, reason });
    }
    let total = LENGTH_PREFIX_BYTES + bytes;
    Ok((bytes <= rest.len()).then_some((offset, total)))
}

/// Takes the first batch off fetched bytes. None when it is cut off.
fn take_batch(bytes: &mut Bytes) -> Result<Option<FetchedBatch>, DamagedBatch> {
    let Some((base_offset, total)) = first_frame(bytes)? else {
        return Ok(None);
    };
    let damaged = |reason: String| DamagedBatch {
        offset: base_offset,
        reason,
    };
    match bytes[MAGIC_AT] as i8 {
        0 | 1 => return legacy::take_batch(bytes),
        MAGIC if total >= HEADER_BYTES => {}
        MAGIC => return Err(damaged(format!("it has only {total} bytes"))),
        magic => return Err(damaged(format!("its format {magic} is not known"))),
    }
    let batch = bytes.split_to(total);
    let header = BatchHeader::parse(&batch).map_err(|error| damaged(error.to_string()))?;
    if header.crc != batch_crc(&batch) {
        return Err(damaged("its checksum is wrong".to_owned()));
    }
    if header.last_offset_delta < 0 || header.record_count < 0 {
        return Err(damaged("its counts are negative".to_owned()));
    }
    Ok(Some(FetchedBatch {
        magic: MAGIC,
        base_offset,
        last_offset: header.last_offset(),
        attributes: header.attributes,
        base_timestamp_ms: header.base_timestamp,
        max_timestamp_ms: header.max_timestamp,
        producer_id: header.producer_id,
        count: header.record_count,
        records: batch.slice(HEADER_BYTES..),
        skip: false,
    }))
}

/// A batch that cannot be read.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct DamagedBatch {
    pub offset: i64,
    pub reason: String,
}

impl FetchedBatch {
    pub(crate) fn is_compressed(&self) -> bool {
        self.attributes & ATTRIBUTE_COMPRESSION != 0
    }

    /// None when its codec is not known here.
    pub(crate) fn compression(&self) -> Option<Compression> {
        Compression::from_id(self.attributes & ATTRIBUTE_COMPRESSION)
    }

    /// Its records have the time at which the broker got them.
    pub(crate) fn has_append_time(&self) -> bool {
        self.attributes & ATTRIBUTE_LOG_APPEND_TIME != 0
    }

    /// Bytes of the records as they were sent.
    pub(crate) fn len(&self) -> usize {
        self.records.len()
    }

    /// The control record of an aborted transaction: its key is a version and a type, 0 for an
    /// abort.
    fn is_abort_marker(&self) -> bool {
        let place = TopicPartition::new("", 0);
        let record = self.read_record(&mut self.records.clone(), &place);
        let key = record.and_then(|record| record.key);
        key.is_some_and(|key| key.get(2..4) == Some(&[0, 0]))
    }

    /// Appends the records from offset `from` on. A control batch has none for a reader, nor has
    /// one of an aborted transaction.
    ///
    /// # Errors
    /// When the records are malformed, or more than `max` bytes after decompression.
    pub(crate) fn read(
        &self,
        place: &TopicPartition,
        from: i64,
        max: usize,
        out: &mut Vec<ConsumerRecord>,
    ) -> Result<(), DamagedBatch> {
        if self.magic != MAGIC {
            return legacy::read(self, place, from, max, out);
        }
        if self.attributes & ATTRIBUTE_CONTROL != 0 || self.skip {
            return Ok(());
        }
        let damaged = |reason: String| DamagedBatch {
            offset: self.base_offset,
            reason,
        };
        let codec = Compression::from_id(self.attributes & ATTRIBUTE_COMPRESSION)
            .ok_or_else(|| damaged("its codec is unknown".to_owned()))?;
        let mut bytes = match codec {
            Compression::None => self.records.clone(),
            codec => codec
                .decompress(&self.records, max)
                .map_err(|e| damaged(e.to_string()))?
                .into(),
        };
        for _ in 0..self.count {
            let record = self.read_record(&mut bytes, place);
            let record = record.ok_or_else(|| damaged("a record in it is cut".to_owned()))?;
            if record.offset >= from {
                out.push(record);
            }
        }
        Ok(())
    }

    fn read_record(&self, bytes: &mut Bytes, place: &TopicPartition) -> Option<ConsumerRecord> {
        let length = usize::try_from(get_varint(bytes)?).ok()?;
        if length > bytes.len() {
            return None;
        }
        let mut record = bytes.split_to(length);
        // Attributes: none are defined.
        record.try_get_u8().ok()?;
        let timestamp_delta = get_varint(&mut record)?;
        let offset_delta = get_varint(&mut record)?;
        let key = get_bytes(&mut record)?;
        let value = get_bytes(&mut record)?;
        let header_count = usize::try_from(get_varint(&mut record)?).ok()?;
        // Each takes two bytes or more, so a count cannot claim more memory than was sent.
        if header_count > record.len() / 2 {
            return None;
        }
        let mut headers = Vec::with_capacity(header_count);
        for _ in 0..header_count {
            let key = get_bytes(&mut record)??;
            headers.push(Header {
                key: String::from_utf8(key.into()).ok()?,
                value: get_bytes(&mut record)?,
            });
        }
        let log_append_time = self.attributes & ATTRIBUTE_LOG_APPEND_TIME != 0;
        Some(ConsumerRecord {
            topic: place.topic.clone(),
            partition: place.partition,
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

/// The outer None: malformed; the inner: null.
#[expect(clippy::option_option, reason = "malformed and null are two things")]
fn get_bytes(bytes: &mut Bytes) -> Option<Option<Bytes>> {
    match get_varint(bytes)? {
        -1 => Some(None),
        length => {
            let length = usize::try_from(length).ok()?;
            (length <= bytes.len()).then(|| Some(bytes.split_to(length)))
        }
    }
}

#[cfg(test)]
#[path = "batch_tests.rs"]
mod tests;

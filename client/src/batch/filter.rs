//! Selects records while they are still in their batch, so that the others cost no allocation.

use super::{ATTRIBUTE_CONTROL, CorruptBatch, FetchedBatch, MAGIC, field, get_varint};
use crate::TopicPartition;
use crate::record::ConsumerRecord;
use bytes::Bytes;

/// Decides which records [`Admin::read_filtered`](crate::Admin::read_filtered) returns.
pub trait RecordFilter: Send + Sync {
    /// Is called once for each fetched record, including those before the requested offset.
    fn keeps(&self, head: &RecordHead<'_>) -> bool;
}

/// A borrowed record.
#[derive(Debug, Clone, Copy)]
pub struct RecordHead<'a> {
    /// The record's offset.
    pub offset: i64,
    /// As [`ConsumerRecord::timestamp_ms`].
    pub timestamp_ms: i64,
    /// The key, if any.
    pub key: Option<&'a [u8]>,
    /// The value, if any.
    pub value: Option<&'a [u8]>,
    /// The uncompressed size of the whole record.
    pub bytes: usize,
    /// Whether the record belongs to an aborted transaction.
    pub is_aborted: bool,
    headers: &'a [u8],
}

impl<'a> RecordHead<'a> {
    /// The names and values of the headers, in order.
    pub fn headers(&self) -> impl Iterator<Item = (&'a [u8], Option<&'a [u8]>)> + use<'a> {
        let mut rest = self.headers;
        std::iter::from_fn(move || Some((field(&mut rest)??, field(&mut rest)?)))
    }
}

impl FetchedBatch {
    /// Appends copies of the records that the filter keeps, which do not hold the batch in memory.
    pub(crate) fn read_filtered(
        &self,
        topic_partition: &TopicPartition,
        max: usize,
        filter: &dyn RecordFilter,
        out: &mut Vec<ConsumerRecord>,
    ) -> Result<(), CorruptBatch> {
        if self.magic != MAGIC {
            let mut all = Vec::new();
            self.read(topic_partition, 0, max, &mut all)?;
            out.extend(
                all.into_iter()
                    .filter_map(|record| keep_legacy(record, filter)),
            );
            return Ok(());
        }
        if self.attributes & ATTRIBUTE_CONTROL != 0 {
            return Ok(());
        }
        let truncated = || self.corrupt("truncated record");
        let bytes = self.decompressed(max)?;
        let mut rest = &bytes[..];
        for _ in 0..self.count {
            let before = rest;
            if filter.keeps(&self.head(&mut rest).ok_or_else(truncated)?) {
                let copy = Bytes::copy_from_slice(&before[..before.len() - rest.len()]);
                let record = self.read_record((&copy, &mut &copy[..]), topic_partition);
                out.push(record.ok_or_else(truncated)?);
            }
        }
        Ok(())
    }

    fn head<'a>(&self, records: &mut &'a [u8]) -> Option<RecordHead<'a>> {
        let record = field(records)??;
        let (_attributes, mut rest) = record.split_first()?;
        let timestamp_delta = get_varint(&mut rest)?;
        let offset_delta = get_varint(&mut rest)?;
        let key = field(&mut rest)?;
        let value = field(&mut rest)?;
        let _header_count = get_varint(&mut rest)?;
        Some(RecordHead {
            offset: self.base_offset.checked_add(offset_delta)?,
            timestamp_ms: match self.has_append_time() {
                true => self.max_timestamp_ms,
                false => self.base_timestamp_ms.checked_add(timestamp_delta)?,
            },
            key,
            value,
            bytes: record.len(),
            is_aborted: self.skip,
            headers: rest,
        })
    }
}

/// The older formats have neither headers nor transactions.
fn keep_legacy(record: ConsumerRecord, filter: &dyn RecordFilter) -> Option<ConsumerRecord> {
    let head = RecordHead {
        offset: record.offset,
        timestamp_ms: record.timestamp_ms,
        key: record.key.as_deref(),
        value: record.value.as_deref(),
        bytes: record.key.iter().chain(&record.value).map(Bytes::len).sum(),
        is_aborted: false,
        headers: &[],
    };
    if !filter.keeps(&head) {
        return None;
    }
    Some(ConsumerRecord {
        key: record.key.as_deref().map(Bytes::copy_from_slice),
        value: record.value.as_deref().map(Bytes::copy_from_slice),
        ..record
    })
}

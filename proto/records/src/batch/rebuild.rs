//! Rewrites batches for compaction and recompression, and builds empty batches that are
//! placeholders for offsets.
//!
//! As in Kafka, a batch keeps its base offset, last offset and base sequence regardless of which
//! records remain, so that offsets and producer sequences can still be recovered.

use super::encode::put_varint;
use super::{
    ATTRIBUTE_COMPRESSION, ATTRIBUTE_CONTROL, ATTRIBUTE_DELETE_HORIZON, ATTRIBUTE_LOG_APPEND_TIME,
    ATTRIBUTE_TRANSACTIONAL, BatchError, BatchHeader, HEADER_BYTES, UNCOMPRESSED_MAX, Varints,
};
use crate::Compression;
use std::borrow::Cow;

/// One encoded record of a batch.
#[derive(Debug, Clone, Copy)]
pub struct RecordSlice<'a> {
    /// The whole record, its length included.
    whole: &'a [u8],
    attributes: u8,
    timestamp_delta: i64,
    pub offset_delta: i64,
    pub key: Option<&'a [u8]>,
    pub has_value: bool,
    /// The record's bytes from the offset delta on.
    tail: &'a [u8],
}

/// The records of a whole batch, decompressed.
///
/// # Errors
/// [`BatchError::Invalid`] when they cannot be decompressed.
pub fn decompressed<'a>(
    header: &BatchHeader,
    batch: &'a [u8],
) -> Result<Cow<'a, [u8]>, BatchError> {
    let body = batch
        .get(HEADER_BYTES..header.size_in_bytes())
        .ok_or_else(|| BatchError::Corrupt("the batch is truncated".to_owned()))?;
    match header.compression()? {
        Compression::None => Ok(Cow::Borrowed(body)),
        codec => codec
            .decompress(body, UNCOMPRESSED_MAX)
            .map(Cow::Owned)
            .map_err(|e| BatchError::Invalid(format!("decompression: {e}"))),
    }
}

/// Visits decompressed records in order.
///
/// # Errors
/// [`BatchError::Invalid`] if they do not match the header.
pub fn record_slices<'a>(
    header: &BatchHeader,
    records: &'a [u8],
    mut visit: impl FnMut(RecordSlice<'a>),
) -> Result<(), BatchError> {
    let mut rest = Varints(records);
    for _ in 0..header.record_count {
        let record = rest
            .record()
            .ok_or_else(|| BatchError::Invalid("a record is malformed".to_owned()))?;
        visit(record);
    }
    Ok(())
}

impl<'a> Varints<'a> {
    fn record(&mut self) -> Option<RecordSlice<'a>> {
        let before = self.0;
        let length = usize::try_from(self.varint()?).ok()?;
        let mut record = Varints(self.take(length)?);
        let whole = &before[..before.len() - self.0.len()];
        let attributes = record.take(1)?[0];
        let timestamp_delta = record.varint()?;
        let tail = record.0;
        let offset_delta = record.varint()?;
        let key = record.nullable()?;
        let has_value = record.nullable()?.is_some();
        Some(RecordSlice {
            whole,
            attributes,
            timestamp_delta,
            offset_delta,
            key,
            has_value,
            tail,
        })
    }
}

/// The batch with only the `kept` records, in the same codec. With a delete horizon, timestamps are
/// re-encoded relative to it (KIP-534), which does not change their values.
///
/// # Errors
/// [`BatchError::Invalid`] if compression fails.
pub fn with_records(
    header: &BatchHeader,
    kept: &[RecordSlice<'_>],
    delete_horizon_ms: Option<i64>,
) -> Result<Vec<u8>, BatchError> {
    let mut changed = *header;
    let mut records = Vec::with_capacity(kept.iter().map(|r| r.whole.len() + 4).sum());
    if let Some(horizon) = delete_horizon_ms {
        changed.base_timestamp = horizon;
        changed.attributes |= ATTRIBUTE_DELETE_HORIZON;
    }
    let shift = header.base_timestamp.wrapping_sub(changed.base_timestamp);
    for record in kept {
        if shift == 0 {
            records.extend_from_slice(record.whole);
        } else {
            put_shifted(
                record,
                record.timestamp_delta.wrapping_add(shift),
                &mut records,
            );
        }
    }
    if !header.is_log_append_time() {
        let timestamps = kept
            .iter()
            .map(|r| header.base_timestamp.wrapping_add(r.timestamp_delta));
        changed.max_timestamp = timestamps.max().unwrap_or(header.max_timestamp);
    }
    changed.record_count = kept.len() as i32;
    assemble(changed, header.compression()?, &records)
}

/// The same batch in another codec.
///
/// # Errors
/// As [`decompressed`] and [`with_records`].
pub fn recompressed(batch: &[u8], codec: Compression) -> Result<Vec<u8>, BatchError> {
    let header = BatchHeader::parse(batch)?;
    let records = decompressed(&header, batch)?;
    assemble(header, codec, &records)
}

/// The same batch in `codec`, with consecutive offset deltas from 0.
///
/// # Errors
/// As [`recompressed`] and [`record_slices`].
pub fn renumbered(batch: &[u8], codec: Compression) -> Result<Vec<u8>, BatchError> {
    let header = BatchHeader::parse(batch)?;
    let records = decompressed(&header, batch)?;
    let mut renumbered = Vec::with_capacity(records.len());
    let mut deltas = Vec::new();
    let mut offset_delta = 0;
    record_slices(&header, &records, |record| {
        let mut after_deltas = Varints(record.tail);
        after_deltas.varint();
        deltas.clear();
        put_varint(record.timestamp_delta, &mut deltas);
        put_varint(offset_delta, &mut deltas);
        let length = 1 + deltas.len() + after_deltas.0.len();
        put_varint(length as i64, &mut renumbered);
        renumbered.push(record.attributes);
        renumbered.extend_from_slice(&deltas);
        renumbered.extend_from_slice(after_deltas.0);
        offset_delta += 1;
    })?;
    assemble(header, codec, &renumbered)
}

/// The batch with all records removed, which still carries its offsets and its producer's sequence.
pub fn without_records(header: &BatchHeader) -> Vec<u8> {
    let kept = ATTRIBUTE_LOG_APPEND_TIME | ATTRIBUTE_TRANSACTIONAL | ATTRIBUTE_CONTROL;
    let empty = BatchHeader {
        attributes: header.attributes & kept,
        base_timestamp: -1,
        record_count: 0,
        ..*header
    };
    encode(empty, &[])
}

/// A placeholder batch without records or producer for the offsets `[base_offset, last_offset]`, of
/// which there may be at most 2³¹.
pub fn filler(base_offset: i64, last_offset: i64, leader_epoch: i32) -> Vec<u8> {
    let header = BatchHeader {
        base_offset,
        leader_epoch,
        last_offset_delta: (last_offset - base_offset) as i32,
        ..BatchHeader::EMPTY
    };
    encode(header, &[])
}

fn put_shifted(record: &RecordSlice<'_>, timestamp_delta: i64, out: &mut Vec<u8>) {
    let mut delta = Vec::with_capacity(10);
    put_varint(timestamp_delta, &mut delta);
    put_varint((1 + delta.len() + record.tail.len()) as i64, out);
    out.push(record.attributes);
    out.extend_from_slice(&delta);
    out.extend_from_slice(record.tail);
}

fn assemble(
    mut header: BatchHeader,
    codec: Compression,
    records: &[u8],
) -> Result<Vec<u8>, BatchError> {
    header.attributes = header.attributes & !ATTRIBUTE_COMPRESSION | codec.id();
    if codec == Compression::None {
        return Ok(encode(header, records));
    }
    let body = codec
        .compress(records, Vec::new())
        .map_err(|e| BatchError::Invalid(format!("compression: {e}")))?;
    Ok(encode(header, &body))
}

/// Encodes a batch, computing its length and checksum.
fn encode(header: BatchHeader, body: &[u8]) -> Vec<u8> {
    let mut out = [&[0; HEADER_BYTES], body].concat();
    header.write_to(&mut out);
    out
}

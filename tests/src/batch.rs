//! Record batches encoded field by field, so that a test can build an invalid one.

use bytes::{BufMut, Bytes, BytesMut};
// The broker uses another implementation of the checksum.
use crc32c::crc32c;
use std::sync::LazyLock;
use std::time::UNIX_EPOCH;

/// The timestamp of the tests' records. It is recent, so that the default retention keeps them.
pub static TIMESTAMP_MS: LazyLock<i64> = LazyLock::new(|| {
    let since_epoch = UNIX_EPOCH.elapsed().unwrap_or_default();
    i64::try_from(since_epoch.as_millis()).unwrap_or(0)
});

/// Bytes before the fields that the checksum covers.
const ATTRIBUTES_POSITION: usize = 21;

/// The fields of a batch in format version 2. Invalid values are encoded unchanged.
#[derive(Debug, Clone)]
pub struct Batch {
    pub base_offset: i64,
    /// `None` uses the correct length.
    pub batch_length: Option<i32>,
    pub leader_epoch: i32,
    pub magic: i8,
    /// `None` uses the correct checksum.
    pub crc: Option<u32>,
    pub attributes: i16,
    pub last_offset_delta: i32,
    pub base_timestamp: i64,
    pub max_timestamp: i64,
    pub producer_id: i64,
    pub producer_epoch: i16,
    pub base_sequence: i32,
    pub count: i32,
    pub records: Bytes,
}

impl Batch {
    /// A valid batch of records without keys, from a non-idempotent producer.
    #[must_use]
    pub fn of(values: &[&[u8]]) -> Self {
        let keyless: Vec<_> = values.iter().map(|value| (None, *value)).collect();
        Self::keyed(&keyless)
    }

    /// Like [`Batch::of`], with keys.
    #[must_use]
    pub fn keyed(values: &[(Option<&[u8]>, &[u8])]) -> Self {
        let mut records = BytesMut::new();
        for (delta, (key, value)) in (0..).zip(values) {
            put_keyed(&mut records, delta, *key, value);
        }
        let count = i32::try_from(values.len()).unwrap_or(i32::MAX);
        Self {
            base_offset: 0,
            batch_length: None,
            leader_epoch: -1,
            magic: 2,
            crc: None,
            attributes: 0,
            last_offset_delta: count - 1,
            base_timestamp: *TIMESTAMP_MS,
            max_timestamp: *TIMESTAMP_MS,
            producer_id: -1,
            producer_epoch: -1,
            base_sequence: -1,
            count,
            records: records.freeze(),
        }
    }

    /// Sets the fields of an idempotent producer.
    #[must_use]
    pub fn with_producer(mut self, producer_id: i64, epoch: i16, base_sequence: i32) -> Self {
        self.producer_id = producer_id;
        self.producer_epoch = epoch;
        self.base_sequence = base_sequence;
        self
    }

    /// Encodes the batch for a Produce request.
    #[must_use]
    pub fn encode(&self) -> Bytes {
        let mut covered = BytesMut::new();
        covered.put_i16(self.attributes);
        covered.put_i32(self.last_offset_delta);
        covered.put_i64(self.base_timestamp);
        covered.put_i64(self.max_timestamp);
        covered.put_i64(self.producer_id);
        covered.put_i16(self.producer_epoch);
        covered.put_i32(self.base_sequence);
        covered.put_i32(self.count);
        covered.put_slice(&self.records);
        let after_length =
            i32::try_from(ATTRIBUTES_POSITION - 12 + covered.len()).unwrap_or(i32::MAX);
        let mut batch = BytesMut::new();
        batch.put_i64(self.base_offset);
        batch.put_i32(self.batch_length.unwrap_or(after_length));
        batch.put_i32(self.leader_epoch);
        batch.put_i8(self.magic);
        batch.put_u32(self.crc.unwrap_or_else(|| crc32c(&covered)));
        batch.put_slice(&covered);
        batch.freeze()
    }
}

/// Appends one record without a key, at the batch's base timestamp.
pub fn put_record(to: &mut BytesMut, offset_delta: i32, value: &[u8]) {
    put_keyed(to, offset_delta, None, value);
}

fn put_keyed(to: &mut BytesMut, offset_delta: i32, key: Option<&[u8]>, value: &[u8]) {
    let mut body = BytesMut::new();
    body.put_i8(0);
    put_varint(&mut body, 0);
    put_varint(&mut body, offset_delta);
    match key {
        Some(key) => {
            put_varint(&mut body, i32::try_from(key.len()).unwrap_or(i32::MAX));
            body.put_slice(key);
        }
        None => put_varint(&mut body, -1),
    }
    put_varint(&mut body, i32::try_from(value.len()).unwrap_or(i32::MAX));
    body.put_slice(value);
    put_varint(&mut body, 0);
    put_varint(to, i32::try_from(body.len()).unwrap_or(i32::MAX));
    to.put_slice(&body);
}

/// Appends a zigzag varint, as used in records.
pub fn put_varint(to: &mut BytesMut, value: i32) {
    let mut zigzag = ((value << 1) ^ (value >> 31)) as u32;
    while zigzag >= 0x80 {
        to.put_u8(zigzag as u8 | 0x80);
        zigzag >>= 7;
    }
    to.put_u8(zigzag as u8);
}

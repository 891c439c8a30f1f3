//! Decodes a response without trusting its counts.
//!
//! The decoders of `kafka-protocol` allocate an array by its declared count, so twenty bytes could
//! demand a hundred gigabytes. They read through this buffer, which sees every count first.
//! A value of one byte can take 32 once it is decoded, so the buffer also limits the number of values.

use bytes::{Buf, Bytes, TryGetError};
use kafka_protocol::protocol::Decodable;
use kafka_protocol::protocol::buf::ByteBuf;
use std::ops::Range;

/// A varint is a count, a length or a tag. A tag may exceed the remaining bytes.
const TAG_MAX: u64 = u16::MAX as u64;

/// A response may have one value, and an array one element, for this many bytes of
/// `response_bytes_max`.
const BYTES_PER_VALUE: usize = 8;
const BYTES_PER_ELEMENT: usize = 64;
/// A lower `response_bytes_max` does not lower those limits.
const SCALE_BYTES_MIN: usize = 1 << 20;
/// The varint of a compact length or count of 1.
const STAND_IN: u8 = 2;

struct Checked {
    bytes: Bytes,
    /// The unread bytes of a varint that has been checked.
    varint_bytes: usize,
    values_left: usize,
    elements_max: usize,
    /// By how much the latest value was lowered, because it would be too large as a count. If it turns
    /// out to be a length, the next read gets that much more.
    withheld: usize,
    /// Whether the latest value was such a varint, which can be nothing but a length.
    expects_bytes: bool,
    refusal: Option<String>,
    /// Before the flexible versions, a count looks like any other integer of four bytes. A trial run
    /// replaces the large ones with one that fails as a count, but allocates little.
    is_trial: bool,
    has_replaced: bool,
}

impl Checked {
    fn new(bytes: Bytes, is_trial: bool, response_bytes_max: usize) -> Checked {
        let scale_bytes = response_bytes_max.max(SCALE_BYTES_MIN);
        let elements_max = scale_bytes / BYTES_PER_ELEMENT;
        Checked {
            bytes,
            varint_bytes: 0,
            // A trial must run out of values within an array whose count it has replaced.
            values_left: if is_trial {
                elements_max
            } else {
                scale_bytes / BYTES_PER_VALUE
            },
            elements_max,
            withheld: 0,
            expects_bytes: false,
            refusal: None,
            is_trial,
            has_replaced: false,
        }
    }

    fn decode<T: Decodable>(&mut self, version: i16) -> Result<T, String> {
        let decoded = T::decode(self, version).map_err(|error| error.to_string());
        self.refusal.take().map_or(decoded, Err)
    }

    /// Makes all further reads fail.
    fn refuse(&mut self, reason: String) {
        self.refusal.get_or_insert(reason);
        self.bytes.clear();
    }

    fn count_value(&mut self) {
        (self.varint_bytes, self.withheld) = (0, 0);
        match self.values_left.checked_sub(1) {
            Some(left) if !self.expects_bytes => self.values_left = left,
            _ => self.refuse("it has too many elements; raise response_bytes_max".to_owned()),
        }
    }

    /// The value and the size of the next varint.
    fn peek_varint(&self) -> (u64, usize) {
        let (mut value, mut size) = (0, 0);
        for byte in self.bytes.iter().take(5) {
            value |= u64::from(byte & 0x7f) << (7 * size);
            size += 1;
            if *byte < 0x80 {
                break;
            }
        }
        (value, size)
    }
}

/// `is_flexible` tells whether this version has compact arrays.
pub fn decode<T: Decodable>(
    body: Bytes,
    (version, is_flexible): (i16, bool),
    response_bytes_max: usize,
) -> Result<T, String> {
    let mut first = Checked::new(body.clone(), !is_flexible, response_bytes_max);
    let decoded = first.decode(version)?;
    if !first.has_replaced {
        return Ok(decoded);
    }
    drop(decoded);
    Checked::new(body, false, response_bytes_max).decode(version)
}

impl Buf for Checked {
    fn remaining(&self) -> usize {
        self.bytes.len()
    }

    fn chunk(&self) -> &[u8] {
        &self.bytes
    }

    fn advance(&mut self, count: usize) {
        self.bytes.advance(count);
        self.count_value();
    }

    /// The decoders read only booleans and the bytes of varints in this way.
    fn try_get_u8(&mut self) -> Result<u8, TryGetError> {
        if self.varint_bytes == 0 {
            self.count_value();
        }
        // What looks like the rest of a varint may be a count that follows a malformed boolean, so every
        // byte is checked as a beginning.
        let (value, size) = self.peek_varint();
        let left = self.bytes.len() - size;
        if value > TAG_MAX.max(left as u64 + 1) {
            self.refuse(format!(
                "a count of {} exceeds the remaining {left} bytes",
                value - 1
            ));
        } else if value > TAG_MAX.max(self.elements_max as u64) {
            self.bytes.advance(size);
            (self.withheld, self.expects_bytes) = (value as usize - usize::from(STAND_IN), true);
            self.varint_bytes = 0;
            return Ok(STAND_IN);
        }
        self.varint_bytes = size.saturating_sub(1);
        self.bytes.try_get_u8()
    }

    fn try_get_i32(&mut self) -> Result<i32, TryGetError> {
        self.count_value();
        let value = self.bytes.try_get_i32()?;
        let too_many =
            i32::try_from(self.bytes.len().min(self.elements_max) + 1).unwrap_or(i32::MAX);
        if !self.is_trial || value <= too_many {
            return Ok(value);
        }
        (self.withheld, self.has_replaced) = ((value - too_many) as usize, true);
        Ok(too_many)
    }
}

impl ByteBuf for Checked {
    fn peek_bytes(&mut self, range: Range<usize>) -> Bytes {
        self.bytes.slice(range)
    }

    fn get_bytes(&mut self, size: usize) -> Bytes {
        let size = size + std::mem::take(&mut self.withheld);
        self.expects_bytes = false;
        if size > self.bytes.len() {
            self.refuse(format!("a length of {size} exceeds the response"));
            return Bytes::new();
        }
        self.bytes.split_to(size)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use kafka_protocol::messages::metadata_response::MetadataResponseBroker;
    use kafka_protocol::messages::{ApiVersionsResponse, MetadataResponse, SyncGroupResponse};
    use kafka_protocol::protocol::Encodable as _;

    #[test]
    fn a_count_beyond_the_response_is_refused_in_both_encodings() {
        let old: &[u8] = &[0, 0, 0x7f, 0xff, 0xff, 0xfe, 0, 0, 0, 0, 0, 0];
        assert!(decode::<ApiVersionsResponse>(old.into(), (0, false), 0).is_err());
        let compact: &[u8] = &[0, 0, 0xff, 0xff, 0xff, 0xff, 0x07, 0, 0];
        let refusal =
            decode::<ApiVersionsResponse>(compact.into(), (3, false), 0).expect_err("a lie");
        assert!(refusal.contains("exceeds the remaining"), "{refusal}");
    }

    #[test]
    fn large_integers_and_tags_keep_their_values() {
        for (version, is_flexible) in [(1, false), (12, true)] {
            let broker = MetadataResponseBroker::default().with_port(i32::MAX);
            let mut response = MetadataResponse::default().with_brokers(vec![broker]);
            if is_flexible {
                response.unknown_tagged_fields.insert(10_001, Bytes::new());
            }
            let mut body = Vec::new();
            response.encode(&mut body, version).expect("valid");
            assert_eq!(decode(body.into(), (version, is_flexible), 0), Ok(response));
        }
    }

    #[test]
    fn the_elements_are_limited_and_the_bytes_of_a_field_are_not() {
        for (version, is_flexible) in [(1, false), (12, true)] {
            for count in [60_000, 70_000] {
                let brokers = vec![MetadataResponseBroker::default(); count];
                let mut body = Vec::new();
                MetadataResponse::default()
                    .with_brokers(brokers)
                    .encode(&mut body, version)
                    .expect("valid");
                let decode = |max| {
                    decode::<MetadataResponse>(body.clone().into(), (version, is_flexible), max)
                };
                assert!(decode(0).is_err_and(|refusal| refusal.contains("too many elements")));
                assert_eq!(decode(128 << 20).map(|all| all.brokers.len()), Ok(count));
            }
            let response = SyncGroupResponse::default().with_assignment(vec![7; 500_000].into());
            let (mut body, version) = (Vec::new(), version.min(4));
            response.encode(&mut body, version).expect("valid");
            assert!(decode(body.into(), (version, is_flexible), 0) == Ok(response));
        }
    }
}

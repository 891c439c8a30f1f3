//! Encodes dead letters as records. Headers identify the original record and the reason. Its key,
//! value and headers are included if the group enables copies. Header names and texts are Kafka's
//! (KIP-1191), but Kafka has no `__dlq.errors.topic.id` or signature, and does not copy headers.
//!
//! The record's own headers come first. A redrive relies on that to distinguish them from the
//! broker's.

use super::signature::{self, SigningKey};
use crate::shares::DeadRecord;
use base64::Engine as _;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use bytes::Bytes;
use std::collections::HashMap;
use std::ops::Deref;
use tidelog_broker_queues::redriven::GROUP_HEADER;
use tidelog_storage::batch::{BatchBuilder, BatchHeader, RecordView, for_each_record, rebuild};
use tidelog_storage::compression::Compression;
use tidelog_storage::log::ArchiveReason;
use uuid::Uuid;

/// Upper bound on a record's size, excluding its key, its value, and its header names and values.
const FRAMING_BYTES: usize = 128;
/// Upper bound on the two length fields of a copied header.
const HEADER_FRAMING_BYTES: usize = 10;

/// The partition and group that the dead letters come from.
#[derive(Debug, Clone, Copy)]
pub struct Origin<'a> {
    pub topic: &'a str,
    pub topic_id: Uuid,
    pub partition: i32,
    pub group: &'a str,
    /// The key that vouches for the other fields.
    pub key: Option<&'a SigningKey>,
}

/// Size limits and timestamp of a batch.
#[derive(Debug, Clone, Copy)]
pub struct BatchParams {
    /// Target batch size. A larger dead letter gets its own batch.
    pub target_bytes: usize,
    /// The topic's `max.message.bytes`.
    pub max_bytes: usize,
    pub now_ms: i64,
}

/// A batch with the dead letters of the first `count` records.
#[derive(Debug)]
pub struct DeadLetterBatch {
    pub batch: Bytes,
    pub count: usize,
}

/// Builds a batch of as many dead letters as fit, and at least one. `batch_at` returns the batch
/// that contains a record to copy. If it returns `None`, the dead letter has no copy.
///
/// # Errors
/// Propagates errors from `batch_at`.
pub fn write<B: Deref<Target = [u8]>, E>(
    origin: Origin<'_>,
    dead: &[DeadRecord],
    params: BatchParams,
    mut batch_at: impl FnMut(i64) -> Result<Option<B>, E>,
) -> Result<DeadLetterBatch, E> {
    let target_bytes = params.target_bytes.min(params.max_bytes);
    let mut batch = BatchBuilder::new(0, 0, params.now_ms, None);
    let mut copies = Copies::default();
    let mut codec = Compression::None;
    for record in dead {
        if record.offset >= copies.below {
            if copies.is_truncated {
                break;
            }
            copies = match batch_at(record.offset)? {
                Some(batch) => Copies::of(&batch, dead, target_bytes),
                None => Copies::none_at(record.offset),
            };
            if codec == Compression::None {
                codec = copies.codec;
            }
        }
        let copy = copies.records.remove(&record.offset).unwrap_or_default();
        if !push(&mut batch, origin, record, &copy, target_bytes) {
            break;
        }
    }
    let count = batch.records() as usize;
    let batch = compressed(batch.finish(), codec, params.max_bytes);
    Ok(DeadLetterBatch { batch, count })
}

/// Returns false if the dead letter does not fit.
fn push(
    batch: &mut BatchBuilder,
    origin: Origin<'_>,
    record: &DeadRecord,
    copy: &RecordCopy,
    target_bytes: usize,
) -> bool {
    let topic_id = URL_SAFE_NO_PAD.encode(origin.topic_id);
    let partition = origin.partition.to_string();
    let offset = record.offset.to_string();
    let deliveries = record.deliveries.to_string();
    let headers = [
        ("__dlq.errors.topic", origin.topic),
        ("__dlq.errors.partition", &partition),
        ("__dlq.errors.offset", &offset),
        ("__dlq.errors.group", origin.group),
        ("__dlq.errors.delivery.count", &deliveries),
        ("__dlq.errors.message", reason(record.reason)),
        ("__dlq.errors.topic.id", &topic_id),
    ];
    let header_bytes = headers.iter().map(|(name, value)| name.len() + value.len());
    let signature_bytes = origin.key.map_or(0, |_| signature::HEADER_BYTES);
    let bytes = FRAMING_BYTES + signature_bytes + header_bytes.sum::<usize>() + copy.bytes();
    if !batch.is_empty() && batch.len() + bytes > target_bytes {
        return false;
    }
    let headers = headers.map(|(name, value)| (name.as_bytes(), Some(value.as_bytes())));
    let own = copy.headers.iter();
    let own = own.map(|(name, value)| (name.as_slice(), value.as_deref()));
    let mut headers: Vec<_> = own.chain(headers).collect();
    let signed = origin.key.map(|key| {
        let contents = [&copy.key, &copy.value].map(|part| part.as_deref().unwrap_or_default());
        key.sign_record(
            contents,
            headers
                .iter()
                .map(|(name, value)| (*name, value.unwrap_or_default())),
        )
    });
    headers.extend(
        signed
            .as_ref()
            .map(|text| (signature::HEADER, Some(text.as_bytes()))),
    );
    batch.push_with_headers(copy.key.as_deref(), copy.value.as_deref(), &headers);
    true
}

/// Uses Kafka's exact texts, because applications compare them.
fn reason(reason: ArchiveReason) -> &'static str {
    match reason {
        ArchiveReason::Rejected => "Offset rejected by client.",
        ArchiveReason::Exhausted => "Offset delivery count exceeded the threshold.",
    }
}

/// Compresses with the original's codec, which its consumers already support. An oversized
/// uncompressed batch uses zstd, which may make it fit.
fn compressed(batch: Bytes, codec: Compression, max_bytes: usize) -> Bytes {
    let codec = match codec {
        Compression::None if batch.len() > max_bytes => Compression::Zstd,
        codec => codec,
    };
    if codec == Compression::None {
        return batch;
    }
    let smaller = rebuild::recompressed(&batch, codec).ok();
    let smaller = smaller.filter(|smaller| smaller.len() < batch.len());
    smaller.map_or(batch, Bytes::from)
}

/// The contents of a record.
#[derive(Default)]
struct RecordCopy {
    key: Option<Vec<u8>>,
    value: Option<Vec<u8>>,
    headers: Vec<(Vec<u8>, Option<Vec<u8>>)>,
}

impl RecordCopy {
    fn of(record: &RecordView<'_>) -> RecordCopy {
        let headers = record.headers().unwrap_or_default().into_iter();
        // An earlier redrive added this header; it is not part of the job.
        let headers = headers.filter(|(name, _)| *name != GROUP_HEADER);
        let headers = headers.map(|(name, value)| (name.to_vec(), value.map(<[u8]>::to_vec)));
        RecordCopy {
            key: record.key.map(<[u8]>::to_vec),
            value: record.value.map(<[u8]>::to_vec),
            headers: headers.collect(),
        }
    }

    /// Upper bound on the copy's uncompressed size in a batch.
    fn bytes(&self) -> usize {
        let length = |part: &Option<Vec<u8>>| part.as_ref().map_or(0, Vec::len);
        let headers = self.headers.iter();
        let headers =
            headers.map(|(name, value)| HEADER_FRAMING_BYTES + name.len() + length(value));
        length(&self.key) + length(&self.value) + headers.sum::<usize>()
    }
}

/// Copies of the dead-lettered records of one batch.
#[derive(Default)]
struct Copies {
    records: HashMap<i64, RecordCopy>,
    /// All copies are below this offset.
    below: i64,
    /// Whether the batch has more dead-lettered records that did not fit.
    is_truncated: bool,
    codec: Compression,
}

impl Copies {
    fn none_at(offset: i64) -> Copies {
        Copies {
            below: offset + 1,
            ..Copies::default()
        }
    }

    fn of(batch: &[u8], dead: &[DeadRecord], target_bytes: usize) -> Copies {
        let mut copies = Copies::default();
        if let Ok(header) = BatchHeader::parse(batch) {
            copies.below = header.last_offset() + 1;
            copies.codec = header.compression().unwrap_or_default();
        }
        let (mut bytes, mut truncated_at) = (0, None);
        // Ignore decoding errors: members could not read past that point either.
        let _ = for_each_record(batch, |record| {
            if dead
                .binary_search_by_key(&record.offset, |dead| dead.offset)
                .is_err()
            {
                return true;
            }
            if bytes > target_bytes {
                truncated_at = Some(record.offset);
                return false;
            }
            let copy = RecordCopy::of(&record);
            bytes += copy.bytes();
            copies.records.insert(record.offset, copy);
            true
        });
        copies.is_truncated = truncated_at.is_some();
        copies.below = truncated_at.unwrap_or(copies.below);
        copies
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;
    use std::convert::Infallible;

    const ORIGIN: Origin<'static> = Origin {
        topic: "jobs",
        topic_id: Uuid::from_u128(5),
        partition: 3,
        group: "workers",
        key: None,
    };

    fn up_to(max_bytes: usize) -> BatchParams {
        BatchParams {
            target_bytes: 1 << 20,
            max_bytes,
            now_ms: 77,
        }
    }

    fn dead(offset: i64) -> DeadRecord {
        DeadRecord {
            offset,
            deliveries: 5,
            reason: ArchiveReason::Exhausted,
        }
    }

    /// Ten records starting at `first`, each with a value of `bytes` bytes.
    fn batch(first: i64, bytes: usize, codec: Compression) -> Bytes {
        let mut batch = BatchBuilder::new(first, 0, 1, None);
        for offset in first..first + 10 {
            let value = vec![b'v'; bytes];
            batch.push(offset.to_string().as_bytes(), Some(&value));
        }
        compressed(batch.finish(), codec, usize::MAX)
    }

    /// Decodes the original offset, key and value length of each dead letter.
    fn read(built: &DeadLetterBatch) -> Vec<(i64, Option<String>, Option<usize>)> {
        let mut all = Vec::new();
        for_each_record(&built.batch, |record| {
            let headers = record.headers().expect("headers");
            let value = |name: &str| {
                let header = headers.iter().find(|(key, _)| *key == name.as_bytes());
                let value = header.and_then(|(_, value)| *value).expect("the header");
                String::from_utf8(value.to_vec()).expect("text")
            };
            let offset = value("__dlq.errors.offset").parse().expect("a number");
            let key = record
                .key
                .map(|key| String::from_utf8_lossy(key).into_owned());
            all.push((offset, key, record.value.map(<[u8]>::len)));
            true
        })
        .expect("readable");
        assert_eq!(all.len(), built.count);
        all
    }

    #[test]
    fn a_dead_letter_has_the_headers_that_kafka_writes() {
        let record = DeadRecord {
            reason: ArchiveReason::Rejected,
            ..dead(42)
        };
        let none = |_| Ok::<_, Infallible>(None::<Bytes>);
        let Ok(built) = write(ORIGIN, &[record], up_to(1000), none);
        let mut seen = Vec::new();
        for_each_record(&built.batch, |record| {
            assert_eq!(
                (record.key, record.value, record.timestamp),
                (None, None, 77)
            );
            let headers = record.headers().expect("headers").into_iter();
            seen.extend(headers.map(|(name, value)| {
                [name, value.unwrap_or_default()].map(|t| String::from_utf8_lossy(t).into_owned())
            }));
            true
        })
        .expect("readable");
        let expected = [
            ["__dlq.errors.topic", "jobs"],
            ["__dlq.errors.partition", "3"],
            ["__dlq.errors.offset", "42"],
            ["__dlq.errors.group", "workers"],
            ["__dlq.errors.delivery.count", "5"],
            ["__dlq.errors.message", "Offset rejected by client."],
            ["__dlq.errors.topic.id", "AAAAAAAAAAAAAAAAAAAABQ"],
        ];
        assert_eq!(seen, expected);
    }

    proptest! {
        #![proptest_config(ProptestConfig::with_cases(48))]

        /// Every record eventually gets a dead letter, in order, with a copy if the log still has
        /// it, in batches within the limit.
        #[test]
        fn every_record_has_one_dead_letter(
            offsets in prop::collection::btree_set(0..60i64, 1..40),
            deleted in prop::collection::btree_set(0..6i64, 0..3),
            bytes in prop_oneof![Just(0usize), Just(10), Just(700)],
            codec in prop::sample::select(vec![Compression::None, Compression::Lz4, Compression::Zstd]),
            max_bytes in 400..4000usize,
        ) {
            let all: Vec<DeadRecord> = offsets.iter().copied().map(dead).collect();
            let batch_at = |offset: i64| {
                let is_deleted = deleted.contains(&(offset / 10));
                Ok::<_, Infallible>((!is_deleted).then(|| batch(offset / 10 * 10, bytes, codec)))
            };
            let (mut left, mut seen) = (&all[..], Vec::new());
            while !left.is_empty() {
                let Ok(built) = write(ORIGIN, left, up_to(max_bytes), batch_at);
                prop_assert!(built.count > 0);
                prop_assert!(built.count == 1 || built.batch.len() <= max_bytes);
                seen.extend(read(&built));
                left = &left[built.count..];
            }
            let expected: Vec<_> = offsets.iter().map(|offset| {
                let copy = (!deleted.contains(&(offset / 10))).then(|| (offset.to_string(), bytes));
                let (key, value) = copy.unzip();
                (*offset, key, value)
            }).collect();
            prop_assert_eq!(seen, expected);
        }
    }

    #[test]
    fn an_oversized_batch_is_compressed() {
        let large = |_| Ok::<_, Infallible>(Some(batch(0, 50_000, Compression::None)));
        let Ok(built) = write(ORIGIN, &[dead(0), dead(1)], up_to(10_000), large);
        assert_eq!(read(&built), [(0, Some("0".to_owned()), Some(50_000))]);
        assert!(built.batch.len() < 10_000);
    }
}

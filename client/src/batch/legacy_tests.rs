use super::super::{BatchBuilder, ProducerStamp, split_batches};
use super::*;
use crate::record::Record;
use proptest::collection::vec;
use proptest::prelude::*;
use proptest::sample::Index;

const APPENDED: u8 = ATTRIBUTE_LOG_APPEND_TIME as u8;

/// A record with its offset and timestamp.
type Timed = (i64, i64, Option<Vec<u8>>, Option<Vec<u8>>);

fn read_within(set: Vec<u8>, max: usize) -> Result<Vec<Timed>, CorruptBatch> {
    let mut records = Vec::new();
    for batch in split_batches(set.into())? {
        batch.read(&TopicPartition::new("t", 0), 0, max, &mut records)?;
    }
    let owned = |bytes: Option<Bytes>| bytes.map(|bytes| bytes.to_vec());
    let records = records
        .into_iter()
        .map(|r| (r.offset, r.timestamp_ms, owned(r.key), owned(r.value)));
    Ok(records.collect())
}

fn read_all(set: Vec<u8>) -> Result<Vec<Timed>, CorruptBatch> {
    read_within(set, 1 << 20)
}

/// Frames a message according to the specification, with `rest` following the magic and attributes.
fn framed(offset: i64, magic: u8, attributes: u8, rest: &[u8]) -> Vec<u8> {
    let covered = [&[magic, attributes], rest].concat();
    let crc = checksum(CrcAlgorithm::Crc32IsoHdlc, &covered) as u32;
    let length = covered.len() as i32 + 4;
    let mut message = offset.to_be_bytes().to_vec();
    message.extend(length.to_be_bytes());
    message.extend(crc.to_be_bytes());
    message.extend(covered);
    message
}

fn message(magic: u8, attributes: u8, (offset, time, key, value): &Timed) -> Vec<u8> {
    let mut rest = Vec::new();
    if magic == 1 {
        rest.extend(time.to_be_bytes());
    }
    for field in [key, value] {
        let length = field.as_ref().map_or(-1, |bytes| bytes.len() as i32);
        rest.extend(length.to_be_bytes());
        rest.extend(field.iter().flatten());
    }
    framed(*offset, magic, attributes, &rest)
}

/// A wrapper message that contains a compressed set.
fn wrapped(magic: u8, attributes: u8, codec: Compression, last: (i64, i64), set: &[u8]) -> Vec<u8> {
    let mut compressed = codec.compress(set, Vec::new()).unwrap();
    if magic == 0 && codec == Compression::Lz4 {
        // Reproduce the wrong header checksum of old clients.
        let has_content_size = compressed[4] & 1 << 3 != 0;
        let checksum_at = if has_content_size { 14 } else { 6 };
        compressed[checksum_at] = (xxh32(&compressed[..checksum_at]) >> 8) as u8;
    }
    let attributes = attributes | codec.id() as u8;
    message(magic, attributes, &(last.0, last.1, None, Some(compressed)))
}

fn bytes_of(hex: &str) -> Vec<u8> {
    let digits: Vec<u8> = hex.bytes().filter(|b| !b.is_ascii_whitespace()).collect();
    let pairs = digits
        .chunks(2)
        .map(|pair| std::str::from_utf8(pair).unwrap());
    pairs
        .map(|pair| u8::from_str_radix(pair, 16).unwrap())
        .collect()
}

/// The same three records, both encoded from the specification and as written by Apache Kafka's
/// Java client 4.4.
#[test]
fn decodes_message_sets_from_other_encoders() {
    const NONE: i64 = NO_TIMESTAMP;
    let sets = [
        (
            [NONE; 3],
            "0000000000000005 00000012 4d193dac 00 00 00000001 61 00000003 6f6e65
             0000000000000006 00000011 6732f40b 00 00 ffffffff 00000003 74776f
             0000000000000007 0000000f a0f24f37 00 00 00000001 63 ffffffff",
        ),
        (
            [1000, 1001, 1002],
            "0000000000000005 0000001a ab5898b4 01 00 00000000000003e8 00000001 61 00000003 6f6e65
             0000000000000006 00000019 de6ea12b 01 00 00000000000003e9 ffffffff 00000003 74776f
             0000000000000007 00000017 7fbd4c55 01 00 00000000000003ea 00000001 63 ffffffff",
        ),
        // Gzip.
        (
            [NONE; 3],
            "0000000000000007000000594390b7510001ffffffff0000004b1f8b08000000000000ff63600003562016f2
             95b45d03e631260209e6fcbc548824031b100ba61b7de16660f80f0420c992f27ca8243b10f32ff8e46f0ed1
             9a0c5201004d5ac46356000000",
        ),
        (
            [999; 3],
            "000000000000000700000063acebd5f5010900000000000003e7ffffffff0000004d1f8b08000000000000ff
             63608003a995b75cbe33724038cccf8104632288959f970a55c108c492ab5a96b42354fd070210a3a43c1faa
             880988c5e70a65be44352a19a41200d3ff45e06e000000",
        ),
        // LZ4; with magic 0, it has the wrong checksum.
        (
            [NONE; 3],
            "00000000000000070000006d196bc0e70003ffffffff0000005f04224d1860401a5000000012000100910500
             0000124d193dac0f00910161000000036f6e650e00f002000006000000116732f40b0000ffffffff1d003074
             776f1a00f008000000070000000fa0f24f3700000000000163ffffffff00000000",
        ),
        (
            [1000, 1001, 1002],
            "00000000000000070000007a1e2631e7010300000000000003eaffffffff0000006404224d18604082550000
             0016000100631aab5898b4011000e303e80000000161000000036f6e651500001d005019de6ea12b09000002
             006003e9ffffffff25003074776f1100c500000002000000177fbd4c552500a0ea0000000163ffffffff0000
             0000",
        ),
    ];
    for (times, hex) in sets {
        let owned = |text: &str| Some(text.as_bytes().to_vec());
        let expected = vec![
            (5, times[0], owned("a"), owned("one")),
            (6, times[1], None, owned("two")),
            (7, times[2], owned("c"), None),
        ];
        assert_eq!(read_all(bytes_of(hex)), Ok(expected), "{hex}");
    }
}

#[test]
fn xxh32_matches_known_values() {
    let known = [
        ("", 0x02cc_5d05),
        ("abc", 0x32d1_53ff),
        ("0123456789", 0x950c_9c0a),
        ("0123456789abcde", 0x1dbd_fa0f),
    ];
    for (text, hash) in known {
        assert_eq!(xxh32(text.as_bytes()), hash, "{text}");
    }
}

/// Messages that were written together.
#[derive(Debug, Clone)]
struct MessageSet {
    magic: u8,
    codec: Compression,
    appended: bool,
    /// Each record with the number of offsets that compaction removed before it.
    records: Vec<(i64, Timed)>,
}

fn message_set() -> impl Strategy<Value = MessageSet> {
    let field = || proptest::option::of(vec(any::<u8>(), 0..60));
    let record = (0i64..3, (Just(0i64), 0i64..1 << 42, field(), field()));
    let codec = (0usize..4).prop_map(|id| Compression::ALL[id]);
    (0u8..2, codec, any::<bool>(), vec(record, 1..6)).prop_map(
        |(magic, codec, appended, records)| MessageSet {
            magic,
            codec,
            appended: appended && magic == 1,
            records,
        },
    )
}

/// Returns the encoded messages and the expected records, each paired with the end position of its
/// enclosing message.
fn encode(sets: Vec<MessageSet>, mut next: i64) -> (Vec<u8>, Vec<(usize, Timed)>) {
    let mut bytes = Vec::new();
    let mut expected = Vec::new();
    for set in sets {
        let attributes = u8::from(set.appended) * APPENDED;
        let (base, plain) = (next, set.codec == Compression::None);
        let mut inner = Vec::new();
        let mut records = Vec::new();
        for (gap, mut record) in set.records {
            record.0 = next + gap;
            next = record.0 + 1;
            if plain {
                bytes.extend(message(set.magic, attributes, &record));
            } else {
                let relative = record.0 - i64::from(set.magic) * base;
                let inner_record = (relative, record.1, record.2.clone(), record.3.clone());
                inner.extend(message(set.magic, 0, &inner_record));
            }
            records.push((bytes.len(), record));
        }
        let wrapper_time = 77;
        if !plain {
            let last = (next - 1, wrapper_time);
            bytes.extend(wrapped(set.magic, attributes, set.codec, last, &inner));
        }
        expected.extend(records.into_iter().map(|(end, mut record)| {
            if set.magic == 0 {
                record.1 = NO_TIMESTAMP;
            } else if set.appended && !plain {
                record.1 = wrapper_time;
            }
            (if plain { end } else { bytes.len() }, record)
        }));
    }
    (bytes, expected)
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(64))]

    #[test]
    fn messages_round_trip_up_to_a_truncation(
        sets in vec(message_set(), 1..5),
        first in 0i64..1 << 40,
        cut in any::<Index>(),
    ) {
        let (mut bytes, mut expected) = encode(sets, first);
        let all: Vec<_> = expected.iter().map(|(_, record)| record.clone()).collect();
        prop_assert_eq!(read_all(bytes.clone()), Ok(all));
        bytes.truncate(cut.index(bytes.len()));
        expected.retain(|(end, _)| *end <= bytes.len());
        let left = expected.into_iter().map(|(_, record)| record).collect();
        prop_assert_eq!(read_all(bytes), Ok(left));
    }

    #[test]
    fn a_flipped_bit_is_detected(set in message_set(), at in any::<Index>(), bit in 0u8..8) {
        let mut set = set;
        set.records.truncate(1);
        let (mut bytes, _) = encode(vec![set], 0);
        let covered = LENGTH_PREFIX_BYTES + at.index(bytes.len() - LENGTH_PREFIX_BYTES);
        bytes[covered] ^= 1 << bit;
        prop_assert!(read_all(bytes).is_err());
    }

    /// Decoding arbitrary data with a valid checksum does not panic.
    #[test]
    fn random_data_does_not_panic(
        noise in vec(any::<u8>(), 8..200),
        magic in 0u8..2,
        attributes in 0u8..16,
        offset in any::<i64>(),
    ) {
        let _ = read_all(framed(offset, magic, attributes, &noise));
        let codec = Compression::ALL[usize::from(attributes % 4)];
        let inner = framed(offset, magic, 0, &noise);
        for set in [&inner, &noise] {
            let read = read_all(wrapped(magic, 0, codec, (5, 0), set));
            prop_assert!(read.is_ok_and(|records| records.len() == 1) || codec != Compression::None);
        }
    }
}

#[test]
fn invalid_message_sets_are_rejected() {
    let one = (0, 0, None, Some(vec![b'x'; 50_000]));
    let rejection = |set: Vec<u8>| read_within(set, 40_000).unwrap_err().reason;
    for magic in [0, 1] {
        let plain = message(magic, 0, &one);
        let gzip = |set: &[u8]| wrapped(magic, 0, Compression::Gzip, (0, 0), set);
        let reason = rejection(gzip(&plain));
        assert!(reason.contains("40000"), "{reason}");
        let small = message(magic, 0, &(0, 0, None, None));
        let reason = rejection(gzip(&gzip(&small)));
        assert!(reason.contains("compressed again"), "{reason}");
        let reason = rejection(gzip(&[]));
        assert!(reason.contains("no message"), "{reason}");
        let reason = rejection(wrapped(magic, 0, Compression::Zstd, (0, 0), &small));
        assert!(reason.contains("codec"), "{reason}");
    }
    let late = message(1, 0, &(3, 0, None, None));
    let reason = rejection(wrapped(1, 0, Compression::Gzip, (2, 0), &late));
    assert!(reason.contains("before offset 0"), "{reason}");
}

/// A partition that contains both legacy messages and record batches.
#[test]
fn decodes_batches_after_legacy_messages() {
    let old = message(0, 0, &(0, 0, None, Some(b"old".to_vec())));
    let closed =
        BatchBuilder::new(&Record::new("t", "new"), 9, Vec::new()).close(Compression::None);
    let mut new = closed.unwrap().seal(ProducerStamp::NONE).to_vec();
    new[7] = 1;
    let read = read_all([old, new].concat()).unwrap();
    let values: Vec<_> = read.iter().map(|r| (r.0, r.1, r.3.as_deref())).collect();
    let expected: [(i64, i64, Option<&[u8]>); 2] = [(0, -1, Some(b"old")), (1, 9, Some(b"new"))];
    assert_eq!(values, expected);
}

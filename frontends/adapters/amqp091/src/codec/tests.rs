//! Tests the decoding and encoding of frames, methods and fields.

use super::method::{BasicNack, QueueDeclare};
use super::*;
use crate::codec;
use bytes::{Bytes, BytesMut};
use proptest::collection::vec;
use proptest::option::of;
use proptest::prelude::*;
use tidelog_messaging::{Table, Value};

#[path = "../../../../../tests/fuzz/checks/amqp_frames.rs"]
mod amqp_frames;

const FUZZ_SEED: &[u8] = include_bytes!("../../../../../tests/fuzz/corpus/amqp_frames/publish");

pub fn table() -> impl Strategy<Value = Table> {
    let bytes = || vec(any::<u8>(), 0..9).prop_map(Bytes::from);
    let scalar = prop_oneof![
        Just(Value::Null),
        any::<bool>().prop_map(Value::Bool),
        any::<i8>().prop_map(Value::I8),
        any::<u8>().prop_map(Value::U8),
        any::<i16>().prop_map(Value::I16),
        any::<u16>().prop_map(Value::U16),
        any::<i32>().prop_map(Value::I32),
        any::<u32>().prop_map(Value::U32),
        any::<i64>().prop_map(Value::I64),
        (-1e9f32..1e9).prop_map(Value::F32),
        (-1e99f64..1e99).prop_map(Value::F64),
        any::<(u8, i32)>().prop_map(|(scale, unscaled)| Value::Decimal { scale, unscaled }),
        any::<u32>().prop_map(|seconds| Value::Timestamp(i64::from(seconds) * 1000)),
        bytes().prop_map(Value::Text),
        bytes().prop_map(Value::Binary),
    ];
    let value = scalar.prop_recursive(3, 12, 3, |inner| {
        prop_oneof![
            vec(inner.clone(), 0..3).prop_map(Value::List),
            vec(("[a-zé]{0,4}", inner), 0..3).prop_map(Value::Table),
        ]
    });
    vec(("(tl\\.)?[a-zé]{0,4}", value), 0..4)
}

/// Generates properties that the user `u` may publish.
pub fn properties() -> impl Strategy<Value = Properties> {
    let text = || of(prop_oneof![vec(any::<u8>(), 0..4), vec(b'a'..=b'z', 0..4)]);
    let texts = [
        text(),
        text(),
        text(),
        text(),
        text(),
        text(),
        text(),
        text(),
    ];
    let numbers = any::<(Option<u8>, Option<u8>, Option<u64>, bool)>();
    (texts, of(table()), of("[0-9]{1,5}"), numbers).prop_map(
        |(texts, headers, expiration, numbers)| {
            let [
                content_type,
                content_encoding,
                correlation_id,
                reply_to,
                message_id,
                kind,
                app_id,
                cluster_id,
            ] = texts;
            Properties {
                content_type,
                content_encoding,
                headers,
                delivery_mode: numbers.0,
                priority: numbers.1,
                correlation_id,
                reply_to,
                expiration: expiration.map(String::into_bytes),
                message_id,
                timestamp: numbers.2,
                kind,
                user_id: numbers.3.then(|| b"u".to_vec()),
                app_id,
                cluster_id,
            }
        },
    )
}

fn payload(method: impl Into<Method>) -> Bytes {
    let mut buffer = BytesMut::from(&Frames::of(1, method).into_chunks().concat()[..]);
    let frame = Frame::split(&mut buffer, usize::MAX);
    frame
        .expect("a valid frame")
        .expect("a whole frame")
        .payload
}

#[test]
fn bits_share_an_octet() {
    let nack = BasicNack {
        delivery_tag: 7,
        multiple: false,
        requeue: true,
    };
    assert_eq!(
        &payload(nack)[..],
        [0, 60, 0, 120, 0, 0, 0, 0, 0, 0, 0, 7, 2]
    );
}

#[test]
fn the_other_letters_for_integers_are_accepted() {
    let table = decode_table(b"\x01aU\xff\xfe\x01bL\0\0\0\0\0\0\0\x03").expect("valid");
    let values: Vec<_> = table.into_iter().map(|(_, value)| value).collect();
    assert_eq!(values, [Value::I16(-2), Value::I64(3)]);
}

#[test]
fn nesting_is_limited() {
    let decoded = |depth| {
        let value = (1..depth).fold(Value::Null, |value, _| Value::List(vec![value]));
        let arguments = vec![("a".to_owned(), value)];
        let declare = QueueDeclare {
            arguments,
            ..QueueDeclare::default()
        };
        Method::decode(&payload(declare)).map(drop)
    };
    assert_eq!(decoded(DEPTH_MAX), Ok(()));
    assert_eq!(decoded(DEPTH_MAX + 1), Err(DecodeError::Depth));
}

proptest! {
    #[test]
    fn the_fuzz_check_holds_for_damaged_frames(at: prop::sample::Index, byte: u8) {
        let mut bytes = FUZZ_SEED.to_vec();
        *at.get_mut(&mut bytes) = byte;
        amqp_frames::run(&bytes);
    }

    #[test]
    fn a_declaration_round_trips(queue in "\\PC{0,20}", flags: [bool; 5], arguments in table()) {
        let [passive, durable, exclusive, auto_delete, no_wait] = flags;
        let method = QueueDeclare { queue, passive, durable, exclusive, auto_delete, no_wait, arguments };
        let bytes = payload(method.clone());
        prop_assert_eq!(Method::decode(&bytes), Ok(method.into()));
        prop_assert!((0..bytes.len()).all(|length| Method::decode(&bytes[..length]).is_err()));
    }

    #[test]
    fn properties_round_trip(properties in properties()) {
        let mut bytes = Vec::new();
        properties.encode(&mut bytes);
        prop_assert_eq!(Properties::decode(&bytes), Ok(properties));
    }

    #[test]
    fn every_method_that_decodes_round_trips(fields in vec(prop_oneof![6 => Just(0u8), 1 => 0..3u8], 32)) {
        for (class, id) in Method::IDS {
            let bytes = [&class.to_be_bytes()[..], &id.to_be_bytes(), &fields].concat();
            for method in (0..=bytes.len()).flat_map(|length| Method::decode(&bytes[..length])) {
                prop_assert_eq!(method.id(), (*class, *id));
                prop_assert_eq!(Method::decode(&payload(method.clone())), Ok(method));
            }
        }
    }

    #[test]
    fn damaged_properties_are_rejected_or_stay_the_same(properties in properties(), at: prop::sample::Index, byte: u8) {
        let encoded = |properties: &Properties| {
            let mut bytes = Vec::new();
            properties.encode(&mut bytes);
            bytes
        };
        let mut bytes = encoded(&properties);
        *at.get_mut(&mut bytes) = byte;
        if let Ok(decoded) = Properties::decode(&bytes) {
            let bytes = encoded(&decoded);
            prop_assert_eq!(Properties::decode(&bytes).map(|again| encoded(&again)), Ok(bytes));
        }
    }
}

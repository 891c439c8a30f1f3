//! Tests the decoding and encoding of values.

use super::*;
use bytes::BytesMut;
use proptest::collection::vec;
use proptest::prelude::*;

fn any_item() -> impl Strategy<Value = Item> {
    let scalar = (0..17usize, any::<i64>(), 0..64u32).prop_map(|(kind, number, shift)| {
        let (n, text) = (number >> shift, "é".repeat(shift as usize * 3));
        let all = [
            Item::Null,
            Item::Bool(n < 0),
            Item::U8(n as u8),
            Item::U16(n as u16),
            Item::U32(n as u32),
            Item::U64(n as u64),
            Item::I8(n as i8),
            Item::I16(n as i16),
            Item::I32(n as i32),
            Item::I64(n),
            Item::F32(n as f32),
            Item::F64(n as f64),
            Item::Timestamp(n),
            Item::uuid([n as u8; 16]),
            Item::symbol(&text),
            Item::Binary(text.clone().into()),
            Item::String(text),
        ];
        all[kind].clone()
    });
    scalar.prop_recursive(3, 20, 4, |inner| {
        prop_oneof![
            vec(inner.clone(), 0..4).prop_map(Item::List),
            vec((inner.clone(), inner.clone()), 0..3).prop_map(Item::Map),
            (inner.clone(), 0..3usize).prop_map(|(item, n)| Item::Array(vec![item; n])),
            vec(inner, 0..3).prop_map(|fields| Item::composite(0x24, fields)),
        ]
    })
}

proptest! {
    #[test]
    fn frames_survive_their_encoding(performative in any_item(), channel: u16, payload: Vec<u8>) {
        let (frame, mut bytes) = (Frame { channel, performative, payload: payload.into() }, vec![]);
        frame.encode(FrameKind::Amqp, &mut bytes);
        let split = |end, max| Frame::split(&mut BytesMut::from(&bytes[..end]), FrameKind::Amqp, max);
        prop_assert_eq!(split(bytes.len() - 1, bytes.len()), Ok(None));
        prop_assert!(split(8, bytes.len() - 1).is_err());
        prop_assert_eq!(split(bytes.len(), bytes.len()), Ok(Some(frame)));
    }

    #[test]
    fn a_corrupt_value_is_refused_or_stable(item in any_item(), at: prop::sample::Index, byte: u8) {
        let mut bytes = item.to_vec();
        *at.get_mut(&mut bytes) = byte;
        if let Ok(bytes) = decode(bytes.into()).map(|item| item.to_vec()) {
            prop_assert_eq!(decode(bytes.clone().into()).map(|item| item.to_vec()), Ok(bytes));
        }
    }
}

#[test]
fn impossible_counts_and_deep_nesting_are_refused() {
    let billions_of_nulls = b"\xf0\0\0\0\x05\xff\xff\xff\xff\x40".to_vec();
    for bytes in [
        billions_of_nulls,
        vec![0; 100_000],
        b"\xb0\xff\xff\xff\xff".to_vec(),
    ] {
        assert!(decode(bytes.into()).is_err());
    }
    let symbolic = decode(b"\0\xa3\x0eamqp:open:list\x45"[..].into());
    assert_eq!(symbolic.map(|item| item.code()), Ok(Some(descriptor::OPEN)));
}

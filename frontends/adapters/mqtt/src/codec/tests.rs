//! Tests the decoding and encoding of packets.

use super::*;
use bytes::BytesMut;
use proptest::collection::vec;
use proptest::prelude::*;

#[path = "../../../../../tests/fuzz/checks/mqtt_packets.rs"]
mod mqtt_packets;

fn parse(bytes: &[u8], version: Version) -> Result<Option<Packet>, Reason> {
    decode(&mut BytesMut::from(bytes), version, 1 << 20)
}

fn packets(version: Version, text: &str, payload: &[u8], id: u16) -> Vec<Packet> {
    let (payload, qos) = (Bytes::copy_from_slice(payload), (id % 3) as u8);
    let with = |id, value| match version {
        Version::V31 | Version::V311 => Properties::default(),
        Version::V5 => Properties(vec![
            (id::USER_PROPERTY, Property::Pair(text.into(), "v".into())),
            (id, value),
        ]),
    };
    let number = || Property::Number(id.into());
    let reason = Reason(if version == Version::V5 { id as u8 } else { 0 });
    let will = Publish {
        topic: text.into(),
        qos,
        is_retained: id > 30_000,
        properties: with(id::CORRELATION_DATA, Property::Binary(payload.clone())),
        payload: payload.clone(),
        ..Publish::default()
    };
    vec![
        Packet::Publish(Publish {
            id: if qos > 0 { id } else { 0 },
            is_duplicate: qos == 2,
            ..will.clone()
        }),
        Packet::Connect(Box::new(Connect {
            version,
            is_bridge: version != Version::V5 && qos == 0,
            client_id: text.into(),
            is_clean: qos == 1,
            keep_alive_seconds: id,
            properties: with(id::SESSION_EXPIRY, number()),
            will: Some(will),
            user: Some(text.into()),
            password: Some(payload),
        })),
        Packet::ConnAck {
            has_session: qos == 0,
            reason,
            properties: with(id::RECEIVE_MAXIMUM, number()),
        },
        Packet::Ack(AckKind::PubRel, id, reason),
        Packet::Subscribe {
            id,
            properties: with(id::SUBSCRIPTION_ID, number()),
            filters: vec![(text.into(), Options(qos)); 2],
        },
        Packet::SubAck(id, vec![reason]),
        Packet::Unsubscribe(id, vec![text.into()]),
        Packet::PingReq,
        Packet::Disconnect(reason, with(id::REASON_STRING, Property::Text(text.into()))),
    ]
}

proptest! {
    #[test]
    fn packets_round_trip_also_after_corruption(
        version in proptest::sample::select(&[Version::V31, Version::V311, Version::V5]), text in "[a/é]{0,9}", payload in vec(any::<u8>(), 0..200), id in 1_u16.., at: usize, byte: u8,
    ) {
        for packet in packets(version, &text, &payload, id) {
            let mut bytes = Vec::new();
            packet.encode(version, &mut bytes);
            let at = at % bytes.len();
            prop_assert_eq!(parse(&bytes[..at], version), Ok(None));
            prop_assert_eq!(parse(&bytes, version), Ok(Some(packet)));
            bytes[at] = byte;
            mqtt_packets::run(&bytes);
        }
    }
}

#[test]
fn invalid_packets_have_their_reasons() {
    for (bytes, reason) in [
        (&b"\x30\xff\xff\xff\xff"[..], Reason::MALFORMED),
        (b"\x30\x80\x80\x40", Reason::TOO_LARGE),
        (b"\x36\x06\0\x01a\0\x01\0", Reason::MALFORMED),
        (b"\x32\x06\0\x01a\0\0\0", Reason::PROTOCOL_ERROR),
        (b"\x30\x04\0\x01\0\0", Reason::MALFORMED),
        (b"\x30\x08\0\x01a\x04\x01\0\x01\0", Reason::PROTOCOL_ERROR),
        (b"\x30\x06\0\x01a\x02\x17\0", Reason::MALFORMED),
        (b"\x60\x02\0\x01", Reason::MALFORMED),
        (b"\x82\x03\0\x01\0", Reason::PROTOCOL_ERROR),
        (b"\xc0\x01\0", Reason::MALFORMED),
        (b"\x10\x09\0\x06MQIsdp\x04", Reason::UNSUPPORTED_VERSION),
        (b"\x10\x07\0\x04MQTT\x85", Reason::UNSUPPORTED_VERSION),
    ] {
        assert_eq!(parse(bytes, Version::V5), Err(reason), "{bytes:x?}");
    }
}

#[test]
fn only_version_3_1_may_repeat_a_subscribe_or_omit_announced_credentials() {
    let subscribe = b"\x8a\x06\0\x01\0\x01a\x01";
    assert!(matches!(
        parse(subscribe, Version::V31),
        Ok(Some(Packet::Subscribe { id: 1, .. }))
    ));
    assert_eq!(parse(subscribe, Version::V311), Err(Reason::MALFORMED));
    let connect = parse(b"\x10\x0f\0\x06MQIsdp\x03\xc2\0\x3c\0\x01a", Version::V311);
    assert!(matches!(connect, Ok(Some(Packet::Connect(connect))) if connect.user.is_none()));
    let connect = parse(b"\x10\x0d\0\x04MQTT\x04\xc2\0\x3c\0\x01a", Version::V311);
    assert_eq!(connect, Err(Reason::MALFORMED));
}

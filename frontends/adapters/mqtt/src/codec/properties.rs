//! The properties of MQTT 5 (section 2.2.2).

use super::wire::{Reader, Reason, insert_length, put_binary, put_varint, require};
use bytes::Bytes;

/// The maximum number of properties in one list. It is limited because a decoded property takes
/// several times the memory of an encoded one.
const PROPERTIES_MAX: usize = 2048;

/// The identifiers of properties.
pub mod id {
    pub const PAYLOAD_FORMAT: u8 = 0x01;
    pub const MESSAGE_EXPIRY: u8 = 0x02;
    pub const CONTENT_TYPE: u8 = 0x03;
    pub const RESPONSE_TOPIC: u8 = 0x08;
    pub const CORRELATION_DATA: u8 = 0x09;
    pub const SUBSCRIPTION_ID: u8 = 0x0b;
    pub const SESSION_EXPIRY: u8 = 0x11;
    pub const ASSIGNED_CLIENT_ID: u8 = 0x12;
    pub const SERVER_KEEP_ALIVE: u8 = 0x13;
    pub const AUTHENTICATION_METHOD: u8 = 0x15;
    pub const AUTHENTICATION_DATA: u8 = 0x16;
    pub const REQUEST_PROBLEM_INFORMATION: u8 = 0x17;
    pub const WILL_DELAY: u8 = 0x18;
    pub const REQUEST_RESPONSE_INFORMATION: u8 = 0x19;
    pub const REASON_STRING: u8 = 0x1f;
    pub const RECEIVE_MAXIMUM: u8 = 0x21;
    pub const TOPIC_ALIAS_MAXIMUM: u8 = 0x22;
    pub const TOPIC_ALIAS: u8 = 0x23;
    pub const USER_PROPERTY: u8 = 0x26;
    pub const MAXIMUM_PACKET_SIZE: u8 = 0x27;
}

/// The packet, or the part of a packet, that contains a list of properties.
#[derive(Clone, Copy, PartialEq)]
pub enum Place {
    Connect,
    Will,
    ConnAck,
    Publish,
    Ack,
    Subscribe,
    Unsubscribe,
    Disconnect,
}

enum Kind {
    Flag,
    /// An integer of fixed size, with its width in bytes and its lowest valid value.
    Integer(usize, u32),
    Varint,
    Text,
    Binary,
    Pair,
}

/// Returns the type of a property and the places where it is allowed. A property that only other
/// servers send is allowed nowhere.
fn definition(property: u8) -> (Kind, &'static [Place]) {
    use Place::*;
    match property {
        id::PAYLOAD_FORMAT => (Kind::Flag, &[Publish, Will]),
        id::MESSAGE_EXPIRY => (Kind::Integer(4, 0), &[Publish, Will]),
        id::CONTENT_TYPE | id::RESPONSE_TOPIC => (Kind::Text, &[Publish, Will]),
        id::CORRELATION_DATA => (Kind::Binary, &[Publish, Will]),
        id::SUBSCRIPTION_ID => (Kind::Varint, &[Publish, Subscribe]),
        id::SESSION_EXPIRY => (Kind::Integer(4, 0), &[Connect, ConnAck, Disconnect]),
        id::ASSIGNED_CLIENT_ID => (Kind::Text, &[ConnAck]),
        id::SERVER_KEEP_ALIVE => (Kind::Integer(2, 0), &[ConnAck]),
        id::AUTHENTICATION_METHOD => (Kind::Text, &[Connect]),
        id::AUTHENTICATION_DATA => (Kind::Binary, &[Connect]),
        id::REQUEST_PROBLEM_INFORMATION | id::REQUEST_RESPONSE_INFORMATION => {
            (Kind::Flag, &[Connect])
        }
        id::WILL_DELAY => (Kind::Integer(4, 0), &[Will]),
        id::REASON_STRING => (Kind::Text, &[ConnAck, Ack, Disconnect]),
        id::RECEIVE_MAXIMUM => (Kind::Integer(2, 1), &[Connect, ConnAck]),
        id::TOPIC_ALIAS_MAXIMUM => (Kind::Integer(2, 0), &[Connect, ConnAck]),
        id::TOPIC_ALIAS => (Kind::Integer(2, 0), &[Publish]),
        id::MAXIMUM_PACKET_SIZE => (Kind::Integer(4, 1), &[Connect, ConnAck]),
        id::USER_PROPERTY => (
            Kind::Pair,
            &[
                Connect,
                Will,
                ConnAck,
                Publish,
                Ack,
                Subscribe,
                Unsubscribe,
                Disconnect,
            ],
        ),
        _ => (Kind::Flag, &[]),
    }
}

#[derive(Debug, Clone, PartialEq)]
pub enum Property {
    Number(u32),
    Text(String),
    Binary(Bytes),
    Pair(String, String),
}

/// A list of properties in the order of the packet, each with its [`id`].
#[derive(Debug, Clone, Default, PartialEq)]
pub struct Properties(pub Vec<(u8, Property)>);

impl Properties {
    pub fn get(&self, id: u8) -> Option<&Property> {
        self.0
            .iter()
            .find(|(other, _)| *other == id)
            .map(|(_, value)| value)
    }

    pub fn number(&self, id: u8) -> Option<u32> {
        match self.get(id)? {
            Property::Number(number) => Some(*number),
            _ => None,
        }
    }

    pub fn add_number(&mut self, id: u8, number: u32) {
        self.0.push((id, Property::Number(number)));
    }

    pub fn add_text(&mut self, id: u8, text: &str) {
        self.0.push((id, Property::Text(text.to_owned())));
    }

    pub(super) fn decode(packet: &mut Reader, place: Place) -> Result<Properties, Reason> {
        let length = packet.varint()?;
        let (mut reader, mut all) = (Reader(packet.take(length)?), Properties::default());
        let within = |number: u32, min, max| {
            require((min..=max).contains(&number), Reason::PROTOCOL_ERROR)
                .map(|()| Property::Number(number))
        };
        while !reader.0.is_empty() {
            let id = reader.u8()?;
            let (kind, places) = definition(id);
            require(places.contains(&place), Reason::MALFORMED)?;
            require(all.0.len() < PROPERTIES_MAX, Reason::TOO_LARGE)?;
            let may_repeat = matches!(
                (id, place),
                (id::USER_PROPERTY, _) | (id::SUBSCRIPTION_ID, Place::Publish)
            );
            require(may_repeat || all.get(id).is_none(), Reason::PROTOCOL_ERROR)?;
            let value = match kind {
                Kind::Flag => within(reader.integer(1)?, 0, 1)?,
                Kind::Integer(width, min) => within(reader.integer(width)?, min, u32::MAX)?,
                Kind::Varint => within(reader.varint()? as u32, 1, u32::MAX)?,
                Kind::Text => Property::Text(reader.text()?),
                Kind::Binary => Property::Binary(reader.binary()?),
                Kind::Pair => Property::Pair(reader.text()?, reader.text()?),
            };
            all.0.push((id, value));
        }
        Ok(all)
    }

    pub(super) fn encode(&self, out: &mut Vec<u8>) {
        let start = out.len();
        for (id, value) in &self.0 {
            out.push(*id);
            match value {
                Property::Number(number) => match definition(*id).0 {
                    Kind::Integer(width, _) => out.extend(&number.to_be_bytes()[4 - width..]),
                    _ => put_varint(*number as usize, out),
                },
                Property::Text(text) => put_binary(text, out),
                Property::Binary(bytes) => put_binary(bytes, out),
                Property::Pair(name, text) => {
                    put_binary(name, out);
                    put_binary(text, out);
                }
            }
        }
        insert_length(start, out);
    }
}

//! Stores a [`Message`] as a Kafka record, without loss.
//!
//! The bytes are the tail of a record of version 2: key, value and headers. The value is the body.
//! The application's properties are headers, in order, with scalars as text. If any is not a string
//! in UTF-8, `tl.types` has one letter for each. The other fields are the headers `content-type`,
//! `content-encoding` and `tl.…`. A property with such a name is stored under `tl.app.NAME`.
//!
//! Any Kafka record is a valid message. A malformed `tl.` header is ignored, and of two with the
//! same name the later one applies.

mod deaths;
mod nested;
mod scalar;
#[cfg(test)]
mod tests;
mod wire;

pub use nested::{NESTING_MAX, decode_table, encode_table};

use crate::{Message, Value};
use bytes::Bytes;
use std::str::FromStr;
use wire::{HeaderWriter, Tail};

const CONTENT_TYPE: &str = "content-type";
const CONTENT_ENCODING: &str = "content-encoding";
const PREFIX: &str = "tl.";
/// The prefix for the name of a property that would otherwise be taken for another field.
const ESCAPE: &str = "tl.app.";
const TYPES: &str = "tl.types";
const ID: &str = "tl.id";
const CORRELATION_ID: &str = "tl.correlation-id";
const REPLY_TO: &str = "tl.reply-to";
const SUBJECT: &str = "tl.subject";
const EXCHANGE: &str = "tl.exchange";
const ROUTING_KEY: &str = "tl.routing-key";
const PRIORITY: &str = "tl.priority";
const TTL: &str = "tl.ttl";
const DUE: &str = "tl.due";
const SENT: &str = "tl.sent";
const USER: &str = "tl.user";
const DEDUP_ID: &str = "tl.dedup-id";
const DEATHS: &str = "tl.deaths";

/// The fields of a record that a queue needs to decide when the message is delivered.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct Scheduling<'a> {
    pub key: Option<&'a [u8]>,
    pub body_bytes: usize,
    pub priority: Option<u8>,
    pub ttl_ms: Option<u64>,
    pub due_ms: Option<i64>,
    pub dedup_id: Option<&'a [u8]>,
}

/// Encodes a message as the part of its record that follows the offset delta. The name of an
/// extension must not be that of a field.
pub fn encode(message: &Message) -> Bytes {
    let mut headers = HeaderWriter::new();
    let mut scratch = Vec::new();
    for (name, value) in &message.properties {
        let prefix = if is_reserved(name) { ESCAPE } else { "" };
        headers.put(prefix, name, scalar::encode(value, &mut scratch));
    }
    let values = || message.properties.iter().map(|(_, value)| value);
    if values().any(|value| value.as_str().is_none()) {
        scratch.clear();
        scratch.extend(values().map(scalar::letter));
        headers.put("", TYPES, Some(&scratch));
    }
    for (name, text) in [
        (CONTENT_TYPE, &message.content_type),
        (CONTENT_ENCODING, &message.content_encoding),
        (ID, &message.id),
        (CORRELATION_ID, &message.correlation_id),
        (REPLY_TO, &message.reply_to),
        (SUBJECT, &message.subject),
        (EXCHANGE, &message.exchange),
        (ROUTING_KEY, &message.routing_key),
        (USER, &message.user),
        (DEDUP_ID, &message.dedup_id),
    ] {
        if let Some(text) = text {
            headers.put("", name, Some(text.as_bytes()));
        }
    }
    for (name, number) in [
        (PRIORITY, message.priority.map(Value::U8)),
        (TTL, message.ttl_ms.map(Value::U64)),
        (DUE, message.due_ms.map(Value::I64)),
        (SENT, message.sent_ms.map(Value::I64)),
    ] {
        if let Some(number) = number {
            headers.put("", name, scalar::encode(&number, &mut scratch));
        }
    }
    if !message.deaths.is_empty() {
        let deaths = deaths::to_value(&message.deaths);
        headers.put("", DEATHS, scalar::encode(&deaths, &mut scratch));
    }
    for (protocol, data) in &message.extensions {
        headers.put(PREFIX, protocol, Some(data));
    }
    let is_null = message.is_tombstone && message.body.is_empty();
    headers.finish(
        message.key.as_deref(),
        (!is_null).then_some(&message.body[..]),
    )
}

/// Decodes the part of a record that follows the offset delta. The body shares the memory of
/// `bytes`. A truncated record yields the parts that are complete.
pub fn decode(bytes: Bytes) -> Message {
    let tail = Tail::parse(&bytes);
    let share = |part: &[u8]| bytes.slice_ref(part);
    let mut message = Message {
        key: tail.key.map(share),
        body: share(tail.value),
        is_tombstone: tail.is_tombstone,
        ..Message::default()
    };
    let mut types: &[u8] = &[];
    for (name, value) in tail.headers {
        let name = String::from_utf8_lossy(name);
        if !is_reserved(&name) {
            let value = scalar::untyped(value.map(share));
            message.properties.push((name.into_owned(), value));
        } else if let Some(name) = name.strip_prefix(ESCAPE) {
            let value = scalar::untyped(value.map(share));
            message.properties.push((name.to_owned(), value));
        } else if let Some(value) = value {
            match &*name {
                TYPES => types = value,
                name => set_field(&mut message, name, value, &bytes),
            }
        }
    }
    // A Kafka application may have copied the headers and appended its own.
    if types.len() <= message.properties.len() {
        for ((_, value), letter) in message.properties.iter_mut().zip(types) {
            if let Some(typed) = scalar::decode(*letter, value) {
                *value = typed;
            }
        }
    }
    message
}

/// Estimates the most memory that the record and the result of [`decode`] take, without allocating.
pub fn decoded_bytes(bytes: &[u8]) -> usize {
    /// The memory of a decoded header, including the spare capacity of a growing vector.
    const HEADER_BYTES: usize = 2 * size_of::<(String, Value)>();
    let (mut sum, mut nested_bytes, mut has_types) = (bytes.len(), 0, false);
    for (name, value) in Tail::parse(bytes).headers {
        sum += HEADER_BYTES + name.len();
        has_types |= name == TYPES.as_bytes() || name == DEATHS.as_bytes();
        nested_bytes += value
            .filter(|v| nested::is_compound(v))
            .map_or(0, <[u8]>::len);
    }
    sum + size_of::<Message>() + usize::from(has_types) * nested_bytes * size_of::<Value>()
}

/// Returns the record's key and value as Kafka's consumers see them. A null value is empty.
pub fn key_and_value(bytes: &[u8]) -> (Option<&[u8]>, &[u8]) {
    let tail = Tail::parse(bytes);
    (tail.key, tail.value)
}

/// Returns the record's headers as Kafka's consumers see them. A null value is empty.
pub fn headers(bytes: &[u8]) -> impl Iterator<Item = (&[u8], &[u8])> {
    Tail::parse(bytes)
        .headers
        .map(|(name, value)| (name, value.unwrap_or_default()))
}

/// Reads the scheduling fields of a record without allocating. The result agrees with [`decode`].
pub fn scheduling(bytes: &[u8]) -> Scheduling<'_> {
    let tail = Tail::parse(bytes);
    let mut found = Scheduling {
        key: tail.key,
        body_bytes: tail.value.len(),
        ..Scheduling::default()
    };
    for (name, value) in tail.headers {
        let Some(value) = value else {
            continue;
        };
        if name == PRIORITY.as_bytes() {
            set(&mut found.priority, value);
        } else if name == TTL.as_bytes() {
            set(&mut found.ttl_ms, value);
        } else if name == DUE.as_bytes() {
            set(&mut found.due_ms, value);
        } else if name == DEDUP_ID.as_bytes() && str::from_utf8(value).is_ok() {
            found.dedup_id = Some(value);
        }
    }
    found
}

fn is_reserved(name: &str) -> bool {
    name.starts_with(PREFIX) || name == CONTENT_TYPE || name == CONTENT_ENCODING
}

/// Sets a field from its text. The field stays unchanged if the text is malformed.
fn set<T: FromStr>(field: &mut Option<T>, text: &[u8]) {
    if let Some(value) = scalar::parse(text) {
        *field = Some(value);
    }
}

/// Sets the message's field of this name. `value` must be a part of `record`.
fn set_field(message: &mut Message, name: &str, value: &[u8], record: &Bytes) {
    match name {
        CONTENT_TYPE => set(&mut message.content_type, value),
        CONTENT_ENCODING => set(&mut message.content_encoding, value),
        ID => set(&mut message.id, value),
        CORRELATION_ID => set(&mut message.correlation_id, value),
        REPLY_TO => set(&mut message.reply_to, value),
        SUBJECT => set(&mut message.subject, value),
        EXCHANGE => set(&mut message.exchange, value),
        ROUTING_KEY => set(&mut message.routing_key, value),
        USER => set(&mut message.user, value),
        DEDUP_ID => set(&mut message.dedup_id, value),
        PRIORITY => set(&mut message.priority, value),
        TTL => set(&mut message.ttl_ms, value),
        DUE => set(&mut message.due_ms, value),
        SENT => set(&mut message.sent_ms, value),
        DEATHS => {
            let value = nested::decode(record.slice_ref(value));
            if let Some(deaths) = value.as_ref().and_then(deaths::from_value) {
                message.deaths = deaths;
            }
        }
        _ => {
            let protocol = name.strip_prefix(PREFIX).unwrap_or(name).to_owned();
            message.extensions.push((protocol, record.slice_ref(value)));
        }
    }
}

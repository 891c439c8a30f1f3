//! Translates AMQP's content to the core's [`Message`] and back.
//!
//! Properties that the core has no field for are kept in the extension `amqp091`, encoded as in a
//! content header. A message without the extension is persistent.

mod deaths;
#[cfg(test)]
mod tests;

use crate::arguments::{QueueType, find};
use crate::codec::Properties;
use crate::error::{Exception, precondition};
use bytes::Bytes;
use tidelog_amqp_base::destination::check_user;
use tidelog_messaging::{Delivery, Message, Table, User, Value};

const EXTENSION: &str = "amqp091";
const PERSISTENT: u8 = 2;
/// The longest `expiration`, which is ten years, as in RabbitMQ.
const EXPIRATION_MAX_MS: u64 = 315_360_000_000;

/// A message as AMQP carries it.
#[derive(Debug, Clone, Default, PartialEq)]
pub struct Content {
    pub exchange: String,
    pub routing_key: String,
    pub properties: Properties,
    pub body: Bytes,
}

impl Content {
    /// Converts the content to the message that `user` publishes, and returns it with the
    /// additional routing keys from `CC` and `BCC`. Fails with 406 for an invalid `expiration`,
    /// `user_id`, `CC` or `BCC`.
    pub fn into_message(self, user: &User) -> Result<(Message, Vec<String>), Exception> {
        let mut rest = self.properties;
        check_user(rest.user_id.as_deref(), user)?;
        let ttl_ms = rest.expiration.as_deref().map(expiration_ms).transpose()?;
        rest.expiration
            .take_if(|text| ttl_ms.is_some_and(|ms| *text == ms.to_string().as_bytes()));
        let mut properties = rest.headers.take_if(|h| !h.is_empty()).unwrap_or_default();
        let more_keys = more_keys(&properties)?;
        properties.retain(|(name, _)| name != "BCC");
        let sent_ms = rest
            .timestamp
            .and_then(|s| i64::try_from(s).ok()?.checked_mul(1000));
        rest.timestamp.take_if(|_| sent_ms.is_some());
        let mut message = Message {
            body: self.body,
            properties,
            content_type: take_text(&mut rest.content_type),
            content_encoding: take_text(&mut rest.content_encoding),
            id: take_text(&mut rest.message_id),
            correlation_id: take_text(&mut rest.correlation_id),
            reply_to: take_text(&mut rest.reply_to),
            subject: take_text(&mut rest.kind),
            exchange: Some(self.exchange),
            routing_key: Some(self.routing_key),
            priority: rest.priority.take(),
            ttl_ms,
            sent_ms,
            user: take_text(&mut rest.user_id),
            ..Message::default()
        };
        // The extension also marks unsigned values as coming from this protocol, so that a delivery
        // keeps their types.
        if rest != persistent() || message.properties.iter().any(|(_, v)| has_unsigned(v)) {
            let mut encoded = Vec::new();
            rest.encode(&mut encoded);
            message
                .extensions
                .push((EXTENSION.to_owned(), encoded.into()));
        }
        Ok((message, more_keys))
    }

    /// Converts a message of any protocol to content. A record that no adapter wrote appears to
    /// come from the default exchange, with `queue` as its routing key.
    pub fn of(message: Message, queue: &str) -> Content {
        let extension = message
            .extensions
            .iter()
            .find(|(name, _)| name == EXTENSION);
        let rest = extension.and_then(|(_, bytes)| Properties::decode(bytes).ok());
        let mut headers = message.properties;
        if rest.is_none() {
            let is_record = message.exchange.is_none();
            for (_, value) in &mut headers {
                make_portable(value, is_record);
            }
        }
        deaths::render(&message.deaths, &mut headers);
        let rest = rest.unwrap_or_else(persistent);
        let text = |text: Option<String>, rest| text.map(String::into_bytes).or(rest);
        let expiration = |ms: u64| rest.expiration.unwrap_or_else(|| ms.to_string().into());
        let seconds = message.sent_ms.and_then(|ms| u64::try_from(ms / 1000).ok());
        let properties = Properties {
            content_type: text(message.content_type, rest.content_type),
            content_encoding: text(message.content_encoding, rest.content_encoding),
            headers: Some(headers).filter(|h| !h.is_empty()).or(rest.headers),
            delivery_mode: rest.delivery_mode,
            priority: message.priority,
            correlation_id: text(message.correlation_id, rest.correlation_id),
            reply_to: text(message.reply_to, rest.reply_to),
            expiration: message.ttl_ms.map(expiration),
            message_id: text(message.id, rest.message_id),
            timestamp: seconds.or(rest.timestamp),
            kind: text(message.subject, rest.kind),
            user_id: text(message.user, rest.user_id),
            app_id: rest.app_id,
            cluster_id: rest.cluster_id,
        };
        Content {
            exchange: message.exchange.unwrap_or_default(),
            routing_key: message.routing_key.unwrap_or_else(|| queue.to_owned()),
            properties,
            body: message.body,
        }
    }

    /// Converts a delivery like [`Content::of`], and adds the headers that the queue's type gives a
    /// delivery.
    pub fn delivered(delivery: Delivery, queue: &str, queue_type: QueueType) -> Content {
        let mut content = Content::of(delivery.message, queue);
        let mut add = |name, number: i64| {
            let headers = content.properties.headers.get_or_insert_default();
            set(headers, name, Value::I64(number));
        };
        match queue_type {
            QueueType::Stream => add("x-stream-offset", delivery.id.offset),
            QueueType::Quorum if delivery.id.count > 1 => {
                add("x-delivery-count", delivery.failures.into());
                add("x-acquired-count", i64::from(delivery.id.count) - 1);
            }
            QueueType::Quorum | QueueType::Classic => {}
        }
        content
    }
}

fn persistent() -> Properties {
    Properties {
        delivery_mode: Some(PERSISTENT),
        ..Properties::default()
    }
}

fn set(table: &mut Table, name: &str, value: Value) {
    match table.iter_mut().find(|(key, _)| key == name) {
        Some((_, old)) => *old = value,
        None => table.push((name.to_owned(), value)),
    }
}

/// Takes the property if it is UTF-8.
fn take_text(property: &mut Option<Vec<u8>>) -> Option<String> {
    String::from_utf8(property.take()?)
        .map_err(|error| *property = Some(error.into_bytes()))
        .ok()
}

fn expiration_ms(text: &[u8]) -> Result<u64, Exception> {
    let text = String::from_utf8_lossy(text);
    let ms = text.parse().ok().filter(|ms| *ms <= EXPIRATION_MAX_MS);
    ms.ok_or_else(|| {
        precondition(format!(
            "invalid expiration '{text}': expected milliseconds from 0 to {EXPIRATION_MAX_MS}"
        ))
    })
}

fn more_keys(headers: &Table) -> Result<Vec<String>, Exception> {
    let mut keys = Vec::new();
    for name in ["CC", "BCC"] {
        match find(headers, name) {
            None => {}
            Some(Value::List(list)) => {
                keys.extend(list.iter().filter_map(Value::as_str).map(str::to_owned));
            }
            Some(_) => {
                let reason = format!("invalid message: the header '{name}' must be an array");
                return Err(precondition(reason));
            }
        }
    }
    Ok(keys)
}

fn has_unsigned(value: &Value) -> bool {
    match value {
        Value::U16(_) | Value::U32(_) => true,
        Value::List(list) => list.iter().any(has_unsigned),
        Value::Table(table) => table.iter().any(|(_, value)| has_unsigned(value)),
        _ => false,
    }
}

/// Replaces the types that some clients cannot decode.
fn make_portable(value: &mut Value, is_record: bool) {
    match value {
        Value::U16(number) => *value = Value::I32((*number).into()),
        Value::U32(number) => *value = Value::I64((*number).into()),
        Value::Text(bytes) if is_record && std::str::from_utf8(bytes).is_err() => {
            *value = Value::Binary(bytes.clone());
        }
        Value::List(list) => list.iter_mut().for_each(|v| make_portable(v, is_record)),
        Value::Table(table) => table
            .iter_mut()
            .for_each(|(_, v)| make_portable(v, is_record)),
        _ => {}
    }
}

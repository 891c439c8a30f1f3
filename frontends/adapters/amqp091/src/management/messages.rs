//! The endpoints that publish a message, and that get messages from a queue.

use super::json::{self, check_short, of_table, to_table};
use super::request::{Call, checked};
use super::response::{ApiError, Reply, ok};
use crate::arguments::QueueType;
use crate::codec::Properties;
use crate::properties::Content;
use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use serde::Deserialize;
use serde_json::{Map, Value, json};
use std::time::Duration;
use tidelog_messaging::catalog::Queue;
use tidelog_messaging::{Client, ConsumerOptions, Delivery, MESSAGE_BYTES_MAX, Outcome};
use tokio::sync::mpsc;

/// The maximum number of messages in one response.
const GET_MESSAGES_MAX: i64 = 10_000;
/// The size of the messages at which a response ends.
const GET_BYTES_MAX: u64 = 32 << 20;
/// The factor by which a message's memory grows when it is converted to JSON, first as a tree and
/// then as text.
const JSON_GROWTH: usize = 4;
/// The maximum size of a message's properties, which must fit in one frame of the size that clients
/// choose.
const PROPERTIES_BYTES_MAX: usize = 120_000;

#[derive(Deserialize)]
struct PublishBody {
    routing_key: String,
    payload: String,
    payload_encoding: Option<String>,
    #[serde(default)]
    properties: Value,
}

pub async fn publish(call: &Call, client: &Client, exchange: &str) -> Reply {
    let core = call.core();
    if !exchange.is_empty() {
        checked(client, core.exchange(client, exchange).await)?;
    }
    let request: PublishBody = call.json().await?;
    check_short("a routing key", &request.routing_key)?;
    let body = match request.payload_encoding.as_deref() {
        None | Some("string") => request.payload.into_bytes(),
        Some("base64") => {
            let decoded = STANDARD.decode(&request.payload);
            decoded.map_err(|_| ApiError::invalid("the payload is not valid base64"))?
        }
        Some(_) => {
            let reason = "'payload_encoding' must be string or base64";
            return Err(ApiError::invalid(reason));
        }
    };
    if body.len() > MESSAGE_BYTES_MAX {
        let reason = format!("a message may have at most {MESSAGE_BYTES_MAX} bytes");
        return Err(ApiError::invalid(reason));
    }
    let content = Content {
        exchange: exchange.to_owned(),
        routing_key: request.routing_key,
        properties: parse_properties(&request.properties)?,
        body: body.into(),
    };
    let (message, more_keys) = content.into_message(&call.user)?;
    let publication = checked(client, core.publish(client, message, &more_keys).await)?;
    checked(client, publication.committed.await)?;
    tokio::time::sleep(publication.throttle).await;
    ok(json!({"routed": publication.is_routed}))
}

fn text_properties(properties: &mut Properties) -> [(&'static str, &mut Option<Vec<u8>>); 10] {
    [
        ("content_type", &mut properties.content_type),
        ("content_encoding", &mut properties.content_encoding),
        ("correlation_id", &mut properties.correlation_id),
        ("reply_to", &mut properties.reply_to),
        ("expiration", &mut properties.expiration),
        ("message_id", &mut properties.message_id),
        ("type", &mut properties.kind),
        ("user_id", &mut properties.user_id),
        ("app_id", &mut properties.app_id),
        ("cluster_id", &mut properties.cluster_id),
    ]
}

fn number<T: TryFrom<u64>>(json: &Value, name: &str) -> Result<Option<T>, ApiError> {
    let number = match &json[name] {
        Value::Null => return Ok(None),
        Value::String(text) => text.parse().ok(),
        other => other.as_u64(),
    };
    let number = number.and_then(|number| T::try_from(number).ok());
    let invalid = || ApiError::invalid(format!("the property '{name}' is not a valid number"));
    number.map(Some).ok_or_else(invalid)
}

fn parse_properties(json: &Value) -> Result<Properties, ApiError> {
    let headers = json.get("headers").map(to_table).transpose()?;
    let mut properties = Properties {
        headers,
        delivery_mode: number(json, "delivery_mode")?,
        priority: number(json, "priority")?,
        timestamp: number(json, "timestamp")?,
        ..Properties::default()
    };
    for (name, property) in text_properties(&mut properties) {
        let invalid = || ApiError::invalid(format!("the property '{name}' must be a string"));
        if !json[name].is_null() {
            let text = json[name].as_str().ok_or_else(invalid)?;
            check_short("a property", text)?;
            *property = Some(text.into());
        }
    }
    let mut encoded = Vec::new();
    properties.encode(&mut encoded);
    if encoded.len() > PROPERTIES_BYTES_MAX {
        let reason = format!("the properties may have at most {PROPERTIES_BYTES_MAX} bytes");
        return Err(ApiError::invalid(reason));
    }
    Ok(properties)
}

fn describe_properties(mut properties: Properties) -> Value {
    let mut fields = Map::new();
    for (name, property) in text_properties(&mut properties) {
        let text = property.as_deref().map(String::from_utf8_lossy);
        fields.insert(name.to_owned(), json!(text));
    }
    for (name, value) in [
        ("headers", json!(properties.headers.as_ref().map(of_table))),
        ("delivery_mode", json!(properties.delivery_mode)),
        ("priority", json!(properties.priority)),
        ("timestamp", json!(properties.timestamp)),
    ] {
        fields.insert(name.to_owned(), value);
    }
    fields.retain(|_, value| !value.is_null());
    fields.into()
}

#[derive(Deserialize)]
struct GetBody {
    #[serde(default, deserialize_with = "json::integer")]
    count: Option<i64>,
    ackmode: String,
    encoding: Option<String>,
    /// The maximum number of bytes to return of each payload.
    #[serde(default, deserialize_with = "json::integer")]
    truncate: Option<i64>,
}

pub async fn get(call: &Call, client: &Client, queue: &Queue) -> Reply {
    let request: GetBody = call.json().await?;
    let outcome = match request.ackmode.as_str() {
        "ack_requeue_false" => Outcome::Accept,
        "ack_requeue_true" => Outcome::Release,
        "reject_requeue_false" => Outcome::Reject,
        "reject_requeue_true" => Outcome::Fail,
        other => return Err(ApiError::invalid(format!("unknown ackmode '{other}'"))),
    };
    if !matches!(request.encoding.as_deref(), None | Some("auto" | "base64")) {
        return Err(ApiError::invalid("'encoding' must be auto or base64"));
    }
    let options = ConsumerOptions {
        is_pull: true,
        ..ConsumerOptions::default()
    };
    let (events, _ignored) = mpsc::unbounded_channel();
    let name = &queue.definition.name;
    let consumer = checked(
        client,
        call.core().consume(client, name, options, events).await,
    )?;
    let (mut messages, mut outcomes, mut bytes) = (Vec::new(), Vec::new(), 0);
    let (mut throttle, mut memory) = (Duration::ZERO, call.account.charge());
    for _ in 0..request.count.unwrap_or(1).min(GET_MESSAGES_MAX) {
        let Some((delivery, remaining)) = checked(client, consumer.get().await)? else {
            break;
        };
        bytes += delivery.bytes;
        throttle = (call.core()).record_deliveries(client, queue, std::slice::from_ref(&delivery));
        outcomes.push((delivery.id, outcome));
        let decoded_bytes = delivery
            .memory
            .0
            .as_ref()
            .map_or(0, |charge| charge.bytes());
        memory.set(memory.bytes() + JSON_GROWTH * decoded_bytes);
        messages.push(describe(delivery, remaining, queue, &request));
        if bytes >= GET_BYTES_MAX || !throttle.is_zero() || !call.account.has_room() {
            break;
        }
    }
    checked(client, consumer.settle(outcomes).await)?;
    consumer.close().await;
    tokio::time::sleep(throttle).await;
    ok(messages)
}

fn describe(delivery: Delivery, remaining: u64, queue: &Queue, request: &GetBody) -> Value {
    let is_redelivered = delivery.id.count > 1;
    let definition = &queue.definition;
    let content = Content::delivered(delivery, &definition.name, QueueType::of(definition));
    let limit = request.truncate.and_then(|n| usize::try_from(n).ok());
    let shown = &content.body[..limit.unwrap_or(usize::MAX).min(content.body.len())];
    let (payload, encoding) = match std::str::from_utf8(shown) {
        Ok(text) if request.encoding.as_deref() != Some("base64") => (text.to_owned(), "string"),
        _ => (STANDARD.encode(shown), "base64"),
    };
    json!({
        "payload": payload, "payload_encoding": encoding, "payload_bytes": content.body.len(),
        "redelivered": is_redelivered, "exchange": content.exchange,
        "routing_key": content.routing_key, "message_count": remaining,
        "properties": describe_properties(content.properties),
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn properties_survive_a_round_trip() {
        let json = json!({
            "headers": {"a": 1}, "delivery_mode": 2, "priority": 9, "timestamp": 17,
            "type": "order", "expiration": "100", "app_id": "shop",
        });
        assert_eq!(describe_properties(parse_properties(&json).unwrap()), json);
        for invalid in [
            json!({"priority": 256}),
            json!({"type": 1}),
            json!({"headers": 1}),
        ] {
            parse_properties(&invalid).unwrap_err();
        }
    }
}

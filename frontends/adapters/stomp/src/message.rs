//! Translates a `SEND` frame to the core's message, and a delivery to a `MESSAGE` frame.

use crate::destination;
use crate::error::{Result, failure};
use crate::frame::Frame;
use tidelog_amqp_base::activemq::virtual_topic;
use tidelog_amqp_base::destination::{TOPIC_EXCHANGE, check_user};
use tidelog_messaging::{Delivery, Message, User, Value};

const KEY: &str = "JMSXGroupID";
const DELAY: &str = "AMQ_SCHEDULED_DELAY";
/// The headers that are not the application's properties.
const RESERVED: [&str; 19] = [
    "destination",
    "content-length",
    "receipt",
    "transaction",
    "message-id",
    "subscription",
    "ack",
    "redelivered",
    "content-type",
    "content-encoding",
    "amqp-message-id",
    "correlation-id",
    "reply-to",
    "type",
    "priority",
    "expiration",
    "user-id",
    KEY,
    DELAY,
];

/// Converts a `SEND` frame to a message. The caller must set the exchange and the routing key.
pub fn from_frame(frame: &Frame, user: &User, now_ms: i64) -> Result<Message> {
    check_user(frame.get("user-id").map(str::as_bytes), user)
        .map_err(|e| failure(e.explanation))?;
    let text = |name| frame.get(name).map(str::to_owned);
    let expires = frame.parsed::<i64>("expires")?.filter(|ms| *ms > 0);
    let own = frame
        .headers
        .iter()
        .filter(|(name, _)| !RESERVED.contains(&name.as_str()));
    Ok(Message {
        body: frame.body.clone(),
        key: text(KEY).map(Into::into),
        properties: own
            .map(|(name, value)| (name.clone(), Value::text(value)))
            .collect(),
        content_type: text("content-type"),
        content_encoding: text("content-encoding"),
        id: text("amqp-message-id"),
        correlation_id: text("correlation-id"),
        reply_to: text("reply-to"),
        subject: text("type"),
        priority: frame.parsed("priority")?,
        ttl_ms: frame
            .parsed("expiration")?
            .or(expires.map(|ms| (ms - now_ms).max(0) as u64)),
        due_ms: frame
            .parsed(DELAY)?
            .map(|ms| now_ms.saturating_add_unsigned(ms)),
        user: text("user-id"),
        ..Message::default()
    })
}

/// Completes a `MESSAGE` frame. Properties that are lists or tables are left out.
pub fn to_frame(mut frame: Frame, delivery: Delivery, queue: &str) -> Frame {
    let message = delivery.message;
    let exchange = message.exchange.as_deref().unwrap_or_default();
    // As in ActiveMQ, a copy from a virtual topic names the queue, by which clients find their handler.
    let destination = match exchange == TOPIC_EXCHANGE && virtual_topic(queue).is_some() {
        true => destination::text("", queue),
        false => destination::text(exchange, message.routing_key.as_deref().unwrap_or(queue)),
    };
    let reply_to = message.reply_to.map(|to| match to.starts_with('/') {
        true => to,
        false => format!("/reply-queue/{to}"),
    });
    let standard = [
        ("destination", Some(destination)),
        ("redelivered", Some((delivery.id.count > 1).to_string())),
        ("content-length", Some(message.body.len().to_string())),
        ("content-type", message.content_type),
        ("content-encoding", message.content_encoding),
        ("amqp-message-id", message.id),
        ("correlation-id", message.correlation_id),
        ("reply-to", reply_to),
        ("type", message.subject),
        (
            "priority",
            message.priority.map(|priority| priority.to_string()),
        ),
        ("expiration", message.ttl_ms.map(|ms| ms.to_string())),
        ("user-id", message.user),
        (
            KEY,
            message
                .key
                .map(|key| String::from_utf8_lossy(&key).into_owned()),
        ),
    ];
    frame.headers.extend(
        standard
            .into_iter()
            .filter_map(|(name, text)| Some((name.to_owned(), text?))),
    );
    for (name, value) in message.properties {
        let text = match &value {
            _ if name.is_empty()
                || (RESERVED.contains(&name.as_str()) && frame.get(&name).is_some()) =>
            {
                None
            }
            Value::Text(bytes) | Value::Binary(bytes) => {
                Some(String::from_utf8_lossy(bytes).into_owned())
            }
            Value::Bool(flag) => Some(flag.to_string()),
            Value::F32(number) => Some(number.to_string()),
            Value::F64(number) => Some(number.to_string()),
            Value::Timestamp(ms) => Some(ms.to_string()),
            _ => value.as_integer().map(|number| number.to_string()),
        };
        frame.headers.extend(text.map(|text| (name, text)));
    }
    Frame {
        body: message.body,
        ..frame
    }
}

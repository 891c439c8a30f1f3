//! Builds the JSON documents that subscribers receive.

use super::address::{ORIGIN, subscription_arn, topic_arn};
use crate::append::sequence_number;
use crate::context::Config;
use crate::message::{Content, id_of};
use crate::stored;
use crate::wire::{object, parse_json};
use serde_json::{Value as Json, json};
use tidelog_messaging::Delivery;
use tidelog_messaging::catalog::Queue;
use tidelog_values::clock::now_ms;
use tidelog_values::date_time::rfc3339;
use uuid::Uuid;

/// Returns the text for a protocol in a message with `MessageStructure=json`.
pub fn text_for(protocol: &str, body: &str) -> Option<String> {
    let texts = parse_json(body.as_bytes()).ok()?;
    texts[protocol]
        .as_str()
        .or(texts["default"].as_str())
        .map(str::to_owned)
}

/// Returns the prefix of the links that a subscriber gets.
pub fn origin<'a>(config: &'a Config, subscription: &'a Queue) -> &'a str {
    config
        .url
        .as_deref()
        .or_else(|| stored::state(subscription, ORIGIN))
        .unwrap_or_default()
}

pub fn notification(
    config: &Config,
    subscription: &Queue,
    delivery: &Delivery,
    content: Content,
) -> Json {
    let attributes = content.attributes.iter().map(|(name, each)| {
        (
            name,
            json!({ "Type": each.data_type, "Value": each.text() }),
        )
    });
    let (origin, arn) = (
        origin(config, subscription),
        subscription_arn(config, subscription),
    );
    object([
        ("Type", "Notification".into()),
        ("MessageId", id_of(subscription, delivery).into()),
        (
            "SequenceNumber",
            subscription
                .settings
                .is_ordered
                .then(|| sequence_number(delivery.id.offset))
                .into(),
        ),
        ("TopicArn", topic_arn(config, subscription).into()),
        ("Subject", delivery.message.subject.clone().into()),
        ("Message", content.body.into()),
        ("Timestamp", rfc3339(delivery.appended_ms).into()),
        (
            "UnsubscribeURL",
            format!("{origin}/?Action=Unsubscribe&SubscriptionArn={arn}").into(),
        ),
        ("MessageAttributes", attributes.collect()),
    ])
}

pub fn confirmation(config: &Config, subscription: &Queue, token: &str) -> Json {
    let (origin, arn) = (
        origin(config, subscription),
        topic_arn(config, subscription),
    );
    json!({
        "Type": "SubscriptionConfirmation",
        "MessageId": Uuid::new_v4().to_string(),
        "Token": token,
        "TopicArn": arn,
        "Message": format!("To receive the messages of {arn}, visit the SubscribeURL."),
        "SubscribeURL": format!("{origin}/?Action=ConfirmSubscription&TopicArn={arn}&Token={token}"),
        "Timestamp": rfc3339(now_ms()),
    })
}

//! Translates messages to the core's model and back.

use crate::status::{Result, require};
use crate::wire::{PubsubMessage, timestamp};
use base64::prelude::{BASE64_STANDARD, Engine as _};
use std::collections::BTreeMap;
use tidelog_messaging::{Delivery, Message, Value};

const CONTENT_TYPE: &str = "content-type";
const CONTENT_ENCODING: &str = "content-encoding";
/// The attribute in which Google's clients send their trace context.
const CLIENT_TRACEPARENT: &str = "googclient_traceparent";
/// The header from which the clients of all other protocols read the trace context.
const TRACEPARENT: &str = "traceparent";
/// The extension that marks a message whose `traceparent` the adapter has copied from the
/// attribute.
const EXTENSION: &str = "pubsub";

/// Returns a message id, which is the partition followed by the offset in 15 digits. Both count
/// from 1.
pub fn id(partition: i32, offset: i64) -> String {
    format!("{}{:015}", partition + 1, offset + 1)
}

pub fn to_core(message: PubsubMessage) -> Result<Message> {
    let PubsubMessage {
        data,
        mut attributes,
        ordering_key,
        ..
    } = message;
    require(
        !data.is_empty() || !attributes.is_empty(),
        "a message needs data or an attribute",
    )?;
    require(
        attributes.len() <= 100,
        "a message may have at most 100 attributes",
    )?;
    require(
        ordering_key.len() <= 1024,
        "an ordering key may have at most 1024 bytes",
    )?;
    for (name, value) in &attributes {
        require(
            (1..=256).contains(&name.len()),
            "the name of an attribute must have 1 to 256 bytes",
        )?;
        require(
            value.len() <= 1024,
            "the value of an attribute may have at most 1024 bytes",
        )?;
    }
    let mut extensions = Vec::new();
    if let (Some(context), None) = (
        attributes.get(CLIENT_TRACEPARENT),
        attributes.get(TRACEPARENT),
    ) {
        attributes.insert(TRACEPARENT.to_owned(), context.clone());
        extensions.push((EXTENSION.to_owned(), TRACEPARENT.into()));
    }
    Ok(Message {
        body: data,
        key: (!ordering_key.is_empty()).then(|| ordering_key.into()),
        content_type: attributes.remove(CONTENT_TYPE),
        content_encoding: attributes.remove(CONTENT_ENCODING),
        properties: attributes
            .into_iter()
            .map(|(name, value)| (name, Value::text(value)))
            .collect(),
        extensions,
        ..Message::default()
    })
}

fn text(bytes: &[u8]) -> String {
    str::from_utf8(bytes).map_or_else(|_| BASE64_STANDARD.encode(bytes), str::to_owned)
}

pub fn from_core(delivery: Delivery) -> PubsubMessage {
    let message = delivery.message;
    let has_copy = message.extension(EXTENSION).is_some();
    let (mut attributes, mut scratch) = (BTreeMap::new(), Vec::new());
    for (name, value) in message.properties {
        match value.as_header(&mut scratch) {
            Some(value) if !(has_copy && name == TRACEPARENT) => {
                attributes.insert(name, text(value))
            }
            _ => attributes.remove(&name),
        };
    }
    for (name, value) in [
        (CONTENT_TYPE, message.content_type),
        (CONTENT_ENCODING, message.content_encoding),
    ] {
        attributes.extend(value.map(|value| (name.to_owned(), value)));
    }
    PubsubMessage {
        data: message.body,
        attributes,
        message_id: id(delivery.id.partition, delivery.id.offset),
        publish_time: Some(timestamp(delivery.appended_ms)),
        ordering_key: text(&message.key.unwrap_or_default()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;
    use tidelog_messaging::{DeliveryId, record};

    fn delivered(message: &Message) -> PubsubMessage {
        from_core(Delivery {
            id: DeliveryId {
                partition: 0,
                offset: 0,
                count: 1,
            },
            failures: 0,
            appended_ms: 0,
            first_delivered_ms: 0,
            memory: Default::default(),
            message: record::decode(record::encode(message)),
            bytes: 0,
        })
    }

    proptest! {
        #[test]
        fn a_message_survives_its_record(
            data: Vec<u8>,
            ordering_key in ".{0,4}",
            attributes in prop::collection::btree_map(".{1,3}|tl\\.due|content-type|(googclient_)?traceparent", ".{0,3}", 1..6),
        ) {
            let sent = PubsubMessage { data: data.into(), attributes, ordering_key, ..delivered(&Message::default()) };
            let stored = to_core(sent.clone()).expect("valid");
            let is_traced = stored.properties.iter().any(|(name, _)| name == TRACEPARENT);
            prop_assert_eq!(is_traced, sent.attributes.keys().any(|name| name.ends_with(TRACEPARENT)));
            prop_assert!(delivered(&stored) == sent);
        }
    }

    #[test]
    fn values_of_other_protocols_become_text() {
        let binary = bytes::Bytes::from_static(&[0xff]);
        let properties = [
            ("a", Value::U8(1)),
            ("a", Value::U8(2)),
            ("b", Value::Binary(binary.clone())),
            ("c", Value::Null),
        ];
        let message = delivered(&Message {
            key: Some(binary),
            properties: properties
                .map(|(name, value)| (name.to_owned(), value))
                .into(),
            ..Message::default()
        });
        assert_eq!(message.ordering_key, "/w==");
        assert_eq!(Vec::from_iter(message.attributes.values()), ["2", "/w=="]);
    }
}

//! Translates a PUBLISH packet to a record and back.
//!
//! The record's header `tl.mqtt` has the form `qos=N[,retain][,utf8],client=ID`. Correlation data
//! that is not UTF-8 is stored in the header `tl.mqtt-correlation`.

use crate::codec::{Properties, Property, Publish, id, is_text};
use crate::session::state::Subscription;
use crate::topic::is_name;
use bytes::Bytes;
use tidelog_messaging::{
    Delivery, DeliveryId, LogRecord, Message, Topic, Value, record, table_bytes,
};

const FLAGS: &str = "mqtt";
const CORRELATION: &str = "mqtt-correlation";
/// The flag in `tl.mqtt` that every record of a retained message contains.
pub const RETAIN: &str = ",retain";
const UTF8: &str = ",utf8";
const CLIENT: &str = ",client=";

pub fn message_of(publish: Publish, key: Option<Bytes>, client_id: &str) -> Message {
    let flags = [
        ["qos=0", "qos=1", "qos=2"][usize::from(publish.qos)],
        if publish.is_retained { RETAIN } else { "" },
        if publish.properties.number(id::PAYLOAD_FORMAT) == Some(1) {
            UTF8
        } else {
            ""
        },
        CLIENT,
        client_id,
    ];
    let mut message = Message {
        body: publish.payload,
        key,
        extensions: vec![(FLAGS.to_owned(), flags.concat().into())],
        ..Message::default()
    };
    for property in publish.properties.0 {
        match property {
            (id::MESSAGE_EXPIRY, Property::Number(seconds)) => {
                message.ttl_ms = Some(u64::from(seconds) * 1000)
            }
            (id::CONTENT_TYPE, Property::Text(text)) => message.content_type = Some(text),
            (id::RESPONSE_TOPIC, Property::Text(text)) => message.reply_to = Some(text),
            (id::CORRELATION_DATA, Property::Binary(data)) => match str::from_utf8(&data) {
                Ok(text) => message.correlation_id = Some(text.to_owned()),
                Err(_) => message.extensions.push((CORRELATION.to_owned(), data)),
            },
            (_, Property::Pair(name, text)) => message.properties.push((name, Value::text(text))),
            _ => {}
        }
    }
    message
}

/// Returns a record's key as a topic name, or the empty string if the key is not a valid name.
pub fn name_of(key: Option<&[u8]>) -> &str {
    key.and_then(|key| str::from_utf8(key).ok())
        .filter(|key| is_name(key))
        .unwrap_or_default()
}

fn extension<'a>(message: &'a Message, name: &str) -> Option<&'a Bytes> {
    message
        .extensions
        .iter()
        .rfind(|(other, _)| other == name)
        .map(|(_, value)| value)
}

/// A record that was written through any protocol, with the fields that MQTT needs to deliver it.
pub struct Envelope {
    pub delivery: Delivery,
    /// The record's key as a topic name. See [`name_of`].
    pub key: String,
    pub qos: u8,
    pub is_retained: bool,
    is_utf8: bool,
    pub publisher: String,
}

impl Envelope {
    pub fn read(partition: usize, record: LogRecord) -> Envelope {
        Envelope::of(Delivery {
            id: DeliveryId {
                partition: partition as i32,
                offset: record.offset,
                count: 1,
            },
            failures: 0,
            first_delivered_ms: 0,
            appended_ms: record.timestamp_ms,
            bytes: record.fields.len() as u64,
            message: record::decode(record.fields),
            memory: Default::default(),
        })
    }

    pub fn of(delivery: Delivery) -> Envelope {
        let header = extension(&delivery.message, FLAGS)
            .and_then(|value| str::from_utf8(value).ok())
            .unwrap_or_default();
        let (flags, publisher) = header.split_once(CLIENT).unwrap_or((header, ""));
        Envelope {
            key: name_of(delivery.message.key.as_deref()).to_owned(),
            qos: match flags.get(..5) {
                Some("qos=0") => 0,
                Some("qos=2") => 2,
                _ => 1,
            },
            is_retained: flags.contains(RETAIN),
            is_utf8: flags.contains(UTF8),
            publisher: publisher.to_owned(),
            delivery,
        }
    }

    pub fn memory_bytes(&self) -> usize {
        let properties = table_bytes(&self.delivery.message.properties);
        size_of::<Envelope>() + self.delivery.bytes as usize + properties
    }

    pub fn partition(&self) -> usize {
        self.delivery.id.partition as usize
    }

    pub fn offset(&self) -> i64 {
        self.delivery.id.offset
    }

    /// Returns whether the record precedes the offset that `offsets` has for its partition.
    pub fn is_before(&self, offsets: &[i64]) -> bool {
        offsets
            .get(self.partition())
            .is_some_and(|offset| self.offset() < *offset)
    }

    /// Returns whether the subscription reads the topic, and began before the record.
    pub fn follows_start(&self, subscription: &Subscription, topic: &Topic) -> bool {
        let mut all = subscription.starts.iter();
        all.any(|starts| starts.topic_id == topic.id && !self.is_before(&starts.offsets))
    }

    /// Returns the time at which the message expires. An expiry interval of 0 counts as one second,
    /// so that the message still reaches the subscribers that are connected.
    pub fn expires_ms(&self) -> Option<i64> {
        let ttl_ms = self.delivery.message.ttl_ms?;
        Some(
            self.delivery
                .appended_ms
                .saturating_add_unsigned(if ttl_ms == 0 { 1000 } else { ttl_ms }),
        )
    }

    /// Returns the properties for a PUBLISH packet. Values that another protocol has set and that
    /// MQTT cannot carry are omitted.
    pub fn properties(&self, now_ms: i64) -> Properties {
        let (message, mut all) = (&self.delivery.message, Properties::default());
        if self.is_utf8 {
            all.add_number(id::PAYLOAD_FORMAT, 1);
        }
        if let Some(ttl_ms) = message.ttl_ms {
            let waited_ms = now_ms.saturating_sub(self.delivery.appended_ms).max(0) as u64;
            let seconds = ttl_ms.saturating_sub(waited_ms).div_ceil(1000);
            all.add_number(id::MESSAGE_EXPIRY, seconds.try_into().unwrap_or(u32::MAX));
        }
        if let Some(text) = message.content_type.as_ref().filter(|text| is_text(text)) {
            all.add_text(id::CONTENT_TYPE, text);
        }
        if let Some(name) = message.reply_to.as_ref().filter(|name| is_name(name)) {
            all.add_text(id::RESPONSE_TOPIC, name);
        }
        let correlation = message
            .correlation_id
            .clone()
            .map(Bytes::from)
            .or_else(|| extension(message, CORRELATION).cloned());
        if let Some(data) = correlation.filter(|data| data.len() <= u16::MAX.into()) {
            all.0.push((id::CORRELATION_DATA, Property::Binary(data)));
        }
        for (name, value) in &message.properties {
            if let Some(text) = text_of(value).filter(|text| is_text(name) && is_text(text)) {
                all.0
                    .push((id::USER_PROPERTY, Property::Pair(name.clone(), text)));
            }
        }
        all
    }
}

fn text_of(value: &Value) -> Option<String> {
    Some(match value {
        Value::Text(_) => value.as_str()?.to_owned(),
        Value::Bool(value) => value.to_string(),
        Value::U64(value) => value.to_string(),
        Value::F32(value) => value.to_string(),
        Value::F64(value) => value.to_string(),
        Value::Timestamp(value) => value.to_string(),
        value => value.as_integer()?.to_string(),
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::collection::vec;
    use proptest::prelude::*;

    fn stored(message: &Message) -> Envelope {
        Envelope::read(
            0,
            LogRecord {
                offset: 0,
                timestamp_ms: 0,
                fields: record::encode(message),
            },
        )
    }

    #[test]
    fn a_foreign_record_has_qos_1_and_only_legal_properties() {
        let properties = vec![
            ("n".into(), Value::I32(7)),
            ("line".into(), Value::text("\n")),
        ];
        let envelope = stored(&Message {
            key: Some("a/#".into()),
            reply_to: Some("+".into()),
            properties,
            ..Message::default()
        });
        assert_eq!((&*envelope.key, envelope.qos), ("", 1));
        assert_eq!(
            envelope.properties(0).0,
            [(id::USER_PROPERTY, Property::Pair("n".into(), "7".into()))]
        );
    }

    proptest! {
        #[test]
        fn a_publish_survives_its_record(
            qos in 0..3_u8, is_retained: bool, expiry: u32, client in "(,retain|,client=|a){1,3}",
            data in vec(any::<u8>(), 0..3), pairs in vec(("a|tl[.]mqtt|content-type", "[ab]?"), 0..4),
        ) {
            let mut properties = Properties::default();
            properties.add_number(id::PAYLOAD_FORMAT, 1);
            properties.add_number(id::MESSAGE_EXPIRY, expiry);
            properties.add_text(id::CONTENT_TYPE, "text/plain");
            properties.add_text(id::RESPONSE_TOPIC, "replies");
            properties.0.push((id::CORRELATION_DATA, Property::Binary(data.into())));
            properties.0.extend(pairs.into_iter().map(|(name, text)| (id::USER_PROPERTY, Property::Pair(name, text))));
            let publish = Publish { qos, is_retained, properties: properties.clone(), ..Publish::default() };
            let envelope = stored(&message_of(publish, Some("a/b".into()), &client));
            prop_assert_eq!(envelope.properties(0), properties);
            prop_assert_eq!((envelope.qos, envelope.is_retained, envelope.publisher), (qos, is_retained, client));
        }
    }
}

//! The stored format of a session, which consists of the fields of its entry in the keyed store.

pub use super::subscriptions::{Offsets, Subscription, Subscriptions};

use bytes::Bytes;
use prost::{DecodeError, Message};
use std::collections::HashMap;
use tidelog_messaging::{FieldChange, Topic};

/// The estimated memory of one receipt of a QoS 2 publish.
const RECEIPT_BYTES: usize = 192;

/// A part of the session's state, which is stored as one field of the entry.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub enum Part {
    Lifetime,
    Will,
    Progress,
    Subscription(String),
    Receipt(u16),
}

#[derive(Clone, PartialEq, Message)]
pub struct Lifetime {
    #[prost(uint32, tag = "1")]
    pub expiry_seconds: u32,
    #[prost(int64, optional, tag = "2")]
    pub disconnected_ms: Option<i64>,
    /// The name of the user, which the broker that ends the session needs. It is empty in a session
    /// stored before `metadata.version` 8.
    #[prost(string, tag = "3")]
    pub user: String,
    /// Set while the session is released. Without it, all time counts.
    #[prost(message, optional, tag = "4")]
    pub step: Option<super::absence::Step>,
}

/// A planned append, which is committed before the first attempt. It lets any later owner of the
/// session finish the append without duplicating the record.
#[derive(Clone, PartialEq, Message)]
pub struct Intent {
    #[prost(string, tag = "1")]
    pub dedup_id: String,
    #[prost(bytes = "vec", tag = "2")]
    pub topic_id: Vec<u8>,
    #[prost(uint32, tag = "3")]
    pub partition: u32,
    #[prost(int64, tag = "4")]
    pub since: i64,
    /// Whether the append is known to be committed.
    #[prost(bool, tag = "5")]
    pub is_done: bool,
    /// A hash of the name and the payload of a QoS 2 publish. Without it, every publish with the
    /// same packet id counts as a repetition.
    #[prost(fixed64, optional, tag = "6")]
    pub fingerprint: Option<u64>,
}

impl Intent {
    pub fn new(topic: &Topic, partition: usize, since: i64) -> Intent {
        Intent {
            dedup_id: uuid::Uuid::new_v4().simple().to_string(),
            topic_id: topic.id.into(),
            partition: partition as u32,
            since,
            is_done: false,
            fingerprint: None,
        }
    }
}

/// A client's will. It is routed when the client connects, so that a broker that does not have the
/// routes can publish it.
#[derive(Clone, PartialEq, Message)]
pub struct Will {
    #[prost(bytes = "vec", tag = "1")]
    pub record: Vec<u8>,
    #[prost(string, tag = "2")]
    pub topic: String,
    #[prost(string, tag = "3")]
    pub partition_key: String,
    #[prost(bool, tag = "4")]
    pub is_retained: bool,
    #[prost(uint32, tag = "5")]
    pub delay_seconds: u32,
    #[prost(string, tag = "6")]
    pub user: String,
    #[prost(string, tag = "7")]
    pub address: String,
    #[prost(string, tag = "8")]
    pub listener: String,
    #[prost(message, optional, tag = "9")]
    pub intent: Option<Intent>,
    /// The time at which the user set the will, in milliseconds since the Unix epoch, or 0 if that
    /// is unknown.
    #[prost(int64, tag = "10")]
    pub created_ms: i64,
    /// Whether the record's key is a name that the cluster's routes apply to. Those routes may have
    /// changed since the will was set.
    #[prost(bool, tag = "11")]
    pub is_routed: bool,
}

/// A delivery that the client has not completed.
#[derive(Clone, PartialEq, Message)]
pub struct InFlight {
    #[prost(uint32, tag = "1")]
    pub id: u32,
    #[prost(uint32, tag = "2")]
    pub qos: u32,
    /// Whether the client has sent PUBREC.
    #[prost(bool, tag = "3")]
    pub is_released: bool,
    #[prost(string, tag = "4")]
    pub topic: String,
    #[prost(uint32, tag = "5")]
    pub partition: u32,
    #[prost(int64, tag = "6")]
    pub offset: i64,
    /// The topic name, if the message is a retained one. The log may no longer have the record of
    /// such a message.
    #[prost(string, optional, tag = "7")]
    pub retained_name: Option<String>,
    #[prost(bool, tag = "8")]
    pub has_retain_flag: bool,
    /// Whether the message is delivered with its name under `$kafka/`.
    #[prost(bool, tag = "9")]
    pub is_direct: bool,
    #[prost(uint32, repeated, tag = "10")]
    pub subscription_ids: Vec<u32>,
    #[prost(bytes = "vec", tag = "11")]
    pub topic_id: Vec<u8>,
    /// The topic's [`Topic::recovery`] when the message was sent.
    #[prost(uint64, tag = "12")]
    pub recovery: u64,
}

/// The retained messages of one Kafka topic that a subscription has yet to get.
#[derive(Clone, PartialEq, Message)]
pub struct Replay {
    #[prost(string, tag = "1")]
    pub filter: String,
    /// The end offsets of the topic when the subscription was made. Later records reach the
    /// subscription through the log.
    #[prost(message, required, tag = "2")]
    pub ends: Offsets,
    /// The last topic name that the replay has handled.
    #[prost(string, tag = "3")]
    pub after: String,
}

/// The progress of a session's deliveries. Every selected record before a cursor is either
/// acknowledged or in flight.
#[derive(Clone, PartialEq, Message)]
pub struct Progress {
    #[prost(message, repeated, tag = "1")]
    pub cursors: Vec<Offsets>,
    #[prost(message, repeated, tag = "2")]
    pub in_flight: Vec<InFlight>,
    #[prost(message, repeated, tag = "3")]
    pub replays: Vec<Replay>,
    #[prost(uint32, tag = "4")]
    pub last_id: u32,
}

#[derive(Debug, Default, PartialEq)]
pub struct State {
    pub lifetime: Lifetime,
    pub will: Option<Box<Will>>,
    pub progress: Progress,
    pub subscriptions: Subscriptions,
    /// The QoS 2 publishes for which the client has not sent PUBREL, by packet id.
    pub receipts: HashMap<u16, Intent>,
}

impl State {
    pub fn decode(fields: Vec<(String, Bytes)>) -> Result<State, DecodeError> {
        let mut state = State::default();
        for (name, value) in fields {
            match name.split_once('/').unwrap_or((&name, "")) {
                ("lifetime", _) => state.lifetime = Message::decode(value)?,
                ("will", _) => state.will = Some(Message::decode(value)?),
                ("progress", _) => state.progress = Message::decode(value)?,
                ("subscription", filter) => {
                    state.subscriptions.insert(filter, Message::decode(value)?)
                }
                ("receipt", id) => state
                    .receipts
                    .extend(id.parse::<u16>().ok().zip(Some(Intent::decode(value)?))),
                _ => {}
            }
        }
        Ok(state)
    }

    pub fn encode(&self, part: &Part) -> FieldChange {
        let (name, value) = match part {
            Part::Lifetime => ("lifetime".to_owned(), Some(self.lifetime.encode_to_vec())),
            Part::Will => (
                "will".to_owned(),
                self.will.as_ref().map(Message::encode_to_vec),
            ),
            Part::Progress => ("progress".to_owned(), Some(self.progress.encode_to_vec())),
            Part::Subscription(filter) => (
                format!("subscription/{filter}"),
                self.subscriptions.get(filter).map(Message::encode_to_vec),
            ),
            Part::Receipt(id) => (
                format!("receipt/{id}"),
                self.receipts.get(id).map(Message::encode_to_vec),
            ),
        };
        FieldChange {
            name,
            value: value.map(Bytes::from),
            expires_ms: None,
            ttl_ms: None,
            tombstone: None,
            precedence: None,
        }
    }

    /// Estimates the memory of the parts of the state whose size the client controls.
    pub fn memory_bytes(&self) -> usize {
        self.subscriptions.memory_bytes()
            + self.receipts.len() * RECEIPT_BYTES
            + self.will.as_ref().map_or(0, |will| will.record.len())
    }

    pub fn parts(&self) -> impl Iterator<Item = Part> {
        let subscriptions = self.subscriptions.keys().cloned().map(Part::Subscription);
        let receipts = self.receipts.keys().copied().map(Part::Receipt);
        [Part::Lifetime, Part::Will, Part::Progress]
            .into_iter()
            .chain(subscriptions)
            .chain(receipts)
    }

    /// Returns the time `seconds` after the disconnection. Without a delay the result is 0, so that
    /// it does not depend on the clock of the broker that saw the disconnection.
    fn after_disconnection_ms(&self, seconds: u32) -> i64 {
        match self.lifetime.disconnected_ms.filter(|_| seconds > 0) {
            Some(at_ms) => at_ms + i64::from(seconds) * 1000,
            None => 0,
        }
    }

    /// Returns the time at which the session expires. Its connection must have ended.
    pub fn expires_ms(&self) -> i64 {
        self.after_disconnection_ms(self.lifetime.expiry_seconds)
    }

    pub fn will_due_ms(&self) -> Option<i64> {
        let will = self.will.as_ref()?;
        let delay_seconds = if will.intent.is_some() {
            0
        } else {
            will.delay_seconds
        };
        Some(
            self.after_disconnection_ms(delay_seconds)
                .min(self.expires_ms()),
        )
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    proptest! {
        #[test]
        fn a_state_survives_its_fields(filter in "[a/#]{1,5}", id: u16, expiry_seconds in 1..9_u32, delay_seconds in 1..9_u32) {
            let mut subscriptions = Subscriptions::default();
            subscriptions.insert(&filter, Subscription::default());
            let state = State {
                lifetime: Lifetime { expiry_seconds, disconnected_ms: Some(5), user: "ann".to_owned(), step: None },
                will: Some(Box::new(Will { delay_seconds, ..Will::default() })),
                progress: Progress { last_id: id.into(), ..Progress::default() },
                subscriptions,
                receipts: [(id, Intent::default())].into(),
            };
            prop_assert_eq!(state.will_due_ms(), Some(5 + 1000 * i64::from(expiry_seconds.min(delay_seconds))));
            let fields = state.parts().map(|part| state.encode(&part)).map(|field| (field.name, field.value.unwrap()));
            prop_assert_eq!(State::decode(fields.collect()).unwrap(), state);
        }
    }
}

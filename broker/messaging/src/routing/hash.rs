//! Consistent hashing, by the highest weighted score (rendezvous hashing).
//!
//! A key moves only to a target that was added, or from one that was removed. All brokers and all
//! versions must choose alike.

use super::Target;
use crate::catalog::{Exchange, ExchangeKind, stable_hash};
use crate::persistent::PersistentMap;
use crate::record::encode_table;
use crate::{Message, Value};
use std::borrow::Cow;
use std::sync::Arc;

/// The part of a message that a hash exchange hashes. All messages without that part go to the same
/// target.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub enum HashedValue {
    #[default]
    RoutingKey,
    Header(Arc<str>),
    MessageId,
    CorrelationId,
    /// The timestamp in whole seconds, as AMQP 0-9-1 sends it.
    Timestamp,
}

impl HashedValue {
    /// Reads the exchange's arguments `hash-header` and `hash-property`.
    pub fn of(exchange: &Exchange) -> HashedValue {
        let argument = |name| exchange.amqp_argument(name).and_then(Value::as_str);
        match (argument("hash-header"), argument("hash-property")) {
            _ if exchange.kind != ExchangeKind::Hash => HashedValue::RoutingKey,
            (Some(header), _) => HashedValue::Header(header.into()),
            (_, Some("message_id")) => HashedValue::MessageId,
            (_, Some("correlation_id")) => HashedValue::CorrelationId,
            (_, Some("timestamp")) => HashedValue::Timestamp,
            _ => HashedValue::RoutingKey,
        }
    }

    /// Returns the bytes to hash. Integers of all widths have the same bytes, because client
    /// libraries choose different ones.
    pub(super) fn bytes<'a>(&self, routing_key: &'a str, message: &'a Message) -> Cow<'a, [u8]> {
        let number = |number: i64| Cow::Owned(number.to_string().into_bytes());
        let text = |text: &'a Option<String>| text.as_ref().map(|text| text.as_bytes().into());
        let of_value = |value: &'a Value| match (value, value.as_integer()) {
            (Value::Text(bytes) | Value::Binary(bytes), _) => Cow::Borrowed(&bytes[..]),
            (_, Some(integer)) => number(integer),
            _ => Cow::Owned(encode_table(&vec![(String::new(), value.clone())]).into()),
        };
        let bytes = match self {
            HashedValue::RoutingKey => Some(routing_key.as_bytes().into()),
            HashedValue::Header(header) => {
                let found = message
                    .properties
                    .iter()
                    .find(|(name, _)| **name == **header);
                found.map(|(_, value)| of_value(value))
            }
            HashedValue::MessageId => text(&message.id),
            HashedValue::CorrelationId => text(&message.correlation_id),
            HashedValue::Timestamp => message.sent_ms.map(|ms| number(ms / 1000)),
        };
        bytes.unwrap_or_default()
    }
}

/// The targets of an exchange with their weights.
#[derive(Debug, Clone, Default, PartialEq)]
pub struct Weighted(PersistentMap<(Target, u32), Member>);

#[derive(Debug, Clone, PartialEq)]
struct Member {
    /// The number of bindings, because those that differ only in their arguments share one member.
    bindings: u32,
    /// The bytes from which the scores of the target are computed.
    identity: Arc<[u8]>,
}

/// Parses the key of a binding as its weight.
fn weight(key: &str) -> Result<u32, String> {
    let weight = key.parse().ok().filter(|weight| *weight > 0);
    weight.ok_or_else(|| "the binding key must be a positive integer: the weight".to_owned())
}

impl Weighted {
    /// Adds a binding. Without an `identity`, a queue is hashed by its id and an exchange by its
    /// name.
    pub fn add(
        &mut self,
        target: Target,
        key: &str,
        identity: Option<&[u8]>,
    ) -> Result<(), String> {
        let identity = match (identity, &target) {
            (Some(identity), _) => identity.into(),
            (None, Target::Queue(id)) => id.0.to_be_bytes().into(),
            (None, Target::Exchange(name)) => name.as_bytes().into(),
        };
        let place = (target, weight(key)?);
        let bindings = self.0.get(&place).map_or(0, |member| member.bindings) + 1;
        self.0.insert(place, Member { bindings, identity });
        Ok(())
    }

    pub fn remove(&mut self, target: &Target, key: &str) {
        let Ok(weight) = weight(key) else { return };
        let place = (target.clone(), weight);
        match self.0.get_mut(&place) {
            Some(member) if member.bindings > 1 => member.bindings -= 1,
            _ => drop(self.0.remove(&place)),
        }
    }

    pub fn len(&self) -> usize {
        self.0.len()
    }

    pub fn choose(&self, key: &[u8]) -> Option<&Target> {
        let key = stable_hash(0, key);
        let scores = self.0.iter().map(|((target, weight), member)| {
            let hash = match target {
                Target::Queue(_) => stable_hash(key, &member.identity),
                Target::Exchange(_) => stable_hash(!key, &member.identity),
            };
            // The value lies strictly between 0 and 1, so that its logarithm is finite and not 0.
            let uniform = ((hash >> 12) as f64 + 0.5) / (1_u64 << 52) as f64;
            (f64::from(*weight) / -uniform.ln(), target)
        });
        let best = scores.max_by(|a, b| a.0.total_cmp(&b.0));
        best.map(|(_, target)| target)
    }
}

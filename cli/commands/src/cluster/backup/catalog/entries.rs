//! The entries of an exported catalog, which has the format of the brokers' metadata.
//!
//! Only the fields that relate entries to each other or that a file can declare are decoded. An entry
//! is restored from its original bytes, so it keeps the fields that this build does not know.

use bytes::Bytes;
use prost::{DecodeError, Message};
use std::collections::HashMap;
use std::ops::Deref;
use tidelog_values::cold::ColdSort as _;

pub const DEFAULT_NAMESPACE: &str = "/";
/// Half of the size that brokers accept, which leaves room for the largest entry.
const PART_BYTES: usize = 128 << 10;

/// A namespace, and the name of an entry in it.
pub type Key<'a> = (&'a str, &'a str);

/// The entries that a broker adds in one step.
#[derive(Clone, PartialEq, Message)]
pub struct Part {
    #[prost(string, repeated, tag = "1")]
    pub namespaces: Vec<String>,
    #[prost(bytes = "bytes", repeated, tag = "2")]
    pub policies: Vec<Bytes>,
    #[prost(bytes = "bytes", repeated, tag = "3")]
    pub exchanges: Vec<Bytes>,
    #[prost(bytes = "bytes", repeated, tag = "4")]
    pub queues: Vec<Bytes>,
    #[prost(bytes = "bytes", repeated, tag = "5")]
    pub bindings: Vec<Bytes>,
    #[prost(bytes = "bytes", repeated, tag = "9")]
    pub namespace_attributes: Vec<Bytes>,
    /// Lets the broker keep the policies that a queue had below `metadata.version` 8.
    #[prost(bool, tag = "10")]
    pub may_lack_queue_types: bool,
}

/// The settings of a virtual host, such as its default type of queue.
#[derive(Clone, PartialEq, Message)]
pub struct NamespaceAttributes {
    #[prost(string, tag = "1")]
    pub namespace: String,
}

#[derive(Clone, PartialEq, Message)]
pub struct Policy {
    #[prost(string, tag = "1")]
    pub namespace: String,
    #[prost(string, tag = "2")]
    pub name: String,
    #[prost(message, optional, tag = "7")]
    pub settings: Option<Settings>,
    #[prost(string, optional, tag = "8")]
    pub alternate_exchange: Option<String>,
    #[prost(bool, tag = "11")]
    pub is_operator: bool,
}

#[derive(Clone, PartialEq, Message)]
pub struct Exchange {
    #[prost(string, tag = "1")]
    pub namespace: String,
    #[prost(string, tag = "2")]
    pub name: String,
    #[prost(uint32, tag = "3")]
    pub kind: u32,
    #[prost(bool, tag = "4")]
    pub is_logged: bool,
    #[prost(string, optional, tag = "7")]
    pub alternate: Option<String>,
}

#[derive(Clone, PartialEq, Message)]
pub struct Queue {
    #[prost(string, tag = "2")]
    pub namespace: String,
    #[prost(string, tag = "3")]
    pub name: String,
    #[prost(bytes = "bytes", optional, tag = "4")]
    pub stream: Option<Bytes>,
    /// Set for the log of a logged exchange.
    #[prost(string, optional, tag = "5")]
    pub forwarded_exchange: Option<String>,
    #[prost(message, optional, tag = "10")]
    pub settings: Option<Settings>,
    /// The name of the share group and, unless the queue is a subscription, of the topic.
    #[prost(string, tag = "12")]
    pub resource: String,
    #[prost(message, optional, tag = "16")]
    pub subscription: Option<Subscription>,
    #[prost(bool, tag = "7")]
    pub auto_delete: bool,
    #[prost(bytes = "bytes", tag = "11")]
    pub attributes: Bytes,
    #[prost(bool, tag = "14")]
    pub is_adopted: bool,
    #[prost(bool, tag = "19")]
    pub is_retired: bool,
    #[prost(message, optional, tag = "20")]
    pub role: Option<Role>,
}

#[derive(Clone, PartialEq, Message)]
pub struct Role {
    /// The number is 0 for a queue of AMQP, STOMP or the `tidelog` command.
    #[prost(uint32, tag = "1")]
    pub number: u32,
}

#[derive(Clone, PartialEq, Message)]
pub struct Subscription {
    #[prost(string, tag = "1")]
    pub topic: String,
    #[prost(string, optional, tag = "2")]
    pub filter: Option<String>,
}

#[derive(Clone, PartialEq, Message)]
pub struct Settings {
    #[prost(string, optional, tag = "10")]
    pub dead_letter_exchange: Option<String>,
    #[prost(string, optional, tag = "11")]
    pub dead_letter_routing_key: Option<String>,
    #[prost(uint32, optional, tag = "13")]
    pub max_priority: Option<u32>,
    #[prost(message, optional, tag = "19")]
    pub forwarding: Option<Forwarding>,
    #[prost(message, optional, tag = "30")]
    pub dead_letter_topic: Option<DeadLetterTopic>,
    #[prost(uint64, optional, tag = "1")]
    pub message_ttl_ms: Option<u64>,
    #[prost(uint64, optional, tag = "2")]
    pub idle_expiry_ms: Option<u64>,
    #[prost(uint64, optional, tag = "3")]
    pub max_length: Option<u64>,
    #[prost(uint64, optional, tag = "4")]
    pub max_length_bytes: Option<u64>,
    #[prost(uint64, optional, tag = "5")]
    pub retry_delay_ms: Option<u64>,
    #[prost(uint64, optional, tag = "6")]
    pub retry_delay_max_ms: Option<u64>,
    #[prost(uint64, optional, tag = "8")]
    pub delay_ms: Option<u64>,
    #[prost(uint64, optional, tag = "14")]
    pub delivery_limit: Option<u64>,
    #[prost(uint64, optional, tag = "17")]
    pub retention_ms: Option<u64>,
    #[prost(bool, tag = "16")]
    pub is_ordered: bool,
    #[prost(bool, tag = "21")]
    pub discards_dead_letters: bool,
}

#[derive(Clone, PartialEq, Message)]
pub struct DeadLetterTopic {
    #[prost(string, tag = "1")]
    pub namespace: String,
}

#[derive(Clone, PartialEq, Message)]
pub struct Forwarding {
    #[prost(string, tag = "1")]
    pub handler: String,
    #[prost(string, tag = "2")]
    pub parameters: String,
    #[prost(string, optional, tag = "5")]
    pub pause: Option<String>,
}

#[derive(Clone, PartialEq, Message)]
pub struct Binding {
    #[prost(string, tag = "1")]
    pub namespace: String,
    #[prost(string, tag = "2")]
    pub source: String,
    #[prost(string, tag = "3")]
    pub destination: String,
    #[prost(bool, tag = "4")]
    pub is_to_exchange: bool,
}

impl Exchange {
    pub fn key(&self) -> Key<'_> {
        (&self.namespace, &self.name)
    }
}

impl Queue {
    pub fn key(&self) -> Key<'_> {
        (&self.namespace, &self.name)
    }

    pub fn topic(&self) -> &str {
        let subscription = self.subscription.as_ref();
        subscription.map_or(&self.resource, |subscription| &subscription.topic)
    }

    pub fn forwarding(&self) -> Option<&Forwarding> {
        self.settings.as_ref()?.forwarding.as_ref()
    }
}

impl Settings {
    /// Returns the settings of `tidelog queue` by their names, with `None` for those that are off.
    pub fn named(&self) -> [(&'static str, Option<String>); 14] {
        let text = |number: Option<u64>| number.map(|number| number.to_string());
        [
            ("dead.letter.exchange", self.dead_letter_exchange.clone()),
            (
                "dead.letter.routing.key",
                self.dead_letter_routing_key.clone(),
            ),
            (
                "dead.letter.discard",
                self.discards_dead_letters.then(|| "true".to_owned()),
            ),
            ("max.priority", text(self.max_priority.map(u64::from))),
            ("ordered", self.is_ordered.then(|| "true".to_owned())),
            ("message.ttl.ms", text(self.message_ttl_ms)),
            ("idle.expiry.ms", text(self.idle_expiry_ms)),
            ("max.length", text(self.max_length)),
            ("max.length.bytes", text(self.max_length_bytes)),
            ("retry.delay.ms", text(self.retry_delay_ms)),
            ("retry.delay.max.ms", text(self.retry_delay_max_ms)),
            ("delay.ms", text(self.delay_ms)),
            ("delivery.limit", text(self.delivery_limit)),
            ("retention.ms", text(self.retention_ms)),
        ]
    }
}

impl Forwarding {
    /// Whether this is Service Bus's forwarding to the queue that the parameters name, or without
    /// them to the exchange of the queue's own name.
    pub fn is_relay(&self) -> bool {
        self.handler == "service-bus"
    }
}

impl Binding {
    pub fn source(&self) -> Key<'_> {
        (&self.namespace, &self.source)
    }

    pub fn destination(&self) -> Key<'_> {
        (&self.namespace, &self.destination)
    }
}

/// The decoded fields of an entry, and all its bytes.
#[derive(Clone)]
pub struct Entry<T> {
    fields: T,
    encoded: Bytes,
}

impl<T> Deref for Entry<T> {
    type Target = T;

    fn deref(&self) -> &T {
        &self.fields
    }
}

impl<T: Message + Default> Entry<T> {
    fn decode(encoded: Bytes) -> Result<Entry<T>, DecodeError> {
        let fields = T::decode(encoded.clone())?;
        Ok(Entry { fields, encoded })
    }
}

impl Entry<Queue> {
    /// The queue with its forwarder paused.
    pub fn paused(&self, reason: &str) -> Entry<Queue> {
        let change = Queue {
            settings: Some(Settings {
                forwarding: Some(Forwarding {
                    pause: Some(reason.to_owned()),
                    ..Forwarding::default()
                }),
                ..Settings::default()
            }),
            ..Queue::default()
        };
        // Concatenated protocol buffers are decoded as one.
        let encoded = [&self.encoded[..], &change.encode_to_vec()[..]].concat();
        Entry::decode(encoded.into()).expect("both messages are valid")
    }
}

#[derive(Default)]
pub struct Entries {
    /// Without the default namespace.
    pub namespaces: Vec<String>,
    pub namespace_attributes: Vec<Entry<NamespaceAttributes>>,
    pub policies: Vec<Entry<Policy>>,
    /// Without the built-in exchanges.
    pub exchanges: Vec<Entry<Exchange>>,
    pub queues: Vec<Entry<Queue>>,
    pub bindings: Vec<Entry<Binding>>,
}

impl Entries {
    pub fn decode(parts: &[Bytes]) -> Result<Entries, DecodeError> {
        fn each<T: Message + Default>(all: Vec<Bytes>) -> Result<Vec<Entry<T>>, DecodeError> {
            all.into_iter().map(Entry::decode).collect()
        }
        let mut all = Part::default();
        for part in parts {
            all.merge(part.clone())?;
        }
        Ok(Entries {
            namespaces: all.namespaces,
            namespace_attributes: each(all.namespace_attributes)?,
            policies: each(all.policies)?,
            exchanges: each(all.exchanges)?,
            queues: each(all.queues)?,
            bindings: each(all.bindings)?,
        })
    }

    /// The parts that add the entries to a cluster.
    ///
    /// A queue may pass messages on as soon as it exists, and those without a route are dropped. The
    /// queues that can do so therefore come last, and each binding directly follows its later end.
    pub fn encode(&self) -> Vec<Bytes> {
        let mut steps: Vec<Vec<Part>> = vec![Vec::new()];
        let single = |fill: &dyn Fn(&mut Part)| {
            let mut part = Part::default();
            fill(&mut part);
            part
        };
        for name in &self.namespaces {
            steps[0].push(single(&|part| part.namespaces.push(name.clone())));
        }
        for entry in &self.namespace_attributes {
            steps[0].push(single(&|part| {
                part.namespace_attributes.push(entry.encoded.clone())
            }));
        }
        for policy in &self.policies {
            steps[0].push(single(&|part| part.policies.push(policy.encoded.clone())));
        }
        let mut logged = HashMap::new();
        for exchange in &self.exchanges {
            if exchange.is_logged {
                logged.insert(exchange.key(), &exchange.encoded);
            } else {
                steps[0].push(single(&|part| {
                    part.exchanges.push(exchange.encoded.clone())
                }));
            }
        }
        let mut queues = Vec::from_iter(&self.queues);
        queues.cold_sort_by_key(|queue| {
            let settings = queue.settings.as_ref();
            let passes_on = queue.forwarded_exchange.is_some()
                || settings
                    .is_some_and(|s| s.dead_letter_exchange.is_some() || s.forwarding.is_some());
            // A broker creates a missing default dead-letter queue, which would replace the saved one.
            (passes_on, !queue.name.ends_with(".dlq"))
        });
        // The step of each queue, and of each logged exchange, which is added with its log.
        let mut step_of = HashMap::new();
        for queue in queues {
            let is_log = queue.forwarded_exchange.is_some();
            let exchange = logged.get(&queue.key()).filter(|_| is_log);
            step_of.insert((queue.key(), is_log), steps.len());
            steps.push(vec![single(&|part| {
                part.exchanges.extend(exchange.copied().cloned());
                part.queues.push(queue.encoded.clone());
            })]);
        }
        for binding in &self.bindings {
            let source = step_of.get(&(binding.source(), true));
            let destination = step_of.get(&(binding.destination(), binding.is_to_exchange));
            let step = source.max(destination).copied().unwrap_or(0);
            steps[step].push(single(&|part| part.bindings.push(binding.encoded.clone())));
        }
        pack(steps.into_iter().flatten())
    }
}

fn pack(entries: impl Iterator<Item = Part>) -> Vec<Bytes> {
    let mut parts: Vec<Vec<u8>> = Vec::new();
    for entry in entries.map(|entry| entry.encode_to_vec()) {
        match (parts.last_mut()).filter(|part| part.len() + entry.len() <= PART_BYTES) {
            Some(part) => part.extend(entry),
            None => parts.push(entry),
        }
    }
    parts.into_iter().map(Bytes::from).collect()
}

//! The entries of an exported catalog, which has the format of the brokers' metadata.
//!
//! An entry is restored from its original bytes, so it keeps the fields that this build does not know.

use bytes::Bytes;
use prost::{DecodeError, Message};
use std::collections::HashMap;
use std::ops::Deref;
pub use tidelog_catalog::records::{
    BindingRecord as Binding, ExchangeRecord as Exchange, ForwardingRecord as Forwarding, Key,
    NamespaceRecord, PolicyRecord as Policy, QueueRecord as Queue, SettingsRecord as Settings,
};
use tidelog_values::cold::ColdSort as _;

pub const DEFAULT_NAMESPACE: &str = "/";
/// Half of the size that brokers accept, which leaves room for the largest entry.
const PART_BYTES: usize = 128 << 10;

/// The entries that a broker adds in one step: a `CatalogRecord` whose entries stay encoded.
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
    pub namespace_attributes: Vec<Entry<NamespaceRecord>>,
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

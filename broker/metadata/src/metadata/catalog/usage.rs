//! The memory of the catalog's entries, in total and by their creators.
//!
//! The state machine compares these estimates with limits, so they must be the same in every build
//! that can run one `metadata.version`.

use std::sync::Arc;
use tidelog_messaging::catalog::{Exchange, ExchangeKind, Queue, Storage};
use tidelog_messaging::persistent::PersistentMap;
use tidelog_messaging::routing::FILTER_ARGUMENT;
use tidelog_messaging::{Table, Value};

const QUEUE_BYTES: usize = 1 << 10;
/// The memory of a temporary queue. It is higher than that of other queues, because the replicas of
/// the pool's partitions are never released.
const POOLED_QUEUE_BYTES: usize = 16 << 10;
const EXCHANGE_BYTES: usize = 512;
const BINDING_BYTES: usize = 256;
/// The memory of a node of a topic exchange's trie.
const WORD_BYTES: usize = 128;
const VALUE_BYTES: usize = 80;
/// The factor by which a compiled selector is larger than its text.
const SELECTOR_GROWTH: usize = 32;

#[derive(Debug, Clone, Default, PartialEq)]
pub struct Usage {
    pub bytes: usize,
    by_creator: PersistentMap<Arc<str>, usize>,
}

/// The memory that one entry takes, and the user that it is charged to.
#[derive(Debug, Clone, Default, PartialEq)]
pub struct Cost {
    pub creator: Option<Arc<str>>,
    pub bytes: usize,
}

impl Usage {
    pub fn bytes_of(&self, user: &str) -> usize {
        self.by_creator.get(user).copied().unwrap_or(0)
    }

    pub fn by_creator(&self) -> impl Iterator<Item = (&str, usize)> {
        self.by_creator
            .iter()
            .map(|(user, bytes)| (&**user, *bytes))
    }

    pub(super) fn add(&mut self, cost: &Cost) {
        self.bytes += cost.bytes;
        if let Some(creator) = &cost.creator {
            *self.by_creator.get_or_default(creator.clone()) += cost.bytes;
        }
    }

    pub(super) fn subtract(&mut self, cost: &Cost) {
        self.bytes -= cost.bytes;
        if let Some(creator) = &cost.creator {
            match self.bytes_of(creator) - cost.bytes {
                0 => drop(self.by_creator.remove(creator)),
                left => drop(self.by_creator.insert(creator.clone(), left)),
            }
        }
    }
}

/// Reads the stored form of a creator, which is empty if there is none.
pub(super) fn creator(name: &str) -> Option<Arc<str>> {
    (!name.is_empty()).then(|| name.into())
}

impl Cost {
    pub(super) fn of_queue(queue: &Queue) -> Cost {
        let (definition, settings) = (&queue.definition, &queue.definition.settings);
        let filter = definition
            .subscription
            .as_ref()
            .and_then(|s| s.filter.as_ref());
        let forwarding = settings.forwarding.as_ref();
        let properties = settings
            .dead_letter_topic
            .iter()
            .flat_map(|t| &t.properties);
        // The settings count twice, because the queue has its declared settings and its effective
        // ones.
        let of_settings = forwarding.map_or(0, |forwarding| forwarding.parameters.len())
            + (properties.map(|(name, value)| VALUE_BYTES + name.len() + value.len()))
                .sum::<usize>();
        let base = match queue.storage {
            Storage::Pooled { .. } => POOLED_QUEUE_BYTES,
            _ => QUEUE_BYTES,
        };
        Cost {
            creator: queue.creator.clone(),
            bytes: base
                + 4 * definition.name.len()
                + 2 * of_settings
                + table_bytes(&definition.attributes)
                + filter.map_or(0, |filter| SELECTOR_GROWTH * filter.text().len()),
        }
    }

    pub(super) fn of_exchange(exchange: &Exchange, creator: Option<Arc<str>>) -> Cost {
        let bytes = EXCHANGE_BYTES + 3 * exchange.name.len() + table_bytes(&exchange.attributes);
        Cost { creator, bytes }
    }

    pub(super) fn of_binding(
        (kind, key, arguments): (ExchangeKind, &str, &Table),
        creator: Option<Arc<str>>,
    ) -> Cost {
        let words = usize::from(kind == ExchangeKind::Topic) * key.split('.').count();
        let selector = arguments.iter().find(|(name, _)| name == FILTER_ARGUMENT);
        let selector = selector.and_then(|(_, value)| value.as_str());
        let bytes = BINDING_BYTES
            + 2 * key.len()
            + words * WORD_BYTES
            + table_bytes(arguments)
            + selector.map_or(0, |text| SELECTOR_GROWTH * text.len());
        Cost { creator, bytes }
    }
}

/// Estimates the memory of a table. Text counts twice, because the encoded form is kept too.
fn table_bytes(table: &Table) -> usize {
    let entries = table
        .iter()
        .map(|(name, value)| 2 * name.len() + value_bytes(value));
    entries.sum()
}

fn value_bytes(value: &Value) -> usize {
    VALUE_BYTES
        + match value {
            Value::Text(bytes) | Value::Binary(bytes) => 2 * bytes.len(),
            Value::List(items) => items.iter().map(value_bytes).sum(),
            Value::Table(table) => table_bytes(table),
            _ => 0,
        }
}

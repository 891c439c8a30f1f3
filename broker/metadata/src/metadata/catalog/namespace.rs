//! The entries of one namespace, with the indexes for routing and for deletion.

use super::policy::Policies;
use super::records::Stored as _;
use super::records::{BindingRecord, ExchangeRecord};
use super::usage::{Cost, creator};
use bytes::Bytes;
use std::sync::Arc;
use tidelog_messaging::catalog::{
    BUILT_IN_EXCHANGES, Exchange, Queue, QueueId, is_built_in_exchange, resource_name,
};
use tidelog_messaging::persistent::PersistentMap;
use tidelog_messaging::record::decode_table;
use tidelog_messaging::routing::{Hop, Router, Target, Topology};

#[derive(Debug, Clone, Default, PartialEq)]
pub struct Namespace {
    /// The ids of the queues by name, without forwarders.
    pub queues: PersistentMap<Arc<str>, QueueId>,
    pub exchanges: PersistentMap<Arc<str>, ExchangeEntry>,
    pub bindings: PersistentMap<Arc<BindingKey>, BindingEntry>,
    by_target: PersistentMap<(Target, Arc<BindingKey>), ()>,
    pub policies: Policies,
    /// The attributes that adapters store with the namespace, as an encoded table. The field is
    /// empty if there are none.
    pub attributes: Bytes,
}

#[derive(Debug, Clone, PartialEq)]
pub struct ExchangeEntry {
    pub exchange: Arc<Exchange>,
    pub resource: Arc<str>,
    router: Router,
    /// The declared alternate exchange, or else that of a policy.
    pub alternate: Option<Arc<str>>,
    pub forwarder: Option<QueueId>,
    pub cost: Cost,
}

#[derive(Debug, Clone, PartialEq)]
pub struct BindingEntry {
    pub cost: Cost,
    /// The address of the creator's client, if an adapter has made the binding for a subscriber.
    pub subscriber_address: Option<Arc<str>>,
}

#[derive(Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct BindingKey {
    pub source: Arc<str>,
    pub target: Target,
    key: Box<str>,
    /// The binding's arguments, sorted and encoded.
    arguments: Bytes,
}

impl BindingKey {
    pub fn record(
        &self,
        (namespace, entry): (&str, &BindingEntry),
        queues: &PersistentMap<QueueId, Arc<Queue>>,
    ) -> Option<BindingRecord> {
        Some(BindingRecord {
            namespace: namespace.to_owned(),
            source: self.source.to_string(),
            destination: match &self.target {
                Target::Queue(id) => queues.get(id)?.definition.name.clone(),
                Target::Exchange(name) => name.to_string(),
            },
            is_to_exchange: matches!(self.target, Target::Exchange(_)),
            key: self.key.to_string(),
            arguments: self.arguments.clone(),
            creator: entry.cost.creator.as_deref().unwrap_or_default().to_owned(),
            subscriber_address: entry.subscriber_address.as_deref().map(str::to_owned),
        })
    }
}

impl Namespace {
    pub fn new(name: &str) -> Namespace {
        let mut namespace = Namespace::default();
        for (exchange, kind) in BUILT_IN_EXCHANGES {
            let exchange = Exchange {
                namespace: name.to_owned(),
                name: exchange.to_owned(),
                kind,
                ..Exchange::default()
            };
            namespace.add_exchange(exchange, Cost::default());
        }
        namespace
    }

    pub fn add_exchange(&mut self, exchange: Exchange, cost: Cost) {
        let name = exchange.name.as_str().into();
        let entry = ExchangeEntry {
            resource: resource_name(&exchange.namespace, &exchange.name).into(),
            router: Router::of(&exchange),
            alternate: self.policies.alternate_of(&exchange),
            forwarder: None,
            cost,
            exchange: Arc::new(exchange),
        };
        self.exchanges.insert(name, entry);
    }

    /// Returns the exchanges that clients have declared.
    pub fn declared_exchanges(&self) -> impl Iterator<Item = &Arc<Exchange>> {
        let all = self.exchanges.values().map(|entry| &entry.exchange);
        all.filter(|exchange| !is_built_in_exchange(&exchange.name))
    }

    /// Returns the stored form of a declared exchange.
    pub fn exchange_record(&self, exchange: &Exchange) -> ExchangeRecord {
        let entry = self.exchanges.get(&*exchange.name);
        let creator = entry.and_then(|entry| entry.cost.creator.as_deref());
        ExchangeRecord {
            creator: creator.unwrap_or_default().to_owned(),
            ..ExchangeRecord::of(exchange)
        }
    }

    /// Returns the key of a binding, or `None` if its destination does not exist.
    pub fn binding_key(&self, binding: &BindingRecord) -> Option<BindingKey> {
        let destination = &*binding.destination;
        let target = match binding.is_to_exchange {
            true if self.exchanges.contains_key(destination) => {
                Target::Exchange(destination.into())
            }
            true => return None,
            false => Target::Queue(*self.queues.get(destination)?),
        };
        Some(BindingKey {
            source: binding.source.as_str().into(),
            target,
            key: binding.key.as_str().into(),
            arguments: binding.arguments.clone(),
        })
    }

    /// Adds a new binding from an existing exchange, and returns its cost. `original_id` is that of
    /// a restored queue, which keeps its keys in a hash exchange.
    ///
    /// # Errors
    /// Returns the reason why the binding does not suit the exchange.
    pub fn bind(
        &mut self,
        binding: BindingKey,
        record: &BindingRecord,
        original_id: Option<QueueId>,
    ) -> Result<Cost, String> {
        let source = self.exchanges.get_mut(&binding.source);
        let source = source.ok_or("the source of the binding does not exist")?;
        let arguments = decode_table(binding.arguments.clone());
        let original_id = original_id.map(|id| id.0.to_be_bytes());
        let identity = match source.exchange.hashes_names {
            true => Some(record.destination.as_bytes()),
            false => original_id.as_ref().map(|id| &id[..]),
        };
        let target = (binding.target.clone(), identity);
        source.router.bind_as(target, &binding.key, &arguments)?;
        let bound = (source.exchange.kind, &*binding.key, &arguments);
        let cost = Cost::of_binding(bound, creator(&record.creator));
        let entry = BindingEntry {
            cost: cost.clone(),
            subscriber_address: record.subscriber_address.as_deref().map(Arc::from),
        };
        let binding = Arc::new(binding);
        self.bindings.insert(binding.clone(), entry);
        self.by_target.insert((binding.target.clone(), binding), ());
        Ok(cost)
    }

    /// Removes a binding, and returns its cost if it existed.
    pub fn unbind(&mut self, binding: &Arc<BindingKey>) -> Option<Cost> {
        let entry = self.bindings.remove(binding)?;
        let target = &binding.target;
        self.by_target.remove(&(target.clone(), binding.clone()));
        if let Some(source) = self.exchanges.get_mut(&binding.source) {
            let arguments = decode_table(binding.arguments.clone());
            source.router.unbind(target, &binding.key, &arguments);
        }
        Some(entry.cost)
    }

    pub fn bindings_from(&self, exchange: &str) -> impl Iterator<Item = &Arc<BindingKey>> {
        let from = self.bindings.iter_from(move |key| &*key.source < exchange);
        from.map_while(move |(key, _)| (&*key.source == exchange).then_some(key))
    }

    pub fn bindings_to(&self, target: &Target) -> impl Iterator<Item = &Arc<BindingKey>> {
        let from = self.by_target.iter_from(move |(other, _)| other < target);
        from.map_while(move |((other, key), ())| (other == target).then_some(key))
    }

    /// Returns whether the exchange is to be deleted, after it has lost a binding.
    pub fn is_abandoned(&self, exchange: &str) -> bool {
        let entry = self.exchanges.get(exchange);
        entry.is_some_and(|entry| entry.exchange.auto_delete)
            && self.bindings_from(exchange).next().is_none()
    }
}

impl Topology for Namespace {
    fn hop(&self, exchange: &str) -> Option<Hop<'_>> {
        self.exchanges.get(exchange).map(|entry| Hop {
            router: &entry.router,
            alternate: entry.alternate.as_deref(),
            forwarder: entry.forwarder,
        })
    }

    fn queue_id(&self, queue: &str) -> Option<QueueId> {
        self.queues.get(queue).copied()
    }
}

//! Finds where the dead letters of a queue can be.

use super::Catalog;
use crate::metadata::MetadataImage;
use crate::metadata::version::FIRST_WITH_SAFE_DEFAULTS;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use tidelog_messaging::catalog::{
    ExchangeKind, Parent, Queue, QueueKind, QueueSettings, Role, dead_letter_queue,
};
use tidelog_messaging::persistent::PersistentMap;
use tidelog_messaging::routing::{Origin, Target};
use tidelog_messaging::{Message, Table, Value};

/// Marks a queue whose dead letters wait for a named exchange while `metadata.version` is 10.
const AWAITS_TARGET: &str = "awaits-target";
/// The attribute of a default dead-letter queue that names the topic which its messages come from.
pub const SOURCE_TOPIC: &str = "source-topic";

/// The [`SOURCE_TOPIC`] of each default dead-letter queue, by the name of that queue's own topic.
#[derive(Debug, Clone, Default, PartialEq)]
pub struct SourceTopics(PersistentMap<Arc<str>, Arc<str>>);

impl SourceTopics {
    /// Returns the topic from which the messages of `topic` come, then the source of that, and so on.
    pub fn of<'a>(&'a self, topic: &str) -> impl Iterator<Item = &'a str> {
        let sources = std::iter::successors(self.0.get(topic), |source| self.0.get(&***source));
        // Queues that were deleted and created again can form a ring.
        sources.take(self.0.len()).map(|source| &**source)
    }

    /// Compares in a time that depends only on the changes between both versions.
    pub fn is_unchanged_since(&self, earlier: &SourceTopics) -> bool {
        self.0.len() == earlier.0.len() && self.0.unshared(&earlier.0).is_empty()
    }

    pub(super) fn put(&mut self, queue: &Queue) {
        let source = queue.definition.attribute(SOURCE_TOPIC);
        match source.and_then(Value::as_str) {
            Some(source) => drop(self.0.insert(queue.resource.as_str().into(), source.into())),
            None => self.remove(queue),
        }
    }

    pub(super) fn remove(&mut self, queue: &Queue) {
        if self.0.contains_key(&*queue.resource) {
            self.0.remove(&*queue.resource);
        }
    }
}

impl MetadataImage {
    /// Returns a queue's attributes after Tidelog's own tools have set the target in `settings`.
    pub fn with_awaited_target(&self, mut attributes: Table, settings: &QueueSettings) -> Table {
        attributes.retain(|(name, _)| name != AWAITS_TARGET);
        let exchange = settings.dead_letter_exchange.as_deref().unwrap_or_default();
        if !exchange.is_empty() {
            attributes.push((AWAITS_TARGET.to_owned(), Value::Bool(true)));
        }
        attributes
    }

    /// Returns whether a dead letter without a route waits for one. RabbitMQ drops such a dead
    /// letter, unless it is asked not to, so the targets that its clients and policies name do too.
    pub fn dead_letters_wait(&self, source: &Queue) -> bool {
        let (definition, settings) = (&source.definition, &source.settings);
        if settings.discards_dead_letters {
            return false;
        }
        if settings.retains_dead_letters || settings.has_default_target {
            return true;
        }
        let Some(exchange) = &definition.settings.dead_letter_exchange else {
            return false;
        };
        // A retired queue declares the target that its policy had named.
        if self.metadata_version() >= FIRST_WITH_SAFE_DEFAULTS
            && definition.kind != QueueKind::Retired
        {
            return !definition.has_target_of_arguments();
        }
        !definition.is_amqp()
            && (exchange.is_empty() || definition.attribute(AWAITS_TARGET).is_some())
    }
}

/// Returns whether the queue's failed messages would otherwise be discarded, although neither its
/// user nor the rules of its protocol ask for that. A queue that ends with its clients keeps nothing.
pub(super) fn needs_default_target(queue: &Queue) -> bool {
    let (definition, settings) = (&queue.definition, &queue.settings);
    let is_lasting =
        !definition.is_temporary && !definition.auto_delete && definition.owner.is_none();
    definition.kind == QueueKind::Queue
        && definition.role == Role::General
        && (!definition.is_amqp() || definition.is_jms())
        && is_lasting
        && settings.dead_letter_exchange.is_none()
        && !settings.discards_dead_letters
}

/// Where the messages of an exchange can go.
#[derive(Clone, Copy)]
struct Reach {
    has_queues: bool,
    is_routed_by_key: bool,
}

impl Catalog {
    pub fn source_topics(&self) -> &SourceTopics {
        &self.source_topics
    }

    /// Returns the default dead-letter queue of `source`, if that exists.
    pub fn default_target(&self, source: &Queue) -> Option<&Arc<Queue>> {
        self.queue(
            &source.definition.namespace,
            &source.default_dead_letter_queue()?,
        )
    }

    /// Returns the queue for which `target` was created, while it is that queue's default target.
    pub fn source_of_default_target(&self, target: &Queue) -> Option<&Arc<Queue>> {
        let definition = &target.definition;
        let Some(Parent::Queue(name)) = &definition.parent else {
            return None;
        };
        self.queue(&definition.namespace, name).filter(|source| {
            source.settings.has_default_target && definition.name == dead_letter_queue(name)
        })
    }

    /// Returns those of `sources` that have a dead-letter exchange through which no dead letter can
    /// reach a queue. The bindings of each exchange are read once.
    pub fn without_dead_letter_target<'a>(
        &self,
        sources: impl IntoIterator<Item = &'a Arc<Queue>>,
    ) -> Vec<&'a Arc<Queue>> {
        let (mut reaches, mut found) = (BTreeMap::new(), Vec::new());
        for source in sources {
            let Some(exchange) = source.settings.dead_letter_exchange.as_deref() else {
                continue;
            };
            let namespace = source.dead_letter_namespace();
            let reach: Reach = *reaches
                .entry((namespace, exchange))
                .or_insert_with(|| self.reach(namespace, exchange));
            let has_target = match source.settings.dead_letter_routing_key.as_deref() {
                Some(key) if reach.is_routed_by_key => {
                    let from = (namespace, (exchange, Origin::Publisher));
                    let routed = self.route(from, (&[key], &Message::default()), usize::MAX);
                    !routed.unwrap_or_default().is_empty()
                }
                _ => reach.has_queues,
            };
            if !has_target {
                found.push(source);
            }
        }
        found
    }

    /// Returns whether it depends on a dead letter of `source` whether a binding matches it.
    pub fn may_miss_dead_letters(&self, source: &Queue) -> bool {
        let Some(exchange) = source.settings.dead_letter_exchange.as_deref() else {
            return false;
        };
        let namespace = source.dead_letter_namespace();
        let entry = (self.namespaces.get(namespace)).and_then(|it| it.exchanges.get(exchange));
        let has_fixed_route = source.settings.dead_letter_routing_key.is_some()
            && self.bound_queues(namespace, exchange).1;
        !has_fixed_route && entry.is_some_and(|it| it.exchange.kind != ExchangeKind::Fanout)
    }

    /// Explains why the queue's dead-letter exchange leads to no queue, if that is so.
    pub fn missing_target_cause(&self, source: &Arc<Queue>) -> Option<String> {
        self.without_dead_letter_target([source]).pop()?;
        let (settings, namespace) = (&source.settings, source.dead_letter_namespace());
        let exchange = settings.dead_letter_exchange.as_deref()?;
        Some(
            match (exchange, settings.dead_letter_routing_key.as_deref()) {
                ("", Some(key)) if self.queue(namespace, key).is_some() => {
                    format!("'{key}' is a subscription, which only reads its topic")
                }
                ("", Some(key)) => format!("queue '{key}' does not exist"),
                (_, Some(key)) => {
                    format!("no exchange '{exchange}' routes the key '{key}' to a queue")
                }
                (_, None) => format!("no exchange '{exchange}' leads to a queue"),
            },
        )
    }

    fn reach(&self, namespace: &str, exchange: &str) -> Reach {
        let (bound, is_routed_by_key) = self.bound_queues(namespace, exchange);
        Reach {
            // The default exchange leads to every queue, without bindings.
            has_queues: exchange.is_empty()
                || !bound.is_empty()
                || self
                    .creators_of_ways_to_default(namespace, exchange)
                    .is_some(),
            is_routed_by_key,
        }
    }

    /// Returns the queues and streams with a topic that the dead letters of `source` can reach by
    /// the current bindings. If the route depends on the message, these are all bound ones.
    pub fn dead_letter_targets(&self, source: &Queue) -> Vec<Arc<Queue>> {
        let settings = &source.settings;
        let Some(exchange) = settings.dead_letter_exchange.as_deref() else {
            return Vec::from_iter(self.default_target(source).cloned());
        };
        let namespace = source.dead_letter_namespace();
        let (mut targets, is_routed_by_key) = self.bound_queues(namespace, exchange);
        if is_routed_by_key && let Some(key) = settings.dead_letter_routing_key.as_deref() {
            let from = (namespace, (exchange, Origin::Publisher));
            let routed = self.route(from, (&[key], &Message::default()), usize::MAX);
            targets = routed.unwrap_or_default();
        }
        targets.retain(|target| !target.definition.is_temporary && target.id != source.id);
        targets.sort_by(|a, b| a.resource.cmp(&b.resource));
        targets
    }

    /// Returns the queues behind an exchange, and whether the routing key alone chooses among them.
    fn bound_queues(&self, namespace: &str, exchange: &str) -> (Vec<Arc<Queue>>, bool) {
        let Some(namespace) = self.namespaces.get(namespace) else {
            return (Vec::new(), false);
        };
        let (mut pending, mut visited) = (vec![exchange], BTreeSet::new());
        let (mut ids, mut is_routed_by_key) = (BTreeSet::new(), true);
        while let Some(name) = pending.pop() {
            let entry = namespace.exchanges.get(name);
            let Some(entry) = entry.filter(|_| visited.insert(name)) else {
                continue;
            };
            is_routed_by_key &= !entry.exchange.is_logged
                && !matches!(
                    entry.exchange.kind,
                    ExchangeKind::Headers | ExchangeKind::Hash
                );
            pending.extend(entry.alternate.as_deref());
            for binding in namespace.bindings_from(name) {
                match &binding.target {
                    Target::Queue(id) => ids.extend([*id]),
                    Target::Exchange(next) => pending.push(next),
                }
            }
        }
        let queues = ids.into_iter().filter_map(|id| self.queue_by_id(id));
        (queues.cloned().collect(), is_routed_by_key)
    }

    /// Returns whether the topic is the log of a delayed exchange that leads to the default exchange.
    /// The key of a record in such a topic can name any queue of the namespace.
    pub fn is_log_with_way_to_default(&self, topic: &str) -> bool {
        self.queue_of_group(topic).is_some_and(|queue| {
            let QueueKind::Forwarder { exchange } = &queue.definition.kind else {
                return false;
            };
            self.creators_of_ways_to_default(&queue.definition.namespace, exchange)
                .is_some()
        })
    }

    /// Returns the users whose bindings and alternate exchanges lead from `exchange` to the default
    /// exchange, or `None` if nothing leads there. An alternate exchange that a policy sets belongs to
    /// no user.
    pub fn creators_of_ways_to_default(
        &self,
        namespace: &str,
        exchange: &str,
    ) -> Option<BTreeSet<Arc<str>>> {
        let mut creators = BTreeSet::new();
        let namespace = self.namespaces.get(namespace)?;
        let mut entrances: BTreeMap<&str, Vec<_>> = BTreeMap::new();
        let (mut pending, mut visited) = (vec![exchange], BTreeSet::new());
        while let Some(name) = pending.pop() {
            let entry = namespace.exchanges.get(name);
            let Some(entry) = entry.filter(|_| visited.insert(name)) else {
                continue;
            };
            if let Some(next) = entry.alternate.as_deref() {
                let is_declared = entry.exchange.alternate.is_some();
                let creator = entry.cost.creator.as_ref().filter(|_| is_declared);
                entrances.entry(next).or_default().push((name, creator));
                pending.push(next);
            }
            for key in namespace.bindings_from(name) {
                if let Target::Exchange(next) = &key.target {
                    let next: &str = next;
                    let binding = namespace.bindings.get(key);
                    let creator = binding.and_then(|it| it.cost.creator.as_ref());
                    entrances.entry(next).or_default().push((name, creator));
                    pending.push(next);
                }
            }
        }
        let has_way = entrances.contains_key("");
        pending.push("");
        while let Some(name) = pending.pop() {
            for (source, creator) in entrances.remove(name).unwrap_or_default() {
                creators.extend(creator.cloned());
                pending.push(source);
            }
        }
        has_way.then_some(creators)
    }
}

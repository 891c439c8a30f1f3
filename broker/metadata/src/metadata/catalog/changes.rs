//! Changes the catalog's entries and keeps its indexes consistent. `apply` decides what is allowed.

use super::Catalog;
use super::commands::{Applied, DeletePolicy, NamespaceRecord, Refusal};
use super::namespace::Namespace;
use super::policy::CompiledPolicy;
use super::records::Stored as _;
use super::records::{BindingRecord, ExchangeRecord};
use super::usage::{Cost, creator};
use std::sync::Arc;
use tidelog_messaging::catalog::{
    Policy, Queue, QueueId, QueueKind, Storage, TtlHistory, namespace_prefix,
};
use tidelog_messaging::routing::Target;

const BINDINGS_MAX: usize = 1_000_000;
/// The most policies of one namespace. Each new queue is matched against all of them.
const POLICIES_MAX: usize = 1_000;

/// An entry to be removed, with its namespace.
pub type Doomed = (Arc<str>, Target);

impl Catalog {
    pub(super) fn namespace(&self, name: &str) -> Result<&Namespace, (Refusal, String)> {
        let namespace = self.namespaces.get(name);
        namespace.ok_or_else(|| (Refusal::NoNamespace, name.to_owned()))
    }

    fn namespace_mut(&mut self, name: &str) -> Result<&mut Namespace, (Refusal, String)> {
        let namespace = self.namespaces.get_mut(name);
        namespace.ok_or_else(|| (Refusal::NoNamespace, name.to_owned()))
    }

    pub(super) fn next_id(&mut self) -> u64 {
        self.last_id += 1;
        self.last_id
    }

    pub(in crate::metadata) fn skip_ids(&mut self, count: u64) {
        self.last_id += count;
    }

    /// Records that the pool has this many partitions.
    pub(super) fn grow_pool(&mut self, partitions: usize) {
        for partition in self.free.len() + self.borrowed.len()..partitions {
            self.free.insert(partition as i32, ());
        }
    }

    pub(super) fn add_namespace(&mut self, name: &str) {
        self.namespaces.insert(name.into(), Namespace::new(name));
        let prefix = namespace_prefix(name);
        self.prefixes.insert(prefix.into(), name.into());
    }

    /// Sets the attributes of a namespace. Returns whether the namespace exists and had other
    /// attributes.
    pub(super) fn set_namespace_attributes(&mut self, record: &NamespaceRecord) -> bool {
        let namespace = self.namespaces.get_mut(&*record.name);
        let changed = namespace.filter(|namespace| namespace.attributes != record.attributes);
        // The attributes are copied, so that they do not keep the whole command or snapshot in
        // memory.
        let attributes = bytes::Bytes::copy_from_slice(&record.attributes);
        changed
            .map(|namespace| namespace.attributes = attributes)
            .is_some()
    }

    pub(super) fn add_exchange(&mut self, record: &ExchangeRecord) {
        if let Some(namespace) = self.namespaces.get_mut(&*record.namespace) {
            let exchange = record.entry();
            let cost = Cost::of_exchange(&exchange, creator(&record.creator));
            self.usage.add(&cost);
            namespace.add_exchange(exchange, cost);
            self.exchange_count += 1;
        }
    }

    /// Adds a queue, or replaces the one with its id, and applies the policies.
    pub(super) fn put_queue(&mut self, mut queue: Queue) {
        crate::metadata::history::roles::infer(&mut queue.definition);
        self.derive_settings(&mut queue);
        let Some(namespace) = self.namespaces.get_mut(&*queue.definition.namespace) else {
            return;
        };
        let (id, definition) = (queue.id, &queue.definition);
        match &definition.kind {
            QueueKind::Forwarder { exchange } => {
                if let Some(entry) = namespace.exchanges.get_mut(&**exchange) {
                    entry.forwarder = Some(id);
                }
            }
            QueueKind::Retired => {}
            _ => drop(namespace.queues.insert(definition.name.as_str().into(), id)),
        }
        if let Some(owner) = definition.owner {
            self.by_owner.insert((owner, id), ());
        }
        if let Storage::Pooled { partition } = queue.storage {
            self.free.remove(&partition);
            self.borrowed.insert(partition, id);
        }
        if definition.subscription.is_some() {
            self.by_topic.insert((queue.topic_id, id), ());
        }
        if definition.kind != QueueKind::Retired {
            self.by_resource.insert(queue.resource.as_str().into(), id);
            self.source_topics.put(&queue);
        }
        self.usage.add(&Cost::of_queue(&queue));
        let retaining = queue
            .definition
            .subscription
            .is_none()
            .then_some(queue.topic_id);
        let retention_ms = queue.settings.retention_ms;
        let replaced = self.queues.insert(id, Arc::new(queue));
        if let Some(replaced) = &replaced {
            self.usage.subtract(&Cost::of_queue(replaced));
        }
        if let Some(topic) = retaining
            && retention_ms != replaced.and_then(|replaced| replaced.settings.retention_ms)
        {
            self.refresh_subscriptions(topic);
        }
    }

    /// Sets the queue's policy and its effective settings.
    pub(super) fn derive_settings(&self, queue: &mut Queue) {
        if let Some(namespace) = self.namespaces.get(&*queue.definition.namespace) {
            let has_queue_types = self.has_queue_types(queue);
            namespace.policies.apply_to(queue, has_queue_types);
            self.inherit_retention(queue);
            queue.settings.has_default_target =
                self.has_default_targets && super::dead_letters::needs_default_target(queue);
        }
    }

    pub(super) fn bind(&mut self, binding: &BindingRecord) -> Applied {
        let is_full = self.binding_count >= BINDINGS_MAX;
        let (name, is_queue) = (&binding.destination, !binding.is_to_exchange);
        let queue = self.queue(&binding.namespace, name).filter(|_| is_queue);
        if queue.is_some_and(|queue| queue.definition.subscription.is_some()) {
            let reason = format!("queue '{name}' is a subscription, and only reads its topic");
            return Err((Refusal::Invalid, reason));
        }
        let original_id = queue.and_then(|queue| queue.original_id);
        let namespace = self.namespace_mut(&binding.namespace)?;
        if !namespace.exchanges.contains_key(&*binding.source) {
            return Err((Refusal::NoExchange, binding.source.clone()));
        }
        let key = namespace.binding_key(binding).ok_or_else(|| {
            let name = binding.destination.clone();
            match binding.is_to_exchange {
                true => (Refusal::NoExchange, name),
                false => (Refusal::NoQueue, name),
            }
        })?;
        if let Some(entry) = namespace.bindings.get_mut(&key) {
            let stored = entry.subscriber_address.as_deref();
            let merged = binding.merged_address(stored, entry.cost.creator.as_deref());
            let is_changed = merged != stored;
            entry.subscriber_address = merged.map(Arc::from);
            return Ok(is_changed);
        }
        if is_full {
            let reason = format!("the cluster has its maximum of {BINDINGS_MAX} bindings");
            return Err((Refusal::Invalid, reason));
        }
        let bound = namespace.bind(key, binding, original_id);
        let cost = bound.map_err(|reason| (Refusal::Invalid, reason))?;
        self.usage.add(&cost);
        self.binding_count += 1;
        Ok(true)
    }

    /// Removes a binding, and adds its source to `doomed` if the source must be deleted with this
    /// binding.
    pub(super) fn unbind(&mut self, binding: &BindingRecord, doomed: &mut Vec<Doomed>) -> Applied {
        let namespace = self.namespace_mut(&binding.namespace)?;
        let key = namespace.binding_key(binding).map(Arc::new);
        let Some((cost, key)) = key.and_then(|key| Some((namespace.unbind(&key)?, key))) else {
            return Ok(false);
        };
        if namespace.is_abandoned(&key.source) {
            let source = Target::Exchange(key.source.clone());
            doomed.push((binding.namespace.as_str().into(), source));
        }
        self.binding_count -= 1;
        self.usage.subtract(&cost);
        Ok(true)
    }

    pub(super) fn doomed_queue(&self, id: QueueId) -> Option<Doomed> {
        let namespace = self.queue_by_id(id)?.definition.namespace.as_str();
        Some((namespace.into(), Target::Queue(id)))
    }

    /// Removes the entries with their bindings, and the entries that are deleted with them. Returns
    /// the ids of the topics that belonged to them.
    pub(super) fn remove(&mut self, mut doomed: Vec<Doomed>) -> Vec<[u8; 16]> {
        let mut topics = Vec::new();
        while let Some((name, target)) = doomed.pop() {
            let Some(namespace) = self.namespaces.get_mut(&name) else {
                continue;
            };
            let mut bindings: Vec<_> = namespace.bindings_to(&target).cloned().collect();
            let mut doom = |target| doomed.push((name.clone(), target));
            if let Target::Exchange(exchange) = &target
                && let Some(entry) = namespace.exchanges.remove(exchange)
            {
                self.exchange_count -= 1;
                self.usage.subtract(&entry.cost);
                bindings.extend(namespace.bindings_from(exchange).cloned());
                if let Some(forwarder) = entry.forwarder {
                    doom(Target::Queue(forwarder));
                }
            }
            for binding in bindings {
                if let Some(cost) = namespace.unbind(&binding) {
                    self.binding_count -= 1;
                    self.usage.subtract(&cost);
                }
                if namespace.is_abandoned(&binding.source) {
                    doom(Target::Exchange(binding.source.clone()));
                }
            }
            if let Target::Queue(id) = target
                && let Some(queue) = self.queues.remove(&id)
            {
                match &queue.definition.kind {
                    QueueKind::Forwarder { exchange } => {
                        doom(Target::Exchange(exchange.as_str().into()));
                    }
                    QueueKind::Retired => {}
                    _ => drop(namespace.queues.remove(&*queue.definition.name)),
                }
                topics.extend(self.release(&queue));
            }
        }
        topics
    }

    /// Frees the resources of a removed queue. Returns the id of a topic that must be deleted with
    /// it.
    fn release(&mut self, queue: &Queue) -> Option<[u8; 16]> {
        self.usage.subtract(&Cost::of_queue(queue));
        if queue.definition.kind != QueueKind::Retired {
            self.by_resource.remove(&*queue.resource);
            self.source_topics.remove(queue);
        }
        if let Some(owner) = queue.definition.owner {
            self.by_owner.remove(&(owner, queue.id));
        }
        if let Storage::Pooled { partition } = queue.storage {
            self.borrowed.remove(&partition);
            self.free.insert(partition, ());
        }
        self.release_topic(queue).then_some(queue.topic_id)
    }

    pub(super) fn set_policy(&mut self, policy: Policy, now_ms: i64) -> Applied {
        let (namespace, name) = (policy.namespace.clone(), Arc::from(&*policy.name));
        let policies = (self.namespace_mut(&namespace)?.policies).of_kind_mut(policy.is_operator);
        if policies.len() >= POLICIES_MAX && !policies.contains_key::<Arc<str>>(&name) {
            let reason = format!("the namespace has its maximum of {POLICIES_MAX} policies");
            return Err((Refusal::Invalid, reason));
        }
        let new = CompiledPolicy::new(policy).map_err(|reason| (Refusal::Invalid, reason))?;
        let new = Arc::new(new);
        let replaced = policies.insert(name, new.clone());
        self.reapply_policies(&namespace, now_ms, |name| {
            new.matches(name) || replaced.as_ref().is_some_and(|old| old.matches(name))
        })
    }

    pub(super) fn delete_policy(&mut self, deletion: &DeletePolicy) -> Applied {
        let (namespace, now_ms) = (&*deletion.namespace, deletion.now_ms);
        let policies = &mut self.namespace_mut(namespace)?.policies;
        match policies
            .of_kind_mut(deletion.is_operator)
            .remove(&*deletion.name)
        {
            Some(removed) => self.reapply_policies(namespace, now_ms, |name| removed.matches(name)),
            None => Ok(false),
        }
    }

    /// Derives the settings of all queues again, once, according to their types.
    pub(in crate::metadata) fn adopt_typed_settings(&mut self, now_ms: i64) {
        if !std::mem::replace(&mut self.has_typed_settings, true) {
            self.derive_all_settings(now_ms);
        }
    }

    /// Gives a default dead-letter queue to the existing queues that need one, once.
    pub(in crate::metadata) fn adopt_default_targets(&mut self) {
        if !std::mem::replace(&mut self.has_default_targets, true) {
            self.derive_all_settings(0);
        }
    }

    fn derive_all_settings(&mut self, now_ms: i64) {
        for name in Vec::from_iter(self.namespaces.keys().cloned()) {
            // The result can be ignored, because the namespace exists.
            let _ = self.reapply_policies(&name, now_ms, |_| true);
        }
    }

    /// Applies the policies again to the affected entries of a namespace. If `now_ms` is not 0, the
    /// messages that have arrived until then keep their time to live.
    fn reapply_policies(
        &mut self,
        name: &str,
        now_ms: i64,
        is_affected: impl Fn(&str) -> bool,
    ) -> Applied {
        let namespace = self.namespace_mut(name)?;
        let before = namespace.clone();
        for (name, entry) in before.exchanges.iter().filter(|e| is_affected(e.0)) {
            let alternate = before.policies.alternate_of(&entry.exchange);
            if let Some(entry) = namespace.exchanges.get_mut(name) {
                entry.alternate = alternate;
            }
        }
        for (_, id) in before.queues.iter().filter(|queue| is_affected(queue.0)) {
            if let Some(queue) = self.queues.get(id) {
                let mut changed = Queue::clone(queue);
                self.derive_settings(&mut changed);
                let ttl_ms = queue.settings.message_ttl_ms;
                if changed.settings.message_ttl_ms != ttl_ms
                    && now_ms != 0
                    && self.has_typed_settings
                    && changed.definition.is_amqp()
                {
                    TtlHistory::end_period(&mut changed.definition, now_ms, ttl_ms);
                    self.put_queue(changed);
                } else if changed != **queue {
                    self.queues.insert(*id, Arc::new(changed));
                }
            }
        }
        Ok(true)
    }
}

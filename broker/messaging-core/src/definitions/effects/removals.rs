//! The effects of the deletion of queues, topics, exchanges and bindings.

use super::fate::Fate;
use super::{Comparison, NAMED_MAX, Requests, label, up_to};
use std::collections::BTreeSet;
use std::sync::Arc;
use tidelog_broker_metadata::acl::{Operation, ResourceType};
use tidelog_broker_metadata::config::feature_topics::Feature;
use tidelog_messaging::catalog::{Queue, QueueKind, Storage};
use tidelog_messaging::plans::{QUEUE_DELETED, TARGET_LOST};
use tidelog_storage::log::DeadReason;
use tidelog_values::numbers::counted;

const GROUP_TARGET: &str = "errors.deadletterqueue.topic.name";

impl Comparison<'_> {
    /// Returns the deleted topics.
    pub fn removals(&mut self, changed: &[&Arc<Queue>], requests: &Requests) -> Vec<String> {
        let (before, after) = (self.before, self.after);
        let removed = changed
            .iter()
            .filter(|it| after.catalog.queue_by_id(it.id).is_none());
        let mut topics = BTreeSet::from_iter(requests.deleted_topics.iter().map(String::as_str));
        for (index, queue) in removed.enumerate() {
            self.queue_removal(queue);
            if index < NAMED_MAX {
                self.bindings_removal(queue);
            }
            topics.insert(queue.topic());
        }
        topics.retain(|topic| {
            before.topic(topic).is_some()
                && after.topic(topic).is_none()
                && self.core.may_describe(self.viewer, topic)
        });
        self.topic_removals(&topics);
        if requests.changes > 0 {
            self.lost_targets();
            self.lost_bindings(&requests.unbound_exchanges);
        }
        topics.into_iter().map(str::to_owned).collect()
    }

    fn queue_removal(&mut self, queue: &Queue) {
        let (name, topic, label) = (&*queue.resource, queue.topic(), label(queue));
        let unfinished = self.count(queue, |it| {
            it.ready + it.delayed + it.leased + it.waiting_dead_letters
        });
        let contents = match (&queue.definition.kind, unfinished) {
            (QueueKind::Stream { .. }, _) => String::new(),
            (_, Some(0)) => ", which has no unfinished records at the moment".to_owned(),
            (_, count) => format!(
                ", and {} will not be delivered",
                up_to(count, "unfinished record")
            ),
        };
        let text = match unfinished {
            Some(0) => format!("the {label}{contents}, will be deleted"),
            _ => format!("the {label} will be deleted{contents}"),
        };
        self.harm((QUEUE_DELETED, name), queue.id, text);
        if let Some(consumers @ 1..) = self.count(queue, |it| it.consumers) {
            let text = format!("the {label} still has {}", counted(consumers, "worker"));
            self.note("workers-stopped", name, text);
        }
        let is_pooled = matches!(queue.storage, Storage::Pooled { .. });
        let Some(kept) = self.after.topic(topic).filter(|_| !is_pooled) else {
            return;
        };
        let config = self.core.broker.cluster.settings().topic(kept);
        let catalog = &self.after.catalog;
        let text = if catalog.is_orphan(queue.topic_id) {
            let others = catalog
                .subscriptions_of(queue.topic_id)
                .filter(|it| self.may_see(it));
            let others =
                String::from_iter(others.take(NAMED_MAX).map(|it| format!(" {}", it.resource)));
            let colon = if others.is_empty() { "" } else { ":" };
            format!(
                "the topic {topic} stays until its subscriptions are deleted too{colon}{others}"
            )
        } else {
            format!("the topic {topic} stays")
        };
        let text = match config.retention_consumed_ms {
            Some(_) => text + ", and deletes the records that all other readers have finished",
            None => text + ", and keeps its records",
        };
        self.note("topic-kept", name, text);
    }

    /// Names the exchanges that have led to the queue, and the queues whose dead letters have passed them.
    fn bindings_removal(&mut self, queue: &Queue) {
        let (before, after) = (&self.before.catalog, &self.after.catalog);
        let (namespace, target) = (&*queue.definition.namespace, label(queue));
        let exchanges = before.exchanges_leading_to(queue);
        for exchange in &exchanges {
            let found = before.exchange_with_resource(namespace, exchange);
            if !found.is_some_and(|(_, resource)| self.core.may_describe(self.viewer, resource)) {
                continue;
            }
            let text = match after.exchange(namespace, exchange) {
                Some(_) => format!("the exchange {exchange} will no longer route to the {target}"),
                None => format!("the exchange {exchange} will be deleted"),
            };
            self.note("bindings-deleted", &queue.resource, text);
        }
        // Without a routing key, each dead letter has its own route, so that only some may lose theirs.
        let sources = after.queues_in(namespace).filter(|source| {
            let settings = &source.settings;
            settings.dead_letter_routing_key.is_none()
                && (settings.dead_letter_exchange.as_deref())
                    .is_some_and(|it| exchanges.contains(it))
                && self.may_see(source)
        });
        let sources = Vec::from_iter(sources);
        let unrouted = BTreeSet::from_iter(
            after
                .without_dead_letter_target(sources.iter().copied())
                .iter()
                .map(|it| it.id),
        );
        for source in sources.into_iter().filter(|it| !unrouted.contains(&it.id)) {
            let fate = Fate::without_route(self.after, source);
            let text = format!(
                "the dead letters of {} will no longer reach the {target}, and those without another target {}",
                label(source),
                fate.text()
            );
            self.harm((TARGET_LOST, &source.resource), (queue.id, fate), text);
        }
    }

    /// Names the queues of which only some dead letters lose their route with a binding.
    fn lost_bindings(&mut self, exchanges: &BTreeSet<(String, String)>) {
        let after = &self.after.catalog;
        for source in after.queues().filter(|_| !exchanges.is_empty()) {
            let Some(exchange) = &source.settings.dead_letter_exchange else {
                continue;
            };
            if exchanges.contains(&(source.dead_letter_namespace().to_owned(), exchange.clone()))
                && self.may_see(source)
                && Fate::of(self.after, source, DeadReason::Rejected) == Fate::ForwardedIfBound
            {
                let text = format!(
                    "the exchange {exchange} will lose a binding, and the dead letters of {} that no other one matches will be discarded",
                    label(source)
                );
                self.harm((TARGET_LOST, &source.resource), exchange, text);
            }
        }
    }

    fn topic_removals(&mut self, topics: &BTreeSet<&str>) {
        for topic in topics {
            if matches!(self.core.feature_topics.find(topic), Some((name, Feature::Mqtt)) if name == topic)
            {
                let text = "MQTT loses the topic's retained messages, and those that its sessions have not received";
                self.harm(("mqtt-messages-deleted", topic), (), text.to_owned());
            }
        }
        let after = self.after;
        for (group, settings) in after.group_configs.iter().filter(|_| !topics.is_empty()) {
            if let Some(topic) = settings
                .get(GROUP_TARGET)
                .filter(|it| topics.contains(it.as_str()))
                && self.core.is_allowed(
                    self.viewer,
                    Operation::Describe,
                    (ResourceType::Group, group),
                )
            {
                let text =
                    format!("the share group {group} will lose its dead-letter topic {topic}");
                self.harm((TARGET_LOST, group), topic, text);
            }
        }
    }

    /// Names the queues whose settings stay, and whose dead letters no longer reach any queue.
    fn lost_targets(&mut self) {
        let (before, after) = (&self.before.catalog, &self.after.catalog);
        let mut sources = after.without_dead_letter_target(after.queues());
        sources.retain(|it| {
            before
                .queue_by_id(it.id)
                .is_some_and(|old| old.settings == it.settings)
        });
        let known = before.without_dead_letter_target(sources.iter().copied());
        let known = BTreeSet::from_iter(known.iter().map(|it| it.id));
        sources.retain(|it| !known.contains(&it.id) && self.may_see(it));
        for source in sources {
            let fate = Fate::without_route(self.after, source);
            let text = format!(
                "the {} will lose the target of its dead letters, which {}",
                label(source),
                fate.text()
            );
            self.harm((TARGET_LOST, &source.resource), fate, text);
        }
    }
}

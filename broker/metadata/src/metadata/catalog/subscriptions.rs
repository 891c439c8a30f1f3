//! The queues that read a topic which is not theirs.
//!
//! A topic that was created with a queue outlives that queue while it has subscriptions, so that
//! they can be drained. It is then an orphan, and is deleted with the last of them.

use super::Catalog;
use std::sync::Arc;
use tidelog_messaging::catalog::{Queue, Storage};

type TopicId = [u8; 16];

impl Catalog {
    pub fn subscriptions_of(&self, topic: TopicId) -> impl Iterator<Item = &Arc<Queue>> {
        let from = self.by_topic.iter_from(move |(other, _)| *other < topic);
        let ids = from.map_while(move |((other, id), ())| (*other == topic).then_some(*id));
        ids.filter_map(|id| self.queue_by_id(id))
    }

    /// Returns whether the topic remains only for its subscriptions. It gets no new queue.
    pub fn is_orphan(&self, topic: TopicId) -> bool {
        let first = self.subscriptions_of(topic).next();
        first.is_some_and(|queue| keeps_orphan(queue))
    }

    /// Lets a Pub/Sub subscription keep its messages for as long as its topic retains them.
    pub(super) fn inherit_retention(&self, queue: &mut Queue) {
        if !self.has_typed_settings || !queue.storage.is_shared() || !queue.definition.is_pubsub() {
            return;
        }
        let topic = self.queue_of_group(queue.topic());
        let topic = topic.filter(|topic| topic.topic_id == queue.topic_id && topic.id != queue.id);
        let retention_ms = topic.and_then(|topic| topic.settings.retention_ms);
        // A detached subscription has a time to live of 1 ms, so that it keeps nothing.
        if let Some(ttl_ms) = queue.settings.message_ttl_ms.as_mut().filter(|ms| **ms > 1) {
            *ttl_ms = retention_ms.unwrap_or(0).max(*ttl_ms);
        }
    }

    /// Derives the settings of a topic's subscriptions again, after its own queue has changed.
    pub(super) fn refresh_subscriptions(&mut self, topic: TopicId) {
        let inheriting = self
            .subscriptions_of(topic)
            .filter(|q| q.definition.is_pubsub());
        for queue in Vec::from_iter(inheriting.cloned()) {
            self.put_queue(Arc::unwrap_or_clone(queue));
        }
    }

    /// Returns whether the topic must be deleted, now that `removed` is gone.
    pub(super) fn release_topic(&mut self, removed: &Queue) -> bool {
        let topic = removed.topic_id;
        self.by_topic.remove(&(topic, removed.id));
        if self.subscriptions_of(topic).next().is_none() {
            return removed.storage == Storage::Own || keeps_orphan(removed);
        }
        if removed.storage == Storage::Own {
            let subscriptions: Vec<_> = self.subscriptions_of(topic).cloned().collect();
            for queue in subscriptions {
                let mut queue = Arc::unwrap_or_clone(queue);
                if let Storage::Subscribed { is_orphan, .. } = &mut queue.storage {
                    *is_orphan = true;
                }
                if self.has_typed_settings && queue.definition.is_pubsub() {
                    // The subscription's messages keep the retention that they have inherited from
                    // the topic.
                    let declared = &mut queue.definition.settings.message_ttl_ms;
                    *declared =
                        declared.map(|ms| ms.max(queue.settings.message_ttl_ms.unwrap_or(0)));
                }
                self.put_queue(queue);
            }
        }
        false
    }
}

fn keeps_orphan(queue: &Queue) -> bool {
    matches!(queue.storage, Storage::Subscribed { is_orphan, .. } if is_orphan)
}

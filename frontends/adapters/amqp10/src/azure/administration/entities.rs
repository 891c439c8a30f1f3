//! Finds and describes queues, topics and subscriptions.

use super::Call;
use super::atom::{self, Entry, Page};
use super::error::{ApiError, Result};
use super::xml::leaf;
use futures_util::future::try_join;
use futures_util::{StreamExt as _, TryStreamExt as _, stream};
use hyper::StatusCode;
use std::sync::Arc;
use tidelog_amqp_base::service_bus::{
    CREATED_AT, EntityKind, Properties, SUBSCRIPTION_INFIX, UPDATED_AT, dead_letter_queue,
    find_queue, subscription_queue,
};
use tidelog_messaging::catalog::{Parent, Protocol, Queue, QueueKind, Role};
use tidelog_messaging::{Error, QueueCounts};

/// The maximum number of entities of a list whose messages are counted at the same time.
const COUNTED_AT_ONCE: usize = 16;
const COUNTS_NAMESPACE: &str = "http://schemas.microsoft.com/netservices/2011/06/servicebus";

/// An entity that exists in the catalog.
#[derive(Clone)]
pub struct Stored {
    pub kind: EntityKind,
    pub queue: Arc<Queue>,
    /// The name of a subscription's topic, as the catalog spells it.
    pub topic: String,
}

/// Converts the error for a missing entity into `None`.
pub fn optional<T>(result: Result<T>) -> Result<Option<T>> {
    match result {
        Err(error) if error.status == StatusCode::NOT_FOUND => Ok(None),
        result => result.map(Some),
    }
}

pub fn element_of(kind: EntityKind) -> &'static str {
    match kind {
        EntityKind::Queue => "QueueDescription",
        EntityKind::Topic => "TopicDescription",
        EntityKind::Subscription => "SubscriptionDescription",
    }
}

/// Returns whether a queue is an entity. Streams, the temporary queues of connections and the
/// subscriptions of other protocols are not.
fn is_entity(queue: &Queue) -> bool {
    let definition = &queue.definition;
    definition.kind == QueueKind::Queue
        && !definition.is_temporary
        && definition.owner.is_none()
        && definition.role.is_managed_by(Protocol::ServiceBus)
}

impl Stored {
    pub fn queue_or_topic(queue: Arc<Queue>) -> Stored {
        let kind = match queue.is_service_bus_topic() {
            true => EntityKind::Topic,
            false => EntityKind::Queue,
        };
        Stored {
            kind,
            queue,
            topic: String::new(),
        }
    }

    pub fn subscription(topic: &str, queue: Arc<Queue>) -> Stored {
        Stored {
            kind: EntityKind::Subscription,
            queue,
            topic: topic.to_owned(),
        }
    }

    pub fn queue_name(&self) -> &str {
        &self.queue.definition.name
    }

    fn name(&self) -> &str {
        match self.kind {
            EntityKind::Subscription => {
                &self.queue_name()[self.topic.len() + SUBSCRIPTION_INFIX.len()..]
            }
            _ => self.queue_name(),
        }
    }

    pub fn path(&self) -> String {
        match self.kind {
            EntityKind::Subscription => format!("{}/Subscriptions/{}", self.topic, self.name()),
            _ => self.name().to_owned(),
        }
    }

    /// Returns the time in an attribute, or 0 for an entity that the API has neither created nor
    /// changed.
    pub fn time_ms(&self, attribute: &str) -> i64 {
        let value = self.queue.definition.attribute(attribute);
        value.and_then(|value| value.as_integer()).unwrap_or(0)
    }
}

impl Call {
    pub(super) async fn find_entity(&self, name: &str) -> Result<Stored> {
        let queue = find_queue(self.core(), self.client(), name).await?;
        match is_entity(&queue) {
            true => Ok(Stored::queue_or_topic(queue)),
            false => Err(ApiError::not_found(name)),
        }
    }

    pub(super) async fn find_topic(&self, name: &str) -> Result<Stored> {
        let found =
            Some(self.find_entity(name).await?).filter(|found| found.kind == EntityKind::Topic);
        found.ok_or_else(|| ApiError::not_found(name))
    }

    /// Finds a subscription, even one whose creation was interrupted.
    pub(super) async fn find_any_subscription(&self, topic: &str, name: &str) -> Result<Stored> {
        let queue =
            match find_queue(self.core(), self.client(), &subscription_queue(topic, name)).await {
                Err(Error::NotFound { .. }) => None,
                found => Some(found?)
                    .filter(|queue| queue.definition.role == Role::ServiceBusSubscription),
            };
        let queue =
            queue.ok_or_else(|| ApiError::not_found(&format!("{topic}/Subscriptions/{name}")))?;
        Ok(Stored::subscription(
            &queue.definition.name[..topic.len()],
            queue.clone(),
        ))
    }

    /// Finds a subscription that is complete. A subscription gets its dead-letter queue last, and
    /// counts as missing until then, so that a client repeats a creation that may have stopped
    /// before the first rule.
    pub(super) async fn find_subscription(&self, topic: &str, name: &str) -> Result<Stored> {
        let found = self.find_any_subscription(topic, name).await?;
        match self
            .core()
            .queue(self.client(), &dead_letter_queue(found.queue_name()))
            .await
        {
            Err(Error::NotFound { .. }) if found.time_ms(CREATED_AT) > 0 => {
                Err(ApiError::not_found(&found.path()))
            }
            _ => Ok(found),
        }
    }

    /// Returns whether the queue is listed as a queue or a topic, and not as a part of one.
    fn is_listed(&self, queue: &Queue) -> bool {
        let definition = &queue.definition;
        match &definition.parent {
            Some(Parent::Queue(name)) => self
                .core()
                .find_queue(&definition.namespace, name)
                .is_none(),
            _ => is_entity(queue) && definition.role != Role::ServiceBusSubscription,
        }
    }

    /// Returns the subscriptions that the client may describe.
    pub(super) fn subscriptions_of(&self, topic: &Stored) -> Vec<Stored> {
        let prefix = subscription_queue(topic.queue_name(), "");
        let named = self
            .core()
            .queues_named(self.client(), &|name| name.starts_with(&prefix));
        let queues = named
            .into_iter()
            .filter(|queue| queue.definition.role == Role::ServiceBusSubscription);
        queues
            .map(|queue| Stored::subscription(topic.queue_name(), queue))
            .collect()
    }

    pub(super) async fn all_of_kind(&self, kind: EntityKind) -> Result<Vec<Stored>> {
        // This call waits for current metadata, from which the list below is read.
        self.core().has_namespace(&self.client().namespace).await?;
        let queues = self.core().queues(self.client()).into_iter();
        Ok(queues
            .filter(|queue| self.is_listed(queue))
            .map(Stored::queue_or_topic)
            .filter(|entity| entity.kind == kind)
            .collect())
    }

    pub(super) async fn list(
        &self,
        all: Vec<Stored>,
        page: Page,
    ) -> Result<(Vec<Entry>, Option<Page>)> {
        let (entities, next) = page.of(all);
        // A missing entity is skipped, because it may be deleted while its messages are counted.
        let described = entities
            .into_iter()
            .map(|entity| async move { optional(self.describe(&entity).await) });
        let entries: Vec<_> = stream::iter(described)
            .buffered(COUNTED_AT_ONCE)
            .try_collect()
            .await?;
        Ok((entries.into_iter().flatten().collect(), next))
    }

    /// Describes the entity with its properties and its message counts.
    pub(super) async fn describe(&self, entity: &Stored) -> Result<Entry> {
        let (properties, mut content) = (
            Properties::of(&entity.queue.definition, &entity.queue.settings),
            String::new(),
        );
        for name in entity.kind.property_names() {
            let text = properties
                .get(name)
                .map(|text| match name.starts_with("Forward") {
                    true => atom::url(&self.origin, &text),
                    false => text,
                });
            content.extend(text.map(|text| leaf(name, text)));
        }
        let updated_ms = entity.time_ms(UPDATED_AT);
        content += &atom::time("CreatedAt", entity.time_ms(CREATED_AT));
        // The broker does not record the last access, but the SDKs require a time.
        content.extend(["UpdatedAt", "AccessedAt"].map(|name| atom::time(name, updated_ms)));
        content += &self.counts(entity).await?;
        content += &leaf("EntityAvailabilityStatus", "Available");
        Ok(Entry {
            path: entity.path(),
            title: entity.name().to_owned(),
            updated_ms,
            element: element_of(entity.kind),
            content,
        })
    }

    async fn counts(&self, entity: &Stored) -> Result<String> {
        let of_dead_letters = async {
            let name = dead_letter_queue(entity.queue_name());
            match self.core().queue(self.client(), &name).await {
                Ok(queue) if entity.kind != EntityKind::Topic && is_entity(&queue) => {
                    self.core().count(&queue, false).await
                }
                Err(error @ Error::Unavailable(_)) => Err(error),
                _ => Ok(QueueCounts::default()),
            }
        };
        let (own, dead) =
            try_join(self.core().count(&entity.queue, false), of_dead_letters).await?;
        let dead_letters = dead.ready + dead.leased + dead.delayed + own.waiting_dead_letters;
        let (active, in_transfer) = match entity.queue.is_relay() {
            true => (0, own.ready + own.leased),
            false => (own.ready + own.leased, 0),
        };
        let total = match entity.kind {
            EntityKind::Topic => leaf("SubscriptionCount", self.subscriptions_of(entity).len()),
            _ => leaf(
                "MessageCount",
                active + in_transfer + own.delayed + dead_letters,
            ),
        };
        let details = [
            ("Active", active),
            ("DeadLetter", dead_letters),
            ("Scheduled", own.delayed),
            ("Transfer", in_transfer),
            // This count is always 0, because a message that a forwarder cannot pass on goes to the
            // ordinary dead-letter queue.
            ("TransferDeadLetter", 0),
        ];
        let details = details.map(|(name, count)| leaf(&format!("d2p1:{name}MessageCount"), count));
        Ok(format!(
            r#"{total}<CountDetails xmlns:d2p1="{COUNTS_NAMESPACE}">{}</CountDetails>"#,
            details.concat()
        ))
    }
}

/// Returns whether a queue is a topic or has a target for its own dead letters. Such a queue is an
/// entity of its own, even if its name ends like that of a dead-letter queue.
pub fn has_own_target(queue: &Queue) -> bool {
    queue.settings.dead_letter_exchange.is_some() || queue.is_service_bus_topic()
}

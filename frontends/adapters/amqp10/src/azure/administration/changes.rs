//! Creates, updates and deletes queues, topics and subscriptions.
//!
//! An entity has several entries in the catalog. They are created in an order that lets a client
//! complete an interrupted creation by repeating it.

use super::Call;
use super::entities::{Stored, has_own_target, optional};
use super::error::{ApiError, Result};
use super::rules;
use super::xml::Element;
use crate::azure::path_of;
use crate::azure::rules::of_subscription;
use hyper::StatusCode;
use percent_encoding::percent_decode_str;
use std::sync::Arc;
use tidelog_amqp_base::service_bus::{
    CREATED_AT, DEFAULT_RULE, EntityKind, HANDLER, Properties, Rule, UPDATED_AT, check_name,
    dead_letter_definition, dead_letter_queue, declare_topic_exchange, detect_repeated_forwards,
    set_attribute, subscription_queue,
};
use tidelog_messaging::catalog::{
    PARKING_QUEUE, Parent, Queue, QueueDefinition, QueueKind, QueueSettings, Role,
};
use tidelog_messaging::{DeleteConditions, Error, Value};
use tidelog_values::clock::now_ms;

/// The maximum number of attempts to update an entity while other clients change it.
const ATTEMPTS_MAX: usize = 5;
/// The properties that are fixed when an entity is created.
const FIXED: [&str; 3] = [
    "RequiresSession",
    "RequiresDuplicateDetection",
    "EnablePartitioning",
];

/// Returns whether the queue can serve as the dead-letter queue of an entity.
fn can_hold_dead_letters(queue: &Queue) -> bool {
    queue.definition.kind == QueueKind::Queue
        && !queue.definition.is_temporary
        && queue.definition.subscription.is_none()
        && !has_own_target(queue)
}

/// Returns whether the entity's dead letters end up in the queue of this name.
fn sends_dead_letters_to(entity: &QueueDefinition, name: &str) -> bool {
    entity.dead_letter_queue() == Some(name)
        || entity.attribute(PARKING_QUEUE).and_then(Value::as_str) == Some(name)
}

fn new_queue(
    kind: EntityKind,
    (topic, name): (&str, &str),
    properties: &Properties,
) -> QueueDefinition {
    let (mut queue, now) = (
        properties.definition(kind, name, topic),
        Value::Timestamp(now_ms()),
    );
    for attribute in [CREATED_AT, UPDATED_AT] {
        set_attribute(&mut queue, attribute, now.clone().into());
    }
    queue
}

impl Call {
    /// Reads the properties from a description. It ignores the elements that a client only returns
    /// from an earlier response.
    async fn properties(
        &self,
        kind: EntityKind,
        description: &Element,
        (queue, earlier): (&str, &Properties),
    ) -> Result<Properties> {
        let mut properties = Properties::default();
        for name in kind.property_names() {
            if let Some(text) = description.text_of(name) {
                properties.set(name, text).map_err(ApiError::invalid)?;
            }
        }
        if description
            .child("AuthorizationRules")
            .is_some_and(|rules| !rules.children.is_empty())
        {
            return Err(ApiError::invalid(
                "An entity cannot have authorization rules: use access keys and ACLs instead.",
            ));
        }
        if properties.requires_session && properties.forward_to.is_some() {
            return Err(ApiError::invalid(
                "An entity that requires sessions cannot forward its messages.",
            ));
        }
        let targets = [
            &mut properties.forward_to,
            &mut properties.forward_dead_letters_to,
        ];
        for (target, earlier) in targets
            .into_iter()
            .zip([&earlier.forward_to, &earlier.forward_dead_letters_to])
        {
            if let Some(url) = target {
                *url = self.target(url, queue, earlier.as_deref()).await?;
            }
        }
        Ok(properties)
    }

    /// Returns the name of the queue or topic at `url`, to which the entity `source` is to forward
    /// messages.
    async fn target(&self, url: &str, source: &str, earlier: Option<&str>) -> Result<String> {
        let path = percent_decode_str(path_of(url)).decode_utf8_lossy();
        if earlier == Some(&path) {
            return Ok(path.into_owned());
        }
        self.access.check(&path)?;
        match optional(self.find_entity(&path).await)? {
            Some(target) if target.queue_name() != source => Ok(target.queue_name().to_owned()),
            Some(_) => Err(ApiError::invalid(
                "An entity cannot forward messages to itself.",
            )),
            None => Err(ApiError::invalid(format!(
                "Messages cannot be forwarded to '{path:.300}', because it does not exist."
            ))),
        }
    }

    /// Applies `change` to the queue's current definition and effective settings.
    async fn modify(
        &self,
        queue: &Arc<Queue>,
        change: impl Fn(&mut QueueDefinition, &QueueSettings),
    ) -> Result<Arc<Queue>> {
        for _ in 0..ATTEMPTS_MAX {
            let current = self.core().refreshed(queue);
            let mut wanted = current.definition.clone();
            change(&mut wanted, &current.settings);
            if wanted == current.definition
                || self
                    .core()
                    .update_queue(self.client(), &current, wanted.settings, wanted.attributes)
                    .await?
            {
                return Ok(self.core().refreshed(queue));
            }
        }
        Err(ApiError::new(
            StatusCode::SERVICE_UNAVAILABLE,
            "Other clients keep changing the entity.",
        ))
    }

    async fn prepare_forward_target(&self, properties: &Properties) -> Result<()> {
        if let Some(name) = &properties.forward_to {
            let target = self.core().queue(self.client(), name).await?;
            self.modify(&target, |queue, _| detect_repeated_forwards(queue))
                .await?;
        }
        Ok(())
    }

    /// Fails if another entity has the name that the dead-letter queue of `queue` needs.
    async fn check_dead_letter_name(&self, queue: &str) -> Result<()> {
        match self
            .core()
            .queue(self.client(), &dead_letter_queue(queue))
            .await
        {
            Ok(other) if !can_hold_dead_letters(&other) => Err(ApiError::invalid(format!(
                "The entity '{}' has the name that this entity's dead-letter queue needs.",
                other.definition.name
            ))),
            Ok(_) | Err(Error::NotFound { .. }) => Ok(()),
            Err(error) => Err(error.into()),
        }
    }

    /// Returns whether the dead-letter queue is new.
    async fn declare_dead_letter_queue(&self, queue: &str) -> Result<bool> {
        Ok(self
            .core()
            .declare_queue(self.client(), dead_letter_definition(queue))
            .await?
            .is_new)
    }

    /// Checks all queues of a new entity, so that a refusal leaves none of them behind.
    async fn check_creation(&self, queue: &QueueDefinition) -> Result<()> {
        let (core, client) = (self.core(), self.client());
        core.check_declaration(client, queue.clone()).await?;
        if queue.role != Role::ServiceBusTopic {
            self.check_dead_letter_name(&queue.name).await?;
            core.check_declaration(client, dead_letter_definition(&queue.name))
                .await?;
        }
        Ok(())
    }

    pub(super) async fn create(
        &self,
        kind: EntityKind,
        name: &str,
        description: &Element,
    ) -> Result<Stored> {
        check_name(name, name).map_err(ApiError::invalid)?;
        let similar = || {
            self.core()
                .queues_named(self.client(), &|other| other.eq_ignore_ascii_case(name))
        };
        if optional(self.find_entity(name).await)?.is_some() || !similar().is_empty() {
            return Err(ApiError::exists(name));
        }
        let properties = self
            .properties(kind, description, (name, &Properties::default()))
            .await?;
        let definition = new_queue(kind, ("", name), &properties);
        self.check_creation(&definition).await?;
        self.prepare_forward_target(&properties).await?;
        let has_new_part = match kind {
            EntityKind::Topic => declare_topic_exchange(self.core(), self.client(), name)
                .await
                .map(|()| false)?,
            _ => self.declare_dead_letter_queue(name).await?,
        };
        let declared = self.core().declare_queue(self.client(), definition).await;
        if has_new_part && matches!(declared, Err(Error::Invalid(_) | Error::Forbidden { .. })) {
            let unused = DeleteConditions {
                if_unused: true,
                if_empty: true,
            };
            // The client needs the reason for the refusal, and not that for a failed removal.
            let _ = self
                .core()
                .delete_queue(self.client(), &dead_letter_queue(name), unused)
                .await;
        }
        let declared = declared?;
        match declared.is_new {
            true => Ok(Stored::queue_or_topic(declared.entry)),
            false => Err(ApiError::exists(name)),
        }
    }

    pub(super) async fn create_subscription(
        &self,
        topic: &str,
        name: &str,
        description: &Element,
    ) -> Result<Stored> {
        const KIND: EntityKind = EntityKind::Subscription;
        let topic = self.find_topic(topic).await?;
        let topic = topic.queue_name();
        check_name(name, &subscription_queue(topic, name)).map_err(ApiError::invalid)?;
        if let Some(existing) = optional(self.find_subscription(topic, name).await)? {
            return Err(ApiError::exists(&existing.path()));
        }
        let interrupted = optional(self.find_any_subscription(topic, name).await)?;
        let queue = interrupted.map_or(subscription_queue(topic, name), |found| {
            found.queue_name().to_owned()
        });
        let properties = self
            .properties(KIND, description, (&queue, &Properties::default()))
            .await?;
        let (key, rule) = match description.child("DefaultRuleDescription") {
            Some(rule) => (
                rule.text_of("Name").unwrap_or(DEFAULT_RULE),
                rules::read(rule)?,
            ),
            None => (DEFAULT_RULE, Rule::default()),
        };
        rules::check_name(key)?;
        let binding = rule.binding((topic, &queue), key)?;
        let mut definition = new_queue(KIND, (topic, &queue), &properties);
        detect_repeated_forwards(&mut definition);
        self.check_creation(&definition).await?;
        self.prepare_forward_target(&properties).await?;
        let declared = self.core().declare_queue(self.client(), definition).await?;
        if declared.entry.definition.role != Role::ServiceBusSubscription {
            return Err(ApiError::exists(&queue));
        }
        if of_subscription(&self.caller, topic, &queue).is_empty() {
            self.core().bind(self.client(), binding).await?;
        }
        self.declare_dead_letter_queue(&queue).await?;
        Ok(Stored::subscription(topic, declared.entry))
    }

    /// Updates an entity. The description replaces all properties, so those that it omits return to
    /// their defaults.
    pub(super) async fn update(&self, entity: Stored, description: &Element) -> Result<Stored> {
        let (kind, name) = (entity.kind, entity.queue_name());
        let earlier = Properties::of(&entity.queue.definition, &entity.queue.settings);
        let mut properties = self.properties(kind, description, (name, &earlier)).await?;
        if kind == EntityKind::Subscription {
            // Duplicate detection is kept, because only an import can enable it for a subscription,
            // and the description of a subscription lacks the property.
            properties.detects_duplicates = earlier.detects_duplicates;
        }
        if let Some(fixed) = FIXED
            .iter()
            .find(|name| earlier.get(name) != properties.get(name))
        {
            return Err(ApiError::invalid(format!(
                "The property {fixed} of an existing entity cannot be changed."
            )));
        }
        if properties.forward_to != earlier.forward_to {
            self.prepare_forward_target(&properties).await?;
        }
        let mut updated = entity.queue.definition.clone();
        properties.update(kind, &mut updated, &entity.queue.settings);
        if sends_dead_letters_to(&updated, &dead_letter_queue(name))
            && self
                .core()
                .may_alter(&self.client().user, &entity.queue.resource)
        {
            self.declare_dead_letter_queue(name).await?;
        }
        let change = |queue: &mut QueueDefinition, effective: &QueueSettings| {
            properties.update(kind, queue, effective);
            // A forwarder resumes that was paused by a restore, or because its owner was removed.
            if let Some(forwarding) = queue
                .settings
                .forwarding
                .as_mut()
                .filter(|it| it.handler == HANDLER)
            {
                forwarding.pause = None;
            }
            set_attribute(queue, UPDATED_AT, Some(Value::Timestamp(now_ms())));
        };
        let queue = self.modify(&entity.queue, change).await?;
        Ok(Stored { queue, ..entity })
    }

    /// Deletes a topic with its subscriptions, and any other entity with its dead-letter queue.
    pub(super) async fn delete(&self, entity: &Stored) -> Result<()> {
        if entity.kind != EntityKind::Topic {
            return self.delete_with_dead_letters(entity.queue_name()).await;
        }
        // All permissions are checked first, so that a client that may not delete every
        // subscription does not break the topic for the others.
        let (core, client, name) = (self.core(), self.client(), entity.queue_name());
        let mut subscriptions =
            core.children(&client.namespace, &Parent::Exchange(name.to_owned()));
        subscriptions.retain(|queue| queue.definition.role == Role::ServiceBusSubscription);
        if !subscriptions
            .iter()
            .chain([&entity.queue])
            .all(|queue| core.may_delete(&client.user, queue))
        {
            return Err(ApiError::unauthorized(&format!(
                "configure access to '{name}' or to one of its subscriptions is refused"
            )));
        }
        for subscription in &subscriptions {
            self.delete_with_dead_letters(&subscription.definition.name)
                .await?;
        }
        // An exchange that another application had declared before the topic stays.
        match core.exchange(client, name).await {
            Ok(exchange) if exchange.is_for_rules() => {
                core.delete_exchange(client, name, false).await?
            }
            Ok(_) | Err(Error::NotFound { .. }) => {}
            Err(error) => return Err(error.into()),
        }
        self.delete_queue(name).await
    }

    /// Deletes a queue, and the dead-letter queue that was created for it.
    async fn delete_with_dead_letters(&self, name: &str) -> Result<()> {
        let (core, client) = (self.core(), self.client());
        let (part, parent) = (
            dead_letter_queue(name),
            Some(Parent::Queue(name.to_owned())),
        );
        let find = |name| core.find_queue(&client.namespace, name);
        let is_own = find(name)
            .is_some_and(|queue| sends_dead_letters_to(&queue.definition, &part))
            && find(&part).is_some_and(|queue| {
                queue.definition.parent == parent && core.may_delete(&client.user, &queue)
            });
        self.delete_queue(name).await?;
        match is_own {
            true => self.delete_queue(&part).await,
            false => Ok(()),
        }
    }

    async fn delete_queue(&self, name: &str) -> Result<()> {
        self.core()
            .delete_queue(self.client(), name, DeleteConditions::default())
            .await?;
        Ok(())
    }
}

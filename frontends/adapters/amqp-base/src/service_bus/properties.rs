//! Translates the properties of a queue, a topic or a subscription to the settings of a queue and
//! back.

use super::duration::{UNLIMITED, UNLIMITED_MS, format_ms, parse_ms};
use super::{HANDLER, dead_letter_queue};
use std::collections::BTreeMap;
use tidelog_messaging::Value;
use tidelog_messaging::catalog::{
    FALLBACK_TARGET, Forwarding, PARKING_QUEUE, Parent, QueueDefinition, QueueSettings, Role,
    SERVICE_BUS_SESSIONS,
};

/// The attribute that marks a queue whose duplicate detection serves only the forwarders that write
/// to it. Without that detection, a failure of their broker would repeat messages.
pub const DETECTS_REPEATED_FORWARDS: &str = "service-bus.detects-repeated-forwards";
/// The attribute with a queue's lock duration, in milliseconds.
pub const LOCK_DURATION: &str = "service-bus.lock-ms";
/// The attribute with a queue's time to live, in milliseconds. It counts from a message's scheduled
/// time.
pub const TIME_TO_LIVE: &str = tidelog_messaging::catalog::SERVICE_BUS_TTL;
/// The attribute with the time of an entity's creation, in milliseconds since the Unix epoch. Only
/// the administration API sets it.
pub const CREATED_AT: &str = "service-bus.created-ms";
/// The attribute with the time of an entity's last update, which is set like [`CREATED_AT`].
pub const UPDATED_AT: &str = "service-bus.updated-ms";
/// The attribute with the properties that no setting of the queue stands for.
const OTHERS: &str = "service-bus.properties";

pub const DEFAULT_LOCK_MS: u64 = 60_000;
const LOCK_MAX_MS: u64 = 300_000;
const DEFAULT_DELIVERIES: u32 = 10;
/// The `MaxDeliveryCount` that a queue without a delivery limit reports.
const UNLIMITED_DELIVERIES: u32 = i32::MAX as u32;
const DEFAULT_DEDUP_WINDOW_MS: u64 = 600_000;
const USER_METADATA_CHARS_MAX: usize = 1024;
const FORWARDED_AT_ONCE: u32 = 512;

const DEDUP_WINDOW: &str = "DuplicateDetectionHistoryTimeWindow";
const STATUS: &str = "Status";
const STATUSES: [&str; 4] = ["Active", "Disabled", "SendDisabled", "ReceiveDisabled"];
/// The properties that are only stored and returned, with their defaults.
pub const WITHOUT_EFFECT: [(&str, &str); 8] = [
    ("AutoDeleteOnIdle", UNLIMITED),
    ("DeadLetteringOnFilterEvaluationExceptions", "true"),
    ("EnableBatchedOperations", "true"),
    ("EnableExpress", "false"),
    ("EnablePartitioning", "false"),
    ("MaxMessageSizeInKilobytes", "1024"),
    ("MaxSizeInMegabytes", "1024"),
    ("SupportOrdering", "true"),
];

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum EntityKind {
    Queue,
    Topic,
    Subscription,
}

impl EntityKind {
    /// Returns the names of the properties of such an entity, in the order that Service Bus uses.
    pub fn property_names(self) -> &'static [&'static str] {
        match self {
            EntityKind::Queue => &[
                "LockDuration",
                "MaxSizeInMegabytes",
                "RequiresDuplicateDetection",
                "RequiresSession",
                "DefaultMessageTimeToLive",
                "DeadLetteringOnMessageExpiration",
                DEDUP_WINDOW,
                "MaxDeliveryCount",
                "EnableBatchedOperations",
                STATUS,
                "ForwardTo",
                "UserMetadata",
                "AutoDeleteOnIdle",
                "EnablePartitioning",
                "ForwardDeadLetteredMessagesTo",
                "EnableExpress",
                "MaxMessageSizeInKilobytes",
            ],
            EntityKind::Topic => &[
                "DefaultMessageTimeToLive",
                "MaxSizeInMegabytes",
                "RequiresDuplicateDetection",
                DEDUP_WINDOW,
                "EnableBatchedOperations",
                STATUS,
                "UserMetadata",
                "SupportOrdering",
                "AutoDeleteOnIdle",
                "EnablePartitioning",
                "EnableExpress",
                "MaxMessageSizeInKilobytes",
            ],
            EntityKind::Subscription => &[
                "LockDuration",
                "RequiresSession",
                "DefaultMessageTimeToLive",
                "DeadLetteringOnMessageExpiration",
                "DeadLetteringOnFilterEvaluationExceptions",
                "MaxDeliveryCount",
                "EnableBatchedOperations",
                STATUS,
                "ForwardTo",
                "UserMetadata",
                "ForwardDeadLetteredMessagesTo",
                "AutoDeleteOnIdle",
            ],
        }
    }
}

/// The properties of an entity. The default values are those of Service Bus.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Properties {
    lock_ms: Option<u64>,
    pub ttl_ms: Option<u64>,
    pub requires_session: bool,
    pub detects_duplicates: bool,
    dead_letters_expired: bool,
    deliveries_max: Option<u32>,
    /// The queue or topic to which the entity forwards its messages.
    pub forward_to: Option<String>,
    /// The queue or topic to which the entity forwards its dead letters.
    pub forward_dead_letters_to: Option<String>,
    /// The remaining properties that differ from their defaults, in their shortest form.
    others: BTreeMap<String, String>,
}

fn default_of(name: &str) -> Option<&'static str> {
    let mut all = WITHOUT_EFFECT
        .iter()
        .chain(&[(STATUS, "Active"), (DEDUP_WINDOW, "PT10M")]);
    all.find(|(known, _)| *known == name)
        .map(|(_, default)| *default)
}

fn flag(text: &str) -> Option<bool> {
    text.trim().to_ascii_lowercase().parse().ok()
}

/// Returns the status of an entity, such as `Active` or `SendDisabled`.
pub fn status_of(queue: &QueueDefinition) -> &str {
    let status = match queue.attribute(OTHERS) {
        Some(Value::Table(others)) => crate::arguments::find(others, STATUS),
        _ => None,
    };
    status.and_then(Value::as_str).unwrap_or("Active")
}

/// Replaces or removes an attribute. A replaced attribute keeps its position, so that an unchanged
/// entity writes nothing to the catalog.
pub fn set_attribute(queue: &mut QueueDefinition, name: &str, value: Option<Value>) {
    let all = &mut queue.attributes;
    match (all.iter().position(|(other, _)| other == name), value) {
        (Some(at), Some(value)) => all[at].1 = value,
        (Some(at), None) => drop(all.remove(at)),
        (None, value) => all.extend(value.map(|value| (name.to_owned(), value))),
    }
}

/// Lets the target of a forwarder detect the copies that a change of the forwarder's leader
/// repeats.
pub fn detect_repeated_forwards(target: &mut QueueDefinition) {
    if target.settings.dedup_window_ms.is_none() {
        target.settings.dedup_window_ms = Some(DEFAULT_DEDUP_WINDOW_MS);
        set_attribute(target, DETECTS_REPEATED_FORWARDS, Some(Value::Bool(true)));
    }
}

/// Sends the dead letters of another protocol's queue to its [`dead_letter_queue`], for as long as
/// no policy sets a target.
pub fn set_fallback_target(queue: &mut QueueDefinition) {
    let name = dead_letter_queue(&queue.name);
    set_attribute(queue, FALLBACK_TARGET, Some(Value::text(&name)));
    queue.settings.dead_letter_exchange = Some(String::new());
    queue.settings.dead_letter_routing_key = Some(name);
    // The queue keeps discarding expired messages, as it has done so far and as Service Bus does by
    // default.
    queue.settings.discards_expired = true;
}

impl Properties {
    /// Sets one of [`EntityKind::property_names`] from its text.
    ///
    /// # Errors
    ///
    /// Fails for an invalid text. The error names the property, the text and what is expected
    /// instead.
    pub fn set(&mut self, name: &str, text: &str) -> Result<(), String> {
        let invalid = |expected: &str| {
            format!("{name} has the invalid value '{text:.100}'; it must be {expected}")
        };
        let flag = || flag(text).ok_or_else(|| invalid("true or false"));
        let duration =
            || parse_ms(text.trim()).ok_or_else(|| invalid("a positive duration such as PT1M"));
        let count = || {
            let count = text.trim().parse().ok().filter(|count| *count > 0);
            count.ok_or_else(|| invalid("a positive whole number"))
        };
        let target = Some(text.to_owned()).filter(|text| !text.is_empty());
        match name {
            "LockDuration" if duration()? > LOCK_MAX_MS => return Err(invalid("at most PT5M")),
            "LockDuration" => self.lock_ms = Some(duration()?),
            "DefaultMessageTimeToLive" => {
                self.ttl_ms = Some(duration()?).filter(|ms| *ms < UNLIMITED_MS)
            }
            "RequiresSession" => self.requires_session = flag()?,
            "RequiresDuplicateDetection" => self.detects_duplicates = flag()?,
            "DeadLetteringOnMessageExpiration" => self.dead_letters_expired = flag()?,
            "MaxDeliveryCount" => self.deliveries_max = Some(count()?),
            "ForwardTo" => self.forward_to = target,
            "ForwardDeadLetteredMessagesTo" => self.forward_dead_letters_to = target,
            DEDUP_WINDOW | "AutoDeleteOnIdle" => self.set_other(name, format_ms(duration()?)),
            // Java's SDK sends 0 for a size that the application has not set.
            "MaxSizeInMegabytes" | "MaxMessageSizeInKilobytes" if text.trim() == "0" => {}
            "MaxSizeInMegabytes" | "MaxMessageSizeInKilobytes" => {
                self.set_other(name, count()?.to_string())
            }
            "UserMetadata" if text.chars().count() > USER_METADATA_CHARS_MAX => {
                return Err(invalid(&format!(
                    "at most {USER_METADATA_CHARS_MAX} characters long"
                )));
            }
            "UserMetadata" => self.set_other(name, text.to_owned()),
            STATUS => {
                let status = STATUSES
                    .iter()
                    .find(|known| known.eq_ignore_ascii_case(text.trim()));
                let status =
                    status.ok_or_else(|| invalid(&format!("one of {}", STATUSES.join(", "))))?;
                self.set_other(name, (*status).to_owned());
            }
            _ => self.set_other(name, flag()?.to_string()),
        }
        Ok(())
    }

    fn set_other(&mut self, name: &str, text: String) {
        match text == default_of(name).unwrap_or_default() {
            true => self.others.remove(name),
            false => self.others.insert(name.to_owned(), text),
        };
    }

    /// Returns the text of one of [`EntityKind::property_names`], or `None` if the property is not
    /// set and has no default.
    pub fn get(&self, name: &str) -> Option<String> {
        Some(match name {
            "LockDuration" => format_ms(self.lock_ms.unwrap_or(DEFAULT_LOCK_MS)),
            "DefaultMessageTimeToLive" => format_ms(self.ttl_ms.unwrap_or(UNLIMITED_MS)),
            "RequiresSession" => self.requires_session.to_string(),
            "RequiresDuplicateDetection" => self.detects_duplicates.to_string(),
            "DeadLetteringOnMessageExpiration" => self.dead_letters_expired.to_string(),
            "MaxDeliveryCount" => self
                .deliveries_max
                .unwrap_or(DEFAULT_DELIVERIES)
                .to_string(),
            "ForwardTo" => self.forward_to.clone()?,
            "ForwardDeadLetteredMessagesTo" => self.forward_dead_letters_to.clone()?,
            _ => self
                .others
                .get(name)
                .map(String::as_str)
                .or(default_of(name))?
                .to_owned(),
        })
    }

    /// Returns the properties of any queue, even of one that another protocol has created.
    /// `settings` are its effective ones.
    pub fn of(queue: &QueueDefinition, settings: &QueueSettings) -> Properties {
        let ms = |name| queue.attribute(name)?.as_integer()?.try_into().ok();
        let forwarding = settings
            .forwarding
            .as_ref()
            .filter(|f| f.handler == HANDLER);
        let window_ms = (settings.dedup_window_ms)
            .filter(|_| queue.attribute(DETECTS_REPEATED_FORWARDS).is_none());
        let dead_letter_target = (settings.dead_letter_routing_key.clone()).filter(|_| {
            settings.dead_letter_exchange.as_deref() == Some("")
                && settings.dead_letter_topic.is_none()
        });
        let deliveries = settings
            .delivery_limit
            .map(|failures| u32::from(failures) + 1);
        let mut properties = Properties {
            lock_ms: ms(LOCK_DURATION),
            ttl_ms: ms(TIME_TO_LIVE)
                .into_iter()
                .chain(settings.message_ttl_ms)
                .min(),
            requires_session: settings.is_ordered && settings.forwarding.is_none(),
            detects_duplicates: window_ms.is_some(),
            dead_letters_expired: settings.dead_letter_exchange.is_some()
                && !settings.discards_expired,
            deliveries_max: Some(deliveries.unwrap_or(UNLIMITED_DELIVERIES)),
            forward_to: forwarding
                .map(|f| f.parameters.clone())
                .filter(|name| !name.is_empty()),
            forward_dead_letters_to: dead_letter_target
                .filter(|name| *name != dead_letter_queue(&queue.name)),
            others: BTreeMap::new(),
        };
        if let Some(Value::Table(others)) = queue.attribute(OTHERS) {
            let texts = others
                .iter()
                .filter_map(|(name, value)| Some((name.clone(), value.as_str()?.to_owned())));
            properties.others.extend(texts);
        }
        if let Some(ms) = window_ms {
            properties.set_other(DEDUP_WINDOW, format_ms(ms));
        }
        properties
    }

    /// Returns the definition of a new entity's queue. Unless the entity is a topic, it also needs
    /// its [`dead_letter_queue`]. `topic` matters only for a subscription.
    pub fn definition(&self, kind: EntityKind, name: &str, topic: &str) -> QueueDefinition {
        let mut queue = QueueDefinition {
            role: match kind {
                EntityKind::Queue => Role::ServiceBusQueue,
                EntityKind::Topic => Role::ServiceBusTopic,
                EntityKind::Subscription => Role::ServiceBusSubscription,
            },
            parent: (kind == EntityKind::Subscription).then(|| Parent::Exchange(topic.to_owned())),
            name: name.to_owned(),
            ..QueueDefinition::default()
        };
        self.store(kind, &mut queue, None);
        queue
    }

    /// Applies the properties to an existing queue. Only the settings of the properties that differ
    /// from its `effective` settings are changed, so that the queue keeps what other protocols have
    /// declared and what policies set.
    pub fn update(&self, kind: EntityKind, queue: &mut QueueDefinition, effective: &QueueSettings) {
        let earlier = Properties::of(queue, effective);
        let needs_target = self.dead_letters_expired
            || self.get("MaxDeliveryCount") != earlier.get("MaxDeliveryCount")
            || self.forward_to != earlier.forward_to
            || self.forward_dead_letters_to.is_some();
        if kind != EntityKind::Topic && needs_target && effective.dead_letter_exchange.is_none() {
            set_fallback_target(queue);
        }
        self.store(kind, queue, Some(&earlier));
    }

    fn store(&self, kind: EntityKind, queue: &mut QueueDefinition, earlier: Option<&Properties>) {
        let differs = |name| earlier.is_none_or(|earlier| earlier.get(name) != self.get(name));
        if differs("LockDuration") {
            set_attribute(queue, LOCK_DURATION, self.lock_ms.map(Value::U64));
        }
        if differs("DefaultMessageTimeToLive") {
            set_attribute(queue, TIME_TO_LIVE, self.ttl_ms.map(Value::U64));
            queue.settings.message_ttl_ms = None;
        }
        if kind != EntityKind::Topic && differs("ForwardDeadLetteredMessagesTo") {
            set_attribute(queue, FALLBACK_TARGET, None);
            queue.settings.discards_expired = !self.dead_letters_expired;
            let (own, other) = (
                dead_letter_queue(&queue.name),
                self.forward_dead_letters_to.clone(),
            );
            set_attribute(
                queue,
                PARKING_QUEUE,
                other.as_ref().map(|_| Value::text(&own)),
            );
            queue.settings.dead_letter_exchange = Some(String::new());
            queue.settings.dead_letter_routing_key = other.or(Some(own));
            queue.settings.dead_letter_topic = None;
        }
        if differs("DeadLetteringOnMessageExpiration") {
            queue.settings.discards_expired = !self.dead_letters_expired;
        }
        if kind != EntityKind::Topic && differs("MaxDeliveryCount") {
            let failures = self.deliveries_max.unwrap_or(DEFAULT_DELIVERIES) - 1;
            queue.settings.delivery_limit = failures.try_into().ok();
        }
        if earlier.is_none() || (kind != EntityKind::Topic && differs("ForwardTo")) {
            self.store_forwarding(kind, queue);
        }
        let mut others = self.others.clone();
        if self.detects_duplicates {
            let window = others.remove(DEDUP_WINDOW);
            let window_ms = window.as_deref().and_then(parse_ms);
            queue.settings.dedup_window_ms = window_ms.or(Some(DEFAULT_DEDUP_WINDOW_MS));
        }
        let others = Vec::from_iter(
            others
                .into_iter()
                .map(|(name, text)| (name, Value::text(text))),
        );
        set_attribute(
            queue,
            OTHERS,
            (!others.is_empty()).then_some(Value::Table(others)),
        );
    }

    /// Stores the forwarding and the sessions of an entity. A forwarder keeps the order of each
    /// session, so a queue with a forwarder is an ordered one.
    fn store_forwarding(&self, kind: EntityKind, queue: &mut QueueDefinition) {
        let target = match kind {
            EntityKind::Topic => Some(String::new()),
            _ => self.forward_to.clone(),
        };
        let has_sessions = self.requires_session && target.is_none();
        set_attribute(
            queue,
            SERVICE_BUS_SESSIONS,
            has_sessions.then_some(Value::Bool(true)),
        );
        queue.settings.is_ordered = has_sessions || target.is_some();
        queue.settings.forwarding = target.map(|parameters| {
            Box::new(Forwarding {
                handler: HANDLER.to_owned(),
                parameters,
                parallelism: FORWARDED_AT_ONCE,
                ..Forwarding::default()
            })
        });
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;
    use proptest::sample::subsequence;

    const SAMPLES: [(&str, &str); 12] = [
        ("LockDuration", "PT5S"),
        ("DefaultMessageTimeToLive", "P1D"),
        ("DeadLetteringOnMessageExpiration", "true"),
        (DEDUP_WINDOW, "PT20S"),
        ("MaxDeliveryCount", "3"),
        ("ForwardTo", "next"),
        ("ForwardDeadLetteredMessagesTo", "failed"),
        (STATUS, "SendDisabled"),
        ("UserMetadata", " <a> "),
        ("AutoDeleteOnIdle", "PT1H"),
        ("MaxSizeInMegabytes", "2048"),
        ("EnablePartitioning", "true"),
    ];

    fn with(values: &[(&str, &str)], detects_duplicates: bool) -> Properties {
        let mut properties = Properties {
            detects_duplicates,
            ..Properties::default()
        };
        for (name, text) in values {
            properties.set(name, text).expect("valid");
        }
        properties
    }

    fn texts(properties: &Properties) -> Vec<Option<String>> {
        let names = EntityKind::Queue.property_names().iter();
        names.map(|name| properties.get(name)).collect()
    }

    proptest! {
        #[test]
        fn a_queue_has_the_properties_of_its_last_update(
            first in subsequence(&SAMPLES[..], 0..=12),
            second in subsequence(&SAMPLES[..], 0..=12),
            detects_duplicates: bool,
        ) {
            let (created, updated) = (with(&first, detects_duplicates), with(&second, detects_duplicates));
            let mut queue = created.definition(EntityKind::Queue, "jobs", "");
            detect_repeated_forwards(&mut queue);
            prop_assert_eq!(texts(&Properties::of(&queue, &queue.settings)), texts(&created));
            let effective = queue.settings.clone();
            updated.update(EntityKind::Queue, &mut queue, &effective);
            prop_assert_eq!(texts(&Properties::of(&queue, &queue.settings)), texts(&updated));
            prop_assert!(queue.settings.dedup_window_ms.is_some());
            for (name, text) in second {
                prop_assert_eq!(updated.get(name), Some(text.to_owned()));
            }
        }
    }

    #[test]
    fn an_update_keeps_what_another_protocol_has_declared() {
        let mut queue = QueueDefinition::default();
        queue.settings.max_priority = Some(5);
        queue.settings.message_ttl_ms = Some(1000);
        queue.settings.dead_letter_exchange = Some("failed".to_owned());
        let (declared, mut properties) = (
            queue.settings.clone(),
            Properties::of(&queue, &queue.settings),
        );
        properties.set(STATUS, "disabled").expect("valid");
        properties.update(EntityKind::Queue, &mut queue, &declared);
        assert_eq!(
            (&queue.settings, status_of(&queue)),
            (&declared, "Disabled")
        );
    }

    #[test]
    fn an_invalid_value_names_its_property() {
        for (name, text) in [
            ("LockDuration", "PT6M"),
            ("MaxDeliveryCount", "0"),
            ("RequiresSession", "yes"),
            (STATUS, "Deleting"),
            ("UserMetadata", &"a".repeat(1025)),
        ] {
            let error = Properties::default().set(name, text).expect_err(name);
            assert!(error.starts_with(name) && error.len() < 250, "{error}");
        }
    }
}

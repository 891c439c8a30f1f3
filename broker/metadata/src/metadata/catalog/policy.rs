//! Policies, and the settings that result from them.

use super::queue_types;
use std::sync::Arc;
use tidelog_messaging::catalog::{
    Exchange, Overflow, Policy, Queue, QueueKind, QueueSettings, Storage,
};
use tidelog_messaging::pcre::{self, Regex};
use tidelog_messaging::persistent::PersistentMap;

const PATTERN_BYTES_MAX: usize = 1024;

/// A policy with its compiled pattern.
#[derive(Debug)]
pub struct CompiledPolicy {
    policy: Policy,
    pattern: Regex,
}

impl PartialEq for CompiledPolicy {
    fn eq(&self, other: &CompiledPolicy) -> bool {
        self.policy == other.policy
    }
}

fn compile(pattern: &str) -> Result<Regex, String> {
    if pattern.len() > PATTERN_BYTES_MAX {
        return Err(format!(
            "a policy's pattern may have at most {PATTERN_BYTES_MAX} bytes, in which \\w, \\d and \\s count as the lists of their characters"
        ));
    }
    let built = pcre::compile_translated(pattern);
    built.map_err(|error| format!("the policy's pattern is invalid: {error}"))
}

/// Checks the pattern of a policy.
///
/// # Errors
/// Returns the reason why a policy cannot have this pattern.
pub fn check_pattern(pattern: &str) -> Result<(), String> {
    compile(pattern).map(drop)
}

impl CompiledPolicy {
    pub fn new(policy: Policy) -> Result<CompiledPolicy, String> {
        let pattern = compile(&policy.pattern)?;
        Ok(CompiledPolicy { policy, pattern })
    }

    pub fn matches(&self, name: &str) -> bool {
        pcre::matches(&self.pattern, name)
    }
}

type ByName = PersistentMap<Arc<str>, Arc<CompiledPolicy>>;

/// The policies of a namespace.
#[derive(Debug, Clone, Default, PartialEq)]
pub struct Policies {
    ordinary: ByName,
    operator: ByName,
}

impl Policies {
    pub fn iter(&self) -> impl Iterator<Item = &Policy> {
        let all = self.ordinary.values().chain(self.operator.values());
        all.map(|compiled| &compiled.policy)
    }

    pub fn of_kind(&self, is_operator: bool) -> &ByName {
        if is_operator {
            &self.operator
        } else {
            &self.ordinary
        }
    }

    pub fn of_kind_mut(&mut self, is_operator: bool) -> &mut ByName {
        if is_operator {
            &mut self.operator
        } else {
            &mut self.ordinary
        }
    }

    /// Returns the matching policy of the highest priority. Among policies of equal priority, the
    /// last by name wins.
    fn best(
        &self,
        is_operator: bool,
        name: &str,
        applies: impl Fn(&Policy) -> bool,
    ) -> Option<&Policy> {
        let all = self.of_kind(is_operator).values();
        let matching = all.filter(|compiled| applies(&compiled.policy) && compiled.matches(name));
        let matching = matching.map(|compiled| &compiled.policy);
        matching.max_by_key(|policy| policy.priority)
    }

    pub fn alternate_of(&self, exchange: &Exchange) -> Option<Arc<str>> {
        let alternate = exchange.alternate.as_deref().or_else(|| {
            let policy = self.best(false, &exchange.name, |policy| {
                policy.applies_to_exchanges && !(policy.checks_roles() && exchange.is_for_rules())
            })?;
            policy.alternate_exchange.as_deref()
        });
        alternate.map(Arc::from)
    }

    /// Returns the queue's policy or operator policy. RabbitMQ's types of queues differ only if
    /// `has_queue_types` is set.
    pub fn of_queue(
        &self,
        queue: &Queue,
        is_operator: bool,
        has_queue_types: bool,
    ) -> Option<&Policy> {
        let definition = &queue.definition;
        self.best(is_operator, &definition.name, |policy| {
            let covers_kind = match definition.kind {
                QueueKind::Queue => policy.applies_to_queues,
                // A policy must not trim the topic of a Kafka application or of another protocol.
                QueueKind::Stream { .. } => {
                    policy.applies_to_streams
                        && definition.is_amqp()
                        && queue.storage == Storage::Own
                }
                QueueKind::Forwarder { .. } | QueueKind::Retired => false,
            };
            covers_kind
                && policy.covers_role(definition.role)
                && (!has_queue_types || queue_types::is_applicable(policy, definition))
        })
    }

    /// Sets the queue's policy and effective settings.
    pub fn apply_to(&self, queue: &mut Queue, has_queue_types: bool) {
        let mut policies =
            [false, true].map(|is_operator| self.of_queue(queue, is_operator, has_queue_types));
        queue.policy = policies[0].map(|policy| policy.name.clone());
        let definition = &queue.definition;
        if definition.kind != QueueKind::Queue {
            // No policy applies here, because the limits of a stream are settings of its topic.
            policies = [None, None];
        }
        let mut own = definition.settings.clone();
        let [ordinary, operator] = policies.map(|policy| policy.map(|it| it.settings.clone()));
        // The operator's `overflow` wins, and so does the smaller of two limits.
        let mut offered = combined(operator.unwrap_or_default(), ordinary.unwrap_or_default());
        if offered.dead_letter_exchange.is_some() && definition.has_fallback_target() {
            (own.dead_letter_exchange, own.dead_letter_routing_key) = (None, None);
            own.discards_expired = false;
        }
        own.retains_dead_letters = queue_types::is_at_least_once(definition, policies[0]);
        own.has_two_priorities = false;
        if has_queue_types {
            queue_types::adjust((definition, &mut own), (policies, &mut offered));
        }
        if queue.storage.is_shared() {
            // Kafka producers write to the topic, so the queue cannot refuse messages. It must not
            // drop messages instead.
            offered.dedup_window_ms = None;
            if offered.overflow.is_some_and(|o| o != Overflow::DropOldest) {
                offered.overflow = None;
                (offered.max_length, offered.max_length_bytes) = (None, None);
            }
        }
        if definition.partitions > 1 {
            (offered.max_length, offered.max_length_bytes) = (None, None);
            (offered.max_priority, offered.single_active_consumer) = (None, false);
        }
        queue.settings = combined(own, offered);
    }
}

/// Returns the first of these settings that only the leader of a queue's single partition can
/// enforce.
pub fn needs_one_partition(settings: &QueueSettings) -> Option<&'static str> {
    if settings.max_length.or(settings.max_length_bytes).is_some() {
        Some("a length limit")
    } else if settings.max_priority.is_some() {
        Some("priorities")
    } else {
        let is_single = settings.single_active_consumer;
        is_single.then_some("a single active consumer")
    }
}

/// Checks that the queue's storage allows its declared settings.
pub fn check_settings(queue: &Queue) -> Result<(), String> {
    let (name, settings) = (&queue.definition.name, &queue.definition.settings);
    let partitions = queue.definition.partitions;
    if let Some(feature) = needs_one_partition(settings).filter(|_| partitions > 1) {
        return Err(format!(
            "queue '{name}' cannot have {feature}, because it has {partitions} partitions"
        ));
    }
    let refuses = settings.overflow.is_some_and(|o| o != Overflow::DropOldest);
    if queue.storage.is_shared() && (refuses || settings.dedup_window_ms.is_some()) {
        return Err(format!(
            "queue '{name}' is on an existing topic, so it can neither refuse messages nor detect \
             duplicates"
        ));
    }
    Ok(())
}

/// Combines the declared settings with those of a policy. A declared setting overrides the
/// policy's, except that the smaller of two limits applies.
fn combined(own: QueueSettings, policy: QueueSettings) -> QueueSettings {
    fn smaller<T: Ord>(own: Option<T>, policy: Option<T>) -> Option<T> {
        own.into_iter().chain(policy).min()
    }
    QueueSettings {
        message_ttl_ms: smaller(own.message_ttl_ms, policy.message_ttl_ms),
        idle_expiry_ms: smaller(own.idle_expiry_ms, policy.idle_expiry_ms),
        max_length: smaller(own.max_length, policy.max_length),
        max_length_bytes: smaller(own.max_length_bytes, policy.max_length_bytes),
        delivery_limit: smaller(own.delivery_limit, policy.delivery_limit),
        consumer_timeout_ms: smaller(own.consumer_timeout_ms, policy.consumer_timeout_ms),
        overflow: own.overflow.or(policy.overflow),
        dead_letter_exchange: own.dead_letter_exchange.or(policy.dead_letter_exchange),
        dead_letter_routing_key: own
            .dead_letter_routing_key
            .or(policy.dead_letter_routing_key),
        max_priority: own.max_priority.or(policy.max_priority),
        retry_delay_ms: own.retry_delay_ms.or(policy.retry_delay_ms),
        retry_delay_max_ms: own.retry_delay_max_ms.or(policy.retry_delay_max_ms),
        delay_ms: own.delay_ms.or(policy.delay_ms),
        dedup_window_ms: own.dedup_window_ms.or(policy.dedup_window_ms),
        retention_ms: own.retention_ms.or(policy.retention_ms),
        single_active_consumer: own.single_active_consumer || policy.single_active_consumer,
        is_ordered: own.is_ordered || policy.is_ordered,
        is_sequential: own.is_sequential,
        discards_expired: own.discards_expired,
        discards_dead_letters: own.discards_dead_letters,
        dead_letter_topic: own.dead_letter_topic,
        forwarding: own.forwarding,
        has_two_priorities: own.has_two_priorities,
        retains_dead_letters: own.retains_dead_letters,
        has_default_target: false,
    }
}

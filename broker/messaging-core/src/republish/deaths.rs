//! Records the history of a dead letter, and limits how far it travels.

use std::sync::Arc;
use tidelog_messaging::catalog::{DeadLetterTopic, Queue};
use tidelog_messaging::{Death, DeathReason, Message, Value};
use tidelog_storage::log::DeadReason;
use tidelog_values::date_time::rfc3339;

/// The property with a message's further routing keys.
const MORE_KEYS: &str = "CC";
/// The extension that holds the product of the numbers of targets, over all the times that a
/// message was dead-lettered automatically.
const COPIES: &str = "copies";
/// The limits on the travel of a dead letter. Beyond either limit, it goes only to the targets that
/// would not pass it on.
const COPIES_MAX: usize = 1000;
const AUTOMATIC_DEATHS_MAX: usize = 100;
/// The most times that queues may pass a message on, as in Service Bus.
const HOPS_MAX: u64 = 4;

pub fn add_properties(message: &mut Message, topic: &DeadLetterTopic, appended_ms: i64) {
    let mut added = topic.properties.clone();
    added.extend(rfc3339(appended_ms).map(|time| (topic.append_time_property.clone(), time)));
    message
        .properties
        .retain(|(name, _)| !added.contains_key(name));
    message.properties.extend(
        added
            .into_iter()
            .map(|(name, value)| (name, Value::text(value))),
    );
}

/// Limits the copies of a dead letter, because queues that dead-letter to each other would
/// otherwise multiply a message factorially. The first fan-out is never limited, and a client's
/// rejection starts the count again.
pub fn limit_copies(message: &mut Message, targets: &mut Vec<Arc<Queue>>) {
    let deaths = message.deaths.iter();
    let automatic = deaths
        .take_while(|death| death.reason != DeathReason::Rejected)
        .count();
    let recorded = message.extension(COPIES).filter(|_| automatic > 1);
    let recorded = recorded.and_then(|text| str::from_utf8(text).ok()?.parse::<usize>().ok());
    let earlier = recorded.unwrap_or(1).max(1);
    let copies = earlier.saturating_mul(targets.len());
    if automatic >= AUTOMATIC_DEATHS_MAX || (earlier > 1 && copies > COPIES_MAX.max(earlier)) {
        targets.retain(|target| target.settings.dead_letter_exchange.is_none());
    }
    message.extensions.retain(|(name, _)| name != COPIES);
    let passes_on = |target: &Arc<Queue>| target.settings.dead_letter_exchange.is_some();
    if automatic > 0 && copies > 1 && targets.iter().any(passes_on) {
        (message.extensions).push((COPIES.to_owned(), copies.to_string().into()));
    }
}

/// Returns the routing key, and those of the property `CC`. A Kafka record is routed by its key.
pub fn routing_keys(message: &Message) -> Vec<&str> {
    let key = message
        .key
        .as_deref()
        .and_then(|key| std::str::from_utf8(key).ok());
    let mut keys = vec![message.routing_key.as_deref().or(key).unwrap_or_default()];
    for (name, value) in &message.properties {
        if let (MORE_KEYS, Value::List(more)) = (name.as_str(), value) {
            keys.extend(more.iter().filter_map(Value::as_str));
        }
    }
    keys
}

/// Records a death in the message's history, and addresses it to the queue's dead-letter exchange.
pub fn add_death(message: &mut Message, queue: &Queue, reason: DeadReason, now_ms: i64) {
    let name = &queue.definition.name;
    let reason = match reason {
        DeadReason::Rejected => DeathReason::Rejected,
        DeadReason::Exhausted => DeathReason::DeliveryLimit,
        DeadReason::Expired => DeathReason::Expired,
        DeadReason::Overflow => DeathReason::Overflow,
    };
    message.routing_key.get_or_insert_with(|| name.clone());
    let earlier = message
        .deaths
        .iter()
        .position(|death| death.queue == *name && death.reason == reason);
    let mut death = match earlier {
        Some(at) => message.deaths.remove(at),
        None => Death {
            queue: name.clone(),
            reason,
            count: 0,
            time_ms: now_ms,
            exchange: message.exchange.clone().unwrap_or_default(),
            routing_keys: routing_keys(message)
                .into_iter()
                .map(str::to_owned)
                .collect(),
            original_ttl_ms: message.ttl_ms,
        },
    };
    death.count = death.count.saturating_add(1);
    message.deaths.insert(0, death);
    message.ttl_ms = None;
    let settings = &queue.settings;
    let (exchange, key) = match queue.default_dead_letter_queue() {
        Some(name) => (Some(String::new()), Some(name)),
        None => (
            settings.dead_letter_exchange.clone(),
            settings.dead_letter_routing_key.clone(),
        ),
    };
    message.exchange = exchange;
    if key.is_some() {
        message.routing_key = key;
        message.properties.retain(|(name, _)| name != MORE_KEYS);
    }
}

/// Returns whether the message was dead-lettered by `target` before, and no client has rejected it
/// since.
pub fn is_cycle(deaths: &[Death], target: &str) -> bool {
    let mut automatic = deaths
        .iter()
        .take_while(|death| death.reason != DeathReason::Rejected);
    automatic.any(|death| death.queue == target)
}

/// Returns whether queues have passed the message on so often that it must be parked.
pub fn has_too_many_hops(deaths: &[Death]) -> bool {
    let counts = deaths.iter().map(|death| death.count);
    counts.fold(0, u64::saturating_add) > HOPS_MAX
}

#[cfg(test)]
mod tests {
    use super::*;
    use tidelog_messaging::catalog::{QueueDefinition, QueueId, QueueSettings, Storage};

    fn queue(name: &str) -> Queue {
        Queue {
            id: QueueId(1),
            original_id: None,
            definition: QueueDefinition {
                name: name.to_owned(),
                ..QueueDefinition::default()
            },
            settings: QueueSettings {
                dead_letter_exchange: Some("dead".to_owned()),
                ..QueueSettings::default()
            },
            policy: None,
            creator: None,
            resource: name.to_owned(),
            topic_id: [1; 16],
            storage: Storage::Own,
        }
    }

    #[test]
    fn only_a_round_without_a_rejection_is_a_cycle() {
        let mut message = Message {
            ttl_ms: Some(5),
            ..Message::default()
        };
        for now_ms in [1, 2] {
            add_death(&mut message, &queue("work"), DeadReason::Rejected, now_ms);
            assert!(!is_cycle(&message.deaths, "wait"));
            add_death(&mut message, &queue("wait"), DeadReason::Expired, now_ms);
            assert!(!is_cycle(&message.deaths, "work") && is_cycle(&message.deaths, "wait"));
        }
        let history = message
            .deaths
            .iter()
            .map(|d| (&*d.queue, d.count, d.time_ms, d.original_ttl_ms));
        assert_eq!(
            history.collect::<Vec<_>>(),
            [("wait", 2, 1, None), ("work", 2, 1, Some(5))]
        );
        assert_eq!(
            (message.exchange.as_deref(), message.ttl_ms),
            (Some("dead"), None)
        );
    }
}

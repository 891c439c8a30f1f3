//! The retention of streams, which policies set in the settings of their topics.
//!
//! A setting is written only when the policies change its value, so an operator's own change of the
//! topic lasts until then.

use super::Catalog;
use crate::metadata::image::{MetadataImage, Topic};
use std::sync::Arc;
use tidelog_messaging::Value;
use tidelog_messaging::catalog::{Queue, QueueKind, age_ms};

/// The values of [`SETTINGS`]. `None` is unlimited.
type Retention = [Option<u64>; 2];

const SETTINGS: [&str; 2] = ["retention.ms", "retention.bytes"];

fn declared(queue: &Queue) -> Option<Retention> {
    match queue.definition.kind {
        QueueKind::Stream {
            max_age_ms,
            max_bytes,
        } => Some([max_age_ms, max_bytes]),
        _ => None,
    }
}

/// Returns the effective retention of a stream. As in RabbitMQ, a policy overrides a stream's
/// arguments, and an operator policy caps the policy.
pub(super) fn effective(catalog: &Catalog, queue: &Queue) -> Option<Retention> {
    let [max_age_ms, max_bytes] = declared(queue)?;
    let all = &catalog
        .namespace(&queue.definition.namespace)
        .ok()?
        .policies;
    let policies = [false, true].map(|is_operator| all.of_queue(queue, is_operator, true));
    let policies = || policies.into_iter().flatten();
    let ages = policies().filter_map(|it| age_ms(it.amqp_key("max-age").and_then(Value::as_str)?));
    let sizes = policies().filter_map(|policy| policy.settings.max_length_bytes);
    Some([ages.min().or(max_age_ms), sizes.min().or(max_bytes)])
}

/// Applies the policies to a stream that has just been created.
pub(super) fn after_creation(image: &mut MetadataImage, queue: &Queue) {
    update_topic(image, queue, declared(queue));
}

/// Updates the streams after a change of the namespace's policies. `before` is the catalog without
/// that change.
pub(super) fn after_policy_change(image: &mut MetadataImage, before: &Catalog, namespace: &str) {
    for queue in before.queues_in(namespace) {
        update_topic(image, queue, effective(before, queue));
    }
}

fn update_topic(image: &mut MetadataImage, queue: &Queue, earlier: Option<Retention>) {
    let (Some(earlier), Some(now)) = (earlier, effective(&image.catalog, queue)) else {
        return;
    };
    let Some(topic) = image.topic(&queue.resource).filter(|_| earlier != now) else {
        return;
    };
    let mut topic = Topic::clone(topic);
    for ((setting, earlier), now) in SETTINGS.into_iter().zip(earlier).zip(now) {
        if earlier != now {
            let limit = now
                .and_then(|limit| i64::try_from(limit).ok())
                .unwrap_or(-1);
            topic.configs.insert(setting.to_owned(), limit.to_string());
        }
    }
    image.topics.insert(topic.name.clone(), Arc::new(topic));
}

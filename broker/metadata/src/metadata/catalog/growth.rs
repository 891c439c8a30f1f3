//! Decides whether a topic may get more partitions. That moves most keys to another partition.

use super::apply::queues_of_topic;
use super::policy::needs_one_partition;
use crate::metadata::history::Rule;
use crate::metadata::image::{MetadataImage, Topic};
use tidelog_messaging::Cursor;
use tidelog_messaging::catalog::{Queue, REDIS_STREAM, Storage};

/// Checks that the topic's queues keep their guarantees with more partitions.
pub fn check_growth(image: &MetadataImage, topic: &Topic) -> Result<(), String> {
    let queues = queues_of_topic(image, topic);
    if let Some(feature) = (queues.iter()).find_map(|queue| needs_one_partition(&queue.settings)) {
        return Err(format!(
            "the topic's queue has {feature}, and must therefore keep one partition"
        ));
    }
    if !image.follows(Rule::FixedPartitions) {
        return Ok(());
    }
    // The producers of any other topic are Kafka's, which expect their keys to move.
    let is_owned = queues.iter().any(|queue| queue.storage == Storage::Own);
    let obstacle = queues.iter().find_map(|queue| {
        let reason = needs_its_partitions(queue, is_owned, topic.partitions.len())?;
        Some(format!(
            "'{}' {reason}, so the topic must keep its number of partitions; create a larger one \
             instead",
            queue.definition.name
        ))
    });
    obstacle.map_or(Ok(()), Err)
}

fn needs_its_partitions(queue: &Queue, is_owned: bool, partitions: usize) -> Option<&'static str> {
    let definition = &queue.definition;
    // The key of a stream names no partition, unless its topic had several from the start.
    let is_redis = definition.attribute(REDIS_STREAM).is_some()
        || Cursor::of_attributes(&definition.attributes).is_some();
    if is_redis && partitions == 1 {
        Some("serves a Redis stream")
    } else if queue.settings.dedup_window_ms.is_some() {
        Some("detects duplicates")
    } else {
        (queue.settings.is_ordered && is_owned).then_some("keeps the order of each key")
    }
}

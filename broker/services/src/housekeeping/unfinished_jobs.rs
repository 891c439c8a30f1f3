//! Protects the jobs of a queue on an existing topic from the broker's `log.*` defaults, which were
//! not chosen for that queue. The topic's own settings still apply to all its records.

use tidelog_broker_metadata::metadata::{MetadataImage, Topic};
use tidelog_messaging::catalog::QueueKind;
use tidelog_storage::log::PartitionLog;

/// Returns the offset from which the topic's own queue needs the records of `log`, if the topic has
/// such a queue. Subscriptions do not count.
pub fn first_offset(image: &MetadataImage, topic: &Topic, log: &PartitionLog) -> Option<i64> {
    let queue = image.catalog.queue_of_group(&topic.name)?;
    let is_own =
        queue.definition.kind == QueueKind::Queue && queue.topic_id == *topic.id.as_bytes();
    is_own.then(|| {
        log.share_progress(&topic.name)
            .map_or(0, |progress| progress.start)
    })
}

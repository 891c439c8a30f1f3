//! The steps of an erasure that only a partition's leader can take: it rewrites the objects in remote
//! storage, and takes the records out of a stream's length.

use super::Obstacle;
use crate::tiering::{erase, forced};
use futures_util::{StreamExt as _, stream};
use std::sync::Arc;
use tidelog_broker_cluster::cluster::Cluster;
use tidelog_broker_cluster::partitions::find::find_leader;
use tidelog_broker_cluster::remote::RemoteError;
use tidelog_broker_metadata::blocking::blocking;
use tidelog_broker_metadata::metadata::erasures::Pending;
use tidelog_broker_metadata::metadata::{MetadataImage, Topic};
use tidelog_messaging::catalog::QueueKind;
use tidelog_proto_link::erasure::Part;
use tidelog_replication::Partition;
use tidelog_storage::defect::Defect;
use tidelog_storage::log::{DeletedRange, Deletion, LastDeleted, ShareChange};

const CONCURRENT_PARTITIONS: usize = 2;

/// Returns the results for those of the `waiting` partitions that this broker leads.
pub async fn erase(
    cluster: &Arc<Cluster>,
    image: &MetadataImage,
    pending: &Pending,
    waiting: &[i32],
) -> Vec<(i32, Result<(), Obstacle>)> {
    let Some(topic) = image.topic_by_id(pending.topic_id()) else {
        return Vec::new();
    };
    let mut steps = Vec::new();
    for part in &pending.order.parts {
        if waiting.binary_search(&part.partition).is_ok()
            && let Ok(found) = find_leader(cluster, topic, part.partition, -1)
        {
            steps.push(async move {
                let erased = erase_part(cluster, image, (topic, &found.partition), part).await;
                let named =
                    |reason| format!("partition {} of {}: {reason}", part.partition, topic.name);
                (part.partition, erased.map_err(named))
            });
        }
    }
    let results = stream::iter(steps).buffer_unordered(CONCURRENT_PARTITIONS);
    results.collect().await
}

async fn erase_part(
    cluster: &Arc<Cluster>,
    image: &MetadataImage,
    (topic, partition): (&Arc<Topic>, &Arc<Partition>),
    part: &Part,
) -> Result<(), Obstacle> {
    let queue = image.catalog.queue_of_group(&topic.name);
    if queue.is_some_and(|it| matches!(it.definition.kind, QueueKind::Stream { .. })) {
        delete_entries(partition, part).await?;
    }
    if !topic.owns_objects() || Defect::EraseSkipsObjects.is_on() {
        return Ok(());
    }
    let replica = forced::tiered(cluster, topic, partition);
    let replica = replica.ok_or_else(|| RemoteError::Disabled.to_string())?;
    erase::erase(&replica)
        .await
        .map_err(|error| error.to_string())
}

/// Does what Redis's `XDEL` does. A mirror copies the result from its source.
async fn delete_entries(partition: &Partition, part: &Part) -> Result<(), Obstacle> {
    let ranges = part.selected.below(part.end);
    let ranges = Vec::from_iter(ranges.map(|it| DeletedRange {
        start: it.start,
        end: it.end,
    }));
    if ranges.is_empty() || partition.log().mirror_status().rejection().is_some() {
        return Ok(());
    }
    let last = ranges
        .last()
        .map(|it| it.end - 1)
        .map(|offset| LastDeleted {
            offset,
            timestamp_ms: blocking(|| partition.append_time_at(offset)).unwrap_or(0),
        });
    let change = ShareChange::DeleteRecords(Deletion {
        last,
        log_start: partition.log().log_start_offset(),
        ranges,
        ..Deletion::default()
    });
    let proposed = partition.propose_share(&change).await;
    proposed.map(drop).map_err(|error| error.to_string())
}

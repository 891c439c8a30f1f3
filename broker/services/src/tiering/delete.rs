//! Deletes objects: expired ones, orphans, and those of a topic whose tiering is turned off or that
//! is deleted. Every deletion can be repeated after a crash.

use super::replica::{Replica, TaskError};
use super::{description, ownership};
use futures_util::{StreamExt as _, TryStreamExt as _, stream};
use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;
use tidelog_broker_cluster::cluster::Cluster;
use tidelog_broker_cluster::controller::changes;
use tidelog_broker_cluster::remote::{Bucket, RemoteError};
use tidelog_broker_cluster::rpc::{self, FinalLocalStart, PeerCall};
use tidelog_broker_metadata::metadata::Topic;
use tidelog_broker_metadata::metadata::command::Command;
use tidelog_broker_metadata::metadata::remote::FinishPurge;
use tidelog_replication::GroupId;
use tidelog_storage::log::{RemoteChange, RemoteRange};
use tidelog_values::clock::now_ms;
use uuid::Uuid;

const CONCURRENT_DELETIONS: usize = 8;
/// The store's owner is checked again after this many deletions.
const DELETIONS_PER_CHECK: usize = 256;
const RPC_TIMEOUT: Duration = Duration::from_secs(10);

async fn delete_all(
    cluster: &Cluster,
    bucket: &Bucket,
    keys: Vec<String>,
) -> Result<(), TaskError> {
    for keys in keys.chunks(DELETIONS_PER_CHECK) {
        ownership::check(cluster, bucket).await?;
        let deletions = stream::iter(keys.to_vec());
        let deletions = deletions.map(|key| async move { bucket.delete(&key).await });
        let deletions = deletions.buffer_unordered(CONCURRENT_DELETIONS);
        deletions.try_collect::<()>().await?;
    }
    Ok(())
}

/// A read-only topic leaves the objects to their owner.
async fn delete_ranges(replica: &Replica, ranges: &[RemoteRange]) -> Result<(), TaskError> {
    if !replica.topic.owns_objects() {
        return Ok(());
    }
    let keys = ranges.iter().map(|range| replica.key().object(range));
    delete_all(&replica.cluster, &replica.bucket, keys.collect()).await
}

/// Deletes the objects that end at or below `offset`, a former log start offset, and unlists them.
pub async fn expired(replica: &Replica, offset: i64) -> Result<(), TaskError> {
    let mut ranges = replica.log().remote_ranges(i64::MIN, offset);
    ranges.retain(|range| range.end <= offset);
    delete_ranges(replica, &ranges).await?;
    replica.propose(RemoteChange::Forgotten(offset)).await
}

/// Deletes the unlisted objects that are at least `age_ms` old. A younger object may belong to an upload
/// that is about to be listed. Returns the names of the listed objects that the store did not have.
pub async fn orphans(replica: &Replica, age_ms: i64) -> Result<BTreeSet<String>, TaskError> {
    let (log, prefix) = (replica.log(), replica.key().prefix());
    let objects = replica.bucket.list(&prefix).await?.objects;
    replica.confirm_leader().await?;
    // Only committed records are uploaded, so no orphan extends beyond the log.
    let ranges = objects
        .iter()
        .filter_map(|o| RemoteRange::from_object_name(&o.name));
    if let Some(end) = ranges
        .map(|r| r.end)
        .max()
        .filter(|end| *end > log.log_end_offset())
    {
        return Err(RemoteError::Local(format!(
            "{}: the store has records up to offset {end}, beyond the end of the log; if the data \
             directories were restored from a copy, stop this cluster and recover the topic into a \
             new one",
            replica.name()
        ))
        .into());
    }
    let listed = log.remote_ranges(i64::MIN, i64::MAX);
    let mut names: BTreeSet<String> = listed.iter().map(RemoteRange::object_name).collect();
    let orphans = objects.iter().filter(|object| {
        let is_own = RemoteRange::from_object_name(&object.name).is_some();
        let is_old = now_ms().saturating_sub(object.modified_ms) >= age_ms;
        (is_own || object.name.ends_with(".part")) && is_old && !names.contains(&object.name)
    });
    let orphans: Vec<String> = orphans.map(|o| format!("{prefix}/{}", o.name)).collect();
    if !orphans.is_empty() {
        tracing::info!(
            "{}: deleting {} unlisted objects",
            replica.name(),
            orphans.len()
        );
    }
    delete_all(&replica.cluster, &replica.bucket, orphans).await?;
    for object in &objects {
        names.remove(&object.name);
    }
    Ok(names)
}

/// Deletes the [`orphans`], and reports listed objects that are missing.
pub async fn sweep(replica: &Replica, age_ms: i64) -> Result<(), TaskError> {
    let log = replica.log();
    let listed_before = log.remote_ranges(i64::MIN, i64::MAX);
    let missing = orphans(replica, age_ms).await?;
    for range in listed_before
        .iter()
        .filter(|r| r.end > log.log_start_offset())
    {
        if missing.contains(&range.object_name()) {
            let key = replica.key().object(range);
            return Err(RemoteError::Missing { key }.into());
        }
    }
    Ok(())
}

/// Turns tiering off: deletes the records that any replica lacks locally, and then all objects.
///
/// Each replica has its own local start offset, so the log start moves to the highest of them.
/// The first step keeps them from advancing.
pub async fn disable(replica: &Replica) -> Result<(), TaskError> {
    let (cluster, log, spec) = (&replica.cluster, replica.log(), replica.partition.spec());
    if !log.remote_summary().is_disabled {
        // This cannot be undone, and stale metadata may not know that tiering is on again.
        let topic = current_topic(replica).await?;
        if !cluster.settings().topic(&topic).tiering.is_deleting {
            return Ok(());
        }
        replica.propose(RemoteChange::Disabled(())).await?;
    }
    let topic = current_topic(replica).await?;
    let mut start = log.local_start_offset();
    for &broker in &topic.partitions[spec.partition as usize].replicas {
        let call = PeerCall::FinalLocalStart(FinalLocalStart {
            group: spec.group.0,
        });
        let waiting = format!(
            "{}: turning tiering off waits for broker {broker}",
            replica.name()
        );
        let reply = rpc::send(cluster, broker, call, RPC_TIMEOUT).await;
        let reply = reply.map_err(|_| RemoteError::Local(waiting.clone()))?;
        start = start.max(reply.local_start.ok_or(TaskError::Interrupted(waiting))?);
    }
    replica.check_leader()?;
    replica.partition.propose_log_start(start).await?;
    let ranges = log.remote_ranges(i64::MIN, i64::MAX);
    replica.propose(RemoteChange::Cleared(())).await?;
    tracing::info!(
        "{}: tiering is off; the log starts at offset {start}",
        replica.name()
    );
    // After a failure, the objects are orphans.
    delete_ranges(replica, &ranges).await
}

/// The topic as the metadata leader knows it.
async fn current_topic(replica: &Replica) -> Result<Arc<Topic>, TaskError> {
    let cluster = &replica.cluster;
    let caught_up = cluster.node.catch_up_with_metadata(RPC_TIMEOUT).await;
    caught_up.map_err(|error| TaskError::Interrupted(error.to_string()))?;
    let topic = cluster
        .metadata
        .load()
        .topic_by_id(replica.topic.id)
        .cloned();
    topic.ok_or_else(|| TaskError::Interrupted("the topic is deleted".to_owned()))
}

/// Answers [`FinalLocalStart`].
pub async fn final_local_start(cluster: &Cluster, request: FinalLocalStart) -> Option<i64> {
    let partition = cluster.node.partition(GroupId(request.group))?;
    let read = move || partition.log().final_local_start();
    cluster.node.host().spawn_blocking(read).await.ok()?
}

/// Deletes everything under the prefix of a deleted topic, and then its marker in the metadata.
pub async fn purge(cluster: &Cluster, bucket: &Bucket, topic: Uuid) -> Result<(), TaskError> {
    // Without its description, a partly deleted topic is not offered for recovery.
    delete_all(cluster, bucket, vec![description::key(topic)]).await?;
    let mut prefixes = vec![topic.to_string()];
    while let Some(prefix) = prefixes.pop() {
        let listing = bucket.list(&prefix).await?;
        let key = |name: &String| format!("{prefix}/{name}");
        let keys = listing.objects.iter().map(|object| key(&object.name));
        delete_all(cluster, bucket, keys.collect()).await?;
        prefixes.extend(listing.prefixes.iter().map(key));
    }
    let topic_id = topic.as_bytes().to_vec();
    let finished = changes::propose(cluster, Command::FinishPurge(FinishPurge { topic_id })).await;
    finished.map_err(|error| TaskError::Interrupted(error.message))?;
    tracing::info!("removed deleted topic {topic} from remote storage");
    Ok(())
}

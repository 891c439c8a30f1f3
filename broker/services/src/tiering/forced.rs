//! Makes a partition's objects and its log agree again after a forced recovery.
//!
//! Any object that covers an offset counts as correct. That no longer holds for those of a lost tail,
//! because the new history gives their offsets to other records. A held cluster leaves them where they
//! are, because they belong to its original, and does this work after its release.

use super::replica::{Replica, TaskError};
use super::{adopt, ownership};
use std::collections::BTreeSet;
use std::sync::Arc;
use tidelog_broker_cluster::cluster::Cluster;
use tidelog_broker_cluster::controller::changes::propose;
use tidelog_broker_cluster::remote::{Bucket, RemoteError};
use tidelog_broker_metadata::metadata::Topic;
use tidelog_broker_metadata::metadata::command::Command;
use tidelog_broker_metadata::metadata::releases::FinishMatch;
use tidelog_remote::{ObjectInfo, PART_BYTES_MIN};
use tidelog_replication::{Partition, Role};
use tidelog_storage::log::{Adoption, RemoteRange};

const PART_BYTES: u64 = 2 * PART_BYTES_MIN as u64;

/// `None` unless the topic may have objects.
pub(crate) fn tiered(
    cluster: &Arc<Cluster>,
    topic: &Arc<Topic>,
    partition: &Arc<Partition>,
) -> Option<Replica> {
    let remote = cluster.remote.as_ref().filter(|_| topic.remote.is_some())?;
    Some(Replica {
        cluster: cluster.clone(),
        bucket: remote.bucket.clone(),
        topic: topic.clone(),
        config: cluster.settings().topic(topic),
        partition: partition.clone(),
        leader_epoch: match partition.role() {
            Role::Leader { epoch, ready } => ready.then_some(epoch),
            Role::Follower { .. } => None,
        },
    })
}

fn described(error: TaskError) -> String {
    format!("remote storage: {error}")
}

/// The objects of a partition that has no surviving replica. There are none unless it is tiered.
///
/// # Errors
/// Fails if the store cannot be read, or is not this cluster's.
pub async fn stored_objects(
    cluster: &Arc<Cluster>,
    topic: &Arc<Topic>,
    partition: &Arc<Partition>,
) -> Result<Adoption, String> {
    let Some(replica) = tiered(cluster, topic, partition) else {
        return Ok(Adoption::default());
    };
    let found = async {
        if topic.owns_objects() {
            ownership::check_for_reading(cluster, &replica.bucket).await?;
        }
        Ok(adopt::find_objects(&replica).await?)
    };
    found.await.map_err(described)
}

/// Moves the objects that the surviving log does not list to `lost-NUMBER/` below the partition's
/// prefix, and starts the log after the listed ones that the lost leader has expired.
///
/// # Errors
/// Fails if the store cannot be changed. The call can be repeated.
pub async fn match_objects(
    cluster: &Arc<Cluster>,
    topic: &Arc<Topic>,
    partition: &Arc<Partition>,
    number: u64,
) -> Result<(), String> {
    let may_change = topic.owns_objects() && !cluster.is_held();
    match tiered(cluster, topic, partition).filter(|_| may_change) {
        Some(replica) => match_objects_of(&replica, number, i64::MAX)
            .await
            .map_err(described),
        None => Ok(()),
    }
}

/// As [`match_objects`], for the first task of a partition after a release. The original may have
/// deleted the records that the restore is to bring back, so those on the leader's disk stay.
pub(super) async fn match_after_release(replica: &Replica) -> Result<(), TaskError> {
    let number = replica.cluster.metadata.load().recoveries.number();
    restore_listed_objects(replica).await?;
    match_objects_of(replica, number, replica.log().local_start_offset()).await?;
    let group = replica.partition.spec().group.0;
    let finished = propose(
        &replica.cluster,
        Command::FinishMatch(FinishMatch { group }),
    )
    .await;
    finished
        .map(drop)
        .map_err(|error| TaskError::Interrupted(error.message))
}

/// Restores the listed objects that the forced recovery of another history has moved to `lost-N/`. No
/// name is used twice, so an object with a listed name has the listed records.
async fn restore_listed_objects(replica: &Replica) -> Result<(), TaskError> {
    let (bucket, prefix) = (&replica.bucket, replica.key().prefix());
    ownership::check(&replica.cluster, bucket).await?;
    let listed = replica.log().remote_ranges(i64::MIN, i64::MAX);
    let names: BTreeSet<String> = listed.iter().map(RemoteRange::object_name).collect();
    let mut folders = bucket.list(&prefix).await?.prefixes;
    folders.retain(|name| name.starts_with("lost-"));
    for folder in folders {
        let mut objects = bucket.list(&format!("{prefix}/{folder}")).await?.objects;
        objects.retain(|object| names.contains(&object.name));
        for object in objects {
            replica.check_leader()?;
            let from = format!("{prefix}/{folder}/{}", object.name);
            copy(bucket, &object, &from, &format!("{prefix}/{}", object.name)).await?;
            bucket.delete(&from).await?;
        }
    }
    Ok(())
}

/// The log start rises no higher than `start_max`.
async fn match_objects_of(replica: &Replica, number: u64, start_max: i64) -> Result<(), TaskError> {
    let (bucket, log, prefix) = (&replica.bucket, replica.log(), replica.key().prefix());
    // This also shuts the lost brokers out of the store.
    ownership::check(&replica.cluster, bucket).await?;
    let objects = bucket.list(&prefix).await?.objects;
    replica.confirm_leader().await?;
    let listed = log.remote_ranges(i64::MIN, i64::MAX);
    let names: BTreeSet<String> = listed.iter().map(RemoteRange::object_name).collect();
    for object in &objects {
        if RemoteRange::from_object_name(&object.name).is_some() && !names.contains(&object.name) {
            replica.check_leader()?;
            let from = format!("{prefix}/{}", object.name);
            let to = format!("{prefix}/lost-{number}/{}", object.name);
            copy(bucket, object, &from, &to).await?;
            bucket.delete(&from).await?;
            tracing::warn!(
                "{}: moved an object of the lost history to {to}",
                replica.name()
            );
        }
    }
    let present: BTreeSet<&str> = objects.iter().map(|object| &*object.name).collect();
    let is_missing = |range: &&RemoteRange| !present.contains(&*range.object_name());
    if let Some(expired) = listed.iter().take_while(is_missing).last()
        && let start = expired.end.min(start_max)
        && start > log.log_start_offset()
    {
        replica.partition.propose_mirrored_start(start).await?;
    }
    Ok(())
}

async fn copy(
    bucket: &Bucket,
    object: &ObjectInfo,
    from: &str,
    to: &str,
) -> Result<(), RemoteError> {
    if object.bytes <= PART_BYTES {
        let content = bucket
            .send(from, object.bytes, bucket.store.get(from, None))
            .await?;
        return bucket
            .send(to, object.bytes, bucket.store.put(to, vec![content]))
            .await;
    }
    let mut upload = bucket.send(to, 0, bucket.store.begin_upload(to)).await?;
    for start in (0..object.bytes).step_by(PART_BYTES as usize) {
        let part = bucket
            .get_range(from, start..object.bytes.min(start + PART_BYTES))
            .await?;
        bucket
            .send(to, PART_BYTES, upload.put_part(vec![part]))
            .await?;
    }
    bucket.send(to, object.bytes, upload.complete()).await
}

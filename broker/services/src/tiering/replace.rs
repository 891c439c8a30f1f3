//! Replaces a lost object with the records of a follower, after the leader has dropped its own.
//!
//! The follower uploads, and the leader lists the object. The leader reads the store itself at both
//! steps, because the follower's `remote.storage.url` may name another store.

use super::replica::{Replica, TaskError};
use super::{forced, ownership, upload};
use std::sync::Arc;
use std::time::Duration;
use tidelog_broker_cluster::cluster::Cluster;
use tidelog_broker_cluster::rpc::{self, PeerCall, ReplaceObject};
use tidelog_replication::{GroupId, RateLimiter};
use tidelog_storage::log::{RemoteChange, RemoteRange};
use uuid::Uuid;

const RPC_TIMEOUT: Duration = Duration::from_secs(30);
/// A follower waits this long after an upload that has not replaced its object.
pub const RETRY_PAUSE: Duration = Duration::from_secs(600);

/// Returns the leader's epoch, if it agrees.
async fn ask(
    replica: &Replica,
    lost: RemoteRange,
    replacement: Option<RemoteRange>,
) -> Option<i32> {
    let (cluster, group) = (&replica.cluster, replica.partition.spec().group);
    let leader = cluster.node.leader_of(group)?.leader;
    let call = PeerCall::ReplaceObject(Box::new(ReplaceObject {
        topic_id: replica.topic.id.as_bytes().to_vec(),
        group: group.0,
        lost,
        replacement,
    }));
    let reply = rpc::send(cluster, leader, call, RPC_TIMEOUT).await;
    reply.ok()?.replacing_epoch
}

/// Uploads the records of `lost` from a follower, if it has all of them and the leader needs them.
///
/// # Errors
/// Fails if an upload was needed and is not listed. The sweep removes what it has left.
pub(super) async fn offer(
    replica: &Replica,
    lost: RemoteRange,
    rate: &RateLimiter,
) -> Result<(), TaskError> {
    let log = replica.log();
    let from = lost.base.max(log.log_start_offset());
    if from >= lost.end || log.is_remote(from) {
        return Ok(());
    }
    let _uploading = replica.partition.uploading.lock().await;
    let Some(epoch) = ask(replica, lost, None).await else {
        return Ok(());
    };
    ownership::check(&replica.cluster, &replica.bucket).await?;
    let range = upload::store(replica, from..lost.end, epoch, rate).await?;
    let is_listed = ask(replica, lost, Some(range)).await.is_some();
    // Another follower may have been first.
    match is_listed || log.remote_range_of(lost.end - 1) != Some(lost) {
        true => Ok(()),
        false => Err(TaskError::Interrupted(
            "the leader has not listed the object".to_owned(),
        )),
    }
}

/// Responds to [`ReplaceObject`].
pub async fn respond(cluster: &Arc<Cluster>, request: &ReplaceObject) -> Option<i32> {
    let (image, group) = (cluster.metadata.load_full(), GroupId(request.group));
    let topic = image.topic_by_id(Uuid::from_slice(&request.topic_id).ok()?)?;
    let replica = forced::tiered(cluster, topic, &cluster.node.partition(group)?)?;
    let (epoch, lost) = (replica.check_leader().ok()?, request.lost);
    let (bucket, log) = (&replica.bucket, replica.log());
    let may_change = topic.owns_objects()
        && !cluster.is_held()
        && !image.releases.is_unmatched(group)
        && !image.recoveries.is_sealed(group);
    let is_needed = log.remote_range_of(lost.end - 1) == Some(lost)
        && log.is_remote(lost.base.max(log.log_start_offset()));
    if !may_change || !is_needed || !bucket.footer(replica.key(), &lost).await.err()?.is_loss() {
        return None;
    }
    if let Some(range) = request.replacement {
        let _uploading = replica.partition.uploading.lock().await;
        bucket.footer(replica.key(), &range).await.ok()?;
        replica.propose(RemoteChange::Added(range)).await.ok()?;
        tracing::warn!(
            "{}: a follower has replaced the lost object {}",
            replica.name(),
            lost.object_name()
        );
    }
    Some(epoch)
}

//! Removes the replicas of this broker that were deleted, or reassigned to other brokers.

use super::changes;
use crate::cluster::Cluster;
use futures_util::future::join_all;
use futures_util::stream::{self, StreamExt as _};
use kafka_protocol::error::ResponseError;
use std::collections::HashSet;
use tidelog_broker_metadata::metadata::command::{Command, ReplicaRemoved};
use tidelog_broker_metadata::metadata::deleted::Deleted;
use tidelog_broker_metadata::metadata::image::MetadataImage;
use tidelog_replication::{GroupId, replica_dir};

/// Concurrent removals share their syncs and their commits of the metadata.
const CONCURRENT_REMOVALS: usize = 16;

/// How far the removal of a reassigned replica has come.
pub struct Removal {
    pub is_closed: bool,
    pub needs_retry: bool,
}

/// The groups and directory names of the replicas that were reassigned away from this broker.
pub fn dropped<'a>(
    cluster: &Cluster,
    image: &'a MetadataImage,
) -> impl Iterator<Item = (GroupId, &'a str)> + use<'a> {
    let me = cluster.id;
    let local = image.dropped.iter().filter(move |((id, _), _)| *id == me);
    local.map(|((_, group), dropped)| (*group, &*dropped.dir_name))
}

/// Removes a few of the [`dropped`] replicas, so that the caller soon returns to its other work: a
/// broker that opens no replica meanwhile stalls partitions, and one with outdated replica lists gives
/// leaderships back that it has just received. Each removal changes the metadata, which causes the
/// next call.
pub async fn remove_some_dropped(
    cluster: &Cluster,
    image: &MetadataImage,
) -> Vec<(GroupId, Removal)> {
    let mut removals = Vec::new();
    for (group, dir_name) in dropped(cluster, image).take(CONCURRENT_REMOVALS) {
        removals.push(async move { (group, remove_dropped(cluster, group, dir_name).await) });
    }
    join_all(removals).await
}

/// A replica must not respond to its leader once its removal is committed: the partition may be
/// reassigned back, and the leader must not rely on data that is being removed. The replica
/// therefore stops responding first.
async fn remove_dropped(cluster: &Cluster, group: GroupId, dir_name: &str) -> Removal {
    let report = |done| {
        let removed = ReplicaRemoved {
            broker: cluster.id.0,
            group: group.0,
            done,
        };
        changes::propose(cluster, Command::ReplicaRemoved(removed))
    };
    let not_removed = |needs_retry| Removal {
        is_closed: false,
        needs_retry,
    };
    cluster.node.set_leaving(group, true);
    if let Err(error) = report(false).await {
        // Either newer metadata assigns the replica here again, or the metadata leader was
        // unreachable and the removal is retried.
        tracing::debug!(group = group.0, "replica not removed: {}", error.message);
        return not_removed(error.error != ResponseError::NoReassignmentInProgress);
    }
    if let Err(error) = cluster.node.remove_replica(group).await {
        tracing::error!(group = group.0, "cannot remove the replica: {error}");
        return not_removed(true);
    }
    let dir = cluster.data_dir().join("partitions").join(dir_name);
    let delete = move || std::fs::remove_dir_all(replica_dir::locate(&dir)?);
    let _ = cluster.node.host().spawn_blocking(delete).await;
    let is_reported = report(true).await.is_ok();
    if is_reported {
        tracing::info!("removed replica {dir_name} after its reassignment");
    }
    Removal {
        is_closed: true,
        needs_retry: !is_reported,
    }
}

/// Lists the replica directories on disk at startup. A crash may have left directories of replicas
/// that the journal no longer knows.
pub async fn list_replica_dirs(cluster: &Cluster) -> HashSet<String> {
    let dir = cluster.data_dir().join("partitions");
    let list = move || {
        let entries = std::fs::read_dir(dir).into_iter().flatten();
        let names = entries.filter_map(|e| e.ok()?.file_name().into_string().ok());
        names.map(|name| replica_dir::usual_name(&name)).collect()
    };
    cluster
        .node
        .host()
        .spawn_blocking(list)
        .await
        .unwrap_or_default()
}

/// Removes the replicas of the partitions that were deleted since `earlier`, and returns their groups.
pub async fn remove_deleted(
    cluster: &Cluster,
    image: &MetadataImage,
    earlier: &Deleted,
) -> Vec<GroupId> {
    let mut local = Vec::new();
    for (group, dir_name) in image.deleted.since(earlier) {
        cluster.node.remove_leader(group);
        // Most deleted groups never had a replica here, or were removed long ago.
        if cluster.node.has_group(group) {
            local.push((group, dir_name.to_owned()));
        }
    }
    let remove = |(group, dir_name): (GroupId, String)| async move {
        if let Err(error) = cluster.node.remove_replica(group).await {
            tracing::error!(group = group.0, "cannot remove the replica: {error}");
        }
        remove_replica_dir(cluster, &dir_name, image).await;
        group
    };
    stream::iter(local)
        .map(remove)
        .buffer_unordered(CONCURRENT_REMOVALS)
        .collect()
        .await
}

/// Removes the directory of a deleted partition, unless a new topic of the same name uses it.
pub async fn remove_replica_dir(cluster: &Cluster, dir_name: &str, image: &MetadataImage) {
    let taken = dir_name
        .rsplit_once('-')
        .and_then(|(name, index)| {
            let index: usize = index.parse().ok()?;
            image.topic(name).map(|t| index < t.partitions.len())
        })
        .unwrap_or(false);
    if !taken {
        let dir = cluster.data_dir().join("partitions").join(dir_name);
        let delete = move || std::fs::remove_dir_all(replica_dir::locate(&dir)?);
        let _ = cluster.node.host().spawn_blocking(delete).await;
    }
}

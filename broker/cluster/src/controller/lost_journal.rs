//! Gives up the replicas that were in a lost journal and that no other broker can rebuild.
//!
//! They are marked as lost, as after a lost disk, so that the rebuild ends and a forced recovery can
//! reopen them. That replaces a replica's directory, so the segments are first moved to `DATA/lost`.

use super::changes::propose;
use crate::cluster::Cluster;
use crate::data_dir::set_aside::LOST;
use std::collections::HashSet;
use std::fs::{self, File};
use std::io;
use std::path::{Path, PathBuf};
use tidelog_broker_metadata::metadata::command::{Command, LoseReplicas};
use tidelog_broker_metadata::metadata::{MetadataImage, PartitionMeta};
use tidelog_replication::GroupId;
use tidelog_replication::replica_dir;

const PARTITIONS: &str = "partitions";

/// Marks the replicas as lost that `image` does not show as such yet, and returns their groups. They
/// must not be opened. `image` must be current.
pub async fn mark(cluster: &Cluster, image: &MetadataImage) -> HashSet<GroupId> {
    if !cluster.node.facts().is_rebuilding {
        return HashSet::new();
    }
    let is_unmarked = |partition: &PartitionMeta| {
        let sets = partition.voter_sets();
        sets.iter().any(|set| image.present(set) == [cluster.id])
            && !image.replacements.is_lost(cluster.id, partition.group)
            && !image.recoveries.includes(partition.group)
    };
    let found = orphans(cluster, image, is_unmarked).await;
    if found.is_empty() {
        return HashSet::new();
    }
    let command = Command::LoseReplicas(LoseReplicas {
        broker: cluster.id.0,
        generation: cluster.node.incarnation().generation,
        groups: found.iter().map(|(group, _)| group.0).collect(),
    });
    match propose(cluster, command).await {
        // At once, because the next image may show that other replicas have kept a leader.
        Ok(_) => _ = move_aside(cluster, &found).await,
        Err(error) => tracing::debug!("cannot mark replicas as lost: {}", error.message),
    }
    found.into_iter().map(|(group, _)| group).collect()
}

/// Moves the directories of lost replicas aside that a crash or an error has left in place. Returns
/// false if the caller must retry.
pub async fn keep_segments(cluster: &Cluster, image: &MetadataImage) -> bool {
    if image.replacements.lost_count(cluster.id) == 0 {
        return true;
    }
    let is_lost =
        |partition: &PartitionMeta| image.replacements.is_lost(cluster.id, partition.group);
    move_aside(cluster, &orphans(cluster, image, is_lost).await).await
}

async fn move_aside(cluster: &Cluster, replicas: &[(GroupId, String)]) -> bool {
    let mut succeeded = true;
    for (_, name) in replicas {
        let (data_dir, dir_name) = (cluster.data_dir().to_owned(), name.clone());
        let work = move || move_durably(&data_dir, &dir_name);
        let moved = cluster.node.host().spawn_blocking(work).await;
        match moved.map_err(io::Error::other).and_then(|moved| moved) {
            Ok(to) => tracing::error!(
                "the only replica of {name} was lost with the journal: `tidelog log dump` reads its \
                 segments in {}, and `tidelog cluster force-recover --lost {}` reopens the partition",
                to.display(),
                cluster.id
            ),
            Err(error) => {
                tracing::error!("cannot move the lost replica {name} to {LOST}/: {error}");
                succeeded = false;
            }
        }
    }
    succeeded
}

/// The groups and directory names of the selected partitions that have a directory, but no state in
/// the journal.
async fn orphans(
    cluster: &Cluster,
    image: &MetadataImage,
    is_selected: impl Fn(&PartitionMeta) -> bool,
) -> Vec<(GroupId, String)> {
    let mut found = Vec::new();
    for topic in image.topics.values() {
        for (index, partition) in topic.partitions.iter().enumerate() {
            if is_selected(partition) && !cluster.node.has_group(partition.group) {
                found.push((
                    partition.group,
                    MetadataImage::partition_dir_name(&topic.name, index),
                ));
            }
        }
    }
    if found.is_empty() {
        return found;
    }
    let dir = cluster.data_dir().join(PARTITIONS);
    let existing = move || {
        found
            .retain(|(_, name)| replica_dir::locate(&dir.join(name)).is_ok_and(|dir| dir.exists()));
        found
    };
    cluster
        .node
        .host()
        .spawn_blocking(existing)
        .await
        .unwrap_or_default()
}

/// Moves a replica's directory to `lost/N/NAME`, with the lowest free number, and returns that path.
fn move_durably(data_dir: &Path, name: &str) -> io::Result<PathBuf> {
    let (partitions, lost) = (data_dir.join(PARTITIONS), data_dir.join(LOST));
    let mut parents = (1_u64..).map(|number| lost.join(number.to_string()));
    let parent = parents.find(|parent| !parent.join(name).exists());
    let parent = parent.expect("some number is unused");
    fs::create_dir_all(&parent)?;
    fs::rename(
        replica_dir::locate(&partitions.join(name))?,
        parent.join(name),
    )?;
    for changed in [&*parent, &lost, data_dir, &partitions] {
        File::open(changed)?.sync_all()?;
    }
    Ok(parent.join(name))
}

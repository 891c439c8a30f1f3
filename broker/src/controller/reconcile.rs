//! Opens and removes this broker's replicas as the metadata says, and keeps their settings.

use super::{changes, members};
use crate::cluster::Cluster;
use crate::config::TopicConfig;
use crate::metadata::command::{Command, ReplicaRemoved};
use crate::metadata::deleted::Deleted;
use crate::metadata::image::{MetadataImage, PartitionMeta, Topic};
use crate::metadata::version::FIRST_WITH_REFERENCES;
use futures_util::stream::{self, StreamExt as _};
use kafka_protocol::error::ResponseError;
use std::collections::{HashMap, HashSet};
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;
use tidelog_replication::{GroupId, PartitionSpec, PeerAddress};
use tokio::sync::watch;
use tokio::time::Instant;

/// A new topic is not kept waiting for longer, however many there are.
const LOOK_PAUSE_MAX: Duration = Duration::from_millis(50);

/// Follows the image until `stop`. Nothing is removed because metadata lacks it: only the groups
/// the image lists as deleted are.
pub async fn run(
    cluster: Arc<Cluster>,
    mut changed: watch::Receiver<u64>,
    mut stop: watch::Receiver<bool>,
) {
    let mut opened: HashSet<GroupId> = HashSet::new();
    let mut removed = Deleted::default();
    let mut left = folders_here(&cluster).await;
    let mut configs: HashMap<GroupId, Arc<TopicConfig>> = HashMap::new();
    loop {
        changed.borrow_and_update();
        let began = Instant::now();
        // Of the image that is looked at: asked before it is taken.
        let current = cluster.node.metadata_is_current();
        let image = cluster.metadata.load_full();
        peers(&cluster, &image);
        for (group, folder) in image.deleted.since(&removed) {
            cluster.node.forget_leader(group);
            // Most of them were never here, or are gone for long.
            if cluster.node.knows(group) {
                remove(&cluster, group, folder, &image).await;
                opened.remove(&group);
                configs.remove(&group);
            }
        }
        removed = image.deleted.clone();
        // Older metadata may not know the later topic whose folder it is.
        if current {
            for folder in std::mem::take(&mut left) {
                if image.deleted.had_folder(&folder) {
                    remove_folder(&cluster, &folder, &image).await;
                }
            }
        }
        let mut failed = !drop_moved(&cluster, &image, &mut opened, &mut configs).await;
        let settings = cluster.settings();
        let mut missing = Vec::new();
        for topic in image.topics.values() {
            let config = settings.topic(topic);
            update_open(&cluster, topic, &config, &opened, &mut configs);
            for spec in missing_of(&cluster, topic, &config, &opened) {
                // A replica the journal does not know begins empty. Old metadata may name one whose
                // topic is deleted by now, in the folder of a later topic of the same name; or one
                // that was moved away, whose first voters would form the group once more beside
                // those that have it.
                if current || cluster.node.knows(spec.group) {
                    missing.push((spec, config.clone()));
                } else {
                    failed = true;
                }
            }
        }
        // Where thousands of topics are created one after another, each look is at all of them.
        let next_look = began + (began.elapsed() * 5).min(LOOK_PAUSE_MAX);
        failed |= !open(&cluster, missing, &mut opened, &mut configs).await;
        if !failed && current {
            cluster.node.all_replicas_open();
        }
        cluster.opened_index.store(
            if failed {
                0
            } else {
                image.applied_index.max(1)
            },
            Ordering::Release,
        );
        let pause = if failed && !current {
            Duration::from_millis(100)
        } else {
            Duration::from_secs(1)
        };
        let retry = async {
            if failed || !left.is_empty() || cluster.node.is_rebuilding() {
                tokio::time::sleep(pause).await;
            } else {
                std::future::pending::<()>().await;
            }
        };
        tokio::select! {
            result = members::next_change(&mut changed, next_look) => if result.is_err() { return },
            () = retry => {}
            _ = stop.wait_for(|s| *s) => return,
        }
    }
}

fn peers(cluster: &Cluster, image: &MetadataImage) {
    members::name_replicas(&cluster.node, image);
    for meta in image.brokers.values().filter(|b| b.id != cluster.id) {
        cluster.node.set_peer_address(PeerAddress {
            broker: meta.id,
            address: meta.peer_address.clone(),
        });
        cluster
            .node
            .expect_incarnation(meta.id, meta.incarnation.as_u128());
    }
    cluster.node.refuse(&image.retired);
    cluster
        .node
        .require_metadata_version(image.metadata_version());
    let references = image.metadata_version() >= FIRST_WITH_REFERENCES;
    cluster.node.allow_references(references);
    cluster.node.set_maintenance(image.in_maintenance());
    let joining = cluster.settings().broker.peer_hosts.clone();
    let joining = joining.split(',').filter(|host| !host.is_empty());
    cluster
        .node
        .set_joining_hosts(joining.map(str::to_owned).collect());
    cluster
        .node
        .set_move_rate(cluster.settings().broker.move_rate());
}

/// Gives the replicas of a topic that are open what the metadata say of them.
fn update_open(
    cluster: &Cluster,
    topic: &Topic,
    config: &Arc<TopicConfig>,
    opened: &HashSet<GroupId>,
    configs: &mut HashMap<GroupId, Arc<TopicConfig>>,
) {
    let open = topic.partitions.iter().filter(|partition| {
        partition.replicas.contains(&cluster.id) && opened.contains(&partition.group)
    });
    for partition in open {
        cluster.node.set_leaving(partition.group, false);
        cluster
            .node
            .set_replicas(partition.group, &partition.replicas);
        if configs.get(&partition.group) != Some(config) {
            if let Some(replica) = cluster.node.partition(partition.group) {
                replica.log().update_config(config.log.clone());
            }
            configs.insert(partition.group, config.clone());
        }
    }
}

/// The replicas of a topic that are to be opened here.
fn missing_of(
    cluster: &Cluster,
    topic: &Topic,
    config: &TopicConfig,
    opened: &HashSet<GroupId>,
) -> Vec<PartitionSpec> {
    let partitions = topic.partitions.iter().enumerate();
    let missing = partitions.filter(|(_, partition)| {
        partition.replicas.contains(&cluster.id) && !opened.contains(&partition.group)
    });
    let spec = |(index, partition): (usize, &PartitionMeta)| PartitionSpec {
        group: partition.group,
        topic: topic.name.clone(),
        topic_id: topic.id.into_bytes(),
        partition: index as i32,
        dir: cluster
            .data_dir()
            .join("partitions")
            .join(MetadataImage::folder(&topic.name, index)),
        replicas: partition.replicas.clone(),
        founders: if partition.founders.contains(&cluster.id) {
            partition.founders.clone()
        } else {
            Vec::new()
        },
        first_sequences: topic.first_sequences,
        config: config.log.clone(),
    };
    missing.map(spec).collect()
}

/// Runs of replicas that are opened at the same time.
const RUNS_AT_ONCE: usize = 8;
/// Most replicas of a run.
const RUN_MAX: usize = 64;

/// A replica that is to be opened, and the settings of its topic.
type Missing = (PartitionSpec, Arc<TopicConfig>);

/// Opens replicas; false when something could not be opened.
async fn open(
    cluster: &Cluster,
    missing: Vec<Missing>,
    opened: &mut HashSet<GroupId>,
    configs: &mut HashMap<GroupId, Arc<TopicConfig>>,
) -> bool {
    let mut all = true;
    let run = missing.len().div_ceil(RUNS_AT_ONCE).clamp(1, RUN_MAX);
    let runs: Vec<Vec<Missing>> = missing.chunks(run).map(<[_]>::to_vec).collect();
    let mut opening = stream::iter(runs)
        .map(|run: Vec<Missing>| async move {
            let specs = run.iter().map(|(spec, _)| spec.clone()).collect();
            (run, cluster.node.open_partitions(specs).await)
        })
        .buffer_unordered(RUNS_AT_ONCE);
    while let Some((run, done)) = opening.next().await {
        let replicas: HashMap<GroupId, _> = run.iter().map(|one| (one.0.group, one)).collect();
        for (group, done) in done {
            let Some((spec, config)) = replicas.get(&group) else {
                continue;
            };
            match done {
                Ok(_) => {
                    opened.insert(group);
                    configs.insert(group, config.clone());
                }
                Err(error) => {
                    all = false;
                    tracing::error!(
                        topic = spec.topic,
                        partition = spec.partition,
                        "cannot open the replica: {error}"
                    );
                }
            }
        }
    }
    all
}

/// Removes replicas of partitions that have moved elsewhere; false when it has to be tried again.
///
/// Between the removal's commit and the last answer this replica gives there must be nothing: the
/// partition may move back here meanwhile, and its leader must not count on what is being removed.
/// So the replica falls silent first.
async fn drop_moved(
    cluster: &Arc<Cluster>,
    image: &MetadataImage,
    opened: &mut HashSet<GroupId>,
    configs: &mut HashMap<GroupId, Arc<TopicConfig>>,
) -> bool {
    let mine = image
        .dropped
        .iter()
        .filter(|((id, _), _)| *id == cluster.id);
    let mut all = true;
    for ((_, group), dropped) in mine {
        let (group, me) = (*group, cluster.id.0);
        let say = |done| {
            let removed = ReplicaRemoved {
                broker: me,
                group: group.0,
                done,
            };
            changes::propose(cluster, Command::ReplicaRemoved(removed))
        };
        cluster.node.set_leaving(group, true);
        if let Err(refused) = say(false).await {
            // Wanted again: newer metadata say so. Otherwise nobody could be asked, and it is tried
            // again.
            tracing::debug!(group = group.0, "not removed: {}", refused.message);
            all &= refused.error == ResponseError::NoReassignmentInProgress;
            continue;
        }
        if let Err(error) = cluster.node.remove_replica(group).await {
            tracing::error!(group = group.0, "cannot remove the replica: {error}");
            all = false;
            continue;
        }
        opened.remove(&group);
        configs.remove(&group);
        let dir = cluster.data_dir().join("partitions").join(&dropped.folder);
        let gone = move || std::fs::remove_dir_all(dir);
        let _ = cluster.node.host().disk_work(gone).await;
        match say(true).await {
            Ok(_) => tracing::info!("{} has moved away and is removed", dropped.folder),
            Err(_) => all = false,
        }
    }
    all
}

/// Folders of replicas that are on the disk when the broker starts: a crash may have left some of
/// replicas that the journal does not know any more.
async fn folders_here(cluster: &Cluster) -> HashSet<String> {
    let dir = cluster.data_dir().join("partitions");
    let list = move || {
        let entries = std::fs::read_dir(dir).into_iter().flatten();
        let names = entries.filter_map(|e| e.ok()?.file_name().into_string().ok());
        names.collect()
    };
    cluster
        .node
        .host()
        .disk_work(list)
        .await
        .unwrap_or_default()
}

/// Removes the replica of a deleted partition.
async fn remove(cluster: &Cluster, group: GroupId, folder: &str, image: &MetadataImage) {
    if let Err(error) = cluster.node.remove_replica(group).await {
        tracing::error!(group = group.0, "cannot remove the replica: {error}");
    }
    remove_folder(cluster, folder, image).await;
}

/// Removes the folder of a deleted partition, unless a new topic of the same name has it.
async fn remove_folder(cluster: &Cluster, folder: &str, image: &MetadataImage) {
    let taken = folder
        .rsplit_once('-')
        .and_then(|(name, index)| {
            let index: usize = index.parse().ok()?;
            image.topic(name).map(|t| index < t.partitions.len())
        })
        .unwrap_or(false);
    if !taken {
        let dir = cluster.data_dir().join("partitions").join(folder);
        let gone = move || std::fs::remove_dir_all(dir);
        let _ = cluster.node.host().disk_work(gone).await;
    }
}

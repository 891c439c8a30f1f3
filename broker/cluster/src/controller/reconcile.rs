//! Opens and configures this broker's replicas to match the metadata, and has the others removed.

use super::{lost_journal, members, removal};
use crate::cluster::Cluster;
use futures_util::stream::{self, StreamExt as _};
use std::collections::{HashMap, HashSet};
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;
use tidelog_broker_metadata::config::TopicConfig;
use tidelog_broker_metadata::config::table::DynamicValues;
use tidelog_broker_metadata::metadata::deleted::Deleted;
use tidelog_broker_metadata::metadata::image::{MetadataImage, PartitionMeta, Topic};
use tidelog_broker_metadata::metadata::topics::Topics;
use tidelog_broker_metadata::metadata::version::FLOOR;
use tidelog_proto_recovery::Stage;
use tidelog_replication::{BrokerId, GroupId, PartitionSpec};
use tokio::time::Instant;

/// The longest delay between scans, and so before a new topic is opened, however many topics there
/// are.
const MAX_SCAN_DELAY: Duration = Duration::from_millis(50);

/// The state after a scan that left nothing to do.
struct Reconciled {
    topics: Topics,
    /// Replaced whenever the defaults of topics change.
    broker_settings: Arc<DynamicValues>,
    recovery: RecoveryState,
}

/// The position of the latest forced recovery and the absent brokers. They affect replicas whose
/// topics are unchanged.
type RecoveryState = (Option<(u64, Stage)>, Vec<BrokerId>);

/// Follows the image. A replica is never removed just because the metadata
/// lacks it, only if the image lists its group as deleted.
pub async fn run(cluster: Arc<Cluster>) {
    let mut changed = cluster.metadata_changes.clone();
    let mut opened: HashSet<GroupId> = HashSet::new();
    let mut removed = Deleted::default();
    let mut leftover_dirs = removal::list_replica_dirs(&cluster).await;
    let mut configs: HashMap<GroupId, Arc<TopicConfig>> = HashMap::new();
    let mut reconciled: Option<Reconciled> = None;
    let mut has_opened_all = false;
    loop {
        changed.borrow_and_update();
        let began = Instant::now();
        // Read before loading the image, so that it holds for that image.
        let current = cluster.node.metadata_is_current();
        let image = cluster.metadata.load_full();
        // Metadata from before the admission of this directory does not say which replicas are lost.
        let own_generation = cluster.node.incarnation().generation;
        let current = current && image.replacements.generation(cluster.id) == own_generation;
        update_peers(&cluster, &image);
        if cluster.is_below_floor(&image) {
            match changed.changed().await {
                Ok(()) => continue,
                Err(_) => return,
            }
        }
        // Before any replica is opened, because a later topic may use the same directory.
        for group in removal::remove_deleted(&cluster, &image, &removed).await {
            opened.remove(&group);
            configs.remove(&group);
        }
        removed = image.deleted.clone();
        // Stale metadata may not know a later topic that uses the same directory.
        if current {
            for dir_name in std::mem::take(&mut leftover_dirs) {
                if image.deleted.had_dir(&dir_name) {
                    removal::remove_replica_dir(&cluster, &dir_name, &image).await;
                }
            }
        }
        let newly_lost = match current {
            true => lost_journal::mark(&cluster, &image).await,
            false => HashSet::new(),
        };
        // A forced recovery waits for the closed replicas, and then replaces the lost ones.
        let mut failed = !lost_journal::keep_segments(&cluster, &image).await
            || !close_frozen(&cluster, &image, &mut opened).await
            || !newly_lost.is_empty();
        let settings = cluster.settings();
        let (mut missing, may_open) = (Vec::new(), !cluster.awaits_recovery(&image));
        let recovery = (image.recoveries.position(), image.replacements.absent());
        let is_usable = |last: &Reconciled| {
            Arc::ptr_eq(&last.broker_settings, &settings.broker) && last.recovery == recovery
        };
        let unchanged = reconciled.take().filter(is_usable).map(|last| last.topics);
        // Not only topics that differ: the last scan may have applied the settings of a later image,
        // which this one has reverted.
        for (_, topic) in image.topics.unshared(&unchanged.unwrap_or_default()) {
            let config = settings.topic(topic);
            update_open(&cluster, &image, topic, &config, &opened, &mut configs);
            for spec in missing_replicas(&cluster, &image, topic, &config, &opened) {
                if image.replacements.is_lost(cluster.id, spec.group)
                    || newly_lost.contains(&spec.group)
                    || image.recoveries.is_frozen(spec.group)
                {
                    continue;
                }
                // A replica that the journal does not know starts empty. Stale metadata may name
                // one whose topic has been deleted and whose directory now belongs to a later topic
                // of the same name. It may also name one that was reassigned away, whose founders
                // would bootstrap a second Raft group beside the real one. A rebuild relies on the
                // replica list to be current, even for a replica that it has already begun to copy.
                // So does a forced recovery on its choice.
                let needs_current = cluster.node.facts().is_rebuilding || spec.forced.is_some();
                if may_open && (current || cluster.node.has_group(spec.group) && !needs_current) {
                    missing.push((spec, config.clone()));
                } else {
                    failed = true;
                }
            }
        }
        // Batch changes while thousands are being created.
        let next_scan = began + (began.elapsed() * 5).min(MAX_SCAN_DELAY);
        failed |= !open(&cluster, missing, &mut opened, &mut configs).await;
        if !failed && current {
            if !std::mem::replace(&mut has_opened_all, true) {
                tracing::info!("the broker has opened its {} replicas", opened.len());
            }
            // A rebuild must not end while a replica that it has skipped can be reassigned back,
            // or is closed for a forced recovery.
            if !image.has_frozen_replica(cluster.id)
                && removal::dropped(&cluster, &image).next().is_none()
            {
                cluster.node.mark_all_replicas_open();
            }
            reconciled = (!cluster.node.facts().is_rebuilding).then(|| Reconciled {
                topics: image.topics.clone(),
                broker_settings: settings.broker.clone(),
                recovery,
            });
        }
        cluster.opened_index.store(
            if failed {
                0
            } else {
                image.applied_index.max(1)
            },
            Ordering::Release,
        );
        // After the other replicas are open, because no client waits for a removal.
        for (group, removal) in removal::remove_some_dropped(&cluster, &image).await {
            if removal.is_closed {
                opened.remove(&group);
                configs.remove(&group);
            }
            failed |= removal.needs_retry;
        }
        let backoff = if failed && !current {
            Duration::from_millis(100)
        } else {
            Duration::from_secs(1)
        };
        let retry = async {
            if failed || !leftover_dirs.is_empty() || cluster.node.facts().is_rebuilding {
                tokio::time::sleep(backoff).await;
            } else {
                std::future::pending::<()>().await;
            }
        };
        tokio::select! {
            result = members::next_change(&mut changed, next_scan) => if result.is_err() { return },
            () = retry => {}
        }
    }
}

fn update_peers(cluster: &Cluster, image: &MetadataImage) {
    members::update_metadata_replicas(&cluster.node, image);
    members::accept_registered_peers(&cluster.node, image);
    cluster
        .node
        .require_metadata_version(image.metadata_version());
    // A broker that cannot migrate must leave a directory that its old binary opens.
    if image.metadata_version() >= FLOOR {
        cluster.node.allow_state_files();
    }
    cluster.node.set_maintenance(image.in_maintenance());
    let brokers = image.brokers.iter();
    let distant = brokers.filter(|(_, broker)| {
        (cluster.config).is_other_rack(broker.rack.as_deref().unwrap_or_default())
    });
    (cluster.node).set_brokers_in_other_racks(distant.map(|(id, _)| *id).collect());
    let joining = cluster.settings().broker.peer_hosts.clone();
    let joining = joining.split(',').filter(|host| !host.is_empty());
    cluster
        .node
        .set_joining_hosts(joining.map(str::to_owned).collect());
    cluster
        .node
        .set_reassignment_rate(cluster.settings().broker.reassignment_rate());
}

/// Closes the replicas that a forced recovery has frozen. Returns false if the caller must retry.
async fn close_frozen(
    cluster: &Cluster,
    image: &MetadataImage,
    opened: &mut HashSet<GroupId>,
) -> bool {
    let Some((number, Stage::Choosing)) = image.recoveries.position() else {
        return true;
    };
    let groups = Vec::from_iter(image.recovering().map(|recovering| recovering.meta.group));
    let mut closing = stream::iter(groups)
        .map(|group| async move { (group, cluster.node.close_replica(group).await) })
        .buffer_unordered(CONCURRENT_BATCHES);
    let mut succeeded = true;
    while let Some((group, closed)) = closing.next().await {
        opened.remove(&group);
        if let Err(error) = closed {
            tracing::error!(group = group.0, "cannot close the replica: {error}");
            succeeded = false;
        }
    }
    if succeeded {
        cluster.recovery.closed_for.store(number, Ordering::Release);
    }
    succeeded
}

/// Applies the replica sets and configs in the metadata to a topic's open replicas.
fn update_open(
    cluster: &Cluster,
    image: &MetadataImage,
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
            .set_replicas(partition.group, &image.present(&partition.replicas));
        if configs.get(&partition.group) != Some(config) {
            if let Some(replica) = cluster.node.partition(partition.group) {
                replica.log().update_config(config.log.clone());
                replica.set_relayed(config.is_relayed);
            }
            configs.insert(partition.group, config.clone());
        }
    }
}

/// The replicas of a topic that this broker has yet to open.
fn missing_replicas(
    cluster: &Cluster,
    image: &MetadataImage,
    topic: &Topic,
    config: &TopicConfig,
    opened: &HashSet<GroupId>,
) -> Vec<PartitionSpec> {
    let partitions = topic.partitions.iter().enumerate();
    let missing = partitions.filter(|(_, partition)| {
        partition.replicas.contains(&cluster.id) && !opened.contains(&partition.group)
    });
    // The flag never changes, so a newer image has it too, unless the topic is about to be removed.
    let mirror = cluster.metadata.load().mirrors.get(&topic.name).cloned();
    let begins_as_mirror = mirror.is_some_and(|mirror| mirror.is_created_by_link);
    let spec = |(index, partition): (usize, &PartitionMeta)| PartitionSpec {
        group: partition.group,
        topic: topic.name.clone(),
        topic_id: topic.id.into_bytes(),
        partition: index as i32,
        dir: cluster
            .data_dir()
            .join("partitions")
            .join(MetadataImage::partition_dir_name(&topic.name, index)),
        replicas: image.present(&partition.replicas),
        initial_voters: if partition.founders.contains(&cluster.id) {
            partition.founders.clone()
        } else {
            Vec::new()
        },
        first_sequences: topic.first_sequences && !image.recoveries.is_restarted(partition.group),
        begins_as_mirror,
        forced: image.recoveries.start_of(partition.group),
        config: config.log.clone(),
    };
    missing.map(spec).collect()
}

/// The number of batches of replicas that are opened concurrently.
const CONCURRENT_BATCHES: usize = 8;
/// The most replicas in one batch.
const MAX_BATCH_SIZE: usize = 64;

/// A replica to open, and its topic's config.
type Missing = (PartitionSpec, Arc<TopicConfig>);

/// Opens replicas. Returns false if any failed to open.
async fn open(
    cluster: &Cluster,
    missing: Vec<Missing>,
    opened: &mut HashSet<GroupId>,
    configs: &mut HashMap<GroupId, Arc<TopicConfig>>,
) -> bool {
    let mut succeeded = true;
    let batch = missing
        .len()
        .div_ceil(CONCURRENT_BATCHES)
        .clamp(1, MAX_BATCH_SIZE);
    let batches: Vec<Vec<Missing>> = missing.chunks(batch).map(<[_]>::to_vec).collect();
    let mut opening = stream::iter(batches)
        .map(|batch: Vec<Missing>| async move {
            let specs = batch.iter().map(|(spec, _)| spec.clone()).collect();
            (batch, cluster.node.open_partitions(specs).await)
        })
        .buffer_unordered(CONCURRENT_BATCHES);
    while let Some((batch, done)) = opening.next().await {
        let replicas: HashMap<GroupId, _> = batch.iter().map(|one| (one.0.group, one)).collect();
        for (group, done) in done {
            let Some((spec, config)) = replicas.get(&group) else {
                continue;
            };
            match done {
                Ok(replica) => {
                    replica.set_relayed(config.is_relayed);
                    opened.insert(group);
                    configs.insert(group, config.clone());
                }
                Err(error) => {
                    succeeded = false;
                    tracing::error!(
                        topic = spec.topic,
                        partition = spec.partition,
                        "cannot open the replica: {error}"
                    );
                }
            }
        }
    }
    succeeded
}

//! Drives the reassignments of the partitions that this broker leads, and tells the node which brokers
//! belong to the cluster.

use super::changes::propose;
use crate::cluster::Cluster;
use crate::cluster::recovery::has_address_of_original;
use std::collections::{BTreeSet, HashSet};
use std::sync::Arc;
use std::time::Duration;
use tidelog_broker_metadata::metadata::command::{Command, FinishReassignment};
use tidelog_broker_metadata::metadata::image::{MetadataImage, PartitionMeta, Topic};
use tidelog_broker_metadata::metadata::topics::Topics;
use tidelog_replication::tasks;
use tidelog_replication::{BrokerId, GroupId, METADATA_GROUP, Node, PeerAddress, TargetMembers};
use tokio::sync::watch;
use tokio::task::JoinSet;
use tokio::time::Instant;

/// The interval between scans while reassignments are in progress.
const SCAN_INTERVAL: Duration = Duration::from_millis(100);
/// A scan of all partitions is followed by a pause of this many times its duration, up to a limit.
const FULL_SCAN_SHARE: u32 = 200;
const FULL_SCAN_PAUSE_MAX: Duration = Duration::from_secs(5);
/// The most Raft groups that change their membership concurrently.
const MAX_CONCURRENT_STEPS: usize = 50;

/// A partition that this broker leads and whose voters differ from its target.
struct PendingReassignment {
    group: GroupId,
    target: TargetMembers,
    /// The command that completes the reassignment. `None` if the metadata has no reassignment: a
    /// leader with stale metadata may have taken steps of one that was cancelled.
    finish: Option<FinishReassignment>,
}

/// Finds the pending reassignments without visiting every partition after each change.
struct Scanner {
    /// The topics at the last scan.
    topics: Topics,
    /// Topics with a reassignment in the metadata, or with one that is pending or under way here.
    watched: BTreeSet<String>,
    /// Whether leaders have changed since all partitions were scanned. A new leader may inherit the
    /// steps of a cancelled reassignment, which no metadata points to.
    needs_full_scan: bool,
    next_full_scan: Instant,
    /// The absent brokers at the last scan.
    absent: Vec<BrokerId>,
}

impl Scanner {
    fn scan(
        &mut self,
        cluster: &Cluster,
        image: &MetadataImage,
        busy: &HashSet<GroupId>,
    ) -> Vec<PendingReassignment> {
        let began = Instant::now();
        let absent = image.replacements.absent();
        self.needs_full_scan |= std::mem::replace(&mut self.absent, absent) != self.absent;
        let is_full = self.needs_full_scan && began >= self.next_full_scan;
        let mut known = std::mem::replace(&mut self.topics, image.topics.clone());
        let mut watched = std::mem::take(&mut self.watched);
        if is_full {
            known = Topics::default();
        }
        let mut pending = Vec::new();
        let mut visit = |topic: &Topic| {
            let before = pending.len();
            pending.extend(pending_reassignments(cluster, image, topic));
            let is_moving = topic.partitions.iter().any(|p| p.reassignment.is_some());
            // A step that is in flight may still add a learner, which only a later scan sees.
            let is_busy = topic.partitions.iter().any(|p| busy.contains(&p.group));
            if is_moving || is_busy || pending.len() > before {
                self.watched.insert(topic.name.clone());
            }
        };
        for (name, topic) in image.topics.unshared(&known) {
            watched.remove(name);
            visit(topic);
        }
        let unchanged = watched.iter().filter_map(|name| image.topic(name));
        unchanged.for_each(|topic| visit(topic));
        if is_full {
            self.needs_full_scan = false;
            let pause = began.elapsed() * FULL_SCAN_SHARE;
            self.next_full_scan = began + pause.min(FULL_SCAN_PAUSE_MAX);
        }
        pending
    }
}

/// Drives reassignments.
pub async fn run(cluster: Arc<Cluster>) {
    let mut changed = cluster.metadata_changes.clone();
    let mut leaders = cluster.node.watch_leaders();
    // A step without a majority takes seconds, so steps run concurrently.
    let mut steps: JoinSet<GroupId> = JoinSet::new();
    let mut busy: HashSet<GroupId> = HashSet::new();
    let mut scanner = Scanner {
        topics: Topics::default(),
        watched: BTreeSet::new(),
        needs_full_scan: true,
        next_full_scan: Instant::now(),
        absent: Vec::new(),
    };
    loop {
        changed.borrow_and_update();
        scanner.needs_full_scan |= leaders.borrow_and_update().has_changed();
        while let Some(ended) = steps.try_join_next() {
            if let Some(group) = tasks::propagate_panic(ended) {
                busy.remove(&group);
            }
        }
        let began = Instant::now();
        let image = cluster.metadata.load_full();
        for reassignment in scanner.scan(&cluster, &image, &busy) {
            if busy.len() < MAX_CONCURRENT_STEPS && busy.insert(reassignment.group) {
                let cluster = cluster.clone();
                steps.spawn(tasks::erased(async move {
                    step(&cluster, &reassignment).await;
                    reassignment.group
                }));
            }
        }
        // With thousands of partitions, limit scanning to a tenth of the time.
        let scan_time = began.elapsed();
        let next_scan = began + SCAN_INTERVAL.max(scan_time * 10);
        let again = async {
            if steps.is_empty() {
                if !scanner.needs_full_scan {
                    std::future::pending::<()>().await;
                }
                tokio::time::sleep_until(scanner.next_full_scan).await;
            }
            tokio::time::sleep_until(next_scan).await;
        };
        // A clone, so that the next scan still sees the change.
        let mut new_leaders = leaders.clone();
        tokio::select! {
            () = again => {}
            result = next_change(&mut changed, began + scan_time * 10) => if result.is_err() { return },
            result = next_change(&mut new_leaders, next_scan) => if result.is_err() { return },
        }
    }
}

/// Waits for a change and then until `next_scan`, to batch the changes that follow. Creating
/// thousands of topics or losing a broker causes many small changes.
pub async fn next_change(
    changed: &mut watch::Receiver<u64>,
    next_scan: Instant,
) -> Result<(), watch::error::RecvError> {
    changed.changed().await?;
    tokio::time::sleep_until(next_scan).await;
    Ok(())
}

/// The voters that a partition should have, and whether its reassignment may end with them. It waits
/// for the absent brokers of its target if it would leave fewer replicas without them.
fn target_voters(image: &MetadataImage, partition: &PartitionMeta) -> (Vec<BrokerId>, bool) {
    let [before, after] = partition.voter_sets().map(|set| image.present(set));
    match after.len() >= before.len().min(partition.target().len()) {
        true => (after, true),
        false => (image.present(&partition.replicas), false),
    }
}

fn pending_reassignments(
    cluster: &Cluster,
    image: &MetadataImage,
    topic: &Topic,
) -> Vec<PendingReassignment> {
    let mut pending = Vec::new();
    for (index, partition) in topic.partitions.iter().enumerate() {
        let leader = cluster.node.leader_of(partition.group);
        if leader.is_none_or(|info| info.leader != cluster.id) {
            continue;
        }
        let (voters, may_finish) = target_voters(image, partition);
        let reassignment = partition.reassignment.as_ref().filter(|_| may_finish);
        if reassignment.is_none() && cluster.node.consists_of(partition.group, &voters) {
            continue;
        }
        pending.push(PendingReassignment {
            group: partition.group,
            target: TargetMembers {
                voters,
                learners: BTreeSet::new(),
            },
            finish: reassignment.map(|r| FinishReassignment {
                topic_id: topic.id.as_bytes().to_vec(),
                partition: index as i32,
                id: r.id,
            }),
        });
    }
    pending
}

async fn step(cluster: &Cluster, pending: &PendingReassignment) {
    if !cluster
        .node
        .move_replicas(pending.group, &pending.target)
        .await
    {
        return;
    }
    // A majority of the new voters has committed the configuration, so the old replicas are no
    // longer needed.
    let Some(finish) = pending.finish.clone() else {
        return;
    };
    let finish = Command::FinishReassignment(finish);
    if let Err(error) = propose(cluster, finish).await {
        tracing::debug!(
            group = pending.group.0,
            "cannot complete reassignment: {}",
            error.message
        );
    }
}

/// Makes the node accept the data directories that the other brokers are registered with, and no
/// earlier ones.
pub fn accept_registered_peers(node: &Node, image: &MetadataImage) {
    for meta in image.brokers.values().filter(|b| b.id != node.broker()) {
        let peer = PeerAddress {
            broker: meta.id,
            address: match has_address_of_original(node, image, meta.id) {
                true => String::new(),
                false => meta.peer_address.clone(),
            },
        };
        if let Some(incarnation) = image.incarnation_of(meta.id) {
            node.accept_peer(peer, incarnation);
        }
    }
    let last_generation = |id: &BrokerId| (*id, image.replacements.generation(*id));
    node.set_unregistered(image.retired.iter().map(last_generation).collect());
}

/// Sets the replicas of the metadata group, in election preference order.
pub fn update_metadata_replicas(node: &Node, image: &MetadataImage) {
    let current = node.replicas(METADATA_GROUP);
    let members = node.members(METADATA_GROUP);
    let voters = members.into_iter().flat_map(|m| m.configs);
    let named = replicas_of(image, &current, voters.flatten());
    node.set_replicas(METADATA_GROUP, &named);
    node.set_cluster_size(named.len());
}

/// Only unregistered brokers are removed, so that a broker without metadata still knows from
/// `seed.brokers` where to fetch it. Brokers that are being decommissioned come last, or leadership
/// would return to a voter that has just transferred it in order to leave.
fn replicas_of(
    image: &MetadataImage,
    current: &[BrokerId],
    voters: impl Iterator<Item = BrokerId>,
) -> Vec<BrokerId> {
    let mut all: BTreeSet<BrokerId> = voters.chain(current.iter().copied()).collect();
    all.extend(image.brokers.keys());
    all.retain(|b| !image.retired.contains(b));
    let leaving = image.decommissioning();
    let mut replicas: Vec<BrokerId> = all.into_iter().collect();
    replicas.sort_by_key(|b| leaving.contains(b));
    replicas
}

#[cfg(test)]
mod tests {
    use super::*;
    use tidelog_broker_metadata::config::DECOMMISSION;
    use tidelog_broker_metadata::metadata::command::RegisterBroker;

    fn ids(ids: &[i32]) -> Vec<BrokerId> {
        ids.iter().copied().map(BrokerId).collect()
    }

    fn image(registered: &[i32], retired: &[i32]) -> MetadataImage {
        let mut image = MetadataImage::default();
        for id in registered {
            let broker = RegisterBroker {
                id: *id,
                ..RegisterBroker::default()
            };
            image.brokers.insert(BrokerId(*id), broker.meta());
        }
        image.retired = ids(retired).into_iter().collect();
        image
    }

    #[test]
    fn a_broker_without_metadata_keeps_its_seed_brokers() {
        let seeds = ids(&[1, 2, 3]);
        let none = std::iter::empty;
        assert_eq!(replicas_of(&image(&[], &[]), &seeds, none()), seeds);
        let joined = image(&[1, 3, 4], &[2]);
        assert_eq!(replicas_of(&joined, &seeds, none()), ids(&[1, 3, 4]));
        let voter = std::iter::once(BrokerId(5));
        assert_eq!(replicas_of(&joined, &seeds, voter), ids(&[1, 3, 4, 5]));
    }

    #[test]
    fn a_broker_that_is_decommissioned_is_not_the_preferred_metadata_leader() {
        let mut image = image(&[1, 2, 3], &[]);
        let switch = [(DECOMMISSION.to_owned(), "true".to_owned())];
        image
            .broker_configs
            .insert(Some(BrokerId(1)), switch.into());
        let replicas = replicas_of(&image, &[], std::iter::empty());
        assert_eq!(replicas, ids(&[2, 3, 1]));
    }
}

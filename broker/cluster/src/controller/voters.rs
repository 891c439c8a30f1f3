//! Moves the metadata group to the voters that [`super::seats`] chooses.

use super::members::next_change;
use super::seats::target_members;
use crate::cluster::Cluster;
use std::collections::BTreeSet;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;
use tidelog_broker_metadata::metadata::MetadataImage;
use tidelog_replication::{BrokerId, METADATA_GROUP, Members, TargetMembers};
use tokio::time::{Instant, sleep_until};

/// The interval between the steps of a change.
const STEP_INTERVAL: Duration = Duration::from_millis(100);
/// The interval between checks otherwise, because brokers die and return without a metadata change.
const CHECK_INTERVAL: Duration = Duration::from_secs(1);

pub async fn run(cluster: Arc<Cluster>) {
    let mut changed = cluster.metadata_changes.clone();
    let mut leaders = cluster.node.watch_leaders();
    loop {
        changed.borrow_and_update();
        leaders.borrow_and_update();
        let next_step = Instant::now() + STEP_INTERVAL;
        let image = cluster.metadata.load_full();
        let next_check = match step(&cluster, &image).await {
            true => cluster.node.next_tick(CHECK_INTERVAL),
            false => next_step,
        };
        cluster
            .voters_index
            .store(image.applied_index, Ordering::Release);
        drop(image);
        tokio::select! {
            () = sleep_until(next_check) => {}
            result = changed.changed() => if result.is_err() { return },
            result = next_change(&mut leaders, next_step) => if result.is_err() { return },
        }
    }
}

/// Takes one step towards the target voters of the metadata group. Returns true if this broker has
/// nothing to do.
async fn step(cluster: &Cluster, image: &MetadataImage) -> bool {
    if cluster.node.metadata_leader() != Some(cluster.id) {
        return true;
    }
    let Some(members) = cluster.node.members(METADATA_GROUP) else {
        return true;
    };
    let mut alive = cluster.node.alive_brokers();
    // Such a broker cannot vote, so it gets no seat, and no other voter gives one up meanwhile.
    alive.retain(|id| !cluster.node.disk_faults(*id).hangs);
    let target = target_members(image, &members, &alive, &cluster.dead_brokers());
    if removes_voter_next(&members, &target) && !has_live_majority(cluster, image, &target).await {
        return false;
    }
    cluster.node.move_replicas(METADATA_GROUP, &target).await
}

/// Whether the next step towards `target` may begin the removal of a voter.
fn removes_voter_next(members: &Members, target: &TargetMembers) -> bool {
    let is_member = |b: &BrokerId| members.is_voter(*b) || members.learners.contains(b);
    let removes = |voters: &BTreeSet<BrokerId>| voters.iter().any(|b| !target.voters.contains(b));
    matches!(&members.configs[..], [voters] if removes(voters))
        && target.voters.iter().chain(&target.learners).all(is_member)
}

/// Whether a majority of the target voters has `image`, which has caused the change. A broker that
/// hangs counts as alive until it is suspected, and a joint configuration that needs it could be
/// neither committed nor withdrawn.
async fn has_live_majority(
    cluster: &Cluster,
    image: &MetadataImage,
    target: &TargetMembers,
) -> bool {
    let Some(quorum) = cluster.node.quorum().await else {
        return false;
    };
    let replicas = quorum.voters.iter().chain(&quorum.observers);
    let current = replicas.filter(|replica| {
        target.voters.contains(&replica.broker) && replica.log_end > Some(image.applied_index)
    });
    current.count() * 2 > target.voters.len()
}

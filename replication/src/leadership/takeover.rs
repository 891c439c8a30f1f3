//! Replaces a live leader that cannot commit, and has not managed to transfer its leadership.
//!
//! A transfer needs the leader to act, and to send its whole log. If its disk hangs or its paths are lossy,
//! its followers therefore refuse its appends for a short time. Its leases then expire, and an ordinary
//! election follows. To Raft, that is a loss of messages.

use crate::connectivity::Fitness;
use crate::group::RaftGroup;
use crate::ids::BrokerId;
use crate::registry::NodeShared;
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;
use tokio::time::{Instant, sleep_until};

const CHECK_INTERVAL: Duration = Duration::from_millis(500);
/// The time that the leader has for a transfer.
const TRANSFER_TIME: Duration = Duration::from_secs(3);
/// If no election has succeeded after this time, the followers accept the leader again.
const ATTEMPT_TIME: Duration = Duration::from_secs(4);
/// The time from one attempt to the next.
const ATTEMPT_INTERVAL: Duration = Duration::from_secs(30);

pub async fn run(shared: Arc<NodeShared>) {
    let mut unfit_since = BTreeMap::new();
    loop {
        sleep_until(shared.transport.next_tick(CHECK_INTERVAL)).await;
        let now = Instant::now();
        let before = std::mem::take(&mut unfit_since);
        let mut replaced = BTreeMap::new();
        for group in groups_of_troubled_leaders(&shared) {
            if let (Some(leader), epoch) = group.leader()
                && has_fitter_majority(&shared, &group, leader)
            {
                let since = before.get(&(group.id, epoch)).copied().unwrap_or(now);
                unfit_since.insert((group.id, epoch), since);
                replaced.extend(is_attempt_due(now - since).then_some((group.id, leader)));
            }
        }
        if **shared.replaced_leaders.load() != replaced {
            shared.replaced_leaders.store(Arc::new(replaced));
            shared.request_election_check();
        }
    }
}

fn hangs(shared: &NodeShared, broker: BrokerId) -> bool {
    shared.disks.of(broker).faults.hangs
}

/// A healthy cluster has none, and its groups are not scanned.
fn groups_of_troubled_leaders(shared: &NodeShared) -> Vec<Arc<RaftGroup>> {
    let all = shared.transport.connectivity();
    let peers = all
        .up()
        .iter()
        .filter(|id| **id != shared.transport.identity.broker);
    let troubled =
        Vec::from_iter(peers.filter(|id| all.affected().contains(id) || hangs(shared, **id)));
    if troubled.is_empty() {
        return Vec::new();
    }
    shared.filter_groups(|group| {
        group
            .leader()
            .0
            .is_some_and(|leader| troubled.contains(&&leader))
    })
}

/// Whether `leader` cannot commit, while this replica belongs to a majority that can.
fn has_fitter_majority(shared: &NodeShared, group: &RaftGroup, leader: BrokerId) -> bool {
    let is_sound =
        |id| shared.transport.is_available(id) && shared.fitness(id, group) > Fitness::Impaired;
    (hangs(shared, leader) || shared.fitness(leader, group) == Fitness::Impaired)
        && is_sound(shared.transport.identity.broker)
        && group.may_campaign()
        && group
            .inspect(|raft| raft.members().clone())
            .majority(is_sound)
}

fn is_attempt_due(unfit_for: Duration) -> bool {
    let overdue = unfit_for.checked_sub(TRANSFER_TIME);
    overdue.is_some_and(|time| {
        time.as_millis() % ATTEMPT_INTERVAL.as_millis() < ATTEMPT_TIME.as_millis()
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_leader_that_cannot_be_replaced_is_refused_only_briefly() {
        let due = (0..60).filter(|seconds| is_attempt_due(Duration::from_secs(*seconds)));
        assert_eq!(Vec::from_iter(due), [3, 4, 5, 6, 33, 34, 35, 36]);
    }
}

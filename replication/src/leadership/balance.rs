//! Leader balancing: moves leadership back to preferred replicas, and off brokers that are in
//! maintenance, cannot write or have a faulty network.

use crate::connectivity::Fitness;
use crate::group::RaftGroup;
use crate::ids::BrokerId;
use crate::registry::NodeShared;
use crate::tasks;
use std::cmp::Reverse;
use std::collections::{BTreeSet, HashMap, HashSet};
use std::sync::Arc;
use std::time::Duration;
use tidelog_proto_peer::peer::{self as wire, message::Body};
use tidelog_storage::ids::GroupId;
use tokio::time::{Instant, sleep_until};

const BALANCE_INTERVAL: Duration = Duration::from_millis(1000);
/// If a leader transfer has not completed within this time, any live replica becomes the target.
const TRANSFER_TIMEOUT: Duration = Duration::from_millis(900);
/// The transfers of one round. A fault does not leave the time to spread them out.
const TRANSFERS_MAX: usize = 50;
const URGENT_TRANSFERS_MAX: usize = 1_000;
/// A broker that cannot write keeps its leaderships for this long. The disks of replicas often fill up or
/// hang together, and a new leader serves no reads until it has applied the last records. After this time,
/// a follower has either applied them or reported the same fault.
const WRITE_FAULT_DELAY: Duration = Duration::from_millis(1500);
/// Delay before a follower asks for the commit index. The leader normally sends it sooner.
const COMMIT_REQUEST_DELAY: Duration = Duration::from_secs(5);
/// Timeout for the leader to confirm its leadership.
const BARRIER_TIMEOUT: Duration = Duration::from_secs(2);

/// Transfers leadership to preferred replicas that have caught up (if
/// `rebalance` is set) and off this broker while another replica is fitter, retries
/// stalled transfers, and refreshes the commit index of lagging followers.
///
/// Leadership moves back only after the brokers and their paths have been stable for `rebalance`:
/// consumer groups move with their coordinators, and should not move again before they have
/// settled. It does not move back to a broker whose line and disk are busy with catching up.
pub async fn balance(shared: Arc<NodeShared>, rebalance: Option<Duration>) {
    let mut live_brokers: HashSet<BrokerId> = HashSet::new();
    let mut stable_since = Instant::now();
    let mut was_affected = BTreeSet::new();
    let mut was_stable = false;
    let mut lagging = HashMap::new();
    let mut idle_rounds = 0;
    let mut unwritable_since = None;
    // When each peer's disk last had a fault, if that is recent. Only that peer must wait for it.
    let mut faulty_at = HashMap::new();
    let mut maintenance = shared.maintenance.subscribe();
    let me = shared.transport.identity.broker;
    loop {
        let fitness_changed = tokio::select! {
            () = sleep_until(shared.transport.next_tick(BALANCE_INTERVAL)) => false,
            Ok(()) = maintenance.changed() => true,
            () = shared.disks.fault_changed.notified() => true,
        };
        let now = Instant::now();
        let affected = shared.transport.connectivity().affected().clone();
        let can_write = |broker| !shared.disks.of(broker).faults.any();
        let may_be_unfit =
            !can_write(me) || affected.contains(&me) || maintenance.borrow().contains(&me);
        unwritable_since = (!can_write(me)).then(|| unwritable_since.unwrap_or(now));
        let awaits_disk_reports =
            unwritable_since.is_some_and(|since| now - since < WRITE_FAULT_DELAY);
        // Keep checking while draining: a transfer may have to wait for a follower to catch up.
        let mut changed = may_be_unfit || fitness_changed;
        let alive = shared
            .transport
            .peers()
            .into_iter()
            .filter(|peer| peer.is_alive());
        let alive: HashSet<BrokerId> = alive.map(|peer| peer.id).collect();
        if alive != live_brokers || affected != was_affected {
            (live_brokers, was_affected) = (alive, affected);
            stable_since = now;
            changed = true;
        }
        let stable = rebalance.is_some_and(|stable| now.duration_since(stable_since) >= stable);
        changed |= stable != std::mem::replace(&mut was_stable, stable);
        let peers = shared.transport.peers();
        let faulty = peers.iter().filter(|peer| !can_write(peer.id));
        faulty_at.extend(faulty.map(|peer| (peer.id, now)));
        let faulty_before = faulty_at.len();
        faulty_at.retain(|_, at| now - *at < rebalance.unwrap_or_default());
        changed |= faulty_at.len() < faulty_before;
        let catching_up = peers
            .iter()
            .filter(|peer| peer.is_alive() && peer.is_catching_up());
        let catching_up: Vec<BrokerId> = catching_up.map(|peer| peer.id).collect();
        changed |= !catching_up.is_empty();
        // In a stable cluster, avoid scanning thousands of groups every second.
        idle_rounds = if changed || !lagging.is_empty() || !shared.transfers.lock().is_empty() {
            0
        } else {
            idle_rounds + 1
        };
        if idle_rounds > 10 && idle_rounds % 15 != 0 {
            continue;
        }
        request_commit_indexes(&shared, &mut lagging);
        let mut transfers = 0;
        shared
            .transfers
            .lock()
            .retain(|group, (epoch, _)| is_transfer_pending(&shared, *group, *epoch));
        for group in shared.groups() {
            let (leader, epoch) = group.leader();
            if leader != Some(shared.transport.identity.broker) {
                continue;
            }
            let transfer = shared.transfers.lock().get(&group.id).copied();
            // If the transferee did not take over, choose any other replica.
            let transferee = match transfer {
                Some((_, since)) if now.duration_since(since) < TRANSFER_TIMEOUT => None,
                Some(_) => best_transferee(&shared, &group),
                None if awaits_disk_reports => None,
                None if may_be_unfit && shared.fitness(me, &group) < Fitness::Fit => {
                    fitter_transferee(&shared, &group)
                }
                None => group.replicas().first().copied().filter(|preferred| {
                    stable
                        && *preferred != me
                        && !catching_up.contains(preferred)
                        && !faulty_at.contains_key(preferred)
                        && shared.fitness(*preferred, &group) == Fitness::Fit
                        && shared.transport.is_available(*preferred)
                        && group.is_ready_leader()
                        && group.is_voter(*preferred)
                        && is_caught_up(&group, *preferred)
                }),
            };
            let is_urgent = || shared.fitness(me, &group) <= Fitness::Impaired;
            if (transfers < TRANSFERS_MAX || transfers < URGENT_TRANSFERS_MAX && is_urgent())
                && let Some(transferee) = transferee
            {
                transfers += 1;
                start_transfer(&shared, &group, epoch, transferee);
            }
        }
    }
}

/// Whether this broker still leads the group in the epoch in which it started a transfer.
fn is_transfer_pending(shared: &NodeShared, group: GroupId, epoch: i32) -> bool {
    shared
        .group(group)
        .is_some_and(|group| group.leader() == (Some(shared.transport.identity.broker), epoch))
}

/// Transfers the leadership of `epoch` to `transferee`. [`balance`] retries if the transfer stalls.
pub fn start_transfer(
    shared: &NodeShared,
    group: &Arc<RaftGroup>,
    epoch: i32,
    transferee: BrokerId,
) {
    let since = Instant::now();
    shared.transfers.lock().insert(group.id, (epoch, since));
    group.transfer_leader(transferee);
}

/// The first of the fittest replicas that can take over immediately, if it is fitter than this one.
fn fitter_transferee(shared: &NodeShared, group: &RaftGroup) -> Option<BrokerId> {
    let me = shared.transport.identity.broker;
    // A vote counts only once it is synced. A transfer that no election can follow would leave the
    // group without a leader.
    let can_vote = |r: BrokerId| {
        shared.disks.of(r).can_sync()
            && match r == me {
                true => !shared.journal.is_out_of_space(),
                false => shared.transport.is_alive(r),
            }
    };
    // A leader whose disk has a fault may never apply its first entry.
    let is_settled = group.is_ready_leader() || shared.disks.of(me).faults.any();
    if !is_settled || !group.inspect(|raft| raft.members().majority(can_vote)) {
        return None;
    }
    let members = group.members();
    let is_eligible = |r: &BrokerId| {
        *r != me
            && members.is_voter(*r)
            && shared.fitness(*r, group) > shared.fitness(me, group)
            && shared.transport.is_available(*r)
            && is_caught_up(group, *r)
    };
    let replicas = group.replicas();
    let eligible = replicas.iter().copied().filter(is_eligible);
    eligible.min_by_key(|r| Reverse(shared.fitness(*r, group)))
}

/// Of the fittest live voters, the one with the longest log.
pub fn best_transferee(shared: &NodeShared, group: &RaftGroup) -> Option<BrokerId> {
    let matched = group.matched().unwrap_or_default();
    let members = group.members();
    group
        .replicas()
        .iter()
        .copied()
        .filter(|r| *r != shared.transport.identity.broker && shared.transport.is_available(*r))
        .filter(|r| members.is_voter(*r))
        .max_by_key(|r| {
            (
                shared.fitness(*r, group),
                matched.get(r).copied().unwrap_or(0),
            )
        })
}

/// A follower learns the commit index from the leader's next message, or from a delayed
/// notification. If that notification is lost and nothing more is written, the follower has to ask
/// the leader.
fn request_commit_indexes(shared: &NodeShared, lagging: &mut HashMap<GroupId, (u64, Instant)>) {
    let now = Instant::now();
    let me = shared.transport.identity.broker;
    let mut still_lagging = HashMap::new();
    let follows = |group: &RaftGroup| group.leader().0.is_some_and(|leader| leader != me);
    let followers = shared.filter_groups(follows);
    for group in followers
        .iter()
        .filter(|group| lags(shared, group) && !group.is_copying())
    {
        let applied = group.machine.applied_index();
        let before = lagging
            .get(&group.id)
            .filter(|(index, _)| *index == applied);
        let mut since = before.map_or(now, |(_, since)| *since);
        if now.duration_since(since) >= COMMIT_REQUEST_DELAY
            && let Some(leader) = group.leader().0
            && let Some(peer) = shared.transport.peer(leader)
        {
            since = now;
            // The leader confirms its majority with messages that carry the commit index.
            let group = group.id.0;
            tasks::spawn(async move {
                let request = peer.request(group, Body::Barrier(wire::Barrier {}), BARRIER_TIMEOUT);
                if let Err(error) = request.await {
                    tracing::debug!(
                        group,
                        "cannot request the commit index from the leader: {error}"
                    );
                }
            });
        }
        still_lagging.insert(group.id, (applied, since));
    }
    *lagging = still_lagging;
}

/// Whether this follower has unapplied log entries, or has not caught up with its live leader.
fn lags(shared: &NodeShared, group: &RaftGroup) -> bool {
    let is_alive = |leader| shared.transport.is_alive(leader);
    group.machine.applied_end() < group.log_end()
        || group.leader().0.is_some_and(is_alive) && !group.is_caught_up()
}

pub fn is_caught_up(group: &RaftGroup, replica: BrokerId) -> bool {
    /// Maximum lag of a transferee, in entries. It receives the missing entries during the
    /// transfer.
    const LAG_MAX: u64 = 64;
    lags_at_most(group, replica, LAG_MAX) || group.waits_only_for_relay(replica)
}

/// Whether a member is known to have the leader's log up to `index`.
pub fn has_replicated(group: &RaftGroup, replica: BrokerId, index: u64) -> bool {
    group
        .matched()
        .and_then(|matched| matched.get(&replica).copied())
        .is_some_and(|matched| matched >= index.max(1))
}

/// Whether a member is known to lag the leader's log by at most `entries`.
fn lags_at_most(group: &RaftGroup, replica: BrokerId, entries: u64) -> bool {
    let last = group.last_index();
    group
        .matched()
        .and_then(|matched| matched.get(&replica).copied())
        .is_some_and(|matched| matched > 0 && matched + entries >= last)
}

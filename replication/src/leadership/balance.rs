//! Leader balancing: moves leadership back to preferred replicas and off brokers in maintenance.

use crate::group::Group;
use crate::ids::BrokerId;
use crate::registry::NodeShared;
use std::collections::{HashMap, HashSet};
use std::sync::Arc;
use std::time::Duration;
use tidelog_proto_peer::peer::{self as wire, message::Body};
use tidelog_storage::ids::GroupId;
use tokio::sync::watch;
use tokio::time::{Instant, sleep_until};

const BALANCE_INTERVAL: Duration = Duration::from_millis(1000);
/// If a leader transfer has not completed within this time, any live replica becomes the target.
const STUCK_AFTER: Duration = Duration::from_millis(900);
const TRANSFERS_MAX: usize = 50;
/// Delay before a follower asks for the commit index. The leader normally sends it sooner.
const ASK_AFTER: Duration = Duration::from_secs(5);
/// Timeout for the leader to confirm its leadership.
const BARRIER_LIMIT: Duration = Duration::from_secs(2);

/// Runs until `stop`. Transfers leadership to preferred replicas that have caught up (if
/// `rebalance` is set) and off this broker while it is in maintenance, retries stalled transfers,
/// and refreshes the commit index of lagging followers.
///
/// Leadership moves back only after the set of live brokers has been stable for `rebalance`:
/// consumer groups move with their coordinators, and should not move again before they have
/// settled.
pub async fn balance(
    shared: Arc<NodeShared>,
    rebalance: Option<Duration>,
    mut stop: watch::Receiver<bool>,
) {
    let mut living: HashSet<BrokerId> = HashSet::new();
    let mut quiet_since = Instant::now();
    let mut was_quiet = false;
    let mut behind = HashMap::new();
    let mut calm = 0;
    let mut maintenance = shared.maintenance.subscribe();
    let me = shared.transport.identity.broker;
    loop {
        let maintenance_changed = tokio::select! {
            () = sleep_until(shared.transport.next_beat(BALANCE_INTERVAL)) => false,
            Ok(()) = maintenance.changed() => true,
            _ = stop.wait_for(|s| *s) => return,
        };
        let now = Instant::now();
        let leaves = maintenance.borrow_and_update().contains(&me);
        // Keep checking during maintenance: a transfer may have to wait for a follower to catch up.
        let mut changed = leaves || maintenance_changed;
        let alive = shared
            .transport
            .peers()
            .into_iter()
            .filter(|peer| peer.is_alive());
        let alive: HashSet<BrokerId> = alive.map(|peer| peer.id).collect();
        if alive != living {
            living = alive;
            quiet_since = now;
            changed = true;
        }
        let quiet = rebalance.is_some_and(|quiet| now.duration_since(quiet_since) >= quiet);
        changed |= quiet != std::mem::replace(&mut was_quiet, quiet);
        // In a stable cluster, avoid scanning thousands of groups every second.
        calm = if changed || !behind.is_empty() || !shared.handed.lock().is_empty() {
            0
        } else {
            calm + 1
        };
        if calm > 10 && calm % 15 != 0 {
            continue;
        }
        ask_what_is_committed(&shared, &mut behind);
        let mut transfers = 0;
        shared
            .handed
            .lock()
            .retain(|group, (epoch, _)| still_hands_over(&shared, *group, *epoch));
        for group in shared.groups() {
            let (leader, epoch) = group.leader();
            if leader != Some(shared.transport.identity.broker) {
                continue;
            }
            let handed = shared.handed.lock().get(&group.id).copied();
            // If the transferee did not take over, choose any other replica.
            let heir = match handed {
                Some((_, since)) if now.duration_since(since) < STUCK_AFTER => None,
                Some(_) => any_heir(&shared, &group),
                None if leaves => stand_in(&shared, &group),
                None => group.replicas().first().copied().filter(|preferred| {
                    quiet
                        && *preferred != me
                        && !shared.is_in_maintenance(*preferred)
                        && shared.transport.is_staying(*preferred)
                        && group.is_ready_leader()
                        && group.is_voter(*preferred)
                        && is_caught_up(&group, *preferred)
                }),
            };
            if transfers < TRANSFERS_MAX
                && let Some(heir) = heir
            {
                transfers += 1;
                hand_to(&shared, &group, epoch, heir);
            }
        }
    }
}

/// Whether this broker still leads the group in the epoch in which it started a transfer.
fn still_hands_over(shared: &NodeShared, group: GroupId, epoch: i32) -> bool {
    shared
        .group(group)
        .is_some_and(|group| group.leader() == (Some(shared.transport.identity.broker), epoch))
}

/// Transfers the leadership of `epoch` to `transferee`. [`balance`] retries if the transfer stalls.
pub fn hand_to(shared: &NodeShared, group: &Arc<Group>, epoch: i32, heir: BrokerId) {
    let since = Instant::now();
    shared.handed.lock().insert(group.id, (epoch, since));
    group.transfer_leader(heir);
}

/// The transferee for a broker in maintenance: the first other replica that can take over
/// immediately.
fn stand_in(shared: &NodeShared, group: &Group) -> Option<BrokerId> {
    let me = shared.transport.identity.broker;
    let members = group.members();
    let can = |r: &BrokerId| {
        *r != me
            && members.is_voter(*r)
            && !shared.is_in_maintenance(*r)
            && shared.transport.is_staying(*r)
            && is_caught_up(group, *r)
    };
    if !group.is_ready_leader() {
        return None;
    }
    group.replicas().iter().copied().find(can)
}

/// The live voter with the longest log. A broker in maintenance is chosen only if there is no
/// other.
pub fn any_heir(shared: &NodeShared, group: &Group) -> Option<BrokerId> {
    let matched = group.matched().unwrap_or_default();
    let members = group.members();
    group
        .replicas()
        .iter()
        .copied()
        .filter(|r| *r != shared.transport.identity.broker && shared.transport.is_staying(*r))
        .filter(|r| members.is_voter(*r))
        .max_by_key(|r| {
            let wanted = !shared.is_in_maintenance(*r);
            (wanted, matched.get(r).copied().unwrap_or(0))
        })
}

/// A follower learns the commit index from the leader's next message, or from a delayed
/// notification. If that notification is lost and nothing more is written, the follower has to ask
/// the leader.
fn ask_what_is_committed(shared: &NodeShared, behind: &mut HashMap<GroupId, (u64, Instant)>) {
    let now = Instant::now();
    let me = shared.transport.identity.broker;
    let mut still = HashMap::new();
    let follows = |group: &Group| group.leader().0.is_some_and(|leader| leader != me);
    for group in shared.groups_that(|group| follows(group) && lags(group)) {
        let applied = group.machine.applied_index();
        let before = behind.get(&group.id).filter(|(index, _)| *index == applied);
        let mut since = before.map_or(now, |(_, since)| *since);
        if now.duration_since(since) >= ASK_AFTER
            && let Some(leader) = group.leader().0
            && let Some(peer) = shared.transport.peer(leader)
        {
            since = now;
            // The leader confirms its majority with messages that carry the commit index.
            let group = group.id.0;
            tokio::spawn(async move {
                let asked = peer.request(group, Body::Barrier(wire::Barrier {}), BARRIER_LIMIT);
                if let Err(error) = asked.await {
                    tracing::debug!(
                        group,
                        "cannot request the commit index from the leader: {error}"
                    );
                }
            });
        }
        still.insert(group.id, (applied, since));
    }
    *behind = still;
}

/// Whether this replica has unapplied log entries.
fn lags(group: &Group) -> bool {
    group.machine.applied_end() < group.log_end()
}

pub fn is_caught_up(group: &Group, replica: BrokerId) -> bool {
    /// Maximum lag of a transferee, in entries. It receives the missing entries during the
    /// transfer.
    const LAG_MAX: u64 = 64;
    lacks_at_most(group, replica, LAG_MAX)
}

/// Whether a member is known to have the leader's log up to `index`.
pub fn has(group: &Group, replica: BrokerId, index: u64) -> bool {
    group
        .matched()
        .and_then(|matched| matched.get(&replica).copied())
        .is_some_and(|matched| matched >= index.max(1))
}

/// Whether a member is known to lag the leader's log by at most `entries`.
fn lacks_at_most(group: &Group, replica: BrokerId, entries: u64) -> bool {
    let last = group.last_index();
    group
        .matched()
        .and_then(|matched| matched.get(&replica).copied())
        .is_some_and(|matched| matched > 0 && matched + entries >= last)
}

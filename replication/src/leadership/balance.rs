//! Brings leadership to where it belongs: to the preferred replicas that are back, and away from
//! brokers in maintenance.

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
/// Leadership that was handed over and not taken by then goes to any living replica.
const STUCK_AFTER: Duration = Duration::from_millis(900);
const TRANSFERS_MAX: usize = 50;
/// Leaders tell of commits by themselves sooner than that.
const ASK_AFTER: Duration = Duration::from_secs(5);
/// How long a leader may take to prove that it leads.
const BARRIER_LIMIT: Duration = Duration::from_secs(2);

/// Hands leadership to preferred replicas that are back and caught up (with `rebalance`), away from
/// this broker while it is in maintenance, sees to it that what was handed over is taken, and
/// brings followers up to what is committed, until `stop`.
///
/// Leadership goes back when no broker has come or gone for as long as `rebalance` says: consumer
/// groups move with their coordinators, and should not move again before they have settled.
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
        // What has to leave may have to wait for a follower.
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
        // When nothing moves, thousands of groups need not be looked at every second.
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
            // When the heir did not come forward, somebody has to.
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

/// Whether this broker still leads in an epoch that it gives up.
fn still_hands_over(shared: &NodeShared, group: GroupId, epoch: i32) -> bool {
    shared
        .group(group)
        .is_some_and(|group| group.leader() == (Some(shared.transport.identity.broker), epoch))
}

/// Hands leadership of `epoch` to `heir`, and has [`balance`] see to it that someone takes it.
pub fn hand_to(shared: &NodeShared, group: &Arc<Group>, epoch: i32, heir: BrokerId) {
    let since = Instant::now();
    shared.handed.lock().insert(group.id, (epoch, since));
    group.transfer_leader(heir);
}

/// Who leads instead of this broker while it is in maintenance: the first other replica that can at
/// once.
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

/// The living replica that lacks least; one in maintenance only when there is no other.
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

/// A follower learns with its leader's next message what is committed, or a while later. When that was
/// lost and nothing is written, the leader is asked.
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
            // What is committed comes with the messages that prove the leader's majority.
            let group = group.id.0;
            tokio::spawn(async move {
                let asked = peer.request(group, Body::Barrier(wire::Barrier {}), BARRIER_LIMIT);
                if let Err(error) = asked.await {
                    tracing::debug!(group, "asking what is committed: {error}");
                }
            });
        }
        still.insert(group.id, (applied, since));
    }
    *behind = still;
}

/// Whether not all of its log is applied here.
fn lags(group: &Group) -> bool {
    group.machine.applied_end() < group.log_end()
}

pub fn is_caught_up(group: &Group, replica: BrokerId) -> bool {
    /// Entries a follower may lack and still be handed leadership: it gets them with the hand-over.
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

/// Whether a member is known to have all but `entries` of the leader's log.
fn lacks_at_most(group: &Group, replica: BrokerId, entries: u64) -> bool {
    let last = group.last_index();
    group
        .matched()
        .and_then(|matched| matched.get(&replica).copied())
        .is_some_and(|matched| matched > 0 && matched + entries >= last)
}

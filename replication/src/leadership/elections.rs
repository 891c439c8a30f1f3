//! Starts elections in groups whose leader is dead or unknown.

use super::detector::leader_lives;
use crate::group::Group;
use crate::ids::BrokerId;
use crate::ids::METADATA_GROUP;
use crate::raft::Raft;
use crate::registry::NodeShared;
use std::collections::HashMap;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;
use tidelog_storage::ids::GroupId;
use tokio::sync::{Notify, Semaphore, watch};
use tokio::task::JoinHandle;
use tokio::time::{Instant, sleep_until, timeout};

/// Interval between scans while some group has no live leader.
const ELECT_INTERVAL: Duration = Duration::from_millis(40);
/// Scanning thousands of groups takes time from their leaders. The interval grows to keep scans
/// under a tenth of the time, up to this maximum.
const ELECT_INTERVAL_MAX: Duration = Duration::from_millis(400);
/// Interval between checks while every group appears to have a leader.
const LOOK_INTERVAL: Duration = Duration::from_millis(500);
/// Interval between full scans while every group has a leader and none has changed.
const LOOK_AT_ALL_INTERVAL: Duration = Duration::from_secs(5);
/// Replicas start elections one after another, so that they do not split the vote.
const RANK_DELAY: Duration = Duration::from_millis(150);
/// Allowance for other replicas having heard from the failed leader slightly later.
const PROMISES_APART: Duration = Duration::from_millis(20);
/// Delay before an election without a winner is retried.
const ELECT_AGAIN: Duration = Duration::from_millis(120);
/// The retry delay while other elections are queued, which means that this broker or its peers
/// respond slowly. Retrying thousands of groups quickly would starve the responses.
const ELECT_AGAIN_WHEN_BUSY: Duration = Duration::from_millis(500);
/// Maximum concurrent elections. They share journal writes, each of which can take 100 ms under
/// load. With thousands at once, elections would be retried before their responses arrive.
const ELECTIONS_MAX: usize = 512;
/// If the preferred leader is dead and has not bootstrapped a group within this time, the next live
/// replica does. If the preferred leader is alive, the others wait much longer.
const FORM_AFTER: Duration = Duration::from_secs(1);

struct Leaderless {
    since: Instant,
    /// When this replica last tried to bootstrap the group.
    formed: Option<Instant>,
    /// The running or finished election.
    election: Option<JoinHandle<()>>,
}

impl Leaderless {
    fn since(since: Instant) -> Leaderless {
        Leaderless {
            since,
            formed: None,
            election: None,
        }
    }
}

/// Starts elections in groups whose leader is dead or unknown, until `stop`.
pub async fn elections(shared: Arc<NodeShared>, mut stop: watch::Receiver<bool>) {
    let mut leaderless: HashMap<GroupId, Leaderless> = HashMap::new();
    let mut leaders = shared.leaders.watch();
    let mut looked = Instant::now();
    let mut pause = ELECT_INTERVAL;
    let mut all_led = false;
    let places = Arc::new(Semaphore::new(ELECTIONS_MAX));
    loop {
        // Groups change only with the leader table or the set of brokers; a periodic scan catches
        // the rest.
        let busy = !leaderless.is_empty() || shared.take_unsettled();
        let next = if busy {
            Instant::now() + ELECT_INTERVAL
        } else {
            shared.transport.next_beat(LOOK_INTERVAL)
        };
        let woken = tokio::select! {
            () = sleep_until(next) => false,
            () = shared.unsettled.notified() => true,
            _ = stop.wait_for(|s| *s) => return,
        };
        let changed = busy || woken || leaders.has_changed().unwrap_or(true);
        if all_led && !changed && looked.elapsed() < LOOK_AT_ALL_INTERVAL {
            continue;
        }
        leaders.borrow_and_update();
        let elapsed = looked.elapsed();
        if elapsed < pause {
            tokio::time::sleep(pause - elapsed).await;
        }
        looked = Instant::now();
        all_led = look(&shared, &mut leaderless, &places).await;
        pause = (looked.elapsed() * 10).clamp(ELECT_INTERVAL, ELECT_INTERVAL_MAX);
    }
}

/// Starts elections where needed. Returns whether every group has a live leader.
async fn look(
    shared: &Arc<NodeShared>,
    leaderless: &mut HashMap<GroupId, Leaderless>,
    places: &Arc<Semaphore>,
) -> bool {
    let now = Instant::now();
    let mut still = HashMap::new();
    // This is the only check made on the thousands of idle groups.
    let without = shared.groups_that(|group| !leader_lives(shared, group));
    let all_led = without.is_empty();
    for group in without {
        let waits = group.guard.keeps_promise();
        if !waits && !group.may_stand() {
            continue;
        }
        // Also if the replica has heard of a leader, which may have died before sending an entry.
        let unformed = !group.has_voters();
        if !unformed && !group.is_voter(shared.transport.identity.broker) {
            continue;
        }
        if unformed && group.id == METADATA_GROUP {
            continue;
        }
        let state = leaderless.remove(&group.id);
        let mut state = state.unwrap_or_else(|| Leaderless::since(now));
        if waits {
            still.insert(group.id, state);
            continue;
        }
        let mut rank = rank(shared, &group);
        if group
            .leader()
            .0
            .is_some_and(|l| shared.transport.is_alive(l))
        {
            // The broker may simply not have announced its leadership yet.
            rank += 1;
        }
        if unformed {
            // All initial voters write the same first entry, so concurrent bootstraps agree. The
            // group may already be moving to other replicas, which cannot bootstrap it.
            let began = state.formed.unwrap_or(state.since);
            // The first initial voter may be unable to, if it is rebuilding after journal
            // corruption.
            let place = place_among(shared, &group.founders_by_preference());
            if now.duration_since(began) >= FORM_AFTER * (1 + 3 * place) {
                state.formed = Some(now);
                group.form();
            }
            still.insert(group.id, state);
            continue;
        }
        let is_over = state.election.as_ref().is_none_or(|e| e.is_finished());
        // Without a live majority the election cannot succeed, and would only delay other groups.
        if is_over && group.has_living_majority() {
            let turn = turn(state.since, group.look(Raft::holds_back_until), rank);
            let election = elect(shared.clone(), group.clone(), turn, places.clone());
            state.election = Some(tokio::spawn(election));
        }
        still.insert(group.id, state);
    }
    *leaderless = still;
    all_led
}

/// When a replica of this `rank` campaigns in a group that it has seen leaderless `since`. Under
/// load, all followers hold the same lease for a failed leader, and would otherwise campaign
/// together when it expires.
fn turn(since: Instant, holds_back_until: Option<Instant>, rank: u32) -> Instant {
    let free = holds_back_until.map_or(since, |until| since.max(until + PROMISES_APART));
    free + RANK_DELAY * rank
}

/// Campaigns at `start_at`, once a permit is available, and waits for the outcome.
async fn elect(shared: Arc<NodeShared>, group: Arc<Group>, turn: Instant, places: Arc<Semaphore>) {
    if turn > Instant::now() {
        sleep_until(turn).await;
    }
    // The whole cluster depends on the metadata group, so it needs no permit.
    let place = match group.id {
        METADATA_GROUP => None,
        _ => places.acquire().await.ok(),
    };
    let is_over = || leader_lives(&shared, &group) || group.is_stopping();
    let holds_back = group.look(Raft::holds_back_until) > Some(Instant::now());
    if is_over() || holds_back {
        return;
    }
    shared.elections.fetch_add(1, Ordering::Relaxed);
    group.stand();
    let is_busy = place.is_some() && places.available_permits() == 0;
    let patience = match is_busy {
        true => ELECT_AGAIN_WHEN_BUSY,
        false => ELECT_AGAIN,
    };
    let elected = async {
        // Release the permit as soon as the votes are in, so that a rejected candidate blocks no
        // other group.
        until(&group, || !group.look(Raft::awaits_votes)).await;
        drop(place);
        until(&group, is_over).await;
    };
    let _ = timeout(patience + jitter(&group), elected).await;
}

/// Waits until `condition` is true. It is checked after each response and leader change.
async fn until(group: &Group, holds: impl Fn() -> bool) {
    loop {
        let changed = Arc::new(Notify::new());
        group.answered.register(&changed);
        group.machine.waiters.register(&changed);
        if holds() {
            return;
        }
        changed.notified().await;
    }
}

/// This broker's position among the group's live replicas.
fn rank(shared: &NodeShared, group: &Group) -> u32 {
    place_among(shared, &group.replicas())
}

fn place_among(shared: &NodeShared, replicas: &[BrokerId]) -> u32 {
    let alive = |id| shared.transport.is_alive(id);
    let me = shared.transport.identity.broker;
    place(replicas, me, alive, |id| shared.is_in_maintenance(id))
}

/// The position of `me` among the live `replicas`, with those in maintenance last.
fn place(
    replicas: &[BrokerId],
    me: BrokerId,
    is_alive: impl Fn(BrokerId) -> bool,
    in_maintenance: impl Fn(BrokerId) -> bool,
) -> u32 {
    let mut living: Vec<BrokerId> = replicas.iter().copied().filter(|r| is_alive(*r)).collect();
    living.sort_by_key(|r| in_maintenance(*r));
    let place = living.iter().position(|r| *r == me);
    place.unwrap_or(replicas.len()) as u32
}

/// Keeps two replicas that have split the vote from campaigning at the same moment again.
fn jitter(group: &Group) -> Duration {
    let replica = group.id.0.wrapping_add(group.context.broker.0 as u64);
    let mixed = replica.wrapping_mul(0x9e37_79b9_7f4a_7c15) >> 58;
    Duration::from_millis(mixed)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn places(alive: &[i32], in_maintenance: &[i32]) -> Vec<u32> {
        let replicas = [1, 2, 3].map(BrokerId);
        let of = |me: &BrokerId| {
            place(
                &replicas,
                *me,
                |id| alive.contains(&id.0),
                |id| in_maintenance.contains(&id.0),
            )
        };
        replicas.iter().map(of).collect()
    }

    #[test]
    fn replicas_stand_for_election_in_order_and_those_in_maintenance_last() {
        assert_eq!(places(&[1, 2, 3], &[]), [0, 1, 2]);
        assert_eq!(places(&[2, 3], &[]), [3, 0, 1]);
        assert_eq!(places(&[1, 2, 3], &[1]), [2, 0, 1]);
        assert_eq!(places(&[1, 3], &[1, 2, 3]), [0, 3, 1]);
    }

    #[test]
    fn ranks_count_from_the_end_of_the_promise_to_the_leader() {
        let died = Instant::now();
        let after = |ms| died + Duration::from_millis(ms);
        let turns = |since, until| [0, 1].map(|rank| turn(since, until, rank));
        assert_eq!(turns(died, None), [died, after(150)]);
        assert_eq!(turns(died, Some(after(500))), [after(520), after(670)]);
        let long_ago = turns(after(9_000), Some(after(500)));
        assert_eq!(long_ago, [after(9_000), after(9_150)]);
    }
}

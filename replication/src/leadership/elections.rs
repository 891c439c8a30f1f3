//! Starts elections in groups whose leader is dead or unknown.

use super::detector::is_leader_alive;
use crate::connectivity::Fitness;
use crate::group::RaftGroup;
use crate::ids::BrokerId;
use crate::ids::METADATA_GROUP;
use crate::raft::Raft;
use crate::registry::NodeShared;
use crate::status::BrokerAction;
use crate::tasks;
use std::cmp::Reverse;
use std::collections::HashMap;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;
use tidelog_storage::ids::GroupId;
use tokio::sync::{Notify, Semaphore};
use tokio::task::JoinHandle;
use tokio::time::{Instant, sleep_until, timeout};

/// Interval between scans while some group has no live leader.
const SCAN_INTERVAL: Duration = Duration::from_millis(40);
/// Scanning thousands of groups takes time from their leaders. The interval grows to keep scans
/// under a tenth of the time, up to this maximum.
const SCAN_INTERVAL_MAX: Duration = Duration::from_millis(400);
/// Interval between checks while every group appears to have a leader.
const IDLE_CHECK_INTERVAL: Duration = Duration::from_millis(500);
/// Interval between full scans while every group has a leader and none has changed.
const FULL_SCAN_INTERVAL: Duration = Duration::from_secs(5);
/// Replicas start elections one after another, so that they do not split the vote.
const RANK_DELAY: Duration = Duration::from_millis(150);
/// Allowance for other replicas having heard from the failed leader slightly later.
const LEASE_SKEW: Duration = Duration::from_millis(20);
/// Delay before an election without a winner is retried.
const RETRY_DELAY: Duration = Duration::from_millis(120);
/// The retry delay while other elections are queued, which means that this broker or its peers
/// respond slowly. Retrying thousands of groups quickly would starve the responses.
const BUSY_RETRY_DELAY: Duration = Duration::from_millis(500);
/// Maximum concurrent elections. They share journal writes, each of which can take 100 ms under
/// load. With thousands at once, elections would be retried before their responses arrive.
const ELECTIONS_MAX: usize = 512;
/// If the preferred leader is dead and has not bootstrapped a group within this time, the next live
/// replica does. If the preferred leader is alive, the others wait much longer.
const BOOTSTRAP_DELAY: Duration = Duration::from_secs(1);
/// For this long, a replica that has lost its leader defers to the voters that still reach it. A tunnel
/// usually connects the two much sooner.
const DEFERENCE_MAX: Duration = Duration::from_secs(30);

struct Leaderless {
    since: Instant,
    /// When this replica last tried to bootstrap the group.
    bootstrapped_at: Option<Instant>,
    /// The running or finished election.
    election: Option<JoinHandle<()>>,
}

impl Leaderless {
    fn since(since: Instant) -> Leaderless {
        Leaderless {
            since,
            bootstrapped_at: None,
            election: None,
        }
    }
}

/// Starts elections in groups whose leader is dead or unknown.
pub async fn elections(shared: Arc<NodeShared>) {
    let mut leaderless: HashMap<GroupId, Leaderless> = HashMap::new();
    let mut leaders = shared.leaders.watch();
    let mut last_scan = Instant::now();
    let mut pause = SCAN_INTERVAL;
    let mut all_led = false;
    let permits = Arc::new(Semaphore::new(ELECTIONS_MAX));
    loop {
        // Groups change only with the leader table or the set of brokers; a periodic scan catches
        // the rest.
        let busy = !leaderless.is_empty() || shared.take_election_check();
        let next = if busy {
            Instant::now() + SCAN_INTERVAL
        } else {
            shared.transport.next_tick(IDLE_CHECK_INTERVAL)
        };
        let woken = tokio::select! {
            () = sleep_until(next) => false,
            () = shared.election_wakeup.notified() => true,
        };
        let changed = busy || woken || leaders.has_changed().unwrap_or(true);
        if all_led && !changed && last_scan.elapsed() < FULL_SCAN_INTERVAL {
            continue;
        }
        leaders.borrow_and_update();
        let elapsed = last_scan.elapsed();
        if elapsed < pause {
            tokio::time::sleep(pause - elapsed).await;
        }
        last_scan = Instant::now();
        all_led = scan(&shared, &mut leaderless, &permits).await;
        pause = (last_scan.elapsed() * 10).clamp(SCAN_INTERVAL, SCAN_INTERVAL_MAX);
    }
}

/// Starts elections where needed. Returns whether every group has a live leader.
async fn scan(
    shared: &Arc<NodeShared>,
    leaderless: &mut HashMap<GroupId, Leaderless>,
    permits: &Arc<Semaphore>,
) -> bool {
    let now = Instant::now();
    let mut still_leaderless = HashMap::new();
    // This is the only check made on the thousands of idle groups.
    let without_leader =
        shared.filter_groups(|group| !is_leader_alive(shared, group) && !group.has_failed());
    let all_led = without_leader.is_empty();
    for group in without_leader {
        let has_vote_embargo = group.guard.is_vote_blocked()
            || !shared.transport.status.permits(BrokerAction::TakePart);
        if !has_vote_embargo && !group.may_campaign() {
            continue;
        }
        // Also if the replica has heard of a leader, which may have died before sending an entry.
        let needs_bootstrap = !group.has_voters();
        if !needs_bootstrap && !group.is_voter(shared.transport.identity.broker) {
            continue;
        }
        if needs_bootstrap && group.id == METADATA_GROUP {
            continue;
        }
        let state = leaderless.remove(&group.id);
        let mut state = state.unwrap_or_else(|| Leaderless::since(now));
        if has_vote_embargo {
            still_leaderless.insert(group.id, state);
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
        if needs_bootstrap {
            // All initial voters write the same first entry, so concurrent bootstraps agree. The
            // group may already be moving to other replicas, which cannot bootstrap it.
            let began = state.bootstrapped_at.unwrap_or(state.since);
            // The first initial voter may be unable to, if it is rebuilding after journal
            // corruption.
            let slot = rank_among(shared, &group, &group.initial_voters_by_preference());
            if now.duration_since(began) >= BOOTSTRAP_DELAY * (1 + 3 * slot) {
                state.bootstrapped_at = Some(now);
                group.bootstrap();
            }
            still_leaderless.insert(group.id, state);
            continue;
        }
        let is_over = state.election.as_ref().is_none_or(|e| e.is_finished());
        // Without a live majority the election cannot succeed, and would only delay other groups.
        if is_over
            && group.has_live_majority()
            && (now - state.since >= DEFERENCE_MAX || !is_led_beyond_reach(shared, &group))
        {
            let start_at = campaign_time(
                state.since,
                group.inspect(|raft| raft.campaign_blocked_until()),
                rank,
            );
            let election = run_election(shared.clone(), group.clone(), start_at, permits.clone());
            state.election = Some(tasks::spawn(election));
        }
        still_leaderless.insert(group.id, state);
    }
    *leaderless = still_leaderless;
    all_led
}

/// Whether the leader has a majority although this broker does not reach it. An idle group has no lease
/// that would protect such a leader from an election.
fn is_led_beyond_reach(shared: &NodeShared, group: &RaftGroup) -> bool {
    let transport = &shared.transport;
    let is_lost =
        |leader: &BrokerId| !transport.is_alive(*leader) && !shared.is_replacing(group.id, *leader);
    let Some(leader) = group.leader().0.filter(is_lost) else {
        return false;
    };
    let all = transport.connectivity();
    let reaches = |voter| {
        // The report of a peer that has just connected may not have arrived.
        transport
            .peer(voter)
            .is_some_and(|peer| peer.is_alive() && peer.has_sent_hello())
            && all
                .reports()
                .get(&voter)
                .is_none_or(|report| report.contains_key(&leader))
    };
    group.inspect(|raft| {
        raft.members()
            .majority(|voter| voter == leader || reaches(voter))
    })
}

/// When a replica of this `rank` campaigns in a group that it has seen leaderless `since`. Under
/// load, all followers hold the same lease for a failed leader, and would otherwise campaign
/// together when it expires.
fn campaign_time(since: Instant, lease_end: Option<Instant>, rank: u32) -> Instant {
    let free = lease_end.map_or(since, |until| since.max(until + LEASE_SKEW));
    free + RANK_DELAY * rank
}

/// Campaigns at `start_at`, once a permit is available, and waits for the outcome.
async fn run_election(
    shared: Arc<NodeShared>,
    group: Arc<RaftGroup>,
    start_at: Instant,
    permits: Arc<Semaphore>,
) {
    if start_at > Instant::now() {
        sleep_until(start_at).await;
    }
    // The whole cluster depends on the metadata group, so it needs no permit.
    let slot = match group.id {
        METADATA_GROUP => None,
        _ => permits.acquire().await.ok(),
    };
    let is_over = || is_leader_alive(&shared, &group) || group.is_stopping();
    let is_lease_active =
        group.inspect(|raft| raft.campaign_blocked_until()) > Some(Instant::now());
    if is_over() || is_lease_active {
        return;
    }
    shared.elections.fetch_add(1, Ordering::Relaxed);
    group.campaign();
    let is_busy = slot.is_some() && permits.available_permits() == 0;
    let retry_delay = match is_busy {
        true => BUSY_RETRY_DELAY,
        false => RETRY_DELAY,
    };
    let elected = async {
        // Release the permit as soon as the votes are in, so that a rejected candidate blocks no
        // other group.
        if let Some(_permit) = slot {
            until(&group, || !group.inspect_partition(Raft::awaits_votes)).await;
        }
        until(&group, is_over).await;
    };
    let _ = timeout(retry_delay + jitter(&group), elected).await;
}

/// Waits until `condition` is true. It is checked after each response and leader change.
async fn until(group: &RaftGroup, condition: impl Fn() -> bool) {
    loop {
        let changed = Arc::new(Notify::new());
        group.response_waiters.register(&changed);
        group.machine.waiters.register(&changed);
        if condition() {
            return;
        }
        changed.notified().await;
    }
}

/// This broker's position among the group's live replicas.
fn rank(shared: &NodeShared, group: &RaftGroup) -> u32 {
    rank_among(shared, group, &group.replicas())
}

fn rank_among(shared: &NodeShared, group: &RaftGroup, replicas: &[BrokerId]) -> u32 {
    let alive = |id| shared.transport.is_alive(id);
    let me = shared.transport.identity.broker;
    rank_of(replicas, me, alive, |id| shared.fitness(id, group))
}

/// The position of `me` among the live `replicas`, with the fittest first.
fn rank_of(
    replicas: &[BrokerId],
    me: BrokerId,
    is_alive: impl Fn(BrokerId) -> bool,
    fitness: impl Fn(BrokerId) -> Fitness,
) -> u32 {
    let mut live: Vec<BrokerId> = replicas.iter().copied().filter(|r| is_alive(*r)).collect();
    live.sort_by_key(|r| Reverse(fitness(*r)));
    let slot = live.iter().position(|r| *r == me);
    slot.unwrap_or(replicas.len()) as u32
}

/// Keeps two replicas that have split the vote from campaigning at the same moment again.
fn jitter(group: &RaftGroup) -> Duration {
    let replica = group.id.0.wrapping_add(group.context.broker.0 as u64);
    let mixed = replica.wrapping_mul(0x9e37_79b9_7f4a_7c15) >> 58;
    Duration::from_millis(mixed)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn ranks(alive: &[i32], in_maintenance: &[i32]) -> Vec<u32> {
        let replicas = [1, 2, 3].map(BrokerId);
        let of = |me: &BrokerId| {
            rank_of(
                &replicas,
                *me,
                |id| alive.contains(&id.0),
                |id| match in_maintenance.contains(&id.0) {
                    true => Fitness::InMaintenance,
                    false => Fitness::Fit,
                },
            )
        };
        replicas.iter().map(of).collect()
    }

    #[test]
    fn replicas_campaign_in_order_with_those_in_maintenance_last() {
        assert_eq!(ranks(&[1, 2, 3], &[]), [0, 1, 2]);
        assert_eq!(ranks(&[2, 3], &[]), [3, 0, 1]);
        assert_eq!(ranks(&[1, 2, 3], &[1]), [2, 0, 1]);
        assert_eq!(ranks(&[1, 3], &[1, 2, 3]), [0, 3, 1]);
    }

    #[test]
    fn rank_delays_start_when_the_leader_lease_expires() {
        let died = Instant::now();
        let after = |ms| died + Duration::from_millis(ms);
        let turns = |since, until| [0, 1].map(|rank| campaign_time(since, until, rank));
        assert_eq!(turns(died, None), [died, after(150)]);
        assert_eq!(turns(died, Some(after(500))), [after(520), after(670)]);
        let long_ago = turns(after(9_000), Some(after(500)));
        assert_eq!(long_ago, [after(9_000), after(9_150)]);
    }
}

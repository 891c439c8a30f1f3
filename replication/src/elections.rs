//! Starts elections in groups whose leader is dead or unknown.

use crate::detector::leader_lives;
use crate::group::Group;
use crate::ids::BrokerId;
use crate::node::{METADATA_GROUP, NodeShared};
use crate::rebuild;
use std::collections::HashMap;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;
use tidelog_storage::ids::GroupId;
use tokio::sync::{Notify, Semaphore, watch};
use tokio::task::JoinHandle;
use tokio::time::{Instant, sleep_until, timeout};

/// Pause between looks at groups without a living leader.
const ELECT_INTERVAL: Duration = Duration::from_millis(40);
/// Looks at thousands of groups take time from those who lead them: a tenth of it at most, while the
/// pause is no longer than this.
const ELECT_INTERVAL_MAX: Duration = Duration::from_millis(400);
/// Pause between looks when all seem to have one.
const LOOK_INTERVAL: Duration = Duration::from_millis(500);
/// When all have one and no leader has changed since, thousands of groups are looked at so seldom.
const LOOK_AT_ALL_INTERVAL: Duration = Duration::from_secs(5);
/// Replicas start elections one after another, so that they do not split the vote.
const RANK_DELAY: Duration = Duration::from_millis(150);
/// A refused election (the dead leader's lease still runs) is tried again after this.
const ELECT_AGAIN: Duration = Duration::from_millis(120);
/// The same while others wait for their turn: this machine, or the others, answer late. To ask all
/// of thousands of groups again and again would keep each from being answered.
const ELECT_AGAIN_WHEN_BUSY: Duration = Duration::from_millis(500);
/// Elections under way at a time.
const ELECTIONS_MAX: usize = 64;
/// A group that its preferred leader has not formed by then, being dead, is formed by the next
/// living replica; much later, if that one lives.
const FORM_AFTER: Duration = Duration::from_secs(1);
/// A replica that came later and hears of no leader for so long asks the others whether its vote is
/// needed.
const ASK_OTHERS_AFTER: Duration = Duration::from_secs(1);

struct Leaderless {
    since: Instant,
    /// When this replica formed the group, or tried to.
    formed: Option<Instant>,
    /// Its election, under way or over.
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
        // Groups change only with a leader table or broker change; a slow look catches the rest.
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

/// Whether every group has a leader that lives.
async fn look(
    shared: &Arc<NodeShared>,
    leaderless: &mut HashMap<GroupId, Leaderless>,
    places: &Arc<Semaphore>,
) -> bool {
    let now = Instant::now();
    let mut still = HashMap::new();
    // Of thousands of groups at rest nothing else is asked.
    let without = shared.groups_that(|group| !leader_lives(shared, group));
    let all_led = without.is_empty();
    for group in without {
        let waits = group.guard.keeps_promise();
        let may_stand = waits || group.may_stand();
        let may_be_needed = !may_stand && group.guard.should_ask();
        if !may_stand && !may_be_needed {
            continue;
        }
        if may_be_needed {
            let state = leaderless.remove(&group.id);
            let state = state.unwrap_or_else(|| Leaderless::since(now));
            if now.duration_since(state.since) >= ASK_OTHERS_AFTER {
                tokio::spawn(rebuild::ask_for_vote(shared.clone(), group.clone()));
            }
            still.insert(group.id, state);
            continue;
        }
        // Also where it has heard of a leader, which may have died before it sent an entry.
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
            // It may only not have told yet that it leads.
            rank += 1;
        }
        if unformed {
            // All founders would write the same first entry, so that two that do it agree. The
            // group may be on its way to other replicas already, which cannot form it.
            let began = state.formed.unwrap_or(state.since);
            // The first of them may not be able to, being rebuilt after damage to its journal.
            let place = place_among(shared, &group.founders_by_preference());
            if now.duration_since(began) >= FORM_AFTER * (1 + 3 * place) {
                state.formed = Some(now);
                group.form();
            }
            still.insert(group.id, state);
            continue;
        }
        let is_over = state.election.as_ref().is_none_or(|e| e.is_finished());
        let due = is_over && now.duration_since(state.since) >= RANK_DELAY * rank;
        // Without the others there is nothing to win, only time to lose for the rest.
        if due && group.has_living_majority() {
            let election = elect(shared.clone(), group.clone(), places.clone());
            state.election = Some(tokio::spawn(election));
        }
        still.insert(group.id, state);
    }
    *leaderless = still;
    all_led
}

/// Has this replica stand for election when it is its group's turn, and waits for what comes of it.
async fn elect(shared: Arc<NodeShared>, group: Arc<Group>, places: Arc<Semaphore>) {
    // Everybody waits for who leads the cluster.
    let place = match group.id {
        METADATA_GROUP => None,
        _ => places.acquire().await.ok(),
    };
    let is_over = || leader_lives(&shared, &group) || group.is_stopping();
    if is_over() {
        return;
    }
    shared.elections.fetch_add(1, Ordering::Relaxed);
    group.stand();
    let is_busy = place.is_some() && places.available_permits() == 0;
    let patience = match is_busy {
        true => ELECT_AGAIN_WHEN_BUSY,
        false => ELECT_AGAIN + jitter(&group),
    };
    let changed = Arc::new(Notify::new());
    let elected = async {
        loop {
            group.machine.waiters.register(&changed);
            if is_over() {
                return;
            }
            changed.notified().await;
        }
    };
    let _ = timeout(patience, elected).await;
}

/// This broker's place among the group's living replicas.
fn rank(shared: &NodeShared, group: &Group) -> u32 {
    place_among(shared, &group.replicas())
}

fn place_among(shared: &NodeShared, replicas: &[BrokerId]) -> u32 {
    let alive = |id| shared.transport.is_alive(id);
    let me = shared.transport.identity.broker;
    place(replicas, me, alive, |id| shared.is_in_maintenance(id))
}

/// The place of `me` among the living of `replicas`, those in maintenance last.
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

fn jitter(group: &Group) -> Duration {
    let mixed = group.id.0.wrapping_mul(0x9e37_79b9_7f4a_7c15) >> 58;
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
}

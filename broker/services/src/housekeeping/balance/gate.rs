//! Applies the check of space to the copies that this broker receives: to its rebuild, which no plan
//! has checked, and to moves, during which the disk may fill up. Catching up only keeps the reserve.

use super::capacity::{limit_in_progress, replica_capacity};
use parking_lot::Mutex;
use std::collections::{HashMap, HashSet};
use std::sync::Arc;
use std::time::Duration;
use tidelog_broker_cluster::cluster::Cluster;
use tidelog_broker_metadata::blocking::blocking;
use tidelog_broker_metadata::metadata::placement::DiskLimit;
use tidelog_replication::{CopyNeed, GroupId};
use tokio::time::Instant;

/// A claim lasts for one to two periods. By then, the cached free space includes what was written.
const CLAIM_PERIOD: Duration = Duration::from_millis(500);
/// Written bytes count twice until their claim ends, so a shorter wait says nothing.
const REPORTED_AFTER: Duration = Duration::from_secs(2);
/// A waiting copy asks every second. After this time without a request, it has ended.
const WAIT_EXPIRY: Duration = Duration::from_secs(5);

/// The most bytes that a copy had left in each of the last two periods.
#[derive(Debug, Clone, Copy, Default)]
struct Claim {
    previous: u64,
    current: u64,
}

impl Claim {
    fn bytes(self) -> u64 {
        self.previous.max(self.current)
    }
}

#[derive(Debug, Clone, Copy)]
struct Wait {
    since: Instant,
    latest: Instant,
}

/// The space that running copies will take, so that two of them do not count on the same bytes.
#[derive(Debug, Default)]
struct Claims {
    by_group: HashMap<GroupId, Claim>,
    total_bytes: u64,
    period_start: Option<Instant>,
    waits: HashMap<GroupId, Wait>,
}

impl Claims {
    /// Whether a copy with `bytes` left fits into `spare_bytes`, beside the other copies.
    fn admit(&mut self, group: GroupId, bytes: u64, spare_bytes: u64, now: Instant) -> bool {
        self.expire(now);
        let claim = self.by_group.entry(group).or_default();
        let others = self.total_bytes - claim.bytes();
        if bytes > spare_bytes.saturating_sub(others) {
            let first = Wait {
                since: now,
                latest: now,
            };
            self.waits.entry(group).or_insert(first).latest = now;
            return false;
        }
        claim.current = claim.current.max(bytes);
        self.total_bytes = others + claim.bytes();
        self.waits.remove(&group);
        true
    }

    fn expire(&mut self, now: Instant) {
        let elapsed = now - *self.period_start.get_or_insert(now);
        if elapsed < CLAIM_PERIOD {
            return;
        }
        self.period_start = Some(now);
        self.by_group.retain(|_, claim| {
            claim.previous = std::mem::take(&mut claim.current);
            claim.previous > 0 && elapsed < CLAIM_PERIOD * 2
        });
        self.total_bytes = self.by_group.values().map(|claim| claim.bytes()).sum();
        self.waits.retain(|_, wait| now - wait.latest < WAIT_EXPIRY);
    }

    fn waiting(&mut self, now: Instant) -> HashSet<GroupId> {
        self.expire(now);
        let lasting = self
            .waits
            .iter()
            .filter(|(_, wait)| wait.latest - wait.since >= REPORTED_AFTER);
        lasting.map(|(group, _)| *group).collect()
    }
}

#[derive(Debug, Default)]
struct State {
    claims: Claims,
    /// The rebuilds that a majority needs, which do not wait for the other copies.
    urgent_claims: Claims,
    /// Whether a copy has asked since the next three fields were refreshed.
    is_in_use: bool,
    replica_bytes: u64,
    /// The old segments of replicas that are copied again, which the copies free as they pass them.
    former_bytes: u64,
    /// The partitions that the balancer is moving.
    automatic: HashSet<GroupId>,
}

impl State {
    /// The space that copies may take. An operator's move has no `limit`, so it may use the margin
    /// for growth, but it must not make the disk reject writes.
    fn spare_bytes(&self, free_bytes: u64, reserve_bytes: u64, limit: Option<DiskLimit>) -> u64 {
        let Some(limit) = limit else {
            return free_bytes.saturating_sub(reserve_bytes.saturating_mul(2));
        };
        let usable_bytes = self.replica_bytes.saturating_add(free_bytes);
        replica_capacity(usable_bytes, reserve_bytes, limit).saturating_sub(self.replica_bytes)
    }
}

#[derive(Debug, Default)]
pub struct SpaceGate(Mutex<State>);

impl SpaceGate {
    /// Makes the node ask a new gate before each read of a copy.
    pub fn install(cluster: &Arc<Cluster>) -> Arc<SpaceGate> {
        let gate = Arc::new(SpaceGate::default());
        let (asked, weak) = (gate.clone(), Arc::downgrade(cluster));
        cluster
            .node
            .set_space_check(Box::new(move |need: &CopyNeed| {
                weak.upgrade()
                    .is_none_or(|cluster| asked.admits(&cluster, need))
            }));
        gate
    }

    fn admits(&self, cluster: &Cluster, need: &CopyNeed) -> bool {
        let (total_bytes, free_bytes) = cluster.disk_space();
        if total_bytes == 0 {
            return true;
        }
        if !(need.is_rebuild || need.is_learner) {
            // Like a follower, it stops at the reserve, unless a part of that restores a majority.
            return cluster.node.disk_has_free_space()
                || need.is_urgent && need.remaining_bytes < free_bytes / 2;
        }
        let limit = DiskLimit(cluster.settings().broker.balance_disk_max_percent);
        let mut state = self.0.lock();
        state.is_in_use = true;
        let is_writable = cluster.node.disk_has_free_space();
        let free_bytes = free_bytes + if is_writable { state.former_bytes } else { 0 };
        let reserve_bytes = cluster.config.fixed.disk_reserve_bytes;
        // A copy of unknown size must still stop at the capacity.
        let (bytes, now) = (need.remaining_bytes.max(1), Instant::now());
        if need.is_urgent {
            // A full disk would restore no writes, and would stop those of the complete replicas.
            let spare_bytes = free_bytes.saturating_sub(reserve_bytes);
            return state
                .urgent_claims
                .admit(need.group, bytes, spare_bytes, now);
        }
        let limit = match need.is_rebuild {
            true => Some(limit),
            false if state.automatic.contains(&need.group) => Some(limit_in_progress(limit)),
            false => None,
        };
        let spare_bytes = state.spare_bytes(free_bytes, reserve_bytes, limit);
        state.claims.admit(need.group, bytes, spare_bytes, now)
    }

    /// Updates the inputs that need a scan of all partitions. Does nothing while no copy runs.
    pub fn refresh(&self, cluster: &Cluster) {
        let is_in_use = std::mem::take(&mut self.0.lock().is_in_use);
        if !is_in_use && !cluster.node.facts().is_rebuilding {
            return;
        }
        blocking(|| {
            let replicas = cluster.node.partitions();
            let replica_bytes = replicas
                .iter()
                .map(|replica| replica.log().size_bytes())
                .sum();
            let former_bytes = replicas.iter().map(|it| it.log().former_bytes()).sum();
            let image = cluster.metadata.load();
            let partitions = image.topics.values().flat_map(|topic| &topic.partitions);
            let automatic = partitions.filter(|meta| meta.is_moving_automatically());
            let automatic = automatic.map(|meta| meta.group).collect();
            let mut state = self.0.lock();
            (state.replica_bytes, state.former_bytes) = (replica_bytes, former_bytes);
            state.automatic = automatic;
        });
    }

    /// The replicas whose copies have been waiting for space for a while.
    pub fn waiting(&self) -> HashSet<GroupId> {
        let (mut state, now) = (self.0.lock(), Instant::now());
        let mut waiting = state.claims.waiting(now);
        waiting.extend(state.urgent_claims.waiting(now));
        waiting
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    #[test]
    fn a_copy_waits_for_the_space_that_another_has_claimed_and_is_then_reported() {
        let (mut claims, start) = (Claims::default(), Instant::now());
        let at = |seconds: u64| start + Duration::from_secs(seconds);
        for seconds in 0..3 {
            assert!(claims.waiting(at(seconds)).is_empty());
            assert!(claims.admit(GroupId(1), 60, 100, at(seconds)));
            assert!(!claims.admit(GroupId(2), 60, 100, at(seconds)));
            assert!(claims.admit(GroupId(3), 40, 100, at(seconds)));
        }
        assert_eq!(claims.waiting(at(3)), HashSet::from([GroupId(2)]));
        assert!(
            claims.admit(GroupId(2), 60, 100, at(4)),
            "the others were abandoned"
        );
        assert!(claims.waiting(at(4)).is_empty());
    }

    #[test]
    fn a_manual_move_may_use_the_margin_for_growth_but_not_the_reserve() {
        let state = State {
            replica_bytes: 900,
            ..State::default()
        };
        assert_eq!(state.spare_bytes(100, 10, Some(DiskLimit(80))), 0);
        assert_eq!(state.spare_bytes(100, 10, None), 80);
        assert_eq!(state.spare_bytes(15, 10, None), 0);
    }

    proptest! {
        /// All copies write a byte every 100 ms, and the free space is up to 300 ms old.
        #[test]
        fn concurrent_copies_never_exceed_the_space_and_finish_if_they_fit(
            mut left in proptest::collection::vec(1_u64..20, 1..8),
            mut spare in 0_u64..100,
        ) {
            let (mut claims, start) = (Claims::default(), Instant::now());
            let mut cached = spare;
            for tick in 0..400_u32 {
                if tick.is_multiple_of(4) {
                    cached = spare;
                }
                let now = start + Duration::from_millis(100) * tick;
                for (group, bytes) in (0..).map(GroupId).zip(&mut left) {
                    if *bytes > 0 && claims.admit(group, *bytes, cached, now) {
                        prop_assert!(spare > 0);
                        spare -= 1;
                        *bytes -= 1;
                    }
                }
            }
            prop_assert!(left.iter().all(|bytes| *bytes == 0 || *bytes > spare));
        }
    }
}

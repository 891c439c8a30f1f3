//! The leader's policy for which followers are in sync.
//!
//! As in Kafka, lag is measured in time, so that it depends on neither the size of entries nor the
//! write rate: the leader records its log end and measures how long a follower takes to reach it.
//! Joining the set requires less lag than staying in it, so that a busy follower does not flap.

use crate::ids::BrokerId;
use std::time::Duration;
use tokio::time::Instant;

/// A follower joins the set when it lags by no more than this.
const JOIN_LAG_MAX: Duration = Duration::from_secs(1);
/// A follower leaves the set when it lags by more than this.
const LAG_MAX: Duration = Duration::from_secs(5);

/// What the leader knows about a follower at one moment.
#[derive(Debug, Clone, Copy)]
pub struct FollowerProgress {
    pub id: BrokerId,
    /// When the connection to its broker was opened; `None` while the broker is unreachable.
    pub connected_since: Option<Instant>,
    pub is_voter: bool,
    /// The follower has acknowledged the leader's log up to this exclusive index.
    pub matched: u64,
    /// Send time of the last message that the follower responded to.
    pub acked_at: Option<Instant>,
}

impl FollowerProgress {
    /// Progress of a replica that Raft does not track.
    pub fn new(id: BrokerId, connected_since: Option<Instant>) -> FollowerProgress {
        FollowerProgress {
            id,
            connected_since,
            is_voter: false,
            matched: 0,
            acked_at: None,
        }
    }
}

#[derive(Debug)]
struct FollowerState {
    id: BrokerId,
    connected_since: Option<Instant>,
    matched: u64,
    is_in_sync: bool,
    /// A log end that the follower has yet to reach, and when the leader's log ended there.
    target: Option<(u64, Instant)>,
}

impl FollowerState {
    fn new(progress: &FollowerProgress, is_in_sync: bool) -> FollowerState {
        FollowerState {
            id: progress.id,
            connected_since: progress.connected_since,
            matched: progress.matched,
            is_in_sync,
            target: None,
        }
    }

    fn update(&mut self, now: Instant, log_end: u64, progress: &FollowerProgress) {
        // After a new connection the broker may have restarted, or lost its journal.
        if progress.connected_since != self.connected_since || progress.matched < self.matched {
            *self = FollowerState::new(progress, false);
        }
        self.matched = progress.matched;
        let Some(connected_since) = progress.connected_since.filter(|_| progress.is_voter) else {
            *self = FollowerState::new(progress, false);
            return;
        };
        let has_responded = progress.acked_at >= Some(connected_since);
        if has_responded && self.matched >= log_end {
            (self.is_in_sync, self.target) = (true, None);
            return;
        }
        let Some((end, recorded_at)) = self.target else {
            self.target = Some((log_end, now));
            return;
        };
        let lag = now.duration_since(recorded_at);
        if has_responded && self.matched >= end {
            self.is_in_sync |= lag <= JOIN_LAG_MAX;
            self.target = Some((log_end, now));
        } else if lag > LAG_MAX {
            self.is_in_sync = false;
        }
    }
}

/// The followers of one partition during one leader epoch.
#[derive(Debug, Default)]
pub struct Tracker {
    epoch: Option<i32>,
    followers: Vec<FollowerState>,
}

impl Tracker {
    /// Starts an epoch. Followers in `inherited` count as in sync until they are seen to lag, so that
    /// a change of leader does not empty the set.
    pub fn new(epoch: i32, followers: &[FollowerProgress], inherited: &[BrokerId]) -> Tracker {
        let state = |f: &FollowerProgress| FollowerState::new(f, inherited.contains(&f.id));
        Tracker {
            epoch: Some(epoch),
            followers: followers.iter().map(state).collect(),
        }
    }

    pub fn epoch(&self) -> Option<i32> {
        self.epoch
    }

    pub fn contains(&self, id: BrokerId) -> bool {
        self.followers.iter().any(|f| f.id == id && f.is_in_sync)
    }

    /// Applies the followers' progress. Returns true if every reachable follower is in sync and has
    /// the whole log, so that time alone changes nothing.
    pub fn update(&mut self, now: Instant, log_end: u64, followers: &[FollowerProgress]) -> bool {
        let is_replica = |state: &FollowerState| followers.iter().any(|f| f.id == state.id);
        self.followers.retain(is_replica);
        for progress in followers {
            let at = self.followers.iter().position(|f| f.id == progress.id);
            let at = at.unwrap_or_else(|| {
                self.followers.push(FollowerState::new(progress, false));
                self.followers.len() - 1
            });
            self.followers[at].update(now, log_end, progress);
        }
        let mut reachable = self
            .followers
            .iter()
            .filter(|f| f.connected_since.is_some());
        reachable.all(|f| f.is_in_sync && f.target.is_none())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const FOLLOWER: BrokerId = BrokerId(2);

    /// A leader with one follower, and a clock that moves only in `step`.
    struct Leader {
        tracker: Tracker,
        follower: FollowerProgress,
        now: Instant,
        is_stable: bool,
    }

    impl Leader {
        fn elected(inherited: &[BrokerId]) -> Leader {
            let now = Instant::now();
            let follower = FollowerProgress {
                is_voter: true,
                ..FollowerProgress::new(FOLLOWER, Some(now))
            };
            Leader {
                tracker: Tracker::new(1, &[follower], inherited),
                follower,
                now,
                is_stable: false,
            }
        }

        /// Whether the follower is in sync `ms` later; `matched` is its response, if there is one.
        fn step(&mut self, ms: u64, log_end: u64, matched: Option<u64>) -> bool {
            self.now += Duration::from_millis(ms);
            if let Some(matched) = matched {
                (self.follower.matched, self.follower.acked_at) = (matched, Some(self.now));
            }
            self.is_stable = self.tracker.update(self.now, log_end, &[self.follower]);
            self.tracker.contains(FOLLOWER)
        }
    }

    #[test]
    fn a_follower_joins_when_it_has_caught_up_however_few_entries_it_lacks() {
        let mut leader = Leader::elected(&[]);
        for matched in 0..10 {
            assert!(!leader.step(100, 10, Some(matched)) && !leader.is_stable);
        }
        assert!(leader.step(100, 10, Some(10)) && leader.is_stable);
    }

    #[test]
    fn a_follower_under_load_joins_and_stays_without_ever_having_the_whole_log() {
        let mut leader = Leader::elected(&[]);
        assert!(!leader.step(0, 100_000, Some(0)));
        assert!(!leader.step(3000, 200_000, Some(100_000)), "3 s behind");
        assert!(leader.step(500, 300_000, Some(200_000)));
        for round in 3..20 {
            let matched = Some(round * 100_000);
            assert!(leader.step(3000, (round + 1) * 100_000, matched));
        }
    }

    #[test]
    fn a_stalled_follower_leaves_but_an_idle_one_does_not() {
        let mut leader = Leader::elected(&[]);
        assert!(leader.step(0, 10, Some(10)));
        assert!(leader.step(3_600_000, 11, None) && !leader.is_stable);
        assert!(leader.step(4000, 11, None));
        assert!(!leader.step(2000, 11, None));
        assert!(leader.step(100, 11, Some(11)));
    }

    #[test]
    fn a_follower_must_respond_again_after_a_reconnect() {
        let mut leader = Leader::elected(&[]);
        assert!(leader.step(0, 10, Some(10)));
        leader.follower.connected_since = Some(leader.now + Duration::from_millis(50));
        assert!(!leader.step(100, 10, None) && !leader.is_stable);
        assert!(leader.step(100, 10, Some(10)));
        assert!(
            !leader.step(100, 10, Some(0)),
            "the follower has lost its log"
        );
        leader.follower.connected_since = None;
        assert!(!leader.step(100, 10, None) && leader.is_stable);
    }

    #[test]
    fn a_new_leader_keeps_the_set_until_a_follower_lags() {
        let mut leader = Leader::elected(&[FOLLOWER]);
        assert!(leader.step(0, 10, None));
        assert!(!leader.step(6000, 10, None));
    }

    #[test]
    fn a_learner_is_not_in_sync() {
        let mut leader = Leader::elected(&[FOLLOWER]);
        leader.follower.is_voter = false;
        assert!(!leader.step(0, 10, Some(10)) && !leader.is_stable);
        leader.follower.is_voter = true;
        assert!(leader.step(100, 10, None));
    }
}

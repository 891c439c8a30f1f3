//! The balancer's waiting periods.
//!
//! Every broker measures them from its own observations, so a new metadata leader neither waits again
//! nor moves a partition that its predecessor has just moved. Only the load of leaders needs a survey,
//! so that period begins again with each metadata leader.

use std::collections::{BTreeMap, BTreeSet, HashMap, HashSet};
use std::time::Duration;
use tidelog_broker_metadata::metadata::placement::DiskLimit;
use tidelog_broker_metadata::metadata::topics::Topics;
use tidelog_replication::{BrokerId, GroupId};
use tokio::time::Instant;

/// The periods, which are multiples of `balance.interval.ms`.
#[derive(Debug, Clone, Copy)]
pub struct Periods {
    pub interval: Duration,
}

impl Periods {
    /// How long a disk is above the limit before it is relieved, and how long a broker rejects writes
    /// before the moves to it are given up.
    pub fn disk(self) -> Duration {
        self.interval * 2
    }

    /// How long a broker is up and writable before its displaced replicas return.
    pub fn recovery(self) -> Duration {
        self.interval * 2
    }

    /// How long all brokers are up before racks are repaired.
    pub fn racks(self) -> Duration {
        self.interval * 10
    }

    /// How long a broker leads too much before its leaderships are exchanged.
    pub fn load(self) -> Duration {
        self.interval * 20
    }

    /// How long a partition rests after a change of its replicas.
    pub fn rest(self) -> Duration {
        self.interval * 120
    }
}

/// A broker's disk use or load.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Level {
    AtGoal,
    /// Starts no moves, but continues those that a high level has started.
    Between,
    High,
}

impl Level {
    pub fn of_disk(used_bytes: u64, total_bytes: u64, limit: DiskLimit) -> Level {
        match used_bytes {
            used if used > limit.max_bytes(total_bytes) => Level::High,
            used if used > limit.goal_bytes(total_bytes) => Level::Between,
            _ => Level::AtGoal,
        }
    }
}

/// Since when the level of each broker has been high.
#[derive(Debug, Default)]
struct HighSince(BTreeMap<BrokerId, Instant>);

impl HighSince {
    fn observe(&mut self, levels: Vec<(BrokerId, Level)>, period: Duration, now: Instant) {
        let since = |(broker, level): (BrokerId, Level)| {
            let since = self.0.get(&broker).copied();
            let since = match level {
                Level::High => since.unwrap_or(now),
                Level::Between => since.filter(|since| now - *since >= period)?,
                Level::AtGoal => return None,
            };
            Some((broker, since))
        };
        self.0 = levels.into_iter().filter_map(since).collect();
    }

    /// The brokers that were high for a whole `period`, and have not reached their goal since.
    fn lasting(&self, period: Duration, now: Instant) -> BTreeSet<BrokerId> {
        let lasting = self.0.iter().filter(|(_, since)| now - **since >= period);
        lasting.map(|(broker, _)| *broker).collect()
    }
}

/// A broker that has been up and writable without interruption.
#[derive(Debug, Clone, Copy)]
struct Uptime {
    since: Instant,
    window_start: Instant,
    /// The highest use of its disk in the previous window and in the current one, in bytes.
    peaks: [u64; 2],
}

impl Uptime {
    fn advance(known: Option<Uptime>, used_bytes: u64, window: Duration, now: Instant) -> Uptime {
        let mut uptime = known.unwrap_or(Uptime {
            since: now,
            window_start: now,
            peaks: [0; 2],
        });
        if now - uptime.window_start >= window {
            uptime.window_start = now;
            uptime.peaks = [uptime.peaks[1], 0];
        }
        uptime.peaks[1] = uptime.peaks[1].max(used_bytes);
        uptime
    }
}

/// The cluster at one moment.
#[derive(Default)]
pub struct Observation<'a> {
    pub disks: Vec<(BrokerId, Level)>,
    pub unwritable: Vec<BrokerId>,
    /// The other live brokers, with the used bytes of their disks.
    pub writable: Vec<(BrokerId, u64)>,
    /// Whether no broker is down, being rebuilt or in maintenance.
    pub is_normal: bool,
    pub topics: Option<&'a Topics>,
}

#[derive(Default)]
pub struct History {
    disks: HighSince,
    unwritable: HighSince,
    leaders: HighSince,
    uptimes: BTreeMap<BrokerId, Uptime>,
    normal_since: Option<Instant>,
    /// The topics at the last observation.
    topics: Topics,
    /// When the replicas of each resting partition were changed, by the balancer or by an operator.
    changed: HashMap<GroupId, Instant>,
}

impl History {
    pub fn observe(&mut self, seen: Observation<'_>, periods: Periods, now: Instant) {
        self.disks.observe(seen.disks, periods.disk(), now);
        let unwritable = seen.unwritable.into_iter().map(|id| (id, Level::High));
        (self.unwritable).observe(unwritable.collect(), periods.disk(), now);
        let known = std::mem::take(&mut self.uptimes);
        for (broker, used_bytes) in seen.writable {
            let uptime = Uptime::advance(
                known.get(&broker).copied(),
                used_bytes,
                periods.rest() / 2,
                now,
            );
            self.uptimes.insert(broker, uptime);
        }
        self.normal_since = seen.is_normal.then(|| self.normal_since.unwrap_or(now));
        self.changed.retain(|_, at| now - *at < periods.rest());
        let Some(topics) = seen.topics else {
            return;
        };
        for (name, topic) in topics.unshared(&self.topics) {
            let known = self.topics.get(name).into_iter();
            for (before, after) in known.flat_map(|t| &t.partitions).zip(&topic.partitions) {
                if before.group == after.group && before.target() != after.target() {
                    self.changed.insert(after.group, now);
                }
            }
        }
        self.topics = topics.clone();
    }

    /// Returns the brokers whose leaderships are to be exchanged.
    pub fn observe_leaders(
        &mut self,
        levels: Vec<(BrokerId, Level)>,
        periods: Periods,
        now: Instant,
    ) -> BTreeSet<BrokerId> {
        self.leaders.observe(levels, periods.load(), now);
        self.overloaded(periods, now)
    }

    pub fn forget_leaders(&mut self) {
        self.leaders = HighSince::default();
    }

    pub fn overloaded(&self, periods: Periods, now: Instant) -> BTreeSet<BrokerId> {
        self.leaders.lasting(periods.load(), now)
    }

    pub fn full_disks(&self, periods: Periods, now: Instant) -> BTreeSet<BrokerId> {
        self.disks.lasting(periods.disk(), now)
    }

    pub fn long_unwritable(&self, periods: Periods, now: Instant) -> BTreeSet<BrokerId> {
        self.unwritable.lasting(periods.disk(), now)
    }

    /// The brokers that have been up and writable for a while, each with the highest use of its disk in
    /// at most the last [`Periods::rest`].
    pub fn recovered(&self, periods: Periods, now: Instant) -> BTreeMap<BrokerId, u64> {
        let lasting = self
            .uptimes
            .iter()
            .filter(|(_, up)| now - up.since >= periods.recovery());
        lasting
            .map(|(broker, up)| (*broker, up.peaks[0].max(up.peaks[1])))
            .collect()
    }

    pub fn is_steady(&self, periods: Periods, now: Instant) -> bool {
        (self.normal_since).is_some_and(|since| now - since >= periods.racks())
    }

    pub fn resting(&self) -> HashSet<GroupId> {
        self.changed.keys().copied().collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::housekeeping::balance::plan::tests::{ids, image};

    const PERIODS: Periods = Periods {
        interval: Duration::from_secs(30),
    };

    #[test]
    fn a_disk_is_relieved_after_a_minute_above_the_limit_and_until_it_reaches_the_goal() {
        let (mut history, start) = (History::default(), Instant::now());
        for (seconds, percent, is_full) in [
            (0, 81, false),
            (59, 80, false),
            (60, 81, false),
            (119, 81, false),
            (120, 81, true),
            (121, 76, true),
            (122, 75, false),
            (500, 79, false),
        ] {
            let now = start + Duration::from_secs(seconds);
            let seen = Observation {
                disks: vec![(BrokerId(1), Level::of_disk(percent, 100, DiskLimit(80)))],
                ..Observation::default()
            };
            history.observe(seen, PERIODS, now);
            let full = history.full_disks(PERIODS, now);
            assert_eq!(!full.is_empty(), is_full, "at {seconds} s");
        }
    }

    #[test]
    fn racks_wait_for_five_normal_minutes_and_leaders_for_ten_busy_ones() {
        let (mut history, start) = (History::default(), Instant::now());
        for (seconds, is_normal, expected) in [
            (0, true, [false, false]),
            (200, false, [false, false]),
            (300, true, [false, false]),
            (599, true, [false, false]),
            (600, true, [true, true]),
        ] {
            let now = start + Duration::from_secs(seconds);
            let seen = Observation {
                is_normal,
                ..Observation::default()
            };
            history.observe(seen, PERIODS, now);
            let busy = history.observe_leaders(vec![(BrokerId(1), Level::High)], PERIODS, now);
            let found = [history.is_steady(PERIODS, now), !busy.is_empty()];
            assert_eq!(found, expected, "at {seconds} s");
        }
    }

    #[test]
    fn a_broker_recovers_after_a_minute_and_its_peak_counts_for_up_to_an_hour() {
        let (mut history, start) = (History::default(), Instant::now());
        for (seconds, used, peak) in [
            (0, Some(90), None),
            (60, Some(10), Some(90)),
            (1800, Some(20), Some(90)),
            (3600, Some(10), Some(20)),
            (3601, None, None),
            (3602, Some(10), None),
        ] {
            let now = start + Duration::from_secs(seconds);
            let seen = Observation {
                writable: Vec::from_iter(used.map(|used: u64| (BrokerId(1), used))),
                ..Observation::default()
            };
            history.observe(seen, PERIODS, now);
            let recovered = history.recovered(PERIODS, now);
            assert_eq!(recovered.get(&BrokerId(1)).copied(), peak, "at {seconds} s");
        }
    }

    /// The history has no input that only the metadata leader knows.
    #[test]
    fn a_partition_rests_for_an_hour_after_any_change_of_its_replicas() {
        let before = image(&[None; 2], &[ids(&[1, 2]), ids(&[1, 2])]);
        let after = image(&[None; 2], &[ids(&[1, 2]), ids(&[2, 1])]);
        let (mut history, start) = (History::default(), Instant::now());
        for (seconds, image, resting) in [
            (0, &before, None),
            (10, &after, Some(GroupId(1))),
            (3609, &after, Some(GroupId(1))),
            (3610, &after, None),
        ] {
            let seen = Observation {
                topics: Some(&image.topics),
                ..Observation::default()
            };
            history.observe(seen, PERIODS, start + Duration::from_secs(seconds));
            assert_eq!(history.resting(), resting.into_iter().collect());
        }
    }
}

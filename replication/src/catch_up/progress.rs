//! How much the replicas of this broker have left to copy, and when they will have finished.

use std::collections::{BTreeMap, VecDeque};
use std::time::Duration;
use tidelog_storage::ids::GroupId;
use tokio::time::Instant;

/// The rate is the average over this time.
const RATE_PERIOD: Duration = Duration::from_secs(15);
/// The shortest time from which a rate or a growth is derived.
const PERIOD_MIN: Duration = Duration::from_secs(4);
/// A growth is the average over up to this time, because retention removes whole segments.
const GROWTH_PERIOD: Duration = Duration::from_secs(120);
/// A copy that gains less than this share of its rate has no expected time.
const GAIN_SHARE_MIN: f64 = 0.05;
const SAMPLE_INTERVAL: Duration = Duration::from_secs(1);
const STALLED_AFTER: Duration = Duration::from_secs(30);

/// The copies to one broker.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct CopyProgress {
    /// The replicas that copy, or wait for their turn.
    pub replicas: usize,
    /// Those of them for which the disk has no room.
    pub waiting_for_space: usize,
    /// The sum of the sizes that the sources have reported.
    pub remaining_bytes: u64,
    pub bytes_per_second: u64,
    /// The total since the broker started.
    pub copied_bytes: u64,
    pub outlook: CopyOutlook,
}

#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub enum CopyOutlook {
    #[default]
    Unknown,
    Finishes(Duration),
    /// The partitions grow at least as fast as they are copied.
    LoadTooHigh,
    /// The same, because of a throttle.
    ThrottleTooLow,
    DiskFull,
    /// No source sends anything.
    Stalled,
}

/// The part of a source's log that one replica lacks.
#[derive(Debug, Default)]
pub struct Backlog {
    pub bytes: u64,
    pub waits_for_space: bool,
    pub is_voter: bool,
    copied_bytes: u64,
    /// The sum of `bytes` and `copied_bytes` at an earlier time.
    earlier: Option<(Instant, u64)>,
    growth_per_second: Option<f64>,
}

#[derive(Debug, Default)]
pub struct Backlogs {
    by_group: BTreeMap<GroupId, Backlog>,
    copied_bytes: u64,
    /// Recent values of `copied_bytes`.
    samples: VecDeque<(Instant, u64)>,
    pub throttled_at: Option<Instant>,
    pub disk_full_at: Option<Instant>,
}

fn is_within(at: Option<Instant>, period: Duration, now: Instant) -> bool {
    at.is_some_and(|at| now - at < period)
}

impl Backlogs {
    /// Adds the group if it is not copying yet.
    pub fn of(&mut self, group: GroupId, now: Instant) -> &mut Backlog {
        if self.by_group.is_empty() && !is_within(self.last_sample(), PERIOD_MIN, now) {
            self.samples = [(now, self.copied_bytes)].into();
        }
        self.by_group.entry(group).or_default()
    }

    pub fn remove(&mut self, group: GroupId) {
        self.by_group.remove(&group);
    }

    /// Stalled copies use neither the line nor the disk, and do not count.
    pub fn has_copying_voter(&self, now: Instant) -> bool {
        is_within(self.last_sample(), STALLED_AFTER, now)
            && self
                .by_group
                .values()
                .any(|backlog| backlog.is_voter && !backlog.waits_for_space)
    }

    fn last_sample(&self) -> Option<Instant> {
        self.samples.back().map(|(at, _)| *at)
    }

    /// Records a reply with `copied_bytes`, after which the source's log has `remaining_bytes`.
    pub fn record(
        &mut self,
        group: GroupId,
        copied_bytes: u64,
        remaining_bytes: Option<u64>,
        now: Instant,
    ) {
        let backlog = self.of(group, now);
        backlog.copied_bytes += copied_bytes;
        if let Some(bytes) = remaining_bytes {
            backlog.bytes = bytes;
            let total = bytes + backlog.copied_bytes;
            let (since, earlier) = *backlog.earlier.get_or_insert((now, total));
            if now - since >= PERIOD_MIN {
                backlog.growth_per_second =
                    Some(total.saturating_sub(earlier) as f64 / (now - since).as_secs_f64());
            }
            if now - since >= GROWTH_PERIOD {
                backlog.earlier = Some((now, total));
            }
        }
        self.copied_bytes += copied_bytes;
        if copied_bytes > 0 && !is_within(self.last_sample(), SAMPLE_INTERVAL, now) {
            self.samples.push_back((now, self.copied_bytes));
            while self
                .samples
                .get(1)
                .is_some_and(|(at, _)| now - *at >= RATE_PERIOD)
            {
                self.samples.pop_front();
            }
        }
    }

    /// Whether no replica copies, or waits for its turn to.
    pub fn is_empty(&self) -> bool {
        self.by_group.is_empty()
    }

    pub fn progress(&self, now: Instant) -> CopyProgress {
        let all = || self.by_group.values();
        let mut progress = CopyProgress {
            replicas: self.by_group.len(),
            waiting_for_space: all().filter(|backlog| backlog.waits_for_space).count(),
            remaining_bytes: all().map(|backlog| backlog.bytes).sum(),
            copied_bytes: self.copied_bytes,
            ..CopyProgress::default()
        };
        let old = self
            .samples
            .iter()
            .rfind(|(at, _)| now - *at >= RATE_PERIOD);
        let Some(&(since, before)) = old
            .or(self.samples.front())
            .filter(|_| progress.replicas > 0)
        else {
            return progress;
        };
        let rate =
            (self.copied_bytes - before) as f64 / (now - since).max(SAMPLE_INTERVAL).as_secs_f64();
        let moving = || all().filter(|backlog| !backlog.waits_for_space);
        let growth: f64 = moving()
            .filter_map(|backlog| backlog.growth_per_second)
            .sum();
        let bytes: u64 = moving().map(|backlog| backlog.bytes).sum();
        let has_unknown_size =
            moving().any(|backlog| backlog.earlier.is_none() && backlog.copied_bytes > 0);
        let measured = moving().filter(|backlog| backlog.growth_per_second.is_some());
        let measured_bytes: u64 = measured.map(|backlog| backlog.bytes).sum();
        let is_throttled = is_within(self.throttled_at, PERIOD_MIN, now);
        progress.bytes_per_second = rate as u64;
        progress.outlook =
            if moving().next().is_none() || is_within(self.disk_full_at, PERIOD_MIN, now) {
                CopyOutlook::DiskFull
            } else if !is_throttled && !is_within(self.last_sample(), STALLED_AFTER, now) {
                CopyOutlook::Stalled
            } else if now - since < PERIOD_MIN
                || 2 * measured_bytes <= bytes
                || has_unknown_size
                || rate.max(growth) < 1.0
            {
                CopyOutlook::Unknown
            } else if rate - growth > rate * GAIN_SHARE_MIN {
                CopyOutlook::Finishes(Duration::from_secs(
                    (bytes as f64 / (rate - growth)).ceil() as u64
                ))
            } else if is_throttled {
                CopyOutlook::ThrottleTooLow
            } else {
                CopyOutlook::LoadTooHigh
            };
        progress
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// For 20 seconds, one replica copies 100 bytes per second, while a waiting one grows.
    fn after_copying(growth: u64) -> (Backlogs, Instant) {
        let (mut backlogs, began) = (Backlogs::default(), Instant::now());
        for second in 0..=20 {
            let now = began + Duration::from_secs(second);
            backlogs.record(GroupId(1), 100, Some(5_000 - 100 * second), now);
            backlogs.record(GroupId(2), 0, Some(growth * second), now);
        }
        (backlogs, began + Duration::from_secs(20))
    }

    #[test]
    fn the_expected_time_includes_the_growth_of_waiting_replicas() {
        let (backlogs, now) = after_copying(50);
        let progress = backlogs.progress(now);
        assert_eq!(
            (progress.remaining_bytes, progress.bytes_per_second),
            (4_000, 100)
        );
        assert_eq!(
            progress.outlook,
            CopyOutlook::Finishes(Duration::from_secs(80))
        );
        assert_eq!(
            backlogs.progress(now + STALLED_AFTER).outlook,
            CopyOutlook::Stalled
        );
    }

    #[test]
    fn only_a_voter_that_makes_progress_keeps_leadership_away() {
        let (mut backlogs, now) = after_copying(0);
        assert!(!backlogs.has_copying_voter(now));
        backlogs.of(GroupId(2), now).is_voter = true;
        assert!(
            backlogs.has_copying_voter(now) && !backlogs.has_copying_voter(now + STALLED_AFTER)
        );
        backlogs.of(GroupId(2), now).waits_for_space = true;
        assert!(!backlogs.has_copying_voter(now));
    }

    #[test]
    fn a_new_round_has_no_expected_time_until_its_growth_is_known() {
        let (mut backlogs, now) = after_copying(0);
        backlogs.remove(GroupId(1));
        backlogs.record(GroupId(1), 0, Some(3_000), now);
        assert_eq!(backlogs.progress(now).outlook, CopyOutlook::Unknown);
    }

    #[test]
    fn a_copy_that_cannot_finish_names_its_obstacle() {
        let (mut backlogs, now) = after_copying(120);
        assert_eq!(backlogs.progress(now).outlook, CopyOutlook::LoadTooHigh);
        backlogs.throttled_at = Some(now);
        assert_eq!(backlogs.progress(now).outlook, CopyOutlook::ThrottleTooLow);
        // A reply without a size.
        backlogs.record(GroupId(3), 100, None, now);
        assert_eq!(backlogs.progress(now).outlook, CopyOutlook::Unknown);
        backlogs.remove(GroupId(3));
        backlogs.remove(GroupId(1));
        backlogs.of(GroupId(2), now).waits_for_space = true;
        assert_eq!(backlogs.progress(now).outlook, CopyOutlook::DiskFull);
    }
}

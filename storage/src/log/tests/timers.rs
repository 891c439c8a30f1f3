//! The deadlines of a log, across restarts, moves and wrong clocks.

use super::compaction::{RETENTION_MS, compact_at, compacted};
use super::*;
use crate::log::segment::now_ms;
use crate::log::{CLOCK_SKEW_MAX_MS, ProducerExpiry};
use proptest::prelude::*;
use std::time::{Duration, Instant};

const HOUR_MS: i64 = 3_600_000;
const DAY_MS: i64 = 24 * HOUR_MS;
const YEAR_MS: i64 = 365 * DAY_MS;

/// A log, and the two clocks of its broker.
struct Replica {
    log: PartitionLog,
    dir: TempDir,
    config: LogConfig,
    now: Instant,
    now_ms: i64,
}

impl Replica {
    fn new(config: LogConfig) -> Replica {
        let dir = scratch();
        Replica {
            log: open_with(dir.path(), config.clone(), None).expect("the log opens"),
            dir,
            config,
            now: Instant::now(),
            now_ms: now_ms(),
        }
    }

    /// Writes a value or a tombstone for the only key, with a timestamp `lead_ms` from now.
    fn write(&self, lead_ms: i64, value: Option<Vec<u8>>) {
        let sample = Sample {
            records: vec![(self.now_ms + lead_ms, Some(vec![1]), value)],
            ..Sample::default()
        };
        append(&self.log, &sample, 1);
    }

    /// Runs for an hour, and then restarts.
    fn run_an_hour(&mut self) {
        self.log.notice_future_times((self.now, self.now_ms), 0);
        self.now += Duration::from_secs(3600);
        self.now_ms += HOUR_MS;
        self.log.count_time(self.now);
        self.restart();
    }

    fn restart(&mut self) {
        let checkpoint = flush(&self.log);
        let log = open_with(self.dir.path(), self.config.clone(), Some(&checkpoint));
        self.log = log.expect("the log opens");
    }

    fn hours_until(&mut self, is_done: impl Fn(&Replica) -> bool) -> Option<i64> {
        (1..100).find(|_| {
            self.run_an_hour();
            is_done(self)
        })
    }

    fn is_compaction_due(&self) -> bool {
        let need = self.log.compaction_need(self.now_ms);
        need.is_some_and(|need| need.is_due)
    }

    fn rolls(&self) -> bool {
        self.log.maybe_roll(self.now_ms);
        self.log.active_base_offset() == self.log.log_end_offset()
    }
}

#[test]
fn a_segment_keeps_its_age_across_a_restart() {
    let mut replica = Replica::new(small());
    replica.write(-6 * DAY_MS, Some(vec![1]));
    replica.write(0, Some(vec![2]));
    replica.restart();
    assert!(!replica.rolls());
    replica.now_ms += DAY_MS + 1;
    assert!(replica.rolls());
}

#[test]
fn a_segment_from_the_future_is_rolled() {
    for restarts in [false, true] {
        let mut replica = Replica::new(small());
        replica.write(0, Some(vec![1]));
        if restarts {
            replica.restart();
        }
        replica.now_ms -= HOUR_MS;
        assert!(replica.rolls());
    }
}

#[test]
fn a_new_replica_separates_records_by_their_age() {
    let source = Replica::new(small());
    for days in [20, 19, 12, 11, 0] {
        source.write(-days * DAY_MS, Some(vec![1]));
    }
    let new = Replica::new(small());
    catch_up::copy(&source.log, &new.log, 1_000).expect("copied");
    for log in [&source.log, &new.log] {
        let bases = Vec::from_iter(log.segments().iter().map(|s| s.base_offset));
        assert_eq!(bases, [0, 2, 4]);
        let start = log.retention_candidate(source.now_ms, 7 * DAY_MS, -1);
        assert_eq!(start, Some(4));
    }
}

#[test]
fn the_maximum_lag_holds_on_a_new_replica_and_for_records_from_the_future() {
    let replica = Replica::new(LogConfig {
        max_compaction_lag_ms: DAY_MS,
        min_cleanable_dirty_ratio: 1.0,
        ..compacted()
    });
    replica.write(-2 * DAY_MS, Some(vec![1]));
    assert!(replica.rolls(), "the record is older than its segment");
    compact_at(&replica.log, replica.now_ms, 1 << 20);
    replica.write(YEAR_MS, Some(vec![2]));
    replica.log.maybe_roll(i64::MAX);
    assert!(replica.is_compaction_due());
}

#[test]
fn records_from_the_future_wait_one_period_despite_restarts() {
    let config = LogConfig {
        min_compaction_lag_ms: 5 * HOUR_MS - 2 * CLOCK_SKEW_MAX_MS,
        ..compacted()
    };
    let mut replica = Replica::new(config);
    replica.write(YEAR_MS, Some(vec![1]));
    replica.log.maybe_roll(i64::MAX);
    assert_eq!(replica.hours_until(Replica::is_compaction_due), Some(5));
    let retention_ms = 8 * HOUR_MS - 2 * CLOCK_SKEW_MAX_MS;
    let expired = |r: &Replica| r.log.retention_candidate(r.now_ms, retention_ms, -1) == Some(1);
    assert_eq!(replica.hours_until(expired), Some(3));
    replica.log.set_log_start_offset(1).expect("moved");
    replica.log.count_time(replica.now);
    assert!(!replica.dir.path().join("ages").exists());
}

#[test]
fn a_clock_that_was_behind_deletes_nothing_early() {
    let mut replica = Replica::new(small());
    replica.write(0, Some(vec![1]));
    replica.now_ms -= YEAR_MS;
    replica.run_an_hour();
    replica.now_ms += YEAR_MS;
    let expired = |r: &Replica| {
        r.log
            .retention_candidate(r.now_ms, 5 * HOUR_MS, -1)
            .is_some()
    };
    assert_eq!(replica.hours_until(expired), Some(5));
}

#[test]
fn a_permitted_timestamp_in_the_future_is_respected() {
    let mut replica = Replica::new(small());
    replica.write(DAY_MS, Some(vec![1]));
    // Even a clock that is behind does not make the record expire before its time.
    let log = &replica.log;
    log.notice_future_times((replica.now, replica.now_ms - YEAR_MS), DAY_MS);
    replica.now += Duration::from_secs(25 * 3600);
    log.count_time(replica.now);
    let now_ms = replica.now_ms + 25 * HOUR_MS;
    assert_eq!(log.retention_candidate(now_ms, HOUR_MS, -1), None);
}

#[test]
fn a_tombstone_that_was_compacted_in_the_future_is_removed_after_its_retention() {
    let mut replica = Replica::new(LogConfig {
        delete_retention_ms: 3 * HOUR_MS - RETENTION_MS,
        ..compacted()
    });
    replica.write(0, None);
    replica.log.maybe_roll(i64::MAX);
    compact_at(&replica.log, replica.now_ms + YEAR_MS, 1 << 20);
    assert_eq!(replica.hours_until(Replica::is_compaction_due), Some(3));
    let report = compact_at(&replica.log, replica.now_ms, 1 << 20);
    assert_eq!((report.records_read, report.records_retained), (1, 0));
    assert!(!replica.is_compaction_due());
}

#[test]
fn a_producer_that_became_idle_in_the_future_expires_after_one_period() {
    for corrects_future in [false, true] {
        let mut replica = Replica::new(small());
        append(&replica.log, &Sample::default().by_producer(1, 0, 0), 1);
        let at = |now_ms| ProducerExpiry {
            now_ms,
            expiration_ms: DAY_MS,
            keep_max: 9,
            corrects_future,
        };
        assert!(replica.log.needs_expiry(&at(YEAR_MS)));
        replica.log.expire_producers(&at(YEAR_MS));
        assert_eq!(replica.log.needs_expiry(&at(0)), corrects_future);
        for now_ms in [0, DAY_MS - 1, DAY_MS] {
            assert_eq!(replica.log.producer_count(), 1);
            replica.log.expire_producers(&at(now_ms));
            replica.restart();
        }
        assert_eq!(replica.log.producer_count() == 0, corrects_future);
    }
}

#[test]
fn the_time_since_records_were_finished_survives_restarts_but_not_a_torn_file() {
    let mut replica = Replica::new(small());
    replica.write(0, Some(vec![1]));
    let kept = Duration::from_secs(3 * 3600);
    let is_old = |r: &Replica| r.log.finished_for(r.now, 1, kept) == Some(1);
    assert!(!is_old(&replica));
    assert_eq!(replica.hours_until(is_old), Some(3));
    let path = replica.dir.path().join("ages");
    let mut bytes = std::fs::read(&path).expect("the saved ages");
    *bytes.last_mut().expect("a sample") ^= 2;
    std::fs::write(&path, bytes).expect("written");
    replica.restart();
    assert!(!is_old(&replica));
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(64))]

    #[test]
    fn finished_records_stay_for_the_retention_and_go_soon_after(
        kept in 0..200_usize,
        steps in prop::collection::vec(prop_oneof![20 => 0..3_i64, 1 => -30..0_i64], 1..400),
    ) {
        let (replica, mut seen) = (Replica::new(small()), Vec::new());
        let seconds = |count: usize| Duration::from_secs(count as u64);
        for (now, step) in steps.into_iter().enumerate() {
            let finished = seen.last().unwrap_or(&20_000) + step;
            seen.push(finished);
            let start = replica.log.finished_for(replica.now + seconds(now), finished, seconds(kept));
            let lowest_within = |time| seen[now.checked_sub(time)?..].iter().min().copied();
            prop_assert!(start <= lowest_within(kept));
            prop_assert!(start >= lowest_within(kept + kept / 16 + 1));
        }
    }
}

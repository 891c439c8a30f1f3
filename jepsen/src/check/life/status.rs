//! Compares what the cluster says about its health with what a probe can write.

use std::collections::BTreeSet;
use std::fmt;

use serde::Serialize;

/// A source must report a partition that has rejected every write of the probe for this long.
pub const REPORT_DELAY_MS: u64 = 25_000;
/// A source may keep reporting a fault for this long after it has ended.
pub const CLEAR_DELAY_MS: u64 = 30_000;

/// Where an operator learns of the cluster's health.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize)]
pub enum Source {
    ClusterStatus,
    Readyz,
    Banner,
    Alerts,
}

impl Source {
    pub const ALL: [Source; 4] = [
        Self::ClusterStatus,
        Self::Readyz,
        Self::Banner,
        Self::Alerts,
    ];

    /// The lowest level that reports failing writes. The status code of `/readyz` is Kubernetes'
    /// probe, so a note suffices there.
    fn level_of_outage(self) -> Level {
        match self {
            Self::Readyz => Level::Warning,
            _ => Level::Failure,
        }
    }

    /// The highest level that is true in `condition` while all writes succeed.
    fn level_allowed(self, condition: Condition) -> Level {
        match (condition, self) {
            // A broker that is down pages.
            (Condition::Disturbed, _) | (Condition::Degraded, Self::Alerts) => Level::Failure,
            (Condition::Degraded, _) => Level::Warning,
            (Condition::Sound, _) => Level::Healthy,
        }
    }
}

impl fmt::Display for Source {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        out.write_str(match self {
            Self::ClusterStatus => "`cluster status`",
            Self::Readyz => "/readyz",
            Self::Banner => "the console's banner",
            Self::Alerts => "the alert rules",
        })
    }
}

/// What a source says.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize)]
pub enum Level {
    Healthy,
    /// A fault in the text of a successful command, a note, a yellow banner, or a ticket.
    Warning,
    /// A failed command, a broker that is not ready, a red banner, or a page.
    Failure,
}

/// What the operator knows about the cluster.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize)]
pub enum Condition {
    /// An event is in progress.
    Disturbed,
    /// Brokers are gone for good, and the others have settled.
    Degraded,
    /// Every fault has ended.
    Sound,
}

/// One response of a source. Times are in milliseconds since the run began.
#[derive(Clone, Debug, Serialize)]
pub struct Reading {
    pub source: Source,
    pub began_ms: u64,
    pub ended_ms: u64,
    pub level: Level,
    pub text: String,
}

/// One write to every partition.
#[derive(Clone, Debug, Serialize)]
pub struct ProbeRound {
    pub began_ms: u64,
    pub failed: BTreeSet<String>,
}

/// All observations. The rounds, the conditions and the readings of each source are ordered by time.
#[derive(Debug, Default, Serialize)]
pub struct Timeline {
    pub rounds: Vec<ProbeRound>,
    pub readings: Vec<Reading>,
    /// Each condition with its beginning.
    pub conditions: Vec<(u64, Condition)>,
}

/// A period in which a source was wrong.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Untruth {
    pub source: Source,
    /// When the source had been wrong for too long. Later observations do not change this.
    pub at_ms: u64,
    pub text: String,
}

impl Timeline {
    /// The periods in which a source reported health while writes kept failing, or kept reporting a
    /// fault that had ended.
    #[must_use]
    pub fn untruths(&self) -> Vec<Untruth> {
        let of = |source| [self.false_health(source), self.stale_faults(source)].concat();
        Source::ALL.into_iter().flat_map(of).collect()
    }

    /// The readings of one source.
    pub fn readings_of(&self, source: Source) -> impl DoubleEndedIterator<Item = &Reading> {
        let readings = self.readings.iter();
        readings.filter(move |reading| reading.source == source)
    }

    /// Whether the source's last reading began after `since_ms`, and fits the current condition.
    #[must_use]
    pub fn has_cleared(&self, source: Source, since_ms: u64) -> bool {
        self.readings_of(source).next_back().is_some_and(|last| {
            let allowed = source.level_allowed(self.condition_at(last.began_ms));
            last.began_ms >= since_ms && last.level <= allowed
        })
    }

    /// A partition that has rejected every write since [`REPORT_DELAY_MS`] before the reading, and
    /// also the first one after it.
    #[must_use]
    pub fn outage_at(&self, reading: &Reading) -> Option<&String> {
        let from_ms = reading.began_ms.checked_sub(REPORT_DELAY_MS)?;
        let (first, others) = self
            .rounds_around(from_ms, reading.ended_ms)?
            .split_first()?;
        let mut failed = first.failed.iter();
        failed.find(|partition| others.iter().all(|round| round.failed.contains(*partition)))
    }

    /// The rounds from the last one that began by `from_ms` to the first that began after `to_ms`.
    fn rounds_around(&self, from_ms: u64, to_ms: u64) -> Option<&[ProbeRound]> {
        let after = |ms| self.rounds.partition_point(|round| round.began_ms <= ms);
        self.rounds
            .get(after(from_ms).checked_sub(1)?..=after(to_ms))
    }

    fn condition_at(&self, ms: u64) -> Condition {
        let last = self.conditions.iter().rfind(|(since, _)| *since <= ms);
        last.map_or(Condition::Disturbed, |(_, condition)| *condition)
    }

    /// One wrong reading in an outage is excused, because a broker's report can be late.
    fn false_health(&self, source: Source) -> Vec<Untruth> {
        let (mut found, mut wrong_count) = (Vec::new(), 0);
        for reading in self.readings_of(source) {
            let Some(partition) = self.outage_at(reading) else {
                wrong_count = 0;
                continue;
            };
            if reading.level >= source.level_of_outage() {
                continue;
            }
            wrong_count += 1;
            if wrong_count == 2 {
                let (seconds, said) = (REPORT_DELAY_MS / 1000, &reading.text);
                found.push(Untruth {
                    source,
                    at_ms: reading.began_ms,
                    text: format!(
                        "{source} reported no outage although {partition} had rejected writes \
                         for over {seconds} s: {said}"
                    ),
                });
            }
        }
        found
    }

    fn stale_faults(&self, source: Source) -> Vec<Untruth> {
        let (mut found, mut wrong_since_ms, mut is_reported) = (Vec::new(), None, false);
        for reading in self.readings_of(source) {
            let from_ms = *wrong_since_ms.get_or_insert(reading.began_ms);
            let rounds = self.rounds_around(from_ms, reading.ended_ms);
            let is_writable = rounds.is_some_and(|all| all.iter().all(|r| r.failed.is_empty()));
            let allowed = source.level_allowed(self.condition_at(reading.ended_ms));
            if !is_writable || reading.level <= allowed {
                (wrong_since_ms, is_reported) = (None, false);
            } else if reading.began_ms - from_ms >= CLEAR_DELAY_MS && !is_reported {
                is_reported = true;
                let (seconds, said) = (CLEAR_DELAY_MS / 1000, &reading.text);
                found.push(Untruth {
                    source,
                    at_ms: reading.began_ms,
                    text: format!(
                        "{source} reported a fault for {seconds} s after its end: {said}"
                    ),
                });
            }
        }
        found
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::ops::Range;

    /// 200 seconds, with a round every second and a reading every five.
    fn timeline(
        source: Source,
        failed: impl Fn(u64) -> Option<&'static str>,
        level: impl Fn(u64) -> Level,
    ) -> Timeline {
        let round = |second| ProbeRound {
            began_ms: second * 1000,
            failed: failed(second).map(str::to_owned).into_iter().collect(),
        };
        let reading = |second| Reading {
            source,
            began_ms: second * 1000,
            ended_ms: second * 1000 + 100,
            level: level(second),
            text: String::new(),
        };
        Timeline {
            rounds: (0..200).map(round).collect(),
            readings: (0..200).step_by(5).map(reading).collect(),
            conditions: Vec::new(),
        }
    }

    fn outage(seconds: Range<u64>) -> impl Fn(u64) -> Option<&'static str> {
        move |second| seconds.contains(&second).then_some("a-0")
    }

    fn during(seconds: Range<u64>, level: Level) -> impl Fn(u64) -> Level {
        move |second| match seconds.contains(&second) {
            true => level,
            false => Level::Healthy,
        }
    }

    fn seconds(timeline: &Timeline) -> Vec<u64> {
        let found = timeline.untruths();
        found.iter().map(|untruth| untruth.at_ms / 1000).collect()
    }

    #[test]
    fn health_during_a_long_outage_is_reported_once() {
        for source in Source::ALL {
            let found = |failing, reported| {
                seconds(&timeline(
                    source,
                    outage(failing),
                    during(reported, Level::Failure),
                ))
            };
            assert_eq!(found(10..100, 0..0), [40]);
            assert_eq!(found(10..100, 10..60), [65]);
            assert!(found(10..100, 35..100).is_empty());
            assert!(found(10..35, 0..0).is_empty());
        }
    }

    #[test]
    fn a_source_that_flaps_during_an_outage_is_reported() {
        let level = |second| [Level::Healthy, Level::Failure][second as usize % 2];
        assert_eq!(
            seconds(&timeline(Source::Banner, outage(10..100), level)),
            [50]
        );
    }

    #[test]
    fn short_failures_of_different_partitions_are_no_outage() {
        let failed = |second| Some(["a-0", "a-1"][second as usize / 20 % 2]);
        assert!(seconds(&timeline(Source::Banner, failed, |_| Level::Healthy)).is_empty());
    }

    #[test]
    fn a_warning_reports_an_outage_only_as_a_note_of_readyz() {
        for source in Source::ALL {
            let found = seconds(&timeline(source, outage(10..100), |_| Level::Warning));
            assert_eq!(found.is_empty(), source == Source::Readyz, "{source}");
        }
    }

    #[test]
    fn a_report_must_end_with_its_fault() {
        let found = |condition, failing, level| {
            let mut timeline = timeline(Source::Banner, outage(failing), level);
            timeline.conditions = vec![(50_000, condition)];
            seconds(&timeline)
        };
        let warning = |until| during(0..until, Level::Warning);
        assert_eq!(found(Condition::Sound, 0..0, warning(200)), [80]);
        assert!(found(Condition::Sound, 0..0, warning(80)).is_empty());
        assert!(found(Condition::Degraded, 0..0, warning(200)).is_empty());
        let failure = || during(0..200, Level::Failure);
        assert!(found(Condition::Disturbed, 0..0, failure()).is_empty());
        assert_eq!(found(Condition::Degraded, 0..0, failure()), [80]);
        assert_eq!(found(Condition::Sound, 0..100, failure()), [130]);
    }
}

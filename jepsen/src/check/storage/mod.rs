//! Checks that faulty disks lost nothing, stopped nothing for long, and were reported truly.

#[cfg(test)]
mod tests;

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;
use std::time::Duration;

use serde::Serialize;

use super::liveness::Violation;
use super::liveness::reports::{Reading, Source, Symptom};
use crate::history::Value;

/// The most by which a fault may raise a broker's anonymous memory.
pub const MEMORY_GROWTH_BYTES_MAX: u64 = 256 << 20;
const SIGABRT: i32 = 6;
const CONDITIONS: [Symptom; 3] = [Symptom::DiskFull, Symptom::DiskHangs, Symptom::DiskFails];

/// What a cluster must achieve.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize)]
pub enum Goal {
    /// A consumer gets past the damage, or a producer gets an acknowledgement.
    Client,
    Start,
    /// A deletion frees the disk.
    Space,
    /// A copy, a compaction, an upload or a hand-over ends.
    Work,
    Scrub,
}

impl Goal {
    /// The time allowed, on a busy machine.
    #[must_use]
    pub fn limit(self) -> Duration {
        Duration::from_secs(match self {
            Self::Client | Self::Space => 30,
            Self::Start | Self::Work => 60,
            Self::Scrub => 120,
        })
    }

    fn check(self) -> &'static str {
        match self {
            Self::Client => "stall",
            Self::Start => "start",
            Self::Space => "space",
            Self::Work => "work",
            Self::Scrub => "scrub",
        }
    }
}

/// One wait for a goal.
#[derive(Clone, Debug, Serialize)]
pub struct Wait {
    pub goal: Goal,
    pub what: String,
    pub took: Duration,
    /// The last obstacle, if the goal was missed.
    pub error: Option<String>,
}

/// An end of a broker's process that the run did not cause.
#[derive(Clone, Debug, Serialize)]
pub struct Exit {
    pub broker: i32,
    pub signal: Option<i32>,
    /// Whether the documents let the broker stop after the injected fault, such as a failed sync.
    pub is_documented: bool,
    pub last_line: String,
}

/// Whether a consumer must get a record.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize)]
pub enum Fate {
    Kept,
    Compactable,
    Aborted,
}

/// An acknowledged record.
#[derive(Clone, Copy, Debug, Serialize)]
pub struct Written {
    pub value: Value,
    pub timestamp_ms: i64,
    pub fate: Fate,
}

/// What one broker returned to a `read_committed` consumer.
#[derive(Clone, Debug, Serialize)]
pub struct Read {
    pub broker: i32,
    pub partition: String,
    pub offsets: Range<i64>,
    /// `None` stands for a record that no producer has written.
    pub values: BTreeMap<i64, Option<Value>>,
    /// The hash of the batches, if it must be the same on all replicas.
    pub digest: Option<u64>,
}

/// The last readings of the status, after a wait for the right ones.
#[derive(Clone, Debug, Serialize)]
pub struct Report {
    /// Each source must name exactly these conditions. A damaged broker may also count as failing.
    pub conditions: BTreeSet<(Symptom, i32)>,
    pub damaged: BTreeSet<i32>,
    pub readings: Vec<Reading>,
}

impl Report {
    /// Describes the first source that is wrong.
    #[must_use]
    pub fn mistake(&self) -> Option<String> {
        self.readings.iter().find_map(|reading| {
            let named = reading.named.iter().filter(|(symptom, _)| CONDITIONS.contains(symptom));
            let named = named.flat_map(|(symptom, ids)| ids.iter().map(|id| (*symptom, *id)));
            let (mut named, mut due) = (BTreeSet::from_iter(named), self.conditions.clone());
            due.retain(|(_, id)| reading.source != Source::Readyz || reading.broker == *id);
            named.retain(|it| due.contains(it) || it.0 != Symptom::DiskFails || !self.damaged.contains(&it.1));
            let Reading { source, broker, error, details, .. } = reading;
            let is_wrong = named != due || (error.is_some() && due.is_empty());
            is_wrong.then(|| format!("{source:?} at broker {broker} reports {named:?} instead of {due:?}: {details:?}, error {error:?}"))
        })
    }
}

/// Everything that was seen in one case.
#[derive(Clone, Debug, Default, Serialize)]
pub struct Observations {
    pub waits: Vec<Wait>,
    pub exits: Vec<Exit>,
    /// Each broker's anonymous memory before the fault, and its peak since then.
    pub memory_bytes: BTreeMap<i32, Range<u64>>,
    /// By partition and offset.
    pub written: BTreeMap<String, BTreeMap<i64, Written>>,
    pub reads: Vec<Read>,
    pub reports: Vec<Report>,
    /// The damage that was left after a scrub.
    pub unrepaired: Vec<String>,
    /// What no other field describes, such as a panic or a wrong lookup by time.
    pub mistakes: Vec<(&'static str, String)>,
}

/// Applies every check, and returns the first violation of each.
#[must_use]
pub fn violations(seen: &Observations) -> Vec<Violation> {
    let mut found: Vec<Violation> = Vec::new();
    let mut report = |check, text| {
        if found.iter().all(|known| known.check != check) {
            found.push(Violation::new(check, text));
        }
    };
    for Exit {
        broker,
        signal,
        is_documented,
        last_line,
    } in &seen.exits
    {
        if !is_documented || signal.is_some_and(|signal| signal != SIGABRT) {
            let how = signal.map_or("an error".to_owned(), |signal| format!("signal {signal}"));
            report(
                "crash",
                format!("broker {broker} ended with {how}, after: {last_line}"),
            );
        }
    }
    for Wait {
        goal,
        what,
        took,
        error,
    } in &seen.waits
    {
        if let Some(error) = error {
            report(
                goal.check(),
                format!("{what}: not within {took:.0?}: {error}"),
            );
        }
    }
    for (broker, bytes) in &seen.memory_bytes {
        if bytes.end.saturating_sub(bytes.start) > MEMORY_GROWTH_BYTES_MAX {
            report(
                "memory",
                format!(
                    "broker {broker} grew from {} to {} MiB",
                    bytes.start >> 20,
                    bytes.end >> 20
                ),
            );
        }
    }
    let mut digests = BTreeMap::new();
    for read in &seen.reads {
        let place = |offset| {
            format!(
                "offset {offset} of {} on broker {}",
                read.partition, read.broker
            )
        };
        let written = seen.written.get(&read.partition).into_iter();
        for (offset, record) in written.flat_map(|all| all.range(read.offsets.clone())) {
            match (read.values.get(offset), record.fate) {
                (None, Fate::Kept) => report("lost-write", format!("{} is missing", place(offset))),
                (Some(_), Fate::Aborted) => report("aborted-read", place(offset)),
                (Some(value), _) if *value != Some(record.value) => {
                    report(
                        "wrong-record",
                        format!(
                            "{} has {value:?} instead of {}",
                            place(offset),
                            record.value
                        ),
                    );
                }
                _ => {}
            }
        }
        if let Some(digest) = read.digest
            && let (other, broker) = *digests
                .entry(&read.partition)
                .or_insert((digest, read.broker))
            && other != digest
        {
            report(
                "replicas",
                format!(
                    "{} differs on the brokers {broker} and {}",
                    read.partition, read.broker
                ),
            );
        }
    }
    for mistake in seen.reports.iter().filter_map(Report::mistake) {
        report("status", mistake);
    }
    if !seen.unrepaired.is_empty() {
        report("unrepaired", seen.unrepaired.join("; "));
    }
    for (check, text) in &seen.mistakes {
        report(check, text.clone());
    }
    found
}

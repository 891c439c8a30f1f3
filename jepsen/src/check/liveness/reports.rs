//! Checks that the cluster names the faulty broker or pair of brokers, and no other.

use std::collections::BTreeSet;
use std::ops::Range;

use serde::Serialize;

/// A busy machine can delay one response or one replica, so a single wrong reading is tolerated.
const WRONG_READINGS_MAX: usize = 1;

/// The cause that the cluster must report.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize)]
pub enum Culprit {
    None,
    Unreachable(i32),
    Lossy(i32),
    Disk(i32),
    Pair(i32, i32),
    /// Any pair may be named, but no single broker.
    AllPairs,
}

impl Culprit {
    /// The faulty broker. Both brokers of a pair are healthy.
    #[must_use]
    pub fn broker(self) -> Option<i32> {
        match self {
            Self::Unreachable(id) | Self::Lossy(id) | Self::Disk(id) => Some(id),
            Self::None | Self::Pair(..) | Self::AllPairs => None,
        }
    }

    fn explains(self, symptom: Symptom, brokers: &BTreeSet<i32>) -> bool {
        match self {
            Self::Pair(a, b) => symptom == Symptom::NetworkPair && *brokers == [a, b].into(),
            Self::AllPairs => symptom == Symptom::NetworkPair,
            _ => self.broker().is_some_and(|id| *brokers == [id].into()),
        }
    }

    /// The symptoms of which a reading must have one. An empty list demands nothing.
    fn symptoms(self, reading: &Reading) -> &'static [Symptom] {
        match (self, reading.source) {
            (_, Source::Readyz) if self.broker() != Some(reading.broker) => &[],
            (Self::Disk(_), _) => &[Symptom::DiskHangs],
            (Self::Unreachable(_) | Self::Lossy(_), Source::Check) => {
                &[Symptom::Network, Symptom::Unchecked]
            }
            (Self::Unreachable(_), Source::Status) => &[Symptom::Down],
            (Self::Unreachable(_), Source::Readyz) => &[Symptom::NotReady],
            (Self::Pair(..), Source::Check) => &[Symptom::NetworkPair],
            _ => &[],
        }
    }
}

/// `cluster status`, `cluster check` or `/readyz`.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize)]
pub enum Source {
    Status,
    Check,
    Readyz,
}

/// What a source reports about a broker.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize)]
pub enum Symptom {
    Down,
    OutOfSync,
    NotReady,
    Unchecked,
    Network,
    NetworkPair,
    DiskHangs,
    DiskFull,
    DiskFails,
}

impl Symptom {
    /// The symptom that a finding of this check reports.
    #[must_use]
    pub fn of_check(name: &str) -> Option<Self> {
        Some(match name {
            "network" => Self::Network,
            "network-pair" => Self::NetworkPair,
            "unchecked" => Self::Unchecked,
            "disk-hangs" => Self::DiskHangs,
            "disk-full" => Self::DiskFull,
            "disk-failing" => Self::DiskFails,
            _ => return None,
        })
    }
}

/// One response of a source.
#[derive(Clone, Debug, Serialize)]
pub struct Reading {
    /// When the request was sent.
    pub at_ms: u64,
    pub source: Source,
    /// The broker that got the request.
    pub broker: i32,
    pub named: Vec<(Symptom, BTreeSet<i32>)>,
    /// Why the source gave no result, or called the cluster unavailable.
    pub error: Option<String>,
    /// The source's own words, for a diagnosis.
    pub details: Vec<String>,
}

impl Reading {
    fn mistake(&self, culprit: Culprit) -> Option<String> {
        let (named, due) = (&self.named, culprit.symptoms(self));
        let mistake = if named
            .iter()
            .any(|(symptom, ids)| !culprit.explains(*symptom, ids))
        {
            format!("reports {named:?}")
        } else if let Some(error) = &self.error {
            format!("fails: {error}")
        } else if !due.is_empty() && !named.iter().any(|(symptom, _)| due.contains(symptom)) {
            format!("reports {named:?}, and none of {due:?}")
        } else {
            return None;
        };
        Some(format!(
            "{:?} at broker {} {mistake}",
            self.source, self.broker
        ))
    }
}

/// Describes the first reading that a healthy cluster would not give.
#[must_use]
pub fn first_complaint(readings: &[Reading]) -> Option<String> {
    readings
        .iter()
        .find_map(|reading| reading.mistake(Culprit::None))
}

/// Describes each source that was repeatedly wrong during `due_ms`, or never right.
pub(super) fn wrong_sources(
    readings: &[Reading],
    due_ms: &Range<u64>,
    culprit: Culprit,
) -> impl Iterator<Item = String> {
    let sources = [Source::Status, Source::Check, Source::Readyz];
    sources.into_iter().filter_map(move |source| {
        let due = (readings.iter()).filter(|r| r.source == source && due_ms.contains(&r.at_ms));
        let mistakes = Vec::from_iter(due.clone().filter_map(|reading| reading.mistake(culprit)));
        let (wrong, total) = (mistakes.len(), due.count());
        (wrong > WRONG_READINGS_MAX || wrong == total).then(|| match mistakes.last() {
            Some(last) => format!("{last} ({wrong} of {total} readings are wrong)"),
            None => format!("{source:?} has no reading"),
        })
    })
}

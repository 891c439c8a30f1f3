//! Checks that a cluster served its clients and reported the cause while a fault stayed in place.
//!
//! All times are milliseconds on one clock.

pub mod leadership;
pub mod progress;
pub mod reports;
#[cfg(test)]
mod tests;

use std::collections::BTreeMap;
use std::ops::Range;

use serde::Serialize;

use crate::history::Value;
use leadership::Placement;
use progress::Activity;
use reports::{Culprit, Reading};

/// What a fault may do to a cluster.
#[derive(Clone, Copy, Debug, Serialize)]
pub struct Expectation {
    pub culprit: Culprit,
    pub stall_max_ms: u64,
    /// The reports must be right from this long after the start of the fault.
    pub report_delay_ms: u64,
    /// How often one partition may change its leader.
    pub leader_changes_max: usize,
}

/// Everything that was seen around one fault.
#[derive(Clone, Debug, Default, Serialize)]
pub struct Observations {
    /// When the fault was in place.
    pub fault_ms: Range<u64>,
    /// The activities of the clients, by name.
    pub activities: BTreeMap<String, Activity>,
    /// The errors that clients returned. They explain stalls, and are not checked.
    pub client_errors: Vec<(u64, String)>,
    /// The readings during the fault.
    pub readings: Vec<Reading>,
    /// The last readings after the healing.
    pub final_readings: Vec<Reading>,
    /// For each partition and the metadata quorum, the placement before the fault, and those during it.
    pub placements: BTreeMap<String, Vec<Placement>>,
    /// The values of acknowledged records and of committed transactions.
    pub acknowledged: Vec<Value>,
    /// How often the final read returned each value.
    pub stored: BTreeMap<Value, usize>,
}

/// A demand that the cluster did not meet.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Violation {
    pub check: &'static str,
    pub text: String,
}

impl Violation {
    #[must_use]
    pub fn new(check: &'static str, text: String) -> Self {
        Self { check, text }
    }
}

/// Applies every check.
#[must_use]
pub fn violations(seen: &Observations, expected: &Expectation) -> Vec<Violation> {
    let mut found = Vec::new();
    for stall in progress::longest_stalls(&seen.activities, &seen.fault_ms).values() {
        if stall.duration_ms > expected.stall_max_ms {
            let text = format!("{}: {stall}", stall.activity);
            found.push(Violation::new("stall", text));
        }
    }
    let due_ms = seen.fault_ms.start + expected.report_delay_ms..seen.fault_ms.end;
    let wrong = reports::wrong_sources(&seen.readings, &due_ms, expected.culprit);
    found.extend(wrong.map(|text| Violation::new("wrong-report", text)));
    let stale = reports::first_complaint(&seen.final_readings);
    found.extend(stale.map(|text| Violation::new("stale-report", text)));

    let culprit = expected.culprit.broker();
    for (partition, placements) in &seen.placements {
        let leaders = leadership::leaders(placements);
        if leadership::flaps(&leaders, culprit, expected.leader_changes_max) {
            let text = format!("{partition} had the leaders {leaders:?}");
            found.push(Violation::new("flapping", text));
        }
        if let Some((from, to)) = leadership::needless_move(placements, culprit) {
            let text = format!("{partition} moved from {from:?} to {to:?}");
            found.push(Violation::new("moved-replica", text));
        }
    }

    let mut report_values = |check, values: Vec<&Value>| {
        if let Some(first) = values.first() {
            let text = format!("{} records, of which the first is {first}", values.len());
            found.push(Violation::new(check, text));
        }
    };
    let lost = (seen.acknowledged.iter()).filter(|value| !seen.stored.contains_key(value));
    report_values("lost-write", lost.collect());
    let repeated = seen.stored.iter().filter(|(_, count)| **count > 1);
    report_values("duplicate", repeated.map(|(value, _)| value).collect());
    found
}

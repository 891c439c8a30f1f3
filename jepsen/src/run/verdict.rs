//! The result of a run.

use std::cmp::Reverse;
use std::collections::BTreeMap;
use std::fmt::{self, Write as _};
use std::fs;
use std::path::Path;

use anyhow::{Context, Result};
use serde::Serialize;

use super::logs::{error_lines, is_disk_error, is_explained, without_digits};
use super::nemesis::Nemesis;
use super::peer::Peer;
use super::recorder::{Observed, Recorder, Span, TimedOp};
use super::schedule::{OLDER_COPY, Step};
use super::stalls::{Stall, stalls};
use super::{Options, SETTLE, html};
use crate::check::{self, Report};
use crate::history::Kind;

/// A stall is listed if its fault-free time exceeds this.
const LISTED_STALL_MS: u64 = 5_000;

/// The time from healing to the next acknowledged append.
#[derive(Clone, Debug, Serialize)]
pub struct Recovery {
    pub healed_ms: u64,
    pub partition: i32,
    /// `None` if the next fault came first.
    pub took_ms: Option<u64>,
}

/// All findings of a run.
#[derive(Default, Serialize)]
pub struct Verdict {
    pub seed: u64,
    /// The broker implementation that was tested.
    pub peer: &'static str,
    #[serde(skip)]
    pub steps: Vec<Step>,
    /// Selected faults that this machine cannot inject.
    pub skipped: Vec<String>,
    /// Failures of the run itself, and things that did not recover after healing.
    pub failures: Vec<String>,
    pub report: Report,
    /// Unexpected changes under CPU contention alone.
    pub disturbances: Vec<String>,
    /// Partitions whose replicas are not equal byte for byte.
    pub differing_replicas: Vec<String>,
    /// How many records a tiered run has left to the store.
    pub tiering: Option<String>,
    /// How much a run has replicated through the store.
    pub relay: Option<String>,
    /// Panics and unexplained error lines in the brokers' logs.
    pub log_surprises: Vec<String>,
    /// Counts of the error lines that an injected fault explains.
    pub log_expected: BTreeMap<String, u64>,
    pub recoveries: Vec<Recovery>,
    /// Recoveries that exceeded the limit.
    pub slow_recoveries: Vec<Recovery>,
    /// The stall with the most fault-free time. `None` if no appends were measured.
    pub worst_stall: Option<Stall>,
    /// Stalls with more than 5 s of fault-free time, worst first. They do not fail the run: if each
    /// fault begins before the previous recovery ends, timely recoveries add up without bound.
    pub long_stalls: Vec<Stall>,
    pub spans: Vec<Span>,
    pub errors_told: BTreeMap<String, u64>,
    /// Operation counts by name and outcome.
    pub operations: BTreeMap<String, u64>,
    pub millis: u64,
}

impl Verdict {
    /// Whether the run was non-trivial and found no problems.
    #[must_use]
    pub fn is_valid(&self) -> bool {
        self.report.is_valid()
            && self.failures.is_empty()
            && self.disturbances.is_empty()
            && self.differing_replicas.is_empty()
            && self.log_surprises.is_empty()
            && self.slow_recoveries.is_empty()
    }

    pub(super) fn evaluate(&mut self, recorder: &Recorder, nemesis: &Nemesis, options: &Options) {
        let observed = recorder.observed();
        self.millis = recorder.now_ms();
        self.report = check::all(&observed.history);
        if options.is_only_busy() {
            // Without a leader change, not even a resent value may be overtaken.
            let overtaken = check::overtaken(&check::Log::of(&observed.history), true);
            self.report.anomalies.extend(overtaken);
        }
        self.spans.clone_from(&observed.spans);
        self.errors_told.clone_from(&observed.errors);
        for timed in &observed.timed {
            let name = format!("{} {:?}", timed.f, timed.kind).to_lowercase();
            *self.operations.entry(name).or_default() += 1;
        }
        self.recoveries = recoveries(&observed, options.partitions, self.millis);
        let limit_ms = options.recovery_limit.as_millis() as u64;
        let slow = self
            .recoveries
            .iter()
            .filter(|r| r.took_ms.is_some_and(|took| took > limit_ms));
        self.slow_recoveries = slow.cloned().collect();
        self.measure_stalls(&observed, options.duration.as_millis() as u64);
        let mut faults = options.faults.clone();
        faults.retain(|kind| kind != OLDER_COPY || nemesis.has_restored_copy);
        for broker in &nemesis.brokers {
            let log = fs::read(&broker.log_path).unwrap_or_default();
            for (at, line) in error_lines(&String::from_utf8_lossy(&log)) {
                let failing = broker
                    .disk_failure_log_ranges
                    .iter()
                    .any(|part| part.contains(&at));
                // Kafka's error lines are listed but do not fail the run.
                let foreign = matches!(options.peer, Peer::Kafka { .. });
                let explained = failing && is_disk_error(&line) || is_explained(&line, &faults);
                match foreign || explained {
                    true => *self.log_expected.entry(without_digits(&line)).or_default() += 1,
                    false => self
                        .log_surprises
                        .push(format!("broker {}: {line}", broker.id)),
                }
            }
        }
    }

    fn measure_stalls(&mut self, observed: &Observed, duration_ms: u64) {
        // The writers run at least until `load_end_ms`. The run itself ends much later, after the
        // final reads.
        let healings = observed.spans.iter().map(|span| span.ended_ms);
        let load_end_ms = healings.fold(duration_ms, u64::max) + SETTLE.as_millis() as u64;
        let mut found = stalls(observed, load_end_ms);
        found.sort_by_key(|stall| Reverse(stall.fault_free_ms));
        self.worst_stall = found.first().cloned();
        found.retain(|stall| stall.fault_free_ms > LISTED_STALL_MS);
        self.long_stalls = found;
    }

    /// Writes `report.txt`, `report.json`, `report.html` and `probes.json`.
    ///
    /// # Errors
    /// Fails if a file cannot be written.
    pub fn write(&self, observed: &Observed, dir: &Path) -> Result<()> {
        let put = |name: &str, text: String| {
            fs::write(dir.join(name), text).with_context(|| format!("write {name}"))
        };
        put("report.txt", self.to_string())?;
        put("report.json", serde_json::to_string_pretty(self)?)?;
        put("probes.json", serde_json::to_string(&observed.probes)?)?;
        put("report.html", html::page(self, &observed.timed))
    }
}

fn recoveries(observed: &Observed, partitions: i32, end_ms: u64) -> Vec<Recovery> {
    let mut found = Vec::new();
    let mut healed: Vec<u64> = observed.spans.iter().map(|span| span.ended_ms).collect();
    healed.dedup();
    let is_append = |timed: &&TimedOp| timed.f == "send" && timed.kind == Kind::Ok;
    for healed_ms in healed {
        let next = observed
            .spans
            .iter()
            .map(|s| s.began_ms)
            .filter(|began| *began > healed_ms)
            .min();
        for partition in 0..partitions {
            let of = observed.timed.iter().filter(is_append);
            let mut of = of
                .filter(|timed| timed.partition == Some(partition))
                .peekable();
            if of.peek().is_none() {
                continue;
            }
            let first = of
                .map(|timed| timed.ended_ms)
                .filter(|ended| *ended >= healed_ms)
                .min();
            let before_next = |ended: &u64| next.is_none_or(|next| *ended < next);
            let took_ms = match first.filter(before_next) {
                Some(ended) => Some(ended - healed_ms),
                // A long window without any append counts as a recovery of that length.
                None => {
                    let window = next.unwrap_or(end_ms) - healed_ms;
                    Some(window).filter(|window| *window > 5_000)
                }
            };
            found.push(Recovery {
                healed_ms,
                partition,
                took_ms,
            });
        }
    }
    found
}

impl fmt::Display for Verdict {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        let seconds = self.millis / 1_000;
        writeln!(
            out,
            "{}, seed {}, {seconds} s, {} faults",
            self.peer,
            self.seed,
            self.spans.len()
        )?;
        for line in &self.skipped {
            writeln!(out, "skipped {line}")?;
        }
        for (name, count) in &self.operations {
            writeln!(out, "{count:>9} {name}")?;
        }
        for (error, count) in &self.errors_told {
            writeln!(out, "{count:>9} times reported to clients: {error}")?;
        }
        let mut took: Vec<u64> = self.recoveries.iter().filter_map(|r| r.took_ms).collect();
        took.sort_unstable();
        if let (Some(worst), Some(middle)) = (took.last(), took.get(took.len() / 2)) {
            let count = took.len();
            writeln!(
                out,
                "time to first append after healing: p50 {middle} ms, worst {worst} ms of \
                 {count}"
            )?;
        }
        if let Some(worst) = &self.worst_stall {
            writeln!(out, "worst stall across faults: {worst}")?;
        }
        for stall in &self.long_stalls {
            writeln!(out, "  long stall: {stall}")?;
        }
        if let Some(summary) = &self.tiering {
            writeln!(out, "tiering: {summary}")?;
        }
        if let Some(summary) = &self.relay {
            writeln!(out, "relay: {summary}")?;
        }
        for (line, count) in &self.log_expected {
            writeln!(
                out,
                "{count:>9} times in logs, explained by a fault: {line}"
            )?;
        }
        let mut lines = String::new();
        for (what, list) in [
            ("failure", &self.failures),
            ("disturbance", &self.disturbances),
            ("replicas-differ", &self.differing_replicas),
            ("log-surprise", &self.log_surprises),
        ] {
            for line in list.iter().take(20) {
                writeln!(lines, "{what}: {line}")?;
            }
            if list.len() > 20 {
                writeln!(lines, "{what}: and {} more", list.len() - 20)?;
            }
        }
        for slow in &self.slow_recoveries {
            writeln!(lines, "slow-recovery: {slow:?}")?;
        }
        write!(out, "{lines}{}", self.report)?;
        match self.is_valid() {
            true => writeln!(out, "verdict: no anomaly"),
            false => writeln!(out, "verdict: ANOMALIES FOUND"),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn append(partition: i32, ended_ms: u64) -> TimedOp {
        TimedOp {
            process: 1,
            f: "send",
            kind: Kind::Ok,
            partition: Some(partition),
            began_ms: ended_ms,
            ended_ms,
            records: 1,
        }
    }

    fn span(began_ms: u64, ended_ms: u64) -> Span {
        Span {
            fault: String::new(),
            began_ms,
            ended_ms,
        }
    }

    #[test]
    fn recovery_is_measured_from_healing_to_the_next_append() {
        let observed = Observed {
            timed: vec![
                append(0, 50),
                append(0, 700),
                append(1, 90),
                append(1, 30_000),
            ],
            spans: vec![span(100, 500), span(20_000, 21_000)],
            ..Observed::default()
        };
        let took = |end_ms| -> Vec<_> {
            let found = recoveries(&observed, 3, end_ms);
            found.iter().map(|r| r.took_ms).collect()
        };
        // Partition 1 had no append between the two faults. Partition 0 had none after the second,
        // which only counts if the window was long enough.
        assert_eq!(took(24_000), [Some(200), Some(19_500), None, Some(9_000)]);
        assert_eq!(
            took(31_000),
            [Some(200), Some(19_500), Some(10_000), Some(9_000)]
        );
    }

    #[test]
    fn long_stalls_are_listed_but_do_not_fail_the_run() {
        let load_end_ms = 30_000 + SETTLE.as_millis() as u64;
        let observed = Observed {
            timed: vec![append(0, 0), append(0, 5_000), append(0, 11_000)],
            // The last healing comes after the planned duration.
            spans: vec![span(21_000, 30_000)],
            ..Observed::default()
        };
        let mut verdict = Verdict {
            report: Report {
                acknowledged_count: 1,
                read_count: 1,
                ..Report::default()
            },
            ..Verdict::default()
        };
        verdict.measure_stalls(&observed, 25_000);
        assert_eq!(verdict.worst_stall.as_ref(), verdict.long_stalls.first());
        let found = verdict.long_stalls.iter();
        let found: Vec<_> = found
            .map(|stall| (stall.began_ms..stall.ended_ms, stall.fault_free_ms))
            .collect();
        let worst = (11_000..load_end_ms, load_end_ms - 20_000);
        assert_eq!(found, [worst, (5_000..11_000, 6_000)]);
        assert!(verdict.is_valid());
        let text = verdict.to_string();
        assert!(text.contains("long stall: 6000 ms fault-free"), "{text}");
    }
}

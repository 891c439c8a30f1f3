//! Checks the history of two linked clusters that take turns at being active.
//!
//! A promotion may lose nothing. A failover may lose a tail of each log, but no write that the link
//! had reported as copied. `history` has the types.

mod history;
#[cfg(test)]
mod tests;

use std::collections::{BTreeMap, BTreeSet};

use crate::history::{Kind, Value};
pub use history::{LinkHistory, Log, Report, ReportKind, Site, Stored, Switch, Write};

/// The affected values, by the name of the anomaly.
pub type Anomalies = BTreeMap<&'static str, BTreeSet<Value>>;

type Findings = Vec<(&'static str, Value)>;

/// The final contents of one site.
struct Contents {
    offsets: BTreeMap<(Log, Value), Vec<i64>>,
    /// The last offset of each key of the compacted logs.
    latest: BTreeMap<(Log, u64), i64>,
}

impl Contents {
    fn new(records: &[Stored]) -> Self {
        let (mut offsets, mut latest) = (BTreeMap::<_, Vec<_>>::new(), BTreeMap::new());
        for record in records {
            let known = offsets.entry((record.log, record.value)).or_default();
            known.push(record.offset);
            if let Some(key) = record.key {
                let last = latest.entry((record.log, key)).or_insert(record.offset);
                *last = record.offset.max(*last);
            }
        }
        Self { offsets, latest }
    }

    fn of(&self, log: Log, value: Value) -> &[i64] {
        self.offsets.get(&(log, value)).map_or(&[], Vec::as_slice)
    }

    /// Whether compaction may remove a record at this position.
    fn is_superseded(&self, log: Log, key: Option<u64>, offset: Option<i64>) -> bool {
        let latest = key.and_then(|key| self.latest.get(&(log, key)));
        latest.zip(offset).is_some_and(|(last, at)| at < *last)
    }

    /// Whether a log lacks the write, and compaction does not explain that.
    fn lacks(&self, write: &Write) -> bool {
        write.positions.iter().any(|&(log, offset)| {
            self.of(log, write.value).is_empty() && !self.is_superseded(log, write.key, offset)
        })
    }
}

/// The writes that one failover may lose.
struct Exposure {
    /// The site that was lost.
    site: Site,
    /// The standby had every write that was safe before this time.
    copied_ms: u64,
    /// When the lost site became active, and when it stopped accepting writes.
    active_ms: std::ops::RangeInclusive<u64>,
}

impl Exposure {
    fn includes(&self, write: &Write) -> bool {
        write.site == self.site
            && write.time_ms.start <= *self.active_ms.end()
            && write.safe_ms >= *self.active_ms.start()
    }
}

impl LinkHistory {
    /// Applies every rule.
    #[must_use]
    pub fn anomalies(&self) -> Anomalies {
        let contents = self.records.each_ref().map(|all| Contents::new(all));
        let mut found = Findings::new();
        self.check_fences(&mut found);
        for (site, own) in contents.iter().enumerate() {
            self.check_records(site, &contents, &mut found);
            self.check_writes(own, &mut found);
            self.check_reports(own, &mut found);
        }
        self.check_schema_ids(&mut found);
        self.check_deliveries(&mut found);
        let mut anomalies = Anomalies::new();
        for (name, value) in found {
            anomalies.entry(name).or_default().insert(value);
        }
        anomalies
    }

    /// The number of acknowledged writes that the final records of site 0 lack.
    #[must_use]
    pub fn lost_writes(&self) -> usize {
        let contents = Contents::new(&self.records[0]);
        let is_lost = |write: &&Write| write.outcome == Kind::Ok && contents.lacks(write);
        self.writes.iter().filter(is_lost).count()
    }

    /// Only the active site accepts writes. A lost site stays active until its link is reversed.
    fn check_fences(&self, found: &mut Findings) {
        let mut active = [Vec::new(), Vec::new()];
        active[0].push(0..=u64::MAX);
        for switch in &self.switches {
            if let Some(last) = active[1 - switch.site].last_mut() {
                *last = *last.start()..=switch.fenced_ms;
            }
            active[switch.site].push(switch.began_ms..=u64::MAX);
        }
        for write in &self.writes {
            let is_accepted = write.outcome == Kind::Ok
                || write.positions.iter().any(|(_, offset)| offset.is_some());
            let is_allowed = active[write.site].iter().any(|time| {
                write.time_ms.start <= *time.end() && write.time_ms.end >= *time.start()
            });
            if is_accepted && !is_allowed {
                found.push(("two-writable-sides", write.value));
            }
        }
    }

    /// Each record of `site` was written, and the other site has it too.
    fn check_records(&self, site: Site, contents: &[Contents; 2], found: &mut Findings) {
        let mut written = BTreeSet::new();
        for write in &self.writes {
            let logs = write.positions.iter();
            written.extend(logs.map(|(log, _)| (*log, write.key, write.value)));
        }
        for record in &self.records[site] {
            let (log, key, value) = (record.log, record.key, record.value);
            if !written.contains(&(log, key, value)) {
                found.push(("unwritten-value", value));
            }
            // Each site compacts its own logs.
            if !contents[1 - site].of(log, value).contains(&record.offset)
                && !contents[site].is_superseded(log, key, Some(record.offset))
            {
                found.push(("sides-differ", value));
            }
        }
    }

    fn exposures(&self) -> Vec<Exposure> {
        let (mut exposures, mut active_since_ms) = (Vec::new(), 0);
        for switch in &self.switches {
            if !switch.is_planned {
                let reports = (self.reports.iter())
                    .filter(|it| it.site == switch.site && it.began_ms <= switch.began_ms);
                exposures.push(Exposure {
                    site: 1 - switch.site,
                    copied_ms: reports.map(Report::copied_ms).max().unwrap_or(0),
                    active_ms: active_since_ms..=switch.fenced_ms,
                });
            }
            active_since_ms = switch.began_ms;
        }
        exposures
    }

    fn check_writes(&self, contents: &Contents, found: &mut Findings) {
        let exposures = self.exposures();
        // For each exposure and log, when the last write that survived began.
        let mut last_survivors = BTreeMap::new();
        for write in &self.writes {
            let is_within =
                |it: &Exposure| it.includes(write) && write.time_ms.end <= *it.active_ms.end();
            let Some(index) = exposures.iter().position(is_within) else {
                continue;
            };
            for (log, _) in &write.positions {
                if write.outcome == Kind::Ok && !contents.of(*log, write.value).is_empty() {
                    let last = last_survivors.entry((index, *log)).or_insert(0);
                    *last = write.time_ms.start.max(*last);
                }
            }
        }
        for write in &self.writes {
            let stored = |&(log, _): &(Log, _)| contents.of(log, write.value);
            let is_present = write.positions.iter().any(|at| !stored(at).is_empty());
            let has_moved = |at: &(Log, Option<i64>)| {
                let pair = at.1.zip(stored(at).first());
                pair.is_some_and(|(reported, offset)| reported != *offset)
            };
            let mut exposed = exposures.iter().enumerate();
            let exposed = exposed.rfind(|(_, exposure)| exposure.includes(write));
            let name = match (write.outcome, contents.lacks(write), exposed) {
                (Kind::Fail, ..) if is_present => "aborted-read",
                _ if write.positions.iter().any(|at| stored(at).len() > 1) => "duplicate",
                _ if write.positions.iter().any(has_moved) => "changed-offset",
                (Kind::Ok, true, None) => "lost-write",
                (Kind::Ok, true, Some((_, exposure))) if write.safe_ms < exposure.copied_ms => {
                    "lost-after-report"
                }
                // A later record may be copied without the marker of a transaction.
                (Kind::Ok, true, Some((index, _))) => match write.positions[..] {
                    [(log, _)] if last_survivors.get(&(index, log)) > Some(&write.time_ms.end) => {
                        "lost-before-tail"
                    }
                    _ => continue,
                },
                (_, true, None) if is_present => "torn-transaction",
                _ => continue,
            };
            found.push((name, write.value));
        }
    }

    /// The logs that a report describes reach past every surviving write that it covers.
    fn check_reports(&self, contents: &Contents, found: &mut Findings) {
        let mut survivors = Vec::new();
        for write in self.writes.iter().filter(|it| it.outcome == Kind::Ok) {
            // A schema's id is not an offset.
            for (log, _) in write.positions.iter().filter(|at| at.0 != Log::Schemas) {
                let offset = contents.of(*log, write.value).first();
                survivors.extend(offset.map(|at| (write.safe_ms, *log, *at, write.value)));
            }
        }
        survivors.sort_unstable();
        let mut reports = Vec::from_iter(&self.reports);
        reports.sort_by_key(|report| report.copied_ms());
        let (mut survivors, mut last) = (survivors.into_iter().peekable(), BTreeMap::new());
        for report in reports {
            while let Some((_, log, offset, value)) =
                survivors.next_if(|(safe_ms, ..)| *safe_ms < report.copied_ms())
            {
                let known = last.entry(log).or_insert((offset, value));
                *known = (offset, value).max(*known);
            }
            for (log, (offset, value)) in &last {
                let mut ends = report.ends.iter();
                if !ends.any(|(described, end)| described == log && end > offset) {
                    found.push(("false-report", *value));
                }
            }
        }
    }

    fn check_schema_ids(&self, found: &mut Findings) {
        let mut named = BTreeMap::new();
        for schema in self.records.iter().flatten() {
            if schema.log == Log::Schemas
                && *named.entry(schema.offset).or_insert(schema.value) != schema.value
            {
                found.push(("reused-schema-id", schema.value));
            }
        }
    }

    fn check_deliveries(&self, found: &mut Findings) {
        for message in self.records.iter().flatten() {
            if message.log == Log::Queue && !self.consumed.contains(&message.value) {
                found.push(("undelivered-message", message.value));
            }
        }
        let is_message = |write: &&Write| write.positions.iter().any(|at| at.0 == Log::Queue);
        let published = self.writes.iter().filter(is_message);
        let published = BTreeSet::from_iter(published.map(|write| write.value));
        let unknown = self.consumed.difference(&published);
        found.extend(unknown.map(|value| ("unwritten-value", *value)));
    }
}

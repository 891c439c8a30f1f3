//! `tidelog link check`: says whether a failover would have all that the source had when the command
//! began. It waits for the link to reach that moment, and then compares what the two clusters report
//! about themselves, and their records.

use super::differences::{self, Compared};
use super::options::SkipAcls;
use super::report::{missing_objects, table};
use crate::color::plain;
use crate::partial::Partial;
use crate::progress::ProgressLine;
use crate::schema::print_result;
use crate::units;
use anyhow::Result;
use clap::Args;
use clap::builder::NonEmptyStringValueParser;
use futures_util::{StreamExt as _, stream};
use serde_json::{Value, json};
use std::collections::{BTreeMap, BTreeSet};
use std::io::{Write as _, stderr, stdout};
use std::time::Duration;
use tidelog_client::Admin;
use tidelog_ops::link::{
    self, Action, CheckResult, Difference, LinkRequest, LinkResponse, Missing, OffsetRange, Scope,
};
use tokio::time::{Instant, sleep};

const POLL_INTERVAL: Duration = Duration::from_millis(300);
const TIMEOUT_SECONDS: u64 = 10;
/// A standby needs three rounds or more for the state of one moment, and pauses for up to 10 s after each.
const STANDBY_TIMEOUT_SECONDS: u64 = 60;
/// The topic of the schema registry. Its records are compared even if the others are not.
const SCHEMAS: &str = "_schemas";
const CONCURRENT_PARTITIONS: usize = 4;
/// A partition cannot be compared if this many requests in a row make no progress.
const STALLS_MAX: u32 = 20;

#[derive(Debug, Args)]
pub struct Check {
    /// The link's name
    #[arg(value_parser = NonEmptyStringValueParser::new())]
    link: String,
    /// How long the link may take to copy what the source has now; the default is 60s for a standby, and
    /// otherwise 10s
    #[arg(long, value_name = "DURATION", value_parser = units::positive_seconds)]
    timeout: Option<u64>,
    /// Do not compare the records, which reads all of them on both sides
    #[arg(long)]
    skip_records: bool,
    #[command(flatten)]
    acls: SkipAcls,
    #[command(flatten)]
    partial: Partial,
}

/// By topic and partition, where the source ended when it was first asked.
type Ends = BTreeMap<(String, i32), i64>;

struct Partition {
    topic: String,
    index: i32,
    start: i64,
    end: i64,
    source_end: i64,
    equal_offsets: i64,
    difference: Option<i64>,
}

impl Partition {
    fn missing(&self, reason: String) -> Missing {
        let name = format!("{}-{}", self.topic, self.index);
        Missing::new(Scope::Topics, "partition", &name, reason)
    }

    fn object(&self) -> Value {
        json!({
            "topic": self.topic, "partition": self.index, "end_offset": self.end,
            "source_end_offset": self.source_end, "equal_offsets": self.equal_offsets,
            "differs_at": self.difference,
        })
    }
}

/// The partitions that follow the source, and what the link lacks of the moment `age` ago.
fn assess(
    response: &LinkResponse,
    ends: &mut Ends,
    age: Duration,
) -> (Vec<Partition>, Vec<Missing>) {
    let (mut partitions, mut missing) = (Vec::new(), response.missing.clone());
    let age_ms = age.as_millis() as u64;
    for topic in &response.topics {
        for log in &topic.partitions {
            let (name, Some(present_end)) = (topic.mirror.topic.clone(), log.source_end) else {
                continue;
            };
            let partition = Partition {
                source_end: *ends.entry((name.clone(), log.index)).or_insert(present_end),
                topic: name,
                index: log.index,
                start: log.start_offset,
                end: log.end_offset,
                equal_offsets: 0,
                difference: None,
            };
            let (end, source_end) = (partition.end, partition.source_end);
            let problem = if end < source_end {
                Some(format!(
                    "it ends at offset {end}, and its source at {source_end}"
                ))
            } else if end > present_end {
                Some(format!(
                    "it ends at offset {end}, beyond its source's end of {present_end}"
                ))
            } else {
                let is_current = log.lag.is_some() && log.lag_ms <= age_ms;
                (!is_current).then(|| "its leader has not reached the source".to_owned())
            };
            missing.extend(problem.map(|reason| Missing {
                offsets: Some((source_end - end).max(0)),
                ..partition.missing(reason).pending()
            }));
            partitions.push(partition);
        }
    }
    let coverage = response.links.first().and_then(|it| it.coverage.as_ref());
    if let Some(lag_ms) = coverage
        .and_then(|it| it.state_lag_ms)
        .filter(|ms| *ms > age_ms)
    {
        let reason = format!(
            "the copy of the queues' progress and of MQTT's sessions is {} s old",
            lag_ms / 1000
        );
        missing.push(Missing::new(Scope::State, "state", "", reason).pending());
    }
    (partitions, missing)
}

/// The names of all topics, unless the response may lack some.
fn listed_topics(response: &LinkResponse) -> Option<BTreeSet<String>> {
    let is_partial = response
        .missing
        .iter()
        .any(|it| it.kind == "link" || it.kind == "others");
    let mirrored = response.topics.iter().map(|it| it.mirror.topic.clone());
    let missing = response.missing.iter().map(|it| it.name.clone());
    (!is_partial).then(|| mirrored.chain(missing).collect())
}

/// A source with short-lived queues always has a topic that the link has yet to create or delete.
fn forget_later_topics(response: &mut LinkResponse, first: &BTreeSet<String>) {
    response
        .topics
        .retain(|it| first.contains(&it.mirror.topic));
    response
        .missing
        .retain(|it| !it.is_pending || it.kind != Missing::TOPIC || first.contains(&it.name));
}

/// A check without a source finds nothing, and a failover still has to warn of the earlier findings.
fn keeps_earlier_failure(response: &LinkResponse) -> bool {
    response.links.first().is_some_and(|link| {
        let lacks_source = |it: &Missing| it.kind == "link" && (it.is_pending || link.has_ended);
        let has_failed = |check: &CheckResult| check.problem_count > 0;
        link.last_check.as_ref().is_some_and(has_failed)
            && response.missing.iter().any(lacks_source)
    })
}

impl Check {
    fn timeout_seconds(&self, response: &LinkResponse) -> u64 {
        let has_rounds = response
            .links
            .iter()
            .any(|it| it.is_standby() && !it.is_paused);
        self.timeout.unwrap_or(match has_rounds {
            true => STANDBY_TIMEOUT_SECONDS,
            false => TIMEOUT_SECONDS,
        })
    }

    pub async fn run(&self, admin: &Admin, json: bool) -> Result<()> {
        let (began, line, mut ends) = (Instant::now(), ProgressLine::new(), Ends::new());
        let (mut first_topics, mut listings) = (BTreeSet::<String>::new(), 0);
        let request = LinkRequest {
            skips_acls: self.acls.skip_acls,
            ..link::request(Action::Check, &self.link)
        };
        let (response, mut partitions, mut missing) = loop {
            let age = began.elapsed();
            let mut response = link::call(admin, &request).await?;
            // One response can omit a topic whose mirror is just being created.
            if listings == 2 {
                forget_later_topics(&mut response, &first_topics);
            } else if let Some(listed) = listed_topics(&response) {
                first_topics.extend(listed);
                listings += 1;
            }
            let (partitions, missing) = assess(&response, &mut ends, age);
            let is_late = began.elapsed().as_secs() >= self.timeout_seconds(&response);
            if is_late || !missing.iter().any(|item| item.is_pending) {
                break (response, partitions, missing);
            }
            line.show(&format!(
                "waiting for the link to copy {} resources",
                missing.len()
            ));
            sleep(POLL_INTERVAL).await;
        };
        line.show("comparing the clusters");
        // Waiting cannot change the verdict on a link that is incomplete.
        let patience = Duration::from_secs(if missing.is_empty() {
            self.timeout_seconds(&response)
        } else {
            0
        });
        let mut compared = differences::compare(admin, &self.link, patience).await?;
        if missing.is_empty() {
            missing.append(&mut compared.failures);
        }
        let selected = partitions
            .iter_mut()
            .filter(|it| !self.skip_records || it.topic == SCHEMAS);
        missing.extend(self.compare_all(admin, selected.collect(), &line).await);
        drop(line);
        let result = self.result(&missing, &compared.differences);
        let problems = result.problems.clone();
        let request = LinkRequest {
            check: Some(result),
            ..link::request(Action::RecordCheck, &self.link)
        };
        if keeps_earlier_failure(&response) {
            let warning =
                "the result is not stored, so that the link keeps what an earlier check has found";
            compared.warnings.push(warning.to_owned());
        } else if let Err(error) = link::call(admin, &request).await {
            compared
                .warnings
                .push(format!("the result is not stored: {error}"));
        }
        self.print((&response, &compared), (&partitions, &missing), json)?;
        let outcome = format!("a failover of link {} would be incomplete", self.link);
        self.partial.check(&outcome, &problems)
    }

    fn result(&self, missing: &[Missing], differences: &[Difference]) -> CheckResult {
        let problems = missing
            .iter()
            .map(Missing::to_string)
            .chain(differences.iter().map(Difference::to_string));
        CheckResult {
            checked_ms: 0,
            problem_count: (missing.len() + differences.len()) as u64,
            problems: problems.take(CheckResult::PROBLEMS_MAX).collect(),
            has_compared_records: !self.skip_records,
        }
    }

    async fn compare_all(
        &self,
        admin: &Admin,
        partitions: Vec<&mut Partition>,
        line: &ProgressLine,
    ) -> Vec<Missing> {
        let (count, mut missing) = (partitions.len(), Vec::new());
        let comparisons = stream::iter(partitions).map(|it| self.compare(admin, it));
        let mut comparisons = comparisons.buffered(CONCURRENT_PARTITIONS).enumerate();
        while let Some((done, problem)) = comparisons.next().await {
            line.show(&format!("compared {} of {count} partitions", done + 1));
            missing.extend(problem);
        }
        missing
    }

    /// Returns the reason why the records are not known to be equal.
    async fn compare(&self, admin: &Admin, partition: &mut Partition) -> Option<Missing> {
        let mut range = OffsetRange {
            partition: partition.index,
            from: partition.start,
            until: partition.end.min(partition.source_end),
        };
        let mut stalls = 0;
        while range.from < range.until {
            let request = LinkRequest {
                topics: vec![partition.topic.clone()],
                range: Some(range),
                ..link::request(Action::Compare, &self.link)
            };
            let found = match link::call(admin, &request).await {
                Ok(response) => response.comparison.unwrap_or_default(),
                Err(error) => {
                    return Some(partition.missing(format!("it cannot be compared: {error}")));
                }
            };
            partition.equal_offsets += found.equal_offsets;
            partition.difference = found.difference;
            if let Some(offset) = found.difference {
                return Some(partition.missing(format!(
                    "its records differ from the source's at offset {offset}"
                )));
            }
            stalls = if found.next > range.from {
                0
            } else {
                stalls + 1
            };
            if stalls == STALLS_MAX {
                return Some(
                    partition.missing(format!("one side does not serve offset {}", range.from)),
                );
            }
            range.from = range.from.max(found.next);
        }
        None
    }

    fn print(
        &self,
        (response, compared): (&LinkResponse, &Compared),
        (partitions, missing): (&[Partition], &[Missing]),
        json: bool,
    ) -> Result<()> {
        let warnings = Vec::from_iter(
            response
                .warnings
                .iter()
                .map(|warning| &warning.text)
                .chain(&compared.warnings),
        );
        let is_complete = missing.is_empty() && compared.differences.is_empty();
        let [differences, extra] = [&compared.differences, &compared.extra].map(|all| {
Vec::from_iter(all.iter().map(|it| json!({"kind": it.kind, "name": it.name, "source": it.source, "here": it.local})))
});
        let equal_offsets: i64 = partitions.iter().map(|it| it.equal_offsets).sum();
        let object = json!({
            "name": self.link, "complete": is_complete, "missing": missing_objects(missing),
            "records_compared": !self.skip_records, "equal_offsets": equal_offsets,
            "partitions": Vec::from_iter(partitions.iter().map(Partition::object)),
            "warnings": warnings, "differences": differences, "only_here": extra,
        });
        if json {
            return print_result(json, &object, "");
        }
        for warning in warnings {
            writeln!(stderr(), "warning: {}", plain(warning))?;
        }
        if !self.skip_records {
            let count = partitions.len();
            writeln!(
                stdout(),
                "{equal_offsets} offsets in {count} partitions have equal checksums"
            )?;
        }
        for Difference { kind, name, .. } in &compared.extra {
            writeln!(
                stderr(),
                "note: only this cluster has {} {}",
                plain(kind),
                plain(name)
            )?;
        }
        if !missing.is_empty() {
            table(&missing_objects(missing), ["kind", "name", "reason"])?;
        }
        if !differences.is_empty() {
            table(&differences, ["kind", "name", "source", "here"])?;
        }
        if is_complete {
            writeln!(
                stdout(),
                "a failover of link {} would be complete",
                self.link
            )?;
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_standby_that_is_running_gets_time_for_several_rounds() {
        for (timeout, copies_everything, is_paused, expected) in [
            (None, true, false, 60),
            (None, true, true, 10),
            (None, false, false, 10),
            (Some(1), true, false, 1),
        ] {
            let check = Check {
                link: String::new(),
                timeout,
                skip_records: false,
                acls: SkipAcls::default(),
                partial: Partial::default(),
            };
            let response = LinkResponse {
                links: vec![link::Link {
                    copies_everything,
                    is_paused,
                    ..Default::default()
                }],
                ..LinkResponse::default()
            };
            assert_eq!(check.timeout_seconds(&response), expected);
        }
    }

    #[test]
    fn a_topic_that_is_newer_than_the_check_counts_only_if_it_cannot_be_copied() {
        let topic = |name: &str| Missing::new(Scope::Topics, Missing::TOPIC, name, "a reason");
        let mut response = LinkResponse {
            missing: vec![topic("early").pending()],
            ..LinkResponse::default()
        };
        let first = listed_topics(&response).unwrap();
        response
            .missing
            .extend([topic("late").pending(), topic("stuck")]);
        forget_later_topics(&mut response, &first);
        assert_eq!(response.missing, [topic("early").pending(), topic("stuck")]);
    }
}

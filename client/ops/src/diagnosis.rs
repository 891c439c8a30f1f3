//! Turns what is known about a cluster into its problems, for `cluster status` and the console.
//!
//! The command learns the facts through Kafka's protocol, and the console from the brokers' own
//! reports. Each leaves empty what it cannot know.

use crate::numbers::{count, counted};
use std::collections::BTreeMap;
use tidelog_proto_inspection::CopyReport;
use tidelog_proto_inspection::health::{HealthCode, HealthLine, Severity};
use tidelog_values::cold::ColdSort as _;

/// The most partitions that a problem names.
const NAMED_MAX: usize = 5;

#[derive(Debug, Default)]
pub struct Facts<'a> {
    pub partitions: usize,
    /// Why the metadata quorum has no leader.
    pub quorum_error: Option<&'a str>,
    /// The conditions that the caller shows itself. The brokers' lines about them are left out.
    pub summarized: Vec<HealthCode>,
    /// The partitions that cannot be written, as `TOPIC-PARTITION`, after the words that describe them.
    pub unavailable: Vec<(&'a str, &'a [String])>,
    /// The number of under-replicated partitions, and the names of at least the first ones.
    pub under_replicated: (usize, Vec<String>),
    /// The brokers that are down, each with the error of a call to it, if there was one.
    pub down: Vec<(i32, Option<&'a str>)>,
    /// The live brokers whose reports are missing.
    pub silent: Vec<i32>,
    pub reports: Vec<BrokerHealth<'a>>,
    /// The problems of the cluster's checks that reduce redundancy, each with its remedy.
    pub findings: Vec<(&'a str, &'static str)>,
    pub copies: Vec<(i32, CopyReport)>,
    /// The number of records whose dead letters cannot be written, by queue and cause.
    pub blocked_dead_letters: BTreeMap<(&'a str, &'a str), i64>,
}

/// What a broker reports about itself and its partitions.
#[derive(Debug)]
pub struct BrokerHealth<'a> {
    pub broker: i32,
    /// Why the broker is not ready.
    pub reasons: &'a [HealthLine],
    pub notes: &'a [HealthLine],
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Problem {
    pub severity: Severity,
    pub text: String,
    /// Empty if the text includes the remedy.
    pub remedy: &'static str,
    pub subject: Subject,
}

/// What has the details of a problem.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Subject {
    Cluster,
    Broker(i32),
    Copies,
    Queue(String),
}

/// All problems, most severe first.
#[must_use]
pub fn problems(facts: &Facts<'_>) -> Vec<Problem> {
    let mut found = Vec::new();
    let mut add = |severity, subject, text, remedy| {
        found.push(Problem {
            severity,
            text,
            remedy,
            subject,
        });
    };
    if let Some(error) = facts.quorum_error {
        add(Severity::Failure, Subject::Cluster, error.to_owned(), "");
    }
    for (words, partitions) in facts.unavailable.iter().filter(|it| !it.1.is_empty()) {
        let text = format!("{words}: {}", partition_list(partitions));
        add(Severity::Failure, Subject::Cluster, text, "");
    }
    for ((severity, line), brokers) in reported(facts) {
        let text = format!("{}: {line}", broker_names(&brokers));
        add(severity, Subject::Cluster, text, "");
    }
    let mut warn = |subject, text, remedy| add(Severity::Warning, subject, text, remedy);
    for &(id, error) in &facts.down {
        let text = match error {
            Some(error) => format!("broker {id} is unreachable: {error}"),
            None => format!("broker {id} is down"),
        };
        warn(Subject::Broker(id), text, "");
    }
    for &(problem, remedy) in &facts.findings {
        warn(
            Subject::Cluster,
            problem.trim_end_matches('.').to_owned(),
            remedy,
        );
    }
    if !facts.silent.is_empty() {
        let text = format!("{} did not report in time", broker_names(&facts.silent));
        warn(Subject::Cluster, text, "Reload the page.");
    }
    if let (number @ 1.., names) = &facts.under_replicated {
        let text = format!(
            "{} of {} in all: {}",
            counted(*number, "under-replicated partition"),
            count(facts.partitions),
            first_names(*number, names, "…"),
        );
        warn(
            Subject::Cluster,
            text,
            "Replicas catch up when their brokers return.",
        );
    }
    for (id, copies) in &facts.copies {
        if let Some(obstacle) = copies.outlook().obstacle() {
            let text = format!("broker {id} cannot finish copying its replicas: {obstacle}");
            warn(Subject::Copies, text, "");
        }
    }
    for (&(queue, cause), &records) in &facts.blocked_dead_letters {
        let records = counted(records, "record");
        let text =
            format!("queue {queue} cannot write dead letters for at least {records}: {cause}");
        warn(Subject::Queue(queue.to_owned()), text, "");
    }
    found.cold_sort_by_key(|problem| std::cmp::Reverse(problem.severity));
    found
}

/// The lines of the brokers' reports, each with the brokers that have it.
fn reported<'a>(facts: &Facts<'a>) -> BTreeMap<(Severity, &'a str), Vec<i32>> {
    let is_repetition = |line: &HealthLine| match line.code() {
        HealthCode::PeerUnreachable => facts.down.iter().any(|(id, _)| line.peer == Some(*id)),
        code => facts.summarized.contains(&code),
    };
    let of_unready = match facts.reports.iter().any(|it| it.reasons.is_empty()) {
        true => Severity::Warning,
        false => Severity::Failure,
    };
    let mut all: BTreeMap<_, Vec<i32>> = BTreeMap::new();
    for report in &facts.reports {
        let reasons = report.reasons.iter().map(|reason| (of_unready, reason));
        let notes = report
            .notes
            .iter()
            .map(|note| (note.code().severity(), note));
        for (severity, line) in reasons.chain(notes).filter(|it| !is_repetition(it.1)) {
            all.entry((severity, line.text.as_str()))
                .or_default()
                .push(report.broker);
        }
    }
    all
}

/// `broker 2`, `brokers 1, 3`.
#[must_use]
pub fn broker_names(brokers: &[i32]) -> String {
    let ids: Vec<String> = brokers.iter().map(ToString::to_string).collect();
    let noun = if ids.len() == 1 { "broker" } else { "brokers" };
    format!("{noun} {}", ids.join(", "))
}

/// The number of partitions and the first few names.
#[must_use]
pub fn partition_list(partitions: &[String]) -> String {
    match partitions.len() {
        0 => "0".to_owned(),
        number => format!("{number}: {}", first_names(number, partitions, "...")),
    }
}

/// Lists the users' topics before the internal ones.
fn first_names(number: usize, names: &[String], ellipsis: &str) -> String {
    let mut shown: Vec<&str> = names.iter().map(String::as_str).collect();
    shown.cold_sort_by_key(|name| name.starts_with('_'));
    shown.truncate(NAMED_MAX);
    shown.extend((number > shown.len()).then_some(ellipsis));
    shown.join(", ")
}

//! Diagnoses cluster health from the brokers' own reports, as `/readyz` and `tidelog cluster
//! status` do, and suggests remedies.

use crate::console::format::{self, counted};
use crate::stats::Cluster;
use std::collections::BTreeMap;
pub use tidelog_broker_api::health::Severity;
use tidelog_broker_api::health::{HealthCode, HealthLine};
use tidelog_client::TopicPartition;
use tidelog_values::cold::ColdSort as _;

#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Problem {
    pub severity: Severity,
    pub text: String,
    /// The remedy; empty if the text or the summary includes it.
    pub remedy: &'static str,
    /// The URL and label of a page with details.
    pub link: Option<(String, String)>,
}

/// All problems, most severe first.
pub fn find(cluster: &Cluster) -> Vec<Problem> {
    let mut found = Vec::new();
    found.extend(reported(cluster));
    found.extend(unreachable(cluster));
    found.extend(network_faults(cluster));
    found.extend(unresponsive(cluster));
    if !is_total_outage(cluster) {
        found.extend(under_replicated(cluster));
    }
    found.extend(blocked_copies(cluster));
    found.extend(stuck(cluster));
    found.cold_sort_by_key(|problem| std::cmp::Reverse(problem.severity));
    found
}

fn is_total_outage(cluster: &Cluster) -> bool {
    cluster.has_lost_majority && cluster.without_majority == cluster.partitions
}

/// Whether a line of a broker's report only repeats the summary, or the list of unreachable brokers.
fn is_repetition(cluster: &Cluster, line: &HealthLine) -> bool {
    let mut unreachable = cluster.brokers.iter().filter(|b| b.error.is_some());
    match line.code() {
        HealthCode::PeerUnreachable => unreachable.any(|broker| line.peer == Some(broker.id)),
        HealthCode::NoMetadataMajority => cluster.has_lost_majority,
        HealthCode::PartitionsUnavailable => is_total_outage(cluster),
        _ => false,
    }
}

/// The problems that brokers report about themselves and their partitions, deduplicated.
fn reported(cluster: &Cluster) -> Vec<Problem> {
    let mut reported: BTreeMap<(Severity, &str), Vec<i32>> = BTreeMap::new();
    let report = || {
        cluster
            .brokers
            .iter()
            .filter_map(|b| Some((b, b.report.as_ref()?)))
    };
    let any_ready = report().any(|(_, report)| report.reasons.is_empty());
    for (broker, report) in report() {
        let of_broker = if any_ready {
            Severity::Warning
        } else {
            Severity::Failure
        };
        let reasons = report.reasons.iter().map(|reason| (of_broker, reason));
        let notes = report
            .notes
            .iter()
            .map(|note| (note.code().severity(), note));
        for (severity, line) in reasons
            .chain(notes)
            .filter(|(_, line)| !is_repetition(cluster, line))
        {
            reported
                .entry((severity, &line.text))
                .or_default()
                .push(broker.id);
        }
    }
    let problem = reported
        .into_iter()
        .map(|((severity, text), brokers)| Problem {
            severity,
            text: format!("{}: {text}", broker_names(&brokers)),
            remedy: "",
            link: None,
        });
    problem.collect()
}

fn unreachable(cluster: &Cluster) -> impl Iterator<Item = Problem> {
    cluster.brokers.iter().filter_map(|broker| {
        let problem = broker.error.as_ref()?;
        Some(Problem {
            severity: Severity::Warning,
            text: format!("Broker {} is unreachable: {problem}", broker.id),
            remedy: "",
            link: Some((
                format!("/ui/brokers/{}", broker.id),
                "Show broker".to_owned(),
            )),
        })
    })
}

fn network_faults(cluster: &Cluster) -> impl Iterator<Item = Problem> {
    cluster.network.iter().map(|finding| Problem {
        severity: Severity::Warning,
        text: finding.problem.trim_end_matches('.').to_owned(),
        remedy: "Check the routes, the MTU and the firewalls. The brokers' logs name the errors.",
        link: None,
    })
}

/// Without a broker's report, the state of its partitions is unknown.
fn unresponsive(cluster: &Cluster) -> Option<Problem> {
    let brokers = cluster.brokers.iter();
    let silent = brokers.filter(|broker| broker.error.is_none() && broker.report.is_none());
    let ids: Vec<i32> = silent.map(|broker| broker.id).collect();
    (!ids.is_empty()).then(|| Problem {
        severity: Severity::Warning,
        text: format!("{} did not report in time", broker_names(&ids)),
        remedy: "Reload the page.",
        link: None,
    })
}

fn under_replicated(cluster: &Cluster) -> Option<Problem> {
    let report = cluster.brokers.iter().filter_map(|b| b.report.as_ref());
    let (mut count, mut first) = (0, Vec::new());
    for (number, partitions) in report.map(|report| &report.under_replicated) {
        count += number;
        first.extend(partitions.iter().map(TopicPartition::to_string));
    }
    if count == 0 {
        return None;
    }
    const NAMED_MAX: usize = 5;
    // List user topics before internal ones.
    first.cold_sort_by_key(|name| (name.starts_with('_'), name.clone()));
    let more = if count > NAMED_MAX { ", …" } else { "" };
    first.truncate(NAMED_MAX);
    let first = first.join(", ");
    Some(Problem {
        severity: Severity::Warning,
        text: format!(
            "{} of {} in all: {first}{more}",
            counted(count as i64, "under-replicated partition"),
            format::count(cluster.partitions)
        ),
        remedy: "Replicas catch up when their brokers return.",
        link: None,
    })
}

fn blocked_copies(cluster: &Cluster) -> impl Iterator<Item = Problem> {
    cluster.brokers.iter().filter_map(|broker| {
        let obstacle = broker.report.as_ref()?.copies?.outlook().obstacle()?;
        Some(Problem {
            severity: Severity::Warning,
            text: format!(
                "Broker {} cannot finish copying its replicas: {obstacle}",
                broker.id
            ),
            remedy: "",
            link: Some(("/ui/brokers#copying".to_owned(), "Show progress".to_owned())),
        })
    })
}

/// One warning for each queue and cause, however many partitions it affects.
fn stuck(cluster: &Cluster) -> impl Iterator<Item = Problem> {
    let report = cluster.brokers.iter().filter_map(|b| b.report.as_ref());
    let mut records: BTreeMap<(&str, &str), i64> = BTreeMap::new();
    for stuck in report.flat_map(|report| &report.blocked_dead_letters) {
        *records.entry((&stuck.group, &stuck.error)).or_default() += stuck.records;
    }
    records
        .into_iter()
        .map(|((group, cause), records)| Problem {
            severity: Severity::Warning,
            text: format!(
                "Queue {group} cannot write dead letters for at least {}: {cause}",
                counted(records, "record")
            ),
            remedy: "",
            link: Some((
                format!("/ui/queues/{}", crate::console::encoded(group)),
                "Show queue".to_owned(),
            )),
        })
}

/// `Broker 2`, `Brokers 1, 3`.
pub fn broker_names(brokers: &[i32]) -> String {
    let ids: Vec<String> = brokers.iter().map(ToString::to_string).collect();
    let noun = if ids.len() == 1 { "Broker" } else { "Brokers" };
    format!("{noun} {}", ids.join(", "))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::stats::{BlockedDeadLetters, Broker, BrokerReport, CopyReport, Outlook};

    fn cluster(report: Vec<Option<BrokerReport>>) -> Cluster {
        let brokers = report.into_iter().zip(1..).map(|(report, id)| Broker {
            id,
            error: report.is_none().then(|| "connection refused".to_owned()),
            report,
            ..Broker::default()
        });
        Cluster {
            brokers: brokers.collect(),
            partitions: 9,
            ..Cluster::default()
        }
    }

    fn texts(cluster: &Cluster) -> Vec<(Severity, String)> {
        let found = find(cluster).into_iter();
        found
            .map(|problem| (problem.severity, problem.text))
            .collect()
    }

    #[test]
    fn only_a_copy_that_does_not_finish_is_a_warning() {
        let report = |outlook: Outlook| {
            let copies = CopyReport {
                replicas: 1,
                outlook: outlook.into(),
                ..CopyReport::default()
            };
            Some(BrokerReport {
                copies: Some(copies),
                ..BrokerReport::default()
            })
        };
        let cluster = cluster(vec![report(Outlook::Finishes), report(Outlook::Stalled)]);
        let text = "Broker 2 cannot finish copying its replicas: no source sends data";
        assert_eq!(texts(&cluster), [(Severity::Warning, text.to_owned())]);
    }

    #[test]
    fn a_broken_pair_is_a_warning() {
        let mut cluster = cluster(vec![Some(BrokerReport::default())]);
        cluster.network.push(crate::stats::Finding {
            problem: "Brokers 1 and 2 do not reach each other.".to_owned(),
            ..Default::default()
        });
        let text = "Brokers 1 and 2 do not reach each other".to_owned();
        assert_eq!(texts(&cluster), [(Severity::Warning, text)]);
    }

    #[test]
    fn a_problem_reported_by_several_brokers_appears_once() {
        let note = || BrokerReport {
            notes: vec![
                HealthCode::PartitionsUnavailable.line("partitions without a leader: 1 (a-0)"),
            ],
            ..BrokerReport::default()
        };
        let cluster = cluster(vec![Some(note()), None, Some(note())]);
        let all = [
            (
                Severity::Failure,
                "Brokers 1, 3: partitions without a leader: 1 (a-0)".to_owned(),
            ),
            (
                Severity::Warning,
                "Broker 2 is unreachable: connection refused".to_owned(),
            ),
        ];
        assert_eq!(texts(&cluster), all);
    }

    #[test]
    fn a_note_is_a_failure_only_if_it_may_describe_an_outage() {
        let severity = |code: HealthCode| {
            let report = BrokerReport {
                notes: vec![code.line("partitions or any other words")],
                ..BrokerReport::default()
            };
            find(&cluster(vec![Some(report)]))[0].severity
        };
        for code in [HealthCode::Disk, HealthCode::Held, HealthCode::TaskPanicked] {
            assert_eq!(severity(code), Severity::Warning, "{code:?}");
        }
        for code in [HealthCode::PartitionsUnavailable, HealthCode::Other] {
            assert_eq!(severity(code), Severity::Failure, "{code:?}");
        }
    }

    #[test]
    fn one_unready_broker_is_only_a_warning() {
        let waits = || BrokerReport {
            reasons: vec![HealthCode::Other.line("waits")],
            ..BrokerReport::default()
        };
        let one = cluster(vec![Some(waits()), Some(BrokerReport::default())]);
        assert_eq!(
            texts(&one),
            [(Severity::Warning, "Broker 1: waits".to_owned())]
        );
        let all = cluster(vec![Some(waits()), Some(waits())]);
        let text = "Brokers 1, 2: waits".to_owned();
        assert_eq!(texts(&all), [(Severity::Failure, text)]);
        assert_eq!(texts(&cluster(vec![Some(BrokerReport::default())])), []);
    }

    #[test]
    fn one_cause_of_stuck_dead_letters_is_one_warning() {
        let stuck = |partition| BlockedDeadLetters {
            group: "mail".to_owned(),
            partition: ("jobs", partition).into(),
            records: 2,
            error: "no topic".to_owned(),
        };
        let report = |partitions: [i32; 2]| BrokerReport {
            blocked_dead_letters: partitions.map(stuck).into(),
            ..BrokerReport::default()
        };
        let cluster = cluster(vec![Some(report([0, 1])), Some(report([2, 3]))]);
        let text = "Queue mail cannot write dead letters for at least 8 records: no topic";
        assert_eq!(texts(&cluster), [(Severity::Warning, text.to_owned())]);
    }

    #[test]
    fn a_broker_without_a_report_is_not_taken_for_healthy() {
        let mut cluster = cluster(vec![Some(BrokerReport::default()), None]);
        cluster.brokers[1].error = None;
        let text = "Broker 2 did not report in time".to_owned();
        assert_eq!(texts(&cluster), [(Severity::Warning, text)]);
    }

    #[test]
    fn under_replicated_partitions_are_summed_over_brokers() {
        let under_replicated = |count, topic: &str| BrokerReport {
            under_replicated: (count, vec![(topic, 0).into()]),
            ..BrokerReport::default()
        };
        let cluster = cluster(vec![
            Some(under_replicated(1, "a")),
            Some(under_replicated(6, "b")),
        ]);
        let text = "7 under-replicated partitions of 9 in all: a-0, b-0, …".to_owned();
        assert_eq!(texts(&cluster), [(Severity::Warning, text)]);
    }
}

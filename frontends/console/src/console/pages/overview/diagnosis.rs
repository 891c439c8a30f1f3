//! Gives the brokers' own reports to the [shared diagnosis](tidelog_ops::diagnosis), and links its
//! problems to pages.

use crate::stats::Cluster;
use tidelog_broker_api::health::HealthCode;
pub use tidelog_broker_api::health::Severity;
use tidelog_client::TopicPartition;
use tidelog_ops::diagnosis::{self, BrokerHealth, Facts, Subject};

const NETWORK_REMEDY: &str =
    "Check the routes, the MTU and the firewalls. The brokers' logs name the errors.";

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
    let problems = diagnosis::problems(&facts(cluster)).into_iter();
    let shown = problems.map(|problem| Problem {
        severity: problem.severity,
        text: capitalized(problem.text),
        remedy: problem.remedy,
        link: link(problem.subject).map(|(url, label)| (url, label.to_owned())),
    });
    shown.collect()
}

fn facts(cluster: &Cluster) -> Facts<'_> {
    let mut facts = Facts {
        partitions: cluster.partitions,
        ..Facts::default()
    };
    for finding in &cluster.network {
        facts.findings.push((&finding.problem, NETWORK_REMEDY));
    }
    for broker in &cluster.brokers {
        if let Some(error) = &broker.error {
            facts.down.push((broker.id, Some(error)));
        }
        let Some(report) = &broker.report else {
            facts
                .silent
                .extend(broker.error.is_none().then_some(broker.id));
            continue;
        };
        facts.reports.push(BrokerHealth {
            broker: broker.id,
            reasons: &report.reasons,
            notes: &report.notes,
        });
        facts
            .copies
            .extend(report.copies.map(|copies| (broker.id, copies)));
        let (number, first) = &report.under_replicated;
        facts.under_replicated.0 += number;
        facts
            .under_replicated
            .1
            .extend(first.iter().map(TopicPartition::to_string));
        for blocked in &report.blocked_dead_letters {
            let key = (blocked.group.as_str(), blocked.error.as_str());
            *facts.blocked_dead_letters.entry(key).or_default() += blocked.records;
        }
    }
    facts.under_replicated.1.sort_unstable();
    if cluster.has_lost_majority {
        facts.summarized.push(HealthCode::NoMetadataMajority);
        if cluster.without_majority == cluster.partitions {
            facts.summarized.push(HealthCode::PartitionsUnavailable);
            facts.under_replicated = Default::default();
        }
    }
    facts
}

fn link(subject: Subject) -> Option<(String, &'static str)> {
    Some(match subject {
        Subject::Cluster => return None,
        Subject::Broker(id) => (format!("/ui/brokers/{id}"), "Show broker"),
        Subject::Copies => ("/ui/brokers#copying".to_owned(), "Show progress"),
        Subject::Queue(name) => (
            format!("/ui/queues/{}", crate::console::encoded(&name)),
            "Show queue",
        ),
    })
}

fn capitalized(mut text: String) -> String {
    if let Some(first) = text.get_mut(..1) {
        first.make_ascii_uppercase();
    }
    text
}

/// `Broker 2`, `Brokers 1, 3`.
pub fn broker_names(brokers: &[i32]) -> String {
    capitalized(diagnosis::broker_names(brokers))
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

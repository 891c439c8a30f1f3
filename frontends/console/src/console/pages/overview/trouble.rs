//! Diagnoses cluster health from the brokers' own reports, as `/readyz` and `tidelog cluster
//! status` do, and suggests remedies.

use crate::console::amounts::counted;
use crate::figures::Cluster;
use std::collections::BTreeMap;
use tidelog_client::TopicPartition;

/// Severity, in ascending order.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Weight {
    /// Everything is available, but with reduced redundancy.
    Warning,
    /// Some data or service is unavailable.
    Failure,
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Trouble {
    pub weight: Weight,
    pub text: String,
    /// The remedy; empty if the text includes it.
    pub remedy: &'static str,
    /// The URL and label of a page with details.
    pub place: Option<(String, String)>,
}

/// All problems, most severe first.
pub fn find(cluster: &Cluster) -> Vec<Trouble> {
    let mut found = Vec::new();
    found.extend(said(cluster));
    found.extend(away(cluster));
    found.extend(unresponsive(cluster));
    found.extend(behind(cluster));
    found.extend(stuck(cluster));
    found.sort_by_key(|trouble| std::cmp::Reverse(trouble.weight));
    found
}

/// The problems that brokers report about themselves and their partitions, deduplicated.
fn said(cluster: &Cluster) -> Vec<Trouble> {
    let mut said: BTreeMap<(Weight, &str), Vec<i32>> = BTreeMap::new();
    let told = || {
        cluster
            .brokers
            .iter()
            .filter_map(|b| Some((b, b.told.as_ref()?)))
    };
    let serves = told().any(|(_, told)| told.reasons.is_empty());
    for (broker, told) in told() {
        let of_broker = if serves {
            Weight::Warning
        } else {
            Weight::Failure
        };
        let reasons = told.reasons.iter().map(|reason| (of_broker, &**reason));
        let notes = told.notes.iter().map(|note| (Weight::Failure, &**note));
        for one in reasons.chain(notes) {
            said.entry(one).or_default().push(broker.id);
        }
    }
    let trouble = said.into_iter().map(|((weight, text), brokers)| Trouble {
        weight,
        text: format!("{}: {text}", named(&brokers)),
        remedy: "",
        place: None,
    });
    trouble.collect()
}

fn away(cluster: &Cluster) -> impl Iterator<Item = Trouble> {
    cluster.brokers.iter().filter_map(|broker| {
        let trouble = broker.trouble.as_ref()?;
        Some(Trouble {
            weight: Weight::Warning,
            text: format!("Broker {} is unreachable: {trouble}", broker.id),
            remedy: "Restart it with its data directory; it catches up automatically.",
            place: Some((
                format!("/ui/brokers/{}", broker.id),
                "Show broker".to_owned(),
            )),
        })
    })
}

/// Without a broker's report, the state of its partitions is unknown.
fn unresponsive(cluster: &Cluster) -> Option<Trouble> {
    let brokers = cluster.brokers.iter();
    let silent = brokers.filter(|broker| broker.trouble.is_none() && broker.told.is_none());
    let ids: Vec<i32> = silent.map(|broker| broker.id).collect();
    (!ids.is_empty()).then(|| Trouble {
        weight: Weight::Warning,
        text: format!("{} did not report in time", named(&ids)),
        remedy: "Reload the page.",
        place: None,
    })
}

fn behind(cluster: &Cluster) -> Option<Trouble> {
    let told = cluster.brokers.iter().filter_map(|b| b.told.as_ref());
    let (mut count, mut first) = (0, Vec::new());
    for (number, named) in told.map(|told| &told.behind) {
        count += number;
        first.extend(named.iter().map(TopicPartition::to_string));
    }
    if count == 0 {
        return None;
    }
    const NAMED_MAX: usize = 5;
    // List user topics before internal ones.
    first.sort_by_key(|name| (name.starts_with("__"), name.clone()));
    let more = if count > NAMED_MAX { ", …" } else { "" };
    first.truncate(NAMED_MAX);
    let first = first.join(", ");
    Some(Trouble {
        weight: Weight::Warning,
        text: format!(
            "{}: {first}{more}",
            counted(count as i64, "under-replicated partition")
        ),
        remedy: "Replicas catch up when their brokers return.",
        place: None,
    })
}

/// One warning for each queue and cause, however many partitions it affects.
fn stuck(cluster: &Cluster) -> impl Iterator<Item = Trouble> {
    let told = cluster.brokers.iter().filter_map(|b| b.told.as_ref());
    let mut records: BTreeMap<(&str, &str), i64> = BTreeMap::new();
    for stuck in told.flat_map(|told| &told.stuck) {
        *records.entry((&stuck.group, &stuck.trouble)).or_default() += stuck.records;
    }
    records
        .into_iter()
        .map(|((group, cause), records)| Trouble {
            weight: Weight::Warning,
            text: format!(
                "Queue {group} cannot write dead letters for at least {}: {cause}",
                counted(records, "record")
            ),
            remedy: "",
            place: Some((
                format!("/ui/queues/{}", crate::console::encoded(group)),
                "Show queue".to_owned(),
            )),
        })
}

/// `Broker 2`, `Brokers 1, 3`.
fn named(brokers: &[i32]) -> String {
    let ids: Vec<String> = brokers.iter().map(ToString::to_string).collect();
    let noun = if ids.len() == 1 { "Broker" } else { "Brokers" };
    format!("{noun} {}", ids.join(", "))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::figures::{Broker, Stuck, Told};

    fn cluster(told: Vec<Option<Told>>) -> Cluster {
        let brokers = told.into_iter().zip(1..).map(|(told, id)| Broker {
            id,
            trouble: told.is_none().then(|| "connection refused".to_owned()),
            told,
            ..Broker::default()
        });
        Cluster {
            brokers: brokers.collect(),
            ..Cluster::default()
        }
    }

    fn texts(cluster: &Cluster) -> Vec<(Weight, String)> {
        let found = find(cluster).into_iter();
        found
            .map(|trouble| (trouble.weight, trouble.text))
            .collect()
    }

    #[test]
    fn what_several_brokers_say_is_told_once() {
        let note = || Told {
            notes: vec!["partitions without a leader: 1 (a-0)".to_owned()],
            ..Told::default()
        };
        let cluster = cluster(vec![Some(note()), None, Some(note())]);
        let all = [
            (
                Weight::Failure,
                "Brokers 1, 3: partitions without a leader: 1 (a-0)".to_owned(),
            ),
            (
                Weight::Warning,
                "Broker 2 is unreachable: connection refused".to_owned(),
            ),
        ];
        assert_eq!(texts(&cluster), all);
    }

    #[test]
    fn one_broker_that_does_not_serve_is_no_failure_of_all() {
        let waits = || Told {
            reasons: vec!["waits".to_owned()],
            ..Told::default()
        };
        let one = cluster(vec![Some(waits()), Some(Told::default())]);
        assert_eq!(
            texts(&one),
            [(Weight::Warning, "Broker 1: waits".to_owned())]
        );
        let all = cluster(vec![Some(waits()), Some(waits())]);
        let text = "Brokers 1, 2: waits".to_owned();
        assert_eq!(texts(&all), [(Weight::Failure, text)]);
        assert_eq!(texts(&cluster(vec![Some(Told::default())])), []);
    }

    #[test]
    fn one_cause_of_stuck_dead_letters_is_one_warning() {
        let stuck = |partition| Stuck {
            group: "mail".to_owned(),
            partition: ("jobs", partition).into(),
            records: 2,
            trouble: "no topic".to_owned(),
        };
        let told = |partitions: [i32; 2]| Told {
            stuck: partitions.map(stuck).into(),
            ..Told::default()
        };
        let cluster = cluster(vec![Some(told([0, 1])), Some(told([2, 3]))]);
        let text = "Queue mail cannot write dead letters for at least 8 records: no topic";
        assert_eq!(texts(&cluster), [(Weight::Warning, text.to_owned())]);
    }

    #[test]
    fn a_broker_without_a_report_is_not_taken_for_healthy() {
        let mut cluster = cluster(vec![Some(Told::default()), None]);
        cluster.brokers[1].trouble = None;
        let text = "Broker 2 did not report in time".to_owned();
        assert_eq!(texts(&cluster), [(Weight::Warning, text)]);
    }

    #[test]
    fn partitions_that_lack_copies_are_counted_together() {
        let behind = |count, topic: &str| Told {
            behind: (count, vec![(topic, 0).into()]),
            ..Told::default()
        };
        let cluster = cluster(vec![Some(behind(1, "a")), Some(behind(6, "b"))]);
        let text = "7 under-replicated partitions: a-0, b-0, …".to_owned();
        assert_eq!(texts(&cluster), [(Weight::Warning, text)]);
    }
}

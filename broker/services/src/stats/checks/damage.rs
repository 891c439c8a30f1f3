//! Finds the damaged records that were repaired, those that remain, and the scrubs that are overdue.

use crate::scrub;
use std::collections::BTreeSet;
use tidelog_broker_api::stats::Finding;
use tidelog_broker_cluster::cluster::Cluster;
use tidelog_proto_recovery::scrub::{Action, ScrubReport};

/// The only one of these checks that needs an operator at once.
pub const UNREPAIRED: &str = "unrepaired";
/// A repair is reported for this long.
const REPORTED_FOR_MS: i64 = 24 * 3_600_000;

pub async fn check(cluster: &Cluster, is_visible: &(dyn Fn(&str) -> bool + Sync)) -> Vec<Finding> {
    let response = scrub::ask_all(cluster, Action::Describe, is_visible).await;
    findings(&response.brokers)
}

fn findings(reports: &[ScrubReport]) -> Vec<Finding> {
    let finding = |[check, problem, remedy]: [&str; 3], applies: fn(&ScrubReport) -> bool| {
        let brokers = Vec::from_iter(reports.iter().filter(|r| applies(r)).map(|r| r.broker));
        (!brokers.is_empty()).then(|| Finding {
            check: check.to_owned(),
            problem: problem.to_owned(),
            remedy: remedy.to_owned(),
            brokers,
            topics: Vec::new(),
        })
    };
    let mut unrepaired = finding(
        [
            UNREPAIRED,
            "A broker has damaged records that it could not repair. Consumers that read from it stop \
             there.",
            "Start all brokers that have a replica; the repair is repeated by itself. `tidelog cluster \
             scrub --status` lists the offsets.",
        ],
        |report| !report.unrepaired.is_empty(),
    );
    if let Some(finding) = &mut unrepaired {
        let topics = reports.iter().flat_map(|r| &r.unrepaired).map(|d| &d.topic);
        let topics = BTreeSet::from_iter(topics.filter(|topic| !topic.is_empty()));
        finding.topics = topics.into_iter().cloned().collect();
    }
    let repaired = finding(
        [
            "repaired",
            "A broker has repaired damaged data within the last 24 hours. Its disk may be failing.",
            "Check the disk, and run `tidelog cluster scrub --wait` to find any further damage.",
        ],
        |report| {
            report
                .since_repair_ms
                .is_some_and(|ms| ms < REPORTED_FOR_MS)
        },
    );
    let overdue = finding(
        [
            "scrub-overdue",
            "A broker has not verified all its records within log.scrub.interval.ms, so damage may go \
             unnoticed.",
            "Run `tidelog cluster scrub --wait`. If the disk is too slow or too busy for the interval, \
             raise that.",
        ],
        |report| report.is_overdue,
    );
    [unrepaired, repaired, overdue]
        .into_iter()
        .flatten()
        .collect()
}

#[cfg(test)]
mod tests {
    use super::*;
    use tidelog_proto_recovery::scrub::Unrepaired;

    #[test]
    fn each_condition_names_only_its_brokers() {
        let report = |broker| ScrubReport {
            broker,
            since_repair_ms: Some(REPORTED_FOR_MS),
            ..ScrubReport::default()
        };
        let mut reports = [1, 2, 3, 4].map(report);
        reports[0].unrepaired = vec![Unrepaired::default()];
        reports[1].since_repair_ms = Some(0);
        reports[2].is_overdue = true;
        let found = findings(&reports);
        let found = Vec::from_iter(
            found
                .iter()
                .map(|f| (&*f.check, &*f.brokers, f.topics.len())),
        );
        let expected: [(&str, &[i32], usize); 3] = [
            (UNREPAIRED, &[1], 0),
            ("repaired", &[2], 0),
            ("scrub-overdue", &[3], 0),
        ];
        assert_eq!(found, expected);
    }
}

//! The beginning of the overview's banner: what clients notice, and what the operator must do.

use super::diagnosis::{Problem, Severity};
use crate::console::format::count;
use crate::stats::Cluster;

/// The CSS class and the text. `problems` has the most severe one first.
pub fn of(cluster: &Cluster, problems: &[Problem]) -> (&'static str, String) {
    let Some(worst) = problems.first() else {
        let text =
            "The cluster is healthy: every partition has a leader and all replicas are in sync.";
        return ("good", text.to_owned());
    };
    let (class, consequence) = match (outage(cluster), worst.severity) {
        (Some(outage), _) => ("bad", outage),
        (None, Severity::Failure) => ("bad", "Part of the cluster is unavailable.".to_owned()),
        (None, Severity::Warning) => (
            "warn",
            "The cluster is available, with warnings.".to_owned(),
        ),
    };
    let remedy = match cluster.brokers.iter().filter(|b| b.error.is_some()).count() {
        0 => "",
        1 => " Restart the unreachable broker with its data directory, or repair the network.",
        _ => " Restart the unreachable brokers with their data directories, or repair the network.",
    };
    (class, consequence + remedy)
}

/// What is impossible without the unreachable brokers.
fn outage(cluster: &Cluster) -> Option<String> {
    const CAUSE: &str = "because this broker reaches no majority of the cluster";
    let (lost, all) = (cluster.without_majority, cluster.partitions);
    let some = format!(
        "{} of {} partitions cannot be written",
        count(lost),
        count(all)
    );
    match cluster.has_lost_majority {
        true if lost == all => Some(format!("Nothing can be written, {CAUSE}.")),
        true if lost == 0 => Some(format!("Topics and settings cannot change, {CAUSE}.")),
        true => Some(format!(
            "{some}, and topics and settings cannot change, {CAUSE}."
        )),
        false => (lost > 0).then(|| format!("{some}.")),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_outage_is_not_overstated() {
        let text = |has_lost_majority, without_majority| {
            let cluster = Cluster {
                has_lost_majority,
                without_majority,
                partitions: 9,
                ..Cluster::default()
            };
            outage(&cluster).unwrap_or_default()
        };
        assert!(text(true, 9).starts_with("Nothing can be written"));
        assert!(text(true, 8).starts_with("8 of 9 partitions cannot be written, and"));
        assert!(text(true, 0).starts_with("Topics and settings"));
        assert_eq!(text(false, 1), "1 of 9 partitions cannot be written.");
        assert_eq!(text(false, 0), "");
    }
}

//! The age of the open transactions in the partitions that this broker leads.

use std::fmt::Write as _;
use tidelog_broker_cluster::cluster::Cluster;
use tidelog_replication::Role;

/// The most partitions that get a series.
const PARTITIONS_MAX: usize = 10;
/// Ordinary transactions get no series, because each scrape would name other partitions.
const AGE_MIN_SECONDS: u64 = 60;

/// Name, type, help text.
pub const METRICS: [(&str, &str, &str); 2] = [
    (
        "transaction_age_seconds",
        "gauge",
        "Age of the oldest open transaction by `topic` and `partition`, for the ten oldest above a minute",
    ),
    (
        "transaction_age_seconds_max",
        "gauge",
        "Age of the oldest open transaction in the partitions led by this broker, or 0",
    ),
];

/// The age in seconds of a partition's oldest open transaction, and the partition's labels.
type Age = (u64, String);

pub fn render(text: &mut String, cluster: &Cluster) {
    let mut ages = Vec::new();
    for partition in cluster.node.partitions() {
        if let Some(since) = partition.log().transaction_open_since()
            && matches!(partition.role(), Role::Leader { .. })
        {
            let spec = partition.spec();
            let labels = format!(
                "{{topic=\"{}\",partition=\"{}\"}}",
                spec.topic, spec.partition
            );
            ages.push((since.elapsed().as_secs(), labels));
        }
    }
    render_ages(text, ages);
}

fn render_ages(text: &mut String, mut ages: Vec<Age>) {
    let oldest = ages.iter().map(|age| age.0).max().unwrap_or(0);
    ages.retain(|age| age.0 > AGE_MIN_SECONDS);
    ages.sort_unstable();
    ages.reverse();
    ages.truncate(PARTITIONS_MAX);
    let all = [ages, vec![(oldest, String::new())]];
    for ((name, kind, help), series) in METRICS.iter().zip(all) {
        let _ = writeln!(
            text,
            "# HELP tidelog_{name} {help}.\n# TYPE tidelog_{name} {kind}"
        );
        for (seconds, labels) in series {
            let _ = writeln!(text, "tidelog_{name}{labels} {seconds}");
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn series(seconds: std::ops::Range<u64>) -> Vec<String> {
        let mut text = String::new();
        let ages = seconds.map(|age| (age, format!("{{{age}}}")));
        render_ages(&mut text, ages.collect());
        let prefix = "tidelog_transaction_age_seconds";
        let lines = text.lines().filter_map(|line| line.strip_prefix(prefix));
        lines.map(str::to_owned).collect()
    }

    #[test]
    fn only_the_oldest_transactions_name_their_partitions() {
        assert_eq!(series(1..5), ["_max 4"]);
        assert_eq!(series(1..62), ["{61} 61", "_max 61"]);
        let many = series(1..100);
        assert_eq!(many.len(), PARTITIONS_MAX + 1);
        assert_eq!(many[0], "{99} 99");
    }
}

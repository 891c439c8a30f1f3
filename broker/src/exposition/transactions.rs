//! The age of the open transactions in the partitions that this broker leads.

use tidelog_broker_cluster::cluster::Cluster;
use tidelog_broker_services::metrics::scrape::MetricType::Gauge;
use tidelog_broker_services::metrics::scrape::{Descriptor, Labels, Scrape};
use tidelog_replication::Role;

/// The most partitions that get a series.
const PARTITIONS_MAX: usize = 10;
/// Ordinary transactions get no series, because each scrape would name other partitions.
const AGE_MIN_SECONDS: u64 = 60;

pub const METRICS: [Descriptor; 2] = [
    (
        "transaction_age_seconds",
        Gauge,
        "Age of the oldest open transaction by `topic` and `partition`, for the ten oldest above a minute",
    ),
    (
        "transaction_age_seconds_max",
        Gauge,
        "Age of the oldest open transaction in the partitions led by this broker, or 0",
    ),
];

/// The age in seconds of a partition's oldest open transaction, and the partition's labels.
type Age = (u64, Labels);

pub fn collect(scrape: &mut Scrape, cluster: &Cluster) {
    let mut ages = Vec::new();
    for partition in cluster.node.partitions() {
        if let Some(since) = partition.log().transaction_open_since()
            && matches!(partition.role(), Role::Leader { .. })
        {
            let spec = partition.spec();
            let labels = Labels::of("topic", &spec.topic).and("partition", spec.partition);
            ages.push((since.elapsed().as_secs(), labels));
        }
    }
    add_ages(scrape, ages);
}

fn add_ages(scrape: &mut Scrape, mut ages: Vec<Age>) {
    let oldest = ages.iter().map(|age| age.0).max().unwrap_or(0);
    ages.retain(|age| age.0 > AGE_MIN_SECONDS);
    ages.sort_unstable();
    ages.reverse();
    ages.truncate(PARTITIONS_MAX);
    let [by_partition, maximum] = METRICS;
    scrape.add(
        by_partition,
        ages.into_iter().map(|(seconds, labels)| (labels, seconds)),
    );
    scrape.add(maximum, [(Labels::NONE, oldest)]);
}

#[cfg(test)]
mod tests {
    use super::*;

    fn series(seconds: std::ops::Range<u64>) -> Vec<String> {
        let mut scrape = Scrape::default();
        let ages = seconds.map(|age| (age, Labels::of("partition", age)));
        add_ages(&mut scrape, ages.collect());
        let text = scrape.into_text();
        let prefix = "tidelog_transaction_age_seconds";
        let lines = text.lines().filter_map(|line| line.strip_prefix(prefix));
        lines.map(str::to_owned).collect()
    }

    #[test]
    fn only_the_oldest_transactions_name_their_partitions() {
        assert_eq!(series(1..5), ["_max 4"]);
        assert_eq!(series(1..62), ["{partition=\"61\"} 61", "_max 61"]);
        let many = series(1..100);
        assert_eq!(many.len(), PARTITIONS_MAX + 1);
        assert_eq!(many[0], "{partition=\"99\"} 99");
    }
}

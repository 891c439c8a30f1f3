//! The metrics of the broker's status and of its background tasks.

use tidelog_broker_cluster::cluster::Cluster;
use tidelog_broker_services::metrics::scrape::MetricType::{Counter, Gauge};
use tidelog_broker_services::metrics::scrape::{Descriptor, Labels, Scrape};

pub const METRICS: [Descriptor; 3] = [
    (
        "broker_status",
        Gauge,
        "1, with the broker's status in the label `status`",
    ),
    (
        "task_panics",
        Counter,
        "Panics of background tasks, by `task`",
    ),
    (
        "tasks_failing",
        Gauge,
        "Background tasks that have panicked in the last ten minutes",
    ),
];

pub fn collect(scrape: &mut Scrape, cluster: &Cluster) {
    let status = (Labels::of("status", cluster.status().name()), 1);
    let panics = cluster.task_panics();
    let counts = panics
        .iter()
        .map(|of| (Labels::of("task", of.task), of.count));
    let failing = panics.iter().filter(|of| of.is_recent()).count() as u64;
    let series = [
        vec![status],
        counts.collect(),
        vec![(Labels::NONE, failing)],
    ];
    for (descriptor, series) in METRICS.into_iter().zip(series) {
        scrape.add(descriptor, series);
    }
}

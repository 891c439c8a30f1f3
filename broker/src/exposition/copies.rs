//! The metrics of the replicas that are being copied to this broker.

use tidelog_broker_cluster::cluster::Cluster;
use tidelog_broker_services::metrics::scrape::MetricType::{Counter, Gauge};
use tidelog_broker_services::metrics::scrape::{Descriptor, Labels, Scrape};
use tidelog_broker_services::stats::copies;

pub const METRICS: [Descriptor; 6] = [
    (
        "copy_replicas",
        Gauge,
        "Replicas that are being copied to this broker, or wait for that",
    ),
    (
        "copy_replicas_waiting_for_space",
        Gauge,
        "Replicas whose copy waits for free space on this broker",
    ),
    (
        "copy_remaining_bytes",
        Gauge,
        "Bytes that the copies to this broker still lack",
    ),
    (
        "copy_received_bytes",
        Counter,
        "Bytes that were copied to the replicas of this broker",
    ),
    (
        "copy_remaining_seconds",
        Gauge,
        "Expected time until the copies to this broker finish; absent without an estimate",
    ),
    (
        "copy_outlook",
        Gauge,
        "1 while replicas are copied to this broker, with the label `outlook`",
    ),
];

pub fn collect(scrape: &mut Scrape, cluster: &Cluster) {
    let report = copies::report(cluster);
    let outlook = report.outlook().name();
    let plain = |value: u64| Some((Labels::NONE, value));
    let series = [
        plain(report.replicas),
        plain(report.waiting_for_space),
        plain(report.remaining_bytes),
        plain(report.copied_bytes),
        report.remaining_seconds.and_then(plain),
        (report.replicas > 0).then(|| (Labels::of("outlook", outlook), 1)),
    ];
    for (descriptor, series) in METRICS.into_iter().zip(series) {
        scrape.add(descriptor, series);
    }
}

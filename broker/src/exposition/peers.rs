//! The metrics of the path to each other broker.

use tidelog_broker_cluster::cluster::Cluster;
use tidelog_broker_services::metrics::scrape::MetricType::{Counter, Gauge};
use tidelog_broker_services::metrics::scrape::{Labels, Metric, Scrape};
use tidelog_replication::{PathState, PeerMetrics};

pub const METRICS: [Metric<PeerMetrics, f64>; 7] = [
    (
        "peer_up",
        Gauge,
        "1 if the connections to and from the broker `peer` work",
        |of| f64::from(of.state != PathState::Down),
    ),
    (
        "peer_tunnelled",
        Gauge,
        "1 if the connections to `peer` go through a third broker",
        |of| f64::from(of.state == PathState::Tunnelled),
    ),
    (
        "peer_lossy",
        Gauge,
        "1 if the path to `peer` counts as faulty because of its losses",
        |of| f64::from(of.state == PathState::Lossy),
    ),
    (
        "peer_loss_ratio",
        Gauge,
        "Share of the TCP segments to `peer` that were lost in the last 20 seconds",
        |of| of.loss_ratio,
    ),
    (
        "peer_round_trip_seconds",
        Gauge,
        "Round-trip time of TCP to `peer`, or 0 without a direct connection",
        |of| of.round_trip.as_secs_f64(),
    ),
    (
        "peer_connects",
        Counter,
        "Times that this broker has connected to `peer`",
        |of| of.connections as f64,
    ),
    (
        "peer_stalls",
        Counter,
        "Connections to `peer` that were replaced because they had stalled",
        |of| of.stalls as f64,
    ),
];

pub fn collect(scrape: &mut Scrape, cluster: &Cluster) {
    let (mut peers, image) = (cluster.node.peer_metrics(), cluster.metadata.load());
    peers.retain(|of| image.brokers.contains_key(&of.peer));
    scrape.read(
        &METRICS,
        peers.iter().map(|of| (Labels::of("peer", of.peer), of)),
    );
}

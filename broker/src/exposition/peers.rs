//! The metrics of the path to each other broker.

use std::fmt::Write as _;
use tidelog_broker_cluster::cluster::Cluster;
use tidelog_replication::{PathState, PeerMetrics};

/// Name, type, help text, value.
type Metric = (
    &'static str,
    &'static str,
    &'static str,
    fn(&PeerMetrics) -> f64,
);

pub const METRICS: [Metric; 7] = [
    (
        "peer_up",
        "gauge",
        "1 if the connections to and from the broker `peer` work",
        |of| f64::from(of.state != PathState::Down),
    ),
    (
        "peer_tunnelled",
        "gauge",
        "1 if the connections to `peer` go through a third broker",
        |of| f64::from(of.state == PathState::Tunnelled),
    ),
    (
        "peer_lossy",
        "gauge",
        "1 if the path to `peer` counts as faulty because of its losses",
        |of| f64::from(of.state == PathState::Lossy),
    ),
    (
        "peer_loss_ratio",
        "gauge",
        "Share of the TCP segments to `peer` that were lost in the last 20 seconds",
        |of| of.loss_ratio,
    ),
    (
        "peer_round_trip_seconds",
        "gauge",
        "Round-trip time of TCP to `peer`, or 0 without a direct connection",
        |of| of.round_trip.as_secs_f64(),
    ),
    (
        "peer_connects",
        "counter",
        "Times that this broker has connected to `peer`",
        |of| of.connections as f64,
    ),
    (
        "peer_stalls",
        "counter",
        "Connections to `peer` that were replaced because they had stalled",
        |of| of.stalls as f64,
    ),
];

pub fn render(text: &mut String, cluster: &Cluster) {
    let (mut peers, image) = (cluster.node.peer_metrics(), cluster.metadata.load());
    peers.retain(|of| image.brokers.contains_key(&of.peer));
    for (name, kind, help, value) in METRICS {
        let _ = writeln!(
            text,
            "# HELP tidelog_{name} {help}.\n# TYPE tidelog_{name} {kind}"
        );
        let suffix = if kind == "counter" { "_total" } else { "" };
        for of in &peers {
            let _ = writeln!(
                text,
                "tidelog_{name}{suffix}{{peer=\"{}\"}} {}",
                of.peer,
                value(of)
            );
        }
    }
}

//! The metrics of the replicas that are being copied to this broker.

use std::fmt::Write as _;
use tidelog_broker_cluster::cluster::Cluster;
use tidelog_broker_services::stats::copies;

/// Name, type, help text.
pub const METRICS: [(&str, &str, &str); 6] = [
    (
        "copy_replicas",
        "gauge",
        "Replicas that are being copied to this broker, or wait for that",
    ),
    (
        "copy_replicas_waiting_for_space",
        "gauge",
        "Replicas whose copy waits for free space on this broker",
    ),
    (
        "copy_remaining_bytes",
        "gauge",
        "Bytes that the copies to this broker still lack",
    ),
    (
        "copy_received_bytes",
        "counter",
        "Bytes that were copied to the replicas of this broker",
    ),
    (
        "copy_remaining_seconds",
        "gauge",
        "Expected time until the copies to this broker finish; absent without an estimate",
    ),
    (
        "copy_outlook",
        "gauge",
        "1 while replicas are copied to this broker, with the label `outlook`",
    ),
];

pub fn render(text: &mut String, cluster: &Cluster) {
    let report = copies::report(cluster);
    let outlook = report.outlook().name();
    let series = [
        Some(format!(" {}", report.replicas)),
        Some(format!(" {}", report.waiting_for_space)),
        Some(format!(" {}", report.remaining_bytes)),
        Some(format!("_total {}", report.copied_bytes)),
        report
            .remaining_seconds
            .map(|seconds| format!(" {seconds}")),
        (report.replicas > 0).then(|| format!("{{outlook=\"{outlook}\"}} 1")),
    ];
    for ((name, kind, help), series) in METRICS.iter().zip(series) {
        let _ = writeln!(
            text,
            "# HELP tidelog_{name} {help}.\n# TYPE tidelog_{name} {kind}"
        );
        if let Some(series) = series {
            let _ = writeln!(text, "tidelog_{name}{series}");
        }
    }
}

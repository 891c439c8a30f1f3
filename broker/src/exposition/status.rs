//! The metric of the broker's status.

use std::fmt::Write as _;
use tidelog_broker_cluster::cluster::Cluster;

/// Name, type, help text.
pub const METRICS: [(&str, &str, &str); 1] = [(
    "broker_status",
    "gauge",
    "1, with the broker's status in the label `status`",
)];

pub fn render(text: &mut String, cluster: &Cluster) {
    let status = format!("{{status=\"{}\"}} 1", cluster.status().name());
    for ((name, kind, help), series) in METRICS.iter().zip([vec![status]]) {
        let _ = writeln!(
            text,
            "# HELP tidelog_{name} {help}.\n# TYPE tidelog_{name} {kind}"
        );
        for one in series {
            let _ = writeln!(text, "tidelog_{name}{one}");
        }
    }
}

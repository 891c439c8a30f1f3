//! The metrics of the broker's status and of its background tasks.

use std::fmt::Write as _;
use tidelog_broker_cluster::cluster::Cluster;

/// Name, type, help text.
pub const METRICS: [(&str, &str, &str); 3] = [
    (
        "broker_status",
        "gauge",
        "1, with the broker's status in the label `status`",
    ),
    (
        "task_panics",
        "counter",
        "Panics of background tasks, by `task`",
    ),
    (
        "tasks_failing",
        "gauge",
        "Background tasks that have panicked in the last ten minutes",
    ),
];

pub fn render(text: &mut String, cluster: &Cluster) {
    let status = format!("{{status=\"{}\"}} 1", cluster.status().name());
    let panics = cluster.task_panics();
    let counts = panics
        .iter()
        .map(|of| format!("_total{{task=\"{}\"}} {}", of.task, of.count));
    let failing = panics.iter().filter(|of| of.is_recent()).count();
    let series = [vec![status], counts.collect(), vec![format!(" {failing}")]];
    for ((name, kind, help), series) in METRICS.iter().zip(series) {
        let _ = writeln!(
            text,
            "# HELP tidelog_{name} {help}.\n# TYPE tidelog_{name} {kind}"
        );
        for one in series {
            let _ = writeln!(text, "tidelog_{name}{one}");
        }
    }
}

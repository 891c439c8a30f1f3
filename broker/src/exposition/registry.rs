//! Metrics of the schema registry.

use std::fmt::Write as _;
use tidelog_broker_api::RegistryStats;

type Read = fn(&RegistryStats) -> u64;

/// Name, type, help text, value.
pub const METRICS: [(&str, &str, &str, Read); 5] = [
    (
        "registry_schemas",
        "gauge",
        "Schema ids in the schema registry",
        |stats| stats.schemas,
    ),
    (
        "registry_subjects",
        "gauge",
        "Subjects in the schema registry, including soft-deleted ones",
        |stats| stats.subjects,
    ),
    (
        "registry_requests",
        "counter",
        "Requests to the schema registry",
        |stats| stats.requests,
    ),
    (
        "registry_rejected_requests",
        "counter",
        "Requests to the schema registry that were answered with a status from 400 to 499",
        |stats| stats.rejected_requests,
    ),
    (
        "registry_failed_requests",
        "counter",
        "Requests to the schema registry that were answered with a status of 500 or more",
        |stats| stats.failed_requests,
    ),
];

pub fn render(text: &mut String, stats: &RegistryStats) {
    for (name, kind, help, read) in METRICS {
        let suffix = if kind == "counter" { "_total" } else { "" };
        let _ = writeln!(
            text,
            "# HELP tidelog_{name} {help}.\n# TYPE tidelog_{name} {kind}\ntidelog_{name}{suffix} {}",
            read(stats)
        );
    }
}

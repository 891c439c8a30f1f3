//! Metrics of the schema registry.

use tidelog_broker_api::RegistryStats;
use tidelog_broker_services::metrics::scrape::Metric;
use tidelog_broker_services::metrics::scrape::MetricType::{Counter, Gauge};

pub const METRICS: [Metric<RegistryStats>; 5] = [
    (
        "registry_schemas",
        Gauge,
        "Schema ids in the schema registry",
        |stats| stats.schemas,
    ),
    (
        "registry_subjects",
        Gauge,
        "Subjects in the schema registry, including soft-deleted ones",
        |stats| stats.subjects,
    ),
    (
        "registry_requests",
        Counter,
        "Requests to the schema registry",
        |stats| stats.requests,
    ),
    (
        "registry_rejected_requests",
        Counter,
        "Requests to the schema registry that were answered with a status from 400 to 499",
        |stats| stats.rejected_requests,
    ),
    (
        "registry_failed_requests",
        Counter,
        "Requests to the schema registry that were answered with a status of 500 or more",
        |stats| stats.failed_requests,
    ),
];

//! Metrics of the REST API and of webhooks.

use tidelog_broker_api::RestStats;
use tidelog_broker_services::metrics::scrape::Metric;
use tidelog_broker_services::metrics::scrape::MetricType::{Counter, Gauge};

pub const METRICS: [Metric<RestStats>; 8] = [
    (
        "rest_requests",
        Counter,
        "Requests to the REST API",
        |stats| stats.requests,
    ),
    (
        "rest_rejected_requests",
        Counter,
        "REST responses with a status from 400 to 499",
        |stats| stats.rejected_requests,
    ),
    (
        "rest_failed_requests",
        Counter,
        "REST responses with a status of 500 or more",
        |stats| stats.failed_requests,
    ),
    (
        "rest_consumer_instances",
        Gauge,
        "REST consumer instances on this broker",
        |stats| stats.consumer_instances,
    ),
    (
        "rest_event_streams",
        Gauge,
        "Open streams of server-sent events",
        |stats| stats.event_streams,
    ),
    (
        "webhook_attempts",
        Counter,
        "Attempts to deliver a record to a webhook",
        |stats| stats.webhook_attempts,
    ),
    (
        "webhook_failures",
        Counter,
        "Webhook attempts that got no status from 200 to 299",
        |stats| stats.webhook_failures,
    ),
    (
        "webhook_dead_letters",
        Counter,
        "Records that webhooks have dead-lettered",
        |stats| stats.webhook_dead_letters,
    ),
];

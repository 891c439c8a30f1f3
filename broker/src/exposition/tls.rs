//! Metrics of TLS listeners.

use std::sync::Arc;
use std::sync::atomic::Ordering;
use tidelog_broker_cluster::listeners::tls::Tls;
use tidelog_broker_services::metrics::scrape::MetricType::{Counter, Gauge};
use tidelog_broker_services::metrics::scrape::{Labels, Metric, Scrape};

pub const METRICS: [Metric<Tls, f64>; 3] = [
    (
        "tls_certificate_expiry_timestamp_seconds",
        Gauge,
        "When the server certificate or its CA expires, in seconds since the Unix epoch",
        |tls| tls.expires_at() as f64,
    ),
    (
        "tls_failed_reloads",
        Counter,
        "Certificate reloads that failed and left the old certificates in use",
        |tls| tls.failed_reloads.load(Ordering::Relaxed) as f64,
    ),
    (
        "tls_rejected_connections",
        Counter,
        "Failed TLS handshakes",
        |tls| tls.failed_handshakes.load(Ordering::Relaxed) as f64,
    ),
];

pub fn collect(scrape: &mut Scrape, listeners: &[Arc<Tls>]) {
    let sources = listeners
        .iter()
        .map(|tls| (Labels::of("listener", &tls.listener), &**tls));
    scrape.read(&METRICS, sources);
}

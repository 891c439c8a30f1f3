//! Authentication metrics of SASL listeners.

use std::sync::Arc;
use std::sync::atomic::Ordering;
use tidelog_broker_cluster::listeners::authentication::SaslListener;
use tidelog_broker_services::metrics::scrape::MetricType::Counter;
use tidelog_broker_services::metrics::scrape::{Labels, Metric, Scrape};

pub const METRICS: [Metric<SaslListener>; 4] = [
    (
        "successful_authentications",
        Counter,
        "Successful authentications",
        |sasl| sasl.accepted.load(Ordering::Relaxed),
    ),
    (
        "reauthentications",
        Counter,
        "Successful re-authentications on an existing connection",
        |sasl| sasl.reauthenticated.load(Ordering::Relaxed),
    ),
    (
        "failed_authentications",
        Counter,
        "Failed authentications",
        |sasl| sasl.rejected.load(Ordering::Relaxed),
    ),
    (
        "expired_authentications",
        Counter,
        "Connections closed because the session expired without re-authentication",
        |sasl| sasl.expired.load(Ordering::Relaxed),
    ),
];

pub fn collect(scrape: &mut Scrape, listeners: &[Arc<SaslListener>]) {
    let sources = listeners
        .iter()
        .map(|sasl| (Labels::of("listener", &sasl.listener), &**sasl));
    scrape.read(&METRICS, sources);
}

//! Authentication metrics of SASL listeners.

use std::fmt::Write as _;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use tidelog_broker_cluster::listeners::authentication::SaslListener;

type Count = fn(&SaslListener) -> &AtomicU64;

pub const METRICS: [(&str, &str, Count); 4] = [
    (
        "successful_authentications",
        "Successful authentications",
        |sasl| &sasl.accepted,
    ),
    (
        "reauthentications",
        "Successful re-authentications on an existing connection",
        |sasl| &sasl.reauthenticated,
    ),
    ("failed_authentications", "Failed authentications", |sasl| {
        &sasl.rejected
    }),
    (
        "expired_authentications",
        "Connections closed because the session expired without re-authentication",
        |sasl| &sasl.expired,
    ),
];

pub fn render(text: &mut String, sasl_listeners: &[Arc<SaslListener>]) {
    if sasl_listeners.is_empty() {
        return;
    }
    for (name, help, count) in METRICS {
        let _ = writeln!(
            text,
            "# HELP tidelog_{name} {help}.\n# TYPE tidelog_{name} counter"
        );
        for sasl in sasl_listeners {
            let (listener, count) = (&sasl.listener, count(sasl).load(Ordering::Relaxed));
            let _ = writeln!(
                text,
                "tidelog_{name}_total{{listener=\"{listener}\"}} {count}"
            );
        }
    }
}

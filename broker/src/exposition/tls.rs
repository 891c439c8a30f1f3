//! Metrics of TLS listeners.

use std::fmt::Write as _;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use tidelog_broker_cluster::listeners::tls::Tls;

type Read = fn(&Tls) -> i64;

/// Name, type, series suffix, help text, value.
pub const METRICS: [(&str, &str, &str, &str, Read); 3] = [
    (
        "tls_certificate_expiry_timestamp_seconds",
        "gauge",
        "",
        "When the server certificate or its CA expires, in seconds since the Unix epoch",
        Tls::expires_at,
    ),
    (
        "tls_failed_reloads",
        "counter",
        "_total",
        "Certificate reloads that failed and left the old certificates in use",
        |tls| tls.failed_reloads.load(Ordering::Relaxed) as i64,
    ),
    (
        "tls_rejected_connections",
        "counter",
        "_total",
        "Failed TLS handshakes",
        |tls| tls.failed_handshakes.load(Ordering::Relaxed) as i64,
    ),
];

pub fn render(text: &mut String, listeners: &[Arc<Tls>]) {
    if listeners.is_empty() {
        return;
    }
    for (name, kind, suffix, help, read) in METRICS {
        let _ = writeln!(
            text,
            "# HELP tidelog_{name} {help}.\n# TYPE tidelog_{name} {kind}"
        );
        for tls in listeners {
            let (listener, value) = (&tls.listener, read(tls));
            let _ = writeln!(
                text,
                "tidelog_{name}{suffix}{{listener=\"{listener}\"}} {value}"
            );
        }
    }
}

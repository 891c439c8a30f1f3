//! What operators watch of listeners with TLS.

use crate::listeners::tls::Tls;
use std::fmt::Write as _;
use std::sync::Arc;
use std::sync::atomic::Ordering;

type Read = fn(&Tls) -> i64;

/// Name, kind, ending of the series, meaning.
pub const METRICS: [(&str, &str, &str, &str, Read); 3] = [
    (
        "tls_certificate_expiry_timestamp_seconds",
        "gauge",
        "",
        "When the certificate that clients are shown expires, in seconds since 1970",
        Tls::expires_at,
    ),
    (
        "tls_failed_reloads",
        "counter",
        "_total",
        "New certificate files that could not be used; the old ones stay",
        |tls| tls.failed_reloads.load(Ordering::Relaxed) as i64,
    ),
    (
        "tls_rejected_connections",
        "counter",
        "_total",
        "Clients with which there was no handshake",
        |tls| tls.refused.load(Ordering::Relaxed) as i64,
    ),
];

pub fn render(text: &mut String, listeners: &[Arc<Tls>]) {
    if listeners.is_empty() {
        return;
    }
    for (name, kind, ending, help, read) in METRICS {
        let _ = writeln!(
            text,
            "# HELP tidelog_{name} {help}.\n# TYPE tidelog_{name} {kind}"
        );
        for tls in listeners {
            let (listener, value) = (&tls.listener, read(tls));
            let _ = writeln!(
                text,
                "tidelog_{name}{ending}{{listener=\"{listener}\"}} {value}"
            );
        }
    }
}

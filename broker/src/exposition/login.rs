//! Authentication metrics of SASL listeners.

use crate::listeners::login::Gate;
use std::fmt::Write as _;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

type Count = fn(&Gate) -> &AtomicU64;

pub const METRICS: [(&str, &str, Count); 4] = [
    (
        "successful_authentications",
        "Successful authentications",
        |gate| &gate.accepted,
    ),
    (
        "reauthentications",
        "Successful re-authentications on an existing connection",
        |gate| &gate.renewed,
    ),
    ("failed_authentications", "Failed authentications", |gate| {
        &gate.refused
    }),
    (
        "expired_authentications",
        "Connections closed because the session expired without re-authentication",
        |gate| &gate.expired,
    ),
];

pub fn render(text: &mut String, gates: &[Arc<Gate>]) {
    if gates.is_empty() {
        return;
    }
    for (name, help, count) in METRICS {
        let _ = writeln!(
            text,
            "# HELP tidelog_{name} {help}.\n# TYPE tidelog_{name} counter"
        );
        for gate in gates {
            let (listener, count) = (&gate.listener, count(gate).load(Ordering::Relaxed));
            let _ = writeln!(
                text,
                "tidelog_{name}_total{{listener=\"{listener}\"}} {count}"
            );
        }
    }
}

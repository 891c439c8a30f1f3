//! What operators watch of listeners with a login.

use crate::listeners::login::Gate;
use std::fmt::Write as _;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

type Count = fn(&Gate) -> &AtomicU64;

pub const METRICS: [(&str, &str, Count); 4] = [
    (
        "successful_authentications",
        "Clients that have logged in",
        |gate| &gate.accepted,
    ),
    (
        "reauthentications",
        "Logins renewed on a connection that goes on",
        |gate| &gate.renewed,
    ),
    (
        "failed_authentications",
        "Clients that could not log in",
        |gate| &gate.refused,
    ),
    (
        "expired_authentications",
        "Connections closed because a login had not been renewed",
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

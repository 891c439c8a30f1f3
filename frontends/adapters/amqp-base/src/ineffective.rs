//! Logs the arguments and headers that have an effect in RabbitMQ or ActiveMQ, and none here. A
//! broker reports each name once.

use std::sync::atomic::{AtomicBool, Ordering::Relaxed};
use tidelog_messaging::Table;

/// The arguments of queues and consumers that have no effect. A policy uses the same names without
/// `x-`.
const ARGUMENTS: [&str; 12] = [
    "x-cancel-on-ha-failover",
    "x-initial-cluster-size",
    "x-max-in-memory-bytes",
    "x-max-in-memory-length",
    "x-queue-leader-locator",
    "x-queue-master-locator",
    "x-queue-mode",
    "x-queue-version",
    "x-quorum-initial-group-size",
    "x-quorum-target-group-size",
    "x-stream-filter-size-bytes",
    "x-stream-max-segment-size-bytes",
];
/// The headers of ActiveMQ's messages and subscriptions that have no effect.
const HEADERS: [&str; 8] = [
    "AMQ_SCHEDULED_CRON",
    "AMQ_SCHEDULED_PERIOD",
    "AMQ_SCHEDULED_REPEAT",
    "JMSXGroupSeq",
    "activemq.maximumPendingMessageLimit",
    "activemq.noLocal",
    "activemq.retroactive",
    "transformation",
];

static REPORTED_ARGUMENTS: [AtomicBool; ARGUMENTS.len()] =
    [const { AtomicBool::new(false) }; ARGUMENTS.len()];
static REPORTED_HEADERS: [AtomicBool; HEADERS.len()] =
    [const { AtomicBool::new(false) }; HEADERS.len()];

fn is_first(name: &str, (known, reported): (&[&str], &[AtomicBool])) -> bool {
    let position = known.binary_search(&name);
    position.is_ok_and(|at| !reported[at].load(Relaxed) && !reported[at].swap(true, Relaxed))
}

pub fn report_arguments(arguments: &Table) {
    for (name, _) in arguments {
        if is_first(name, (&ARGUMENTS, &REPORTED_ARGUMENTS)) {
            tracing::warn!(
                "a client uses RabbitMQ's argument {name}, which has no effect in Tidelog"
            );
        }
    }
}

pub fn report_header(name: &str) {
    if is_first(name, (&HEADERS, &REPORTED_HEADERS)) {
        tracing::warn!(
            "a client uses ActiveMQ's header {name}, which does not have its effect in Tidelog"
        );
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_known_name_is_reported_once() {
        for known in [&ARGUMENTS[..], &HEADERS[..]] {
            let reported = Vec::from_iter(known.iter().map(|_| AtomicBool::new(false)));
            for name in known {
                assert!(is_first(name, (known, &reported)), "{name}");
                assert!(!is_first(name, (known, &reported)), "{name}");
            }
            assert!(!is_first("x-message-ttl", (known, &reported)));
        }
    }
}

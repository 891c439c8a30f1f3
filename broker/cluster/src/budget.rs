//! Sizes the budget of the broker's clients, and sets the terms of each listener.

use crate::memory::{memory_bytes, process_limit_bytes, warn_if_unknown, window_bytes};
use crate::quotas::QuotaTracker;
use std::net::IpAddr;
use std::sync::Arc;
use std::time::Duration;
use tidelog_broker_metadata::acl::Principal;
use tidelog_broker_metadata::config::{BrokerConfig, Service};
use tidelog_broker_metadata::platform::machine_bytes;
use tidelog_budget::{Budget, Owner, Terms};

const CONFIGURED_BYTES_MIN: usize = 64 << 20;
const DERIVED_BYTES_MIN: usize = 256 << 20;
/// The default of `queued.max.request.bytes`.
const QUEUED_BYTES: usize = 128 << 20;
/// The requests of Kafka clients take at most this fraction of the budget while they arrive.
const QUEUED_FRACTION: usize = 4;
/// What TLS adds to an idle connection.
pub const TLS_BYTES: usize = 16 << 10;
const PATIENCE: Duration = Duration::from_secs(5);

/// A fetch may wait for a minute.
pub const KAFKA: Terms = Terms {
    protocol: "kafka",
    idle_bytes: 24 << 10,
    patience: Some(Duration::from_secs(60)),
};
/// `http.max.connections` bounds these connections.
pub const HTTP: Terms = Terms {
    protocol: "http",
    idle_bytes: 0,
    patience: Some(PATIENCE),
};
/// The Kafka connections that front ends open on behalf of a user.
pub const LOOPBACK: Terms = Terms {
    protocol: HTTP.protocol,
    ..KAFKA
};
/// What a front end keeps between requests, such as a consumer instance.
pub const KEPT_FOR_HTTP: Terms = Terms {
    idle_bytes: 0,
    ..LOOPBACK
};
/// Forwarded messages, and messages for the clients of other brokers.
pub const FORWARDING: Terms = Terms {
    protocol: "forwarding",
    idle_bytes: 0,
    patience: None,
};

pub fn terms_of(service: Service) -> Terms {
    let (protocol, idle_kib) = match service {
        Service::Amqp => ("amqp", 16),
        Service::AmqpManagement => ("amqp-management", 24),
        Service::Mqtt => ("mqtt", 5),
        Service::MqttWebSocket => ("mqtt", 8),
        Service::PubSub => ("pubsub", 48),
        Service::Redis => ("redis", 12),
        Service::Sqs => ("sqs", 24),
        Service::Stomp | Service::StompWebSocket => ("stomp", 12),
    };
    Terms {
        protocol,
        idle_bytes: idle_kib << 10,
        patience: Some(PATIENCE),
    }
}

/// Anonymous clients are told apart by their addresses.
pub fn owner_of(principal: &Principal, address: IpAddr) -> Owner {
    match principal {
        _ if principal.is_broker() => Owner::Brokers,
        _ if *principal == Principal::anonymous() => Owner::Address(address.to_canonical()),
        _ => Owner::User(principal.name().into()),
    }
}

pub fn new(config: &BrokerConfig, quotas: Arc<QuotaTracker>) -> Budget {
    warn_if_unknown();
    let limit_bytes = match config.fixed.client_memory_max_bytes {
        0 => derived_bytes(
            (process_limit_bytes(), machine_bytes()),
            config.fixed.queued_max_request_bytes,
        ),
        bytes => bytes.max(CONFIGURED_BYTES_MIN),
    };
    Budget::new(limit_bytes, move |owner, time| {
        let principal = match owner {
            _ if !quotas.is_enabled() => return Duration::ZERO,
            Owner::User(name) => Principal::named(name),
            Owner::Address(_) => Principal::anonymous(),
            Owner::Unauthenticated | Owner::Brokers => return Duration::ZERO,
        };
        let usage = quotas.new_usage(&principal, None);
        usage.map_or(Duration::ZERO, |usage| {
            usage.record_request_time(time);
            Duration::from_millis(usage.throttle_ms())
        })
    })
}

/// The size of the pool for arriving Kafka requests.
pub fn queued_bytes(config: &BrokerConfig, budget: &Budget) -> usize {
    let bytes = match config.configured("queued.max.request.bytes") {
        Some(_) => config.fixed.queued_max_request_bytes,
        None => window_bytes(memory_bytes(), QUEUED_BYTES),
    };
    bytes.min(budget.limit_bytes() / QUEUED_FRACTION)
}

/// Half of the process's limit, or a quarter of the machine, whose page cache needs the rest.
fn derived_bytes((limit, machine): (Option<usize>, Option<usize>), queued_bytes: usize) -> usize {
    let candidates = [limit.map(|bytes| bytes / 2), machine.map(|bytes| bytes / 4)];
    let derived = candidates.into_iter().flatten().min().unwrap_or(0);
    match queued_bytes > QUEUED_BYTES {
        true => derived.max(queued_bytes * QUEUED_FRACTION),
        false => derived.max(DERIVED_BYTES_MIN),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const GIB: usize = 1 << 30;

    #[test]
    fn the_default_follows_the_container_or_the_machine() {
        let derived = |limit, machine| derived_bytes((limit, machine), QUEUED_BYTES);
        assert_eq!(derived(Some(2 * GIB), Some(64 * GIB)), GIB);
        assert_eq!(derived(Some(usize::MAX), Some(64 * GIB)), 16 * GIB);
        assert_eq!(derived(Some(GIB / 8), None), DERIVED_BYTES_MIN);
        assert_eq!(derived_bytes((Some(2 * GIB), None), GIB), 4 * GIB);
    }
}

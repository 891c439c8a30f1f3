//! The values that a broker publishes about itself under `$SYS/broker/`, with Mosquitto's names.

use crate::topic::covers;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};
use tokio::time::Instant;

/// The prefix of the names under which a Mosquitto bridge reports whether it is connected.
const BRIDGE_STATES: &str = "$SYS/broker/connection/";

pub struct Value {
    pub name: &'static str,
    /// Whether the value reveals what other users do.
    pub is_restricted: bool,
    pub read: fn(&Statistics) -> String,
}

macro_rules! counter {
    ($name:literal, $field:ident) => {
        Value {
            name: concat!("$SYS/broker/", $name),
            is_restricted: true,
            read: |statistics| statistics.$field.load(Relaxed).to_string(),
        }
    };
}

pub static VALUES: [Value; 10] = [
    Value {
        name: "$SYS/broker/version",
        is_restricted: false,
        read: |_| concat!("tidelog version ", env!("CARGO_PKG_VERSION")).to_owned(),
    },
    Value {
        name: "$SYS/broker/uptime",
        is_restricted: false,
        read: |statistics| format!("{} seconds", statistics.started_at.elapsed().as_secs()),
    },
    counter!("clients/connected", connected),
    counter!("clients/active", connected),
    counter!("messages/received", packets_received),
    counter!("messages/sent", packets_sent),
    counter!("publish/messages/received", publishes_received),
    counter!("publish/messages/sent", publishes_sent),
    counter!("bytes/received", bytes_received),
    counter!("bytes/sent", bytes_sent),
];

/// Returns whether the filter matches one of the [`VALUES`], or is below `$SYS/broker/`. As in
/// Mosquitto, a subscription to a value that does not exist is granted.
pub fn is_system_filter(filter: &str) -> bool {
    filter.starts_with("$SYS/")
        && (filter.starts_with("$SYS/broker/")
            || VALUES.iter().any(|value| covers(filter, value.name)))
}

pub fn is_bridge_state(name: &str) -> bool {
    name.starts_with(BRIDGE_STATES)
}

/// The totals of this broker's MQTT connections since its start.
pub struct Statistics {
    started_at: Instant,
    connected: AtomicU64,
    pub packets_received: AtomicU64,
    pub packets_sent: AtomicU64,
    pub publishes_received: AtomicU64,
    pub publishes_sent: AtomicU64,
    pub bytes_received: AtomicU64,
    pub bytes_sent: AtomicU64,
}

impl Statistics {
    pub fn new() -> Arc<Statistics> {
        Arc::new(Statistics {
            started_at: Instant::now(),
            connected: AtomicU64::new(0),
            packets_received: AtomicU64::new(0),
            packets_sent: AtomicU64::new(0),
            publishes_received: AtomicU64::new(0),
            publishes_sent: AtomicU64::new(0),
            bytes_received: AtomicU64::new(0),
            bytes_sent: AtomicU64::new(0),
        })
    }
}

/// A guard that counts a client as connected until the guard is dropped.
pub struct Connected(Arc<Statistics>);

impl Connected {
    pub fn new(statistics: &Arc<Statistics>) -> Connected {
        statistics.connected.fetch_add(1, Relaxed);
        Connected(statistics.clone())
    }
}

impl Drop for Connected {
    fn drop(&mut self) {
        self.0.connected.fetch_sub(1, Relaxed);
    }
}

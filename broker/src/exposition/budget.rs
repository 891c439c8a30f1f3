//! Metrics of the memory of clients, and of the catalog.

use std::cmp::Reverse;
use tidelog_broker_services::broker::Broker;
use tidelog_broker_services::metrics::scrape::MetricType::{Counter, Gauge};
use tidelog_broker_services::metrics::scrape::{Descriptor, Labels, Scrape};

/// Only the largest users get a series.
const USERS_MAX: usize = 20;

pub const METRICS: [Descriptor; 8] = [
    (
        "client_memory_limit_bytes",
        Gauge,
        "The value of client.memory.max.bytes that is in effect",
    ),
    (
        "client_memory_bytes",
        Gauge,
        "Memory that the clients of a protocol use",
    ),
    (
        "client_memory_by_owner_bytes",
        Gauge,
        "Memory that a user or an address uses, for the 20 largest",
    ),
    (
        "client_memory_waits",
        Counter,
        "Times a connection waited for its share of memory",
    ),
    (
        "client_memory_refusals",
        Counter,
        "Requests that were refused for lack of memory",
    ),
    (
        "client_memory_closures",
        Counter,
        "Connections that were closed to free memory",
    ),
    (
        "catalog_bytes",
        Gauge,
        "Estimated memory of all queues, exchanges and bindings",
    ),
    (
        "catalog_by_user_bytes",
        Gauge,
        "Estimated memory of the entries that a user has declared, for the 20 largest",
    ),
];

pub fn collect(scrape: &mut Scrape, broker: &Broker) {
    let (usage, image) = (broker.budget.usage(), broker.cluster.metadata.load());
    let catalog = image.catalog.usage();
    let mut creators = Vec::from_iter(catalog.by_creator());
    creators.sort_by_key(|(_, bytes)| Reverse(*bytes));
    let plain = |value: u64| vec![(Labels::NONE, value)];
    let labelled =
        |label: &str, value: &str, bytes: usize| (Labels::of(label, value), bytes as u64);
    let (protocols, owners) = (
        usage.by_protocol.iter(),
        usage.by_owner.iter().take(USERS_MAX),
    );
    let series: [Vec<(Labels, u64)>; METRICS.len()] = [
        plain(usage.limit_bytes as u64),
        Vec::from_iter(protocols.map(|(name, bytes)| labelled("protocol", name, *bytes))),
        Vec::from_iter(owners.map(|(owner, bytes)| labelled("owner", &owner.to_string(), *bytes))),
        plain(usage.waits + broker.frames.waits()),
        plain(usage.refusals),
        plain(usage.closures),
        plain(catalog.bytes as u64),
        Vec::from_iter(
            (creators.iter().take(USERS_MAX)).map(|(user, bytes)| labelled("user", user, *bytes)),
        ),
    ];
    for (descriptor, series) in METRICS.into_iter().zip(series) {
        scrape.add(descriptor, series);
    }
}

//! Settings of client metrics subscriptions.

use super::{Kind, TopicSetting};

const fn setting(
    name: &'static str,
    kind: Kind,
    default: &'static str,
    doc: &'static str,
) -> TopicSetting {
    TopicSetting {
        name,
        kind,
        default,
        broker: None,
        doc,
    }
}

pub const INTERVAL_MS: TopicSetting = setting(
    "interval.ms",
    Kind::Int(100, 3_600_000),
    "300000",
    "how often a client pushes its metrics; if several subscriptions match a client, the \
     shortest interval applies",
);
pub const MATCH: TopicSetting = setting(
    "match",
    Kind::List,
    "",
    "the clients to match: pairs of a selector and a regular expression, such as \
     `client_id=app-.*`, all of which must match; empty: all clients",
);
pub const METRICS: TopicSetting = setting(
    "metrics",
    Kind::List,
    "",
    "metric name prefixes, such as `org.apache.kafka.producer.`; `*`: all metrics",
);

/// Subscription settings, sorted by name.
pub const CLIENT_METRICS: &[TopicSetting] = &[INTERVAL_MS, MATCH, METRICS];

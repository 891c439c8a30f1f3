//! Metrics of cluster links.

use tidelog_broker_api::link::{LinkStats, MirrorStats};
use tidelog_broker_services::metrics::scrape::MetricType::{Counter, Gauge};
use tidelog_broker_services::metrics::scrape::{Labels, Metric, Scrape};

pub const LINK_METRICS: [Metric<LinkStats>; 7] = [
    (
        "link_copied_bytes",
        Counter,
        "Bytes that this broker has copied from a link's source",
        |link| link.copied_bytes,
    ),
    ("link_paused", Gauge, "1 while the link is paused", |link| {
        link.is_paused.into()
    }),
    (
        "link_stopped_topics",
        Gauge,
        "Mirror topics that are diverged or stale, or whose source is gone",
        |link| link.stopped_topics,
    ),
    (
        "link_deleted_topics",
        Gauge,
        "Stopped mirror topics that the source has deleted",
        |link| link.deleted_topics,
    ),
    (
        "link_missing",
        Gauge,
        "Topics, groups and other resources that the link selects and does not copy, without stopped topics",
        |link| link.missing,
    ),
    (
        "link_state_lag_seconds",
        Gauge,
        "Age of a standby's copy of definitions, queue progress and MQTT sessions; on the controller",
        |link| link.state_lag_seconds,
    ),
    (
        "link_conflicting_topics",
        Gauge,
        "Promoted or failed-over topics whose source is writable or was written to; on the controller",
        |link| link.conflicting_topics,
    ),
];

pub const TOPIC_METRICS: [Metric<MirrorStats>; 3] = [
    (
        "link_lag_offsets",
        Gauge,
        "Offsets that remain to be copied, in the partitions that this broker leads",
        |topic| topic.lag_offsets,
    ),
    (
        "link_lag_seconds",
        Gauge,
        "Time since the mirror partitions that this broker leads were last known to be complete",
        |topic| topic.lag_seconds,
    ),
    (
        "link_skipped_offsets",
        Gauge,
        "Offsets that the source deleted before they were copied",
        |topic| topic.skipped_offsets,
    ),
];

pub fn collect(scrape: &mut Scrape, links: &[LinkStats]) {
    let labels = |link: &LinkStats| Labels::of("link", &link.name);
    scrape.read(&LINK_METRICS, links.iter().map(|link| (labels(link), link)));
    let topics = links.iter().flat_map(|link| {
        let topics = link.topics.iter();
        topics.map(move |topic| (labels(link).and("topic", &topic.name), topic))
    });
    scrape.read(&TOPIC_METRICS, topics);
}

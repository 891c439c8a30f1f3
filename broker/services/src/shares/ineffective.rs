//! Finds the settings of a declared queue that lack what they need to have an effect.

use tidelog_broker_cluster::cluster::Cluster;
use tidelog_messaging::catalog::QueueSettings;

/// Returns the name of each such setting, and what it needs. `topic` is the queue's topic, which
/// need not exist yet.
pub fn settings(
    cluster: &Cluster,
    topic: &str,
    settings: &QueueSettings,
) -> Vec<(&'static str, &'static str)> {
    let keeps_finished = || {
        let image = cluster.metadata.load();
        let topic = image.topic(topic);
        topic.is_some_and(|topic| {
            cluster
                .settings()
                .topic(topic)
                .retention_consumed_ms
                .is_none()
        })
    };
    let mut found = Vec::new();
    if settings.dead_letter_routing_key.is_some() && settings.dead_letter_exchange.is_none() {
        found.push((
            "dead.letter.routing.key",
            "it needs dead.letter.exchange, whose empty value routes to the queue that the key names",
        ));
    }
    if settings.retry_delay_max_ms.is_some() && settings.retry_delay_ms.is_none() {
        found.push(("retry.delay.max.ms", "it needs retry.delay.ms"));
    }
    if settings.retention_ms.is_some() && keeps_finished() {
        found.push((
            "retention.ms",
            "it needs a topic with cleanup.policy=consumed, so use the topic setting retention.ms",
        ));
    }
    found
}

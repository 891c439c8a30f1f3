//! Reports the queues that have taken a name which an enabled feature needs for its topic.

use std::collections::BTreeMap;
use tidelog_broker_api::stats::Finding;
use tidelog_broker_cluster::cluster::Cluster;
use tidelog_broker_metadata::config::feature_topics::FeatureTopics;
use tidelog_broker_metadata::metadata::MetadataImage;
use tidelog_messaging::catalog::Storage;

pub fn check(
    cluster: &Cluster,
    image: &MetadataImage,
    is_visible: &(dyn Fn(&str) -> bool + Sync),
) -> Vec<Finding> {
    let reserved = BTreeMap::from_iter(FeatureTopics::of(&cluster.config).0);
    let findings = reserved.iter().filter_map(|(topic, feature)| {
        image
            .catalog
            .queue_of_group(topic)
            .filter(|queue| queue.storage != Storage::Adopted)?;
        let name = if is_visible(topic) {
            topic
        } else {
            "(not shown)"
        };
        Some(Finding {
            check: "reserved-names".to_owned(),
            problem: format!(
                "The queue or stream {name} has the name of a topic that {} needs. Its users can \
                 read and delete the records of that feature.",
                feature.setting()
            ),
            remedy: "Move its applications to another name and delete it, or change that setting."
                .to_owned(),
            ..Finding::default()
        })
    });
    findings.collect()
}

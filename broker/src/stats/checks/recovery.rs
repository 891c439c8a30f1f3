//! Finds the brokers that are being rebuilt, and the replicas that were lost for good.

use crate::cluster::Cluster;
use crate::controller::admission::probe;
use crate::metadata::MetadataImage;
use std::collections::BTreeSet;
use tidelog_broker_api::stats::Finding;

/// A finding names a topic only if it `is_visible` to the user.
pub async fn check(cluster: &Cluster, is_visible: &(dyn Fn(&str) -> bool + Sync)) -> Vec<Finding> {
    let probes = probe::ask_all(cluster).await;
    let image = cluster.metadata.load_full();
    let rebuilds = image.brokers.keys().filter_map(|broker| {
        let progress = match probes.get(broker) {
            Some(probe) => probe.rebuild.as_deref()?,
            None if image.replacements.is_rebuilding(*broker) => "it does not respond",
            None => return None,
        };
        Some(Finding {
            check: "rebuild".to_owned(),
            problem: format!("Broker {broker} is being rebuilt: {progress}."),
            remedy: "Keep all brokers running until it is ready. Its log says what it is waiting \
                     for."
                .to_owned(),
            brokers: vec![broker.0],
            topics: Vec::new(),
        })
    });
    rebuilds
        .chain(lost_replicas(cluster, &image, is_visible))
        .collect()
}

/// A replica whose partition has a leader is about to be rebuilt after all.
fn lost_replicas(
    cluster: &Cluster,
    image: &MetadataImage,
    is_visible: &dyn Fn(&str) -> bool,
) -> Option<Finding> {
    let (mut brokers, mut groups) = (Vec::new(), BTreeSet::new());
    for broker in image.brokers.keys() {
        let before = groups.len();
        let lost = image.replacements.lost(*broker);
        groups.extend(lost.filter(|group| cluster.node.leader_of(*group).is_none()));
        brokers.extend((groups.len() > before).then_some(broker.0));
    }
    let partitions = match groups.len() {
        0 => return None,
        1 => "1 partition".to_owned(),
        count => format!("{count} partitions"),
    };
    let topics = image.topics.values();
    let topics = topics.filter(|topic| topic.partitions.iter().any(|p| groups.contains(&p.group)));
    let names = topics.map(|topic| topic.name.clone());
    Some(Finding {
        check: "lost".to_owned(),
        problem: format!("The only replica of {partitions} was lost with a data directory."),
        remedy:
            "Follow \"A lost partition\" in docs/guides/recovery.md. The steps differ for tiered \
                 and internal topics."
                .to_owned(),
        topics: names.filter(|name| is_visible(name)).collect(),
        brokers,
    })
}

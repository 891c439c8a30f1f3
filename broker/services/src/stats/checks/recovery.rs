//! Finds the brokers that are being rebuilt, the replicas that were lost for good, and what a forced
//! recovery has left to do. `cluster status` shows these findings, with those of `write_faults` and
//! `network`.

use std::collections::BTreeSet;
use tidelog_broker_api::stats::Finding;
use tidelog_broker_cluster::cluster::Cluster;
use tidelog_broker_cluster::controller::admission::probe;
use tidelog_broker_metadata::metadata::MetadataImage;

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
        .chain(super::conflicts::check(&probes, &image, is_visible))
        .chain(lost_replicas(cluster, &image, is_visible))
        .chain(running_recovery(cluster, &image))
        .chain(declared_lost(&image))
        .chain(super::write_faults::check(cluster))
        .chain(super::network::check(&cluster.node))
        .chain(cluster.is_held().then(held))
        .collect()
}

fn held() -> Finding {
    Finding {
        check: "held".to_owned(),
        problem:
            "The cluster was restored from copies or has moved, and is held: it changes nothing in \
             the object store, and its links, webhooks and subscriptions send nothing."
                .to_owned(),
        remedy:
            "Once the original cluster is stopped for good, run `tidelog cluster release`. Never \
                 release a rehearsal."
                .to_owned(),
        ..Finding::default()
    }
}

fn running_recovery(cluster: &Cluster, image: &MetadataImage) -> Option<Finding> {
    let recovery = image.recoveries.running()?;
    Some(Finding {
        check: "recovery".to_owned(),
        problem: format!(
            "A forced recovery of {} partitions is in progress.",
            recovery.partitions.len()
        ),
        remedy: format!(
            "Repeat `tidelog cluster force-recover` to see what it is waiting for, or read the log \
             of broker {}.",
            cluster.node.metadata_leader().unwrap_or(cluster.id)
        ),
        brokers: recovery.lost.clone(),
        topics: Vec::new(),
    })
}

fn declared_lost(image: &MetadataImage) -> Option<Finding> {
    let registered = image.brokers.keys();
    let lost = registered.filter(|broker| image.replacements.is_declared_lost(**broker));
    let brokers = Vec::from_iter(lost.map(|broker| broker.0));
    (!brokers.is_empty()).then(|| Finding {
        check: "absent".to_owned(),
        problem: "A forced recovery has declared brokers lost, and their partitions have fewer \
                  copies until they are rebuilt."
            .to_owned(),
        remedy: "Start each with an empty data.dir, or decommission and unregister it.".to_owned(),
        brokers,
        topics: Vec::new(),
    })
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
        problem: format!(
            "The only replica of {partitions} was lost with a data directory or journal."
        ),
        remedy: "Reopen them with `tidelog cluster force-recover`, as \
                 docs/runbooks/lost-broker.md describes."
            .to_owned(),
        topics: names.filter(|name| is_visible(name)).collect(),
        brokers,
    })
}

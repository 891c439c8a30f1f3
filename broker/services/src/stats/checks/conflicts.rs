//! Finds the processes and replicas whose history conflicts with the cluster's.

use std::collections::{BTreeMap, BTreeSet};
use tidelog_broker_api::stats::Finding;
use tidelog_broker_cluster::rpc::ProbeReply;
use tidelog_broker_metadata::metadata::MetadataImage;
use tidelog_replication::BrokerId;
use tidelog_values::escape::printable;

/// A finding names a topic only if it `is_visible` to the user.
pub fn check(
    probes: &BTreeMap<BrokerId, ProbeReply>,
    image: &MetadataImage,
    is_visible: &dyn Fn(&str) -> bool,
) -> Vec<Finding> {
    let finding = |broker: i32, problem: String, topics: Vec<String>| Finding {
        check: "conflict".to_owned(),
        problem,
        remedy: format!(
            "Follow docs/runbooks/conflicting-copies.md, and keep the data directories of broker \
             {broker} until then."
        ),
        brokers: vec![broker],
        topics,
    };
    // All brokers report the same processes.
    let rejected = BTreeMap::from_iter(probes.values().flat_map(|probe| &probe.conflicts));
    let rejected = rejected.into_iter().map(|(broker, reason)| {
        let problem = format!(
            "A process of broker {broker} is rejected: {}.",
            printable(reason)
        );
        finding(*broker, problem, Vec::new())
    });
    let diverged = probes
        .iter()
        .filter(|(_, probe)| !probe.diverged.is_empty());
    let diverged = diverged.map(|(broker, probe)| {
        let groups = BTreeSet::from_iter(&probe.diverged);
        let topics = image.topics.values();
        let topics = topics.filter(|t| t.partitions.iter().any(|p| groups.contains(&p.group.0)));
        let names = topics.map(|topic| topic.name.clone());
        let problem = format!(
            "Broker {broker} and the leaders have conflicting histories in {} of its replicas, which \
             are offline.",
            groups.len()
        );
        finding(broker.0, problem, names.filter(|name| is_visible(name)).collect())
    });
    rejected.chain(diverged).collect()
}

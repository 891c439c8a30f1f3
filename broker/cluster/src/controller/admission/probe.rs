//! Asks brokers whether their state is intact.

use crate::cluster::Cluster;
use crate::rpc::{self, LeftGroups, PeerCall, ProbeReply};
use async_recursion::async_recursion as boxed;
use futures_util::future::join_all;
use std::collections::BTreeMap;
use std::sync::atomic::Ordering;
use std::time::Duration;
use tidelog_broker_metadata::metadata::command::ids_of;
use tidelog_replication::BrokerId;

const TIMEOUT: Duration = Duration::from_secs(2);

/// This broker's response.
pub fn handle(cluster: &Cluster) -> ProbeReply {
    let is_new = cluster.node.facts().is_new;
    let awaited = is_new.then(|| "the new data directory is not admitted yet".to_owned());
    let conflicts = cluster.node.conflicts().into_iter();
    ProbeReply {
        rebuild: cluster.rebuild_progress().or(awaited),
        alive: ids_of(&cluster.node.alive_brokers()),
        conflicts: conflicts.map(|c| (c.broker.0, c.reason)).collect(),
        diverged: Vec::from_iter(cluster.node.diverged_groups().iter().map(|group| group.0)),
        voters_index: Some(cluster.voters_index.load(Ordering::Acquire)),
        left_groups: left_groups(cluster),
    }
}

fn left_groups(cluster: &Cluster) -> BTreeMap<i32, LeftGroups> {
    let image = cluster.metadata.load();
    let left_by = |broker: &BrokerId| {
        let partitions = image.topics.values().flat_map(|topic| &topic.partitions);
        let left = partitions.filter(|partition| {
            let members = || cluster.node.members(partition.group);
            partition.replicas.contains(broker)
                && members().is_some_and(|m| m.is_voter(cluster.id) && !m.is_voter(*broker))
        });
        let mut groups = Vec::from_iter(left.map(|partition| partition.group.0));
        groups.sort_unstable();
        (broker.0, LeftGroups { groups })
    };
    let registered = image.brokers.keys();
    let lost = registered.filter(|broker| image.replacements.is_declared_lost(**broker));
    lost.map(left_by).collect()
}

/// The responses of all brokers that respond in time, including this one.
#[boxed]
pub async fn ask_all(cluster: &Cluster) -> BTreeMap<BrokerId, ProbeReply> {
    let ask = async |broker| {
        let reply = rpc::send(cluster, broker, PeerCall::Probe(()), TIMEOUT).await;
        Some((broker, reply.ok()?.probe?))
    };
    let replies = join_all(cluster.node.alive_brokers().into_iter().map(ask)).await;
    replies.into_iter().flatten().collect()
}

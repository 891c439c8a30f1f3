//! Asks brokers whether their state is intact.

use crate::cluster::Cluster;
use crate::rpc::{self, PeerCall, ProbeReply};
use async_recursion::async_recursion as boxed;
use futures_util::future::join_all;
use std::collections::BTreeMap;
use std::time::Duration;
use tidelog_broker_metadata::metadata::command::ids_of;
use tidelog_replication::BrokerId;

const TIMEOUT: Duration = Duration::from_secs(2);

/// This broker's response.
pub fn handle(cluster: &Cluster) -> ProbeReply {
    let is_new = cluster.node.new_directory().is_some();
    let awaited = is_new.then(|| "the new data directory is not admitted yet".to_owned());
    let conflicts = cluster.node.conflicts().into_iter();
    ProbeReply {
        rebuild: cluster.rebuild_progress().or(awaited),
        alive: ids_of(&cluster.node.alive_brokers()),
        conflicts: conflicts.map(|c| (c.broker.0, c.reason)).collect(),
        diverged: Vec::from_iter(cluster.node.diverged_groups().iter().map(|group| group.0)),
    }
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

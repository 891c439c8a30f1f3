//! Collects partition sizes from all brokers.

use futures_util::future::join_all;
use std::collections::{BTreeSet, HashMap};
use std::time::Duration;
use tidelog_broker_cluster::cluster::Cluster;
use tidelog_broker_cluster::rpc::{self, GroupSize, PeerCall, ReplicaSizes};
use tidelog_replication::{BrokerId, GroupId};

const RPC_TIMEOUT: Duration = Duration::from_secs(2);

/// The sizes of this broker's replicas.
pub fn local_sizes(cluster: &Cluster) -> Vec<GroupSize> {
    let replicas = cluster.node.partitions();
    let size = |replica: &std::sync::Arc<tidelog_replication::Partition>| GroupSize {
        group: replica.spec().group.0,
        bytes: replica.log().size_bytes(),
    };
    replicas.iter().map(size).collect()
}

/// The size of each partition's largest replica, because the others may still be catching up.
/// Brokers that do not respond are skipped.
pub async fn of_all(cluster: &Cluster, alive: &BTreeSet<BrokerId>) -> HashMap<GroupId, u64> {
    let requests = alive.iter().map(|id| async move {
        if *id == cluster.id {
            return local_sizes(cluster);
        }
        let call = PeerCall::ReplicaSizes(ReplicaSizes {});
        let reply = rpc::send(cluster, *id, call, RPC_TIMEOUT).await;
        reply.map_or_else(|_| Vec::new(), |reply| reply.sizes)
    });
    let mut bytes: HashMap<GroupId, u64> = HashMap::new();
    for size in join_all(requests).await.into_iter().flatten() {
        let largest = bytes.entry(GroupId(size.group)).or_default();
        *largest = size.bytes.max(*largest);
    }
    bytes
}

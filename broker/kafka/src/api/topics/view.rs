//! Brokers and partitions as reported to a client, with the addresses of its listener. A broker
//! without that listener is omitted, and its partitions appear leaderless.

use crate::api::context::RequestContext;
use kafka_protocol::error::ResponseError;
use kafka_protocol::messages::BrokerId;
use std::time::Duration;
use tidelog_broker_cluster::cluster::Cluster;
use tidelog_broker_metadata::metadata::{BrokerMeta, MetadataImage, PartitionMeta};

/// The time in which a broker that was paused learns of the leaders that were elected meanwhile.
const CATCH_UP_TIME: Duration = Duration::from_secs(1);

/// Delays a response that names leaders, if this process has just resumed after a pause. A client that
/// ignores leader epochs would return to an outdated leader.
pub async fn wait_after_pause(cluster: &Cluster) {
    if let Some(resumed_at) = cluster.node.resumed_at()
        && resumed_at.elapsed() < CATCH_UP_TIME
        && cluster.metadata.load().brokers.len() > 1
    {
        tokio::time::sleep_until(resumed_at + CATCH_UP_TIME).await;
    }
}

/// One client's view of the cluster.
#[derive(Clone, Copy)]
pub struct ClusterView<'a> {
    cluster: &'a Cluster,
    pub image: &'a MetadataImage,
    /// The name of the client's listener.
    listener: &'a str,
}

/// A broker with the host and port for this client.
pub type Reachable<'a> = (&'a BrokerMeta, &'a str, u16);

impl<'a> ClusterView<'a> {
    pub fn of(context: &'a RequestContext, image: &'a MetadataImage) -> ClusterView<'a> {
        ClusterView {
            cluster: &context.broker.cluster,
            image,
            listener: &context.session.listener.name,
        }
    }

    /// The registered brokers that have the client's listener, whether or not they are alive.
    pub fn brokers(self) -> impl Iterator<Item = Reachable<'a>> {
        let ids = self.image.brokers.keys();
        ids.filter_map(move |id| self.broker(*id))
    }

    /// One broker, if it has the client's listener.
    pub fn broker(self, id: tidelog_replication::BrokerId) -> Option<Reachable<'a>> {
        let broker = self.image.brokers.get(&id)?;
        let (host, port) = broker.address_for(self.listener)?;
        Some((broker, host, port))
    }

    /// The brokers that have been heard from recently.
    pub fn alive(self) -> Vec<tidelog_replication::BrokerId> {
        self.cluster.node.alive_brokers()
    }

    fn reaches(self, id: tidelog_replication::BrokerId) -> bool {
        self.broker(id).is_some()
    }

    /// The metadata leader, or −1 if there is none. Any broker can handle controller requests, so
    /// this broker is reported if the client cannot reach the leader.
    pub fn controller(self) -> BrokerId {
        let leader = self.cluster.node.metadata_leader();
        let reported = leader.map(|leader| match self.reaches(leader) {
            true => leader,
            false => self.cluster.id,
        });
        BrokerId(reported.map_or(-1, |b| b.0))
    }

    /// Describes one partition. `alive` lists the live brokers.
    pub fn partition(
        self,
        partition: &PartitionMeta,
        alive: &[tidelog_replication::BrokerId],
    ) -> PartitionState {
        let node = &self.cluster.node;
        let ids = |brokers: &[tidelog_replication::BrokerId]| -> Vec<BrokerId> {
            brokers.iter().map(|b| BrokerId(b.0)).collect()
        };
        let replicas = partition.replicas.iter().copied();
        let live = |b: &tidelog_replication::BrokerId| alive.contains(b);
        let in_sync = match node.partition(partition.group) {
            Some(local) => local.in_sync_replicas(),
            None => {
                let live = replicas.clone().filter(live);
                match node.reported_in_sync(partition.group) {
                    Some(reported) => live.filter(|b| reported.contains(b)).collect(),
                    // There is no leader, or it has not reported yet.
                    None => {
                        let adding = partition.adding();
                        live.filter(|b| !adding.contains(b)).collect()
                    }
                }
            }
        };
        let offline: Vec<_> = replicas.filter(|b| !live(b) || !self.reaches(*b)).collect();
        let leader = node.leader_of(partition.group);
        let (error_code, reported) = match leader {
            None => (ResponseError::LeaderNotAvailable.code(), -1),
            Some(led) if !self.reaches(led.leader) => (ResponseError::ListenerNotFound.code(), -1),
            Some(led) => (0, led.leader.0),
        };
        PartitionState {
            error_code,
            leader: BrokerId(reported),
            epoch: leader.map_or(-1, |l| l.epoch),
            replicas: ids(&partition.replicas),
            in_sync: ids(&in_sync),
            offline: ids(&offline),
        }
    }
}

/// A partition as reported to clients.
pub struct PartitionState {
    pub error_code: i16,
    pub leader: BrokerId,
    pub epoch: i32,
    pub replicas: Vec<BrokerId>,
    pub in_sync: Vec<BrokerId>,
    pub offline: Vec<BrokerId>,
}

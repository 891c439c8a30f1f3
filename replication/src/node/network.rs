//! Which brokers are up, and the faults of the network between them.

use super::Node;
use crate::connectivity::{NetworkFault, PathState};
use crate::ids::BrokerId;
use crate::transport::PeerMetrics;
use std::collections::BTreeMap;

impl Node {
    /// The brokers that this one or one of its peers reaches, including this one, sorted by id.
    pub fn alive_brokers(&self) -> Vec<BrokerId> {
        let transport = &self.shared.transport;
        let mut peers = transport.peers();
        peers.retain(|peer| peer.is_alive() || transport.is_up(peer.id));
        let mut alive = Vec::from_iter(peers.iter().map(|peer| peer.id).chain([self.broker()]));
        alive.sort_unstable();
        alive
    }

    /// Whether the broker's peer port refuses connections and no peer reaches it, so that its process
    /// must be gone.
    pub fn is_refusing(&self, broker: BrokerId) -> bool {
        let transport = &self.shared.transport;
        transport
            .peer(broker)
            .is_some_and(|peer| peer.is_refusing())
            && !transport.is_up(broker)
    }

    /// A human-readable reason why `broker` is unreachable; `None` if it is reachable.
    pub fn peer_error(&self, broker: BrokerId) -> Option<String> {
        if broker == self.config.broker {
            return None;
        }
        match self.shared.transport.peer(broker) {
            Some(peer) => peer.last_error(),
            None => Some("its address is unknown".to_owned()),
        }
    }

    /// The faults between brokers that are up, if they have lasted for a few seconds.
    pub fn network_faults(&self) -> Vec<NetworkFault> {
        self.shared.transport.network_faults()
    }

    /// Whether most paths of `broker` are faulty, while those between the other brokers are good.
    pub fn is_impaired(&self, broker: BrokerId) -> bool {
        self.network_faults()
            .contains(&NetworkFault::Broker(broker))
    }

    pub fn path_between(&self, a: BrokerId, b: BrokerId) -> PathState {
        self.shared.transport.connectivity().path(a, b)
    }

    /// The pairs of brokers that a lasting fault has cut, each with the brokers that can carry its tunnel.
    pub fn tunnels(&self) -> BTreeMap<[BrokerId; 2], Vec<BrokerId>> {
        let all = self.shared.transport.connectivity();
        let pairs = self
            .network_faults()
            .into_iter()
            .flat_map(|fault| all.cut_pairs(fault));
        pairs
            .map(|[a, b]| ([a, b], all.intermediaries(a, b)))
            .collect()
    }

    /// The path to each peer, sorted by id.
    pub fn peer_metrics(&self) -> Vec<PeerMetrics> {
        let mut all = Vec::from_iter(
            self.shared
                .transport
                .peers()
                .iter()
                .map(|peer| peer.metrics()),
        );
        all.sort_by_key(|metrics| metrics.peer);
        all
    }
}

//! Whether this broker's cluster is [held](crate::remote::hold).

use super::Cluster;
use crate::remote::hold::{former_address, is_held, unreleased_restore};

impl Cluster {
    /// Whether the cluster was restored from copies or has moved, and has not been released since.
    pub fn is_held(&self) -> bool {
        is_held(&self.node, &self.metadata.load(), self.remote.is_some())
    }

    /// While the cluster is held after a restore, the position of that restore among the forced
    /// recoveries of the metadata group.
    pub fn unreleased_restore(&self) -> Option<u64> {
        unreleased_restore(&self.node, &self.metadata.load())
    }

    /// While the cluster is held after a move, the peer address that this broker is registered with.
    pub fn former_address(&self) -> Option<String> {
        let image = self.metadata.load();
        former_address(&self.node, &image, self.remote.is_some()).map(str::to_owned)
    }

    /// Whether a live peer is at its registered address, which shows that this cluster is no copy.
    pub fn has_unmoved_peer(&self) -> bool {
        let image = self.metadata.load();
        let mut peers = image.brokers.values();
        peers.any(|peer| self.node.announced_address(peer.id).as_ref() == Some(&peer.peer_address))
    }
}

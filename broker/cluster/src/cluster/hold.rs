//! Whether this broker's cluster is [held](crate::remote::hold).

use super::Cluster;
use crate::remote::hold::unreleased_restore;

impl Cluster {
    /// Whether the cluster was restored from copies, and has not been released since.
    pub fn is_held(&self) -> bool {
        self.unreleased_restore().is_some()
    }

    /// While the cluster is held, the position of its restore among the forced recoveries of the
    /// metadata group.
    pub fn unreleased_restore(&self) -> Option<u64> {
        unreleased_restore(&self.node, &self.metadata.load())
    }
}

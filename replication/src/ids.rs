//! Identifiers of this crate.

use std::fmt;
use tidelog_storage::ids::GroupId;

/// The metadata group's id.
pub const METADATA_GROUP: GroupId = GroupId(0);

/// A broker's id, as in Kafka's `node.id`: 0 or greater, unique in the cluster.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Default)]
pub struct BrokerId(pub i32);

impl fmt::Display for BrokerId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.fmt(f)
    }
}

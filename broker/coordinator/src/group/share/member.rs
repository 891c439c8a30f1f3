//! The stored state of a share group member.

use crate::group::consumer::partitions::Partitions;
use crate::group::modern::epoch::{JOINING, LEAVING};
use std::collections::BTreeSet;

/// The metadata that a member reports about itself.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct MemberMetadata {
    pub rack_id: Option<String>,
    pub client_id: String,
    pub client_host: String,
    pub topics: BTreeSet<String>,
}

/// A member's current assignment and epoch.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct CurrentAssignment {
    pub epoch: i32,
    /// Heartbeats with this epoch are also accepted, because the response that raised the epoch may
    /// have been lost.
    pub previous_epoch: i32,
    pub partitions: Partitions,
}

impl Default for CurrentAssignment {
    fn default() -> Self {
        CurrentAssignment {
            epoch: JOINING,
            previous_epoch: LEAVING,
            partitions: Partitions::new(),
        }
    }
}

/// A member of a share group.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Member {
    pub metadata: MemberMetadata,
    pub current: CurrentAssignment,
}

//! The stored state of a streams group member. Each stream thread of an instance is one member.

use super::tasks::OwnedTasks;
use crate::group::modern::epoch::JOINING;
use crate::group::modern::state::{self, MemberState};
use std::collections::BTreeMap;

/// The address at which an instance serves interactive queries.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Endpoint {
    pub host: String,
    pub port: u16,
}

/// The metadata that a member reports about itself.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct MemberMetadata {
    pub instance_id: Option<String>,
    pub rack_id: Option<String>,
    pub client_id: String,
    pub client_host: String,
    /// How long the member may take to revoke tasks; -1 until it has reported a value.
    pub rebalance_timeout_ms: i32,
    /// -1 until the member has reported a topology.
    pub topology_epoch: i32,
    /// Members of one process share a state directory, so a process cannot have a task twice.
    pub process_id: String,
    pub endpoint: Option<Endpoint>,
    pub client_tags: BTreeMap<String, String>,
}

impl Default for MemberMetadata {
    fn default() -> Self {
        MemberMetadata {
            instance_id: None,
            rack_id: None,
            client_id: String::new(),
            client_host: String::new(),
            rebalance_timeout_ms: -1,
            topology_epoch: -1,
            process_id: String::new(),
            endpoint: None,
            client_tags: BTreeMap::new(),
        }
    }
}

/// A member's current assignment and epoch.
pub type CurrentAssignment = state::CurrentAssignment<OwnedTasks>;

impl Default for CurrentAssignment {
    fn default() -> Self {
        CurrentAssignment {
            epoch: JOINING,
            // Consumer and share groups start with -1 here.
            previous_epoch: JOINING,
            state: MemberState::Stable,
            assigned: OwnedTasks::default(),
            revoking: OwnedTasks::default(),
        }
    }
}

/// A member of a streams group.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Member {
    pub metadata: MemberMetadata,
    pub current: CurrentAssignment,
}

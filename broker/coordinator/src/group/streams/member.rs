//! The stored state of a streams group member. Each stream thread of an instance is one member.

use super::tasks::OwnedTasks;
use std::collections::BTreeMap;

/// The epoch of a member that joins or rejoins.
pub const JOINING: i32 = 0;
/// Epoch in a heartbeat of a member that leaves.
pub const LEAVING: i32 = -1;
/// The epoch of a static member that leaves temporarily.
pub const LEAVING_STATIC: i32 = -2;

/// The reconciliation state of a member.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub enum MemberState {
    /// The member owns the target assignment of its epoch.
    #[default]
    Stable,
    /// The member has been asked to revoke tasks and still owns some of them.
    UnrevokedTasks,
    /// The member waits for tasks that other members still own.
    UnreleasedTasks,
    /// Written by a newer version.
    Unknown,
}

impl MemberState {
    /// Kafka's `MemberState` ids.
    pub fn code(self) -> i8 {
        match self {
            MemberState::Stable => 1,
            MemberState::UnrevokedTasks => 2,
            MemberState::UnreleasedTasks => 3,
            MemberState::Unknown => 127,
        }
    }

    pub fn from_code(code: i8) -> MemberState {
        match code {
            1 => MemberState::Stable,
            2 => MemberState::UnrevokedTasks,
            3 => MemberState::UnreleasedTasks,
            _ => MemberState::Unknown,
        }
    }
}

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
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct CurrentAssignment {
    pub epoch: i32,
    /// Heartbeats with this epoch are also accepted, because the response that raised the epoch may
    /// have been lost.
    pub previous_epoch: i32,
    pub state: MemberState,
    pub assigned: OwnedTasks,
    /// Tasks pending revocation, which cannot be assigned to another member yet.
    pub revoking: OwnedTasks,
}

/// A member of a streams group.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Member {
    pub metadata: MemberMetadata,
    pub current: CurrentAssignment,
}

impl Member {
    pub fn is_reconciled_to(&self, epoch: i32) -> bool {
        self.current.state == MemberState::Stable && self.current.epoch == epoch
    }
}

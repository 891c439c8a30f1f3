//! The states of consumer and streams groups, and of their members.
//!
//! In these groups a partition or task has one owner, so a member must revoke it before another
//! member receives it. Share groups never revoke, and therefore have none of these states.

use super::epoch::{JOINING, previous_epoch_at};

/// Kafka's states of a consumer or streams group.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum GroupState {
    Empty,
    /// The topics of a streams group are missing or do not match its topology.
    NotReady,
    /// The target assignment is older than the group epoch.
    Assigning,
    /// At least one member has not reached its target assignment.
    Reconciling,
    Stable,
}

impl GroupState {
    /// The state's name in Kafka.
    pub fn name(self) -> &'static str {
        match self {
            GroupState::Empty => "Empty",
            GroupState::NotReady => "NotReady",
            GroupState::Assigning => "Assigning",
            GroupState::Reconciling => "Reconciling",
            GroupState::Stable => "Stable",
        }
    }
}

/// The reconciliation state of a member.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum MemberState {
    /// The member owns the target assignment of its epoch.
    Stable,
    /// The member has been asked to revoke partitions or tasks, and still owns some of them.
    Unrevoked,
    /// The member waits for partitions or tasks that other members still own.
    Unreleased,
    /// A newer version wrote the state.
    Unknown,
}

impl MemberState {
    /// Returns Kafka's id of the state. Each record format numbers the known states in the same
    /// order, but from its own id for `Stable`.
    pub fn code(self, stable: i8) -> i8 {
        match self {
            MemberState::Stable => stable,
            MemberState::Unrevoked => stable + 1,
            MemberState::Unreleased => stable + 2,
            MemberState::Unknown => 127,
        }
    }

    pub fn from_code(code: i8, stable: i8) -> MemberState {
        match code.checked_sub(stable) {
            Some(0) => MemberState::Stable,
            Some(1) => MemberState::Unrevoked,
            Some(2) => MemberState::Unreleased,
            _ => MemberState::Unknown,
        }
    }
}

/// A member's current assignment and epoch. `A` is a set of partitions or tasks.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct CurrentAssignment<A> {
    pub epoch: i32,
    /// Heartbeats with this epoch are also accepted, because the response that raised the epoch may
    /// have been lost.
    pub previous_epoch: i32,
    pub state: MemberState,
    pub assigned: A,
    /// The member has yet to revoke these, so they cannot be assigned to another member.
    pub revoking: A,
}

impl<A: Default> CurrentAssignment<A> {
    pub fn is_reconciled_to(&self, epoch: i32) -> bool {
        self.state == MemberState::Stable && self.epoch == epoch
    }

    /// Asks the member to revoke `revoking`. It stays in its epoch until it has done so.
    pub fn revoke(&self, kept: A, revoking: A) -> Self {
        CurrentAssignment {
            epoch: self.epoch,
            previous_epoch: self.previous_epoch,
            state: MemberState::Unrevoked,
            assigned: kept,
            revoking,
        }
    }

    /// Advances a member that has nothing left to revoke to the target epoch. `has_unreleased` says
    /// that other members still own a part of its target assignment.
    pub fn advance(&self, target_epoch: i32, assigned: A, has_unreleased: bool) -> Self {
        CurrentAssignment {
            epoch: target_epoch,
            previous_epoch: previous_epoch_at(target_epoch, self.epoch, self.previous_epoch),
            state: if has_unreleased {
                MemberState::Unreleased
            } else {
                MemberState::Stable
            },
            assigned,
            revoking: A::default(),
        }
    }

    /// Returns the assignment for the new member that replaces this static member.
    pub fn inherited(self) -> Self {
        CurrentAssignment {
            epoch: JOINING,
            previous_epoch: JOINING,
            ..self
        }
    }
}

//! The stored state of a consumer group member.

use super::partitions::{PartitionEpochs, Partitions};
use crate::group::modern::epoch::{JOINING, LEAVING};
use crate::group::modern::state::{self, MemberState};
use bytes::Bytes;
use std::collections::BTreeSet;

/// Additional metadata of a member that uses the classic protocol (KIP-848, online migration).
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ClassicMember {
    pub session_timeout_ms: i32,
    /// The supported assignors in order of preference, each with its serialised subscription.
    pub protocols: Vec<(String, Bytes)>,
}

/// The metadata that a member reports about itself.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct MemberMetadata {
    pub instance_id: Option<String>,
    pub rack_id: Option<String>,
    pub client_id: String,
    pub client_host: String,
    pub topics: BTreeSet<String>,
    /// The subscription pattern; `None` or empty if there is none.
    pub regex: Option<String>,
    /// How long the member may take to revoke partitions; -1 until it has reported a value.
    pub rebalance_timeout_ms: i32,
    /// The member's preferred server-side assignor.
    pub assignor: Option<String>,
    /// `None` if the member uses the consumer protocol.
    pub classic: Option<ClassicMember>,
}

impl Default for MemberMetadata {
    fn default() -> Self {
        MemberMetadata {
            instance_id: None,
            rack_id: None,
            client_id: String::new(),
            client_host: String::new(),
            topics: BTreeSet::new(),
            regex: None,
            rebalance_timeout_ms: -1,
            assignor: None,
            classic: None,
        }
    }
}

/// What a member subscribes to.
#[derive(Debug, Clone, Default, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Subscription {
    pub pattern: Option<String>,
    pub topics: BTreeSet<String>,
}

impl MemberMetadata {
    pub(super) fn subscription(&self) -> Subscription {
        Subscription {
            pattern: self.pattern().map(str::to_owned),
            topics: self.topics.clone(),
        }
    }

    /// The subscription pattern, if any.
    pub fn pattern(&self) -> Option<&str> {
        self.regex.as_deref().filter(|r| !r.is_empty())
    }
}

/// A member's current assignment and epoch.
pub type CurrentAssignment = state::CurrentAssignment<PartitionEpochs>;

impl Default for CurrentAssignment {
    fn default() -> Self {
        CurrentAssignment {
            epoch: JOINING,
            previous_epoch: LEAVING,
            state: MemberState::Stable,
            assigned: PartitionEpochs::new(),
            revoking: PartitionEpochs::new(),
        }
    }
}

impl CurrentAssignment {
    /// The assigned partitions without their epochs.
    pub fn partitions(&self) -> Partitions {
        self.assigned
            .iter()
            .map(|(topic, epochs)| (*topic, epochs.keys().copied().collect()))
            .collect()
    }

    /// Whether all of `owned`, as a client reports it, is assigned.
    pub fn covers(&self, owned: &Partitions) -> bool {
        owned.iter().all(|(topic, partitions)| {
            partitions.is_empty()
                || self
                    .assigned
                    .get(topic)
                    .is_some_and(|epochs| partitions.iter().all(|p| epochs.contains_key(p)))
        })
    }
}

/// A member of a consumer group.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Member {
    pub metadata: MemberMetadata,
    pub current: CurrentAssignment,
}

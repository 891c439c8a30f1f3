//! openraft's type configuration, and conversions between its types and ours.

use crate::group::state_machine::Manifest;
use crate::ids::BrokerId;
use crate::raft::configuration::{GroupMembership, Membership};
use crate::raft::types::{Command, LogId, Payload, RaftEntry, Reply, Vote};
use bytes::Bytes;
use openraft::impls::leader_id_std::LeaderId;
use openraft::type_config::alias::{
    EntryOf, LogIdOf, SnapshotMetaOf, SnapshotOf, StoredMembershipOf, VoteOf,
};
use openraft::{EmptyNode, EntryPayload};
use std::collections::BTreeSet;
use std::fmt;

openraft::declare_raft_types!(
    /// The standard leader id allows one leader per term, so a log id is a term and an index, as in
    /// the journal. The transport knows the brokers' addresses, so nodes carry no data.
    pub Types:
        D = Command,
        R = Reply,
        Node = EmptyNode,
        LeaderId = LeaderId<u64, u64>,
);

/// The whole metadata state.
pub type Snapshot = SnapshotOf<Types, Bytes>;

/// openraft logs commands with this. Their content is left out, because it may hold credentials.
impl fmt::Display for Command {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("command")
    }
}

/// A type of ours that has a counterpart in openraft.
pub trait Convert: Sized {
    type Openraft;
    fn to_openraft(&self) -> Self::Openraft;
    fn from_openraft(value: &Self::Openraft) -> Self;
}

impl<T: Convert> Convert for Option<T> {
    type Openraft = Option<T::Openraft>;

    fn to_openraft(&self) -> Self::Openraft {
        self.as_ref().map(T::to_openraft)
    }

    fn from_openraft(value: &Self::Openraft) -> Self {
        value.as_ref().map(T::from_openraft)
    }
}

/// Broker ids are never negative.
impl Convert for BrokerId {
    type Openraft = u64;

    fn to_openraft(&self) -> u64 {
        u64::try_from(self.0).unwrap_or_default()
    }

    fn from_openraft(node: &u64) -> BrokerId {
        BrokerId(i32::try_from(*node).unwrap_or(i32::MAX))
    }
}

impl Convert for LogId {
    type Openraft = LogIdOf<Types>;

    fn to_openraft(&self) -> Self::Openraft {
        openraft::LogId::new(self.term.into(), self.index)
    }

    fn from_openraft(id: &Self::Openraft) -> LogId {
        LogId {
            term: id.leader_id.term,
            index: id.index,
        }
    }
}

impl Convert for Vote {
    type Openraft = VoteOf<Types>;

    fn to_openraft(&self) -> Self::Openraft {
        openraft::Vote {
            leader_id: LeaderId {
                term: self.term,
                voted_for: self.node.to_openraft(),
            },
            committed: self.committed,
        }
    }

    fn from_openraft(vote: &Self::Openraft) -> Vote {
        Vote {
            term: vote.leader_id.term,
            node: BrokerId::from_openraft(&vote.leader_id.voted_for),
            committed: vote.committed,
        }
    }
}

impl Convert for Membership {
    type Openraft = openraft::Membership<u64, EmptyNode>;

    fn to_openraft(&self) -> Self::Openraft {
        let nodes = |brokers: &BTreeSet<BrokerId>| -> BTreeSet<u64> {
            brokers.iter().map(BrokerId::to_openraft).collect()
        };
        let configs = self.configs.iter().map(nodes).collect();
        openraft::Membership::new_with_defaults(configs, nodes(&self.nodes))
    }

    fn from_openraft(members: &Self::Openraft) -> Membership {
        let brokers = |nodes: &BTreeSet<u64>| nodes.iter().map(BrokerId::from_openraft).collect();
        let nodes = members.nodes().map(|(node, _)| node);
        Membership {
            configs: members.get_joint_config().iter().map(brokers).collect(),
            nodes: nodes.map(BrokerId::from_openraft).collect(),
        }
    }
}

impl Convert for GroupMembership {
    type Openraft = StoredMembershipOf<Types>;

    fn to_openraft(&self) -> Self::Openraft {
        openraft::StoredMembership::new(self.log_id.to_openraft(), self.members.to_openraft())
    }

    fn from_openraft(stored: &Self::Openraft) -> GroupMembership {
        GroupMembership {
            log_id: Convert::from_openraft(stored.log_id()),
            members: Membership::from_openraft(stored.membership()).into(),
        }
    }
}

impl Convert for RaftEntry {
    type Openraft = EntryOf<Types>;

    fn to_openraft(&self) -> Self::Openraft {
        openraft::Entry {
            log_id: self.log_id.to_openraft(),
            payload: match &self.payload {
                Payload::Blank => EntryPayload::Blank,
                Payload::Membership(members) => EntryPayload::Membership(members.to_openraft()),
                Payload::Normal(command) => EntryPayload::Normal(command.clone()),
            },
        }
    }

    fn from_openraft(entry: &Self::Openraft) -> RaftEntry {
        RaftEntry {
            log_id: LogId::from_openraft(&entry.log_id),
            payload: match &entry.payload {
                EntryPayload::Blank => Payload::Blank,
                EntryPayload::Membership(members) => {
                    Payload::Membership(Membership::from_openraft(members).into())
                }
                EntryPayload::Normal(command) => Payload::Normal(command.clone()),
            },
        }
    }
}

pub fn snapshot_of(manifest: Manifest) -> Snapshot {
    Snapshot {
        meta: openraft::SnapshotMeta {
            last_log_id: Some(manifest.last.to_openraft()),
            last_membership: manifest.membership.to_openraft(),
        },
        snapshot: manifest.bytes,
    }
}

/// Returns `None` for a snapshot that covers no entry.
pub fn manifest_of(meta: &SnapshotMetaOf<Types>, bytes: Bytes) -> Option<Manifest> {
    Some(Manifest {
        last: LogId::from_openraft(meta.last_log_id.as_ref()?),
        membership: GroupMembership::from_openraft(&meta.last_membership),
        bytes,
    })
}

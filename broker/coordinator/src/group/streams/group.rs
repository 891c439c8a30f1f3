//! The state of a streams group. It changes only through [`StreamsGroup::apply`], with the same
//! records that are written to the log, so that a replay builds the same state.

use super::member::{Member, MemberMetadata};
use super::records::{Change, TargetEpoch};
use super::tasks::{Assignment, TaskId};
use super::topics::ConfiguredTopology;
use super::topology::Topology;
use crate::group::modern::membership::unknown_member;
use crate::group::modern::state::GroupState;
use crate::group::modern::timers::MemberTimers;
use std::collections::{BTreeMap, BTreeSet};
use tidelog_broker_metadata::api_error::ApiError;

/// The epoch of a new group and of its empty target assignment. Epoch 0 is reserved for joining.
const FIRST_EPOCH: i32 = 1;

/// The offsets that a member reports for its task state, summed over each task's changelogs.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Progress {
    pub offsets: BTreeMap<TaskId, i64>,
    pub end_offsets: BTreeMap<TaskId, i64>,
}

/// A streams group.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct StreamsGroup {
    /// Incremented by every change that requires a new target assignment.
    pub(super) epoch: i32,
    /// See [`crate::group::modern::epoch::metadata_hash`].
    pub(super) metadata_hash: i64,
    /// The epoch of the topology for which all topics existed.
    pub(super) validated_topology: Option<i32>,
    /// The last seen values of the settings that the assignment depends on.
    pub(super) assignment_settings: BTreeMap<String, String>,
    pub(super) topology: Option<Topology>,
    pub(super) members: BTreeMap<String, Member>,
    /// Member id by instance id.
    pub(super) static_members: BTreeMap<String, String>,
    /// The group epoch that the target assignment was computed for.
    pub(super) target_epoch: i32,
    pub(super) target: BTreeMap<String, Assignment>,

    // Not durable.
    pub(super) timers: MemberTimers,
    /// The topology resolved against the existing topics, as of `checked_index`.
    pub(super) configured: Option<ConfiguredTopology>,
    /// The metadata that the topology was last compared with.
    pub(super) checked_index: Option<u64>,
    /// Until this time, topics that existed are not considered deleted, because a newly started
    /// coordinator may not have their metadata yet.
    pub(super) metadata_trusted_from_ms: Option<i64>,
    /// When this coordinator last computed a target assignment, on the monotonic clock.
    pub(super) assigned_ms: Option<i64>,
    /// Until this time, the first assignment waits for more members.
    pub(super) delayed_until_ms: Option<i64>,
    pub(super) progress: BTreeMap<String, Progress>,
    /// Changes whenever tasks move between endpoints. Members report the epoch that they know.
    pub(super) endpoints_epoch: i32,
    /// The member that requested a shutdown of the whole application.
    pub(super) shutdown_by: Option<String>,
}

impl Default for StreamsGroup {
    fn default() -> Self {
        StreamsGroup {
            epoch: FIRST_EPOCH,
            metadata_hash: 0,
            validated_topology: None,
            assignment_settings: BTreeMap::new(),
            topology: None,
            members: BTreeMap::new(),
            static_members: BTreeMap::new(),
            target_epoch: FIRST_EPOCH,
            target: BTreeMap::new(),
            timers: MemberTimers::default(),
            configured: None,
            checked_index: None,
            metadata_trusted_from_ms: None,
            assigned_ms: None,
            delayed_until_ms: None,
            progress: BTreeMap::new(),
            endpoints_epoch: 0,
            shutdown_by: None,
        }
    }
}

impl StreamsGroup {
    /// Applies one record of this group. A tombstone of the group itself resets it.
    pub fn apply(&mut self, change: &Change) {
        match change {
            Change::Group(Some(v)) => {
                self.epoch = v.epoch;
                self.metadata_hash = v.metadata_hash;
                self.validated_topology = v.validated_topology;
                self.assignment_settings.clone_from(&v.settings);
            }
            Change::Group(None) => *self = StreamsGroup::default(),
            Change::Topology(topology) => self.topology.clone_from(topology),
            Change::Member(id, Some(metadata)) => self.put_member(id, metadata),
            Change::Member(id, None) => {
                self.members.remove(id);
                self.static_members.retain(|_, member| member != id);
                self.timers.remove(id);
                self.progress.remove(id);
            }
            Change::Target(target) => {
                self.target_epoch = target.map_or(FIRST_EPOCH, |t: TargetEpoch| t.epoch);
            }
            Change::TargetMember(id, Some(tasks)) => {
                self.target.insert(id.clone(), tasks.clone());
            }
            Change::TargetMember(id, None) => {
                self.target.remove(id);
            }
            Change::Current(id, Some(current)) => {
                self.members.entry(id.clone()).or_default().current = current.clone();
            }
            Change::Current(id, None) => {
                if let Some(member) = self.members.get_mut(id) {
                    member.current = Default::default();
                }
            }
        }
    }

    fn put_member(&mut self, id: &str, metadata: &MemberMetadata) {
        self.static_members.retain(|_, member| member != id);
        if let Some(instance) = &metadata.instance_id {
            self.static_members.insert(instance.clone(), id.to_owned());
        }
        let member = self.members.entry(id.to_owned()).or_default();
        member.metadata = metadata.clone();
    }

    /// The part of the state that a replay rebuilds.
    #[cfg(test)]
    pub fn durable(&self) -> StreamsGroup {
        StreamsGroup {
            timers: MemberTimers::default(),
            configured: None,
            checked_index: None,
            metadata_trusted_from_ms: None,
            assigned_ms: None,
            delayed_until_ms: None,
            progress: BTreeMap::new(),
            endpoints_epoch: 0,
            shutdown_by: None,
            ..self.clone()
        }
    }

    /// Applies a change and queues it for writing.
    pub(super) fn change(&mut self, changes: &mut Vec<Change>, change: Change) {
        self.apply(&change);
        changes.push(change);
    }

    /// Tombstones for all of the group's records.
    pub fn tombstones(&self) -> Vec<Change> {
        let members = || self.members.keys().cloned();
        let mut all: Vec<Change> = members().map(|m| Change::Current(m, None)).collect();
        let targets = members().chain(self.target.keys().cloned());
        let targets: BTreeSet<String> = targets.collect();
        all.extend(targets.into_iter().map(|m| Change::TargetMember(m, None)));
        all.push(Change::Target(None));
        all.extend(members().map(|m| Change::Member(m, None)));
        all.push(Change::Topology(None));
        // Must be last, because a replay removes the group at this record.
        all.push(Change::Group(None));
        all
    }

    pub fn state(&self) -> GroupState {
        let topology = self.topology.as_ref().map(|t| t.epoch);
        if self.members.is_empty() {
            GroupState::Empty
        } else if topology.is_none() || self.validated_topology != topology {
            GroupState::NotReady
        } else if self.epoch > self.target_epoch {
            GroupState::Assigning
        } else if self
            .members
            .values()
            .all(|m| m.current.is_reconciled_to(self.target_epoch))
        {
            GroupState::Stable
        } else {
            GroupState::Reconciling
        }
    }

    /// # Errors
    /// `UNKNOWN_MEMBER_ID`.
    pub(super) fn member(&self, id: &str) -> Result<&Member, ApiError> {
        self.members.get(id).ok_or_else(|| unknown_member(id))
    }

    pub fn is_empty(&self) -> bool {
        self.members.is_empty()
    }

    /// Whether a member may read the topic.
    pub fn is_subscribed_to(&self, topic: &str) -> bool {
        let topology = self.topology.as_ref().filter(|_| !self.is_empty());
        topology.is_some_and(|topology| topology.reader(topic).is_some())
    }
}

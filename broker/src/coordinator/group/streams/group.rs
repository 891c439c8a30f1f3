//! A streams group's state. It changes by [`StreamsGroup::apply`] only, with the records that are
//! written, so that a replay builds the same.

use super::member::{Member, MemberMetadata};
use super::records::{Change, TargetEpoch};
use super::tasks::{Assignment, TaskId};
use super::topics::Configured;
use super::topology::Topology;
use crate::coordinator::group::modern::timers::MemberTimers;
use std::collections::{BTreeMap, BTreeSet};

/// Epoch of a new group, and of its target assignment of nothing: 0 means joining.
const FIRST_EPOCH: i32 = 1;

/// Kafka's states of a streams group.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum GroupState {
    Empty,
    /// Topics are missing, or do not fit the topology.
    NotReady,
    /// The target assignment is older than the group epoch.
    Assigning,
    /// Some member does not have its target assignment yet.
    Reconciling,
    Stable,
}

impl GroupState {
    /// Kafka's name.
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

/// How far a member's state has come, as it reports: sums over the changelogs of each task.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Progress {
    pub offsets: BTreeMap<TaskId, i64>,
    pub end_offsets: BTreeMap<TaskId, i64>,
}

/// A streams group.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct StreamsGroup {
    /// Goes up with every change that needs a new target assignment.
    pub(super) epoch: i32,
    /// See [`crate::coordinator::group::consumer::subscription::metadata_hash`].
    pub(super) metadata_hash: i64,
    /// Epoch of the topology for which all topics were there.
    pub(super) validated_topology: Option<i32>,
    /// Settings that the assignment depends on, as they were last.
    pub(super) assignment_settings: BTreeMap<String, String>,
    pub(super) topology: Option<Topology>,
    pub(super) members: BTreeMap<String, Member>,
    /// Member id by instance id.
    pub(super) static_members: BTreeMap<String, String>,
    /// The group epoch the target assignment was made for.
    pub(super) target_epoch: i32,
    pub(super) target: BTreeMap<String, Assignment>,

    // Not durable.
    pub(super) timers: MemberTimers,
    /// The topology with the topics there are, as of `checked_index`.
    pub(super) configured: Option<Configured>,
    /// The metadata that the topology was last compared with.
    pub(super) checked_index: Option<u64>,
    /// Until then topics that were there are not thought to be gone: after a start, this
    /// coordinator may not have heard of them yet.
    pub(super) trusts_from_ms: Option<i64>,
    /// When this coordinator last made a target assignment, by the clock that never goes back.
    pub(super) assigned_ms: Option<i64>,
    /// Until then the first assignment waits for more members.
    pub(super) delayed_until_ms: Option<i64>,
    pub(super) progress: BTreeMap<String, Progress>,
    /// Changes whenever tasks move between endpoints; members say which one they know.
    pub(super) endpoints_epoch: i32,
    /// The member that wants the whole application to end.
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
            trusts_from_ms: None,
            assigned_ms: None,
            delayed_until_ms: None,
            progress: BTreeMap::new(),
            endpoints_epoch: 0,
            shutdown_by: None,
        }
    }
}

impl StreamsGroup {
    /// Takes over one record of this group. A tombstone of the group itself empties it.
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

    /// What a replay builds again.
    #[cfg(test)]
    pub fn durable(&self) -> StreamsGroup {
        StreamsGroup {
            timers: MemberTimers::default(),
            configured: None,
            checked_index: None,
            trusts_from_ms: None,
            assigned_ms: None,
            delayed_until_ms: None,
            progress: BTreeMap::new(),
            endpoints_epoch: 0,
            shutdown_by: None,
            ..self.clone()
        }
    }

    /// Applies a change and notes that it is to be written.
    pub(super) fn change(&mut self, changes: &mut Vec<Change>, change: Change) {
        self.apply(&change);
        changes.push(change);
    }

    /// Tombstones of everything there is.
    pub fn tombstones(&self) -> Vec<Change> {
        let members = || self.members.keys().cloned();
        let mut all: Vec<Change> = members().map(|m| Change::Current(m, None)).collect();
        let targets = members().chain(self.target.keys().cloned());
        let targets: BTreeSet<String> = targets.collect();
        all.extend(targets.into_iter().map(|m| Change::TargetMember(m, None)));
        all.push(Change::Target(None));
        all.extend(members().map(|m| Change::Member(m, None)));
        all.push(Change::Topology(None));
        // Last: a replay forgets the group with it.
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
            .all(|m| m.is_reconciled_to(self.target_epoch))
        {
            GroupState::Stable
        } else {
            GroupState::Reconciling
        }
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

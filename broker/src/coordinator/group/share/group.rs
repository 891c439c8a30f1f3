//! A share group's state. It changes by [`ShareGroup::apply`] only, with the records that are
//! written, so that a replay builds the same.

use super::member::Member;
use super::records::{Change, GroupMetadata};
use super::settings::ShareGroupSettings;
use super::topics::UsedTopics;
use crate::coordinator::group::consumer::partitions::Partitions;
use crate::coordinator::group::modern::timers::MemberTimers;
use std::collections::{BTreeMap, BTreeSet};

/// A share group.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct ShareGroup {
    /// Goes up with every change that needs a new target assignment.
    pub(super) epoch: i32,
    /// See [`crate::coordinator::group::consumer::subscription::metadata_hash`].
    pub(super) metadata_hash: i64,
    pub(super) members: BTreeMap<String, Member>,
    /// The group epoch the target assignment was made for.
    pub(super) target_epoch: i32,
    pub(super) target: BTreeMap<String, Partitions>,
    pub(super) topics: UsedTopics,

    // Not durable.
    /// By when the next heartbeat of a member has to come, by the clock that never goes back. A new
    /// coordinator begins them anew, as members cannot have reached it before.
    pub(super) timers: MemberTimers,
    /// The metadata that the subscriptions were last checked against.
    pub(super) checked_index: Option<u64>,
    /// When this coordinator last made a target assignment, by the same clock.
    pub(super) assigned_ms: Option<i64>,
}

impl ShareGroup {
    /// Takes over one record of this group. A tombstone of the group itself empties it.
    pub fn apply(&mut self, change: &Change) {
        match change {
            Change::Group(Some(v)) => {
                self.epoch = v.epoch;
                self.metadata_hash = v.metadata_hash;
            }
            Change::Group(None) => *self = ShareGroup::default(),
            Change::Member(id, Some(metadata)) => {
                self.members.entry(id.clone()).or_default().metadata = metadata.clone();
            }
            Change::Member(id, None) => {
                self.members.remove(id);
                self.timers.remove(id);
            }
            Change::Target(target) => self.target_epoch = target.map_or(0, |t| t.epoch),
            Change::TargetMember(id, Some(partitions)) => {
                self.target.insert(id.clone(), partitions.clone());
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
            Change::Topics(topics) => self.topics = topics.clone().unwrap_or_default(),
        }
    }

    /// What a replay builds again.
    #[cfg(test)]
    pub fn durable(&self) -> ShareGroup {
        ShareGroup {
            timers: MemberTimers::default(),
            checked_index: None,
            assigned_ms: None,
            ..self.clone()
        }
    }

    /// Applies a change and notes that it is to be written.
    pub(super) fn change(&mut self, changes: &mut Vec<Change>, change: Change) {
        self.apply(&change);
        changes.push(change);
    }

    pub(super) fn raise_epoch(&mut self, changes: &mut Vec<Change>, metadata_hash: i64) {
        let metadata = GroupMetadata {
            epoch: self.epoch + 1,
            metadata_hash,
        };
        self.change(changes, Change::Group(Some(metadata)));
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
        all.push(Change::Topics(None));
        // Last: a replay forgets the group with it.
        all.push(Change::Group(None));
        all
    }

    /// Where its progress is.
    pub fn topics(&self) -> &UsedTopics {
        &self.topics
    }

    pub fn is_empty(&self) -> bool {
        self.members.is_empty()
    }

    /// Kafka's name of the state. There is nothing between empty and stable, as members never wait
    /// for each other.
    pub fn state_name(&self) -> &'static str {
        if self.is_empty() { "Empty" } else { "Stable" }
    }

    /// Whether any member is subscribed to the topic.
    pub fn is_subscribed_to(&self, topic: &str) -> bool {
        let mut members = self.members.values();
        members.any(|member| member.metadata.topics.contains(topic))
    }

    /// Begins the sessions of all members, after a replay.
    pub fn start(&mut self, clock_ms: i64, settings: &ShareGroupSettings) {
        let end = clock_ms + i64::from(settings.session_timeout_ms);
        for id in self.members.keys() {
            self.timers.of(id).session = Some(end);
        }
    }
}

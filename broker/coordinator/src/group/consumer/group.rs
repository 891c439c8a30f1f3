//! The state of one consumer group. Its durable state changes only through
//! [`ConsumerGroup::apply`], with the same records that are written to the log, so that a replay
//! builds the same state.

use super::member::{Member, Subscription};
use super::partitions::{Partitions, contains_partition};
use super::records::{Change, ResolvedRegex};
use super::visibility::Visibility;
use crate::group::modern::membership::unknown_member;
use crate::group::modern::state::GroupState;
use crate::group::modern::subscribers::Subscribers;
use crate::group::modern::timers::MemberTimers;
use std::collections::{BTreeMap, BTreeSet};
use tidelog_broker_metadata::api_error::ApiError;
use uuid::Uuid;

/// A consumer group.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct ConsumerGroup {
    /// Incremented by every change that requires a new target assignment.
    pub(super) epoch: i32,
    /// See [`crate::group::modern::epoch::metadata_hash`].
    pub(super) metadata_hash: i64,
    pub(super) members: BTreeMap<String, Member>,
    /// An index of `members`.
    pub(super) subscribers: Subscribers<Subscription>,
    /// Member id by instance id.
    pub(super) static_members: BTreeMap<String, String>,
    /// The group epoch that the target assignment was computed for.
    pub(super) target_epoch: i32,
    pub(super) target: BTreeMap<String, Partitions>,
    pub(super) regexes: BTreeMap<String, ResolvedRegex>,

    // Not durable.
    pub(super) timers: MemberTimers,
    /// Topic visibility of the members that have sent a heartbeat and may not be authorized to see
    /// all topics.
    pub(super) visibilities: BTreeMap<String, Visibility>,
    /// The version of the ACLs under which the subscribers of each pattern are known to see all of
    /// its resolved topics.
    pub(super) authorized_version: Option<u64>,
    /// The metadata that the subscriptions were last checked against.
    pub(super) checked_index: Option<u64>,
    /// When this coordinator last computed a target assignment, on the monotonic clock.
    pub(super) assigned_ms: Option<i64>,
}

impl ConsumerGroup {
    /// Applies one record of this group. A tombstone of the group itself resets it.
    pub fn apply(&mut self, change: &Change) {
        match change {
            Change::Group(Some(v)) => {
                self.epoch = v.epoch;
                self.metadata_hash = v.metadata_hash;
            }
            Change::Group(None) => *self = ConsumerGroup::default(),
            Change::PartitionMetadata => {}
            Change::Member(id, Some(metadata)) => {
                if let Some(instance) = &metadata.instance_id {
                    self.static_members.insert(instance.clone(), id.clone());
                }
                let member = self.members.entry(id.clone()).or_default();
                self.subscribers.remove(&member.metadata.subscription(), id);
                self.subscribers.insert(metadata.subscription(), id);
                member.metadata = metadata.clone();
            }
            Change::Member(id, None) => {
                if let Some(member) = self.members.remove(id) {
                    self.subscribers.remove(&member.metadata.subscription(), id);
                }
                self.static_members.retain(|_, member| member != id);
                self.timers.remove(id);
                if self.visibilities.remove(id).is_some() {
                    // Without this member, the patterns of the others may match more topics.
                    self.checked_index = None;
                }
            }
            Change::Target(epoch) => self.target_epoch = epoch.unwrap_or(0),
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
            Change::Regex(regex, Some(resolved)) => {
                self.regexes.insert(regex.clone(), resolved.clone());
            }
            Change::Regex(regex, None) => {
                self.regexes.remove(regex);
            }
        }
    }

    /// The part of the state that a replay rebuilds.
    #[cfg(test)]
    pub fn durable(&self) -> ConsumerGroup {
        ConsumerGroup {
            timers: MemberTimers::default(),
            visibilities: BTreeMap::new(),
            authorized_version: None,
            checked_index: None,
            assigned_ms: None,
            ..self.clone()
        }
    }

    /// Applies a change and queues it for writing.
    pub(super) fn change(&mut self, changes: &mut Vec<Change>, change: Change) {
        self.apply(&change);
        changes.push(change);
    }

    /// Tombstones for all of the group's records, with the group record last.
    pub fn tombstones(&self) -> Vec<Change> {
        let members = || self.members.keys().cloned();
        let mut all: Vec<Change> = members().map(|m| Change::Current(m, None)).collect();
        let targets = members().chain(self.target.keys().cloned());
        let targets: BTreeSet<String> = targets.collect();
        all.extend(targets.into_iter().map(|m| Change::TargetMember(m, None)));
        all.push(Change::Target(None));
        all.extend(members().map(|m| Change::Member(m, None)));
        all.extend(self.regexes.keys().map(|r| Change::Regex(r.clone(), None)));
        all.push(Change::Group(None));
        all
    }

    pub fn state(&self) -> GroupState {
        if self.members.is_empty() {
            GroupState::Empty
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

    pub fn member_count(&self) -> usize {
        self.members.len()
    }

    pub fn epoch(&self) -> i32 {
        self.epoch
    }

    pub(super) fn static_member(&self, instance_id: &str) -> Option<&String> {
        self.static_members.get(instance_id)
    }

    /// Whether a member other than `me` is assigned the partition or has yet to revoke it.
    pub(super) fn is_owned_by_other(&self, me: &str, topic: Uuid, partition: i32) -> bool {
        self.members.iter().any(|(id, m)| {
            id != me
                && (contains_partition(&m.current.assigned, topic, partition)
                    || contains_partition(&m.current.revoking, topic, partition))
        })
    }

    /// Names of the topics a member is subscribed to, by name or by pattern.
    pub(super) fn topics_of<'a>(
        &'a self,
        member: &'a Member,
    ) -> impl Iterator<Item = &'a String> + use<'a> {
        let by_pattern = self.matches_of(member.metadata.pattern());
        member.metadata.topics.iter().chain(by_pattern)
    }

    /// Names of the topics that a pattern was resolved to.
    pub(super) fn matches_of<'a>(
        &'a self,
        pattern: Option<&str>,
    ) -> impl Iterator<Item = &'a String> + use<'a> {
        let resolved = pattern.and_then(|regex| self.regexes.get(regex));
        resolved.into_iter().flat_map(|r| r.topics.iter())
    }

    /// Names of the topics of each distinct subscription.
    pub(super) fn subscribed_topics(&self) -> impl Iterator<Item = &String> {
        let subscriptions = self.subscribers.subscriptions();
        subscriptions.flat_map(move |it| {
            it.topics
                .iter()
                .chain(self.matches_of(it.pattern.as_deref()))
        })
    }

    /// Whether any member is subscribed to the topic.
    pub fn is_subscribed_to(&self, topic: &str) -> bool {
        self.subscribed_topics().any(|name| name == topic)
    }
}

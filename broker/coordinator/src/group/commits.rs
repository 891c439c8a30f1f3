//! OffsetCommit, OffsetFetch and OffsetDelete.

use super::classic::{ClassicGroup, State};
use super::offsets::Committed;
use super::request::{CommitRequest, FetchRequest, GroupResponse, Outcome, Outcomes};
use super::{Effects, Group, GroupShard, Timer, Turn, records};
use kafka_protocol::error::ResponseError;
use std::collections::BTreeSet;

/// An offset as returned by OffsetFetch.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct FetchedOffset {
    pub partition: i32,
    /// `None` if no offset is committed.
    pub committed: Option<Committed>,
    /// An open transaction may change the offset, and the caller requires stable offsets.
    pub unstable: bool,
}

/// Offsets of one topic.
pub type FetchedTopic = (String, Vec<FetchedOffset>);

impl GroupShard {
    /// Commits offsets. The caller has checked that the partitions exist.
    pub(super) fn commit(
        &mut self,
        turn: &Turn,
        request: &CommitRequest,
        effects: &mut Effects<GroupResponse>,
    ) -> Result<Outcomes, ResponseError> {
        self.check_commit(turn, request)?;
        let mut outcomes = Vec::with_capacity(request.topics.len());
        for (topic, partitions) in &request.topics {
            let mut results = Vec::with_capacity(partitions.len());
            for commit in partitions {
                if !self.config.accepts_metadata(&commit.metadata) {
                    results.push((commit.partition, Err(ResponseError::OffsetMetadataTooLarge)));
                    continue;
                }
                let value = Committed {
                    offset: commit.offset,
                    leader_epoch: (commit.leader_epoch >= 0).then_some(commit.leader_epoch),
                    metadata: commit.metadata.as_str().into(),
                    commit_ms: turn.now_ms,
                    expire_ms: request.retention_ms.map(|r| turn.now_ms.saturating_add(r)),
                    order: 0,
                };
                effects.write(records::offset_commit(
                    &request.group,
                    topic,
                    commit.partition,
                    &value,
                ));
                self.offsets
                    .commit(&request.group, topic, commit.partition, value);
                results.push((commit.partition, Ok(())));
            }
            outcomes.push((topic.clone(), results));
        }
        Ok(outcomes)
    }

    /// Validates a commit. A member's commit also renews its session.
    fn check_commit(&mut self, turn: &Turn, request: &CommitRequest) -> Outcome {
        let Some(group) = self.groups.get(&request.group) else {
            if request.generation >= 0 {
                // Clients before version 9 do not know the more specific error.
                return Err(if request.version >= 9 {
                    ResponseError::GroupIdNotFound
                } else {
                    ResponseError::IllegalGeneration
                });
            }
            let simple = ClassicGroup::new(&request.group, turn.now_ms);
            self.groups
                .insert(request.group.clone(), Group::Classic(simple));
            return Ok(());
        };
        group.check_commit(turn, request, false)?;
        if let Group::Classic(group) = group {
            let alive = matches!(group.state, State::Stable | State::PreparingRebalance);
            if let Some(member) = group.members.get(&request.member_id).filter(|_| alive) {
                let at = turn.clock_ms + i64::from(member.session_timeout_ms);
                let key = Timer::Session {
                    group: request.group.clone(),
                    member: member.id.clone(),
                };
                self.timers.schedule(key, at);
            }
        }
        Ok(())
    }

    /// Reads committed offsets. An unknown group has none.
    pub(super) fn fetch(&self, request: &FetchRequest) -> Result<Vec<FetchedTopic>, ResponseError> {
        let group = request.group.as_str();
        if let (Some((member, epoch)), Some(group)) = (&request.member, self.groups.get(group)) {
            group.check_fetch(member, *epoch)?;
        }
        let fetched = |topic: &str, partition: i32| {
            let unstable =
                request.require_stable && self.offsets.is_pending(group, topic, partition);
            FetchedOffset {
                partition,
                committed: self.offsets.get(group, topic, partition).cloned(),
                unstable,
            }
        };
        if let Some(topics) = &request.topics {
            let each = topics.iter().map(|(topic, partitions)| {
                let offsets = partitions.iter().map(|p| fetched(topic, *p)).collect();
                (topic.clone(), offsets)
            });
            return Ok(each.collect());
        }
        let mut all: Vec<FetchedTopic> = Vec::new();
        for (topic, partition, _) in self.offsets.of_group(group) {
            let offset = fetched(topic, partition);
            match all.last_mut().filter(|(last, _)| last == topic) {
                Some((_, offsets)) => offsets.push(offset),
                None => all.push((topic.to_owned(), vec![offset])),
            }
        }
        Ok(all)
    }

    /// Deletes the offsets of topics that no member of the group subscribes to.
    pub(super) fn delete_offsets(
        &mut self,
        id: &str,
        topics: Vec<(String, Vec<i32>)>,
        effects: &mut Effects<GroupResponse>,
    ) -> Result<Outcomes, ResponseError> {
        let group = self.groups.get(id).ok_or(ResponseError::GroupIdNotFound)?;
        if !group.has_offsets() {
            return Err(ResponseError::GroupIdNotFound);
        }
        if !group.has_known_subscriptions() {
            return Err(ResponseError::NonEmptyGroup);
        }
        let mut outcomes = Vec::with_capacity(topics.len());
        for (topic, partitions) in topics {
            let subscribed = self.groups.get(id).is_some_and(|g| g.is_subscribed(&topic));
            let mut results = Vec::with_capacity(partitions.len());
            for partition in partitions {
                if subscribed {
                    results.push((partition, Err(ResponseError::GroupSubscribedToTopic)));
                    continue;
                }
                let known = self.offsets.get(id, &topic, partition).is_some()
                    || self.offsets.is_pending(id, &topic, partition);
                if known {
                    self.delete_offset(id, &topic, partition, effects);
                }
                results.push((partition, Ok(())));
            }
            outcomes.push((topic, results));
        }
        Ok(outcomes)
    }

    pub(super) fn delete_offset(
        &mut self,
        group: &str,
        topic: &str,
        partition: i32,
        effects: &mut Effects<GroupResponse>,
    ) {
        self.offsets.remove(group, topic, partition);
        effects.write(records::offset_tombstone(group, topic, partition));
    }

    /// Deletes an empty group and its offsets. A share group's partition state must have been
    /// deleted first.
    pub(super) fn delete_group(
        &mut self,
        id: &str,
        effects: &mut Effects<GroupResponse>,
    ) -> Outcome {
        let group = self.groups.get(id).ok_or(ResponseError::GroupIdNotFound)?;
        let uses_topics = matches!(group, Group::Share(group) if !group.topics().is_empty());
        if !group.is_empty() || uses_topics {
            return Err(ResponseError::NonEmptyGroup);
        }
        for (topic, partition) in self.offsets.partitions(id) {
            self.delete_offset(id, &topic, partition, effects);
        }
        self.drop_group(id, effects);
        Ok(())
    }

    /// Deletes the offsets of deleted topics.
    pub(super) fn topics_deleted(
        &mut self,
        deleted: &BTreeSet<&str>,
        effects: &mut Effects<GroupResponse>,
    ) {
        let readers = deleted.iter().flat_map(|topic| self.offsets.readers(topic));
        let groups: BTreeSet<_> = readers.collect();
        for group in groups {
            for (topic, partition) in self.offsets.partitions(&group) {
                if deleted.contains(topic.as_str()) {
                    self.delete_offset(&group, &topic, partition, effects);
                }
            }
        }
    }
}

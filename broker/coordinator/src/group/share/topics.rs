//! The topics in which a share group has state.
//!
//! The state itself is in the logs of the topics' partitions. The coordinator records which topics
//! these are, so that admin requests can find all of it, and how many partitions each topic had
//! when the group first used it. In those partitions, `share.auto.offset.reset` determines the
//! start offset. In partitions added later the group starts at 0; otherwise it would miss the
//! records written before it noticed them. The same applies to all partitions of a topic that is
//! created while a member subscribes to it.

use super::group::ShareGroup;
use super::records::Change;
use crate::Turn;
use kafka_protocol::error::ResponseError;
use std::collections::BTreeMap;
use tidelog_broker_metadata::api_error::ApiError;
use uuid::Uuid;

/// A topic in which the group has, or may have, state.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct UsedTopic {
    pub name: String,
    /// Its partition count when the group first subscribed to it: 0 if it did not exist yet.
    pub first_partitions: i32,
}

/// A group's topics, by topic id.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct UsedTopics {
    pub used: BTreeMap<Uuid, UsedTopic>,
    /// The names of the topics in which the group's state is being deleted.
    pub deleting: BTreeMap<Uuid, String>,
    /// The declared queue that the group belongs to. Absent if the group was stored before
    /// `metadata.version` 9.
    pub queue: Option<OwningQueue>,
}

/// The ids of a declared queue and of its topic.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct OwningQueue {
    pub id: u64,
    pub topic: Uuid,
}

impl UsedTopics {
    /// Whether the group has no state in any topic.
    pub fn is_empty(&self) -> bool {
        self.used.is_empty() && self.deleting.is_empty()
    }
}

/// An operation on a share group's topics.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum TopicsOperation {
    /// Lists the topics that the group uses. A group that does not exist uses none.
    List,
    /// Registers topics that a client reads using only the group id. Creates the group if
    /// necessary.
    Read(Vec<Uuid>),
    /// Prepares an offset reset in these topics. The group must be empty, and is created if
    /// necessary.
    Reset(Vec<Uuid>),
    /// Starts deleting the group's state in these topics, or in all. The group must be empty.
    Delete(Option<Vec<Uuid>>),
    /// Records that the deletion in these topics is complete.
    Deleted(Vec<Uuid>),
}

impl TopicsOperation {
    /// Whether the operation creates a group that does not exist.
    pub fn creates_group(&self) -> bool {
        matches!(self, TopicsOperation::Read(_) | TopicsOperation::Reset(_))
    }

    /// Whether the operation requires an empty group.
    fn requires_empty_group(&self) -> bool {
        matches!(self, TopicsOperation::Reset(_) | TopicsOperation::Delete(_))
    }
}

impl ShareGroup {
    /// Performs the operation, and returns the affected topics that the group uses.
    ///
    /// # Errors
    /// `NON_EMPTY_GROUP`.
    pub fn apply_topics_operation(
        &mut self,
        turn: &Turn,
        operation: &TopicsOperation,
        changes: &mut Vec<Change>,
    ) -> Result<BTreeMap<Uuid, UsedTopic>, ApiError> {
        if operation.requires_empty_group() && !self.is_empty() {
            return Err(ApiError::new(
                ResponseError::NonEmptyGroup,
                "The group is not empty.",
            ));
        }
        match operation {
            TopicsOperation::List => Ok(self.topics.used.clone()),
            TopicsOperation::Read(topics) | TopicsOperation::Reset(topics) => {
                self.use_created_topics(turn, changes);
                self.use_topics(turn, topics, changes);
                let used = self.topics.used.iter();
                let used = used.filter(|(id, _)| topics.contains(id));
                Ok(used.map(|(id, topic)| (*id, topic.clone())).collect())
            }
            TopicsOperation::Delete(topics) => Ok(self.begin_deleting(topics.as_deref(), changes)),
            TopicsOperation::Deleted(topics) => {
                let mut next = self.topics.clone();
                next.deleting.retain(|id, _| !topics.contains(id));
                self.set_topics(next, changes);
                Ok(BTreeMap::new())
            }
        }
    }

    /// Records the topics that were created after a current member subscribed to them. Any older
    /// topic was recorded with the subscription, so this must run before the members change.
    pub(super) fn use_created_topics(&mut self, turn: &Turn, changes: &mut Vec<Change>) {
        if self.checked_index == Some(turn.image.applied_index) {
            return;
        }
        let mut next = self.topics.clone();
        let names = self.subscribers.subscriptions().flatten();
        for topic in names.filter_map(|name| turn.image.topic(name)) {
            next.used.entry(topic.id).or_insert_with(|| UsedTopic {
                name: topic.name.clone(),
                first_partitions: 0,
            });
        }
        self.set_topics(next, changes);
    }

    /// Records that the group uses those of these topics that exist.
    pub(super) fn use_topics<'a>(
        &mut self,
        turn: &Turn,
        topics: impl IntoIterator<Item = &'a Uuid>,
        changes: &mut Vec<Change>,
    ) {
        let mut next = self.topics.clone();
        for id in topics {
            if let Some(topic) = turn.image.topic_by_id(*id) {
                next.deleting.remove(id);
                next.used.entry(*id).or_insert_with(|| UsedTopic {
                    name: topic.name.clone(),
                    first_partitions: topic.partitions.len() as i32,
                });
            }
        }
        self.set_topics(next, changes);
    }

    /// Also returns the topics of an earlier, unfinished deletion, so that it is retried.
    fn begin_deleting(
        &mut self,
        topics: Option<&[Uuid]>,
        changes: &mut Vec<Change>,
    ) -> BTreeMap<Uuid, UsedTopic> {
        let is_selected = |id: &Uuid| topics.is_none_or(|topics| topics.contains(id));
        let mut next = self.topics.clone();
        let selected = next.used.extract_if(.., |id, _| is_selected(id));
        let selected: Vec<_> = selected.map(|(id, topic)| (id, topic.name)).collect();
        next.deleting.extend(selected);
        let deleting = next.deleting.iter().filter(|(id, _)| is_selected(id));
        let deleting = deleting.map(|(id, name)| {
            let topic = UsedTopic {
                name: name.clone(),
                first_partitions: 0,
            };
            (*id, topic)
        });
        let deleting = deleting.collect();
        self.set_topics(next, changes);
        deleting
    }

    /// Removes deleted topics; the group's state was deleted with them.
    pub fn drop_topics(&mut self, is_deleted: impl Fn(Uuid) -> bool, changes: &mut Vec<Change>) {
        let mut next = self.topics.clone();
        next.used.retain(|id, _| !is_deleted(*id));
        next.deleting.retain(|id, _| !is_deleted(*id));
        self.set_topics(next, changes);
    }

    pub(super) fn set_topics(&mut self, next: UsedTopics, changes: &mut Vec<Change>) {
        if next != self.topics {
            self.change(changes, Change::Topics(Some(next)));
        }
    }
}

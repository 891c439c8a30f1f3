//! The topics that a share group uses: where its progress is.
//!
//! The progress itself is in the logs of the topics' partitions. Here stands which topics those
//! are, so that administrators find all of it, and how many partitions a topic had when the group
//! came to it. Where the group begins in those is up to `share.auto.offset.reset`; in partitions
//! that were added since it begins at 0, or it would miss what was written before it noticed.
//! The same applies to all partitions of a topic that is created while a member subscribes to it.

use super::group::ShareGroup;
use super::records::Change;
use crate::api_error::Refused;
use crate::coordinator::Turn;
use kafka_protocol::error::ResponseError;
use std::collections::BTreeMap;
use uuid::Uuid;

/// A topic in which the group has begun, or may begin.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct UsedTopic {
    pub name: String,
    /// Its partition count when the group first subscribed to it: 0 if it did not exist yet.
    pub first_partitions: i32,
}

/// By topic id.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct UsedTopics {
    pub used: BTreeMap<Uuid, UsedTopic>,
    /// Names of those in which the group's progress is being forgotten.
    pub forgetting: BTreeMap<Uuid, String>,
}

impl UsedTopics {
    /// Whether there is no progress anywhere.
    pub fn is_empty(&self) -> bool {
        self.used.is_empty() && self.forgetting.is_empty()
    }
}

/// What is asked of a group about its topics.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum TopicsAsked {
    /// Which it uses. One that is not there uses none.
    Used,
    /// Somebody reads these for it, by name of the group alone. It is made where it is not there.
    Read(Vec<Uuid>),
    /// It is to begin elsewhere in these, as long as it has no members; made likewise.
    Move(Vec<Uuid>),
    /// It is to forget what it has done in these, or in all, as long as it has no members.
    Forget(Option<Vec<Uuid>>),
    /// That is done.
    Forgotten(Vec<Uuid>),
}

impl TopicsAsked {
    /// Whether a group that is not there is made.
    pub fn makes(&self) -> bool {
        matches!(self, TopicsAsked::Read(_) | TopicsAsked::Move(_))
    }

    /// Whether members would be in the way.
    fn is_for_empty(&self) -> bool {
        matches!(self, TopicsAsked::Move(_) | TopicsAsked::Forget(_))
    }
}

impl ShareGroup {
    /// Does what is asked; the topics that it is about, as far as the group uses them.
    ///
    /// # Errors
    /// `NON_EMPTY_GROUP`.
    pub fn ask_topics(
        &mut self,
        turn: &Turn,
        asked: &TopicsAsked,
        changes: &mut Vec<Change>,
    ) -> Result<BTreeMap<Uuid, UsedTopic>, Refused> {
        if asked.is_for_empty() && !self.is_empty() {
            return Err(Refused::new(
                ResponseError::NonEmptyGroup,
                "The group is not empty.",
            ));
        }
        match asked {
            TopicsAsked::Used => Ok(self.topics.used.clone()),
            TopicsAsked::Read(topics) | TopicsAsked::Move(topics) => {
                self.use_created_topics(turn, changes);
                self.use_topics(turn, topics, changes);
                let used = self.topics.used.iter();
                let used = used.filter(|(id, _)| topics.contains(id));
                Ok(used.map(|(id, topic)| (*id, topic.clone())).collect())
            }
            TopicsAsked::Forget(topics) => Ok(self.begin_forgetting(topics.as_deref(), changes)),
            TopicsAsked::Forgotten(topics) => {
                let mut next = self.topics.clone();
                next.forgetting.retain(|id, _| !topics.contains(id));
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
        let names = self.members.values().flat_map(|m| &m.metadata.topics);
        for topic in names.filter_map(|name| turn.image.topic(name)) {
            next.used.entry(topic.id).or_insert_with(|| UsedTopic {
                name: topic.name.clone(),
                first_partitions: 0,
            });
        }
        self.set_topics(next, changes);
    }

    /// Notes that the group uses these topics, as far as they exist.
    pub(super) fn use_topics<'a>(
        &mut self,
        turn: &Turn,
        topics: impl IntoIterator<Item = &'a Uuid>,
        changes: &mut Vec<Change>,
    ) {
        let mut next = self.topics.clone();
        for id in topics {
            if let Some(topic) = turn.image.topic_by_id(*id) {
                next.forgetting.remove(id);
                next.used.entry(*id).or_insert_with(|| UsedTopic {
                    name: topic.name.clone(),
                    first_partitions: topic.partitions.len() as i32,
                });
            }
        }
        self.set_topics(next, changes);
    }

    /// What was begun before and not finished is begun again.
    fn begin_forgetting(
        &mut self,
        topics: Option<&[Uuid]>,
        changes: &mut Vec<Change>,
    ) -> BTreeMap<Uuid, UsedTopic> {
        let is_meant = |id: &Uuid| topics.is_none_or(|topics| topics.contains(id));
        let mut next = self.topics.clone();
        let meant = next.used.extract_if(.., |id, _| is_meant(id));
        let meant: Vec<_> = meant.map(|(id, topic)| (id, topic.name)).collect();
        next.forgetting.extend(meant);
        let forgetting = next.forgetting.iter().filter(|(id, _)| is_meant(id));
        let forgetting = forgetting.map(|(id, name)| {
            let topic = UsedTopic {
                name: name.clone(),
                first_partitions: 0,
            };
            (*id, topic)
        });
        let forgetting = forgetting.collect();
        self.set_topics(next, changes);
        forgetting
    }

    /// Topics that are gone have taken the group's progress along.
    pub fn drop_topics(&mut self, is_gone: impl Fn(Uuid) -> bool, changes: &mut Vec<Change>) {
        let mut next = self.topics.clone();
        next.used.retain(|id, _| !is_gone(*id));
        next.forgetting.retain(|id, _| !is_gone(*id));
        self.set_topics(next, changes);
    }

    fn set_topics(&mut self, next: UsedTopics, changes: &mut Vec<Change>) {
        if next != self.topics {
            self.change(changes, Change::Topics(Some(next)));
        }
    }
}

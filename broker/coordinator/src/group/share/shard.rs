//! Share groups in the shard: request routing and writing records. The group logic is in the
//! sibling modules.

use super::group::ShareGroup;
use super::heartbeat::{Context, Heartbeat, Reply};
use super::records::{Change, GroupRecord, decode};
use super::settings::ShareGroupSettings;
use super::topics::{TopicsOperation, UsedTopic};
use crate::group::protocol::Group;
use crate::group::{Effects, GroupResponse, GroupShard};
use crate::{Malformed, Record, Turn};
use kafka_protocol::error::ResponseError;
use kafka_protocol::messages::share_group_describe_response::DescribedGroup;
use std::collections::BTreeMap;
use tidelog_broker_metadata::api_error::ApiError;
use tidelog_broker_metadata::metadata::MetadataImage;
use uuid::Uuid;

pub(super) fn write(id: &str, changes: &[Change], effects: &mut Effects<GroupResponse>) {
    for change in changes {
        effects.write(change.encode(id));
    }
}

impl GroupShard {
    fn share_settings(&self, turn: &Turn, id: &str) -> ShareGroupSettings {
        ShareGroupSettings::of(&turn.settings.group(id), &self.config.fixed)
    }

    /// The group, if it is a share group.
    pub(super) fn share(&mut self, id: &str) -> Option<&mut ShareGroup> {
        match self.groups.get_mut(id)? {
            Group::Share(group) => Some(group),
            _ => None,
        }
    }

    /// The share group with this id, created if it does not exist. As in Kafka, an id that another
    /// type of group uses is unavailable until that group is deleted.
    fn share_or_new(&mut self, id: &str) -> Result<&mut ShareGroup, ApiError> {
        if !self.groups.contains_key(id) {
            self.share_ids.insert(id.to_owned());
        }
        let group = self.groups.entry(id.to_owned());
        match group.or_insert_with(|| Group::Share(ShareGroup::default())) {
            Group::Share(group) => Ok(group),
            _ => Err(not_share(id, true)),
        }
    }

    /// Handles ShareGroupHeartbeat.
    pub(in super::super) fn share_heartbeat(
        &mut self,
        turn: &Turn,
        heartbeat: &Heartbeat,
        effects: &mut Effects<GroupResponse>,
    ) -> Result<Reply, ApiError> {
        heartbeat.validate()?;
        let id = heartbeat.group.as_str();
        let settings = self.share_settings(turn, id);
        let cx = Context {
            turn,
            settings: &settings,
        };
        let exists = self.groups.contains_key(id);
        let group = if heartbeat.is_joining() {
            self.share_or_new(id)?
        } else if !exists && self.evicted_groups.contains(id) {
            // This error makes a consumer join again, whereas an unknown group is fatal.
            let message = format!("Group {id} was deleted with its queue.");
            return Err(ApiError::new(ResponseError::UnknownMemberId, message));
        } else {
            self.share(id).ok_or_else(|| not_share(id, exists))?
        };
        let mut changes = Vec::new();
        let reply = if heartbeat.is_leaving() {
            group.leave(turn, heartbeat, &mut changes)?
        } else {
            group.heartbeat(cx, heartbeat, &mut changes)?
        };
        write(id, &changes, effects);
        self.follow_queue(turn, id, effects);
        self.reschedule_member_timer(id);
        Ok(reply)
    }

    /// Removes the members whose sessions have expired.
    pub(in super::super) fn expire_share(
        &mut self,
        turn: &Turn,
        id: &str,
        effects: &mut Effects<GroupResponse>,
    ) {
        let Some(group) = self.share(id) else {
            return;
        };
        let expired = group.timers.report_expired(id, turn.clock_ms);
        if !expired.is_empty() {
            let mut changes = Vec::new();
            group.fence(turn, &expired, &mut changes);
            write(id, &changes, effects);
        }
        self.reschedule_member_timer(id);
    }

    /// Starts the sessions after loading.
    pub(in super::super) fn start_share(&mut self, turn: &Turn, id: &str) {
        let settings = self.share_settings(turn, id);
        if let Some(group) = self.share(id) {
            group.start(turn.clock_ms, &settings);
            self.reschedule_member_timer(id);
        }
    }

    /// Applies a record while loading, and returns whether it is a share group record.
    pub(in super::super) fn replay_share(
        &mut self,
        record: &Record<'_>,
    ) -> Result<bool, Malformed> {
        let Some(GroupRecord { group: id, change }) = decode(record.key, record.value)? else {
            return Ok(false);
        };
        if matches!(change, Change::Group(None)) {
            if self.share(&id).is_some() {
                self.groups.remove(&id);
                self.share_ids.remove(&id);
            }
            return Ok(true);
        }
        // Skip tombstones of a deleted group, whose id may now belong to another group.
        if self.share(&id).is_none() && !change.is_tombstone() {
            let group = Group::Share(ShareGroup::default());
            self.groups.insert(id.clone(), group);
            self.share_ids.insert(id.clone());
        }
        if let Some(group) = self.share(&id) {
            group.apply(&change);
        }
        Ok(true)
    }

    /// Describes a share group for ShareGroupDescribe.
    ///
    /// # Errors
    /// `GROUP_ID_NOT_FOUND`.
    pub(in super::super) fn describe_share(
        &self,
        turn: &Turn,
        id: &str,
    ) -> Result<DescribedGroup, ApiError> {
        match self.groups.get(id) {
            Some(Group::Share(group)) => Ok(group.describe(id, &turn.image)),
            other => Err(not_share(id, other.is_some())),
        }
    }

    /// Performs a topic operation on a share group.
    ///
    /// # Errors
    /// `GROUP_ID_NOT_FOUND`, `NON_EMPTY_GROUP`.
    pub(in super::super) fn handle_share_topics(
        &mut self,
        turn: &Turn,
        id: &str,
        operation: &TopicsOperation,
        effects: &mut Effects<GroupResponse>,
    ) -> Result<BTreeMap<Uuid, UsedTopic>, ApiError> {
        let exists = self.groups.contains_key(id);
        let mut changes = Vec::new();
        let group = match self.share(id) {
            Some(group) => group,
            None if operation.creates_group() => {
                let group = self.share_or_new(id)?;
                group.bump_epoch(&mut changes, 0);
                group
            }
            None if *operation == TopicsOperation::List => return Ok(BTreeMap::new()),
            None => return Err(not_share(id, exists)),
        };
        let topics = group.apply_topics_operation(turn, operation, &mut changes)?;
        write(id, &changes, effects);
        self.follow_queue(turn, id, effects);
        Ok(topics)
    }

    /// Removes deleted topics from all share groups; their state was deleted with the topics.
    pub(in super::super) fn share_topics_deleted(
        &mut self,
        (before, now): (&MetadataImage, &MetadataImage),
        effects: &mut Effects<GroupResponse>,
    ) {
        // A topic that was never seen may only mean that this broker's metadata is behind.
        let is_deleted = |id| before.topic_by_id(id).is_some() && now.topic_by_id(id).is_none();
        for id in &self.share_ids {
            if let Some(Group::Share(group)) = self.groups.get_mut(id) {
                let mut changes = Vec::new();
                group.drop_topics(is_deleted, &mut changes);
                write(id, &changes, effects);
            }
        }
    }
}

fn not_share(id: &str, exists: bool) -> ApiError {
    let message = if exists {
        format!("Group {id} is not a share group.")
    } else {
        format!("Group {id} not found.")
    };
    ApiError::new(ResponseError::GroupIdNotFound, message)
}

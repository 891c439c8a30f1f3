//! Share groups in the shard: which group a request is for, and what is written. The rules are in
//! the files beside this one.

use super::group::ShareGroup;
use super::heartbeat::{Context, Heartbeat, Reply};
use super::records::{Change, GroupRecord, decode};
use super::settings::ShareGroupSettings;
use super::topics::{TopicsAsked, UsedTopic};
use crate::api_error::Refused;
use crate::coordinator::group::protocol::Group;
use crate::coordinator::group::{Answer, Effects, GroupShard};
use crate::coordinator::{Malformed, Record, Turn};
use crate::metadata::MetadataImage;
use kafka_protocol::error::ResponseError;
use kafka_protocol::messages::share_group_describe_response::DescribedGroup;
use std::collections::BTreeMap;
use uuid::Uuid;

fn write(id: &str, changes: &[Change], effects: &mut Effects<Answer>) {
    for change in changes {
        effects.write(change.encode(id));
    }
}

impl GroupShard {
    fn share_settings(&self, turn: &Turn, id: &str) -> ShareGroupSettings {
        ShareGroupSettings::of(&turn.settings.group(id), &self.config.fixed)
    }

    /// The group, if it is a share group.
    fn share(&mut self, id: &str) -> Option<&mut ShareGroup> {
        match self.groups.get_mut(id)? {
            Group::Share(group) => Some(group),
            _ => None,
        }
    }

    /// The share group of that name, made where there is none. A name that another kind of group
    /// has had is that group's until it is deleted, as in Kafka.
    fn share_or_new(&mut self, id: &str) -> Result<&mut ShareGroup, Refused> {
        let group = self.groups.entry(id.to_owned());
        match group.or_insert_with(|| Group::Share(ShareGroup::default())) {
            Group::Share(group) => Ok(group),
            _ => Err(not_share(id, true)),
        }
    }

    /// ShareGroupHeartbeat.
    pub(in super::super) fn share_heartbeat(
        &mut self,
        turn: &Turn,
        heartbeat: &Heartbeat,
        effects: &mut Effects<Answer>,
    ) -> Result<Reply, Refused> {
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
        self.watch(id);
        Ok(reply)
    }

    /// Removes the members whose time is up.
    pub(in super::super) fn expire_share(
        &mut self,
        turn: &Turn,
        id: &str,
        effects: &mut Effects<Answer>,
    ) {
        let Some(group) = self.share(id) else {
            return;
        };
        let expired = group.timers.expired(turn.clock_ms);
        if !expired.is_empty() {
            for (member, reason) in &expired {
                tracing::info!(group = id, member, "removed from the group: {reason}");
            }
            let expired: Vec<String> = expired.into_iter().map(|(member, _)| member).collect();
            let mut changes = Vec::new();
            group.fence(turn, &expired, &mut changes);
            write(id, &changes, effects);
        }
        self.watch(id);
    }

    /// Begins the sessions after loading.
    pub(in super::super) fn start_share(&mut self, turn: &Turn, id: &str) {
        let settings = self.share_settings(turn, id);
        if let Some(group) = self.share(id) {
            group.start(turn.clock_ms, &settings);
            self.watch(id);
        }
    }

    /// Takes over a record while loading; whether it is one of a share group.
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
            }
            return Ok(true);
        }
        // Tombstones of a group that has gone, whose name may be another's by now.
        if self.share(&id).is_none() && !change.is_tombstone() {
            let group = Group::Share(ShareGroup::default());
            self.groups.insert(id.clone(), group);
        }
        if let Some(group) = self.share(&id) {
            group.apply(&change);
        }
        Ok(true)
    }

    /// A share group as it is now, for ShareGroupDescribe.
    ///
    /// # Errors
    /// `GROUP_ID_NOT_FOUND`.
    pub(in super::super) fn describe_share(
        &self,
        turn: &Turn,
        id: &str,
    ) -> Result<DescribedGroup, Refused> {
        match self.groups.get(id) {
            Some(Group::Share(group)) => Ok(group.describe(id, &turn.image)),
            other => Err(not_share(id, other.is_some())),
        }
    }

    /// What is asked of a share group about its topics.
    ///
    /// # Errors
    /// `GROUP_ID_NOT_FOUND`, `NON_EMPTY_GROUP`.
    pub(in super::super) fn ask_share_topics(
        &mut self,
        turn: &Turn,
        id: &str,
        asked: &TopicsAsked,
        effects: &mut Effects<Answer>,
    ) -> Result<BTreeMap<Uuid, UsedTopic>, Refused> {
        let exists = self.groups.contains_key(id);
        let mut changes = Vec::new();
        let group = match self.share(id) {
            Some(group) => group,
            None if asked.makes() => {
                let group = self.share_or_new(id)?;
                group.raise_epoch(&mut changes, 0);
                group
            }
            None if *asked == TopicsAsked::Used => return Ok(BTreeMap::new()),
            None => return Err(not_share(id, exists)),
        };
        let topics = group.ask_topics(turn, asked, &mut changes)?;
        write(id, &changes, effects);
        Ok(topics)
    }

    /// Topics were deleted, and the progress of all groups with them.
    pub(in super::super) fn share_topics_deleted(
        &mut self,
        (before, now): (&MetadataImage, &MetadataImage),
        effects: &mut Effects<Answer>,
    ) {
        // One that was never seen may only be news that this broker has not got yet.
        let is_gone = |id| before.topic_by_id(id).is_some() && now.topic_by_id(id).is_none();
        for (id, group) in &mut self.groups {
            if let Group::Share(group) = group {
                let mut changes = Vec::new();
                group.drop_topics(is_gone, &mut changes);
                write(id, &changes, effects);
            }
        }
    }
}

fn not_share(id: &str, exists: bool) -> Refused {
    let message = if exists {
        format!("Group {id} is not a share group.")
    } else {
        format!("Group {id} not found.")
    };
    Refused::new(ResponseError::GroupIdNotFound, message)
}

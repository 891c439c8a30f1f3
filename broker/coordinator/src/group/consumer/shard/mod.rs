//! Consumer groups in the shard: request routing, protocol migration and writing records. The group
//! logic is in the sibling modules.

#[cfg(test)]
pub(in crate::group) mod tests;

use super::classic::{Identity, Join, Joined, PROTOCOL_TYPE};
use super::group::ConsumerGroup;
use super::heartbeat::{Context, Heartbeat, validate};
use super::records::{Change, GroupRecord, decode};
use super::settings::ConsumerGroupSettings;
use crate::group::classic::{self, ClassicGroup};
use crate::group::modern::state::GroupState;
use crate::group::protocol::Group;
use crate::group::{
    Effects, GroupResponse, GroupShard, JoinRequest, LeavingMember, SyncRequest, migrate,
};
use crate::{Malformed, Record, Turn};
use kafka_protocol::error::ResponseError;
use kafka_protocol::messages::consumer_group_describe_response::DescribedGroup;
use kafka_protocol::messages::{
    ConsumerGroupHeartbeatResponse, GroupId, JoinGroupResponse, SyncGroupResponse,
};
use kafka_protocol::protocol::StrBytes;
use tidelog_broker_metadata::api_error::ApiError;

/// The first JoinGroup version in which new members rejoin with their assigned id (KIP-394).
const KNOWN_MEMBER_ID: i16 = 4;

fn text(s: &str) -> StrBytes {
    StrBytes::from_string(s.to_owned())
}

fn write(id: &str, changes: &[Change], effects: &mut Effects<GroupResponse>) {
    for change in changes {
        effects.write(change.encode(id));
    }
}

impl GroupShard {
    fn consumer_settings(&self, turn: &Turn, id: &str) -> ConsumerGroupSettings {
        ConsumerGroupSettings::of(&turn.settings.group(id), &self.config.fixed)
    }

    /// The group, if it is a consumer group.
    fn consumer(&mut self, id: &str) -> Option<&mut ConsumerGroup> {
        match self.groups.get_mut(id)? {
            Group::Consumer(group) => Some(group),
            _ => None,
        }
    }

    pub(in super::super) fn is_consumer(&self, id: &str) -> bool {
        matches!(self.groups.get(id), Some(Group::Consumer(_)))
    }

    /// Handles ConsumerGroupHeartbeat.
    pub(in super::super) fn consumer_heartbeat(
        &mut self,
        turn: &Turn,
        heartbeat: &Heartbeat,
        effects: &mut Effects<GroupResponse>,
    ) -> ConsumerGroupHeartbeatResponse {
        let id = heartbeat.request.group_id.to_string();
        let settings = self.consumer_settings(turn, &id);
        let cx = Context {
            turn,
            settings: &settings,
        };
        let result = validate(heartbeat, &settings).and_then(|()| {
            if self.is_consumer(&id) {
                self.consumer_heartbeat_known(cx, &id, heartbeat, effects)
            } else {
                self.consumer_heartbeat_new(cx, &id, heartbeat, effects)
            }
        });
        self.reschedule_member_timer(&id);
        result.unwrap_or_else(|rejection| {
            ConsumerGroupHeartbeatResponse::default()
                .with_error_code(rejection.error.code())
                .with_error_message(Some(text(&rejection.message)))
        })
    }

    fn consumer_heartbeat_known(
        &mut self,
        cx: Context<'_>,
        id: &str,
        heartbeat: &Heartbeat,
        effects: &mut Effects<GroupResponse>,
    ) -> Result<ConsumerGroupHeartbeatResponse, ApiError> {
        let mut changes = Vec::new();
        let group = self.consumer(id).ok_or_else(|| not_found(id))?;
        let response = if heartbeat.is_leaving() {
            group.leave(cx, heartbeat, &mut changes)?
        } else {
            group.heartbeat(cx, heartbeat, &mut changes)?
        };
        write(id, &changes, effects);
        if heartbeat.is_leaving() {
            self.maybe_downgrade_early(cx.turn, id, effects);
        }
        Ok(response)
    }

    /// The removal or expiry of a member may have downgraded its group. Clients treat
    /// `GROUP_ID_NOT_FOUND` as fatal, so another error makes it rejoin, unless a classic member has
    /// taken over its instance id.
    fn former_member_error(&self, id: &str, heartbeat: &Heartbeat) -> ApiError {
        let Some(Group::Classic(group)) = self.groups.get(id) else {
            return not_found(id);
        };
        let instance = heartbeat.request.instance_id.as_deref();
        let is_replaced = instance.is_some_and(|i| group.static_members.contains_key(i));
        if heartbeat.is_leaving() || is_replaced {
            return not_found(id);
        }
        let message = format!("The member is no longer in group {id}.");
        ApiError::new(ResponseError::UnknownMemberId, message)
    }

    /// The group uses another protocol or does not exist. A joining member converts or creates it
    /// if possible.
    fn consumer_heartbeat_new(
        &mut self,
        cx: Context<'_>,
        id: &str,
        heartbeat: &Heartbeat,
        effects: &mut Effects<GroupResponse>,
    ) -> Result<ConsumerGroupHeartbeatResponse, ApiError> {
        if !heartbeat.is_joining() {
            return Err(self.former_member_error(id, heartbeat));
        }
        let mut changes = Vec::new();
        let mut group = match self.groups.get(id) {
            Some(Group::Classic(classic)) if !classic.members.is_empty() => {
                migrate::upgrade(classic, cx, &mut changes)?
            }
            Some(other) if !other.is_replaceable() => return Err(not_found(id)),
            _ => ConsumerGroup::default(),
        };
        group.start_timers(cx.turn.clock_ms, cx.settings);
        let response = group.heartbeat(cx, heartbeat, &mut changes)?;
        if let Some((mut ctx, classic)) = self.classic(cx.turn, effects, id) {
            tracing::info!(
                group = id,
                members = classic.members.len(),
                "upgraded classic group to consumer group"
            );
            migrate::shut_down_classic(&mut ctx, classic);
        }
        self.drop_group(id, effects);
        write(id, &changes, effects);
        self.groups.insert(id.to_owned(), Group::Consumer(group));
        Ok(response)
    }

    /// Downgrades the group without waiting until it is stable, after members have left or have been
    /// replaced. This saves the remaining members one rebalance.
    fn maybe_downgrade_early(
        &mut self,
        turn: &Turn,
        id: &str,
        effects: &mut Effects<GroupResponse>,
    ) {
        let settings = &self.consumer_settings(turn, id);
        self.maybe_downgrade(Context { turn, settings }, id, effects);
    }

    /// Downgrades the group to a classic group if only classic members are left, and all have the
    /// same generation. A classic group would fence those of another generation.
    fn maybe_downgrade(&mut self, cx: Context<'_>, id: &str, effects: &mut Effects<GroupResponse>) {
        let max_size = self.config.max_size;
        let Some(group) = self.consumer(id) else {
            return;
        };
        if !group.is_all_classic()
            || !group.has_one_generation()
            || !cx.settings.migration.allows_downgrade()
            || group.member_count() > max_size
        {
            return;
        }
        let Some(stored) = migrate::downgrade(group, cx.turn) else {
            return;
        };
        let tombstones = group.tombstones();
        write(id, &tombstones, effects);
        tracing::info!(
            group = id,
            members = stored.members.len(),
            "downgraded consumer group to classic group"
        );
        let classic = ClassicGroup::from_stored(id, stored);
        self.groups.insert(id.to_owned(), Group::Classic(classic));
        if let Some((mut ctx, group)) = self.classic(cx.turn, effects, id) {
            classic::store(&mut ctx, group);
            // All members rejoin, and report their other protocols again.
            classic::loaded(&mut ctx, group);
        }
    }

    /// Handles JoinGroup for a consumer group.
    pub(in super::super) fn join_consumer(
        &mut self,
        turn: &Turn,
        request: &JoinRequest,
        effects: &mut Effects<GroupResponse>,
    ) -> JoinGroupResponse {
        let id = request.group.as_str();
        let settings = self.consumer_settings(turn, id);
        let cx = Context {
            turn,
            settings: &settings,
        };
        let join = Join {
            identity: Identity {
                member_id: &request.member_id,
                instance_id: request.instance_id.as_deref(),
            },
            new_member_id: &request.new_member_id,
            client_id: &request.client_id,
            client_host: &request.client_host,
            session_timeout_ms: request.session_timeout_ms,
            rebalance_timeout_ms: request.rebalance_timeout_ms,
            protocol_type: &request.protocol_type,
            protocols: request.protocols.clone(),
            needs_member_id: request.version >= KNOWN_MEMBER_ID,
        };
        let Some(group) = self.consumer(id) else {
            return classic::join_error(&request.member_id, ResponseError::UnknownMemberId);
        };
        let mut changes = Vec::new();
        let was_mixed = !group.is_all_classic();
        let joined = group.classic_join(cx, &join, &mut changes);
        write(id, &changes, effects);
        if was_mixed {
            self.maybe_downgrade_early(turn, id, effects);
        }
        self.reschedule_member_timer(id);
        match joined {
            Err(rejection) => classic::join_error("", rejection.error),
            Ok(Joined::MemberIdRequired(member)) => {
                classic::join_error(&member, ResponseError::MemberIdRequired)
            }
            Ok(Joined::Joined {
                member_id,
                generation,
                protocol,
            }) => JoinGroupResponse::default()
                .with_generation_id(generation)
                .with_protocol_type(Some(text(PROTOCOL_TYPE)))
                .with_protocol_name(Some(text(&protocol)))
                .with_member_id(text(&member_id)),
        }
    }

    /// Handles SyncGroup for a consumer group.
    pub(in super::super) fn sync_consumer(
        &mut self,
        turn: &Turn,
        request: &SyncRequest,
        effects: &mut Effects<GroupResponse>,
    ) -> SyncGroupResponse {
        let id = request.group.as_str();
        let settings = self.consumer_settings(turn, id);
        let cx = Context {
            turn,
            settings: &settings,
        };
        let identity = Identity {
            member_id: &request.member_id,
            instance_id: request.instance_id.as_deref(),
        };
        let protocol = (
            request.protocol_type.as_deref(),
            request.protocol.as_deref(),
        );
        let result = match self.consumer(id) {
            Some(group) => group
                .classic_sync(cx, identity, request.generation, protocol)
                .map_err(|r| r.error),
            None => Err(ResponseError::UnknownMemberId),
        };
        // Reconciliation always ends with a SyncGroup.
        let is_stable = self
            .consumer(id)
            .is_some_and(|group| group.state() == GroupState::Stable);
        if result.is_ok() && is_stable {
            self.maybe_downgrade(cx, id, effects);
        }
        self.reschedule_member_timer(id);
        match result {
            Err(error) => classic::sync_error(error),
            Ok(assignment) => SyncGroupResponse::default()
                .with_protocol_type(protocol.0.map(text))
                .with_protocol_name(protocol.1.map(text))
                .with_assignment(assignment),
        }
    }

    /// Handles Heartbeat for a consumer group.
    pub(in super::super) fn heartbeat_consumer(
        &mut self,
        turn: &Turn,
        id: &str,
        identity: Identity<'_>,
        generation: i32,
    ) -> Result<(), ResponseError> {
        let settings = self.consumer_settings(turn, id);
        let cx = Context {
            turn,
            settings: &settings,
        };
        let group = self.consumer(id).ok_or(ResponseError::UnknownMemberId)?;
        let result = group.classic_heartbeat(cx, identity, generation);
        self.reschedule_member_timer(id);
        result.map_err(|r| r.error)
    }

    /// Handles LeaveGroup for a consumer group, and returns the result for each member in order.
    pub(in super::super) fn leave_consumer(
        &mut self,
        turn: &Turn,
        id: &str,
        leaving: &[LeavingMember],
        effects: &mut Effects<GroupResponse>,
    ) -> Vec<Result<(), ResponseError>> {
        let settings = self.consumer_settings(turn, id);
        let cx = Context {
            turn,
            settings: &settings,
        };
        let Some(group) = self.consumer(id) else {
            return vec![Err(ResponseError::UnknownMemberId); leaving.len()];
        };
        let mut ids: Vec<String> = Vec::new();
        let mut results = Vec::with_capacity(leaving.len());
        for member in leaving {
            let identity = Identity {
                member_id: &member.member_id,
                instance_id: member.instance_id.as_deref(),
            };
            let checked = group.check_classic_leave(identity).map_err(|r| r.error);
            results.push(checked.and_then(|member| {
                if ids.contains(&member) {
                    return Err(ResponseError::UnknownMemberId);
                }
                ids.push(member);
                Ok(())
            }));
        }
        let mut changes = Vec::new();
        group.classic_leave(cx, &ids, &mut changes);
        write(id, &changes, effects);
        if !ids.is_empty() {
            self.maybe_downgrade_early(turn, id, effects);
        }
        self.reschedule_member_timer(id);
        results
    }

    /// Removes the members whose deadlines have passed.
    pub(in super::super) fn expire_consumers(
        &mut self,
        turn: &Turn,
        id: &str,
        effects: &mut Effects<GroupResponse>,
    ) {
        let Some(group) = self.consumer(id) else {
            return;
        };
        let expired = group.timers.report_expired(id, turn.clock_ms);
        if !expired.is_empty() {
            let mut changes = Vec::new();
            group.fence(turn, &expired, &mut changes);
            write(id, &changes, effects);
            self.maybe_downgrade_early(turn, id, effects);
        }
        self.reschedule_member_timer(id);
    }

    /// Starts the timers after loading.
    pub(in super::super) fn start_consumer(&mut self, turn: &Turn, id: &str) {
        let settings = self.consumer_settings(turn, id);
        if let Some(group) = self.consumer(id) {
            group.start_timers(turn.clock_ms, &settings);
            self.reschedule_member_timer(id);
        }
    }

    /// Applies a record while loading, and returns whether it is a consumer group record.
    pub(in super::super) fn replay_consumer(
        &mut self,
        record: &Record<'_>,
    ) -> Result<bool, Malformed> {
        let Some(GroupRecord { group: id, change }) = decode(record.key, record.value)? else {
            return Ok(false);
        };
        if matches!(change, Change::Group(None)) {
            if self.is_consumer(&id) {
                self.groups.remove(&id);
            }
            return Ok(true);
        }
        if !self.is_consumer(&id) {
            // A tombstone of a group that was deleted or has since changed its protocol.
            if change.is_tombstone() {
                return Ok(true);
            }
            let group = Group::Consumer(ConsumerGroup::default());
            self.groups.insert(id.clone(), group);
        }
        self.expiry.replay(&id, record.timestamp_ms);
        if let Some(group) = self.consumer(&id) {
            group.apply(&change);
        }
        Ok(true)
    }

    /// Handles ConsumerGroupDescribe.
    pub(in super::super) fn describe_consumer(
        &self,
        turn: &Turn,
        ids: &[String],
    ) -> Vec<DescribedGroup> {
        let described = ids.iter().map(|id| match self.groups.get(id) {
            Some(Group::Consumer(group)) => {
                let settings = self.consumer_settings(turn, id);
                let cx = Context {
                    turn,
                    settings: &settings,
                };
                group.describe(id, cx)
            }
            other => DescribedGroup::default()
                .with_group_id(GroupId(text(id)))
                .with_error_code(ResponseError::GroupIdNotFound.code())
                .with_error_message(Some(text(&if other.is_some() {
                    format!("Group {id} is not a consumer group.")
                } else {
                    format!("Group {id} not found.")
                }))),
        });
        described.collect()
    }
}

fn not_found(id: &str) -> ApiError {
    ApiError::new(
        ResponseError::GroupIdNotFound,
        format!("Consumer group {id} not found."),
    )
}

//! JoinGroup.

use super::group::{ClassicGroup, Member, State};
use super::rebalance::{
    cancel_session, complete_if_all_joined, expect_heartbeat, expect_heartbeat_of,
    prepare_rebalance, rebalance_or_complete, store,
};
use crate::Token;
use crate::group::{Ctx, GroupResponse, JoinRequest};
use kafka_protocol::error::ResponseError;
use kafka_protocol::messages::JoinGroupResponse;
use kafka_protocol::messages::join_group_response::JoinGroupResponseMember;
use kafka_protocol::protocol::StrBytes;

/// From this version on, a new member first receives a member id and then joins again with it
/// (KIP-394).
const KNOWN_MEMBER_ID: i16 = 4;
/// From this version on, the coordinator can ask the leader to skip the assignment (KIP-814).
const SKIP_ASSIGNMENT: i16 = 9;
/// How long a member that has not received its id is kept.
const NEW_MEMBER_TIMEOUT_MS: i64 = 5 * 60 * 1000;

fn text(s: &str) -> StrBytes {
    StrBytes::from_string(s.to_owned())
}

/// An error response. `member_id` is the id that the member should use.
pub fn join_error(member_id: &str, error: ResponseError) -> JoinGroupResponse {
    JoinGroupResponse::default()
        .with_error_code(error.code())
        .with_generation_id(-1)
        .with_protocol_name(None)
        .with_member_id(text(member_id))
}

pub fn respond_to_join(ctx: &mut Ctx<'_>, token: Token, response: JoinGroupResponse) {
    ctx.effects.respond(token, GroupResponse::Join(response));
}

/// The JoinGroup response for the group's current generation.
pub fn join_response(
    group: &ClassicGroup,
    member_id: &str,
    with_members: bool,
) -> JoinGroupResponse {
    let protocol = group.protocol.as_deref().unwrap_or_default();
    let members = group.members.values().filter(|_| with_members).map(|m| {
        JoinGroupResponseMember::default()
            .with_member_id(text(&m.id))
            .with_group_instance_id(m.instance_id.as_deref().map(text))
            .with_metadata(m.metadata(protocol))
    });
    JoinGroupResponse::default()
        .with_generation_id(group.generation)
        .with_protocol_type(group.protocol_type.as_deref().map(text))
        .with_protocol_name(group.protocol.as_deref().map(text))
        .with_leader(text(group.leader.as_deref().unwrap_or_default()))
        .with_member_id(text(member_id))
        .with_members(members.collect())
}

/// Handles a JoinGroup for a group that exists or was just created for it.
pub fn join(ctx: &mut Ctx<'_>, group: &mut ClassicGroup, token: Token, request: JoinRequest) {
    if !has_capacity(group, &request.member_id, ctx.config.max_size) {
        remove_rejected(ctx, group, &request.member_id);
        respond_to_join(
            ctx,
            token,
            join_error("", ResponseError::GroupMaxSizeReached),
        );
        return;
    }
    if !group.supports(&request.protocol_type, &request.protocols) {
        let rejection = join_error(&request.member_id, ResponseError::InconsistentGroupProtocol);
        respond_to_join(ctx, token, rejection);
        return;
    }
    if request.member_id.is_empty() {
        join_new(ctx, group, token, request);
    } else {
        join_known(ctx, group, token, request);
    }
}

fn has_capacity(group: &ClassicGroup, member_id: &str, max: usize) -> bool {
    let known = group.members.get(member_id);
    match group.state {
        State::Empty => true,
        // Count only members that have rejoined, so that the last ones to rejoin are excluded if
        // the group is too large.
        State::PreparingRebalance => {
            known.is_some_and(|m| m.joining.is_some()) || group.joining_count() < max
        }
        State::CompletingRebalance | State::Stable => known.is_some() || group.members.len() < max,
    }
}

fn remove_rejected(ctx: &mut Ctx<'_>, group: &mut ClassicGroup, member_id: &str) {
    if group.members.contains_key(member_id) || group.pending_join.contains(member_id) {
        cancel_session(ctx, &group.id, member_id);
        group.remove(member_id);
        complete_if_all_joined(ctx, group);
    }
}

fn join_new(ctx: &mut Ctx<'_>, group: &mut ClassicGroup, token: Token, request: JoinRequest) {
    let id = request.new_member_id.clone();
    if let Some(instance) = request.instance_id.clone() {
        match group.static_members.get(&instance).cloned() {
            Some(old) => replace_static(ctx, group, token, request, &old, &instance),
            None => add(ctx, group, token, request, id),
        }
    } else if request.version >= KNOWN_MEMBER_ID {
        group.pending_join.insert(id.clone());
        let timeout = i64::from(request.session_timeout_ms);
        expect_heartbeat(ctx, &group.id, &id, timeout);
        respond_to_join(ctx, token, join_error(&id, ResponseError::MemberIdRequired));
    } else {
        add(ctx, group, token, request, id);
    }
}

fn join_known(ctx: &mut Ctx<'_>, group: &mut ClassicGroup, token: Token, request: JoinRequest) {
    let id = request.member_id.clone();
    if group.pending_join.contains(&id) {
        add(ctx, group, token, request, id);
        return;
    }
    if let Err(error) = group.check_member(&id, request.instance_id.as_deref()) {
        respond_to_join(ctx, token, join_error(&id, error));
        return;
    }
    let unchanged = group
        .members
        .get(&id)
        .is_some_and(|m| m.protocols == request.protocols);
    match group.state {
        State::PreparingRebalance => update(ctx, group, token, request),
        // The member may have missed the response to its first JoinGroup.
        State::CompletingRebalance if unchanged => {
            let response = join_response(group, &id, group.is_leader(&id));
            respond_to_join(ctx, token, response);
        }
        // A leader rejoins for a reason, such as a change in its topics' partitions, so only
        // followers skip the rebalance.
        State::Stable if unchanged && !group.is_leader(&id) => {
            let response = join_response(group, &id, false);
            respond_to_join(ctx, token, response);
        }
        State::CompletingRebalance | State::Stable => update(ctx, group, token, request),
        State::Empty => {
            respond_to_join(ctx, token, join_error(&id, ResponseError::UnknownMemberId))
        }
    }
}

fn add(
    ctx: &mut Ctx<'_>,
    group: &mut ClassicGroup,
    token: Token,
    request: JoinRequest,
    id: String,
) {
    if group.state == State::PreparingRebalance && group.from_empty {
        group.new_member_added = true;
    }
    let member = Member {
        id: id.clone(),
        instance_id: request.instance_id,
        client_id: request.client_id,
        client_host: request.client_host,
        rebalance_timeout_ms: request.rebalance_timeout_ms,
        session_timeout_ms: request.session_timeout_ms,
        protocols: request.protocols,
        assignment: bytes::Bytes::new(),
        joining: Some(token),
        syncing: None,
        is_new: true,
    };
    group.add(member, &request.protocol_type);
    // The member cannot send heartbeats while it waits, and its connection is not monitored.
    expect_heartbeat(ctx, &group.id, &id, NEW_MEMBER_TIMEOUT_MS);
    rebalance_or_complete(ctx, group);
}

/// Updates a member from its new JoinGroup. An earlier JoinGroup that is still parked gets an
/// error, because the client has abandoned it.
fn update_member(ctx: &mut Ctx<'_>, member: &mut Member, token: Token, request: JoinRequest) {
    if let Some(earlier) = member.joining.replace(token) {
        respond_to_join(
            ctx,
            earlier,
            join_error(&member.id, ResponseError::RebalanceInProgress),
        );
    }
    member.protocols = request.protocols;
    member.rebalance_timeout_ms = request.rebalance_timeout_ms;
    member.session_timeout_ms = request.session_timeout_ms;
}

fn update(ctx: &mut Ctx<'_>, group: &mut ClassicGroup, token: Token, request: JoinRequest) {
    let id = request.member_id.clone();
    if let Some(member) = group.members.get_mut(&id) {
        update_member(ctx, member, token, request);
    }
    rebalance_or_complete(ctx, group);
}

/// A static member rejoins with a new member id. Any client that still uses the old id is fenced.
/// If nothing relevant has changed, the group continues without a rebalance.
fn replace_static(
    ctx: &mut Ctx<'_>,
    group: &mut ClassicGroup,
    token: Token,
    request: JoinRequest,
    old: &str,
    instance: &str,
) {
    let id = request.new_member_id.clone();
    let version = request.version;
    let leader_before = group.leader.clone();
    let Some(mut member) = group.members.remove(old) else {
        // An instance id always maps to an existing member.
        respond_to_join(ctx, token, join_error("", ResponseError::UnknownMemberId));
        return;
    };
    cancel_session(ctx, &group.id, old);
    group.pending_sync.remove(old);
    if let Some(joining) = member.joining.take() {
        respond_to_join(
            ctx,
            joining,
            join_error(old, ResponseError::FencedInstanceId),
        );
    }
    if let Some(syncing) = member.syncing.take() {
        super::sync::reject_sync(ctx, syncing, ResponseError::FencedInstanceId);
    }
    member.id.clone_from(&id);
    member.is_new = false;
    update_member(ctx, &mut member, token, request);
    group.members.insert(id.clone(), member);
    group.static_members.insert(instance.to_owned(), id.clone());
    if group.is_leader(old) {
        group.leader = Some(id.clone());
    }
    expect_heartbeat_of(ctx, group, &id);
    match group.state {
        State::Stable if group.select_protocol() == group.protocol => {
            store(ctx, group);
            if let Some(member) = group.members.get_mut(&id) {
                member.joining = None;
            }
            let is_leader = group.is_leader(&id);
            let mut response = join_response(group, &id, is_leader && version >= SKIP_ASSIGNMENT);
            if version >= SKIP_ASSIGNMENT {
                response.skip_assignment = is_leader;
            } else {
                // An older client that sees itself as the leader would compute a new assignment.
                response.leader = text(&leader_before.unwrap_or_default());
            }
            respond_to_join(ctx, token, response);
        }
        // The leader may already have received the old id.
        State::Stable | State::CompletingRebalance => prepare_rebalance(ctx, group),
        State::PreparingRebalance | State::Empty => complete_if_all_joined(ctx, group),
    }
}

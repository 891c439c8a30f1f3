//! SyncGroup: the leader submits the assignment, and each member receives its part.

use super::group::{ClassicGroup, State};
use super::rebalance::{expect_heartbeat_of, store, synced};
use crate::Token;
use crate::group::{Ctx, GroupResponse, SyncRequest};
use kafka_protocol::error::ResponseError;
use kafka_protocol::messages::SyncGroupResponse;
use kafka_protocol::protocol::StrBytes;

pub fn sync_error(error: ResponseError) -> SyncGroupResponse {
    SyncGroupResponse::default().with_error_code(error.code())
}

pub fn reject_sync(ctx: &mut Ctx<'_>, token: Token, error: ResponseError) {
    ctx.effects
        .respond(token, GroupResponse::Sync(sync_error(error)));
}

fn sync_response(group: &ClassicGroup, member: &str) -> SyncGroupResponse {
    let text = |s: &String| StrBytes::from_string(s.clone());
    let assignment = group.members.get(member).map(|m| m.assignment.clone());
    SyncGroupResponse::default()
        .with_protocol_type(group.protocol_type.as_ref().map(text))
        .with_protocol_name(group.protocol.as_ref().map(text))
        .with_assignment(assignment.unwrap_or_default())
}

/// Responds to every parked SyncGroup.
pub fn respond_to_syncs(ctx: &mut Ctx<'_>, group: &mut ClassicGroup, error: Option<ResponseError>) {
    let parked: Vec<(String, Token)> = group
        .members
        .values_mut()
        .filter_map(|m| m.syncing.take().map(|token| (m.id.clone(), token)))
        .collect();
    for (id, token) in parked {
        match error {
            Some(error) => reject_sync(ctx, token, error),
            None => ctx
                .effects
                .respond(token, GroupResponse::Sync(sync_response(group, &id))),
        }
        expect_heartbeat_of(ctx, group, &id);
    }
}

fn check(group: &ClassicGroup, request: &SyncRequest) -> Result<(), ResponseError> {
    if group.state == State::Empty {
        return Err(ResponseError::UnknownMemberId);
    }
    group.check_member(&request.member_id, request.instance_id.as_deref())?;
    if request.generation != group.generation {
        return Err(ResponseError::IllegalGeneration);
    }
    let differs = |requested: &Option<String>, actual: &Option<String>| match (requested, actual) {
        (Some(requested), Some(actual)) => requested != actual,
        _ => false,
    };
    if differs(&request.protocol_type, &group.protocol_type)
        || differs(&request.protocol, &group.protocol)
    {
        return Err(ResponseError::InconsistentGroupProtocol);
    }
    Ok(())
}

pub fn sync(ctx: &mut Ctx<'_>, group: &mut ClassicGroup, token: Token, request: SyncRequest) {
    if let Err(error) = check(group, &request) {
        reject_sync(ctx, token, error);
        return;
    }
    let id = request.member_id;
    match group.state {
        State::Empty | State::PreparingRebalance => {
            reject_sync(ctx, token, ResponseError::RebalanceInProgress);
        }
        State::Stable => {
            synced(ctx, group, &id);
            let response = sync_response(group, &id);
            ctx.effects.respond(token, GroupResponse::Sync(response));
        }
        State::CompletingRebalance => {
            let earlier = group
                .members
                .get_mut(&id)
                .and_then(|m| m.syncing.replace(token));
            if let Some(earlier) = earlier {
                // The client has abandoned the earlier request and retried.
                reject_sync(ctx, earlier, ResponseError::RebalanceInProgress);
            }
            synced(ctx, group, &id);
            if group.is_leader(&id) {
                for (member, assignment) in request.assignments {
                    if let Some(member) = group.members.get_mut(&member) {
                        member.assignment = assignment;
                    }
                }
                group.enter(State::Stable, ctx.turn.now_ms);
                // The responses are sent once the record is committed.
                store(ctx, group);
                respond_to_syncs(ctx, group, None);
            }
        }
    }
}

//! The classic group protocol, in which a member assigns the partitions.

use super::state::{Outcome, Shared, State, code, millis, text};
use crate::ErrorCode;
use bytes::Bytes;
use kafka_protocol::messages::join_group_response::JoinGroupResponseMember;
use kafka_protocol::messages::{
    HeartbeatRequest, HeartbeatResponse, JoinGroupRequest, JoinGroupResponse, LeaveGroupRequest,
    LeaveGroupResponse, SyncGroupRequest, SyncGroupResponse,
};
use kafka_protocol::protocol::StrBytes;
use std::collections::{BTreeMap, BTreeSet};
use tokio::time::Instant;
use uuid::Uuid;

#[derive(Default)]
pub(super) struct ClassicGroup {
    phase: Phase,
    generation: i32,
    leader: String,
    protocol: StrBytes,
    members: BTreeMap<String, Member>,
    /// The IDs with which new members have yet to join (KIP-394).
    offered: BTreeSet<String>,
}

#[derive(Default, Clone, Copy, PartialEq)]
enum Phase {
    #[default]
    Stable,
    /// Since this time, the group waits for its members to join again.
    Joining(Instant),
    /// The group waits for its leader's assignment.
    Syncing,
}

struct Member {
    join: JoinGroupRequest,
    seen_at: Instant,
    /// Whether it has joined the pending rebalance.
    is_waiting: bool,
    response: Option<JoinGroupResponse>,
    assignment: Bytes,
}

impl Member {
    fn metadata(&self, protocol: &str) -> Option<&Bytes> {
        Some(
            &self
                .join
                .protocols
                .iter()
                .find(|it| it.name.as_str() == protocol)?
                .metadata,
        )
    }
}

impl ClassicGroup {
    pub(super) fn is_empty(&self) -> bool {
        self.members.is_empty()
    }

    fn rebalance(&mut self) {
        if !matches!(self.phase, Phase::Joining(_)) {
            self.phase = Phase::Joining(Instant::now());
        }
    }

    /// Removes the members that are overdue, and begins the next generation once all others have joined.
    pub(super) fn advance(&mut self) {
        let (count, phase) = (self.members.len(), self.phase);
        self.members.retain(|_, member| {
            let is_late = matches!(phase, Phase::Joining(since) if since.elapsed() > millis(member.join.rebalance_timeout_ms));
            let has_expired = member.seen_at.elapsed() > millis(member.join.session_timeout_ms);
            member.is_waiting || !(is_late || has_expired)
        });
        if self.members.len() < count {
            self.rebalance();
        }
        if matches!(self.phase, Phase::Joining(_)) && self.members.values().all(|it| it.is_waiting)
        {
            self.begin_generation();
        }
    }

    fn begin_generation(&mut self) {
        self.generation += 1;
        self.phase = Phase::Stable;
        let Some((leader, first)) = self
            .members
            .get_key_value(&self.leader)
            .or(self.members.first_key_value())
        else {
            return;
        };
        let mut protocols = first.join.protocols.iter().map(|it| it.name.clone());
        let shared =
            protocols.find(|name| self.members.values().all(|it| it.metadata(name).is_some()));
        (self.phase, self.leader, self.protocol) =
            (Phase::Syncing, leader.clone(), shared.unwrap_or_default());
        let all = Vec::from_iter(self.members.iter().map(|(id, member)| {
            JoinGroupResponseMember::default()
                .with_member_id(text(id))
                .with_group_instance_id(member.join.group_instance_id.clone())
                .with_metadata(member.metadata(&self.protocol).cloned().unwrap_or_default())
        }));
        let response = self.response();
        for (id, member) in &mut self.members {
            let listed = if *id == self.leader {
                all.clone()
            } else {
                Vec::new()
            };
            member.response = Some(
                response
                    .clone()
                    .with_member_id(text(id))
                    .with_members(listed),
            );
            (member.is_waiting, member.seen_at, member.assignment) =
                (false, Instant::now(), Bytes::new());
        }
    }

    fn response(&self) -> JoinGroupResponse {
        JoinGroupResponse::default()
            .with_generation_id(self.generation)
            .with_protocol_name(Some(self.protocol.clone()))
            .with_leader(text(&self.leader))
    }

    fn id_of_instance(&self, instance: Option<&str>) -> Option<&String> {
        let mut members = self.members.iter().filter(|_| instance.is_some());
        Some(
            members
                .find(|(_, member)| member.join.group_instance_id.as_deref() == instance)?
                .0,
        )
    }

    fn check_member(&self, id: &str, instance: Option<&str>) -> Outcome {
        if self
            .id_of_instance(instance)
            .is_some_and(|owner| owner != id)
        {
            return Err(ErrorCode::FENCED_INSTANCE_ID);
        }
        self.members
            .get(id)
            .map(drop)
            .ok_or(ErrorCode::UNKNOWN_MEMBER_ID)
    }

    fn check_generation(&self, id: &str, instance: Option<&str>, generation: i32) -> Outcome {
        self.check_member(id, instance)?;
        if generation == self.generation {
            Ok(())
        } else {
            Err(ErrorCode::ILLEGAL_GENERATION)
        }
    }

    pub(super) fn check_commit(
        &self,
        id: &str,
        instance: Option<&str>,
        generation: i32,
    ) -> Outcome {
        self.check_generation(id, instance, generation)?;
        if self.phase == Phase::Syncing {
            Err(ErrorCode::REBALANCE_IN_PROGRESS)
        } else {
            Ok(())
        }
    }

    /// Renews the session of a member of the current generation, unless the group rebalances.
    fn renew(&mut self, id: &str, instance: Option<&str>, generation: i32) -> Outcome {
        self.check_generation(id, instance, generation)?;
        self.members
            .entry(id.to_owned())
            .and_modify(|member| member.seen_at = Instant::now());
        match self.phase {
            Phase::Joining(_) => Err(ErrorCode::REBALANCE_IN_PROGRESS),
            Phase::Stable | Phase::Syncing => Ok(()),
        }
    }

    /// Returns the member's ID.
    fn add(&mut self, join: JoinGroupRequest) -> Outcome<String> {
        let (mut id, instance) = (
            join.member_id.to_string(),
            join.group_instance_id.as_deref(),
        );
        let mut replaced = None;
        if id.is_empty() {
            id = Uuid::new_v4().to_string();
            replaced = self.id_of_instance(instance).cloned();
        } else if !self.offered.remove(&id) {
            self.check_member(&id, instance)?;
        }
        let others = || {
            self.members
                .iter()
                .filter(|(other, _)| **other != id && replaced.as_ref() != Some(other))
        };
        if !join
            .protocols
            .iter()
            .any(|it| others().all(|(_, other)| other.metadata(&it.name).is_some()))
        {
            return Err(ErrorCode::INCONSISTENT_GROUP_PROTOCOL);
        }
        let mut member = Member {
            join,
            seen_at: Instant::now(),
            is_waiting: true,
            response: None,
            assignment: Bytes::new(),
        };
        match replaced.and_then(|earlier| self.members.remove(&earlier)) {
            // A static member returns without a rebalance (KIP-345).
            Some(earlier) if self.phase == Phase::Stable => {
                (member.is_waiting, member.assignment) = (false, earlier.assignment);
                member.response = Some(self.response().with_member_id(text(&id)));
            }
            _ => self.rebalance(),
        }
        self.members.insert(id.clone(), member);
        self.advance();
        Ok(id)
    }
}

pub(super) async fn join(
    shared: &Shared,
    request: JoinGroupRequest,
    injected: Outcome,
) -> JoinGroupResponse {
    let group_id = request.group_id.clone();
    let rejected = |code: ErrorCode| JoinGroupResponse::default().with_error_code(code.0);
    if injected.is_ok() && request.member_id.is_empty() && request.group_instance_id.is_none() {
        let id = Uuid::new_v4().to_string();
        shared
            .lock()
            .group(&group_id)
            .classic
            .offered
            .insert(id.clone());
        return rejected(ErrorCode::MEMBER_ID_REQUIRED).with_member_id(text(&id));
    }
    let added = shared.change(|state| {
        injected?;
        let group = state.group(&group_id);
        if !group.consumer.is_empty() {
            return Err(ErrorCode::INCONSISTENT_GROUP_PROTOCOL);
        }
        group.classic.add(request)
    });
    let respond = |state: &mut State, _| match &added {
        Err(code) => Some(rejected(*code)),
        Ok(id) => match state.group(&group_id).classic.members.get(id) {
            Some(member) => member.response.clone(),
            None => Some(rejected(ErrorCode::UNKNOWN_MEMBER_ID)),
        },
    };
    shared.until(0, respond).await
}

pub(super) async fn sync(shared: &Shared, request: SyncGroupRequest) -> SyncGroupResponse {
    let (id, instance) = (
        request.member_id.as_str(),
        request.group_instance_id.as_deref(),
    );
    shared.change(|state| {
        let group = &mut state.group(&request.group_id).classic;
        if group.renew(id, instance, request.generation_id).is_ok()
            && group.phase == Phase::Syncing
            && group.leader == id
        {
            for given in &request.assignments {
                let member = group.members.entry(given.member_id.to_string());
                member.and_modify(|member| member.assignment = given.assignment.clone());
            }
            group.phase = Phase::Stable;
        }
    });
    let respond = |state: &mut State, _| {
        let group = &mut state.group(&request.group_id).classic;
        match group.renew(id, instance, request.generation_id) {
            Err(code) => Some(SyncGroupResponse::default().with_error_code(code.0)),
            Ok(()) if group.phase == Phase::Syncing => None,
            Ok(()) => Some(
                SyncGroupResponse::default().with_assignment(group.members[id].assignment.clone()),
            ),
        }
    };
    shared.until(0, respond).await
}

impl State {
    pub(super) fn classic_heartbeat(
        &mut self,
        request: HeartbeatRequest,
        injected: Outcome,
    ) -> HeartbeatResponse {
        let (group, instance) = (
            &mut self.group(&request.group_id).classic,
            request.group_instance_id,
        );
        let renewed = injected.and_then(|()| {
            group.renew(
                &request.member_id,
                instance.as_deref(),
                request.generation_id,
            )
        });
        // The member believes the error, and would leave its old ID behind until that expires.
        if injected == Err(ErrorCode::UNKNOWN_MEMBER_ID)
            && group.members.remove(request.member_id.as_str()).is_some()
        {
            group.rebalance();
        }
        HeartbeatResponse::default().with_error_code(code(&renewed))
    }

    pub(super) fn leave_group(&mut self, request: LeaveGroupRequest) -> LeaveGroupResponse {
        let group = &mut self.group(&request.group_id).classic;
        for leaving in request.members {
            if group.members.remove(leaving.member_id.as_str()).is_some() {
                group.rebalance();
            }
        }
        LeaveGroupResponse::default()
    }
}

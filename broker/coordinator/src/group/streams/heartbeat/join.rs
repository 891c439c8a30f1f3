//! Admits members and validates their identity.

use super::{Heartbeat, fenced};
use crate::group::streams::group::StreamsGroup;
use crate::group::streams::member::{
    CurrentAssignment, JOINING, LEAVING_STATIC, Member, MemberState,
};
use crate::group::streams::records::Change;
use kafka_protocol::error::ResponseError;
use tidelog_broker_metadata::api_error::ApiError;

impl StreamsGroup {
    /// Validates the heartbeat's member. Returns the static member that the sender replaces, if
    /// any.
    pub(super) fn admit(
        &self,
        heartbeat: &Heartbeat,
        max_size: usize,
    ) -> Result<Option<&String>, ApiError> {
        let id = &heartbeat.member_id;
        let instance = heartbeat.instance_id.as_deref();
        let former = instance.and_then(|instance| self.static_members.get(instance));
        if !heartbeat.is_joining() {
            if let Some(instance) = instance {
                self.check_instance(instance, id)?;
            }
            check_epoch(self.member(id)?, heartbeat)?;
            return Ok(None);
        }
        if let (Some(former), Some(instance)) = (former, instance)
            && former != id
        {
            let released = self.members.get(former);
            if released.is_some_and(|member| member.current.epoch != LEAVING_STATIC) {
                return Err(ApiError::new(
                    ResponseError::UnreleasedInstanceId,
                    format!(
                        "Static member {id} with instance id {instance} cannot join the group because \
                         the instance id is owned by member {former}."
                    ),
                ));
            }
            return Ok(Some(former));
        }
        if self.members.len() >= max_size && !self.members.contains_key(id) {
            return Err(ApiError::new(
                ResponseError::GroupMaxSizeReached,
                format!(
                    "The streams group has reached its maximum capacity of {max_size} members."
                ),
            ));
        }
        Ok(None)
    }

    /// # Errors
    /// `UNKNOWN_MEMBER_ID`.
    pub(in super::super) fn member(&self, id: &str) -> Result<&Member, ApiError> {
        self.members.get(id).ok_or_else(|| {
            ApiError::new(
                ResponseError::UnknownMemberId,
                format!("Member {id} is not a member of the group."),
            )
        })
    }

    /// # Errors
    /// `UNKNOWN_MEMBER_ID` if the instance id is unknown, `FENCED_INSTANCE_ID` if another member
    /// owns it.
    pub(in super::super) fn check_instance(
        &self,
        instance: &str,
        id: &str,
    ) -> Result<(), ApiError> {
        match self.static_members.get(instance) {
            Some(owner) if owner == id => Ok(()),
            Some(owner) => Err(ApiError::new(
                ResponseError::FencedInstanceId,
                format!(
                    "Static member {id} with instance id {instance} was fenced by member {owner}."
                ),
            )),
            None => Err(ApiError::new(
                ResponseError::UnknownMemberId,
                format!("Instance id {instance} is unknown."),
            )),
        }
    }

    /// Replaces the static member `former` with `id`, which inherits its tasks.
    pub(super) fn replace_static(&mut self, former: &str, id: &str, changes: &mut Vec<Change>) {
        let Some(Member { metadata, current }) = self.members.get(former).cloned() else {
            return;
        };
        let target = self.target.get(former).cloned().unwrap_or_default();
        self.remove_member(former, changes);
        let id = id.to_owned();
        let current = CurrentAssignment {
            epoch: JOINING,
            previous_epoch: JOINING,
            ..current
        };
        self.change(changes, Change::Member(id.clone(), Some(metadata)));
        self.change(changes, Change::TargetMember(id.clone(), Some(target)));
        self.change(changes, Change::Current(id, Some(current)));
    }
}

/// Accepts the member's current epoch. Also accepts the previous epoch, since a response may have
/// been lost, if the member owns only tasks that are assigned to it.
fn check_epoch(member: &Member, heartbeat: &Heartbeat) -> Result<(), ApiError> {
    let (current, epoch) = (&member.current, heartbeat.epoch);
    let owned = heartbeat.owned.as_ref();
    if current.state == MemberState::Unknown && owned.is_none_or(|owned| !owned.is_empty()) {
        return Err(fenced(
            "The streams group member is in an unknown state. The member must abandon all its tasks \
             and rejoin.",
        ));
    }
    let is_previous = epoch == current.previous_epoch
        && owned.is_some_and(|owned| current.assigned.covers(owned));
    if epoch == current.epoch || (epoch < current.epoch && is_previous) {
        return Ok(());
    }
    let comparison = if epoch > current.epoch {
        "greater"
    } else {
        "smaller"
    };
    Err(fenced(format!(
        "The streams group member has a {comparison} member epoch ({epoch}) than the one known by the group \
         coordinator ({}). The member must abandon all its tasks and rejoin.",
        current.epoch
    )))
}

//! Admits members and validates their identity.

use super::{Context, Heartbeat};
use crate::group::consumer::group::ConsumerGroup;
use crate::group::consumer::member::Member;
use crate::group::consumer::partitions::Partitions;
use crate::group::consumer::records::Change;
use crate::group::modern::GroupType;
use crate::group::modern::epoch::{LEAVING_STATIC, check_member_epoch};
use crate::group::modern::membership::{check_capacity, check_instance, unreleased_instance};
use tidelog_broker_metadata::api_error::ApiError;

impl ConsumerGroup {
    /// Returns the id of the heartbeat's member. A static member that rejoins replaces its previous
    /// incarnation.
    pub(super) fn admit(
        &mut self,
        cx: Context<'_>,
        heartbeat: &Heartbeat,
        owned: Option<&Partitions>,
        changes: &mut Vec<Change>,
    ) -> Result<String, ApiError> {
        let request = &heartbeat.request;
        let id = request.member_id.as_str();
        check_capacity(GroupType::Consumer, &self.members, id, cx.settings.max_size)?;
        let id = if id.is_empty() {
            heartbeat.new_member_id.clone()
        } else {
            id.to_owned()
        };
        let instance = request.instance_id.as_deref();
        if !heartbeat.is_joining() {
            check_instance(&self.static_members, &id, instance)?;
            check_epoch(self.member(&id)?, request.member_epoch, owned)?;
        } else if let Some(instance) = instance
            && let Some(former) = self.static_member(instance).cloned()
            && former != id
        {
            // A member of the classic protocol cannot leave with epoch -2, so it need not have.
            let member = &self.members[&former];
            if member.current.epoch != LEAVING_STATIC && member.metadata.classic.is_none() {
                return Err(unreleased_instance(&former, &id, instance));
            }
            self.replace_static(&former, &id, changes);
        }
        Ok(id)
    }

    /// Replaces the static member `former` with `id`, which inherits its subscription and
    /// assignment.
    pub(in super::super) fn replace_static(
        &mut self,
        former: &str,
        id: &str,
        changes: &mut Vec<Change>,
    ) {
        let Some(Member { metadata, current }) = self.members.get(former).cloned() else {
            return;
        };
        let target = self.target.get(former).cloned().unwrap_or_default();
        self.remove_member(former, changes);
        let id = id.to_owned();
        self.change(changes, Change::Member(id.clone(), Some(metadata)));
        self.change(changes, Change::TargetMember(id.clone(), Some(target)));
        self.change(changes, Change::Current(id, Some(current.inherited())));
    }

    /// Removes all records of a member, in Kafka's order, so that a partial replay leaves no
    /// assignment without its member.
    pub(in super::super) fn remove_member(&mut self, id: &str, changes: &mut Vec<Change>) {
        self.change(changes, Change::Current(id.to_owned(), None));
        self.change(changes, Change::TargetMember(id.to_owned(), None));
        self.change(changes, Change::Member(id.to_owned(), None));
    }
}

/// Accepts the member's current epoch. Also accepts the previous epoch, since a response may have
/// been lost, if the member owns only partitions that are assigned to it.
fn check_epoch(member: &Member, epoch: i32, owned: Option<&Partitions>) -> Result<(), ApiError> {
    let current = &member.current;
    let is_previous = epoch == current.previous_epoch && owned.is_some_and(|o| current.covers(o));
    check_member_epoch(GroupType::Consumer, epoch, current.epoch, is_previous)
}

//! Removes members that leave or are fenced.

use super::group::StreamsGroup;
use super::heartbeat::{Heartbeat, Reply};
use super::member::CurrentAssignment;
use super::records::{Change, GroupMetadata, TargetEpoch};
use super::tasks::OwnedTasks;
use crate::group::modern::epoch::LEAVING_STATIC;
use crate::group::modern::membership::check_instance;
use crate::group::modern::state::MemberState;
use tidelog_broker_metadata::api_error::ApiError;

impl StreamsGroup {
    /// Handles a heartbeat with epoch -1 or -2.
    ///
    /// # Errors
    /// `UNKNOWN_MEMBER_ID`, `FENCED_INSTANCE_ID`.
    pub fn leave(
        &mut self,
        heartbeat: &Heartbeat,
        changes: &mut Vec<Change>,
    ) -> Result<Reply, ApiError> {
        let id = &heartbeat.member_id;
        check_instance(&self.static_members, id, heartbeat.instance_id.as_deref())?;
        let member = self.member(id)?;
        if heartbeat.epoch == LEAVING_STATIC {
            // The member keeps its tasks until its session expires.
            let current = CurrentAssignment {
                epoch: LEAVING_STATIC,
                state: MemberState::Stable,
                revoking: OwnedTasks::default(),
                ..member.current.clone()
            };
            self.change(changes, Change::Current(id.clone(), Some(current)));
            self.timers.requested(id).rebalance = None;
        } else {
            self.fence(std::slice::from_ref(id), changes);
        }
        if heartbeat.shutdown && !self.is_empty() {
            self.request_shutdown(id);
        }
        Ok(Reply {
            member_id: id.clone(),
            epoch: heartbeat.epoch,
            ..Reply::default()
        })
    }

    pub(super) fn request_shutdown(&mut self, id: &str) {
        self.shutdown_by.get_or_insert_with(|| id.to_owned());
    }

    /// Removes existing members. The next heartbeat computes a new target assignment.
    pub fn fence(&mut self, ids: &[String], changes: &mut Vec<Change>) {
        for id in ids {
            self.remove_member(id, changes);
        }
        let metadata = GroupMetadata {
            epoch: self.epoch + 1,
            ..self.metadata()
        };
        self.change(changes, Change::Group(Some(metadata)));
        self.endpoints_epoch = self.endpoints_epoch.wrapping_add(1);
        if self.is_empty() {
            // The group is empty, so the next member starts as in a new group.
            let target = TargetEpoch {
                epoch: self.epoch,
                assigned_ms: 0,
            };
            self.change(changes, Change::Target(Some(target)));
            self.assigned_ms = None;
            self.delayed_until_ms = None;
            self.shutdown_by = None;
        }
    }

    /// Removes all records of a member, in Kafka's order, so that a partial replay leaves no
    /// assignment without its member.
    pub(super) fn remove_member(&mut self, id: &str, changes: &mut Vec<Change>) {
        self.change(changes, Change::Current(id.to_owned(), None));
        self.change(changes, Change::TargetMember(id.to_owned(), None));
        self.change(changes, Change::Member(id.to_owned(), None));
    }
}

//! Removes members that leave or are fenced.

use super::group::ConsumerGroup;
use super::heartbeat::{Context, Heartbeat};
use super::member::CurrentAssignment;
use super::partitions::PartitionEpochs;
use super::records::Change;
use crate::Turn;
use crate::group::modern::epoch::LEAVING_STATIC;
use crate::group::modern::membership::check_instance;
use kafka_protocol::messages::consumer_group_heartbeat_response::ConsumerGroupHeartbeatResponse;
use tidelog_broker_metadata::api_error::ApiError;

impl ConsumerGroup {
    /// Handles a heartbeat with epoch -1 or -2.
    ///
    /// # Errors
    /// `UNKNOWN_MEMBER_ID`, `FENCED_INSTANCE_ID`.
    pub fn leave(
        &mut self,
        cx: Context<'_>,
        heartbeat: &Heartbeat,
        changes: &mut Vec<Change>,
    ) -> Result<ConsumerGroupHeartbeatResponse, ApiError> {
        let request = &heartbeat.request;
        let id = request.member_id.to_string();
        check_instance(&self.static_members, &id, request.instance_id.as_deref())?;
        let member = self.member(&id)?;
        if request.member_epoch == LEAVING_STATIC {
            // The member keeps its partitions until its session expires.
            let current = CurrentAssignment {
                epoch: LEAVING_STATIC,
                revoking: PartitionEpochs::new(),
                ..member.current.clone()
            };
            self.change(changes, Change::Current(id.clone(), Some(current)));
        } else {
            self.fence(cx.turn, std::slice::from_ref(&id), changes);
        }
        Ok(ConsumerGroupHeartbeatResponse::default()
            .with_member_id(Some(request.member_id.clone()))
            .with_member_epoch(request.member_epoch))
    }

    /// Removes existing members. The next heartbeat computes a new target assignment.
    pub fn fence(&mut self, turn: &Turn, ids: &[String], changes: &mut Vec<Change>) {
        for id in ids {
            self.remove_member(id, changes);
        }
        self.update_patterns(turn, changes);
        self.update_epoch(turn, true, changes);
    }
}

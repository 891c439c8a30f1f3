//! The shard's interface to a consumer group.

use super::classic::PROTOCOL_TYPE;
use super::group::ConsumerGroup;
use super::offsets::Committer;
use crate::group::CommitRequest;
use crate::group::offsets::Committed;
use crate::group::protocol::Protocol;
use crate::{NewRecord, Turn};
use kafka_protocol::error::ResponseError;

impl Protocol for ConsumerGroup {
    fn kind(&self) -> &'static str {
        "consumer"
    }

    fn protocol_type(&self) -> &str {
        PROTOCOL_TYPE
    }

    fn state_name(&self) -> &'static str {
        self.state().name()
    }

    fn is_empty(&self) -> bool {
        ConsumerGroup::is_empty(self)
    }

    fn is_subscribed(&self, topic: &str) -> bool {
        self.is_subscribed_to(topic)
    }

    fn check_commit(
        &self,
        turn: &Turn,
        request: &CommitRequest,
        transactional: bool,
    ) -> Result<(), ResponseError> {
        let has_no_member = request.generation == -1
            && request.member_id.is_empty()
            && request.instance_id.is_none();
        if transactional && has_no_member {
            // A producer need not identify the member that it commits for.
            return Ok(());
        }
        let committer = Committer {
            member_id: &request.member_id,
            epoch: request.generation,
            version: (!transactional).then_some(request.version),
        };
        let partitions: Vec<_> = request
            .topics
            .iter()
            .filter_map(|(name, offsets)| Some((turn.image.topic(name)?.id, offsets)))
            .flat_map(|(id, offsets)| offsets.iter().map(move |o| (id, o.partition)))
            .collect();
        let checked = ConsumerGroup::check_commit(self, committer, &partitions);
        checked.map_err(|rejection| rejection.error)
    }

    fn check_fetch(&self, member_id: &str, epoch: i32) -> Result<(), ResponseError> {
        let checked = ConsumerGroup::check_fetch(self, Some(member_id), epoch);
        checked.map_err(|rejection| rejection.error)
    }

    fn retention_start_ms(&self, offset: &Committed) -> Option<i64> {
        // Offsets of subscribed topics are kept regardless.
        Some(offset.commit_ms)
    }

    fn next_deadline(&self) -> Option<i64> {
        self.timers.next_deadline()
    }

    fn tombstones(&self, id: &str) -> Vec<NewRecord> {
        let all = ConsumerGroup::tombstones(self);
        all.iter().map(|tombstone| tombstone.encode(id)).collect()
    }
}

//! The shard's interface to a streams group.

use super::PROTOCOL_TYPE;
use super::group::StreamsGroup;
use crate::group::CommitRequest;
use crate::group::offsets::Committed;
use crate::group::protocol::Protocol;
use crate::{NewRecord, Turn};
use kafka_protocol::error::ResponseError;

impl Protocol for StreamsGroup {
    fn kind(&self) -> &'static str {
        "streams"
    }

    fn protocol_type(&self) -> &str {
        PROTOCOL_TYPE
    }

    fn state_name(&self) -> &'static str {
        self.state().name()
    }

    fn is_empty(&self) -> bool {
        StreamsGroup::is_empty(self)
    }

    fn is_subscribed(&self, topic: &str) -> bool {
        self.is_subscribed_to(topic)
    }

    fn check_commit(
        &self,
        _turn: &Turn,
        request: &CommitRequest,
        transactional: bool,
    ) -> Result<(), ResponseError> {
        let checked = StreamsGroup::check_commit(self, request, transactional);
        checked.map_err(|rejection| rejection.error)
    }

    fn check_fetch(&self, member_id: &str, epoch: i32) -> Result<(), ResponseError> {
        let checked = StreamsGroup::check_fetch(self, member_id, epoch);
        checked.map_err(|rejection| rejection.error)
    }

    fn retention_start_ms(&self, offset: &Committed) -> Option<i64> {
        // Offsets of topics that a member may read are kept regardless.
        Some(offset.commit_ms)
    }

    fn next_deadline(&self) -> Option<i64> {
        self.timers.next_deadline()
    }

    fn tombstones(&self, id: &str) -> Vec<NewRecord> {
        let all = StreamsGroup::tombstones(self);
        all.iter().map(|tombstone| tombstone.encode(id)).collect()
    }
}

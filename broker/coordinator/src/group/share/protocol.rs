//! The shard's interface to a share group.

use super::PROTOCOL_TYPE;
use super::group::ShareGroup;
use crate::group::CommitRequest;
use crate::group::offsets::Committed;
use crate::group::protocol::Protocol;
use crate::{NewRecord, Turn};
use kafka_protocol::error::ResponseError;

impl Protocol for ShareGroup {
    fn kind(&self) -> &'static str {
        "share"
    }

    fn protocol_type(&self) -> &str {
        PROTOCOL_TYPE
    }

    fn state_name(&self) -> &'static str {
        ShareGroup::state_name(self)
    }

    fn is_empty(&self) -> bool {
        ShareGroup::is_empty(self)
    }

    fn is_subscribed(&self, topic: &str) -> bool {
        self.is_subscribed_to(topic)
    }

    /// A share group's progress is stored in the partitions' logs.
    fn has_offsets(&self) -> bool {
        false
    }

    fn check_commit(
        &self,
        _turn: &Turn,
        _request: &CommitRequest,
        _transactional: bool,
    ) -> Result<(), ResponseError> {
        Err(ResponseError::GroupIdNotFound)
    }

    fn retention_start_ms(&self, _offset: &Committed) -> Option<i64> {
        None
    }

    fn next_deadline(&self) -> Option<i64> {
        self.timers.next_deadline()
    }

    fn tombstones(&self, id: &str) -> Vec<NewRecord> {
        let all = ShareGroup::tombstones(self);
        all.iter().map(|tombstone| tombstone.encode(id)).collect()
    }
}

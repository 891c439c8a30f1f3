//! The shard's interface to a classic group.

use super::group::{ClassicGroup, State};
use crate::group::offsets::Committed;
use crate::group::protocol::Protocol;
use crate::group::{CommitRequest, Timer, records};
use crate::{NewRecord, Turn};
use kafka_protocol::error::ResponseError;

impl Protocol for ClassicGroup {
    fn kind(&self) -> &'static str {
        "classic"
    }

    fn protocol_type(&self) -> &str {
        self.protocol_type.as_deref().unwrap_or_default()
    }

    fn state_name(&self) -> &'static str {
        self.state.name()
    }

    fn is_empty(&self) -> bool {
        self.state == State::Empty
    }

    fn is_subscribed(&self, topic: &str) -> bool {
        ClassicGroup::is_subscribed(self, topic)
    }

    fn check_commit(
        &self,
        _turn: &Turn,
        request: &CommitRequest,
        transactional: bool,
    ) -> Result<(), ResponseError> {
        let instance_id = request.instance_id.as_deref();
        let (member, generation) = (&request.member_id, request.generation);
        ClassicGroup::check_commit(self, member, instance_id, generation, transactional)
    }

    fn has_known_subscriptions(&self) -> bool {
        self.state == State::Empty || self.uses_consumer_protocol()
    }

    fn retention_start_ms(&self, offset: &Committed) -> Option<i64> {
        match (&self.protocol_type, self.state) {
            // In a simple group, each offset ages from its own commit time.
            (None, _) => Some(offset.commit_ms),
            (Some(_), State::Empty) => Some(self.state_ms.unwrap_or(offset.commit_ms)),
            // Offsets of topics that no member subscribes to any more.
            (Some(_), State::Stable)
                if self.uses_consumer_protocol() && self.subscribed.is_some() =>
            {
                Some(offset.commit_ms)
            }
            _ => None,
        }
    }

    fn timers(&self, id: &str) -> Vec<Timer> {
        let pending = self.pending_join.iter().map(|member| Timer::Session {
            group: id.to_owned(),
            member: member.clone(),
        });
        pending.collect()
    }

    fn tombstones(&self, id: &str) -> Vec<NewRecord> {
        let tombstone = self.stored.then(|| records::group_tombstone(id));
        tombstone.into_iter().collect()
    }
}

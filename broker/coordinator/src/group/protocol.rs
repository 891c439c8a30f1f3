//! The interface between the shard and a group of any protocol.
//!
//! To add a protocol, add a sibling module with an implementation of [`Protocol`], a variant of
//! [`Group`], and its requests.

use super::classic::ClassicGroup;
use super::consumer::group::ConsumerGroup;
use super::offsets::Committed;
use super::share::group::ShareGroup;
use super::streams::group::StreamsGroup;
use super::{CommitRequest, Timer};
use crate::{NewRecord, Turn};
use kafka_protocol::error::ResponseError;
use std::ops::Deref;

/// A group of any protocol.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Group {
    Classic(ClassicGroup),
    Consumer(ConsumerGroup),
    Streams(StreamsGroup),
    Share(ShareGroup),
}

impl Group {
    /// Whether a group of another protocol may replace this one.
    pub fn is_replaceable(&self) -> bool {
        self.is_empty() && self.has_offsets()
    }
}

impl Deref for Group {
    type Target = dyn Protocol;

    fn deref(&self) -> &Self::Target {
        match self {
            Group::Classic(group) => group,
            Group::Consumer(group) => group,
            Group::Streams(group) => group,
            Group::Share(group) => group,
        }
    }
}

/// The operations that all groups support.
pub trait Protocol {
    /// The group type in Kafka, in lower case.
    fn kind(&self) -> &'static str;

    /// The protocol type that ListGroups reports.
    fn protocol_type(&self) -> &str;

    /// The name of the group's state in Kafka.
    fn state_name(&self) -> &'static str;

    /// Whether the group has no members, so that it and its offsets may be deleted.
    fn is_empty(&self) -> bool;

    /// Whether offsets of the topic may be in use.
    fn is_subscribed(&self, topic: &str) -> bool;

    /// Whether the group uses committed offsets. A group that stores its progress elsewhere is not
    /// deleted when its last offset expires.
    fn has_offsets(&self) -> bool {
        true
    }

    /// Validates an offset commit. `transactional` is set for TxnOffsetCommit.
    ///
    /// # Errors
    /// Returns the error code for the response.
    fn check_commit(
        &self,
        turn: &Turn,
        request: &CommitRequest,
        transactional: bool,
    ) -> Result<(), ResponseError>;

    /// Validates an offset fetch by a member.
    ///
    /// # Errors
    /// Returns the error code for the response.
    fn check_fetch(&self, _member_id: &str, _epoch: i32) -> Result<(), ResponseError> {
        Ok(())
    }

    /// Whether the subscriptions are known, so that the offsets of other topics can be deleted.
    fn has_known_subscriptions(&self) -> bool {
        true
    }

    /// The time from which an offset's retention is measured (KIP-211), or `None` if it cannot
    /// expire now.
    fn retention_start_ms(&self, offset: &Committed) -> Option<i64>;

    /// The earliest member deadline, for groups that track their own deadlines.
    fn next_deadline(&self) -> Option<i64> {
        None
    }

    /// The timers to cancel when the group is removed.
    fn timers(&self, id: &str) -> Vec<Timer> {
        vec![Timer::Members {
            group: id.to_owned(),
        }]
    }

    /// The tombstones that remove the group's records from the log, if it has any.
    fn tombstones(&self, id: &str) -> Vec<NewRecord>;
}

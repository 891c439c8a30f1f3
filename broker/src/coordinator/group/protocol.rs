//! What the shard asks of a group, whatever its protocol.
//!
//! A further protocol is a folder beside the others with an implementation of [`Protocol`], a
//! variant of [`Group`], and requests of its own.

use super::classic::ClassicGroup;
use super::consumer::group::ConsumerGroup;
use super::offsets::Committed;
use super::share::group::ShareGroup;
use super::streams::group::StreamsGroup;
use super::{CommitRequest, Timer};
use crate::coordinator::{NewRecord, Turn};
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
    /// Whether a group of another protocol may take its name.
    pub fn gives_way(&self) -> bool {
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

/// What all groups have in common.
pub trait Protocol {
    /// Kafka's name of the protocol, in lower case.
    fn kind(&self) -> &'static str;

    /// What the group is used for, as ListGroups tells it.
    fn protocol_type(&self) -> &str;

    /// Kafka's name of the group's state.
    fn state_name(&self) -> &'static str;

    /// Whether it has no members: then it may be deleted, and its offsets too.
    fn is_empty(&self) -> bool;

    /// Whether offsets of the topic may be in use.
    fn is_subscribed(&self, topic: &str) -> bool;

    /// Whether offsets are committed to it. One that has its progress elsewhere does not end with
    /// the last of them.
    fn has_offsets(&self) -> bool {
        true
    }

    /// Whether offsets may be committed now; `transactional` for TxnOffsetCommit.
    ///
    /// # Errors
    /// What the member is to be told.
    fn check_commit(
        &self,
        turn: &Turn,
        request: &CommitRequest,
        transactional: bool,
    ) -> Result<(), ResponseError>;

    /// Whether a member may fetch offsets.
    ///
    /// # Errors
    /// What it is to be told.
    fn check_fetch(&self, _member_id: &str, _epoch: i32) -> Result<(), ResponseError> {
        Ok(())
    }

    /// Whether it is known which offsets are in use, so that the others can be deleted.
    fn tells_subscriptions(&self) -> bool {
        true
    }

    /// From when on the retention of an offset counts (KIP-211); `None`: it does not count now.
    fn ages_from(&self, offset: &Committed) -> Option<i64>;

    /// When some member has to have done something, where the group knows that by itself.
    fn next_deadline(&self) -> Option<i64> {
        None
    }

    /// Timers that are of no use without the group.
    fn timers(&self, id: &str) -> Vec<Timer> {
        vec![Timer::Members {
            group: id.to_owned(),
        }]
    }

    /// What makes a replay forget the group, if the log knows it.
    fn tombstones(&self, id: &str) -> Vec<NewRecord>;
}

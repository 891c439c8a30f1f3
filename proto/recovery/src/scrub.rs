//! Tidelog's extension that controls and describes the verification of the stored records.
//!
//! A [`ScrubRequest`] travels in the tagged field [`TAG`] of a request without resources: DescribeConfigs
//! for [`Action::Describe`], and otherwise IncrementalAlterConfigs. The response has a [`ScrubResponse`] in
//! the same field. Brokers pass the request on to each other.

use prost::{Enumeration, Message};

/// Far above the tags that Kafka assigns.
pub const TAG: i32 = 10_022;

#[derive(Debug, Clone, Copy, PartialEq, Eq, Enumeration)]
#[repr(i32)]
pub enum Action {
    Describe = 0,
    /// Begins a pass, unless one is running that an operator has requested.
    Start = 1,
    /// Lets a requested pass continue at the pace of a scheduled one.
    SlowDown = 2,
}

#[derive(Clone, Copy, PartialEq, Message)]
pub struct ScrubRequest {
    #[prost(enumeration = "Action", tag = "1")]
    pub action: i32,
}

#[derive(Clone, PartialEq, Message)]
pub struct ScrubResponse {
    /// One of Kafka's codes.
    #[prost(int32, tag = "1")]
    pub error_code: i32,
    #[prost(string, tag = "2")]
    pub error_message: String,
    #[prost(message, repeated, tag = "3")]
    pub brokers: Vec<ScrubReport>,
    /// The brokers that are down, have not responded, or run a build that does not scrub.
    #[prost(int32, repeated, tag = "4")]
    pub silent: Vec<i32>,
}

/// The state of one broker.
#[derive(Clone, PartialEq, Message)]
pub struct ScrubReport {
    #[prost(int32, tag = "1")]
    pub broker: i32,
    #[prost(message, optional, tag = "2")]
    pub running: Option<Pass>,
    /// The last pass that has ended.
    #[prost(message, optional, tag = "3")]
    pub ended: Option<Pass>,
    /// Whether some records have not been verified for `log.scrub.interval.ms`.
    #[prost(bool, tag = "4")]
    pub is_overdue: bool,
    /// The repairs in this data directory, whether a pass or a reader has found the damage.
    #[prost(uint64, tag = "5")]
    pub repaired: u64,
    /// The time since the last of them.
    #[prost(int64, optional, tag = "6")]
    pub since_repair_ms: Option<i64>,
    #[prost(message, repeated, tag = "7")]
    pub unrepaired: Vec<Unrepaired>,
}

#[derive(Clone, Copy, PartialEq, Message)]
pub struct Pass {
    #[prost(int64, tag = "1")]
    pub began_ms: i64,
    #[prost(int64, optional, tag = "2")]
    pub ended_ms: Option<i64>,
    #[prost(bool, tag = "3")]
    pub is_requested: bool,
    #[prost(uint64, tag = "4")]
    pub verified_bytes: u64,
    /// An estimate, because the logs change meanwhile.
    #[prost(uint64, tag = "5")]
    pub remaining_bytes: u64,
    /// The replicas that were not verified, because they are not open or their files cannot be read.
    #[prost(uint64, tag = "6")]
    pub skipped_replicas: u64,
}

/// Damage that remains.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Message)]
pub struct Unrepaired {
    /// Empty if the user may not describe the topic.
    #[prost(string, tag = "1")]
    pub topic: String,
    #[prost(int32, tag = "2")]
    pub partition: i32,
    #[prost(int64, tag = "3")]
    pub offset: i64,
}

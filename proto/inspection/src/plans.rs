//! Tidelog's extension that says what changes would bring about, and makes none of them.
//!
//! The tagged field [`TAG`] of a DescribeConfigs request has a [`PlanRequest`], and that of the response
//! has a [`PlanResponse`].

use crate::validation::Problem;
use prost::bytes::Bytes;

pub const TAG: i32 = 10_027;

/// The code of the effect of a new setting that discards messages which a queue has now. A time to
/// live that the user sets does not have it, because that is itself a request to discard.
pub const MESSAGES_DISCARDED: &str = "messages-discarded";
pub const TARGET_LOST: &str = "target-lost";
pub const QUEUE_DELETED: &str = "queue-deleted";

#[derive(Clone, PartialEq, prost::Message)]
pub struct PlanRequest {
    /// Length-delimited [`Step`](crate::validation::Step)s.
    #[prost(bytes = "bytes", tag = "1")]
    pub steps: Bytes,
    /// The very request that would change a queue. It follows the steps.
    #[prost(bytes = "bytes", optional, tag = "2")]
    pub queue_request: Option<Bytes>,
}

#[derive(Clone, PartialEq, prost::Message)]
pub struct PlannedEffect {
    #[prost(string, tag = "1")]
    pub code: String,
    /// Whether messages can be lost or repeated.
    #[prost(bool, tag = "2")]
    pub is_harm: bool,
    /// A clause for people.
    #[prost(string, tag = "3")]
    pub text: String,
    /// Kafka's name of the affected queue or topic, or nothing if there are several.
    #[prost(string, tag = "4")]
    pub resource: String,
    /// Tells the effect from others with its code. It does not change while messages arrive.
    #[prost(string, tag = "5")]
    pub scope: String,
}

#[derive(Clone, PartialEq, prost::Message)]
pub struct PlanResponse {
    #[prost(int32, tag = "1")]
    pub error_code: i32,
    #[prost(string, tag = "2")]
    pub error_message: String,
    /// The refused steps. The other fields are empty unless this one is.
    #[prost(message, repeated, tag = "3")]
    pub problems: Vec<Problem>,
    /// The effects on the resources that the user may describe.
    #[prost(message, repeated, tag = "4")]
    pub effects: Vec<PlannedEffect>,
    /// The topics that would be deleted, as far as the user may describe them.
    #[prost(string, repeated, tag = "5")]
    pub deleted_topics: Vec<String>,
    /// The present ID of the queue that `queue_request` names, or 0.
    #[prost(uint64, tag = "6")]
    pub queue_id: u64,
}

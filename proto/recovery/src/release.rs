//! The release of a cluster that was restored from copies, or has moved.
//!
//! A [`ReleaseRequest`] travels in the tagged field [`TAG`] of an IncrementalAlterConfigs request
//! without resources. The response has a [`ReleaseResponse`] in the same field.

use prost::Message;

/// Far above the tags that Kafka assigns.
pub const TAG: i32 = 10_011;

#[derive(Clone, PartialEq, Message)]
pub struct ReleaseRequest {
    #[prost(bool, tag = "1")]
    pub is_dry_run: bool,
    /// Takes the object store back from a copy, and ends no hold. `is_dry_run` must be set too, so that
    /// an older build, which ignores this field, releases nothing.
    #[prost(bool, tag = "2")]
    pub reclaims_store: bool,
    /// Releases the cluster even if its original responds through the object store.
    #[prost(bool, tag = "3")]
    pub is_forced: bool,
}

/// What the release starts. The lists are empty unless the cluster was held.
#[derive(Clone, PartialEq, Message)]
pub struct ReleaseResponse {
    /// One of Kafka's codes.
    #[prost(int32, tag = "1")]
    pub error_code: i32,
    #[prost(string, tag = "2")]
    pub error_message: String,
    #[prost(bool, tag = "3")]
    pub was_held: bool,
    /// Whether the cluster takes an object store over.
    #[prost(bool, tag = "4")]
    pub has_store: bool,
    /// The topics that upload and delete objects.
    #[prost(string, repeated, tag = "5")]
    pub tiered_topics: Vec<String>,
    /// The number of deleted topics whose objects are removed.
    #[prost(uint64, tag = "6")]
    pub purged_topics: u64,
    /// The links that are neither paused nor ended.
    #[prost(string, repeated, tag = "7")]
    pub links: Vec<String>,
    /// The webhooks and subscriptions that are not paused, each with its receiver.
    #[prost(string, repeated, tag = "8")]
    pub deliveries: Vec<String>,
    /// The response to `reclaims_store`: whether a copy had the store.
    #[prost(bool, optional, tag = "9")]
    pub was_reclaimed: Option<bool>,
}

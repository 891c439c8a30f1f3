//! Tidelog's extension that sets the progress of a queue before a restore declares it.
//!
//! Unlike AlterShareGroupOffsets it creates no share group, because a consumer group may have the
//! queue's name. [`RestoredProgress`] travels in the tagged field [`TAG`] of an
//! IncrementalAlterConfigs request without resources, and needs Alter on the cluster. A broker without
//! the extension responds without the field.

/// Far above the tags that Kafka assigns.
pub const TAG: i32 = 10_041;
/// The largest encoded request.
pub const REQUEST_BYTES_MAX: usize = 1 << 20;

#[derive(Clone, PartialEq, prost::Message)]
pub struct RestoredProgress {
    #[prost(string, tag = "1")]
    pub group: String,
    #[prost(string, tag = "2")]
    pub topic: String,
    #[prost(int32, tag = "3")]
    pub partition: i32,
    /// All records from this offset on are unfinished.
    #[prost(int64, tag = "4")]
    pub next: i64,
    /// The unfinished records before `next`.
    #[prost(int64, repeated, tag = "5")]
    pub unfinished: Vec<i64>,
}

#[derive(Clone, PartialEq, prost::Message)]
pub struct Response {
    /// One of Kafka's codes.
    #[prost(int32, tag = "1")]
    pub error_code: i32,
    #[prost(string, tag = "2")]
    pub error_message: String,
}

//! Tidelog's extension that reads and restores the entries that Redis's `XDEL` has removed.
//!
//! [`Partitions`] travels to the partitions' leader in the tagged field [`TAG`] of a request without
//! resources. DescribeConfigs reads the entries, and IncrementalAlterConfigs adds to them. Each needs
//! its usual permission on the topics. A broker without the extension responds without the field.

/// Far above the tags that Kafka assigns.
pub const TAG: i32 = 10_040;
/// The most partitions in one request.
pub const PARTITIONS_MAX: usize = 32;
/// The most ranges that a request may leave in one partition.
pub const RANGES_MAX: usize = 200_000;

/// A request, or its response.
#[derive(Clone, PartialEq, prost::Message)]
pub struct Partitions {
    /// One of Kafka's codes.
    #[prost(int32, tag = "1")]
    pub error_code: i32,
    #[prost(string, tag = "2")]
    pub error_message: String,
    /// A response omits the partitions without deleted entries.
    #[prost(message, repeated, tag = "3")]
    pub partitions: Vec<DeletedEntries>,
}

#[derive(Clone, PartialEq, prost::Message)]
pub struct DeletedEntries {
    #[prost(string, tag = "1")]
    pub topic: String,
    #[prost(int32, tag = "2")]
    pub partition: i32,
    /// The first offset and the end of each range, in ascending order.
    #[prost(int64, repeated, tag = "3")]
    pub bounds: Vec<i64>,
    /// The timestamp of the last deleted entry.
    #[prost(int64, tag = "4")]
    pub last_timestamp_ms: i64,
}

//! RPC messages for share groups.

use bytes::Bytes;

/// To the leader of all `partitions`: describes or changes a share group's state in them.
#[derive(Clone, PartialEq, prost::Message)]
pub struct SharePartitionsRequest {
    #[prost(string, tag = "1")]
    pub group: String,
    #[prost(message, repeated, tag = "2")]
    pub partitions: Vec<SharePartitionRequest>,
}

#[derive(Clone, PartialEq, prost::Message)]
pub struct SharePartitionRequest {
    #[prost(string, tag = "1")]
    pub topic: String,
    #[prost(int32, tag = "2")]
    pub partition: i32,
    #[prost(oneof = "QueueOperation", tags = "3, 4, 5, 6")]
    pub operation: Option<QueueOperation>,
}

#[derive(Clone, PartialEq, prost::Oneof)]
pub enum QueueOperation {
    /// Describes the share partition.
    #[prost(message, tag = "3")]
    Describe(()),
    /// Resets the start offset.
    #[prost(int64, tag = "4")]
    ResetTo(i64),
    /// Redelivers these offsets.
    #[prost(message, tag = "5")]
    Redeliver(Offsets),
    /// Deletes the share partition's state.
    #[prost(message, tag = "6")]
    Delete(()),
}

#[derive(Clone, PartialEq, prost::Message)]
pub struct Offsets {
    #[prost(int64, repeated, tag = "1")]
    pub offsets: Vec<i64>,
}

/// The result for one partition, in request order.
#[derive(Clone, PartialEq, prost::Message)]
pub struct SharePartitionResponse {
    /// Kafka's error code; 0 is success.
    #[prost(int32, tag = "1")]
    pub code: i32,
    #[prost(string, tag = "2")]
    pub reason: String,
    /// The offsets to redeliver that are no longer in the log.
    #[prost(int64, repeated, tag = "3")]
    pub missing_offsets: Vec<i64>,
    /// The state as clients see it: a DescribeShareGroupOffsets response of version 1 with this one
    /// partition.
    #[prost(bytes = "bytes", tag = "4")]
    pub description: Bytes,
}

/// From a partition leader to a group's coordinator: reports that a member of the group uses the
/// topic.
#[derive(Clone, PartialEq, prost::Message)]
pub struct UseTopic {
    #[prost(string, tag = "1")]
    pub group: String,
    /// The topic id.
    #[prost(bytes = "vec", tag = "2")]
    pub topic: Vec<u8>,
}

#[derive(Clone, PartialEq, prost::Message)]
pub struct UseTopicResponse {
    #[prost(int32, tag = "1")]
    pub code: i32,
    /// The topic's partition count when the group first used it.
    #[prost(int32, tag = "2")]
    pub first_partitions: i32,
}

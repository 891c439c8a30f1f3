//! Kafka messages that the `kafka-protocol` crate lacks, entirely or in their newest versions.
//! Also the few types that clients and brokers share: [`acl`] and [`TopicPartition`].
//!
//! Each API has a file with tables of its fields. The macros in `table` generate types that are
//! used like those of `kafka-protocol`, and a [`layout`] for code that inspects messages without
//! decoding them. [`codec`] reads and writes the fields. To add a message, write its table and add
//! its name to the lists below. A version that adds no fields needs no table: use the
//! `kafka-protocol` message of the previous version.
//!
//! `tests/interop/run messages` compares the tables with Kafka's own definitions.
//!
//! This crate may depend only on other crates in `proto`.

#[macro_use]
mod table;

pub mod acl;
pub mod codec;
pub mod layout;
mod topic_partition;

pub mod access_keys;
pub mod alter_share_group_offsets;
pub mod api_versions;
pub mod catalog_backup;
pub mod catalog_queues;
pub mod cluster_balance;
pub mod cluster_check;
pub mod dead_letters;
pub mod delete_groups;
pub mod describe_log_dirs;
pub mod describe_share_group_offsets;
pub mod offset_commit;
pub mod offset_fetch;
pub mod scram_keys;
pub mod share_acknowledge;
pub mod share_fetch;
pub mod streams_group_describe;
pub mod streams_group_heartbeat;
pub mod topic_recovery;
pub mod txn_offset_commit;
pub mod write_txn_markers;

#[cfg(test)]
mod tests;

pub use alter_share_group_offsets::{
    AlterShareGroupOffsetsRequest, AlterShareGroupOffsetsResponse,
};
pub use api_versions::ApiVersionsRequest;
pub use delete_groups::{DeleteGroupsRequest, DeleteGroupsResponse};
pub use describe_log_dirs::{DescribeLogDirsRequest, DescribeLogDirsResponse};
pub use describe_share_group_offsets::{
    DescribeShareGroupOffsetsRequest, DescribeShareGroupOffsetsResponse,
};
pub use offset_commit::OffsetCommitRequest;
pub use offset_fetch::OffsetFetchRequest;
pub use share_acknowledge::{ShareAcknowledgeRequest, ShareAcknowledgeResponse};
pub use share_fetch::{ShareFetchRequest, ShareFetchResponse};
pub use streams_group_describe::{StreamsGroupDescribeRequest, StreamsGroupDescribeResponse};
pub use streams_group_heartbeat::{StreamsGroupHeartbeatRequest, StreamsGroupHeartbeatResponse};
pub use topic_partition::TopicPartition;
pub use txn_offset_commit::{TxnOffsetCommitRequest, TxnOffsetCommitResponse};
pub use write_txn_markers::WriteTxnMarkersRequest;

macro_rules! list {
    ($($message:ident,)+) => {
        /// The tables of all messages.
        pub const TABLES: &[layout::Table] = &[$($message::TABLE),+];

        #[cfg(test)]
        const CHECKS: &[fn(&[u8]) -> tests::Checked] = &[$(tests::check::<$message>),+];
    };
}

list! {
    AlterShareGroupOffsetsRequest,
    AlterShareGroupOffsetsResponse,
    ApiVersionsRequest,
    DeleteGroupsRequest,
    DeleteGroupsResponse,
    DescribeLogDirsRequest,
    DescribeLogDirsResponse,
    DescribeShareGroupOffsetsRequest,
    DescribeShareGroupOffsetsResponse,
    OffsetCommitRequest,
    OffsetFetchRequest,
    ShareAcknowledgeRequest,
    ShareAcknowledgeResponse,
    ShareFetchRequest,
    ShareFetchResponse,
    StreamsGroupDescribeRequest,
    StreamsGroupDescribeResponse,
    StreamsGroupHeartbeatRequest,
    StreamsGroupHeartbeatResponse,
    TxnOffsetCommitRequest,
    TxnOffsetCommitResponse,
    WriteTxnMarkersRequest,
}

//! The requests with which the controller carries out a forced recovery.

use std::collections::BTreeMap;
use tidelog_proto_recovery::{OpenTransaction, SetAside, Stage, SurvivingRecords};
use tidelog_replication::forced::ReplicaReport;

/// What a broker is to do for the replicas and shards that it has. Every step can be repeated.
#[derive(Debug, Clone, Copy, PartialEq, Eq, prost::Enumeration)]
#[repr(i32)]
pub enum RecoveryStep {
    /// Describes the replicas of `groups` while they keep running. Needs no recovery.
    Preview = 0,
    /// Reports the frozen replicas, once they are closed for good.
    Report = 1,
    /// Finds the highest committed offsets. Needs no recovery.
    Commits = 2,
    /// Completes the logs of the recovered partitions, and describes them and the open transactions.
    Inspect = 3,
    /// Aborts the ongoing transactions that have lost records, and describes the coordinators' state.
    Transactions = 4,
    /// Fences the producers whose state is in doubt.
    RetireProducers = 5,
    WriteMarkers = 6,
    /// Moves the committed offsets into the recovered logs.
    ClampOffsets = 7,
}

#[derive(Clone, PartialEq, prost::Message)]
pub struct RecoveryCall {
    #[prost(enumeration = "RecoveryStep", tag = "1")]
    pub step: i32,
    /// The recovery, and the stage that the receiver's metadata must be at.
    #[prost(uint64, tag = "2")]
    pub number: u64,
    #[prost(enumeration = "Stage", tag = "3")]
    pub stage: i32,
    #[prost(uint64, repeated, tag = "4")]
    pub groups: Vec<u64>,
    /// The highest committed offsets, by Raft group.
    #[prost(btree_map = "uint64, int64", tag = "5")]
    pub commits: BTreeMap<u64, i64>,
    /// The producers with open transactions.
    #[prost(int64, repeated, tag = "6")]
    pub producer_ids: Vec<i64>,
}

#[derive(Clone, PartialEq, prost::Message)]
pub struct RecoveryReply {
    /// Why the step is not done. Empty if it is.
    #[prost(string, tag = "1")]
    pub error: String,
    /// The Raft groups for which the broker has done the step as their leader.
    #[prost(uint64, repeated, tag = "2")]
    pub led: Vec<u64>,
    /// This and the next two fields are by Raft group.
    #[prost(btree_map = "uint64, message", tag = "3")]
    pub reports: BTreeMap<u64, ReplicaReport>,
    #[prost(btree_map = "uint64, message", tag = "4")]
    pub records: BTreeMap<u64, SurvivingRecords>,
    #[prost(btree_map = "uint64, int64", tag = "5")]
    pub commits: BTreeMap<u64, i64>,
    #[prost(message, repeated, tag = "6")]
    pub open: Vec<OpenTransaction>,
    #[prost(message, repeated, tag = "7")]
    pub coordinated: Vec<CoordinatedTransaction>,
    /// By Raft group.
    #[prost(btree_map = "uint64, message", tag = "8")]
    pub set_aside: BTreeMap<u64, SetAside>,
}

/// A coordinator's state of one transactional id.
#[derive(Clone, PartialEq, prost::Message)]
pub struct CoordinatedTransaction {
    #[prost(string, tag = "1")]
    pub transactional_id: String,
    #[prost(int64, tag = "2")]
    pub producer_id: i64,
    #[prost(int32, tag = "3")]
    pub epoch: i32,
    /// The outcome of the latest transaction, if it is decided: true for a commit.
    #[prost(bool, optional, tag = "4")]
    pub decision: Option<bool>,
    /// The decision has raised the epoch, so the epoch before identifies the transaction.
    #[prost(bool, tag = "5")]
    pub is_bumped: bool,
    /// The partitions of a transaction that is ongoing, or still lacks markers.
    #[prost(message, repeated, tag = "6")]
    pub partitions: Vec<super::TopicIndex>,
    /// The coordinator's own partition may have lost its tail.
    #[prost(bool, tag = "7")]
    pub is_set_back: bool,
}

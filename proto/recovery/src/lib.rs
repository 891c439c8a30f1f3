//! The plain data of a forced recovery, which brokers and commands share. A [`Recovery`] is stored in
//! the metadata, and is also the report.
//!
//! A [`RecoveryRequest`] travels in the tagged field [`TAG`] of an IncrementalAlterConfigs request
//! without resources. The response has a [`RecoveryResponse`] in the same field.

pub mod release;
pub mod scrub;

use prost::{Enumeration, Message};

/// Far above the tags that Kafka assigns.
pub const TAG: i32 = 10_005;
/// The most brokers that a request may list.
pub const LOST_MAX: usize = 1_000;

/// Begins a recovery. If the latest one has the same list, the response only describes that.
#[derive(Clone, PartialEq, Message)]
pub struct RecoveryRequest {
    /// Broker ids.
    #[prost(int32, repeated, tag = "1")]
    pub lost: Vec<i32>,
    #[prost(bool, tag = "2")]
    pub is_dry_run: bool,
}

#[derive(Clone, PartialEq, Message)]
pub struct RecoveryResponse {
    /// One of Kafka's codes.
    #[prost(int32, tag = "1")]
    pub error_code: i32,
    #[prost(string, tag = "2")]
    pub error_message: String,
    #[prost(message, required, tag = "3")]
    pub recovery: Recovery,
    /// The recovery has not begun.
    #[prost(bool, tag = "4")]
    pub is_plan: bool,
    /// What keeps the recovery from finishing. Empty if nothing is known.
    #[prost(string, tag = "5")]
    pub waiting_for: String,
    /// In a plan without a controller, the brokers that must all get the order.
    #[prost(int32, repeated, tag = "6")]
    pub survivors: Vec<i32>,
}

/// How far a recovery has come.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Enumeration)]
#[repr(i32)]
pub enum Stage {
    /// The surviving replicas are closed, and report their state.
    Choosing = 0,
    /// The chosen replicas lead. A partition that may have lost records serves no client yet.
    Inspecting = 1,
    /// Transactions are ended, and committed offsets are lowered.
    Repairing = 2,
    Finished = 3,
}

/// What a recovery has done to the metadata group.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Enumeration)]
#[repr(i32)]
pub enum MetadataOutcome {
    /// It had a majority.
    Intact = 0,
    /// It was forced, and has every committed change.
    Complete = 1,
    /// It was forced, and its latest changes may be lost.
    SetBack = 2,
}

#[derive(Clone, PartialEq, Message)]
pub struct Recovery {
    /// Counts the recoveries of a cluster from 1.
    #[prost(uint64, tag = "1")]
    pub number: u64,
    /// The listed brokers, sorted.
    #[prost(int32, repeated, tag = "2")]
    pub lost: Vec<i32>,
    #[prost(enumeration = "Stage", tag = "3")]
    pub stage: i32,
    #[prost(enumeration = "MetadataOutcome", tag = "4")]
    pub metadata: i32,
    /// Sorted by Raft group.
    #[prost(message, repeated, tag = "5")]
    pub partitions: Vec<PartitionRecovery>,
    /// The transactions that may be partial.
    #[prost(message, repeated, tag = "6")]
    pub transactions: Vec<TransactionRecovery>,
    #[prost(string, repeated, tag = "7")]
    pub paused_links: Vec<String>,
    /// The data directories were restored from copies, so no replica counts as intact.
    #[prost(bool, tag = "8")]
    pub is_restored: bool,
}

/// What a recovery does to a partition.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Enumeration)]
#[repr(i32)]
pub enum PartitionOutcome {
    /// It is not decided yet.
    Pending = 0,
    /// The partition has a majority after all, and leaves the recovery.
    Intact = 1,
    /// It continues with the log of one survivor.
    Forced = 2,
    /// No replica has survived, and it begins again in a new Raft group.
    Restarted = 3,
}

#[derive(Clone, PartialEq, Message)]
pub struct PartitionRecovery {
    #[prost(string, tag = "1")]
    pub topic: String,
    #[prost(int32, tag = "2")]
    pub partition: i32,
    #[prost(uint64, tag = "3")]
    pub group: u64,
    /// The replicas before the recovery.
    #[prost(int32, repeated, tag = "4")]
    pub replicas: Vec<i32>,
    /// An unfinished earlier recovery may have set it already.
    #[prost(enumeration = "PartitionOutcome", tag = "5")]
    pub outcome: i32,
    /// Whether acknowledged records may be missing. There is no bound on how many.
    #[prost(bool, tag = "6")]
    pub may_have_lost: bool,
    /// The broker whose log continues.
    #[prost(int32, optional, tag = "7")]
    pub chosen: Option<i32>,
    /// The term of the first entry of the new history.
    #[prost(uint64, tag = "8")]
    pub term: u64,
    /// The index of that entry.
    #[prost(uint64, tag = "9")]
    pub index: u64,
    #[prost(message, optional, tag = "10")]
    pub records: Option<SurvivingRecords>,
    /// The highest offset that a consumer group had committed.
    #[prost(int64, optional, tag = "11")]
    pub highest_commit: Option<i64>,
    /// The brokers that have a replica although the metadata lists none, because their copies are
    /// from before a reassignment. Only the command that records the choices has them.
    #[prost(int32, repeated, tag = "12")]
    pub former_replicas: Vec<i32>,
    /// Recorded from `metadata.version` 11 on.
    #[prost(message, repeated, tag = "13")]
    pub set_aside: Vec<SetAside>,
}

/// Committed records that a survivor has, but with which its log cannot continue.
#[derive(Clone, Copy, PartialEq, Message)]
pub struct SetAside {
    #[prost(int32, tag = "1")]
    pub broker: i32,
    #[prost(int64, tag = "2")]
    pub start_offset: i64,
    #[prost(int64, tag = "3")]
    pub end_offset: i64,
}

/// The directory in `data.dir` to which the recovery with this number moves such records.
pub fn set_aside_dir(number: u64) -> String {
    format!("lost/recovery-{number}")
}

/// A partition's log, before any transaction is ended.
#[derive(Clone, Copy, PartialEq, Message)]
pub struct SurvivingRecords {
    #[prost(int64, tag = "1")]
    pub start_offset: i64,
    #[prost(int64, tag = "2")]
    pub end_offset: i64,
    #[prost(int64, optional, tag = "3")]
    pub last_timestamp_ms: Option<i64>,
    #[prost(uint32, tag = "4")]
    pub open_transactions: u32,
}

/// A transaction of which some records, or the outcome in some partitions, may be lost.
#[derive(Clone, PartialEq, Message)]
pub struct TransactionRecovery {
    /// Empty if no coordinator knows the producer.
    #[prost(string, tag = "1")]
    pub transactional_id: String,
    #[prost(int64, tag = "2")]
    pub producer_id: i64,
    #[prost(bool, tag = "3")]
    pub is_committed: bool,
    /// The coordinator does not know this transaction's outcome, so the producer is fenced.
    #[prost(bool, tag = "4")]
    pub fences_producer: bool,
    /// Where the recovery ends it.
    #[prost(message, repeated, tag = "5")]
    pub open: Vec<OpenTransaction>,
}

/// A transaction without a marker in one partition.
#[derive(Clone, PartialEq, Message)]
pub struct OpenTransaction {
    #[prost(string, tag = "1")]
    pub topic: String,
    #[prost(int32, tag = "2")]
    pub partition: i32,
    #[prost(int64, tag = "3")]
    pub producer_id: i64,
    #[prost(int32, tag = "4")]
    pub producer_epoch: i32,
    #[prost(int64, tag = "5")]
    pub first_offset: i64,
}

impl Recovery {
    pub fn partition(&self, group: u64) -> Option<&PartitionRecovery> {
        let found = self.partitions.binary_search_by_key(&group, |p| p.group);
        found.ok().map(|at| &self.partitions[at])
    }
}

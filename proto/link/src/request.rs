//! Tidelog's extension of the Kafka protocol that manages links.
//!
//! A [`LinkRequest`] travels in the tagged field [`TAG`] of a request without resources:
//! DescribeConfigs if it [only reads](Action::is_read), and otherwise IncrementalAlterConfigs. They
//! need Describe and Alter on the cluster. The response has a [`LinkResponse`] in the same field. A
//! broker without the extension does nothing, and responds without the field.

use crate::check::{CheckResult, Difference};
use crate::coverage::Missing;
use crate::standby::{
    DefinitionsPage, DefinitionsRequest, KeyedPage, KeyedPosition, QueueProgress,
};
use crate::state::{Link, Mirror, Seal};

/// Far above the tags that Kafka assigns.
pub const TAG: i32 = 10_003;
/// The largest encoded request.
pub const REQUEST_BYTES_MAX: usize = 4 << 20;

#[derive(Debug, Clone, Copy, PartialEq, Eq, prost::Enumeration)]
#[repr(i32)]
pub enum Action {
    /// Links, topics and the partitions of all brokers.
    Describe = 0,
    /// The same, with only the partitions that the receiving broker leads.
    DescribeLocal = 1,
    Create = 2,
    Alter = 3,
    Pause = 4,
    /// Also checks diverged and stale topics again.
    Resume = 5,
    Promote = 6,
    Failover = 7,
    /// Sent to the former source.
    Reverse = 8,
    /// Copies the diverged partitions of stopped topics again.
    Resync = 9,
    Delete = 10,
    /// From a link to its source: sets or lifts a seal.
    Seal = 11,
    /// Like Describe, with the ends of the source and all that is missing at this moment.
    Check = 12,
    /// Compares a part of one partition with its source.
    Compare = 13,
    /// This action and the next two read the state of a whole cluster. It includes credentials, so
    /// they need the permission of a change.
    ExportDefinitions = 14,
    /// Without `progress` it lists the digests of all queues, and otherwise returns the states of the
    /// first named ones.
    ExportProgress = 15,
    ExportKeyed = 16,
    /// From the controller of a standby to the leader of the queues' partitions.
    ImportProgress = 17,
    /// Lists what the two clusters report differently at this moment.
    ListDifferences = 18,
    /// Stores the result of a check in the link.
    RecordCheck = 19,
}

impl Action {
    pub fn is_read(self) -> bool {
        matches!(self, Action::Describe | Action::DescribeLocal)
    }

    /// Whether the action changes a link or a seal.
    pub fn is_change(self) -> bool {
        (Action::Create as i32..=Action::Seal as i32).contains(&(self as i32))
    }
}

#[derive(Clone, PartialEq, prost::Message)]
pub struct LinkRequest {
    #[prost(enumeration = "Action", tag = "1")]
    pub action: i32,
    /// Empty describes all links, and the topics that other clusters have sealed.
    #[prost(string, tag = "2")]
    pub link: String,
    /// Checks the request and reports the topics that it would change.
    #[prost(bool, tag = "3")]
    pub is_dry_run: bool,
    /// Limits the action to these topics. Empty means all of the link.
    #[prost(string, repeated, tag = "4")]
    pub topics: Vec<String>,
    /// This and the next five fields set those of [`Link`], for Create, Alter and Reverse.
    #[prost(string, optional, tag = "5")]
    pub source: Option<String>,
    #[prost(string, optional, tag = "6")]
    pub topic_pattern: Option<String>,
    #[prost(string, optional, tag = "7")]
    pub group_pattern: Option<String>,
    #[prost(bool, optional, tag = "8")]
    pub copies_acls: Option<bool>,
    #[prost(uint64, optional, tag = "9")]
    pub throttle_bytes_per_second: Option<u64>,
    #[prost(uint32, optional, tag = "10")]
    pub replication_factor: Option<u32>,
    /// A promotion is cancelled after this time.
    #[prost(uint32, tag = "11")]
    pub timeout_ms: u32,
    /// A promotion denies writes to a Kafka source with an ACL.
    #[prost(bool, tag = "12")]
    pub fences_with_acl: bool,
    #[prost(message, optional, tag = "13")]
    pub seal: Option<Seal>,
    /// The ids that `topics` must have, for Seal and optionally for Resync.
    #[prost(bytes = "vec", repeated, tag = "14")]
    pub topic_ids: Vec<Vec<u8>>,
    /// A failover lifts the seal of `topics`, or that of the whole cluster, in the former source.
    #[prost(bool, tag = "15")]
    pub lifts_seal: bool,
    /// For Create.
    #[prost(bool, tag = "16")]
    pub copies_everything: bool,
    /// A promotion leaves behind what is missing. A failover proceeds although the source responds.
    #[prost(bool, tag = "17")]
    pub is_forced: bool,
    /// For Resync. A stopped topic that is not listed is recreated.
    #[prost(message, repeated, tag = "18")]
    pub resyncs: Vec<Resync>,
    /// For Compare, with the only one of `topics`.
    #[prost(message, optional, tag = "19")]
    pub range: Option<OffsetRange>,
    #[prost(message, optional, tag = "20")]
    pub definitions: Option<DefinitionsRequest>,
    #[prost(message, repeated, tag = "21")]
    pub progress: Vec<QueueProgress>,
    #[prost(message, optional, tag = "22")]
    pub keyed: Option<KeyedPosition>,
    /// For RecordCheck.
    #[prost(message, optional, tag = "23")]
    pub check: Option<CheckResult>,
    /// The operator accepts that this cluster does not enforce the ACLs which the link copies.
    #[prost(bool, tag = "24")]
    pub skips_acls: bool,
}

/// The partitions of a topic whose records the caller has saved.
#[derive(Clone, PartialEq, prost::Message)]
pub struct Resync {
    #[prost(string, tag = "1")]
    pub topic: String,
    /// The [`Mirror::version`] of the dry run.
    #[prost(uint64, tag = "2")]
    pub version: u64,
    #[prost(uint32, repeated, tag = "3")]
    pub partitions: Vec<u32>,
}

#[derive(Clone, Copy, PartialEq, prost::Message)]
pub struct OffsetRange {
    #[prost(int32, tag = "1")]
    pub partition: i32,
    #[prost(int64, tag = "2")]
    pub from: i64,
    #[prost(int64, tag = "3")]
    pub until: i64,
}

/// The result of comparing the batches of a mirror and its source by their checksums.
#[derive(Clone, Copy, PartialEq, prost::Message)]
pub struct Comparison {
    /// The offset at which the comparison has stopped.
    #[prost(int64, tag = "1")]
    pub next: i64,
    /// The offsets that are equal. Either side has deleted or compacted the others.
    #[prost(int64, tag = "2")]
    pub equal_offsets: i64,
    /// The first offset of a batch that differs.
    #[prost(int64, optional, tag = "3")]
    pub difference: Option<i64>,
}

#[derive(Clone, PartialEq, prost::Message)]
pub struct LinkResponse {
    /// One of Kafka's codes.
    #[prost(int32, tag = "1")]
    pub error_code: i32,
    #[prost(string, tag = "2")]
    pub error_message: String,
    #[prost(string, tag = "3")]
    pub cluster_id: String,
    #[prost(message, repeated, tag = "4")]
    pub links: Vec<Link>,
    /// After a change, the topics that it affects, in their new state. Sorted by name.
    #[prost(message, repeated, tag = "5")]
    pub topics: Vec<TopicStatus>,
    #[prost(message, repeated, tag = "6")]
    pub warnings: Vec<Warning>,
    /// For Check and for a change. A description has it in [`Link::coverage`].
    #[prost(message, repeated, tag = "7")]
    pub missing: Vec<Missing>,
    #[prost(message, optional, tag = "8")]
    pub comparison: Option<Comparison>,
    #[prost(message, optional, tag = "9")]
    pub definitions: Option<DefinitionsPage>,
    #[prost(message, repeated, tag = "10")]
    pub progress: Vec<QueueProgress>,
    #[prost(message, optional, tag = "11")]
    pub keyed: Option<KeyedPage>,
    /// The cluster was restored from copies, and its links wait for its release.
    #[prost(bool, tag = "12")]
    pub is_held: bool,
    #[prost(message, repeated, tag = "13")]
    pub differences: Vec<Difference>,
}

/// A condition that the operator should know of, such as an unreachable source or a setting that is
/// not copied.
#[derive(Clone, PartialEq, prost::Message)]
pub struct Warning {
    #[prost(string, tag = "1")]
    pub link: String,
    #[prost(string, tag = "2")]
    pub text: String,
}

#[derive(Clone, PartialEq, prost::Message)]
pub struct TopicStatus {
    #[prost(message, required, tag = "1")]
    pub mirror: Mirror,
    #[prost(uint32, tag = "2")]
    pub partition_count: u32,
    /// Sorted by index, without those whose leader did not respond.
    #[prost(message, repeated, tag = "3")]
    pub partitions: Vec<PartitionStatus>,
    /// The offsets in the source's partitions that the mirror lacks.
    #[prost(int64, tag = "4")]
    pub missing_offsets: i64,
}

#[derive(Clone, PartialEq, prost::Message)]
pub struct PartitionStatus {
    #[prost(int32, tag = "1")]
    pub index: i32,
    #[prost(int32, tag = "2")]
    pub leader_epoch: i32,
    #[prost(int64, tag = "3")]
    pub start_offset: i64,
    #[prost(int64, tag = "4")]
    pub end_offset: i64,
    /// One past the last offset that came from the source.
    #[prost(int64, tag = "5")]
    pub copied_end: i64,
    /// The leader epoch of the last record.
    #[prost(int32, optional, tag = "6")]
    pub last_epoch: Option<i32>,
    /// The [`Mirror::mode_version`] that the log has applied.
    #[prost(uint64, tag = "7")]
    pub mode_version: u64,
    #[prost(bool, tag = "8")]
    pub has_open_transaction: bool,
    /// Offsets that the source deleted before they were copied.
    #[prost(int64, tag = "9")]
    pub skipped_offsets: i64,
    /// In offsets. `None` if the mirror has stopped, or its leader does not know the source's end.
    #[prost(int64, optional, tag = "10")]
    pub lag: Option<i64>,
    /// The mirror has all that the source had this long ago. It grows while the source is unreachable.
    #[prost(uint64, tag = "11")]
    pub lag_ms: u64,
    /// For Resync: the records from here to `end_offset` are not in the source.
    #[prost(int64, optional, tag = "12")]
    pub divergent_from: Option<i64>,
    /// For Resync: the partition is deleted and copied again.
    #[prost(bool, tag = "13")]
    pub is_resynced: bool,
    /// For Check.
    #[prost(int64, optional, tag = "14")]
    pub source_end: Option<i64>,
    /// The leader's disk has no room for more records.
    #[prost(bool, tag = "15")]
    pub is_full: bool,
}

impl TopicStatus {
    /// Whether every partition is known to be in the topic's mode.
    pub fn is_settled(&self) -> bool {
        let is_current = |p: &PartitionStatus| p.mode_version == self.mirror.mode_version;
        self.partitions.len() == self.partition_count as usize
            && self.partitions.iter().all(is_current)
    }

    /// The sum over all partitions, if each is known.
    pub fn lag(&self) -> Option<i64> {
        let sum: Option<i64> = self.partitions.iter().map(|p| p.lag).sum();
        sum.filter(|_| self.partitions.len() == self.partition_count as usize)
            .map(|sum| sum + self.missing_offsets)
    }
}

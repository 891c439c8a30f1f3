//! The commands of a forced recovery.

use prost::Message;
use tidelog_proto_recovery::{MetadataOutcome, PartitionRecovery, Stage, TransactionRecovery};
use tidelog_replication::forced::MetadataRecovery;

/// Takes the place of a recovery that is running, whose partitions are recovered again.
#[derive(Clone, PartialEq, Message)]
pub struct BeginRecovery {
    /// The listed brokers, sorted.
    #[prost(int32, repeated, tag = "1")]
    pub lost: Vec<i32>,
    /// Those of them that are running on a later data directory. They are not fenced, and only the
    /// replicas that were lost with an earlier one are recovered.
    #[prost(int32, repeated, tag = "2")]
    pub running: Vec<i32>,
    /// The Raft groups in which the proposer knows no leader. Their voters may differ from the
    /// replicas in the metadata.
    #[prost(uint64, repeated, tag = "3")]
    pub leaderless: Vec<u64>,
    /// The number of the latest recovery that the proposer has seen.
    #[prost(uint64, tag = "4")]
    pub after: u64,
    /// The position among the recoveries that began with an order; 0 for any other. The survivors
    /// have then just restarted, so every partition counts as leaderless.
    #[prost(uint64, tag = "5")]
    pub ordered_number: u64,
    #[prost(enumeration = "MetadataOutcome", tag = "6")]
    pub metadata: i32,
    /// The data directories were restored from copies, so every partition is forced.
    #[prost(bool, tag = "7")]
    pub is_restored: bool,
}

impl BeginRecovery {
    /// The command that follows the survivors' agreement about the metadata group.
    pub fn ordered(number: u64, agreed: &MetadataRecovery) -> BeginRecovery {
        let metadata = match (agreed.start, agreed.is_lossless) {
            (None, _) => MetadataOutcome::Intact,
            (Some(_), true) => MetadataOutcome::Complete,
            (Some(_), false) => MetadataOutcome::SetBack,
        };
        BeginRecovery {
            lost: agreed.lost.clone(),
            ordered_number: number,
            metadata: metadata.into(),
            is_restored: agreed.is_restored,
            ..BeginRecovery::default()
        }
    }
}

/// Completes a stage, with what the controller has found in it.
#[derive(Clone, PartialEq, Message)]
pub struct AdvanceRecovery {
    #[prost(uint64, tag = "1")]
    pub number: u64,
    /// The stage that is complete.
    #[prost(enumeration = "Stage", tag = "2")]
    pub stage: i32,
    /// Replaces the recovery's partitions, except after [`Stage::Repairing`].
    #[prost(message, repeated, tag = "3")]
    pub partitions: Vec<PartitionRecovery>,
    /// Added to the recovery's transactions.
    #[prost(message, repeated, tag = "4")]
    pub transactions: Vec<TransactionRecovery>,
}

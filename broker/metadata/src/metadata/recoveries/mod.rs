//! Forced recoveries: the state of the latest one, and what all of them have left behind.
//!
//! This file has the state, and [`commands`] its changes. [`begin`] fences the lost brokers and
//! freezes the affected [`partitions`], and [`advance`] takes a recovery to its next stage.
//! `broker/services` does the work in between. `lost_tails` remembers where the logs were cut.

pub mod advance;
pub mod begin;
pub mod commands;
pub(super) mod lost_tails;
pub mod partitions;

use prost::Message;
use std::collections::BTreeMap;
use std::sync::Arc;
use tidelog_proto_recovery::{PartitionRecovery, Recovery, Stage};
use tidelog_replication::GroupId;
use tidelog_replication::forced::ForcedStart;

#[derive(Debug, Clone, Default, PartialEq)]
pub struct Recoveries(Option<Arc<RecoveriesRecord>>);

/// The state of a cluster that has had a recovery, also in a snapshot.
#[derive(Clone, PartialEq, Message)]
pub struct RecoveriesRecord {
    #[prost(message, required, tag = "1")]
    latest: Recovery,
    /// How many recoveries began with an order in the survivors' data directories.
    #[prost(uint64, tag = "2")]
    ordered_count: u64,
    /// Added to the ids that derive from the applied index, because a lost history has used them.
    #[prost(uint64, tag = "3")]
    id_gap: u64,
    /// The highest term in which a partition was forced.
    #[prost(uint64, tag = "4")]
    highest_term: u64,
    /// The Raft groups of the partitions that began again, in ascending order.
    #[prost(uint64, repeated, tag = "5")]
    restarted: Vec<u64>,
    /// By topic name.
    #[prost(btree_map = "string, message", tag = "6")]
    lost_tails: BTreeMap<String, TopicTails>,
}

#[derive(Clone, PartialEq, Message)]
pub struct TopicTails {
    #[prost(bytes = "vec", tag = "1")]
    topic_id: Vec<u8>,
    /// Oldest first.
    #[prost(message, repeated, tag = "2")]
    cuts: Vec<Cut>,
}

/// What one recovery has done to one topic.
#[derive(Clone, PartialEq, Message)]
struct Cut {
    /// See [`Recoveries::epoch`].
    #[prost(uint64, tag = "1")]
    recovery: u64,
    /// The ends of the partitions that may have lost records.
    #[prost(btree_map = "int32, int64", tag = "2")]
    ends: BTreeMap<i32, i64>,
    /// For the same partitions, from `metadata.version` 9 on.
    #[prost(btree_map = "int32, message", tag = "3")]
    beginnings: BTreeMap<i32, Beginning>,
}

/// How the new history of one partition began.
#[derive(Clone, Copy, PartialEq, Message)]
struct Beginning {
    /// Every later record has at least this leader epoch.
    #[prost(uint64, tag = "1")]
    term: u64,
    #[prost(int64, tag = "2")]
    start_offset: i64,
}

impl Recoveries {
    pub fn record(&self) -> Option<RecoveriesRecord> {
        self.0.as_deref().cloned()
    }

    pub fn from_record(record: Option<&RecoveriesRecord>) -> Recoveries {
        Recoveries(record.cloned().map(Arc::new))
    }

    fn change(&mut self) -> &mut RecoveriesRecord {
        Arc::make_mut(self.0.get_or_insert_default())
    }

    pub fn latest(&self) -> Option<&Recovery> {
        self.0.as_ref().map(|record| &record.latest)
    }

    /// The latest recovery, unless it has finished.
    pub fn running(&self) -> Option<&Recovery> {
        self.latest().filter(|r| r.stage() != Stage::Finished)
    }

    /// Changes whenever a recovery begins or advances.
    pub fn position(&self) -> Option<(u64, Stage)> {
        self.latest().map(|latest| (latest.number, latest.stage()))
    }

    pub fn number(&self) -> u64 {
        self.latest().map_or(0, |latest| latest.number)
    }

    pub fn ordered_count(&self) -> u64 {
        self.0.as_ref().map_or(0, |record| record.ordered_count)
    }

    pub fn id_gap(&self) -> u64 {
        self.0.as_ref().map_or(0, |record| record.id_gap)
    }

    /// Rises with each recovery, also above those that a lost history may have had.
    pub fn epoch(&self) -> u64 {
        self.number() + self.id_gap()
    }

    pub fn highest_term(&self) -> u64 {
        self.0.as_ref().map_or(0, |record| record.highest_term)
    }

    /// Whether the group has replaced one without a survivor, whose producers continue their
    /// sequences.
    pub fn is_restarted(&self, group: GroupId) -> bool {
        let restarted = self.0.as_ref().map_or(&[][..], |record| &record.restarted);
        restarted.binary_search(&group.0).is_ok()
    }

    /// The partition's part in the running recovery, and the stage of that.
    fn part_of(&self, group: GroupId) -> Option<(&PartitionRecovery, Stage)> {
        let running = self.running()?;
        Some((running.partition(group.0)?, running.stage()))
    }

    pub fn includes(&self, group: GroupId) -> bool {
        self.part_of(group).is_some()
    }

    /// Whether the group's replicas must stay closed.
    pub fn is_frozen(&self, group: GroupId) -> bool {
        matches!(self.part_of(group), Some((_, Stage::Choosing)))
    }

    /// Whether the partition must serve no client and accept no transaction marker yet.
    pub fn is_sealed(&self, group: GroupId) -> bool {
        let part = self.part_of(group);
        part.is_some_and(|(part, stage)| stage == Stage::Choosing || part.may_have_lost)
    }

    /// The choice with which the group's replicas are opened, while its recovery is running.
    pub fn start_of(&self, group: GroupId) -> Option<ForcedStart> {
        let (part, _) = self.part_of(group).filter(|(_, s)| *s != Stage::Choosing)?;
        Some(ForcedStart {
            broker: part.chosen?,
            term: part.term,
            index: part.index,
        })
    }
}

#[cfg(test)]
mod tests;

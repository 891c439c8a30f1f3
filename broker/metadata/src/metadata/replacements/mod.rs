//! Brokers whose data directories have been replaced by empty ones.
//!
//! This file has the state. [`apply`] changes it, and [`majority`] decides whether a replacement is
//! safe.

pub mod apply;
pub mod majority;

use prost::Message;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use tidelog_replication::{BrokerId, GroupId};

/// The latest replacement of each broker id that has had one. It outlives the registration.
#[derive(Debug, Clone, Default, PartialEq)]
pub struct Replacements(Arc<BTreeMap<BrokerId, Replacement>>);

#[derive(Debug, Clone, Default, PartialEq)]
struct Replacement {
    generation: u64,
    is_rebuilding: bool,
    /// A forced recovery has given up the broker's state, and no later directory has been rebuilt.
    is_declared_lost: bool,
    /// The replicas that cannot be rebuilt, because the lost one may have been the only voter. The
    /// broker does not open them: an empty one would lead, and reuse the offsets of lost records.
    lost: BTreeSet<GroupId>,
}

/// A [`Replacement`] in a snapshot.
#[derive(Clone, PartialEq, Message)]
pub struct ReplacementRecord {
    #[prost(int32, tag = "1")]
    broker: i32,
    #[prost(uint64, tag = "2")]
    generation: u64,
    #[prost(bool, tag = "3")]
    is_rebuilding: bool,
    #[prost(uint64, repeated, tag = "4")]
    lost: Vec<u64>,
    #[prost(bool, tag = "5")]
    is_declared_lost: bool,
}

impl Replacements {
    /// The generation of the latest data directory of this id.
    pub fn generation(&self, broker: BrokerId) -> u64 {
        self.0.get(&broker).map_or(0, |latest| latest.generation)
    }

    /// Whether the broker has not reported the end of its rebuild yet.
    pub fn is_rebuilding(&self, broker: BrokerId) -> bool {
        self.0.get(&broker).is_some_and(|r| r.is_rebuilding)
    }

    /// Whether a forced recovery has declared the broker lost, and it has not been rebuilt since.
    pub fn is_declared_lost(&self, broker: BrokerId) -> bool {
        self.0.get(&broker).is_some_and(|r| r.is_declared_lost)
    }

    /// Whether the broker was declared lost, and has not returned. It keeps its place in the replica
    /// lists, so that its partitions count as under-replicated, but is a member of no Raft group.
    pub fn is_absent(&self, broker: BrokerId) -> bool {
        self.is_declared_lost(broker) && !self.is_rebuilding(broker)
    }

    pub fn absent(&self) -> Vec<BrokerId> {
        let brokers = self.0.keys().copied();
        brokers.filter(|broker| self.is_absent(*broker)).collect()
    }

    /// Fences all data directories that the broker has had, up to `gap` generations after the last.
    pub fn declare_lost(&mut self, broker: BrokerId, gap: u64) {
        let latest = self.change(broker);
        latest.generation += gap;
        (latest.is_declared_lost, latest.is_rebuilding) = (true, false);
    }

    /// Whether the replica of `group` on `broker` was lost and cannot be rebuilt.
    pub fn is_lost(&self, broker: BrokerId, group: GroupId) -> bool {
        self.0.get(&broker).is_some_and(|r| r.lost.contains(&group))
    }

    /// The groups of the broker's lost replicas.
    pub fn lost(&self, broker: BrokerId) -> impl Iterator<Item = GroupId> {
        let latest = self.0.get(&broker).into_iter();
        latest.flat_map(|latest| latest.lost.iter().copied())
    }

    pub fn lost_count(&self, broker: BrokerId) -> usize {
        self.0.get(&broker).map_or(0, |latest| latest.lost.len())
    }

    /// Forgets that the replica was lost, because it is no longer assigned to the broker.
    pub fn remove_lost(&mut self, broker: BrokerId, group: GroupId) {
        if self.is_lost(broker, group) {
            self.change(broker).lost.remove(&group);
        }
    }

    /// Ends the rebuild of a broker, if there is one.
    pub fn end_rebuild(&mut self, broker: BrokerId) {
        if self.is_rebuilding(broker) {
            let latest = self.change(broker);
            (latest.is_declared_lost, latest.is_rebuilding) = (false, false);
        }
    }

    fn change(&mut self, broker: BrokerId) -> &mut Replacement {
        Arc::make_mut(&mut self.0).entry(broker).or_default()
    }

    pub fn records(&self) -> Vec<ReplacementRecord> {
        let record = |(broker, latest): (&BrokerId, &Replacement)| ReplacementRecord {
            broker: broker.0,
            generation: latest.generation,
            is_rebuilding: latest.is_rebuilding,
            is_declared_lost: latest.is_declared_lost,
            lost: latest.lost.iter().map(|group| group.0).collect(),
        };
        self.0.iter().map(record).collect()
    }

    pub fn from_records(records: &[ReplacementRecord]) -> Replacements {
        let replacement = |record: &ReplacementRecord| {
            let latest = Replacement {
                generation: record.generation,
                is_rebuilding: record.is_rebuilding,
                is_declared_lost: record.is_declared_lost,
                lost: record.lost.iter().copied().map(GroupId).collect(),
            };
            (BrokerId(record.broker), latest)
        };
        Replacements(Arc::new(records.iter().map(replacement).collect()))
    }
}

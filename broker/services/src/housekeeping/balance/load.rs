//! The load of each broker.

use std::collections::{BTreeMap, BTreeSet};
use tidelog_replication::BrokerId;

#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct Load {
    pub replicas: usize,
    pub bytes: u64,
    /// The number of partitions that have this broker as their preferred leader.
    pub preferred_leaders: usize,
}

/// The loads of a fixed set of brokers. Replicas on other brokers are ignored.
#[derive(Debug, Clone)]
pub struct Loads(BTreeMap<BrokerId, Load>);

impl Loads {
    pub fn new(brokers: &BTreeSet<BrokerId>) -> Loads {
        Loads(brokers.iter().map(|b| (*b, Load::default())).collect())
    }

    pub fn brokers(&self) -> impl Iterator<Item = BrokerId> {
        self.0.keys().copied()
    }

    pub fn of(&self, broker: BrokerId) -> Load {
        self.0.get(&broker).copied().unwrap_or_default()
    }

    pub fn add(&mut self, replicas: &[BrokerId], bytes: u64) {
        for (position, broker) in replicas.iter().enumerate() {
            if let Some(load) = self.0.get_mut(broker) {
                load.replicas += 1;
                load.bytes += bytes;
                load.preferred_leaders += usize::from(position == 0);
            }
        }
    }

    pub fn remove(&mut self, replicas: &[BrokerId], bytes: u64) {
        for (position, broker) in replicas.iter().enumerate() {
            if let Some(load) = self.0.get_mut(broker) {
                load.replicas -= 1;
                load.bytes -= bytes;
                load.preferred_leaders -= usize::from(position == 0);
            }
        }
    }

    /// The brokers in ascending order of one load dimension.
    pub fn sorted_by(&self, dimension: impl Fn(&Load) -> u64) -> Vec<(BrokerId, Load)> {
        let mut all: Vec<(BrokerId, Load)> = self.0.iter().map(|(b, load)| (*b, *load)).collect();
        all.sort_by_key(|(_, load)| dimension(load));
        all
    }
}

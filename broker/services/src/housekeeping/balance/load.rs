//! The load of each broker.

use super::survey::Survey;
use std::collections::BTreeMap;
use tidelog_broker_metadata::metadata::MetadataImage;
use tidelog_replication::{BrokerId, GroupId};

#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct Load {
    pub replicas: usize,
    pub bytes: u64,
    /// The number of partitions that have this broker as their preferred leader.
    pub preferred_leaders: usize,
    /// The writes to those partitions, in bytes per second.
    pub led_rate: u64,
}

/// The loads of a fixed set of brokers. Replicas on other brokers are ignored.
#[derive(Debug, Clone)]
pub struct Loads<'a> {
    survey: &'a Survey,
    brokers: BTreeMap<BrokerId, Load>,
}

impl<'a> Loads<'a> {
    /// The loads after the reassignments in progress.
    pub fn new(
        image: &MetadataImage,
        survey: &'a Survey,
        brokers: impl Iterator<Item = BrokerId>,
    ) -> Loads<'a> {
        let brokers = brokers.map(|b| (b, Load::default())).collect();
        let mut loads = Loads { survey, brokers };
        for partition in image.topics.values().flat_map(|topic| &topic.partitions) {
            loads.add(partition.group, partition.target());
        }
        loads
    }

    pub fn brokers(&self) -> impl Iterator<Item = BrokerId> {
        self.brokers.keys().copied()
    }

    pub fn contains(&self, broker: BrokerId) -> bool {
        self.brokers.contains_key(&broker)
    }

    pub fn of(&self, broker: BrokerId) -> Load {
        self.brokers.get(&broker).copied().unwrap_or_default()
    }

    pub fn mean(&self, dimension: impl Fn(&Load) -> u64) -> u64 {
        self.brokers.values().map(dimension).sum::<u64>() / self.brokers.len().max(1) as u64
    }

    pub fn add(&mut self, group: GroupId, replicas: &[BrokerId]) {
        for (position, broker) in replicas.iter().enumerate() {
            if let Some(load) = self.brokers.get_mut(broker) {
                load.replicas += 1;
                load.bytes += self.survey.bytes_of(group);
                if position == 0 {
                    load.preferred_leaders += 1;
                    load.led_rate += self.survey.rate_of(group);
                }
            }
        }
    }

    pub fn remove(&mut self, group: GroupId, replicas: &[BrokerId]) {
        for (position, broker) in replicas.iter().enumerate() {
            if let Some(load) = self.brokers.get_mut(broker) {
                load.replicas -= 1;
                load.bytes -= self.survey.bytes_of(group);
                if position == 0 {
                    load.preferred_leaders -= 1;
                    load.led_rate -= self.survey.rate_of(group);
                }
            }
        }
    }

    /// The brokers in ascending order of one load dimension.
    pub fn sorted_by(&self, dimension: impl Fn(&Load) -> u64) -> Vec<(BrokerId, Load)> {
        let mut all = Vec::from_iter(self.brokers.iter().map(|(b, load)| (*b, *load)));
        all.sort_by_key(|(_, load)| dimension(load));
        all
    }
}

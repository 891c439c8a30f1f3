//! What a broker knows about the other brokers without asking them, and whether that allows balancing.

use super::history::{Level, Observation};
use super::plan::{ClusterLoad, Goals};
use super::survey::Survey;
use super::{Balancer, wanted_replicas};
use std::collections::{BTreeMap, BTreeSet};
use tidelog_broker_metadata::metadata::placement::LeaderRacks;
use tidelog_broker_metadata::metadata::{MetadataImage, PartitionMeta};
use tidelog_replication::BrokerId;
use tokio::time::Instant;

#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Situation {
    pub alive: BTreeSet<BrokerId>,
    pub dead: BTreeSet<BrokerId>,
    /// The brokers that are dead or decommissioned.
    pub leaving: BTreeSet<BrokerId>,
    /// The brokers that stay and reject writes.
    pub unwritable: BTreeSet<BrokerId>,
    /// The brokers that are dead, or have rejected writes for a while.
    pub failed: BTreeSet<BrokerId>,
    /// The brokers whose disks have been above the limit for a while, until they reach the goal.
    pub full: BTreeSet<BrokerId>,
    /// `balance.pause`, with which no move starts.
    pub is_halted: bool,
    /// Why only draining and a requested spread may move anything.
    pub pause: Option<String>,
    /// The request to spread replicas, if it can be served.
    pub spread: Option<u64>,
    /// The internal topics that lack replicas, with the number that each should have.
    pub wanted_replicas: BTreeMap<String, usize>,
    /// `balance.continuous`
    pub is_continuous: bool,
    /// Whether all brokers have been up for long enough to repair racks.
    pub is_steady: bool,
}

impl Situation {
    /// Whether a replica is on a leaving broker, or is being copied to a failed one.
    pub fn needs_draining(&self, image: &MetadataImage) -> bool {
        if self.leaving.is_empty() && self.failed.is_empty() {
            return false;
        }
        let mut partitions = image.topics.values().flat_map(|t| &t.partitions);
        partitions.any(|p| {
            p.target().iter().any(|b| self.leaving.contains(b))
                || p.adding().iter().any(|b| self.failed.contains(b))
        })
    }

    /// Whether a plan is needed once per interval.
    pub fn has_continuous_goals(&self, image: &MetadataImage) -> bool {
        let mut pins = image.topics.values().map(|t| LeaderRacks::of(&t.configs));
        let mut partitions = image.topics.values().flat_map(|t| &t.partitions);
        // Only a survey shows whether a copy waits for space.
        let is_unsettled = |p: &PartitionMeta| p.reassignment.is_some() || p.home.is_some();
        self.is_continuous
            || !self.full.is_empty()
            || !self.wanted_replicas.is_empty()
            || pins.any(|pin| pin.names().next().is_some())
            || partitions.any(is_unsettled)
            || self
                .alive
                .iter()
                .any(|id| image.replacements.is_rebuilding(*id))
    }
}

/// Why the cluster is not in its normal state. A leaving broker may never return, so it does not
/// count. Neither does the rebuild of a broker that is `short_of_space`, which may need moves to end.
fn disturbance(
    image: &MetadataImage,
    alive: &BTreeSet<BrokerId>,
    leaving: &BTreeSet<BrokerId>,
    short_of_space: &BTreeSet<BrokerId>,
) -> Option<String> {
    let in_maintenance = image.in_maintenance();
    let mut staying = image.brokers.keys().filter(|id| !leaving.contains(id));
    staying.find_map(|id| {
        let state = match () {
            () if !alive.contains(id) => "down",
            () if image.replacements.is_rebuilding(*id) && !short_of_space.contains(id) => {
                "being rebuilt"
            }
            () if in_maintenance.contains(id) => "in maintenance",
            () => return None,
        };
        Some(format!("broker {id} is {state}"))
    })
}

impl Balancer {
    /// The live brokers, the dead ones, and those that are dead or decommissioned.
    fn liveness(&self, image: &MetadataImage) -> [BTreeSet<BrokerId>; 3] {
        let dead = self.cluster.dead_brokers();
        let leaving = image.decommissioning().union(&dead).copied().collect();
        let alive = self.cluster.node.alive_brokers().into_iter().collect();
        [alive, dead, leaving]
    }

    /// Advances the waiting periods.
    pub(super) fn observe(&self) {
        let (node, limit) = (&self.cluster.node, self.disk_limit());
        let image = self.cluster.metadata.load();
        let [alive, _, leaving] = self.liveness(&image);
        let (disks, unwritable) = (node.disks(), node.unwritable_brokers());
        let used_bytes = |id: &BrokerId| {
            disks
                .get(id)
                .map_or(0, |disk| disk.total_bytes.saturating_sub(disk.free_bytes))
        };
        let writable = alive.iter().filter(|id| !unwritable.contains_key(id));
        let writable = writable.map(|id| (*id, used_bytes(id))).collect();
        let levels = disks.iter().map(|(broker, disk)| {
            (
                *broker,
                Level::of_disk(used_bytes(broker), disk.total_bytes, limit),
            )
        });
        let observation = Observation {
            disks: levels.collect(),
            writable,
            unwritable: unwritable.into_keys().collect(),
            is_normal: disturbance(&image, &alive, &leaving, &BTreeSet::new()).is_none(),
            // Until then the metadata changes because it is being replayed.
            topics: self
                .cluster
                .node
                .facts()
                .is_registered
                .then_some(&image.topics),
        };
        let mut history = self.history.lock();
        history.observe(observation, self.periods(), Instant::now());
    }

    pub(super) fn situation(&self) -> Situation {
        self.situation_after(&Survey::default())
    }

    pub(super) fn situation_after(&self, survey: &Survey) -> Situation {
        let (image, settings) = (self.cluster.metadata.load(), self.cluster.settings());
        let [alive, dead, leaving] = self.liveness(&image);
        let is_enabled = settings.broker.balance_enable;
        let pause = match () {
            () if settings.broker.balance_pause => Some("balance.pause is true".to_owned()),
            () if !is_enabled => Some("balance.enable is false".to_owned()),
            () if self.cluster.is_recovering(&image) => {
                Some("a forced recovery is running".to_owned())
            }
            () => disturbance(&image, &alive, &leaving, &survey.short_of_space()),
        };
        let mut staying = image.brokers.keys().filter(|id| !leaving.contains(id));
        let are_all_alive = staying.all(|id| alive.contains(id));
        let unwritable = self.cluster.node.unwritable_brokers().into_keys();
        let (periods, now) = (self.periods(), Instant::now());
        let history = self.history.lock();
        Situation {
            unwritable: unwritable.filter(|id| !leaving.contains(id)).collect(),
            failed: &dead | &history.long_unwritable(periods, now),
            full: &history.full_disks(periods, now) - &leaving,
            is_halted: settings.broker.balance_pause,
            pause,
            spread: image.spread.filter(|_| is_enabled && are_all_alive),
            wanted_replicas: wanted_replicas::of(&self.cluster.config, &image, &leaving),
            is_continuous: settings.broker.balance_continuous,
            is_steady: history.is_steady(periods, now),
            alive,
            dead,
            leaving,
        }
    }

    /// The value of [`Goals::recovered`]. A spread does not wait, because it would otherwise fill the
    /// brokers with other replicas than their own.
    pub(super) fn recovered(&self, situation: &Situation) -> BTreeMap<BrokerId, u64> {
        match situation.spread {
            Some(_) => situation.alive.iter().map(|id| (*id, 0)).collect(),
            None => self
                .history
                .lock()
                .recovered(self.periods(), Instant::now()),
        }
    }

    /// The input of a plan that only drains.
    pub(super) fn cluster_load<'a>(
        &self,
        image: &'a MetadataImage,
        situation: &Situation,
        survey: Survey,
    ) -> ClusterLoad<'a> {
        let groups = image.topics.values().flat_map(|t| &t.partitions);
        let groups = groups.map(|partition| partition.group);
        let leaderless = groups.filter(|group| self.cluster.node.leader_of(*group).is_none());
        ClusterLoad {
            image,
            alive: situation.alive.clone(),
            leaving: situation.leaving.clone(),
            // The free space of a silent broker is unknown.
            unwritable: &situation.unwritable | &survey.silent,
            failed: situation.failed.clone(),
            full: situation.full.clone(),
            leaderless: leaderless.collect(),
            survey,
            limit: self.disk_limit(),
            goals: Goals::default(),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use tidelog_broker_metadata::config::MAINTENANCE;
    use tidelog_broker_metadata::metadata::command::RegisterBroker;

    #[test]
    fn a_broker_that_is_down_or_in_maintenance_pauses_balancing_unless_it_is_leaving() {
        let mut image = MetadataImage::default();
        for id in 1..=2 {
            let broker = RegisterBroker {
                id,
                ..RegisterBroker::default()
            };
            image.brokers.insert(BrokerId(id), broker.meta());
        }
        let set = |ids: &[i32]| ids.iter().copied().map(BrokerId).collect();
        let reason = |image: &MetadataImage, alive: &[i32], leaving: &[i32]| {
            disturbance(image, &set(alive), &set(leaving), &set(&[])).unwrap_or_default()
        };
        assert_eq!(reason(&image, &[1, 2], &[]), "");
        assert_eq!(reason(&image, &[1], &[]), "broker 2 is down");
        assert_eq!(reason(&image, &[1], &[2]), "");
        let flag = [(MAINTENANCE.to_owned(), "true".to_owned())];
        image.broker_configs.insert(Some(BrokerId(1)), flag.into());
        assert_eq!(reason(&image, &[1, 2], &[]), "broker 1 is in maintenance");
    }
}

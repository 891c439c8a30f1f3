//! The use of each data disk during the moves that are in progress or planned, and after them.

use crate::housekeeping::balance::capacity::replica_capacity;
use crate::housekeeping::balance::survey::Survey;
use std::collections::{BTreeMap, HashMap, HashSet};
use tidelog_broker_metadata::metadata::MetadataImage;
use tidelog_broker_metadata::metadata::placement::DiskLimit;
use tidelog_replication::BrokerId;

/// Whether a disk can take a replica.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Space {
    /// The disk stays at its goal, or the move does not change its use.
    Ample,
    /// The disk exceeds its goal, but its replicas can still grow.
    Tight,
    Lacking,
}

/// A file system, which several brokers may share.
#[derive(Debug, Clone, Copy)]
struct Volume {
    total: u64,
    /// The use if all copies end before any old replica is deleted.
    peak: u64,
    /// The size of the replicas that will be deleted.
    outgoing: u64,
    /// The size of the files that belong to no replica.
    other: u64,
}

impl Volume {
    fn settled(self) -> u64 {
        self.peak.saturating_sub(self.outgoing)
    }

    fn fraction(self) -> f64 {
        self.settled() as f64 / self.total as f64
    }
}

#[derive(Debug, Clone, Copy)]
struct BrokerDisk {
    /// A position in [`Disks::volumes`].
    volume: usize,
    reserve_bytes: u64,
}

pub struct Disks {
    volumes: Vec<Volume>,
    brokers: BTreeMap<BrokerId, BrokerDisk>,
    limit: DiskLimit,
}

impl Disks {
    pub fn new(image: &MetadataImage, survey: &Survey, limit: DiskLimit) -> Disks {
        let mut disks = Disks {
            volumes: Vec::new(),
            brokers: BTreeMap::new(),
            limit,
        };
        let mut shared: HashMap<(&str, u64), usize> = HashMap::new();
        for (broker, disk) in &survey.disks {
            let next = disks.volumes.len();
            let volume = match disk.file_system.as_str() {
                "" => next,
                name => *shared.entry((name, disk.total_bytes)).or_insert(next),
            };
            disks.volumes.extend((volume == next).then_some(Volume {
                total: disk.total_bytes,
                peak: disk.total_bytes.saturating_sub(disk.free_bytes),
                outgoing: 0,
                other: disk.total_bytes.saturating_sub(disk.free_bytes),
            }));
            let reserve_bytes = disk.reserve_bytes;
            (disks.brokers).insert(
                *broker,
                BrokerDisk {
                    volume,
                    reserve_bytes,
                },
            );
        }
        for ((broker, _), bytes) in &survey.stored {
            if let Some(disk) = disks.brokers.get(broker) {
                let volume = &mut disks.volumes[disk.volume];
                volume.other = volume.other.saturating_sub(*bytes);
            }
        }
        disks.add_running_moves(image, survey);
        disks
    }

    fn add_running_moves(&mut self, image: &MetadataImage, survey: &Survey) {
        let mut kept = HashSet::new();
        for meta in image.topics.values().flat_map(|topic| &topic.partitions) {
            let adding = meta.adding();
            for broker in meta.target() {
                kept.insert((*broker, meta.group));
                let is_copied =
                    adding.contains(broker) || image.replacements.is_rebuilding(*broker);
                // A manual move never waits, although the automatic one that it replaces may still be listed.
                let is_manual = adding.contains(broker) && !meta.is_moving_automatically();
                if is_manual || is_copied && !survey.waiting.contains(&(*broker, meta.group)) {
                    self.add_incoming(*broker, survey.missing_on(*broker, meta.group));
                }
            }
        }
        for (replica, bytes) in &survey.stored {
            if !kept.contains(replica) {
                self.add_outgoing(replica.0, *bytes);
            }
        }
    }

    fn volume(&self, broker: BrokerId) -> Option<Volume> {
        Some(self.volumes[self.brokers.get(&broker)?.volume])
    }

    pub fn is_known(&self, broker: BrokerId) -> bool {
        self.brokers.contains_key(&broker)
    }

    pub fn is_shared(&self, one: BrokerId, other: BrokerId) -> bool {
        let volume = |broker: BrokerId| self.brokers.get(&broker).map(|disk| disk.volume);
        volume(one).is_some() && volume(one) == volume(other)
    }

    pub fn add_incoming(&mut self, broker: BrokerId, bytes: u64) {
        if let Some(disk) = self.brokers.get(&broker) {
            self.volumes[disk.volume].peak += bytes;
        }
    }

    pub fn add_outgoing(&mut self, broker: BrokerId, bytes: u64) {
        if let Some(disk) = self.brokers.get(&broker) {
            self.volumes[disk.volume].outgoing += bytes;
        }
    }

    /// The use up to which copies may fill a disk.
    fn ceiling(&self, disk: BrokerDisk) -> u64 {
        let Volume { total, other, .. } = self.volumes[disk.volume];
        other + replica_capacity(total - other, disk.reserve_bytes, self.limit)
    }

    /// Whether `to` can take `bytes` from `from`. An unknown disk can take anything.
    pub fn space(&self, from: BrokerId, to: BrokerId, bytes: u64) -> Space {
        let Some(disk) = self.brokers.get(&to) else {
            return Space::Ample;
        };
        let Volume { total, peak, .. } = self.volumes[disk.volume];
        match peak + bytes {
            after if after > self.ceiling(*disk) => Space::Lacking,
            after if after <= self.limit.goal_bytes(total) => Space::Ample,
            _ if self.is_shared(from, to) => Space::Ample,
            _ => Space::Tight,
        }
    }

    /// The use of a disk after all moves and with `bytes` more, in millionths of its size.
    pub fn fullness(&self, broker: BrokerId, bytes: u64) -> u64 {
        let millionths =
            |v: Volume| u128::from(v.settled() + bytes) * 1_000_000 / u128::from(v.total);
        self.volume(broker).map_or(0, |v| millionths(v) as u64)
    }

    /// The bytes that relief should take off a disk after all moves. If other files alone exceed the
    /// goal, no move can reach it, and replicas leave only so that the remaining ones can grow.
    pub fn excess(&self, broker: BrokerId) -> u64 {
        let Some(disk) = self.brokers.get(&broker) else {
            return 0;
        };
        let volume = self.volumes[disk.volume];
        let goal = match self.limit.goal_bytes(volume.total) {
            goal if volume.other < goal => goal,
            _ => self.ceiling(*disk),
        };
        volume.settled().saturating_sub(goal)
    }

    /// Whether the copies in progress leave the replicas of a disk too little space to grow.
    pub fn is_overfilled(&self, broker: BrokerId) -> bool {
        self.space(broker, broker, 0) == Space::Lacking
    }

    pub fn stays_above_limit(&self, broker: BrokerId) -> bool {
        (self.volume(broker)).is_some_and(|v| v.settled() > self.limit.max_bytes(v.total))
    }

    /// Twice the bytes that must move from `from` to `to` to make both equally full. For disks of one
    /// size, that is the difference in their use. 0 unless `from` is known to be the fuller one.
    pub fn gap(&self, from: BrokerId, to: BrokerId) -> u64 {
        let Some((from, to)) = self.volume(from).zip(self.volume(to)) else {
            return 0;
        };
        let harmonic_mean = 2.0 / (1.0 / from.total as f64 + 1.0 / to.total as f64);
        ((from.fraction() - to.fraction()) * harmonic_mean).round() as u64
    }
}

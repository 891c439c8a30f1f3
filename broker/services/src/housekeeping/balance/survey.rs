//! Collects the disk use, and the sizes and rates of replicas, from all brokers.
//!
//! The heartbeats have the disk use too, but a plan needs it from the same moment as the sizes, or it
//! would count a copy in progress twice or not at all.

use super::Balancer;
use futures_util::future::join_all;
use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::os::unix::fs::MetadataExt as _;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;
use tidelog_broker_cluster::rpc::{self, DiskRecord, GroupSize, PeerCall, PeerReply, ReplicaSizes};
use tidelog_broker_metadata::blocking::blocking;
use tidelog_broker_metadata::platform::boot_id;
use tidelog_replication::{BrokerId, GroupId, Partition};

const RPC_TIMEOUT: Duration = Duration::from_secs(2);

/// The reports of the live brokers.
#[derive(Debug, Clone, Default)]
pub struct Survey {
    /// The size of each partition's largest replica, because the others may still be catching up.
    pub bytes: HashMap<GroupId, u64>,
    /// The writes to each partition, in bytes per second.
    pub rates: HashMap<GroupId, u64>,
    /// The size of each replica.
    pub stored: HashMap<(BrokerId, GroupId), u64>,
    /// The replicas whose copies have stopped because they do not fit.
    pub waiting: BTreeSet<(BrokerId, GroupId)>,
    /// The disks that the brokers have reported.
    pub disks: BTreeMap<BrokerId, DiskRecord>,
    /// The live brokers that did not respond.
    pub silent: BTreeSet<BrokerId>,
}

impl Survey {
    fn of(replies: Vec<(BrokerId, Option<PeerReply>)>) -> Survey {
        let mut survey = Survey::default();
        let mut rates: HashMap<GroupId, Vec<u64>> = HashMap::new();
        for (broker, reply) in replies {
            let Some(reply) = reply else {
                survey.silent.insert(broker);
                continue;
            };
            let disk = reply.disk.filter(|disk| disk.total_bytes > 0);
            survey.disks.extend(disk.map(|disk| (broker, disk)));
            for size in reply.sizes {
                let group = GroupId(size.group);
                let largest = survey.bytes.entry(group).or_default();
                *largest = size.bytes.max(*largest);
                survey.stored.insert((broker, group), size.bytes);
                survey
                    .waiting
                    .extend(size.waits_for_space.then_some((broker, group)));
                rates
                    .entry(group)
                    .or_default()
                    .extend(size.bytes_per_second);
            }
        }
        // The median ignores a replica that is catching up.
        let median = |(group, mut rates): (GroupId, Vec<u64>)| {
            rates.sort_unstable();
            Some((group, rates[rates.len().checked_sub(1)? / 2]))
        };
        survey.rates = rates.into_iter().filter_map(median).collect();
        survey
    }

    /// A missing partition counts as empty.
    pub fn bytes_of(&self, group: GroupId) -> u64 {
        self.bytes.get(&group).copied().unwrap_or(0)
    }

    /// The brokers on which a copy waits for space.
    pub fn short_of_space(&self) -> BTreeSet<BrokerId> {
        self.waiting.iter().map(|(broker, _)| *broker).collect()
    }

    /// The bytes that `broker` lacks of a partition.
    pub fn missing_on(&self, broker: BrokerId, group: GroupId) -> u64 {
        self.bytes_of(group)
            .saturating_sub(self.stored_on(broker, group))
    }

    pub fn rate_of(&self, group: GroupId) -> u64 {
        self.rates.get(&group).copied().unwrap_or(0)
    }

    pub fn stored_on(&self, broker: BrokerId, group: GroupId) -> u64 {
        self.stored.get(&(broker, group)).copied().unwrap_or(0)
    }
}

/// Identifies the file system of `dir` among all machines. Empty if that is not possible.
pub fn file_system_of(dir: &Path) -> String {
    match (boot_id(), std::fs::metadata(dir)) {
        (Some(boot), Ok(dir)) => format!("{boot}/{}", dir.dev()),
        _ => String::new(),
    }
}

impl Balancer {
    /// This broker's reply to [`ReplicaSizes`].
    pub fn local_report(&self) -> PeerReply {
        blocking(|| {
            let set_aside = self.cluster.data_dir.unused_names();
            let waiting = self.gate.waiting();
            let rates = self.rates.lock();
            let size = |replica: &Arc<Partition>| GroupSize {
                group: replica.spec().group.0,
                bytes: replica.log().size_bytes(),
                bytes_per_second: rates.bytes_per_second(replica.spec().group),
                waits_for_space: waiting.contains(&replica.spec().group),
            };
            let sizes = self.cluster.node.partitions().iter().map(size).collect();
            let (total_bytes, free_bytes) = self.cluster.disk_space();
            let disk = DiskRecord {
                total_bytes,
                free_bytes,
                reserve_bytes: self.cluster.config.fixed.disk_reserve_bytes,
                file_system: self.file_system.clone(),
                set_aside,
            };
            PeerReply {
                sizes,
                disk: Some(disk),
                ..PeerReply::default()
            }
        })
    }

    pub(super) async fn survey(&self) -> Survey {
        let cluster = &self.cluster;
        let mut alive = cluster.node.alive_brokers();
        alive.retain(|id| cluster.metadata.load().brokers.contains_key(id));
        let requests = alive.into_iter().map(|id| async move {
            if id == cluster.id {
                return (id, Some(self.local_report()));
            }
            let call = PeerCall::ReplicaSizes(ReplicaSizes {});
            (id, rpc::send(cluster, id, call, RPC_TIMEOUT).await.ok())
        });
        Survey::of(join_all(requests).await)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_replica_that_catches_up_changes_neither_the_size_nor_the_rate() {
        let reply = |bytes, bytes_per_second| {
            let size = GroupSize {
                group: 7,
                bytes,
                bytes_per_second,
                waits_for_space: false,
            };
            Some(PeerReply {
                sizes: vec![size],
                ..PeerReply::default()
            })
        };
        let replies = [
            reply(900, Some(10)),
            reply(300, Some(500)),
            reply(900, None),
            None,
        ];
        let survey = Survey::of((1..).map(BrokerId).zip(replies).collect());
        let group = GroupId(7);
        assert_eq!((survey.bytes_of(group), survey.rate_of(group)), (900, 10));
        assert_eq!(survey.silent, BTreeSet::from([BrokerId(4)]));
    }
}

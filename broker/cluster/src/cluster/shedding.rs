//! Decides when this broker sheds its clients, because other brokers are more likely to serve them
//! (decision 0058).

use super::Cluster;
use std::collections::BTreeSet;
use std::time::Duration;
use tidelog_broker_metadata::metadata::PartitionMeta;
use tidelog_replication::{BrokerId, LeaderInfo, METADATA_GROUP};
use tokio::time::Instant;

/// A fault of this broker that the majority of the cluster may not have.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub enum LocalFault {
    /// The other brokers may also be down, which this broker cannot tell.
    #[error("the broker is cut off from the majority of the cluster")]
    CutOff,
    #[error("the broker's disk hangs, while the majority of the cluster is healthy")]
    DiskHangs,
    #[error("the broker's network is faulty, while the majority of the cluster is healthy")]
    Impaired,
}

impl LocalFault {
    /// Whether the broker also sheds the clients whose requests it forwards, and is not ready. An
    /// impaired broker still forwards, and counts as impaired for a while after its repair.
    pub fn is_disabling(self) -> bool {
        self != LocalFault::Impaired
    }

    /// How long the fault must last, after its detection, before the broker sheds clients.
    pub fn grace(self) -> Duration {
        match self {
            LocalFault::CutOff | LocalFault::Impaired => Duration::from_secs(2),
            // A single slow sync is reported for ten seconds.
            LocalFault::DiskHangs => Duration::from_secs(12),
        }
    }
}

/// A fault that has outlasted its grace period.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Shedding {
    pub fault: LocalFault,
    pub detected_at: Instant,
}

impl Cluster {
    /// The fault that this broker has at the moment, however briefly.
    pub fn local_fault(&self) -> Option<LocalFault> {
        let (image, alive) = (self.metadata.load(), self.node.alive_brokers());
        let brokers = || image.brokers.keys();
        let voters = || {
            self.node
                .members(METADATA_GROUP)
                .map_or(vec![], |m| m.configs)
        };
        if is_cut_off(brokers(), voters, &alive) {
            return Some(LocalFault::CutOff);
        }
        let fault = self.reported_fault(self.id)?;
        let is_healthy = |id: &BrokerId| alive.contains(id) && self.reported_fault(*id).is_none();
        is_majority(brokers(), is_healthy).then_some(fault)
    }

    /// The fault of a broker that still reaches its peers.
    fn reported_fault(&self, broker: BrokerId) -> Option<LocalFault> {
        if self.node.is_impaired(broker) {
            return Some(LocalFault::Impaired);
        }
        let hangs = self.node.disk_faults(broker).hangs;
        hangs.then_some(LocalFault::DiskHangs)
    }

    /// Set while this broker sheds clients. That ends as soon as the fault does.
    pub fn shedding(&self) -> Option<Shedding> {
        let shedding = *self.shedding.borrow();
        shedding.filter(|_| self.local_fault().is_some())
    }

    /// The fault for which this broker sheds clients, if it is [disabling](LocalFault::is_disabling).
    pub fn disabling_fault(&self) -> Option<LocalFault> {
        let fault = self.shedding()?.fault;
        fault.is_disabling().then_some(fault)
    }

    /// Waits until this broker sheds clients because of a disabling fault.
    pub async fn wait_for_shedding(&self) -> LocalFault {
        let mut changes = self.shedding.subscribe();
        loop {
            if let Some(fault) = self.disabling_fault() {
                return fault;
            }
            changes
                .changed()
                .await
                .expect("the cluster owns the sender");
        }
    }

    /// The leader that an error names, so that the client needs no Metadata request (KIP-951). A broker
    /// that sheds clients does not name itself, which would keep the client here.
    pub fn redirect_target(&self, partition: &PartitionMeta) -> Option<LeaderInfo> {
        let known = self.node.leader_of(partition.group)?;
        (known.leader != self.id || self.shedding().is_none()).then_some(known)
    }

    /// Whether the partition has a leader and a majority of its replicas among the `alive` brokers.
    pub fn is_available(&self, partition: &PartitionMeta, alive: &[BrokerId]) -> bool {
        is_majority(partition.replicas.iter(), |id| alive.contains(id))
            && self.node.leader_of(partition.group).is_some()
    }
}

fn is_majority<'a>(
    brokers: impl ExactSizeIterator<Item = &'a BrokerId>,
    counts: impl Fn(&BrokerId) -> bool,
) -> bool {
    brokers.len() < 2 * brokers.filter(|id| counts(id)).count()
}

/// Whether the unreachable brokers are most of the cluster, and could have a controller. The voters
/// alone do not decide, because a large cluster serves most partitions without them.
fn is_cut_off<'a>(
    brokers: impl ExactSizeIterator<Item = &'a BrokerId>,
    voter_sets: impl FnOnce() -> Vec<BTreeSet<BrokerId>>,
    alive: &[BrokerId],
) -> bool {
    let is_unreachable = |id: &BrokerId| !alive.contains(id);
    is_majority(brokers, is_unreachable)
        && (voter_sets().iter()).any(|voters| is_majority(voters.iter(), is_unreachable))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_broker_is_cut_off_without_most_brokers_and_most_voters() {
        // The voters and the live brokers are the first and the last ones.
        for (brokers, voters, alive, expected) in [
            (1, 1, 1, false),
            (2, 2, 1, false),
            (3, 3, 2, false),
            (3, 3, 1, true),
            (3, 0, 1, false),
            (4, 4, 2, false),
            (5, 5, 2, true),
            (30, 5, 25, false),
            (30, 5, 1, true),
        ] {
            let all: Vec<_> = (1..=brokers).map(BrokerId).collect();
            let voter_sets = || vec![(1..=voters).map(BrokerId).collect()];
            let found = is_cut_off(all.iter(), voter_sets, &all[all.len() - alive..]);
            assert_eq!(found, expected, "{brokers} {voters} {alive}");
        }
    }

    #[test]
    fn the_survivor_of_a_forced_recovery_is_not_cut_off() {
        let all = [1, 2, 3].map(BrokerId);
        let voter_sets = || vec![BTreeSet::from([all[0]])];
        assert!(!is_cut_off(all.iter(), voter_sets, &all[..1]));
    }
}

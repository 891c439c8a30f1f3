//! Checks that repairs finish if they fit on the disks, and that they stop no writes.

use std::collections::{BTreeMap, BTreeSet};

use serde::Serialize;

use super::placement::{Racks, misplacement};
use super::status::ProbeRound;
use crate::check::liveness::Violation;

/// The replicas of each partition.
pub const REPLICAS: usize = 3;
/// A new replica fits if it leaves the disk at most this full. The balancer goes a few points
/// further, so the two need not measure alike.
pub const FITS_PERCENT: u64 = 72;
/// A partition has an outage if it rejects every write for this long.
pub const OUTAGE_MS: u64 = 30_000;
/// The time that a repair gets for elections, starts and the balancer's waiting periods.
const REPAIR_MARGIN_MS: u64 = 120_000;

/// A running broker.
#[derive(Clone, Debug, Serialize)]
pub struct BrokerState {
    pub rack: char,
    pub is_ready: bool,
    pub used_bytes: u64,
    pub disk_bytes: u64,
}

/// A partition, as the cluster describes it.
#[derive(Clone, Debug, Serialize)]
pub struct PartitionState {
    pub replicas: Vec<i32>,
    pub in_sync: Vec<i32>,
}

/// The cluster at one moment.
#[derive(Clone, Debug, Serialize)]
pub struct ClusterState {
    pub brokers: BTreeMap<i32, BrokerState>,
    pub partitions: BTreeMap<String, PartitionState>,
    /// An upper bound of the size of a replica.
    pub replica_bytes: u64,
}

impl ClusterState {
    /// The work that the cluster has left, with one example for each check. Brokers that are not
    /// running count as dead.
    #[must_use]
    pub fn unfinished(&self) -> Vec<Violation> {
        let mut by_check: BTreeMap<&'static str, (usize, String)> = BTreeMap::new();
        for (name, partition) in &self.partitions {
            if let Some(Violation { check, text }) = self.defect(partition) {
                let example = format!("{name}: {text}");
                by_check.entry(check).or_insert((0, example)).0 += 1;
            }
        }
        let mut found = Vec::new();
        for (check, (count, example)) in by_check {
            let text = format!("{count} partitions are left, such as {example}");
            found.push(Violation::new(check, text));
        }
        if let Some((id, _)) = self.brokers.iter().find(|(_, broker)| !broker.is_ready) {
            found.push(Violation::new(
                "repair",
                format!("broker {id} is not ready"),
            ));
        }
        found
    }

    fn defect(&self, partition: &PartitionState) -> Option<Violation> {
        let PartitionState { replicas, in_sync } = partition;
        let is_live = |id: &i32| self.brokers.contains_key(id);
        if let Some(id) = replicas
            .iter()
            .find(|id| is_live(id) && !in_sync.contains(id))
        {
            return Some(Violation::new(
                "repair",
                format!("broker {id} is not in sync"),
            ));
        }
        let mut usable = Racks::new();
        for (id, broker) in &self.brokers {
            let needed_bytes = broker.used_bytes + self.replica_bytes;
            if replicas.contains(id) || needed_bytes * 100 <= broker.disk_bytes * FITS_PERCENT {
                usable.insert(*id, broker.rack);
            }
        }
        let text = misplacement(replicas, REPLICAS, &usable)?;
        let is_complete = replicas.len() == REPLICAS && replicas.iter().all(is_live);
        Some(Violation::new(
            if is_complete { "racks" } else { "repair" },
            text,
        ))
    }

    /// The time for a repair: a margin, and twice the time in which a line carries the fullest disk.
    #[must_use]
    pub fn repair_limit_ms(&self, line_mbit: u64) -> u64 {
        let used_bytes = self.brokers.values().map(|broker| broker.used_bytes).max();
        REPAIR_MARGIN_MS + 2 * used_bytes.unwrap_or(0) * 8 / (line_mbit * 1_000)
    }
}

/// Reports the partitions that accepted a write in one of the `rounds`, and had an outage later.
/// The rounds begin after the fault.
#[must_use]
pub fn outage(rounds: &[ProbeRound]) -> Option<Violation> {
    let mut failing_since_ms: BTreeMap<&String, u64> = BTreeMap::new();
    let mut stopped = BTreeSet::new();
    let mut first = None;
    for (before, round) in rounds.iter().zip(rounds.iter().skip(1)) {
        failing_since_ms.retain(|name, _| round.failed.contains(*name));
        for name in round.failed.difference(&before.failed) {
            failing_since_ms.insert(name, round.began_ms);
        }
        for (&name, &since_ms) in &failing_since_ms {
            if round.began_ms - since_ms >= OUTAGE_MS {
                stopped.insert(name);
                first = first.or(Some((name, since_ms)));
            }
        }
    }
    let (name, since_ms) = first?;
    let text = format!(
        "{} partitions accepted writes after the fault, and then none for {} s, such as {name} from {} s on",
        stopped.len(),
        OUTAGE_MS / 1_000,
        since_ms / 1_000
    );
    Some(Violation::new("writes", text))
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Brokers whose disks are `percent` full, and a partition that takes 10 % of a disk. The rack
    /// of a dead broker is `-`.
    fn state(racks: &str, percent: u64, replicas: &[i32], in_sync: &[i32]) -> ClusterState {
        let broker = |rack: char| BrokerState {
            rack,
            is_ready: true,
            used_bytes: percent * 1_000_000,
            disk_bytes: 100_000_000,
        };
        let live = (1..).zip(racks.chars()).filter(|(_, rack)| *rack != '-');
        let partition = PartitionState {
            replicas: replicas.to_vec(),
            in_sync: in_sync.to_vec(),
        };
        ClusterState {
            brokers: live.map(|(id, rack)| (id, broker(rack))).collect(),
            partitions: BTreeMap::from([("t-0".to_owned(), partition)]),
            replica_bytes: 10_000_000,
        }
    }

    fn failed(state: &ClusterState) -> Vec<&'static str> {
        state.unfinished().iter().map(|found| found.check).collect()
    }

    #[test]
    fn a_live_replica_must_catch_up_however_full_its_disk_is() {
        assert_eq!(failed(&state("abc", 90, &[1, 2, 3], &[1, 2])), ["repair"]);
        let mut in_sync = state("abc", 90, &[1, 2, 3], &[1, 2, 3]);
        assert!(failed(&in_sync).is_empty());
        in_sync.brokers.get_mut(&3).unwrap().is_ready = false;
        assert_eq!(failed(&in_sync), ["repair"]);
    }

    #[test]
    fn a_dead_replica_must_be_replaced_only_if_the_new_one_fits() {
        assert_eq!(failed(&state("ab-a", 62, &[1, 2, 3], &[1, 2])), ["repair"]);
        assert!(failed(&state("ab-a", 63, &[1, 2, 3], &[1, 2])).is_empty());
    }

    #[test]
    fn a_reassignment_that_has_started_must_end() {
        let all = [1, 2, 3, 4];
        assert_eq!(failed(&state("abca", 90, &all, &all)), ["repair"]);
    }

    #[test]
    fn replicas_may_share_a_rack_only_while_another_is_down_or_full() {
        let crowded = [1, 2, 4];
        assert_eq!(failed(&state("abca", 30, &crowded, &crowded)), ["racks"]);
        assert!(failed(&state("ab-a", 30, &crowded, &crowded)).is_empty());
        assert!(failed(&state("abca", 70, &crowded, &crowded)).is_empty());
    }

    #[test]
    fn the_time_for_a_repair_follows_the_line() {
        let limit_ms = state("abc", 50, &[], &[]).repair_limit_ms(10);
        assert_eq!(limit_ms, REPAIR_MARGIN_MS + 80_000);
    }

    /// One round every ten seconds, in which `x` is a failed write.
    fn has_outage(writes: &str) -> bool {
        let rounds = writes.char_indices().map(|(index, write)| ProbeRound {
            began_ms: index as u64 * 10_000,
            failed: BTreeSet::from_iter((write == 'x').then(|| "t-0".to_owned())),
        });
        outage(&Vec::from_iter(rounds)).is_some()
    }

    #[test]
    fn an_outage_counts_if_it_lasts_and_follows_a_successful_write() {
        assert!(has_outage("x.xxxx"));
        assert!(has_outage(".xxxx.."));
        assert!(!has_outage(".xxx.xxx"));
        assert!(!has_outage("xxxxxxx."));
    }
}

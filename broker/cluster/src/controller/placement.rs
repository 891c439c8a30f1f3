//! Collects what the placement of new partitions depends on, and checks the settings that steer it.

use crate::cluster::Cluster;
use crate::data_dir::is_same_path;
use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;
use tidelog_broker_metadata::config::{BALANCE_PAUSE, CORDONED};
use tidelog_broker_metadata::metadata::command::{Replicas, ids_of};
use tidelog_broker_metadata::metadata::placement::{Conditions, DiskLimit, LeaderRacks, home_of};
use tidelog_broker_metadata::topic_name::is_internal;
use tidelog_replication::BrokerId;

/// The conditions for new partitions of a topic with the overrides `configs`.
pub fn conditions<'a>(
    cluster: &Cluster,
    topic: &str,
    configs: &'a BTreeMap<String, String>,
) -> Conditions<'a> {
    let limit = DiskLimit(cluster.settings().broker.balance_disk_max_percent);
    let disks = cluster.node.disks().into_iter();
    let disks = disks.map(|(id, disk)| (id, disk.total_bytes, disk.free_bytes));
    Conditions {
        alive: cluster.node.alive_brokers(),
        unwritable: cluster.node.unwritable_brokers().into_keys().collect(),
        filling: filling(disks, limit),
        leader_racks: LeaderRacks::of(configs),
        is_internal: is_internal(topic),
    }
}

/// The records of new partitions. Unless the request has named their brokers, they move to the racks
/// that are down now when those return.
pub(super) fn records_of(
    cluster: &Cluster,
    sets: &[Vec<BrokerId>],
    is_manual: bool,
) -> Vec<Replicas> {
    let (image, configs) = (cluster.metadata.load(), BTreeMap::new());
    let conditions = conditions(cluster, "", &configs);
    let turns = sets.iter().zip(image.next_group as usize..);
    let records = turns.map(|(set, turn)| Replicas {
        brokers: ids_of(set),
        home: home_of(&image, &conditions, set, turn).filter(|_| !is_manual),
        ..Replicas::default()
    });
    records.collect()
}

/// The brokers above the limit, from the total and free bytes of each. There are none unless some
/// disk is clearly below it, because brokers that share a disk report it at different moments.
fn filling(
    disks: impl Iterator<Item = (BrokerId, u64, u64)>,
    limit: DiskLimit,
) -> BTreeSet<BrokerId> {
    let (mut above, mut has_alternative) = (BTreeSet::new(), false);
    for (broker, total, free) in disks {
        let used = total.saturating_sub(free);
        has_alternative |= used <= limit.goal_bytes(total);
        above.extend((used > limit.max_bytes(total)).then_some(broker));
    }
    above.retain(|_| has_alternative);
    above
}

/// Checks a new value of `cordoned.log.dirs` for `broker`.
///
/// # Errors
/// Returns the reason for the rejection.
pub fn check_cordon(cluster: &Cluster, broker: BrokerId, dirs: &str) -> Result<(), String> {
    match dirs {
        "" | "*" => Ok(()),
        _ if broker != cluster.id => Err(format!(
            "{CORDONED} must be * unless the request is sent to broker {broker} itself"
        )),
        _ if is_same_path(Path::new(dirs), cluster.data_dir()) => Ok(()),
        _ => Err(format!(
            "{CORDONED} must be * or the data directory of broker {broker}, which is {}",
            cluster.data_dir().display()
        )),
    }
}

/// Checks that `balance.pause`, if set for `broker` or for all, would apply to every controller.
///
/// # Errors
/// Returns the reason for the rejection.
pub fn check_pause(broker: Option<BrokerId>) -> Result<(), String> {
    if broker.is_some() {
        return Err(format!("{BALANCE_PAUSE} can only be set for all brokers"));
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_disk_above_the_limit_is_avoided_only_if_another_is_clearly_below_it() {
        let filling = |used: [u64; 3]| {
            let disks = (1..)
                .zip(used)
                .map(|(id, used)| (BrokerId(id), 100, 100 - used));
            Vec::from_iter(filling(disks, DiskLimit(80)).iter().map(|b| b.0))
        };
        assert_eq!(filling([81, 80, 75]), [1]);
        assert!(filling([81, 80, 79]).is_empty());
        assert!(filling([95, 95, 95]).is_empty());
    }
}

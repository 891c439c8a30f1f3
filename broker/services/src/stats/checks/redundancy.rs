//! Finds the partitions, and the metadata, that would not survive the loss of one broker or rack.

use std::collections::{BTreeMap, BTreeSet};
use tidelog_broker_api::stats::Finding;
use tidelog_broker_cluster::cluster::Cluster;
use tidelog_broker_metadata::metadata::MetadataImage;
use tidelog_replication::{BrokerId, METADATA_GROUP};

/// The first loss after which a Raft group could not be written.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Weakness {
    /// The only replica would be lost, with its records.
    SingleCopy,
    /// One broker's loss would leave no majority.
    Broker,
    /// One broker's loss would leave fewer replicas than `min.insync.replicas`.
    MinInSync,
    /// One rack's loss would leave no majority, or fewer replicas than `min.insync.replicas`.
    Rack,
    /// The replicas have one of these weaknesses until their reassignment is complete.
    Reassigning,
}

/// `racks` has the rack of each replica, and `None` for a broker without one.
fn weakness(racks: &[Option<&str>], min_in_sync: usize) -> Option<Weakness> {
    let replicas = racks.len();
    let majority = replicas / 2 + 1;
    let needed = min_in_sync.clamp(majority, replicas.max(majority));
    let in_rack_of = |rack| racks.iter().filter(|other| **other == Some(rack)).count();
    let fullest_rack = racks.iter().flatten().map(|rack| in_rack_of(*rack)).max();
    match replicas {
        0 => None,
        1 => Some(Weakness::SingleCopy),
        _ if replicas - 1 < majority => Some(Weakness::Broker),
        _ if replicas - 1 < needed => Some(Weakness::MinInSync),
        _ => (replicas - fullest_rack? < needed).then_some(Weakness::Rack),
    }
}

impl Weakness {
    /// The name of the check, what would happen to a partition, and the remedy.
    fn describe(self) -> (&'static str, &'static str, &'static str) {
        const MORE_REPLICAS: &str = "With three brokers or more, run `tidelog topic move TOPIC... \
                                     --replication-factor 3 --wait 600`.";
        match self {
            Weakness::SingleCopy => (
                "replicas",
                "would be lost with one disk, having a single replica",
                MORE_REPLICAS,
            ),
            Weakness::Broker => (
                "replicas",
                "would be unavailable after the loss of one broker, having two replicas",
                MORE_REPLICAS,
            ),
            Weakness::MinInSync => (
                "replicas",
                "would reject writes after the loss of one broker, because min.insync.replicas \
                 requires every replica",
                "Lower the setting with `tidelog topic alter TOPIC --config min.insync.replicas=2`.",
            ),
            Weakness::Reassigning => (
                "replicas",
                "would not survive the loss of one broker or rack before a running reassignment \
                 is complete",
                "Wait for the reassignments that `tidelog cluster status` shows.",
            ),
            Weakness::Rack => (
                "racks",
                "would reject writes after the loss of one rack",
                "Place the brokers in three racks or more. Then spread the replicas with `tidelog \
                 broker alter all --config balance.enable=true`.",
            ),
        }
    }
}

/// Checks every partition, and the voters of the metadata.
pub fn check(
    cluster: &Cluster,
    image: &MetadataImage,
    is_visible: &dyn Fn(&str) -> bool,
) -> Vec<Finding> {
    let settings = cluster.settings();
    let mut weak: BTreeMap<Weakness, (usize, BTreeSet<&str>)> = BTreeMap::new();
    for topic in image.topics.values() {
        let min_in_sync = settings.topic(topic).min_insync_replicas;
        for partition in &topic.partitions {
            let of = |replicas: &[BrokerId]| weakness(&racks(image, replicas), min_in_sync);
            let reassignment = partition.reassignment.as_ref();
            let found = match reassignment.and_then(|running| of(&running.original)) {
                Some(_) => Some(Weakness::Reassigning),
                None => of(partition.target()),
            };
            if let Some(weakness) = found {
                let (partitions, topics) = weak.entry(weakness).or_default();
                *partitions += 1;
                topics.insert(&topic.name);
            }
        }
    }
    let partitions = weak.into_iter().map(|(weakness, (count, topics))| {
        let (check, consequence, remedy) = weakness.describe();
        let noun = if count == 1 {
            "partition"
        } else {
            "partitions"
        };
        let visible = topics.into_iter().filter(|topic| is_visible(topic));
        Finding {
            check: check.to_owned(),
            problem: format!("{count} {noun} {consequence}."),
            remedy: remedy.to_owned(),
            brokers: Vec::new(),
            topics: visible.map(str::to_owned).collect(),
        }
    });
    let metadata = metadata_quorum(cluster, image);
    let metadata = metadata.into_iter().chain(quorum_reserve(cluster));
    metadata.chain(partitions).collect()
}

fn racks<'a>(image: &'a MetadataImage, brokers: &[BrokerId]) -> Vec<Option<&'a str>> {
    let rack = |id| image.brokers.get(id)?.rack.as_deref();
    brokers.iter().map(rack).collect()
}

fn metadata_quorum(cluster: &Cluster, image: &MetadataImage) -> Option<Finding> {
    let voters = cluster.node.members(METADATA_GROUP)?.configs.pop()?;
    let voters: Vec<BrokerId> = voters.into_iter().collect();
    let (check, lost, remedy) = match weakness(&racks(image, &voters), 1)? {
        Weakness::Rack => (
            "racks",
            "rack",
            "Run brokers in three racks or more. The seats move to them by themselves while all \
             voters are up.",
        ),
        _ => (
            "replicas",
            "broker",
            "Run three brokers or more; see docs/guides/scaling-and-upgrades.md.",
        ),
    };
    Some(Finding {
        check: check.to_owned(),
        problem: format!("The metadata quorum would not survive the loss of one {lost}."),
        remedy: remedy.to_owned(),
        brokers: voters.iter().map(|id| id.0).collect(),
        topics: Vec::new(),
    })
}

/// Reports the brokers in maintenance if there are several.
pub fn overlapping_maintenance(image: &MetadataImage) -> Option<Finding> {
    let brokers = Vec::from_iter(
        image
            .in_maintenance()
            .into_iter()
            .filter(|id| image.brokers.contains_key(id))
            .map(|id| id.0),
    );
    (brokers.len() > 1).then(|| Finding {
        check: "maintenance".to_owned(),
        problem: "Several brokers are in maintenance, and stopping them together may stop writes."
            .to_owned(),
        remedy: "Stop one broker at a time, and then run `tidelog broker maintenance ID off`."
            .to_owned(),
        brokers,
        topics: Vec::new(),
    })
}

/// Reports the voters that are down if the loss of one more would stop the metadata.
fn quorum_reserve(cluster: &Cluster) -> Option<Finding> {
    let node = &cluster.node;
    let voters = node.members(METADATA_GROUP)?.configs.pop()?;
    let alive = node.alive_brokers();
    let can_vote = |id: &BrokerId| alive.contains(id) && !node.disk_faults(*id).hangs;
    let down = voters.iter().filter(|id| !can_vote(id));
    let down: Vec<i32> = down.map(|id| id.0).collect();
    let live = voters.len() - down.len();
    if !down.is_empty() && live <= voters.len() / 2 {
        return Some(Finding {
            check: "quorum".to_owned(),
            problem: format!(
                "The metadata quorum has no majority: only {live} of its {} voters can vote.",
                voters.len()
            ),
            remedy: "Start these brokers. If they are lost for good, see \
                     docs/runbooks/lost-majority.md."
                .to_owned(),
            brokers: down,
            topics: Vec::new(),
        });
    }
    (!down.is_empty() && live <= voters.len() / 2 + 1).then(|| Finding {
        check: "quorum".to_owned(),
        problem: format!(
            "The metadata quorum has no reserve: only {live} of its {} voters can vote.",
            voters.len()
        ),
        remedy: "Start these brokers, or add others. A voter's seat goes to a live broker after \
                 broker.dead.timeout.ms, or at once after `tidelog broker decommission`."
            .to_owned(),
        brokers: down,
        topics: Vec::new(),
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_group_must_keep_its_majority_and_its_minimum_of_replicas() {
        use Weakness::*;
        // Each letter is the rack of a replica, and `-` is a replica without a rack.
        for (racks, min_in_sync, expected) in [
            ("-", 1, Some(SingleCopy)),
            ("ab", 1, Some(Broker)),
            ("---", 2, None),
            ("abc", 3, Some(MinInSync)),
            ("abc", 7, Some(MinInSync)),
            ("abc", 2, None),
            ("aab", 1, Some(Rack)),
            ("aabc", 1, Some(Rack)),
            ("aabbc", 3, None),
            ("aabbc", 4, Some(Rack)),
        ] {
            let rack = |at| Some(&racks[at..=at]).filter(|rack| *rack != "-");
            let of_replicas: Vec<_> = (0..racks.len()).map(rack).collect();
            assert_eq!(weakness(&of_replicas, min_in_sync), expected, "{racks}");
        }
    }
}

//! Finds the brokers whose disks have a fault.

use tidelog_broker_api::stats::Finding;
use tidelog_broker_cluster::cluster::Cluster;
use tidelog_replication::DiskFaults;

struct Check {
    name: &'static str,
    applies: fn(&DiskFaults) -> bool,
    problem: &'static str,
    remedy: &'static str,
}

const CHECKS: [Check; 3] = [
    Check {
        name: "disk-full",
        applies: |faults| faults.is_full,
        problem: "A broker's disk is full. It leads only the partitions that no other broker can, and \
                  those reject writes. Its other replicas fall behind.",
        remedy: "Enlarge the disk, delete topics or reduce their retention.",
    },
    Check {
        name: "disk-hangs",
        applies: |faults| faults.hangs,
        problem: "A broker's syncs hang. It leads only the partitions that no other broker can, and its \
                  replicas fall behind.",
        remedy: "Check the broker's volumes. If they do not recover, stop the broker and replace them.",
    },
    Check {
        name: "disk-failing",
        applies: |faults| faults.is_failing,
        problem: "A broker's disk keeps failing and must be replaced. The broker leads only the \
                  partitions that no other broker can.",
        remedy: "Stop the broker, and start it with a new disk. It then copies its replicas.",
    },
];

pub fn check(cluster: &Cluster) -> Vec<Finding> {
    let faults = cluster.node.unwritable_brokers();
    let finding = |check: Check| {
        let brokers = faults.iter().filter(|(_, own)| (check.applies)(own));
        let brokers: Vec<i32> = brokers.map(|(id, _)| id.0).collect();
        (!brokers.is_empty()).then(|| Finding {
            check: check.name.to_owned(),
            problem: check.problem.to_owned(),
            remedy: check.remedy.to_owned(),
            brokers,
            topics: Vec::new(),
        })
    };
    CHECKS.into_iter().filter_map(finding).collect()
}

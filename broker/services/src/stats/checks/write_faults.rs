//! Finds the brokers that cannot write.

use tidelog_broker_api::stats::Finding;
use tidelog_broker_cluster::cluster::Cluster;
use tidelog_replication::WriteFault;

/// The name of the check, the problem and the remedy.
fn describe(fault: WriteFault) -> [&'static str; 3] {
    match fault {
        WriteFault::DiskFull => [
            "disk-full",
            "A broker's disk is full. It leads only the partitions that no other broker can, and \
             those reject writes.",
            "Enlarge the disk, delete topics or reduce their retention.",
        ],
        WriteFault::SyncsHang => [
            "disk-hangs",
            "A broker's syncs hang. It leads only the partitions that no other broker can, and its \
             replicas fall behind.",
            "Check the broker's volumes. If they do not recover, stop the broker and replace them.",
        ],
    }
}

pub fn check(cluster: &Cluster) -> Vec<Finding> {
    let faults = cluster.node.unwritable_brokers();
    let finding = |fault: WriteFault| {
        let brokers = faults.iter().filter(|(_, own)| **own == fault);
        let brokers: Vec<i32> = brokers.map(|(id, _)| id.0).collect();
        let [check, problem, remedy] = describe(fault).map(str::to_owned);
        (!brokers.is_empty()).then_some(Finding {
            check,
            problem,
            remedy,
            brokers,
            topics: Vec::new(),
        })
    };
    let all = [WriteFault::DiskFull, WriteFault::SyncsHang];
    all.into_iter().filter_map(finding).collect()
}

//! Explains a status in which the broker is not ready.

use super::conflicts::GUIDE;
use super::{Detail, format_brokers};
use crate::cluster::Cluster;
use crate::formation::Formation;
use tidelog_replication::{BrokerStatus, Halt};
use tidelog_values::escape::printable;

/// One line for each reason. Empty if the state of the metadata group explains the status.
pub fn reasons(cluster: &Cluster, status: BrokerStatus, detail: Detail) -> Vec<String> {
    use BrokerStatus::*;
    let (node, formation) = (&cluster.node, Formation::of(&cluster.config));
    let refusal = cluster.admission_refusal.lock().clone();
    let refusal = refusal.filter(|_| detail == Detail::Names);
    let refusal = refusal.as_deref().unwrap_or("see the broker log");
    match status {
        OlderCopy | Conflict => match node.halt_cause() {
            Some(Halt::Conflict(how)) => vec![format!(
                "this broker has halted because of conflicting histories, and keeps its data: {}; \
                 {GUIDE}",
                printable(&how)
            )],
            _ => vec![
                format!("the data directory is an older copy, so this broker has halted; {GUIDE}"),
                format!("the cluster has not agreed to rebuild this broker yet: {refusal}"),
            ],
        },
        Replaced | Refused => {
            vec!["the cluster rejects this broker; see the broker log".to_owned()]
        }
        AwaitingSurvivors | Restoring => {
            vec!["a forced recovery is in progress, and has not reached the partitions".to_owned()]
        }
        Migrating => vec![cluster.migration_state()],
        Moved => vec![
            "this broker has moved, and serves nothing until it finds a member of its cluster: unless \
             it is a copy, name a running member in seed.brokers"
                .to_owned(),
        ],
        Checking if !node.facts().is_rebuilding => vec!["the other brokers are checking the data directory".to_owned()],
        Joining if !node.met_cluster().is_empty() => vec![format!(
            "the data directory is empty, and cluster {} has not admitted it yet: {refusal}",
            printable(&node.met_cluster())
        )],
        Joining if formation == Formation::Forbidden => vec![
            "the data directory is empty, and cluster.formation.enable is false: waiting for a \
             broker of the existing cluster"
                .to_owned(),
        ],
        Forming => {
            let mut seeds = node.missing_seeds().into_iter();
            let unwilling = seeds.find(|seed| node.peer_error(*seed).is_none());
            match unwilling {
                Some(seed) => vec![format!(
                    "no cluster is formed, because {} has met an existing cluster or has \
                     cluster.formation.enable=false",
                    format_brokers(&[seed])
                )],
                None if formation == Formation::OnRequest => vec![
                    "the data directory is empty. If the cluster exists, mount this broker's volume, \
                     or start the other brokers. To create a new cluster, run `tidelog cluster form \
                     --config FILE` once"
                        .to_owned(),
                ],
                None => Vec::new(),
            }
        }
        MetadataFrozen => vec![
            "the metadata of this broker is outdated, because its disk cannot store the election \
             of the current controller"
                .to_owned(),
        ],
        Checking | CopyingMetadata | Rebuilding => {
            let reason = |progress| format!("this broker is being rebuilt: {progress}");
            Vec::from_iter(cluster.rebuild_progress().map(reason))
        }
        Joining | Registering | Serving => Vec::new(),
    }
}

//! Reports older copies of data directories, and histories that conflict.

use super::{Detail, format_names};
use crate::cluster::Cluster;
use tidelog_broker_metadata::metadata::MetadataImage;
use tidelog_values::escape::printable;

pub const GUIDE: &str = "see docs/runbooks/conflicting-copies.md";

/// The replicas of this broker whose committed entries differ from their leaders'.
pub fn diverged_reason(cluster: &Cluster, image: &MetadataImage, detail: Detail) -> Option<String> {
    let groups = Some(cluster.node.diverged_groups()).filter(|groups| !groups.is_empty())?;
    let mut names = Vec::new();
    for topic in image.topics.values() {
        for (index, partition) in topic.partitions.iter().enumerate() {
            if groups.binary_search(&partition.group).is_ok() {
                names.push(MetadataImage::partition_dir_name(&topic.name, index));
            }
        }
    }
    Some(format!(
        "replicas and their leaders have conflicting histories, so those replicas are offline and \
         keep their data: {}; {GUIDE}",
        format_names(&names, detail)
    ))
}

/// The processes that this broker rejects, and the data that it has set aside.
pub fn notes(cluster: &Cluster) -> Vec<String> {
    let conflicts = cluster.node.conflicts().into_iter();
    let conflicts = conflicts.map(|conflict| format!("{}; {GUIDE}", printable(&conflict.reason)));
    let kept = cluster.data_dir.set_aside_names().into_iter().map(|name| {
        let name = printable(&name);
        format!(
            "data.dir holds {name}, which was set aside; delete it when you do not need its records"
        )
    });
    conflicts.chain(kept).collect()
}

//! Finds and saves the committed records with which a survivor's log cannot continue: those of an
//! unfinished copy, and those of a replica that its journal has lost. They may be the last copy.

use super::outlook::replica_dir;
use anyhow::{Context as _, Result};
use std::collections::BTreeMap;
use std::ops::Range;
use std::path::Path;
use std::sync::Arc;
use tidelog_broker_cluster::cluster::Cluster;
use tidelog_broker_metadata::metadata::MetadataImage;
use tidelog_proto_recovery::{SetAside, set_aside_dir};
use tidelog_replication::{BrokerId, GroupId};
use tidelog_storage::log::former;

/// What happens to the records.
#[derive(Clone, Copy)]
pub enum Action {
    Preview,
    /// The recovery with this number moves them. The replicas must be closed.
    Move(u64),
}

/// The records of `groups` on this broker, by Raft group.
pub async fn collect(
    cluster: &Arc<Cluster>,
    image: &MetadataImage,
    groups: &[GroupId],
    action: Action,
) -> Result<BTreeMap<u64, SetAside>> {
    let groups = std::collections::BTreeSet::from_iter(groups);
    let mut replicas = Vec::new();
    for topic in image.topics.values() {
        let partitions = topic.partitions.iter().enumerate();
        for (index, meta) in partitions.filter(|(_, meta)| groups.contains(&meta.group)) {
            replicas.push((
                meta.group,
                replica_dir(cluster.data_dir(), &topic.name, index),
            ));
        }
    }
    let (host, cluster) = (cluster.node.host(), cluster.clone());
    let work = move || {
        let mut found = BTreeMap::new();
        for (group, dir) in replicas {
            let offsets = of_replica(&cluster, group, &dir, action);
            let offsets = offsets.with_context(|| format!("cannot save {}", dir.display()))?;
            found.extend(offsets.map(|offsets| (group.0, describe(cluster.id, offsets))));
        }
        Ok(found)
    };
    host.spawn_blocking(work).await?
}

fn of_replica(
    cluster: &Cluster,
    group: GroupId,
    dir: &Path,
    action: Action,
) -> Result<Option<Range<i64>>> {
    let log = cluster.node.checkpointed_log(group, dir)?;
    let end = log.map(|log| log.end_offset);
    let Action::Move(number) = action else {
        return Ok(former::extent(dir, end)?);
    };
    let to = cluster.data_dir().join(set_aside_dir(number));
    let to = to.join(dir.file_name().unwrap_or_default());
    let moved = former::set_aside(dir, end, &to)?;
    if let Some(offsets) = &moved {
        tracing::warn!(
            "the forced recovery cannot continue with the offsets {} to {} in {}, which may be their \
             last copy; `tidelog log dump` reads them",
            offsets.start,
            offsets.end - 1,
            to.display()
        );
    }
    Ok(moved)
}

/// The entry of a plan or a report for these `offsets` on `broker`.
pub fn describe(broker: BrokerId, offsets: Range<i64>) -> SetAside {
    SetAside {
        broker: broker.0,
        start_offset: offsets.start,
        end_offset: offsets.end,
    }
}

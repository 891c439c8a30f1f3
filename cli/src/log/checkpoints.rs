//! Compares the end of each replica with its checkpoint in the journal. The segments alone do not show
//! whether a short end is an incomplete write, or has lost bytes that were synced.

use anyhow::{Context, Result};
use serde_json::Value;
use std::collections::BTreeSet;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use tidelog_broker::metadata::MetadataImage;
use tidelog_broker::metadata::state_machine::{Hooks, StateMachine};
use tidelog_replication::forced::StoredReplicas;
use tidelog_replication::state_files::{IDENTITY, PARTITIONS};
use tidelog_replication::{BrokerId, ReplicationError, replica_dir};
use tidelog_storage::error::StorageError;
use tidelog_storage::log::inspect::SHORT_LOG;
use tokio::sync::watch;

/// A replica whose valid batches end before its checkpoint.
#[derive(PartialEq, Eq, PartialOrd, Ord)]
pub struct ShortReplica {
    pub dir: PathBuf,
    pub reason: String,
}

/// The short replicas of the data directory `data`, whose journal files are in `journal`.
///
/// # Errors
/// Fails if the journal, the metadata in it or a state file cannot be read.
pub fn short_replicas(data: &Path, journal: &Path, in_use: bool) -> Result<BTreeSet<ShortReplica>> {
    if !in_use {
        return compare(data, journal);
    }
    // A running broker deletes files while they are read, so only what occurs twice counts.
    let attempt = || compare(data, journal).or_else(|_| compare(data, journal));
    let mut short = attempt()?;
    if !short.is_empty() {
        let again = attempt()?;
        short.retain(|replica| again.contains(replica));
    }
    Ok(short)
}

fn compare(data: &Path, journal: &Path) -> Result<BTreeSet<ShortReplica>> {
    let broker = broker_id(data).context("read broker.json")?;
    // The incarnation only selects what is known about the peers, which is not needed here.
    let stored = StoredReplicas::read(data, journal, broker, 0)?;
    let image = metadata(&stored)?;
    let mut short = BTreeSet::new();
    for topic in image.topics.values() {
        for (index, partition) in topic.partitions.iter().enumerate() {
            let name = MetadataImage::partition_dir_name(&topic.name, index);
            let dir = replica_dir::locate(&data.join(PARTITIONS).join(name))?;
            // A replica's files can be deleted before its removal is in the journal.
            if !partition.replicas.contains(&broker) || !dir.is_dir() {
                continue;
            }
            // The scan of the segments reports the files that cannot be read.
            if let Err(ReplicationError::Storage(StorageError::Corrupt { reason, .. })) =
                stored.check_segments(partition.group, &dir)
                && reason.starts_with(SHORT_LOG)
            {
                short.insert(ShortReplica { dir, reason });
            }
        }
    }
    Ok(short)
}

fn broker_id(data: &Path) -> Result<BrokerId> {
    let identity: Value = serde_json::from_slice(&std::fs::read(data.join(IDENTITY))?)?;
    let id = identity["broker_id"].as_i64().context("no broker_id")?;
    Ok(BrokerId(i32::try_from(id)?))
}

/// Replays the stored metadata in memory. It says which directory belongs to which Raft group.
fn metadata(stored: &StoredReplicas) -> Result<MetadataImage> {
    let (sender, image) = watch::channel(MetadataImage::default());
    let hooks = Hooks {
        persist_version: Box::new(|_| Ok(())),
        on_image: Box::new(move |published: &MetadataImage| {
            sender.send_replace(published.clone());
        }),
        failed: watch::Sender::default(),
    };
    let mut machine = StateMachine::new(Arc::default(), watch::Sender::default(), hooks);
    stored.load_metadata(&mut machine)?;
    Ok(image.borrow().clone())
}

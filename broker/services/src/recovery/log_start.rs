//! Gives a partition without a survivor its first offset, so that no consumer group skips records and
//! no offset of an uploaded record is used again.

use crate::tiering;
use std::sync::Arc;
use tidelog_broker_cluster::cluster::Cluster;
use tidelog_broker_metadata::metadata::Topic;
use tidelog_replication::{Partition, Role};
use tidelog_storage::batch::rebuild::filler;
use tidelog_storage::log::RemoteChange;

/// A client can commit any offset. One above this is no real position, and would leave too few.
const OFFSET_MAX: i64 = 1 << 60;

/// Makes the empty log begin with its objects in remote storage, and end no lower than
/// `highest_commit`. Does nothing that is already done.
pub async fn set(
    cluster: &Arc<Cluster>,
    topic: &Arc<Topic>,
    partition: &Arc<Partition>,
    highest_commit: Option<i64>,
) -> Result<(), String> {
    let log = partition.log();
    let commit = highest_commit.filter(|offset| (0..=OFFSET_MAX).contains(offset));
    let commit = commit.unwrap_or(0);
    let Role::Leader { epoch, .. } = partition.role() else {
        return Err("the leader has changed".to_owned());
    };
    if log.log_end_offset() == 0 && !log.remote_summary().is_adopted {
        let mut adoption = tiering::forced::stored_objects(cluster, topic, partition).await?;
        if adoption.ranges.is_empty() {
            adoption.start_offset = commit;
        }
        if adoption.end_offset() > 0 || topic.is_recovered(partition.spec().partition) {
            let change = RemoteChange::Adopted(adoption);
            let proposed = partition.propose_remote(epoch, &change).await;
            proposed.map_err(|error| error.to_string())?;
        }
    }
    let ended = tiering::cut::write_markers(partition, epoch).await;
    ended.map_err(|error| error.to_string())?;
    // The records after the last object were consumed, but not uploaded.
    let end = log.log_end_offset();
    if (1..=i64::from(i32::MAX)).contains(&(commit - end)) {
        let filled = partition.propose_fenced(filler(end, commit - 1, epoch).into());
        filled.await.map_err(|error| error.to_string())?;
    }
    Ok(())
}

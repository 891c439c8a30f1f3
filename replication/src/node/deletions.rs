//! Frees the space of deleted and uploaded records on followers that are behind.
//!
//! Such a replica would reach the deletion only after records for which it may have no space. It
//! therefore asks its leader, whose log start is committed. A start after a crash also knows a later log
//! start than its applied entries, so no entry's effect depends on that.

use crate::partition::Partition;
use crate::registry::NodeShared;
use futures_util::{StreamExt as _, stream};
use std::sync::Arc;
use std::time::Duration;
use tidelog_proto_peer::peer::{self as wire, message::Body};
use tidelog_storage::error::StorageError;
use tidelog_storage::ids::GroupId;
use tokio::time::sleep_until;

const INTERVAL: Duration = Duration::from_secs(1);
const REQUEST_TIMEOUT: Duration = Duration::from_secs(2);
const REQUESTS_MAX: usize = 32;

pub async fn run(shared: Arc<NodeShared>) {
    let me = shared.transport.identity.broker;
    loop {
        sleep_until(shared.transport.next_tick(INTERVAL)).await;
        // A healthy broker does not scan its replicas.
        let faults = shared.disks.of(me).faults;
        if !faults.is_full && shared.copy_scheduler.backlogs.lock().is_empty() {
            continue;
        }
        let mut behind = shared.partitions();
        behind.retain(|partition| partition.group.waits_for_disk() || partition.group.is_copying());
        behind.sort_unstable_by_key(|partition| partition.group.id);
        stream::iter(behind)
            .for_each_concurrent(REQUESTS_MAX, async |partition| {
                let (id, log) = (partition.group.id, partition.log().clone());
                if !faults.is_full && log.local_start_offset() >= log.log_end_offset() {
                    return;
                }
                // Without a leader, the former segments may be the last copy of their records.
                let has_leader = follow_leader(&shared, partition, faults.is_full).await;
                if has_leader.is_some() && faults.is_full {
                    free(&shared, id, move || log.drop_oldest_former()).await;
                }
            })
            .await;
    }
}

/// `None` if no leader responds. Uploaded records are dropped only if `is_full`, because local retention may want them.
async fn follow_leader(
    shared: &NodeShared,
    partition: Arc<Partition>,
    is_full: bool,
) -> Option<()> {
    let (group, log) = (partition.group.clone(), partition.log().clone());
    // A replica that has failed, perhaps with another history, knows no leader.
    let leader = shared.transport.peer(group.leader().0?)?;
    let applied = group.machine.applied_index();
    let read = Body::ReadLog(wire::ReadLog {
        omits_batches: true,
        ..Default::default()
    });
    let reply = leader.request(group.id.0, read, REQUEST_TIMEOUT).await;
    let Ok(Body::ReadLogReply(reply)) = reply else {
        return None;
    };
    let machine = group.machine.clone();
    let delete = move || {
        if log.local_start_offset() >= log.log_end_offset() {
            return Ok(());
        }
        log.delete_below(reply.log_start_offset)?;
        // The entries in between may have turned tiering off.
        match is_full && machine.applied_index() == applied {
            true => log.drop_uploaded(reply.local_start_offset),
            false => Ok(()),
        }
    };
    free(shared, group.id, delete).await;
    Some(())
}

/// The next round repeats `work` if it fails.
async fn free(
    shared: &NodeShared,
    group: GroupId,
    work: impl FnOnce() -> Result<(), StorageError> + Send + 'static,
) {
    if let Ok(Err(error)) = shared.transport.host.spawn_blocking(work).await {
        tracing::debug!(group = group.0, "cannot delete records yet: {error}");
    }
}

//! What the broker needs for the forced recovery of partitions: it closes their replicas, collects
//! the reports, and opens each with the choice in its [`crate::PartitionSpec`].

use super::{Node, malformed};
use crate::boxed;
use crate::error::ReplicationError;
use crate::forced::{MetadataRecovery, RecoveryOrder, ReplicaReport, closed};
use crate::group::RaftGroup;
use crate::group::checkpoint::checkpoint_durably;
use crate::ids::METADATA_GROUP;
use crate::raft::forced::StoredState;
use crate::raft::types::{Payload, RaftEntry, end_of};
use crate::registry::NodeShared;
use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;
use tidelog_proto_peer::peer::{self as wire, RecoveryReply, message::Body};
use tidelog_storage::batch::BatchHeader;
use tidelog_storage::ids::GroupId;
use tidelog_storage::log::inspect::LogSummary;

const CONFIRMATION_TIMEOUT: Duration = Duration::from_secs(2);
const ORDER_CHECK_INTERVAL: Duration = Duration::from_secs(1);

/// This broker's response to a query.
pub(super) async fn reply(shared: &NodeShared) -> RecoveryReply {
    let has_controller = has_controller(shared).await;
    // Read before the hello, because a survivor adds the recovery before it clears this.
    let pending = shared.transport.history.pending();
    RecoveryReply {
        hello: Some(shared.transport.hello()),
        has_controller,
        pending,
    }
}

/// Cancels an order that was stored while this broker was running, once the cluster has a controller
/// again. At a later start the order would give up all that the cluster has acknowledged since.
pub(super) async fn cancel_needless_orders(shared: Arc<NodeShared>, data_dir: PathBuf) {
    let path = RecoveryOrder::path(&data_dir);
    loop {
        tokio::time::sleep(ORDER_CHECK_INTERVAL).await;
        let order = path.clone();
        let exists = shared.transport.host.spawn_blocking(move || order.exists());
        if exists.await.unwrap_or(false) && has_controller(&shared).await {
            let data_dir = data_dir.clone();
            let cancel =
                move || RecoveryOrder::cancel(&data_dir, "the cluster has a controller again");
            if let Ok(Err(error)) = shared.transport.host.spawn_blocking(cancel).await {
                tracing::warn!("cannot remove {}: {error}", path.display());
            }
        }
    }
}

async fn has_controller(shared: &NodeShared) -> bool {
    let Some(group) = shared.group(METADATA_GROUP) else {
        return false;
    };
    if group.is_leader() {
        return group.barrier(CONFIRMATION_TIMEOUT).await.is_some();
    }
    let Some(leader) = group.leader().0.and_then(|id| shared.transport.peer(id)) else {
        return false;
    };
    let request = Body::Barrier(wire::Barrier {});
    let reply = leader.request(METADATA_GROUP.0, request, CONFIRMATION_TIMEOUT);
    matches!(reply.await, Ok(Body::BarrierReply(_)))
}

impl Node {
    /// The forced recoveries of the metadata group that this broker has been through, oldest first.
    pub fn metadata_recoveries(&self) -> Vec<MetadataRecovery> {
        self.shared.transport.history.recoveries()
    }

    /// Stops a replica and keeps its data, as a restart does. A partial snapshot is not used when the
    /// replica is opened again.
    ///
    /// # Errors
    /// Fails if the replica cannot be checkpointed. It is then stopped, and the call can be repeated.
    #[boxed]
    pub async fn close_replica(&self, group: GroupId) -> Result<(), ReplicationError> {
        // A replica that is not rebuilt yet must still count as such in its report.
        if self.shared.group(group).is_some() {
            self.shared.rebuild.clear_all_open();
        }
        self.shared.partitions.write().remove(&group);
        let open = self.shared.groups.write().remove(&group);
        if let Some(open) = open {
            open.guard.begin_leave();
            open.stop().await;
            self.shared.leaders.record_resignation(group);
        }
        let Some((log, machine)) = self.shared.logs.read().get(&group).cloned() else {
            return Ok(());
        };
        let shared = self.shared.clone();
        let close = move || {
            machine.checkpoint_finally(&log, |applied, state| {
                // Under the lock, so that the journal's checkpoint finds the group in one of the two
                // places, or is followed by these records.
                let mut closed = shared.recovered.lock();
                closed.insert(group, log.close(applied, state));
                shared.logs.write().remove(&group);
            })
        };
        let closed = self.host().spawn_blocking(close).await;
        Ok(closed.map_err(|error| ReplicationError::Rejected(error.to_string()))??)
    }

    /// Makes the applied metadata, the fence and the state of all closed replicas durable. After a
    /// restart, this broker then closes the same replicas again before they can take part.
    ///
    /// # Errors
    /// Fails if the data directory cannot be written.
    #[boxed]
    pub async fn sync_for_recovery(&self) -> io::Result<()> {
        let (transport, metadata) = (&self.shared.transport, self.metadata.clone());
        transport.fence.sync(&transport.host).await?;
        let checkpoint = move || checkpoint_durably(&metadata.log, &metadata.machine);
        let checkpointed = self.host().spawn_blocking(checkpoint).await;
        checkpointed.map_err(io::Error::other)?
    }

    /// Whether the replica is running, or has not been closed completely.
    pub fn is_open(&self, group: GroupId) -> bool {
        self.shared.logs.read().contains_key(&group)
    }

    /// The state of a replica, which is empty if this broker has none. It is final only if the
    /// replica is closed.
    ///
    /// # Errors
    /// Fails if the stored state cannot be decoded.
    pub fn report(&self, group: GroupId) -> Result<ReplicaReport, ReplicationError> {
        // A directory that was replaced lacks what its successor has acknowledged, like an empty one.
        let is_rebuilding =
            self.facts().is_rebuilding || self.shared.transport.history.was_replaced();
        if let Some(open) = self.shared.group(group) {
            return Ok(report_of_open(&open, is_rebuilding));
        }
        match self.shared.recovered.lock().get(&group) {
            Some(stored) => closed::report(stored, is_rebuilding).map_err(|e| malformed(group, &e)),
            None => Ok(ReplicaReport::default()),
        }
    }

    /// The log in `dir` as the replica would have it if it were closed and opened again. `None` if this
    /// broker has no such replica. Blocks on the disk.
    ///
    /// # Errors
    /// Fails if the stored state cannot be decoded, or the directory cannot be read.
    pub fn checkpointed_log(
        &self,
        group: GroupId,
        dir: &Path,
    ) -> Result<Option<LogSummary>, ReplicationError> {
        let checkpoint = match self.partition(group) {
            Some(open) => Some(open.log.checkpoint_preview().into()),
            None => match self.shared.recovered.lock().get(&group) {
                Some(stored) => closed::machine_state(stored).map_err(|e| malformed(group, &e))?,
                None if self.is_open(group) => {
                    let reason = "the replica is being opened or closed".to_owned();
                    return Err(ReplicationError::Rejected(reason));
                }
                None => return Ok(None),
            },
        };
        Ok(Some(LogSummary::read(dir, checkpoint.as_deref())?))
    }

    /// The record batches in a running replica's Raft log that it has not applied.
    pub fn unapplied_batches(&self, group: GroupId) -> Vec<BatchHeader> {
        let entries = self.shared.group(group).and_then(|open| {
            let start = end_of(open.machine.applied_log_id());
            open.log.read(start, u64::MAX, usize::MAX)
        });
        let header = |entry: RaftEntry| match entry.payload {
            Payload::Normal(command) => BatchHeader::parse(command.batch()?.0).ok(),
            _ => None,
        };
        entries.into_iter().flatten().filter_map(header).collect()
    }

    /// How many replicas are certain to have an entry that the group commits: a majority of its
    /// voters. `None` if this broker has no replica of it.
    pub fn majority_size(&self, group: GroupId) -> Option<usize> {
        self.shared.group(group)?.inspect(|raft| {
            let configs = raft.members().configs.iter();
            configs.map(|voters| voters.len() / 2 + 1).max()
        })
    }
}

fn report_of_open(group: &RaftGroup, is_rebuilding: bool) -> ReplicaReport {
    let applied = group.machine.applied_log_id();
    let membership = group.inspect(|raft| raft.membership().clone());
    let state = StoredState {
        vote: group.log.vote(),
        floor: group.log.floor().1,
        applied,
        membership: &membership,
        is_rebuilding,
    };
    state.report(group.log.ids_after(applied).into_iter())
}

//! One replica of one partition.
//!
//! `in_sync` decides which followers are in sync, `log_end` whether the replica may report the end
//! of its log to a consumer, and `repair` replaces corrupt records with data from another replica,
//! when `repairs` finds that due. `remote` has the operations of tiered storage, and `mirror` those of cluster links.
//! `append_time` orders the times that the leader gives to batches, and `erase` removes erased records.

mod append_time;
mod copy_source;
mod erase;
pub(crate) mod in_sync;
pub mod log_end;
mod loose_offsets;
mod mirror;
mod remote;
mod repair;
pub(crate) mod repairs;

use crate::boxed;
use crate::group::RaftGroup;
use crate::group::offset_prediction::OffsetPrediction;
use crate::status::BrokerAction;
use in_sync::Tracker;

use crate::group::checkpoint::checkpoint_for_rewrite;
use crate::raft::forced::ForcedStart;
use crate::raft::types::{Command, Reply};
use crate::transport::Transport;
use crate::{BrokerId, GroupId, ProposeError};
use bytes::Bytes;
use parking_lot::Mutex;
use std::path::PathBuf;
use std::pin::Pin;
use std::sync::Arc;
use std::sync::atomic::AtomicBool;
use tidelog_storage::batch::BatchHeader;
use tidelog_storage::error::StorageError;
use tidelog_storage::log::{
    CompactionReport, CompactionRun, LogConfig, OffsetSet, PartitionLog, ProducerExpiry,
    ShareChange,
};
use tokio::sync::Notify;

/// Parameters for opening a replica. `replicas[0]` is the preferred leader, and `founders[0]`
/// bootstraps the group.
#[derive(Debug, Clone)]
pub struct PartitionSpec {
    pub group: GroupId,
    pub topic: String,
    pub topic_id: [u8; 16],
    pub partition: i32,
    /// The usual directory; see [`crate::replica_dir`].
    pub dir: PathBuf,
    pub replicas: Vec<BrokerId>,
    /// The group's initial voters, if this broker has had a replica ever since. Empty on a replica
    /// that was added later, which learns from the others and never bootstraps.
    pub initial_voters: Vec<BrokerId>,
    /// Whether producers that have never written to this partition must start at sequence 0. The
    /// same on all replicas, and never changed.
    pub first_sequences: bool,
    /// Whether a new log is a mirror. The same on all replicas, and never changed.
    pub begins_as_mirror: bool,
    /// The beginning of the group's new history, during its forced recovery.
    pub forced: Option<ForcedStart>,
    pub config: LogConfig,
}

/// The result of a committed produce request for one partition.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Appended {
    /// Offset of the first record; for a duplicate, the offset it got the first time.
    pub base_offset: i64,
    pub log_start_offset: i64,
    /// Set by [`Partition::in_time_order`]. For a duplicate, it is not the time of the original.
    pub append_time_ms: Option<i64>,
}

/// Resolves when the command is committed and applied locally, or rejected.
pub type Proposal = Pin<Box<dyn Future<Output = Result<Appended, ProposeError>> + Send>>;

/// Like [`Proposal`], for a change to a share group's state.
pub type ShareProposal = Pin<Box<dyn Future<Output = Result<u64, ProposeError>> + Send>>;

/// This replica's role in its group.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Role {
    /// Leads in `epoch`. `ready` once it has applied everything committed in earlier epochs; only
    /// then may it serve reads and writes as leader.
    Leader { epoch: i32, ready: bool },
    Follower {
        leader: Option<BrokerId>,
        epoch: i32,
    },
}

/// Handle of one replica; cheap to clone behind `Arc`.
pub struct Partition {
    pub(crate) spec: PartitionSpec,
    pub(crate) log: Arc<PartitionLog>,
    pub(crate) group: Arc<RaftGroup>,
    pub(crate) transport: Arc<Transport>,
    /// Predicts the offsets of in-flight batches.
    pub(crate) offset_prediction: OffsetPrediction,
    /// Locked before `offset_prediction`.
    pub(crate) append_clock: Mutex<append_time::AppendClock>,
    pub(crate) copy_cursors: copy_source::Cursors,
    pub(crate) repairs: Arc<repairs::Repairs>,
    /// Held during a repair.
    pub(crate) repairing: tokio::sync::Mutex<()>,
    /// Held while this replica writes an object to remote storage and lists it, so that an erasure can
    /// tell which objects are orphans.
    pub uploading: tokio::sync::Mutex<()>,
    /// The followers' progress while this replica leads. Locked before the group's state.
    pub(crate) in_sync: Mutex<Tracker>,
    /// A check of the in-sync replicas is queued.
    pub(crate) is_check_queued: AtomicBool,
    pub(crate) end_check: Arc<crate::partition::log_end::EndCheck>,
}

impl Partition {
    /// The parameters that the replica was opened with.
    pub fn spec(&self) -> &PartitionSpec {
        &self.spec
    }

    /// The committed log: read from it, never append to it directly.
    pub fn log(&self) -> &Arc<PartitionLog> {
        &self.log
    }

    /// Proposes one validated v2 record batch. The order of calls is the order in the log. The call
    /// itself does not wait; the future resolves after commit and apply.
    pub fn propose(&self, batch: Bytes) -> Proposal {
        self.propose_command(Command::Produce(batch))
    }

    /// Like [`Partition::propose`], and fails with [`ProposeError::NotLeader`] unless the batch is
    /// written in the leader epoch `epoch`. No other leader's entry can then lie between the batch and
    /// what the proposer has read in that epoch.
    pub fn propose_in_epoch(&self, batch: Bytes, epoch: i32) -> Proposal {
        self.propose_in_order(Command::Produce(batch), None, Some(epoch))
            .0
    }

    /// Like [`Partition::propose`], and calls `on_offset` with the batch's predicted offset if that
    /// is all but certain. Commands that the callback proposes for this partition are written
    /// together with the batch. The offset is confirmed only once the batch is committed. `header`
    /// is the batch's header.
    pub fn propose_with_offset(
        &self,
        batch: Bytes,
        header: &BatchHeader,
        on_offset: impl FnOnce(i64),
    ) -> Proposal {
        if !matches!(self.role(), Role::Leader { ready: true, .. }) {
            return self.propose(batch);
        }
        self.group.batch_proposals(|| {
            let command = Command::Produce(batch);
            let (proposal, predicted) = self.propose_in_order(command, Some(header), None);
            if let Some(offset) = predicted {
                on_offset(offset);
            }
            proposal
        })
    }

    /// Proposes a batch that takes effect only at the offset and leader epoch in its header
    /// (neither is covered by the checksum). This guarantees a proposer with state derived from the
    /// log that no foreign record, failed record of its own or leader change lies between that
    /// state and the batch. A mismatch fails with [`ProposeError::NotLeader`].
    pub fn propose_fenced(&self, batch: Bytes) -> Proposal {
        self.propose_command(Command::ProduceFenced(batch))
    }

    /// Whether this replica still leads in `epoch`, as confirmed by a majority within the lease. A
    /// leader must check this before serving a read from memory. Also `false` if it cannot be
    /// confirmed in time.
    #[boxed]
    pub async fn confirm_leader(&self, epoch: i32) -> bool {
        self.group.confirm_leader(epoch).await
    }

    /// Like [`Partition::propose`], for a transactional batch after the coordinator has verified
    /// that the transaction includes this partition. `last_marker` is the result of
    /// [`PartitionLog::transaction_status`] from before the verification. `keeps_sequence` is as
    /// in [`BatchOrigin::Verified`](tidelog_storage::log::BatchOrigin).
    pub fn propose_verified(
        &self,
        batch: Bytes,
        last_marker: Option<i64>,
        keeps_sequence: bool,
    ) -> Proposal {
        self.propose_command(Command::ProduceVerified {
            last_marker,
            keeps_sequence,
            batch,
        })
    }

    /// Proposes the control batch that ends a transaction here; `bumped` as in
    /// [`BatchOrigin::Coordinator`](tidelog_storage::log::BatchOrigin).
    pub fn propose_marker(&self, batch: Bytes, bumped: bool) -> Proposal {
        self.propose_command(Command::Marker { bumped, batch })
    }

    /// Expires idle or excess producer state on all replicas.
    #[boxed]
    pub async fn propose_expiry(&self, expiry: ProducerExpiry) -> Result<(), ProposeError> {
        if !matches!(self.role(), Role::Leader { ready: true, .. }) {
            return Err(ProposeError::NotLeader { leader: None });
        }
        let proposal = self.group.propose(Command::ExpireProducers(expiry));
        self.queue_in_sync_check();
        proposal.await.map(|_| ())
    }

    /// Moves the log start offset forward on all replicas (DeleteRecords, retention). A mirror takes its
    /// start from the source, and a sealed log must keep the records that it has handed over.
    pub fn propose_log_start(&self, offset: i64) -> Proposal {
        if offset > 0
            && let Some(rejection) = self.log.mirror_status().rejection()
        {
            return Box::pin(std::future::ready(Err(ProposeError::Rejected(rejection))));
        }
        self.propose_command(Command::LogStart(offset))
    }

    /// Proposes a change to a share group's state. The order of calls is the order in the log.
    /// Resolves to the index at which the share group was last taken over, or 0 if its state is
    /// deleted. Fails with [`ProposeError::NotLeader`] if the change is based on a stale version.
    pub fn propose_share(&self, change: &ShareChange) -> ShareProposal {
        let (leader, _) = self.group.leader();
        if leader != Some(self.transport.identity.broker) {
            return Box::pin(std::future::ready(Err(ProposeError::NotLeader { leader })));
        }
        let proposal = self.group.propose(Command::Share(change.to_bytes()));
        self.queue_in_sync_check();
        Box::pin(async move {
            match proposal.await? {
                Reply::Share(Some(since)) => Ok(since),
                Reply::Share(None) => Err(ProposeError::NotLeader { leader: None }),
                _ => Err(ProposeError::OutcomeUnknown),
            }
        })
    }

    fn propose_command(&self, command: Command) -> Proposal {
        self.propose_in_order(command, None, None).0
    }

    /// Pass the `header` of a client batch to have [`OffsetPrediction`] predict its offset.
    fn propose_in_order(
        &self,
        command: Command,
        header: Option<&BatchHeader>,
        epoch: Option<i32>,
    ) -> (Proposal, Option<i64>) {
        let (leader, _) = self.group.leader();
        if leader != Some(self.transport.identity.broker) {
            let rejected = std::future::ready(Err(ProposeError::NotLeader { leader }));
            return (Box::pin(rejected), None);
        }
        let mut end = self.offset_prediction.lock();
        let (in_flight, predicted) = match command.batch() {
            Some(_) => {
                let (in_flight, predicted) =
                    self.offset_prediction.add(&mut end, &self.log, header);
                (Some(in_flight), predicted)
            }
            None => (None, None),
        };
        let proposal = self.group.propose_tracked(command, in_flight, epoch);
        drop(end);
        self.queue_in_sync_check();
        let proposal = Box::pin(async move {
            match proposal.await? {
                Reply::Appended {
                    base_offset,
                    log_start_offset,
                } => Ok(Appended {
                    base_offset,
                    log_start_offset,
                    append_time_ms: None,
                }),
                Reply::Rejected(rejection) => Err(ProposeError::Rejected(rejection)),
                Reply::Fenced => Err(ProposeError::NotLeader { leader: None }),
                Reply::None | Reply::Share(_) | Reply::Remote(_) | Reply::Metadata { .. } => {
                    Err(ProposeError::OutcomeUnknown)
                }
            }
        });
        (proposal, predicted)
    }

    /// Compacts the log's closed segments. Blocks on the disk for a long time, so run it on a
    /// dedicated thread. Overrides `run.closed_before`.
    ///
    /// # Errors
    /// [`StorageError::DiskFull`], and I/O errors.
    pub fn compact(&self, run: &CompactionRun<'_>) -> Result<CompactionReport, StorageError> {
        self.log.compact(&self.prepare_rewrite(run)?)
    }

    /// Removes the batches within `finished` from the log's closed segments, in the same way as
    /// [`Partition::compact`].
    ///
    /// # Errors
    /// [`StorageError::DiskFull`], and I/O errors.
    pub fn remove_finished(
        &self,
        finished: &OffsetSet,
        run: &CompactionRun<'_>,
    ) -> Result<CompactionReport, StorageError> {
        let run = self.prepare_rewrite(run)?;
        self.log.remove_finished(finished, &run)
    }

    fn prepare_rewrite<'a>(
        &self,
        run: &CompactionRun<'a>,
    ) -> Result<CompactionRun<'a>, StorageError> {
        let closed_before = self.log.active_base_offset();
        // A crash must not restore a checkpoint that describes one of these segments before
        // compaction.
        let checkpoint = || checkpoint_for_rewrite(&self.group, &self.log);
        self.log.release_closed_segments(checkpoint)?;
        Ok(CompactionRun {
            closed_before,
            ..*run
        })
    }

    /// For tests: makes this replica's Raft core panic.
    #[cfg(debug_assertions)]
    #[doc(hidden)]
    #[boxed]
    pub async fn inject_panic(&self) {
        self.group
            .with_core(|_, _| panic!("panic injected by a test"));
    }

    /// For tests: starts a leader transfer, whether or not any replica receives it.
    #[cfg(debug_assertions)]
    #[doc(hidden)]
    #[boxed]
    pub async fn begin_leader_transfer(&self, to: BrokerId) {
        self.group.transfer_leader(to);
    }

    /// For tests: makes the replica vote for a candidate that then disappears.
    #[cfg(debug_assertions)]
    #[doc(hidden)]
    #[boxed]
    pub async fn vote_for(&self, broker: BrokerId) {
        self.group.vote_for(broker);
    }

    /// For tests: makes the replica hear from a leader without receiving any entries.
    #[cfg(debug_assertions)]
    #[doc(hidden)]
    #[boxed]
    pub async fn receive_probe_from(&self, leader: BrokerId) {
        self.group.receive_probe_from(leader);
    }

    /// For tests: makes the leader append a configuration with `voters`, whether or not it is
    /// replicated.
    #[cfg(debug_assertions)]
    #[doc(hidden)]
    #[boxed]
    pub async fn begin_change(&self, voters: &[BrokerId]) {
        self.group.begin_change(voters).await;
    }

    /// False if the replica's records may belong to another history than the cluster's.
    pub fn may_serve(&self) -> bool {
        !self.group.has_diverged() && self.transport.status.permits(BrokerAction::UseData)
    }

    pub fn role(&self) -> Role {
        let (leader, epoch) = self.group.leader();
        if leader == Some(self.transport.identity.broker) {
            Role::Leader {
                epoch,
                ready: self.group.is_ready_leader(),
            }
        } else {
            Role::Follower { leader, epoch }
        }
    }

    /// Whether this is a follower that has all of its leader's log except for in-flight entries.
    /// Any other follower may lack records acknowledged long ago: after a restart it has only those
    /// of its last checkpoint.
    pub fn is_caught_up_follower(&self) -> bool {
        self.group.is_caught_up() && self.has_checked_end()
    }

    /// `waiter` is notified once after the next change of the high watermark, log start offset or
    /// leadership of this replica. Register first, then check the state, then wait.
    pub fn notify_on_change(&self, waiter: &Arc<Notify>) {
        self.group.machine.waiters.register(waiter);
    }
}

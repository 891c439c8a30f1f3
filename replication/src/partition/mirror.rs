//! The operations of cluster linking on one replica.

use super::{Partition, Proposal};
use crate::raft::types::Command;
use crate::{ProposeError, boxed};
use bytes::Bytes;
use tidelog_storage::log::MirrorChange;
use tokio::time::Instant;

impl Partition {
    /// Proposes batches of the source, whose checksums are verified. Each fails with
    /// [`ProposeError::NotLeader`] unless the log is a mirror that ends where the batch begins, and
    /// the batch's leader epoch is below this leader's.
    pub fn propose_mirrored(&self, batches: Vec<Bytes>) -> Vec<Proposal> {
        let propose = |batch| self.propose_command(Command::Mirrored(batch));
        self.group
            .batch_proposals(|| batches.into_iter().map(propose).collect())
    }

    /// Moves the start of a mirror, as [`Partition::propose_log_start`] does for other logs.
    pub fn propose_mirrored_start(&self, offset: i64) -> Proposal {
        self.propose_command(Command::LogStart(offset))
    }

    /// The log's state shows whether the change had an effect.
    ///
    /// # Errors
    /// After any error but [`ProposeError::NotLeader`], the change may still be committed.
    #[boxed]
    pub async fn propose_mirror_change(&self, change: MirrorChange) -> Result<(), ProposeError> {
        let proposal = self.group.propose(Command::MirrorState(change));
        self.queue_in_sync_check();
        proposal.await.map(drop)
    }

    /// Starts an election for `epoch`, if this replica leads in a lower one. Terms never decrease,
    /// so all later leaders are above it too.
    pub fn raise_epoch(&self, epoch: i32) {
        let term = u64::try_from(epoch).unwrap_or(0);
        self.group
            .with_core(move |raft, io| raft.raise_term(Instant::now(), term, io));
    }
}

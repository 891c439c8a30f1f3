//! The operations of tiered storage on one replica. The broker does the uploads and downloads.

use super::{Partition, Role};
use crate::ProposeError;
use crate::boxed;
use crate::group::checkpoint::checkpoint_durably;
use crate::raft::types::{Command, Reply};
use tidelog_storage::error::StorageError;
use tidelog_storage::log::RemoteChange;

impl Partition {
    /// Changes the list of remote ranges on all replicas, if this replica still leads in `epoch`.
    /// Returns false if the change does not fit the list.
    ///
    /// # Errors
    /// After any error but [`ProposeError::NotLeader`], the change may still be committed.
    #[boxed]
    pub async fn propose_remote(
        &self,
        epoch: i32,
        change: &RemoteChange,
    ) -> Result<bool, ProposeError> {
        if self.role() != (Role::Leader { epoch, ready: true }) {
            return Err(ProposeError::NotLeader { leader: None });
        }
        let proposal = self.group.propose(Command::Remote(change.to_bytes()));
        self.queue_in_sync_check();
        match proposal.await? {
            Reply::Remote(is_accepted) => Ok(is_accepted),
            _ => Err(ProposeError::OutcomeUnknown),
        }
    }

    /// Removes this replica's uploaded segments below `offset`. Blocks on the disk.
    ///
    /// # Errors
    /// Fails if the replica is stopped, or with an I/O error.
    pub fn drop_local(&self, offset: i64) -> Result<(), StorageError> {
        let offset = offset.min(self.log.droppable_offset());
        let segments = self.log.local_segments();
        if segments.first().is_none_or(|first| first.end > offset) {
            return Ok(());
        }
        checkpoint_durably(&self.group.log, &self.group.machine)
            .map_err(|e| StorageError::from_io(self.log.dir(), e))?;
        self.log.drop_local(offset)
    }
}

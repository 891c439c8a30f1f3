//! Gets what a leader offers in place of its log: everything a replica lacks.

use super::log_store::GroupLog;
use super::state_machine::{GroupMachine, Machine, Manifest, stopped};
use crate::catch_up::{CatchUp, with_room};
use crate::host::Host;
use crate::ids::BrokerId;
use std::io;
use std::sync::Arc;
use tidelog_storage::ids::GroupId;
use tidelog_storage::log::PartitionLog;

/// One replica that copies. Nothing is applied to it meanwhile.
pub struct Copying {
    pub group: GroupId,
    pub machine: Arc<GroupMachine>,
    pub log: Arc<GroupLog>,
    pub catch_up: Arc<dyn CatchUp>,
    pub host: Host,
}

impl Copying {
    /// Copies what `manifest` names, from the leader that has sent it and the other voters. When this
    /// returns, all of it is applied here, and durable.
    ///
    /// # Errors
    /// When the replica is stopped, or its log cannot be written.
    pub async fn run(self, leader: BrokerId, manifest: &Manifest) -> io::Result<()> {
        match &self.machine.machine {
            Machine::Partition(log) => {
                let voters = manifest.membership.members.configs.iter().flatten();
                let others = voters.copied().filter(|voter| *voter != leader);
                let mut sources = vec![leader];
                for voter in others {
                    if !sources.contains(&voter) {
                        sources.push(voter);
                    }
                }
                self.close_for_refresh(log, &manifest.bytes).await?;
                let bytes = manifest.bytes.clone();
                let copy = self.catch_up.copy(self.group, log.clone(), sources, bytes);
                self.machine.unless_stopped(copy).await?;
            }
            Machine::Metadata(machine) => {
                let restored = machine.lock().restore(&manifest.bytes);
                restored.map_err(io::Error::other)?;
            }
        }
        self.machine.set_applied(manifest);
        self.log.note_applied(manifest.last.index);
        // The leader counts this replica up to there from now on: it has to be durable.
        self.checkpoint().await?;
        self.machine.waiters.wake();
        Ok(())
    }

    /// Of a compacted log, closes all that is here, durably, so that it can be compared with a log
    /// from which tombstones may be gone.
    async fn close_for_refresh(
        &self,
        partition: &Arc<PartitionLog>,
        manifest: &[u8],
    ) -> io::Result<()> {
        let may_need = partition.may_need_refresh(manifest);
        if !may_need.map_err(io::Error::other)? {
            return Ok(());
        }
        let partition = partition.clone();
        let closed = self
            .host
            .disk_work(move || partition.close_segment_of(partition.log_end_offset() - 1));
        closed.await.map_err(io::Error::other)?;
        self.checkpoint().await
    }

    /// Makes what is here durable, once the disk has room for it.
    async fn checkpoint(&self) -> io::Result<()> {
        let (machine, log) = (self.machine.clone(), self.log.clone());
        let checkpointed = with_room(
            &self.host,
            self.group,
            || !self.log.is_closed() && !self.machine.is_stopping(),
            move || machine.checkpoint(&log),
        );
        checkpointed.await?.map_err(io::Error::other)?;
        let log = self.log.clone();
        let synced = self.host.disk_work(move || log.sync());
        match synced.await {
            Ok(true) => Ok(()),
            Ok(false) => Err(stopped()),
            Err(error) => Err(io::Error::other(error)),
        }
    }
}

//! Installs a snapshot from the leader by copying all data that the replica is missing.

use super::log_store::GroupLog;
use super::state_machine::{GroupMachine, Machine, Manifest, stopped};
use crate::catch_up::{CatchUp, Committed, retry_while_disk_full};
use crate::host::Host;
use crate::ids::BrokerId;
use std::io;
use std::sync::Arc;
use tidelog_storage::ids::GroupId;
use tidelog_storage::log::PartitionLog;

/// A snapshot installation on one replica. No entries are applied while it runs.
pub struct SnapshotInstaller {
    pub group: GroupId,
    pub machine: Arc<GroupMachine>,
    pub log: Arc<GroupLog>,
    pub catch_up: Arc<dyn CatchUp>,
    pub host: Host,
}

impl SnapshotInstaller {
    /// Copies the data that `manifest` describes from the leader or the other voters. On return,
    /// the snapshot is applied and durable.
    ///
    /// # Errors
    /// Fails if the replica is stopped or its log cannot be written.
    pub async fn run(self, leader: BrokerId, manifest: &Manifest) -> io::Result<()> {
        if let Machine::Partition(log) = &self.machine.machine {
            let voters = manifest.membership.members.configs.iter().flatten();
            let others = voters.copied().filter(|voter| *voter != leader);
            let mut sources = vec![leader];
            for voter in others {
                if !sources.contains(&voter) {
                    sources.push(voter);
                }
            }
            self.close_for_refresh(log, &manifest.bytes).await?;
            let last = Committed {
                entry: manifest.last,
                term: self.log.vote().map_or(0, |vote| vote.term),
            };
            let bytes = manifest.bytes.clone();
            let copy = self
                .catch_up
                .copy(self.group, log.clone(), sources, last, bytes);
            self.machine.unless_stopped(copy).await?;
        }
        let (machine, installed) = (self.machine.clone(), manifest.clone());
        let install = move || machine.install(&installed);
        self.host.spawn_blocking(install).await??;
        self.log.set_applied(manifest.last.index);
        // The leader will count this replica as matching up to the snapshot, so it must be durable.
        self.checkpoint().await?;
        self.machine.waiters.wake();
        Ok(())
    }

    /// For a compacted log, closes and checkpoints all segments, so that they can be compared with
    /// a source that may have removed tombstones.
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
            .spawn_blocking(move || partition.close_segment_of(partition.log_end_offset() - 1));
        closed.await.map_err(io::Error::other)?;
        self.checkpoint().await
    }

    /// Makes the local state durable, waiting for free disk space if necessary.
    async fn checkpoint(&self) -> io::Result<()> {
        let (machine, log) = (self.machine.clone(), self.log.clone());
        let checkpointed = retry_while_disk_full(
            &self.host,
            self.group,
            || !self.log.is_closed() && !self.machine.is_stopping(),
            move || machine.checkpoint(&log),
        );
        checkpointed.await?.map_err(io::Error::other)?;
        let log = self.log.clone();
        let synced = self.host.spawn_blocking(move || log.sync());
        match synced.await {
            Ok(true) => Ok(()),
            Ok(false) => Err(stopped()),
            Err(error) => Err(io::Error::other(error)),
        }
    }
}

//! Installs a snapshot from the leader by copying all data that the replica is missing.

use super::RaftGroup;
use super::checkpoint::{abort_after_failed_sync, checkpoint_for_rewrite};
use super::state_machine::{Machine, Manifest, stopped};
use crate::catch_up::{Recipient, Transfer, Urgency, retry_while_disk_full};
use crate::ids::BrokerId;
use parking_lot::Mutex;
use std::collections::BTreeSet;
use std::io;
use std::sync::Arc;
use tidelog_storage::error::StorageError;
use tidelog_storage::ids::Offset;
use tidelog_storage::log::PartitionLog;

impl RaftGroup {
    /// Copies the data that `manifest` describes from the leader or the other voters, and installs it. No
    /// entries are applied meanwhile.
    ///
    /// # Errors
    /// Fails if the replica is stopped or its log cannot be written.
    pub(super) async fn copy_and_install(
        self: &Arc<Self>,
        leader: BrokerId,
        manifest: &Manifest,
    ) -> io::Result<()> {
        let host = self.context.transport.host.clone();
        let recipient = self.recipient(manifest);
        if let Machine::Partition(log) = &self.machine.machine {
            let members = &manifest.membership.members;
            let is_other = |id: &BrokerId| {
                members.is_voter(*id) && ![leader, self.context.broker].contains(id)
            };
            let others = members.nodes.iter().copied().filter(is_other);
            let sources = std::iter::once(leader).chain(others).collect();
            self.close_for_refresh(log, &manifest.bytes).await?;
            let transfer = Transfer::new(&recipient, host, log.clone(), sources);
            self.machine
                .unless_stopped(Box::pin(transfer.run(manifest.bytes.clone())))
                .await?;
        }
        self.install(manifest).await
    }

    fn recipient(self: &Arc<Self>, manifest: &Manifest) -> Recipient {
        let (group, context, members) = (
            self.id,
            self.context.clone(),
            manifest.membership.members.clone(),
        );
        let is_voter = members.is_voter(context.broker);
        // The voters may change while this replica waits. Only voters are ever in sync.
        let seen_in_sync = Mutex::new(BTreeSet::from([context.broker]));
        let owner = Arc::downgrade(self);
        let urgency = move || {
            let in_sync = context.leaders.in_sync(group);
            let can_commit = |id| {
                id != context.broker
                    && context.transport.is_alive(id)
                    && in_sync.as_ref().is_none_or(|all| all.contains(&id))
            };
            let replicas = owner
                .upgrade()
                .map(|group| group.replicas())
                .unwrap_or_default();
            let mut seen = seen_in_sync.lock();
            seen.extend(in_sync.as_deref().unwrap_or_default());
            let voters = replicas
                .iter()
                .copied()
                .filter(|id| members.is_voter(*id) || seen.contains(id));
            let has_majority =
                2 * voters.clone().filter(|id| can_commit(*id)).count() > voters.count();
            match (is_voter, has_majority && members.majority(can_commit)) {
                (true, false) => Urgency::Majority,
                (true, true) => Urgency::Voter,
                (false, _) => Urgency::Learner,
            }
        };
        Recipient {
            scheduler: self.context.copy_scheduler.clone(),
            transport: Arc::downgrade(&self.context.transport),
            group,
            last: manifest.last,
            term: self.log.vote().map_or(0, |vote| vote.term),
            is_rebuild: is_voter && self.guard.is_lost(),
            urgency: Box::new(urgency),
            journal: self.log.journal().clone(),
        }
    }

    /// Applies the snapshot, and makes it durable. A partition must have copied its batches.
    async fn install(&self, manifest: &Manifest) -> io::Result<()> {
        let (machine, installed) = (self.machine.clone(), manifest.clone());
        let install = move || machine.install(&installed);
        self.context
            .transport
            .host
            .spawn_blocking(install)
            .await??;
        self.log.set_applied(manifest.last.index);
        // The leader will count this replica as matching up to the snapshot, so it must be durable.
        self.checkpoint().await?;
        if let Machine::Partition(log) = &self.machine.machine {
            let log = log.clone();
            let settled = (self.context.transport.host).spawn_blocking(move || log.settle_copy());
            if let Err(error) = settled.await? {
                tracing::debug!("cannot remove the mark of a finished copy: {error}");
            }
        }
        self.machine.waiters.wake();
        Ok(())
    }

    /// For a compacted log, closes and checkpoints all segments, so that they can be compared with
    /// a source that may have removed tombstones.
    async fn close_for_refresh(
        self: &Arc<Self>,
        partition: &Arc<PartitionLog>,
        manifest: &[u8],
    ) -> io::Result<()> {
        let may_need = partition.may_need_refresh(manifest);
        if !may_need.map_err(io::Error::other)? {
            return Ok(());
        }
        let (host, log) = (&self.context.transport.host, partition.clone());
        let closed = host.spawn_blocking(move || log.close_segment_of(log.log_end_offset() - 1));
        closed.await.map_err(io::Error::other)?;
        self.checkpoint().await?;
        if partition.replaceable_before() == Offset::MAX {
            return Ok(());
        }
        // The journal references batches of entries that the snapshot replaces.
        let (group, log) = (self.clone(), partition.clone());
        let release = move || log.release_closed_segments(|| checkpoint_for_rewrite(&group, &log));
        let released = retry_while_disk_full(host, self.id, |e| self.waits_after(e), release);
        released.await?.map_err(io::Error::other)
    }

    /// Counts a write that the disk has rejected, and returns whether it should be repeated.
    fn waits_after(&self, error: &StorageError) -> bool {
        self.log.journal().record_error(error);
        !self.log.is_closed() && !self.machine.is_stopping()
    }

    /// Makes the local state durable, waiting for free disk space if necessary.
    async fn checkpoint(&self) -> io::Result<()> {
        let (machine, log) = (self.machine.clone(), self.log.clone());
        let checkpointed = retry_while_disk_full(
            &self.context.transport.host,
            self.id,
            |error| self.waits_after(error),
            move || machine.checkpoint(&log),
        );
        match checkpointed.await? {
            Err(error @ StorageError::Io { .. }) if !self.log.is_closed() => {
                abort_after_failed_sync(&error)
            }
            checkpointed => checkpointed.map_err(io::Error::other)?,
        }
        let log = self.log.clone();
        let synced = self
            .context
            .transport
            .host
            .spawn_blocking(move || log.sync());
        match synced.await {
            Ok(true) => Ok(()),
            Ok(false) => Err(stopped()),
            Err(error) => Err(io::Error::other(error)),
        }
    }
}

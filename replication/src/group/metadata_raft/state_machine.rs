//! openraft's state machine: applies committed entries to the metadata, and builds and installs
//! snapshots.
//!
//! No snapshot is stored. The current one is always the applied state, and the journal's checkpoints
//! make that state durable.

use super::replica::Replica;
use super::types::{Convert, Snapshot, Types, manifest_of, snapshot_of};
use crate::group::checkpoint::checkpoint_durably;
use crate::group::state_machine::stopped;
use crate::raft::types::{RaftEntry, Reply};
use bytes::Bytes;
use futures_util::{Stream, StreamExt};
use openraft::storage::{EntryResponder, RaftStateMachine};
use openraft::type_config::alias::{LogIdOf, SnapshotMetaOf, StoredMembershipOf};
use openraft::{OptionalSend, RaftSnapshotBuilder, SnapshotMeta};
use std::io;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::sync::Arc;

/// Maximum number of entries that are applied and published together.
const RUN_MAX: usize = 512;

pub struct StateMachine(pub Arc<Replica>);

/// Describes the applied state as it was when openraft asked for the builder.
///
/// openraft builds a snapshot only to learn how far it may purge, and sends followers the current
/// one. A built snapshot therefore has no data, and a purge does not serialize the metadata.
pub struct SnapshotBuilder(SnapshotMetaOf<Types>);

impl StateMachine {
    fn apply_run(&self, run: &[RaftEntry]) -> io::Result<Vec<Reply>> {
        let Replica { machine, log, .. } = &*self.0;
        if machine.is_stopping() {
            return Err(stopped());
        }
        let replies = without_panic(|| machine.apply_run(run))?;
        log.set_applied(machine.applied_index());
        machine.waiters.wake();
        Ok(replies.expect("only partitions wait for disk space"))
    }
}

/// Turns a panic into an error. openraft would notice the end of its worker only at the next commit.
fn without_panic<T>(work: impl FnOnce() -> io::Result<T>) -> io::Result<T> {
    let result = catch_unwind(AssertUnwindSafe(work));
    result.unwrap_or_else(|_| Err(io::Error::other("internal error (panic)")))
}

impl RaftStateMachine<Types> for StateMachine {
    type SnapshotData = Bytes;
    type SnapshotBuilder = SnapshotBuilder;

    async fn applied_state(
        &mut self,
    ) -> io::Result<(Option<LogIdOf<Types>>, StoredMembershipOf<Types>)> {
        let applied = self.0.machine.applied_log_id().to_openraft();
        Ok((applied, self.0.machine.membership().to_openraft()))
    }

    async fn apply<S>(&mut self, entries: S) -> io::Result<()>
    where
        S: Stream<Item = io::Result<EntryResponder<Types>>> + Unpin + OptionalSend,
    {
        let mut chunks = entries.ready_chunks(RUN_MAX);
        while let Some(chunk) = chunks.next().await {
            let (mut run, mut responders) = (Vec::new(), Vec::new());
            for item in chunk {
                let (entry, responder) = item?;
                run.push(RaftEntry::from_openraft(&entry));
                responders.push(responder);
            }
            for (reply, responder) in self.apply_run(&run)?.into_iter().zip(responders) {
                if let Some(responder) = responder {
                    responder.send(reply);
                }
            }
        }
        Ok(())
    }

    async fn get_snapshot_builder(&mut self) -> SnapshotBuilder {
        SnapshotBuilder(SnapshotMeta {
            last_log_id: self.0.machine.applied_log_id().to_openraft(),
            last_membership: self.0.machine.membership().to_openraft(),
        })
    }

    async fn install_snapshot(
        &mut self,
        meta: &SnapshotMetaOf<Types>,
        snapshot: Bytes,
    ) -> io::Result<()> {
        let manifest = manifest_of(meta, snapshot);
        let manifest = manifest.ok_or_else(|| io::Error::other("the snapshot has no entry"))?;
        let replica = self.0.clone();
        without_panic(|| replica.machine.install(&manifest))?;
        replica.log.set_applied(manifest.last.index);
        // The leader will count this replica as matching up to the snapshot, so it must be durable.
        let checkpoint = move || checkpoint_durably(&replica.log, &replica.machine);
        self.0.transport.host.spawn_blocking(checkpoint).await??;
        self.0.status().on_snapshot_installed(&manifest);
        self.0.machine.waiters.wake();
        Ok(())
    }

    async fn get_current_snapshot(&mut self) -> io::Result<Option<Snapshot>> {
        Ok(self.0.machine.manifest().map(snapshot_of))
    }
}

impl RaftSnapshotBuilder<Types> for SnapshotBuilder {
    type SnapshotData = Bytes;

    async fn build_snapshot(&mut self) -> io::Result<Snapshot> {
        Ok(Snapshot {
            meta: self.0.clone(),
            snapshot: Bytes::new(),
        })
    }
}

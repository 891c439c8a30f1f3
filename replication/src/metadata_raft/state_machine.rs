//! openraft's state machine: applies committed entries to the metadata, and builds and installs
//! snapshots.
//!
//! No snapshot is stored. The current one is always the applied state, and journal checkpoints make
//! that state durable.

use super::types::{Convert, Snapshot, Types, manifest_of, snapshot_of};
use crate::host::Host;
use crate::log_store::GroupLog;
use crate::node::checkpoint_durably;
use crate::state_machine::{GroupMachine, stopped};
use crate::types::{RaftEntry, Reply};
use bytes::Bytes;
use futures_util::{Stream, StreamExt};
use openraft::storage::{EntryResponder, RaftStateMachine};
use openraft::type_config::alias::{LogIdOf, SnapshotMetaOf, StoredMembershipOf};
use openraft::{OptionalSend, RaftSnapshotBuilder};
use std::io;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::sync::Arc;

/// Most entries that are applied and published together.
const RUN_MAX: usize = 512;

pub struct StateMachine {
    pub machine: Arc<GroupMachine>,
    pub log: Arc<GroupLog>,
    pub host: Host,
}

/// Holds the state as it was when openraft asked for the builder; `None` if nothing was applied.
pub struct SnapshotBuilder(Option<Snapshot>);

impl StateMachine {
    fn apply_run(&self, run: &[RaftEntry]) -> io::Result<Vec<Reply>> {
        if self.machine.is_stopping() {
            return Err(stopped());
        }
        // openraft would not notice a panic in its worker before the next commit.
        let applied = catch_unwind(AssertUnwindSafe(|| self.machine.apply_run(run)));
        let replies = applied.map_err(|_| io::Error::other("the state machine panicked"))??;
        let replies = replies.expect("only partitions wait for disk space");
        self.log.note_applied(self.machine.applied_index());
        self.machine.waiters.wake();
        Ok(replies)
    }
}

impl RaftStateMachine<Types> for StateMachine {
    type SnapshotData = Bytes;
    type SnapshotBuilder = SnapshotBuilder;

    async fn applied_state(
        &mut self,
    ) -> io::Result<(Option<LogIdOf<Types>>, StoredMembershipOf<Types>)> {
        let applied = self.machine.applied_log_id().to_openraft();
        Ok((applied, self.machine.membership().to_openraft()))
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
        SnapshotBuilder(self.machine.manifest().map(snapshot_of))
    }

    async fn install_snapshot(
        &mut self,
        meta: &SnapshotMetaOf<Types>,
        snapshot: Bytes,
    ) -> io::Result<()> {
        let manifest = manifest_of(meta, snapshot).ok_or_else(empty_snapshot)?;
        self.machine.restore_metadata(&manifest)?;
        self.log.note_applied(manifest.last.index);
        // The leader counts this replica up to the snapshot's end, so the snapshot must be durable.
        let (log, machine) = (self.log.clone(), self.machine.clone());
        let checkpoint = move || checkpoint_durably(&log, &machine);
        self.host.disk_work(checkpoint).await??;
        self.machine.waiters.wake();
        Ok(())
    }

    async fn get_current_snapshot(&mut self) -> io::Result<Option<Snapshot>> {
        Ok(self.machine.manifest().map(snapshot_of))
    }
}

impl RaftSnapshotBuilder<Types> for SnapshotBuilder {
    type SnapshotData = Bytes;

    async fn build_snapshot(&mut self) -> io::Result<Snapshot> {
        Ok(self.0.clone().unwrap_or_else(|| Snapshot {
            meta: Default::default(),
            snapshot: Bytes::new(),
        }))
    }
}

fn empty_snapshot() -> io::Error {
    io::Error::other("a snapshot must cover at least one entry")
}

//! The interface between a replica and its Raft implementation.
//!
//! Partitions run on the compact core ([`crate::raft`]), and the metadata group on openraft
//! ([`super::metadata_raft`]); decision 0028 has the reasons. Both engines take an [`Input`] and are
//! read through [`RaftView`]. They use the same messages and journal records, so the replicas of one
//! group may run on different engines.

use super::events::{CoreState, Event};
use super::guard::Phase;
use super::log_store::GroupLog;
use super::messages::{InstallSnapshot, LeaderTransfer};
use super::metadata_raft::MetadataRaft;
use super::proposals::Proposer;
use super::state_machine::GroupMachine;
use super::survey::ReplicaState;
use super::{GroupContext, RaftGroup};
use crate::error::ReplicationError;
use crate::host::MetadataEngine;
use crate::ids::{BrokerId, METADATA_GROUP};
use crate::raft::configuration::Change;
use crate::raft::types::Command;
use crate::raft::{Append, Raft, RaftView, VoteRequest};
use crate::transport::ReplyTo;
use parking_lot::Mutex;
use std::sync::Arc;
use tidelog_proto_peer::peer::message::Body;
use tidelog_storage::ids::GroupId;

/// The Raft implementation of one replica.
#[expect(
    clippy::large_enum_variant,
    reason = "all groups but one hold the large variant"
)]
pub(super) enum Engine {
    Core(Mutex<CoreState>),
    Openraft(Box<MetadataRaft>),
}

/// An operation that both engines implement. An engine that drops a [`ReplyTo`] rejects its request.
pub enum Input {
    Append(Append, ReplyTo),
    Vote(VoteRequest, ReplyTo),
    /// A snapshot, and the broker that sent it.
    InstallSnapshot(Box<(BrokerId, InstallSnapshot)>, ReplyTo),
    /// The leader's request that another replica take over.
    TransferLeader(LeaderTransfer, ReplyTo),
    /// A replica without state asks for this replica's state.
    Survey(SurveyRequest),
    Propose(Command, Proposer),
    /// Appends the next configuration. The proposer is dropped if the change is not possible now.
    ChangeMembers(Change, Proposer),
    /// Starts an empty log with the initial voters.
    Bootstrap,
    /// Starts a pre-vote, and campaigns if it succeeds.
    Campaign,
    /// Moves to this term if it is higher, without campaigning in it.
    AdvanceTerm(u64),
    /// Transfers this replica's leadership.
    BeginTransfer(BrokerId),
    /// Sends every follower a message that it must acknowledge.
    SendHeartbeats,
    /// There is a new connection to this broker, so requests in flight to it are lost.
    Connected(BrokerId),
}

/// The request of a replica that has lost its state. A leader may respond only when no entry can be
/// committed any more with the help of that replica's earlier acknowledgements.
pub struct SurveyRequest {
    pub from: BrokerId,
    /// The phase of the responding replica when the request arrived.
    pub phase: Phase,
    pub to: ReplyTo,
}

impl SurveyRequest {
    /// Responds with the state of the replica on broker `me`.
    pub(super) fn respond(self, raft: &dyn RaftView, me: BrokerId, machine: &GroupMachine) {
        let state = ReplicaState::of(raft, me, self.phase, machine.applied_term());
        self.to.send(Body::RebuildStateReply(state.to_wire()));
    }
}

impl Engine {
    /// The engine of group `id`, in the state that the journal has recovered.
    pub(super) fn recover(
        id: GroupId,
        log: &Arc<GroupLog>,
        machine: &Arc<GroupMachine>,
        context: &GroupContext,
    ) -> Engine {
        let for_metadata = context.transport.host.metadata_engine();
        if id == METADATA_GROUP && for_metadata == MetadataEngine::Openraft {
            Engine::Openraft(Box::new(MetadataRaft::recover(log, machine, context)))
        } else {
            Engine::Core(Mutex::new(CoreState::recover(context.broker, log, machine)))
        }
    }

    pub(super) fn inspect<T>(&self, inspect: impl FnOnce(&dyn RaftView) -> T) -> T {
        match self {
            Engine::Core(state) => inspect(&state.lock().raft),
            Engine::Openraft(raft) => raft.inspect(inspect),
        }
    }

    /// The state of the core; `None` for the metadata group on openraft.
    pub(super) fn core(&self) -> Option<&Mutex<CoreState>> {
        match self {
            Engine::Core(state) => Some(state),
            Engine::Openraft(_) => None,
        }
    }
}

impl RaftGroup {
    /// Starts the engine's tasks. The core has none, so partitions need no start.
    ///
    /// # Errors
    /// Fails if the recovered log contradicts the recovered checkpoint.
    pub(crate) async fn start(self: &Arc<Self>) -> Result<(), ReplicationError> {
        match &self.engine {
            Engine::Core(_) => Ok(()),
            Engine::Openraft(raft) => raft.start(self).await,
        }
    }

    /// Passes `input` to the engine, which handles inputs in the order of these calls.
    pub(crate) fn submit(self: &Arc<Self>, input: Input) {
        match &self.engine {
            Engine::Core(_) => self.post(Event::Input(input)),
            Engine::Openraft(raft) => raft.handle(self, input),
        }
    }

    /// Runs `inspect` with read access to the Raft state.
    pub(crate) fn inspect<T>(&self, inspect: impl FnOnce(&dyn RaftView) -> T) -> T {
        self.engine.inspect(inspect)
    }

    /// Like [`RaftGroup::inspect`], for the state that only a partition has.
    pub(crate) fn inspect_partition<T>(&self, inspect: impl FnOnce(&Raft<ReplyTo>) -> T) -> T {
        let state = self.engine.core().expect("partitions run on the core");
        inspect(&state.lock().raft)
    }

    /// Purges applied entries, except those for the followers that lack at most `lag_bytes_max`, and returns
    /// the size of those. openraft keeps a follower's entries until its request has failed.
    pub(crate) fn purge(&self, lag_bytes_max: usize) -> usize {
        match (&self.engine, self.machine.applied_log_id()) {
            (Engine::Core(state), Some(applied)) => {
                return state.lock().purge(&self.log, applied, lag_bytes_max);
            }
            (Engine::Openraft(raft), Some(applied)) => raft.purge(applied),
            (_, None) => {}
        }
        0
    }

    /// Purges the entries of a partition up to the index `applied`. A follower that lacks one gets a snapshot.
    pub(crate) fn purge_through(&self, applied: u64) {
        if let Some(state) = self.engine.core() {
            state.lock().purge_before(&self.log, applied + 1);
        }
    }

    /// Whether this replica of a partition is copying its log, or waits for its turn to.
    pub(crate) fn is_copying(&self) -> bool {
        self.engine
            .core()
            .is_some_and(|state| state.lock().raft.is_installing_snapshot())
    }

    /// Ends the engine's tasks. Afterwards the engine writes nothing more to the log.
    pub(super) async fn stop_engine(&self) {
        if let Engine::Openraft(raft) = &self.engine {
            raft.stop().await;
        }
    }
}

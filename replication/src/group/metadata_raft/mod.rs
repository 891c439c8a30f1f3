//! Runs the metadata group on openraft (decision 0028). No other module uses openraft's types.
//!
//! `log_store` and `state_machine` are openraft's storage, and `network` sends its requests. All
//! three record what they see in the `status`, which the broker reads without waiting for openraft's
//! task. `follower`, `election` and `leader` turn each [`Input`] into calls of openraft, and `calls`
//! keeps those in order.
//!
//! openraft's timers are off. As for partitions, `leadership` decides when to campaign,
//! [`super::lease`] when to send heartbeats, and `registry` when to purge.

mod acknowledgements;
mod calls;
mod election;
mod follower;
mod leader;
mod log_store;
mod network;
mod replica;
mod state_machine;
mod status;
#[cfg(test)]
mod tests;
mod types;

use super::engine::Input;
use super::log_store::GroupLog;
use super::state_machine::GroupMachine;
use super::{GroupContext, RaftGroup};
use crate::error::ReplicationError;
use crate::raft::RaftView;
use crate::raft::types::LogId;
use calls::{Handle, Openraft};
use log_store::LogStore;
use network::Network;
use openraft::async_runtime::WatchReceiver;
use openraft::{Config, SnapshotPolicy, StepDownPolicy};
use parking_lot::Mutex;
use replica::Replica;
use state_machine::StateMachine;
use std::io;
use std::sync::{Arc, OnceLock};
use std::time::Duration;
use tokio::time::Instant;
use types::Convert;

/// openraft uses one duration for its lease and for the time limits of its requests. It rejects
/// writes when the lease has expired, and ignores a heartbeat's response that comes too late. This
/// duration is therefore far above the slowest sync, and `election` enforces the real lease.
const OPENRAFT_TIMEOUT: Duration = Duration::from_secs(3600);
/// A purge waits for followers that are being sent its entries. A later purge replaces it only after
/// this time, because with a follower that lags constantly no purge would otherwise complete.
const PURGE_TIMEOUT: Duration = Duration::from_secs(5);

/// This broker's replica of the metadata group.
pub struct MetadataRaft {
    replica: Arc<Replica>,
    /// Set by [`MetadataRaft::start`], before the broker accepts requests.
    handle: OnceLock<Handle>,
    /// The last entry of the latest purge, and when it was requested.
    last_purge: Mutex<Option<(LogId, Instant)>>,
}

fn config() -> Arc<Config> {
    let timeout_ms = OPENRAFT_TIMEOUT.as_millis() as u64;
    let config = Config {
        cluster_name: "metadata".to_owned(),
        enable_tick: false,
        enable_elect: false,
        // openraft requires this order.
        election_timeout_max: timeout_ms,
        election_timeout_min: timeout_ms - 1,
        heartbeat_interval: timeout_ms - 2,
        // A restarted leader is elected like any other replica (decision 0008).
        enable_leader_restore: Some(false),
        // A leader transfers its leadership before it is removed.
        removed_leader_step_down: StepDownPolicy::Never,
        // A broker whose journal was corrupt returns with an empty log.
        allow_log_reversion: Some(true),
        // A snapshot is triggered only to purge the log up to it.
        snapshot_policy: SnapshotPolicy::Never,
        max_in_snapshot_log_to_keep: 0,
        // The log store limits a message by its bytes.
        max_payload_entries: 4096,
        ..Config::default()
    };
    Arc::new(config.validate().expect("the constants are consistent"))
}

impl MetadataRaft {
    /// The replica as the journal has recovered it.
    pub fn recover(
        log: &Arc<GroupLog>,
        machine: &Arc<GroupMachine>,
        context: &GroupContext,
    ) -> MetadataRaft {
        MetadataRaft {
            replica: Replica::recover(log, machine, &context.transport),
            handle: OnceLock::new(),
            last_purge: Mutex::default(),
        }
    }

    /// Starts openraft's tasks for `group`, which owns `self`. They end when the group stops.
    ///
    /// # Errors
    /// Fails if the recovered log contradicts the recovered checkpoint.
    pub async fn start(&self, group: &Arc<RaftGroup>) -> Result<(), ReplicationError> {
        self.replica.attach(group);
        let raft = start_openraft(&self.replica).await;
        let raft = raft.map_err(|message| ReplicationError::Raft {
            group: group.id.0,
            message,
        })?;
        let (replica, workers) = (self.replica.clone(), &group.context.workers);
        self.handle
            .get_or_init(|| Handle::new(raft.clone(), replica, workers.clone()));
        let group = group.clone();
        workers.spawn(async move {
            if let Err(error) = group.machine.unless_stopped(failure_of(&raft)).await {
                group.fail(&error.to_string());
            }
            let _ = raft.shutdown().await;
        });
        Ok(())
    }

    pub async fn stop(&self) {
        if let Some(handle) = self.handle.get() {
            let _ = handle.raft.shutdown().await;
        }
    }

    pub fn inspect<T>(&self, inspect: impl FnOnce(&dyn RaftView) -> T) -> T {
        inspect(&*self.replica.status())
    }

    pub fn handle(&self, group: &RaftGroup, input: Input) {
        let is_running = !group.has_failed() && !group.is_stopping();
        let Some(handle) = self.handle.get().filter(|_| is_running) else {
            return;
        };
        match input {
            Input::Append(append, to) => handle.append(append, to),
            Input::Vote(request, to) => handle.vote(&request, to),
            Input::InstallSnapshot(snapshot, to) => handle.install_snapshot(snapshot.1, to),
            Input::TransferLeader(transfer, to) => handle.accept_transfer(&transfer, to),
            Input::Survey(request) => handle.survey(request),
            Input::Propose(command, proposer) => handle.propose(command, proposer),
            Input::ChangeMembers(change, proposer) => handle.change_members(&change, proposer),
            Input::Bootstrap => handle.bootstrap(&group.initial_voters),
            Input::Campaign => handle.campaign(),
            Input::AdvanceTerm(term) => handle.advance_term(term),
            Input::BeginTransfer(to) => handle.begin_transfer(to),
            Input::SendHeartbeats => handle.send_heartbeats(),
            Input::Connected(peer) => handle.resume(peer),
        }
    }

    /// Purges the entries up to `applied`, as soon as no follower is being sent them.
    pub fn purge(&self, applied: LogId) {
        let mut last_purge = self.last_purge.lock();
        let is_pending = last_purge.is_some_and(|(last, requested)| {
            self.replica.log.purged() < Some(last) && requested.elapsed() < PURGE_TIMEOUT
        });
        if let Some(handle) = self.handle.get().filter(|_| !is_pending) {
            *last_purge = Some((applied, Instant::now()));
            handle.send(|raft| async move { raft.trigger().snapshot().await });
        }
    }
}

async fn start_openraft(replica: &Arc<Replica>) -> Result<Openraft, String> {
    let raft = Openraft::new(
        replica.me.to_openraft(),
        config(),
        Network(replica.clone()),
        LogStore(replica.clone()),
        StateMachine(replica.clone()),
    );
    raft.await.map_err(|error| error.to_string())
}

/// Waits until openraft has failed, and returns the reason.
async fn failure_of(raft: &Openraft) -> io::Result<()> {
    // Unlike the full metrics, these do not change with every write. openraft ends their channel
    // after it has published its failure.
    let mut server_metrics = raft.server_metrics();
    while server_metrics.changed().await.is_ok() {}
    let reason = match &raft.metrics().borrow_watched().running_state {
        Err(fatal) => fatal.to_string(),
        Ok(()) => "internal error (panic)".to_owned(),
    };
    Err(io::Error::other(reason))
}

//! Runs the metadata group on openraft (decision 0028). No other module uses openraft's types.
//!
//! `log_store` and `state_machine` are openraft's storage, `network` sends its requests, and `requests`
//! receives those of other replicas. `writes` proposes, and `status` mirrors the Raft state for
//! [`Group`]'s methods.
//!
//! openraft's timers are off. As for partitions, `elections` decides when to campaign, `lease` when to
//! send heartbeats, and `log_keeper` when to purge.

mod log_store;
mod network;
mod pending_votes;
mod requests;
mod state_machine;
mod status;
#[cfg(test)]
mod tests;
mod types;
mod writes;

use crate::engine::RaftView;
use crate::error::ReplicationError;
use crate::events::Event;
use crate::group::{Group, GroupContext};
use crate::ids::BrokerId;
use crate::log_store::GroupLog;
use crate::raft::LEASE;
use crate::state_machine::GroupMachine;
use crate::transport::Transport;
use crate::workers::Workers;
use futures_util::FutureExt;
use log_store::LogStore;
use network::Network;
use openraft::async_runtime::WatchReceiver;
use openraft::{Config, SnapshotPolicy};
use parking_lot::Mutex;
use pending_votes::PendingVotes;
use state_machine::StateMachine;
use status::Status;
use std::collections::BTreeSet;
use std::io;
use std::sync::{Arc, OnceLock};
use types::{Convert, Types};

type Openraft = openraft::Raft<Types, StateMachine>;

/// This broker's replica of the metadata group.
pub struct MetadataRaft {
    me: BrokerId,
    /// Set by [`MetadataRaft::start`], before the broker accepts requests.
    raft: OnceLock<Openraft>,
    status: Arc<Mutex<Status>>,
    pending_votes: PendingVotes,
    log: Arc<GroupLog>,
    transport: Arc<Transport>,
    workers: Arc<Workers>,
}

fn config() -> Config {
    let lease_ms = LEASE.as_millis() as u64;
    let config = Config {
        cluster_name: "metadata".to_owned(),
        enable_tick: false,
        // Without ticks these three are the leader's lease, the time limit of a vote request, and
        // the time limit of a heartbeat. openraft requires this order.
        election_timeout_max: lease_ms,
        election_timeout_min: lease_ms - 1,
        heartbeat_interval: lease_ms - 2,
        // A restarted leader is elected like any other replica (decision 0008).
        enable_leader_restore: Some(false),
        // A broker that is rebuilt after journal damage comes back with an empty log.
        allow_log_reversion: Some(true),
        // A snapshot is only triggered in order to purge the log up to it.
        snapshot_policy: SnapshotPolicy::Never,
        max_in_snapshot_log_to_keep: 0,
        // The log store limits a message by bytes.
        max_payload_entries: 4096,
        ..Config::default()
    };
    config.validate().expect("the constants are consistent")
}

impl MetadataRaft {
    pub fn new(log: &Arc<GroupLog>, machine: &Arc<GroupMachine>, context: &GroupContext) -> Self {
        let (me, pending_votes) = (context.broker, PendingVotes::default());
        let status = Status::new(me, log.clone(), machine.clone(), pending_votes.clone());
        MetadataRaft {
            me,
            raft: OnceLock::new(),
            status: Arc::new(Mutex::new(status)),
            pending_votes,
            log: log.clone(),
            transport: context.transport.clone(),
            workers: context.workers.clone(),
        }
    }

    /// Starts openraft's tasks for `group`, which owns `self`. They end when the group stops.
    ///
    /// # Errors
    /// When the recovered log contradicts the recovered checkpoint.
    pub async fn start(&self, group: &Arc<Group>) -> Result<(), ReplicationError> {
        let network = Network {
            transport: self.transport.clone(),
            pending_votes: self.pending_votes.clone(),
        };
        let log_store = LogStore {
            log: self.log.clone(),
            machine: group.machine.clone(),
            pending_votes: self.pending_votes.clone(),
        };
        let state_machine = StateMachine {
            machine: group.machine.clone(),
            log: self.log.clone(),
            host: self.transport.host.clone(),
        };
        let (me, config) = (self.me.to_openraft(), Arc::new(config()));
        let raft = Openraft::new(me, config, network, log_store, state_machine).await;
        let raft = raft.map_err(|error| ReplicationError::Raft {
            group: group.id.0,
            message: error.to_string(),
        })?;
        let raft = self.raft.get_or_init(|| raft).clone();
        let (group, status) = (group.clone(), self.status.clone());
        self.workers.spawn(async move {
            let following = follow_metrics(&group, &raft, &status);
            if let Err(error) = group.machine.unless_stopped(following).await {
                group.end(&error.to_string());
            }
            let _ = raft.shutdown().await;
        });
        Ok(())
    }

    /// When this returns, openraft writes nothing more to the log.
    pub async fn stop(&self) {
        if let Some(raft) = self.raft.get() {
            let _ = raft.shutdown().await;
        }
    }

    pub fn look<T>(&self, look: impl FnOnce(&dyn RaftView) -> T) -> T {
        look(&*self.status.lock())
    }

    /// As [`MetadataRaft::look`], with the memberships read from the log, which openraft's metrics
    /// trail by a moment. Takes time in proportion to the log.
    pub fn look_at_log<T>(&self, look: impl FnOnce(&dyn RaftView) -> T) -> T {
        let mut status = self.status.lock();
        status.read_memberships();
        look(&*status)
    }

    /// Handles the events that do not depend on the engine.
    pub fn post(&self, event: Event) {
        match event {
            Event::Append(append, to) => self.append(append, to),
            Event::Vote(ballot, to) => self.vote(ballot, to),
            Event::Offer(offer, to) => self.install_snapshot(offer.1, to),
            Event::HandOver(transfer, to) => self.accept_transfer(transfer, to),
            Event::Propose(command, proposer) => self.propose(command, proposer),
            // A response to a request that this process did not send.
            Event::Answered(..) => {}
            _ => debug_assert!(false, "an event of the core was posted to openraft"),
        }
    }

    /// Writes the first membership and campaigns, unless the replica has a log or has voted.
    pub fn form(&self, founders: &[BrokerId]) {
        let voters: BTreeSet<u64> = founders.iter().map(BrokerId::to_openraft).collect();
        self.submit(|raft| async move {
            if let Err(error) = raft.initialize(voters).await {
                tracing::debug!("the metadata group was not formed here: {error}");
            }
        });
    }

    /// Campaigns, beginning with a pre-vote.
    pub fn campaign(&self) {
        if !self.pending_votes.any() {
            self.submit(|raft| async move { raft.trigger().elect(true).await });
        }
    }

    pub fn transfer_leader(&self, to: BrokerId) {
        self.status.lock().begin_transfer();
        self.submit(|raft| async move { raft.trigger().transfer_leader(to.to_openraft()).await });
    }

    /// On the leader, sends a heartbeat to every follower. The responses renew the lease and reveal
    /// followers that have lost their log.
    pub fn heartbeat(&self) {
        self.submit(|raft| async move { raft.trigger().heartbeat().await });
    }

    /// On the leader, resumes replication to a follower that has connected or is being rebuilt.
    pub fn resume(&self, follower: BrokerId) {
        let follower = [follower.to_openraft()];
        self.submit(|raft| async move { raft.trigger().reset_backoff(follower).await });
        self.heartbeat();
    }

    /// Purges the applied entries. openraft keeps them while a follower is still being sent them.
    pub fn purge(&self) {
        self.submit(|raft| async move { raft.trigger().snapshot().await });
    }

    /// Runs a call of openraft's API. Its first step runs at once and queues the message for
    /// openraft's task, so that openraft sees requests in the order of these calls. The rest ends
    /// with openraft at the latest.
    fn submit<F>(&self, call: impl FnOnce(Openraft) -> F)
    where
        F: Future + Send + 'static,
    {
        let Some(raft) = self.raft.get() else { return };
        let call = call(raft.clone()).map(drop);
        let mut call = tokio::task::unconstrained(call).boxed();
        if (&mut call).now_or_never().is_none() {
            self.workers.spawn(call);
        }
    }
}

/// Keeps `status` and the leader table up to date, until openraft fails.
async fn follow_metrics(group: &Group, raft: &Openraft, status: &Mutex<Status>) -> io::Result<()> {
    let mut metrics = raft.metrics();
    // The value before the first change is a placeholder, not the recovered state.
    while metrics.changed().await.is_ok() {
        let (leader, term) = {
            let metrics = metrics.borrow_and_update();
            if let Err(fatal) = &metrics.running_state {
                return Err(io::Error::other(fatal.to_string()));
            }
            let mut status = status.lock();
            status.update(&metrics);
            (status.leader(), status.term())
        };
        group.tell_leader(leader, term);
        group.answered.wake();
    }
    Err(io::Error::other("openraft's task panicked"))
}

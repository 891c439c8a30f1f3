//! One replica of one Raft group.
//!
//! - Engines: [`engine`] is the interface to both Raft implementations. [`events`] drives the core
//!   for a partition, and `metadata_raft` drives openraft for the metadata group.
//! - Execution: [`workers`] runs longer work, `disk_threads` the writes to segments, and [`timers`]
//!   delayed actions. [`messages`] converts Raft messages to and from the wire format. `relay` chooses
//!   the followers that get their batches through remote storage.
//! - Log: [`log_store`] holds the entries, [`log_bytes`] counts their memory, and [`checkpoint`]
//!   lets the journal release them. [`speculative_writes`] decides which batches bypass the
//!   journal. [`snapshot`] installs a snapshot from the leader.
//! - Writes: [`proposals`] wait for their outcome, and [`offset_prediction`] predicts their
//!   offsets. [`apply`] passes committed entries to the [`state_machine`].
//! - Leadership: [`lease`] is the leader lease, and [`leaders`] the cluster-wide leader table.
//!   `in_sync_checks` lists the partitions whose in-sync replicas must be checked.
//! - Lost state: `guard` restricts a replica that may have lost its state, and `survey` evaluates
//!   the state of the other replicas. `conflict` stops a replica whose leader has another history.
//! - Idle replicas: [`usage`] releases their memory and files.

pub mod apply;
pub mod checkpoint;
mod conflict;
mod disk_threads;
pub mod engine;
pub mod events;
pub(crate) mod guard;
pub(crate) mod in_sync_checks;
pub mod leaders;
pub mod lease;
pub mod log_bytes;
pub mod log_store;
pub mod messages;
mod metadata_raft;
pub mod offset_prediction;
pub mod proposals;
mod relay;
pub mod snapshot;
pub mod speculative_writes;
pub mod state_machine;
pub(crate) mod survey;
pub mod timers;
pub mod usage;
pub mod workers;

use crate::catch_up::Scheduler;
use crate::error::ProposeError;
use crate::ids::BrokerId;
use crate::lineage::conflicts::Halt;
use crate::raft::types::*;
use crate::transport::Transport;
use crate::waiters::Waiters;
use apply::ApplyState;
use engine::{Engine, Input};
use events::Inbox;
use guard::VoteGuard;
use leaders::LeaderInfo;
use leaders::LeaderTable;
use log_store::GroupLog;
use offset_prediction::InFlightBatch;
use parking_lot::{Mutex, RwLock};
use proposals::{Proposer, Proposers};
use state_machine::{GroupMachine, Machine, leader_epoch};
use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::Duration;
use tidelog_storage::ids::GroupId;
use timers::Timers;
use tokio::time::Instant;
use workers::Workers;

/// Broker-wide services that a Raft group uses.
#[derive(Clone)]
pub struct GroupContext {
    pub broker: BrokerId,
    pub transport: Arc<Transport>,
    pub leaders: Arc<LeaderTable>,
    pub copy_scheduler: Arc<Scheduler>,
    pub propose_timeout: Duration,
    pub workers: Arc<Workers>,
    pub timers: Arc<Timers>,
}

/// The replicas a group is opened with.
#[derive(Debug, Clone)]
pub struct GroupReplicas {
    /// In preference order.
    pub replicas: Vec<BrokerId>,
    /// The initial voters, identical on all of them. Empty on a replica that was added later.
    pub initial_voters: Vec<BrokerId>,
}

pub struct RaftGroup {
    pub id: GroupId,
    pub log: Arc<GroupLog>,
    pub machine: Arc<GroupMachine>,
    engine: Engine,
    /// The core's events, proposals and entries to apply. openraft has its own queues.
    inbox: Inbox,
    proposers: Proposers,
    applying: Mutex<ApplyState>,
    /// The current leader and epoch, as a [`PackedLeader`].
    packed_leader: AtomicU64,
    /// Woken when another replica responds.
    pub(crate) response_waiters: Waiters,
    /// Replicas in preference order, as listed in the metadata. During a reassignment, includes
    /// both added and removed replicas.
    replicas: RwLock<Arc<[BrokerId]>>,
    /// The initial voters, if this replica is one of them.
    initial_voters: Vec<BrokerId>,
    /// Restricts voting by a replica that has lost its state.
    pub guard: VoteGuard,
    pub(crate) context: GroupContext,
    /// The time and last log index at the previous reassignment check.
    round: Mutex<Option<(Instant, u64)>>,
    /// The replica hit an unrecoverable error and no longer takes part in the group.
    failed: AtomicBool,
    /// The replica has failed because its committed entries differ from its leader's.
    diverged: AtomicBool,
    /// The topic has `remote.replication.enable`.
    is_relayed: AtomicBool,
}

/// A leader and its epoch, packed into one integer.
struct PackedLeader(u64);

impl PackedLeader {
    fn new(leader: Option<BrokerId>, epoch: i32) -> PackedLeader {
        let leader = leader.map_or(0, |leader| leader.0 as u32 + 1);
        PackedLeader(u64::from(epoch as u32) << 32 | u64::from(leader))
    }

    fn leader(&self) -> Option<BrokerId> {
        let leader = (self.0 as u32).checked_sub(1)?;
        Some(BrokerId(leader as i32))
    }

    fn epoch(&self) -> i32 {
        (self.0 >> 32) as i32
    }

    fn info(&self) -> Option<LeaderInfo> {
        let epoch = self.epoch();
        Some(LeaderInfo {
            leader: self.leader()?,
            epoch,
        })
    }
}

impl RaftGroup {
    pub fn new(
        id: GroupId,
        log: Arc<GroupLog>,
        machine: Arc<GroupMachine>,
        members: GroupReplicas,
        guard: VoteGuard,
        context: GroupContext,
    ) -> Arc<RaftGroup> {
        let engine = Engine::recover(id, &log, &machine, &context);
        let packed_leader =
            engine.inspect(|raft| PackedLeader::new(raft.leader(), leader_epoch(raft.term())));
        if let Some(leader) = packed_leader.info() {
            context.leaders.record_recovered(id, leader);
            if let Machine::Partition(log) = &machine.machine {
                log.set_leader(false);
            }
        }
        Arc::new(RaftGroup {
            id,
            log,
            machine,
            inbox: Inbox::default(),
            packed_leader: AtomicU64::new(packed_leader.0),
            engine,
            proposers: Proposers::default(),
            applying: Mutex::default(),
            response_waiters: Waiters::default(),
            replicas: RwLock::new(members.replicas.into()),
            initial_voters: members.initial_voters,
            guard,
            context,
            round: Mutex::default(),
            failed: AtomicBool::new(false),
            diverged: AtomicBool::new(false),
            is_relayed: AtomicBool::new(false),
        })
    }

    /// Publishes a leader change to the leader table and to waiting requests.
    pub(crate) fn publish_leader(&self, leader: Option<BrokerId>, term: u64) {
        let now = PackedLeader::new(leader, leader_epoch(term));
        let before = PackedLeader(self.packed_leader.load(Ordering::Acquire));
        if now.0 == before.0 {
            return;
        }
        self.packed_leader.store(now.0, Ordering::Release);
        let (now, before) = (now.info(), before.info());
        if now == before {
            return;
        }
        self.context.leaders.record_observed(self.id, now);
        if let (Machine::Partition(log), Some(now)) = (&self.machine.machine, now) {
            log.set_leader(now.leader == self.context.broker);
        }
        self.machine.waiters.wake();
    }

    /// Replicas in preference order, as listed in the metadata.
    pub fn replicas(&self) -> Arc<[BrokerId]> {
        self.replicas.read().clone()
    }

    pub(crate) fn set_replicas(&self, replicas: &[BrokerId]) {
        if self.replicas()[..] != *replicas {
            *self.replicas.write() = replicas.into();
            self.context.leaders.in_sync_checks.add(self.id);
        }
    }

    /// Starts a catch-up round for added replicas. Returns the last log index at the start of the
    /// previous round, if that was recent.
    pub(crate) fn begin_round(&self) -> Option<u64> {
        const ROUND_MAX: Duration = Duration::from_secs(5);
        let last = self
            .round
            .lock()
            .replace((Instant::now(), self.last_index()));
        last.filter(|(begun, _)| begun.elapsed() < ROUND_MAX)
            .map(|(_, end)| end)
    }

    /// The initial voters in the metadata's current preference order; empty on a replica that was
    /// added later. Replicas opened before and after a change of order must agree on which is
    /// first.
    pub fn initial_voters_by_preference(&self) -> Vec<BrokerId> {
        let replicas = self.replicas();
        let mut initial_voters = self.initial_voters.clone();
        initial_voters.sort_by_key(|voter| replicas.iter().position(|r| r == voter));
        initial_voters
    }

    /// The broker that bootstraps the group; `None` on a replica that was added later.
    pub fn bootstrap_broker(&self) -> Option<BrokerId> {
        self.initial_voters.first().copied()
    }

    /// Whether this replica may vote. A replica that was added to the group may vote once its log
    /// has reached its floor.
    pub fn may_vote(&self) -> bool {
        if self.guard.is_joining() {
            self.guard.log_reached(self.last_log_id());
        }
        self.guard.may_vote()
    }

    /// Whether this replica may campaign.
    pub fn may_campaign(&self) -> bool {
        self.may_vote() || self.guard.may_campaign(self.term(), self.last_log_id())
    }

    /// Writes the initial voters as the group's first configuration. Does nothing if this replica
    /// was added later or has lost its state, or if any replica has already done so.
    pub fn bootstrap(self: &Arc<Self>) {
        if self.initial_voters.is_empty() || self.guard.is_lost() {
            return;
        }
        self.submit(Input::Bootstrap);
    }

    /// Starts a pre-vote, and campaigns if it succeeds.
    pub fn campaign(self: &Arc<Self>) {
        self.submit(Input::Campaign);
    }

    /// `(leader, epoch)` as known to this replica.
    pub fn leader(&self) -> (Option<BrokerId>, i32) {
        let packed_leader = PackedLeader(self.packed_leader.load(Ordering::Acquire));
        (
            packed_leader.leader().filter(|_| !self.has_failed()),
            packed_leader.epoch(),
        )
    }

    pub fn is_leader(&self) -> bool {
        self.leader().0 == Some(self.context.broker)
    }

    /// Whether this replica leads and has applied everything committed in earlier terms.
    pub fn is_ready_leader(&self) -> bool {
        let (leader, epoch) = self.leader();
        leader == Some(self.context.broker) && leader_epoch(self.machine.applied_term()) >= epoch
    }

    /// Whether this replica follows a live leader and has applied all entries that it missed.
    pub fn is_caught_up(&self) -> bool {
        let is_alive = |leader| self.context.transport.is_alive(leader);
        let applied = self.machine.applied_end();
        self.leader().0.is_some_and(is_alive)
            && !self.waits_for_disk()
            && self.inspect(|raft| raft.is_caught_up(applied))
    }

    /// Queues a command. In a partition, the order of calls is the order in the log.
    pub fn propose(
        self: &Arc<Self>,
        command: Command,
    ) -> impl Future<Output = Result<Reply, ProposeError>> + Send + use<> {
        self.propose_tracked(command, None, None)
    }

    /// Like `propose`, and keeps `in_flight` until the command is decided. With `epoch`, the leader of
    /// a partition writes the command only in that leader epoch.
    pub fn propose_tracked(
        self: &Arc<Self>,
        command: Command,
        in_flight: Option<InFlightBatch>,
        epoch: Option<i32>,
    ) -> impl Future<Output = Result<Reply, ProposeError>> + Send + use<> {
        let limit = self.context.propose_timeout;
        let (mut proposer, written) = Proposer::new(in_flight);
        proposer.epoch = epoch;
        self.submit(Input::Propose(command, proposer));
        async move {
            match tokio::time::timeout(limit, written).await {
                Ok(Ok(Ok(reply))) => Ok(reply),
                Ok(Ok(Err(leader))) => Err(ProposeError::NotLeader { leader }),
                Ok(Err(_)) => Err(ProposeError::OutcomeUnknown),
                Err(_) => Err(ProposeError::Timeout),
            }
        }
    }

    /// Ends the waits of this replica's proposers, for whom the outcome is then unknown.
    pub(crate) fn abandon_proposals(&self) {
        self.proposers.abandon_all();
    }

    /// Transfers leadership to `to`.
    pub fn transfer_leader(self: &Arc<Self>, to: BrokerId) {
        self.submit(Input::BeginTransfer(to));
    }

    /// The match index of each member; `None` unless this replica leads.
    pub fn matched(&self) -> Option<BTreeMap<BrokerId, u64>> {
        self.inspect(|raft| {
            let own = (self.context.broker, raft.durable_end()?);
            let others = raft
                .follower_statuses()
                .into_iter()
                .map(|f| (f.id, f.matched));
            let index = |(id, end): (BrokerId, u64)| (id, end.saturating_sub(1));
            Some(others.chain([own]).map(index).collect())
        })
    }

    /// Index of the last local log entry.
    pub fn last_index(&self) -> u64 {
        self.log_end().saturating_sub(1)
    }

    /// Id of the last local log entry, even if it is purged or not yet synced.
    pub fn last_log_id(&self) -> Option<LogId> {
        self.inspect(|raft| raft.last())
    }

    /// One past the index of the last local log entry.
    pub fn log_end(&self) -> u64 {
        self.inspect(|raft| raft.end())
    }

    /// One past the last index known to be committed.
    pub fn committed_end(&self) -> u64 {
        self.inspect(|raft| raft.committed())
    }

    /// Highest term that this replica has voted in or seen.
    pub fn term(&self) -> u64 {
        self.inspect(|raft| raft.term())
    }

    /// Whether this replica has a log, or has voted.
    pub fn has_state(&self) -> bool {
        self.inspect(|raft| raft.end() > 0 || raft.term() > 0)
    }

    /// Whether the group has no voters yet: there is nothing to elect.
    pub fn needs_bootstrap(&self) -> bool {
        self.leader().0.is_none() && self.log_end() == 0 && !self.has_voters()
    }

    /// Whether the group has been bootstrapped, by this or another replica.
    pub fn has_voters(&self) -> bool {
        self.inspect(|raft| !raft.members().configs.is_empty())
    }

    /// For tests: votes for a candidate that then disappears.
    #[cfg(debug_assertions)]
    pub(crate) fn vote_for(self: &Arc<Self>, broker: BrokerId) {
        let vote = Vote {
            term: 1,
            node: broker,
            committed: false,
        };
        let request = crate::raft::VoteRequest {
            vote,
            last: None,
            is_transfer: false,
            is_pre_vote: false,
        };
        self.submit(Input::Vote(request, crate::transport::ReplyTo::discard()));
    }

    /// For tests: receives a probe from a leader of the current term that then disappears.
    #[cfg(debug_assertions)]
    pub(crate) fn receive_probe_from(self: &Arc<Self>, leader: BrokerId) {
        let append = crate::raft::Append {
            vote: Vote {
                term: self.term().max(1),
                node: leader,
                committed: true,
            },
            prev: Some(log_id(0, 0)),
            commit: None,
            entries: Vec::new(),
        };
        self.submit(Input::Append(append, crate::transport::ReplyTo::discard()));
    }

    pub fn is_stopping(&self) -> bool {
        self.machine.is_stopping()
    }

    pub(crate) fn has_failed(&self) -> bool {
        self.failed.load(Ordering::Acquire)
    }

    /// Takes this replica out of service after an unrecoverable error. The broker's other groups,
    /// and this group's other replicas, continue.
    pub(crate) fn fail(&self, reason: &str) {
        if self.go_offline() {
            tracing::error!(
                group = self.id.0,
                "replica failed ({reason}); it stays offline until the broker is restarted"
            );
        }
    }

    /// Takes this replica out of service. Returns false if it is not in service.
    pub(crate) fn go_offline(&self) -> bool {
        if self.is_stopping() || self.failed.swap(true, Ordering::AcqRel) {
            return false;
        }
        self.proposers.abandon_all();
        self.context.leaders.record_resignation(self.id);
        self.machine.waiters.wake();
        true
    }

    /// Takes this replica out of service because its committed entries differ from its leader's. If
    /// it holds the metadata, the whole broker halts.
    pub(crate) fn diverge(&self, reason: &str) {
        if self.id == crate::ids::METADATA_GROUP {
            let how = format!("its metadata differs from the controller's ({reason})");
            self.context.transport.halt(Halt::Conflict(how));
        } else if !self.diverged.swap(true, Ordering::AcqRel) {
            tracing::error!(
                group = self.id.0,
                "this replica and its leader have conflicting histories ({reason}); the replica \
                 stays offline and keeps its data; see docs/runbooks/conflicting-copies.md"
            );
        }
        self.go_offline();
    }

    pub(crate) fn has_diverged(&self) -> bool {
        self.diverged.load(Ordering::Acquire)
    }

    /// Stops the replica. No entries are applied after this returns.
    pub async fn stop(&self) {
        const POLL_INTERVAL: Duration = Duration::from_millis(2);
        self.machine.stop();
        self.stop_engine().await;
        while self.is_applying() {
            tokio::time::sleep(POLL_INTERVAL).await;
        }
        self.proposers.abandon_all();
        self.machine.waiters.wake();
    }
}

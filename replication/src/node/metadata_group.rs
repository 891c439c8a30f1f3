//! The metadata group (group 0). Every broker opens it and can propose to it.

use super::{Node, malformed, start_group, take_recovered};
use crate::boxed;
use crate::config::{MetadataMachine, NodeConfig, PeerAddress};
use crate::error::{ProposeError, ReplicationError};
use crate::group::guard::Phase;
use crate::group::state_machine::{GroupMachine, Machine, leader_epoch};
use crate::group::{GroupContext, GroupReplicas, RaftGroup};
use crate::ids::BrokerId;
use crate::ids::METADATA_GROUP;
use crate::raft::configuration::GroupMembership;
use crate::raft::types::*;
use crate::registry::NodeShared;
use crate::status::BrokerAction;
use crate::transport::RequestError;
use bytes::Bytes;
use parking_lot::Mutex;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;
use tidelog_proto_peer::peer::{self as wire, message::Body};
use tokio::sync::Notify;
use tokio::time::Instant;

/// Maximum number of voters in the metadata group.
const METADATA_VOTERS_MAX: usize = 5;
const RETRY_BACKOFF: Duration = Duration::from_millis(30);
const FORWARD_TIMEOUT: Duration = Duration::from_secs(5);

impl Node {
    /// Proposes a metadata command on the leader of the metadata group, and waits until it is
    /// applied *locally*, so that subsequent reads see it. Retries during elections for at most
    /// `propose_timeout_ms`. Set `versioned` for a command newer than the first metadata version.
    ///
    /// # Errors
    /// After [`ProposeError::NotLeader`] the command is not in the log and never will be. After any
    /// other error it may still be applied, at most once.
    #[boxed]
    pub async fn propose_metadata(
        &self,
        command: Bytes,
        versioned: bool,
    ) -> Result<Bytes, ProposeError> {
        let deadline = Instant::now() + self.context.propose_timeout;
        let mut leaders = self.watch_leaders();
        loop {
            let attempt = self.metadata_leader();
            match self.try_propose_metadata(command.clone(), versioned).await {
                Ok((index, reply)) => {
                    self.wait_for_metadata(index, deadline).await?;
                    return Ok(reply);
                }
                Err(ProposeError::NotLeader { .. }) if Instant::now() < deadline => {
                    // A new leader is often elected before the backoff ends.
                    let leader_changed = async {
                        while self.metadata_leader() == attempt && leaders.changed().await.is_ok() {
                        }
                    };
                    let _ = tokio::time::timeout(RETRY_BACKOFF, leader_changed).await;
                }
                Err(error) => return Err(error),
            }
        }
    }

    pub(super) async fn try_propose_metadata(
        &self,
        command: Bytes,
        versioned: bool,
    ) -> Result<(u64, Bytes), ProposeError> {
        let leader = self.metadata_leader();
        match leader {
            Some(leader) if leader == self.broker() => {
                match self
                    .metadata_group()
                    .propose(Command::Metadata { command, versioned })
                    .await?
                {
                    Reply::Metadata { index, reply } => Ok((index, reply)),
                    _ => Err(ProposeError::OutcomeUnknown),
                }
            }
            Some(leader) => self.forward_metadata(leader, command, versioned).await,
            None => self.forward_through_seeds(command, versioned).await,
        }
    }

    /// A joining broker is connected only to its seeds. If none of them leads, their rejections name
    /// the leader.
    async fn forward_through_seeds(
        &self,
        command: Bytes,
        versioned: bool,
    ) -> Result<(u64, Bytes), ProposeError> {
        let transport = &self.shared().transport;
        // A connection that was opened before the cluster formed does not reveal that it exists.
        let is_seed = self.is_seed(self.broker());
        if transport.has_no_cluster() && (self.cluster_exists() || !is_seed) {
            for seed in &self.config.seeds {
                let forwarded = self.forward_metadata(seed.broker, command.clone(), versioned);
                match forwarded.await {
                    Err(ProposeError::NotLeader { .. }) => {}
                    result => return result,
                }
            }
        }
        Err(ProposeError::NotLeader { leader: None })
    }

    async fn forward_metadata(
        &self,
        to: BrokerId,
        command: Bytes,
        versioned: bool,
    ) -> Result<(u64, Bytes), ProposeError> {
        let not_leader = || ProposeError::NotLeader { leader: None };
        let peer = self.shared().transport.peer(to).ok_or_else(not_leader)?;
        let request = Body::Propose(wire::Propose { command, versioned });
        match peer.request(0, request, FORWARD_TIMEOUT).await {
            Ok(Body::ProposeReply(reply)) if reply.accepted => Ok((reply.index, reply.reply)),
            Ok(Body::ProposeReply(rejection)) => {
                self.learn_leader_address(rejection);
                Err(not_leader())
            }
            // Commands are not idempotent: retry only if the request was never sent.
            Err(RequestError::Disconnected(_)) => Err(not_leader()),
            _ => Err(ProposeError::OutcomeUnknown),
        }
    }

    /// Once a broker has joined, addresses come only from the metadata.
    fn learn_leader_address(&self, rejection: wire::ProposeReply) {
        let (broker, address) = (BrokerId(rejection.leader), rejection.leader_address);
        let transport = &self.shared().transport;
        let is_known = broker == self.broker()
            || self.is_seed(broker)
            || transport.peer(broker).is_some_and(|p| p.is_connected());
        if transport.has_no_cluster() && !is_known && !address.is_empty() {
            self.set_peer_address(PeerAddress { broker, address });
        }
    }

    /// Whether this broker is among the lowest ids of its seed brokers, which vote in a new cluster.
    pub(super) fn is_initial_voter(&self) -> bool {
        self.metadata.bootstrap_broker().is_some()
    }

    fn is_seed(&self, broker: BrokerId) -> bool {
        self.config.seeds.iter().any(|seed| seed.broker == broker)
    }

    /// Waits until `index`, which was committed after this process started, is applied locally.
    async fn wait_for_metadata(&self, index: u64, deadline: Instant) -> Result<(), ProposeError> {
        let machine = &self.metadata_group().machine;
        while machine.applied_index() < index {
            if Instant::now() >= deadline {
                return Err(ProposeError::Timeout);
            }
            let waiter = Arc::new(Notify::new());
            machine.waiters.register(&waiter);
            if machine.applied_index() < index {
                let _ = tokio::time::timeout(RETRY_BACKOFF * 10, waiter.notified()).await;
            }
        }
        self.metadata_seen.store(true, Ordering::Release);
        Ok(())
    }

    /// Waits until everything that was committed in the metadata group at the time of the call is
    /// applied locally.
    ///
    /// # Errors
    /// Fails if this broker rejects Raft requests, if no leader can confirm its majority, or after
    /// `limit`.
    #[boxed]
    pub async fn catch_up_with_metadata(&self, limit: Duration) -> Result<(), ProposeError> {
        let deadline = Instant::now() + limit;
        let no_leader = ProposeError::NotLeader { leader: None };
        // A restarted follower learns the commit index from the barrier's heartbeat, and the leader
        // does not repeat a heartbeat that only a minority has rejected.
        let status = &self.shared().transport.status;
        if !status.permits(BrokerAction::TakePart) {
            return Err(no_leader);
        }
        let index = match self.metadata_leader() {
            Some(leader) if leader == self.broker() => {
                let index = self.metadata_group().barrier(limit).await;
                index.ok_or(no_leader)?
            }
            Some(leader) => {
                let peer = self.shared().transport.peer(leader).ok_or(no_leader)?;
                let attempt =
                    peer.request(METADATA_GROUP.0, Body::Barrier(wire::Barrier {}), limit);
                match attempt.await {
                    Ok(Body::BarrierReply(reply)) => reply.index,
                    _ => return Err(ProposeError::NotLeader { leader: None }),
                }
            }
            None => return Err(no_leader),
        };
        self.wait_for_metadata(index, deadline).await
    }

    /// For tests: checkpoints the metadata and purges their log, so that a follower that is behind
    /// needs a snapshot.
    #[doc(hidden)]
    pub fn compact_metadata_log(&self) {
        let group = self.metadata_group();
        if group.machine.checkpoint(&group.log).is_ok() {
            group.purge(0);
        }
    }

    /// Leader of the metadata group: Kafka's *controller*.
    pub fn metadata_leader(&self) -> Option<BrokerId> {
        // A joining broker learns the leader from peers before it is a member. A broker that
        // already belongs to a cluster must not rely on that, because its peer addresses may point
        // at another cluster.
        let announced = || Some(self.shared().leaders.get(METADATA_GROUP)?.leader);
        let leader = match self.metadata_group().leader().0 {
            // A replica that cannot store its vote learns of no new leader.
            known if self.disk_faults(self.broker()).any() => {
                let other = announced().filter(|leader| *leader != self.broker());
                other.or(known)
            }
            None if self.shared().transport.has_no_cluster() => announced(),
            known => known,
        };
        leader.filter(|l| self.shared().transport.is_alive(*l))
    }

    /// Whether the local metadata includes everything committed before this process started and
    /// before the current controller was elected. After a restart the metadata is initially that of
    /// the last checkpoint, even under the same controller, and may list deleted topics and removed
    /// replicas.
    pub fn metadata_is_current(&self) -> bool {
        let (leader, epoch) = self.metadata_group().leader();
        self.metadata_seen.load(Ordering::Acquire)
            && leader.is_some()
            && leader_epoch(self.metadata_group().machine.applied_term()) >= epoch
    }
}

pub fn open_metadata(
    shared: &Arc<NodeShared>,
    context: &GroupContext,
    config: &NodeConfig,
    mut machine: Box<dyn MetadataMachine>,
) -> Result<Arc<RaftGroup>, ReplicationError> {
    let (recovered, state) = take_recovered(shared, METADATA_GROUP)?;
    let mut applied = None;
    let mut membership = GroupMembership::default();
    if let Some((at, members, bytes)) = state {
        machine
            .restore(&bytes)
            .map_err(|e| malformed(METADATA_GROUP, &Malformed(e)))?;
        applied = at;
        membership = members;
    }
    let machine = GroupMachine::new(Machine::Metadata(Mutex::new(machine)), applied, membership);
    let mut voters: Vec<BrokerId> = config.seeds.iter().map(|s| s.broker).collect();
    voters.sort_unstable();
    voters.truncate(METADATA_VOTERS_MAX);
    if voters.is_empty() {
        voters.push(config.broker);
    }
    // A broker that is not in the list joins an existing cluster.
    let initial_voters = if voters.contains(&config.broker) {
        voters.clone()
    } else {
        Vec::new()
    };
    let fence = &shared.transport.fence;
    let roster = fence.read(Clone::clone);
    if shared.rebuild.is_active() && !roster.voters_at_admission.is_empty() {
        voters = roster
            .voters_at_admission
            .into_keys()
            .map(BrokerId)
            .collect();
    } else if shared.rebuild.is_active() {
        // The other seed brokers may have left the cluster, or be rebuilding too.
        let joined = roster.peers.into_keys().map(BrokerId);
        voters.extend(Vec::from_iter(joined.filter(|peer| !voters.contains(peer))));
    }
    let members = GroupReplicas {
        replicas: voters,
        initial_voters,
    };
    let group = start_group(shared, context, METADATA_GROUP, recovered, machine, members)?;
    if shared.transport.status.facts().is_new {
        group.guard.enter(Phase::New);
    }
    Ok(group)
}

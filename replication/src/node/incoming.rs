//! Handles messages from peers.

use super::disk_space::DiskSpace;
use super::{admission, formation, intake, recovery};
use crate::group::RaftGroup;
use crate::group::engine::{Input, SurveyRequest};
use crate::group::lease::CONFIRMATION_TIMEOUT;
use crate::group::messages::{
    append_from_wire, leader_transfer_from_wire, response_from_wire, snapshot_from_wire,
    vote_request_from_wire,
};
use crate::group::survey::ReplicaState;
use crate::ids::{BrokerId, METADATA_GROUP};
use crate::raft::types::*;
use crate::registry::NodeShared;
use crate::registry::disks::DiskReport;
use crate::status::BrokerAction;
use crate::tasks;
use crate::transport::{Application, Handler, ReplyTo};
use std::sync::{Arc, Weak};
use tidelog_proto_peer::peer::{self as wire, message::Body};
use tidelog_storage::ids::GroupId;
use tokio::time::Instant;

/// Handles everything except hellos and replies.
pub struct Incoming {
    shared: Weak<NodeShared>,
    disk: Weak<DiskSpace>,
}

impl Incoming {
    pub fn new(shared: &Arc<NodeShared>, disk: &Arc<DiskSpace>) -> Incoming {
        Incoming {
            shared: Arc::downgrade(shared),
            disk: Arc::downgrade(disk),
        }
    }
}

impl Handler for Incoming {
    fn handle(&self, from: BrokerId, group: u64, body: Body, to: ReplyTo) {
        let (Some(shared), Some(disk)) = (self.shared.upgrade(), self.disk.upgrade()) else {
            return;
        };
        match body {
            Body::Heartbeat(heartbeat) => {
                if let Some(peer) = shared.transport.peer(from) {
                    peer.set_stopping(heartbeat.stopping);
                    peer.set_catching_up(heartbeat.catching_up);
                    shared.disks.set(from, DiskReport::from_wire(&heartbeat));
                }
            }
            Body::Leaders(update) => {
                shared.leaders.apply_update(from, &update);
                if update.whole {
                    // The peer may have restarted and lost all its leaderships.
                    shared.request_election_check();
                }
            }
            Body::RenewLease(_) => {
                let generation = shared.transport.leases.grant(from, Instant::now());
                to.send(Body::RenewLeaseReply(wire::RenewLeaseReply { generation }));
            }
            Body::Propose(propose) => metadata_proposal(&shared, from, propose, to),
            Body::ReadLog(read) => match shared.partition(GroupId(group)).filter(|p| p.may_serve())
            {
                Some(partition) => partition.serve_copy(from, read, to),
                None => to.send(Body::ReadLogReply(wire::ReadLogReply {
                    error: format!("Raft group {group} is not open on this broker"),
                    ..Default::default()
                })),
            },
            Body::Call(call) => match shared.rpc_handler.get() {
                Some(handler) => {
                    let reply = handler.handle(from, call.request);
                    to.send_later(async move {
                        let reply = reply.await;
                        Body::CallReply(wire::CallReply { reply })
                    });
                }
                None => to.reject("this broker is still starting"),
            },
            // A membership may name a broker that will never open the replica. Only a leader can
            // correct that, and there may be none until the sender is rebuilt.
            Body::RebuildState(_)
                if GroupId(group) != METADATA_GROUP && !shared.has_group(GroupId(group)) =>
            {
                to.send(Body::RebuildStateReply(ReplicaState::absent().to_wire()));
            }
            group_message => match shared.group(GroupId(group)) {
                Some(group) => dispatch_to_group(&shared, &disk, &group, from, group_message, to),
                None => to.reject(&format!("Raft group {group} is not open on this broker")),
            },
        }
    }

    fn on_response(&self, from: BrokerId, group: u64, request: u64, body: &Body) {
        let shared = self.shared.upgrade();
        if let Some(group) = shared.and_then(|shared| shared.group(GroupId(group))) {
            group.on_response(from, request, response_from_wire(body));
        }
    }

    fn on_queue_space(&self, peer: BrokerId, group: u64) {
        let shared = self.shared.upgrade();
        if let Some(group) = shared.and_then(|shared| shared.group(GroupId(group))) {
            group.with_core(move |raft, group_io| raft.resume(group_io.now, peer, group_io));
        }
    }

    fn connected(&self, peer: BrokerId) {
        let Some(shared) = self.shared.upgrade() else {
            return;
        };
        if let Some(to) = shared.transport.peer(peer) {
            shared.leaders.send_full_list(&to);
        }
        shared.leaders.in_sync_checks.add_all();
        if shared.transport.formation.has_met_cluster()
            && let Some(metadata) = shared.group(METADATA_GROUP)
            && metadata.needs_bootstrap()
        {
            metadata.guard.join();
        }
        shared.request_election_check();
        tasks::spawn(async move {
            for group in shared.groups() {
                // A replica that has just been elected receives this event after its election.
                if group.is_leader() || group.leader().0.is_none() {
                    group.submit(Input::Connected(peer));
                }
                tokio::task::consume_budget().await;
            }
        });
    }

    fn suspected(&self, peer: BrokerId) {
        if let Some(shared) = self.shared.upgrade() {
            tracing::warn!("broker {peer} refuses connections: suspected dead");
            shared.peer_suspected(peer);
        }
    }

    fn admit(&self, application: Application, to: ReplyTo) {
        let Some(shared) = self.shared.upgrade() else {
            return;
        };
        let Some(handler) = shared.rpc_handler.get() else {
            return to.reject("this broker is still starting");
        };
        if !shared.transport.status.permits(BrokerAction::UseData) {
            return to.reject("it has halted because of its history");
        }
        let from = application.from;
        let decision = handler.admit(application);
        to.send_later(async move {
            let decision = decision.await;
            Body::AdmitReply(admission::reply(&shared, from, decision).await)
        });
    }

    fn describe_recovery(&self, to: ReplyTo) {
        if let Some(shared) = self.shared.upgrade() {
            to.send_later(async move { Body::RecoveryReply(recovery::reply(&shared).await) });
        }
    }
}

/// Delivers messages to a group in order of arrival.
fn dispatch_to_group(
    shared: &Arc<NodeShared>,
    disk: &DiskSpace,
    group: &Arc<RaftGroup>,
    from: BrokerId,
    body: Body,
    to: ReplyTo,
) {
    if !shared.transport.status.permits(BrokerAction::TakePart) {
        return to.reject("the data directory of this broker has not passed its check");
    }
    if group.id == METADATA_GROUP && shared.transport.status.facts().is_new {
        // The first request of a candidate or leader shows that the cluster is being formed.
        let is_forming = matches!(body, Body::Vote(_) | Body::Append(_) | Body::Snapshot(_));
        if !(is_forming && formation::try_found(shared, group)) {
            return to.reject("the data directory of this broker has not been admitted yet");
        }
    }
    match body {
        Body::RebuildState(_) => return rebuild_state(group, from, to),
        Body::Barrier(_) => return barrier(group, to),
        _ => {}
    }
    // A vote request may be the first message to a replica that has just become a voter.
    let admitted = group.guard.admits(&body) || group.may_vote() && group.guard.admits(&body);
    if !admitted {
        return to.reject(&format!(
            "the replica of Raft group {} is not ready to take part yet",
            group.id.0
        ));
    }
    match body {
        Body::Append(_) if shared.is_replacing(group.id, from) => {
            to.reject("this replica is electing a leader that can commit");
        }
        Body::Append(append) => match append_from_wire(append) {
            Ok(append) => intake::deliver(shared, disk, group, append, to),
            Err(error) => to.reject(&error.to_string()),
        },
        Body::Vote(vote) => group.submit(Input::Vote(vote_request_from_wire(&vote), to)),
        Body::Snapshot(snapshot) => match snapshot_from_wire(snapshot) {
            Some(install) => group.submit(Input::InstallSnapshot(Box::new((from, install)), to)),
            None => to.reject("snapshot has no last log id"),
        },
        Body::TransferLeader(transfer) => {
            let leader_transfer = leader_transfer_from_wire(&transfer);
            if leader_transfer.to == shared.transport.identity.broker && shared.is_stopping() {
                return to.send_transfer_reply(false, "this broker is stopping");
            }
            group.submit(Input::TransferLeader(leader_transfer, to));
        }
        _ => to.reject("not a request"),
    }
}

/// Reports this replica's state to a replica that has none. A leader also discards that replica's
/// earlier acknowledgements.
fn rebuild_state(group: &Arc<RaftGroup>, from: BrokerId, to: ReplyTo) {
    let phase = group.guard.phase();
    group.submit(Input::Survey(SurveyRequest { from, phase, to }));
}

/// Confirms leadership with a majority and responds with the last log index.
fn barrier(group: &Arc<RaftGroup>, to: ReplyTo) {
    let group = group.clone();
    to.send_later(async move {
        match group.barrier(CONFIRMATION_TIMEOUT).await {
            Some(index) => Body::BarrierReply(wire::BarrierReply { index }),
            None => Body::Refused(wire::Refused {
                reason: "this replica is not the leader, or cannot confirm its leadership"
                    .to_owned(),
                ..Default::default()
            }),
        }
    });
}

/// Handles a metadata command forwarded by a broker that does not lead the metadata group.
fn metadata_proposal(
    shared: &Arc<NodeShared>,
    from: BrokerId,
    propose: wire::Propose,
    to: ReplyTo,
) {
    let Some(group) = shared.group(METADATA_GROUP) else {
        return to.reject("the metadata group is not open on this broker");
    };
    if !group.is_leader() {
        let leader = group.leader().0;
        let peer = leader.and_then(|leader| shared.transport.peer(leader));
        return to.send(Body::ProposeReply(wire::ProposeReply {
            leader: leader.map_or(0, |leader| leader.0),
            leader_known: peer.is_some(),
            leader_address: peer.map(|peer| peer.address()).unwrap_or_default(),
            ..Default::default()
        }));
    }
    // The first registration sets the cluster's `metadata.version`, which only a seed broker knows.
    if shared.transport.has_no_cluster() && !group.is_voter(from) {
        return to.send(Body::ProposeReply(wire::ProposeReply::default()));
    }
    let proposal = group.propose(Command::Metadata {
        command: propose.command,
        versioned: propose.versioned,
    });
    to.send_later(async move {
        let reply = match proposal.await {
            Ok(Reply::Metadata { index, reply }) => wire::ProposeReply {
                accepted: true,
                reply,
                index,
                ..Default::default()
            },
            Ok(_) | Err(crate::ProposeError::NotLeader { .. }) => wire::ProposeReply::default(),
            Err(error) => {
                return Body::Refused(wire::Refused {
                    reason: error.to_string(),
                    ..Default::default()
                });
            }
        };
        Body::ProposeReply(reply)
    });
}

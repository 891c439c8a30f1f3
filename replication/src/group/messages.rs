//! Converts Raft requests and responses to and from their wire format.

use super::state_machine::Manifest;
use crate::ids::BrokerId;
use crate::raft::types::*;
use crate::raft::{Append, Request, Response, VoteRequest};
use tidelog_proto_peer::peer::{self as wire, append_reply::Outcome, message::Body};

/// A snapshot that a leader sends in place of purged entries.
pub struct InstallSnapshot {
    pub vote: Vote,
    pub manifest: Manifest,
}

/// A request from the leader that `to` take over.
pub struct LeaderTransfer {
    pub from: Vote,
    pub to: BrokerId,
    pub last: Option<LogId>,
}

/// Returns the message and the number of batch bytes in it.
pub fn request_to_wire(request: Request) -> (Body, usize) {
    match request {
        Request::Append(append) => {
            let (append, bytes) = append_to_wire(append);
            (Body::Append(append), bytes)
        }
        Request::Vote(request) => {
            let vote = Body::Vote(wire::VoteRequest {
                vote: Some(vote_to_proto(&request.vote)),
                last: request.last.as_ref().map(log_id_to_proto),
                leadership_transfer: request.is_transfer,
                pre_vote: request.is_pre_vote,
            });
            (vote, 0)
        }
        Request::TransferLeader { from, to, last } => {
            let transfer = Body::TransferLeader(wire::TransferLeader {
                from: Some(vote_to_proto(&from)),
                to: u64::try_from(to.0).unwrap_or_default(),
                last: last.as_ref().map(log_id_to_proto),
            });
            (transfer, 0)
        }
    }
}

pub fn append_to_wire(append: Append) -> (wire::AppendRequest, usize) {
    let mut bytes = 0;
    let entry = |entry: &RaftEntry| {
        let record = entry_to_record(entry);
        bytes += record.body.len();
        wire::Entry {
            index: record.index,
            term: record.term,
            kind: u32::from(record.kind),
            body: record.body,
            size: 0,
        }
    };
    let entries = append.entries.iter().map(entry).collect();
    let request = wire::AppendRequest {
        vote: Some(vote_to_proto(&append.vote)),
        prev: append.prev.as_ref().map(log_id_to_proto),
        commit: append.commit.as_ref().map(log_id_to_proto),
        entries,
    };
    (request, bytes)
}

pub fn append_from_wire(append: wire::AppendRequest) -> Result<Append, Malformed> {
    let mut entries = Vec::with_capacity(append.entries.len());
    for entry in append.entries {
        let kind = u8::try_from(entry.kind)
            .map_err(|_| Malformed(format!("entry kind {}", entry.kind)))?;
        entries.push(entry_from_parts(entry.index, entry.term, kind, entry.body)?);
    }
    Ok(Append {
        vote: vote_from_proto(&append.vote.unwrap_or_default()),
        prev: append.prev.as_ref().map(log_id_from_proto),
        commit: append.commit.as_ref().map(log_id_from_proto),
        entries,
    })
}

pub fn vote_request_from_wire(vote: &wire::VoteRequest) -> VoteRequest {
    VoteRequest {
        vote: vote_from_proto(&vote.vote.unwrap_or_default()),
        last: vote.last.as_ref().map(log_id_from_proto),
        is_transfer: vote.leadership_transfer,
        is_pre_vote: vote.pre_vote,
    }
}

pub fn leader_transfer_from_wire(transfer: &wire::TransferLeader) -> LeaderTransfer {
    LeaderTransfer {
        from: vote_from_proto(&transfer.from.unwrap_or_default()),
        to: BrokerId(i32::try_from(transfer.to).unwrap_or(i32::MAX)),
        last: transfer.last.as_ref().map(log_id_from_proto),
    }
}

pub fn snapshot_to_wire(snapshot: InstallSnapshot) -> Body {
    Body::Snapshot(wire::SnapshotRequest {
        vote: Some(vote_to_proto(&snapshot.vote)),
        last: Some(log_id_to_proto(&snapshot.manifest.last)),
        membership: Some(stored_membership_to_proto(&snapshot.manifest.membership)),
        manifest: snapshot.manifest.bytes,
    })
}

/// `None` if the snapshot has no last log id.
pub fn snapshot_from_wire(snapshot: wire::SnapshotRequest) -> Option<InstallSnapshot> {
    Some(InstallSnapshot {
        vote: vote_from_proto(&snapshot.vote.unwrap_or_default()),
        manifest: Manifest {
            last: snapshot.last.as_ref().map(log_id_from_proto)?,
            membership: stored_membership_from_proto(snapshot.membership.as_ref()),
            bytes: snapshot.manifest,
        },
    })
}

/// `has_readers` reports whether consumers fetch from this replica.
pub fn response_to_wire(response: Response, has_readers: bool) -> Body {
    let appended = |outcome: Outcome, matching: Option<LogId>, vote: Option<Vote>| {
        Body::AppendReply(wire::AppendReply {
            outcome: outcome.into(),
            matching: matching.as_ref().map(log_id_to_proto),
            vote: vote.as_ref().map(vote_to_proto),
            read: has_readers,
        })
    };
    match response {
        Response::Appended => appended(Outcome::Success, None, None),
        Response::Conflict(last) => appended(Outcome::Conflict, last, None),
        Response::HigherTerm(vote) => appended(Outcome::HigherVote, None, Some(vote)),
        Response::Voted {
            vote,
            last,
            granted,
        } => Body::VoteReply(wire::VoteReply {
            vote: Some(vote_to_proto(&vote)),
            last: last.as_ref().map(log_id_to_proto),
            granted,
        }),
        Response::SnapshotInstalled(vote) => Body::SnapshotReply(wire::SnapshotReply {
            vote: Some(vote_to_proto(&vote)),
        }),
        Response::Rejected(reason) => Body::Refused(wire::Refused {
            reason: reason.to_owned(),
            ..Default::default()
        }),
    }
}

/// Decodes a replica's response, and whether consumers fetch from it if the response says so.
pub fn response_from_wire(body: &Body) -> (Response, Option<bool>) {
    let vote = |vote: &Option<wire::Vote>| vote_from_proto(&vote.unwrap_or_default());
    match body {
        Body::AppendReply(reply) => {
            let response = match reply.outcome() {
                Outcome::Success => Response::Appended,
                Outcome::Conflict => {
                    Response::Conflict(reply.matching.as_ref().map(log_id_from_proto))
                }
                Outcome::HigherVote => Response::HigherTerm(vote(&reply.vote)),
                Outcome::Partial => Response::Rejected("entries were only partially appended"),
            };
            (response, Some(reply.read))
        }
        Body::VoteReply(reply) => {
            let response = Response::Voted {
                vote: vote(&reply.vote),
                last: reply.last.as_ref().map(log_id_from_proto),
                granted: reply.granted,
            };
            (response, None)
        }
        Body::SnapshotReply(reply) => (Response::SnapshotInstalled(vote(&reply.vote)), None),
        _ => (
            Response::Rejected("the replica is not accepting requests"),
            None,
        ),
    }
}

//! Converts Raft requests and responses to and from their wire format.

use super::state_machine::Manifest;
use crate::ids::BrokerId;
use crate::raft::types::*;
use crate::raft::{Answer, Append, Ask, Ballot};
use tidelog_proto_peer::peer::{self as wire, append_reply::Outcome, message::Body};

/// A snapshot that a leader sends in place of purged entries.
pub struct Offer {
    pub vote: Vote,
    pub manifest: Manifest,
}

/// A request from the leader that `to` take over.
pub struct HandOver {
    pub from: Vote,
    pub to: BrokerId,
    pub last: Option<LogId>,
}

/// Returns the message and the number of batch bytes in it.
pub fn ask_to_wire(ask: Ask) -> (Body, usize) {
    match ask {
        Ask::Append { append, .. } => append_to_wire(append),
        Ask::Vote(ballot) => {
            let vote = Body::Vote(wire::VoteRequest {
                vote: Some(vote_to_proto(&ballot.vote)),
                last: ballot.last.as_ref().map(log_id_to_proto),
                leadership_transfer: ballot.as_heir,
                pre_vote: ballot.as_question,
            });
            (vote, 0)
        }
        Ask::HandOver { from, to, last } => {
            let transfer = Body::TransferLeader(wire::TransferLeader {
                from: Some(vote_to_proto(&from)),
                to: u64::try_from(to.0).unwrap_or_default(),
                last: last.as_ref().map(log_id_to_proto),
            });
            (transfer, 0)
        }
    }
}

fn append_to_wire(append: Append) -> (Body, usize) {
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
    let body = Body::Append(wire::AppendRequest {
        vote: Some(vote_to_proto(&append.vote)),
        prev: append.prev.as_ref().map(log_id_to_proto),
        commit: append.commit.as_ref().map(log_id_to_proto),
        entries,
    });
    (body, bytes)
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

pub fn ballot_from_wire(vote: &wire::VoteRequest) -> Ballot {
    Ballot {
        vote: vote_from_proto(&vote.vote.unwrap_or_default()),
        last: vote.last.as_ref().map(log_id_from_proto),
        as_heir: vote.leadership_transfer,
        as_question: vote.pre_vote,
    }
}

pub fn hand_over_from_wire(transfer: &wire::TransferLeader) -> HandOver {
    HandOver {
        from: vote_from_proto(&transfer.from.unwrap_or_default()),
        to: BrokerId(i32::try_from(transfer.to).unwrap_or(i32::MAX)),
        last: transfer.last.as_ref().map(log_id_from_proto),
    }
}

pub fn offer_to_wire(offer: Offer) -> Body {
    Body::Snapshot(wire::SnapshotRequest {
        vote: Some(vote_to_proto(&offer.vote)),
        last: Some(log_id_to_proto(&offer.manifest.last)),
        membership: Some(stored_membership_to_proto(&offer.manifest.membership)),
        manifest: offer.manifest.bytes,
    })
}

/// `None` if the snapshot has no last log id.
pub fn offer_from_wire(snapshot: wire::SnapshotRequest) -> Option<Offer> {
    Some(Offer {
        vote: vote_from_proto(&snapshot.vote.unwrap_or_default()),
        manifest: Manifest {
            last: snapshot.last.as_ref().map(log_id_from_proto)?,
            membership: stored_membership_from_proto(snapshot.membership.as_ref()),
            bytes: snapshot.manifest,
        },
    })
}

/// `has_readers` reports whether consumers fetch from this replica.
pub fn answer_to_wire(answer: Answer, is_read: bool) -> Body {
    let appended = |outcome: Outcome, matching: Option<LogId>, vote: Option<Vote>| {
        Body::AppendReply(wire::AppendReply {
            outcome: outcome.into(),
            matching: matching.as_ref().map(log_id_to_proto),
            vote: vote.as_ref().map(vote_to_proto),
            read: is_read,
        })
    };
    match answer {
        Answer::Appended => appended(Outcome::Success, None, None),
        Answer::Conflict(last) => appended(Outcome::Conflict, last, None),
        Answer::Outvoted(vote) => appended(Outcome::HigherVote, None, Some(vote)),
        Answer::Voted {
            vote,
            last,
            granted,
        } => Body::VoteReply(wire::VoteReply {
            vote: Some(vote_to_proto(&vote)),
            last: last.as_ref().map(log_id_to_proto),
            granted,
        }),
        Answer::Copied(vote) => Body::SnapshotReply(wire::SnapshotReply {
            vote: Some(vote_to_proto(&vote)),
        }),
        Answer::Refused(reason) => Body::Refused(wire::Refused {
            reason: reason.to_owned(),
            ..Default::default()
        }),
    }
}

/// Decodes a replica's response, and whether consumers fetch from it if the response says so.
pub fn answer_from_wire(body: &Body) -> (Answer, Option<bool>) {
    let vote = |vote: &Option<wire::Vote>| vote_from_proto(&vote.unwrap_or_default());
    match body {
        Body::AppendReply(reply) => {
            let answer = match reply.outcome() {
                Outcome::Success => Answer::Appended,
                Outcome::Conflict => {
                    Answer::Conflict(reply.matching.as_ref().map(log_id_from_proto))
                }
                Outcome::HigherVote => Answer::Outvoted(vote(&reply.vote)),
                Outcome::Partial => Answer::Refused("entries were only partially appended"),
            };
            (answer, Some(reply.read))
        }
        Body::VoteReply(reply) => {
            let answer = Answer::Voted {
                vote: vote(&reply.vote),
                last: reply.last.as_ref().map(log_id_from_proto),
                granted: reply.granted,
            };
            (answer, None)
        }
        Body::SnapshotReply(reply) => (Answer::Copied(vote(&reply.vote)), None),
        _ => (
            Answer::Refused("the replica is not accepting requests"),
            None,
        ),
    }
}

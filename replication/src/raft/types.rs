//! Raft log entries and votes, and their journal and wire formats.

use crate::ids::BrokerId;
use crate::raft::configuration::{GroupMembership, Membership};
use bytes::{Buf, BufMut, Bytes, BytesMut};
use prost::Message as _;
use std::collections::BTreeSet;
use std::sync::Arc;
use tidelog_proto_peer::peer;
use tidelog_storage::journal::EntryRecord;
use tidelog_storage::log::{BatchOrigin, MirrorChange, ProducerExpiry, ProducerRejection};

/// One command of a group's log.
#[derive(Debug, Clone)]
pub enum Command {
    /// One v2 record batch, as the producer sent it.
    Produce(Bytes),
    /// One v2 record batch whose header specifies the offset and leader epoch that it must get.
    ProduceFenced(Bytes),
    /// One v2 record batch that may begin a transaction, if the producer's last marker is still
    /// this one; `keeps_sequence` as in [`BatchOrigin::Verified`].
    ProduceVerified {
        last_marker: Option<i64>,
        keeps_sequence: bool,
        batch: Bytes,
    },
    /// A control batch that ends a transaction; `bumped` as in [`BatchOrigin::Coordinator`].
    Marker { bumped: bool, batch: Bytes },
    /// Expire producer state.
    ExpireProducers(ProducerExpiry),
    /// Move the log start offset forward.
    LogStart(i64),
    /// A change to a share group's state ([`tidelog_storage::log::ShareChange`]).
    Share(Bytes),
    /// A change to the list of remote ranges ([`tidelog_storage::log::RemoteChange`]).
    Remote(Bytes),
    /// One v2 record batch from the source of a cluster link, with its offset and leader epoch.
    Mirrored(Bytes),
    /// A change to the log's part in a cluster link.
    MirrorState(MirrorChange),
    /// A metadata command (group 0 only).
    Metadata {
        command: Bytes,
        /// The command is newer than the first metadata version, so builds that support only that
        /// version must reject it.
        versioned: bool,
    },
}

impl Command {
    /// The command's batch and its origin, if it has one.
    pub fn batch(&self) -> Option<(&Bytes, BatchOrigin)> {
        match self {
            Command::Produce(batch) => Some((batch, BatchOrigin::Client)),
            Command::ProduceFenced(batch) => Some((batch, BatchOrigin::Fenced)),
            Command::ProduceVerified {
                last_marker,
                keeps_sequence,
                batch,
            } => {
                let origin = BatchOrigin::Verified {
                    last_marker: *last_marker,
                    keeps_sequence: *keeps_sequence,
                };
                Some((batch, origin))
            }
            Command::Marker { bumped, batch } => {
                let bumped = *bumped;
                Some((batch, BatchOrigin::Coordinator { bumped }))
            }
            Command::Mirrored(batch) => Some((batch, BatchOrigin::Mirrored)),
            Command::LogStart(_)
            | Command::MirrorState(_)
            | Command::ExpireProducers(_)
            | Command::Share(_)
            | Command::Remote(_)
            | Command::Metadata { .. } => None,
        }
    }
}

/// The result of applying a command, returned to its proposer.
#[derive(Debug, Clone)]
pub enum Reply {
    None,
    Appended {
        base_offset: i64,
        log_start_offset: i64,
    },
    Rejected(ProducerRejection),
    /// A fenced batch did not match the log's offset or epoch, and was not appended.
    Fenced,
    /// The index at which the share group was last taken over; `None` if the change was based on a
    /// stale version of its state.
    Share(Option<u64>),
    /// Whether the change to the remote ranges was accepted.
    Remote(bool),
    Metadata {
        index: u64,
        reply: Bytes,
    },
}

/// Identifies a log entry. Each term has at most one leader, and is Kafka's leader epoch.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct LogId {
    pub term: u64,
    pub index: u64,
}

/// One past the index of a log's last entry; 0 for an empty log.
pub fn end_of(last: Option<LogId>) -> u64 {
    last.map_or(0, |last| last.index + 1)
}

/// The candidate that a replica voted for, or the leader that it follows.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default, Hash)]
pub struct Vote {
    pub term: u64,
    pub node: BrokerId,
    /// Whether `node` won the election.
    pub committed: bool,
}

/// The content of an entry.
#[derive(Debug, Clone)]
pub enum Payload {
    /// The first entry of a new leader.
    Blank,
    Membership(Arc<Membership>),
    Normal(Command),
}

impl Payload {
    /// Whether clients can write any amount of such entries. The others are few and small, and a full disk
    /// must not hold them up, because they include the deletions.
    pub fn takes_space(&self) -> bool {
        match self {
            Payload::Normal(Command::Share(_)) => true,
            Payload::Normal(command) => command.batch().is_some(),
            Payload::Blank | Payload::Membership(_) => false,
        }
    }
}

/// An entry of a group's log.
#[derive(Debug, Clone)]
pub struct RaftEntry {
    pub log_id: LogId,
    pub payload: Payload,
}

impl RaftEntry {
    /// The configuration, if this is a membership entry.
    pub fn members(&self) -> Option<&Arc<Membership>> {
        match &self.payload {
            Payload::Membership(members) => Some(members),
            Payload::Blank | Payload::Normal(_) => None,
        }
    }
}

const KIND_BLANK: u8 = 0;
const KIND_MEMBERSHIP: u8 = 1;
const KIND_PRODUCE: u8 = 2;
const KIND_LOG_START: u8 = 3;
const KIND_METADATA: u8 = 4;
const KIND_PRODUCE_FENCED: u8 = 5;
const KIND_PRODUCE_VERIFIED: u8 = 6;
const KIND_MARKER: u8 = 7;
const KIND_MARKER_BUMPED: u8 = 8;
const KIND_EXPIRE_PRODUCERS: u8 = 9;
/// Builds that support only `metadata.version` 1 skip unknown metadata commands. Newer commands
/// therefore use a kind that those builds reject, both from peers and in their journal.
const KIND_METADATA_VERSIONED: u8 = 10;
const KIND_SHARE: u8 = 11;
const KIND_REMOTE: u8 = 12;
const KIND_MIRRORED: u8 = 13;
const KIND_MIRROR_STATE: u8 = 14;
const KIND_PRODUCE_CONTINUED: u8 = 15;
/// The kinds whose body is just a batch of records.
pub const BATCH_KINDS: [u8; 3] = [KIND_PRODUCE, KIND_PRODUCE_FENCED, KIND_MIRRORED];

/// The display name of a journal entry kind.
#[must_use]
pub fn entry_kind_name(kind: u8) -> &'static str {
    match kind {
        KIND_BLANK => "blank",
        KIND_MEMBERSHIP => "membership",
        KIND_PRODUCE => "produce",
        KIND_LOG_START => "log-start",
        KIND_METADATA => "metadata",
        KIND_PRODUCE_FENCED => "produce-fenced",
        KIND_PRODUCE_VERIFIED => "produce-verified",
        KIND_MARKER => "marker",
        KIND_MARKER_BUMPED => "marker-bumped",
        KIND_EXPIRE_PRODUCERS => "expire-producers",
        KIND_METADATA_VERSIONED => "metadata-versioned",
        KIND_SHARE => "share",
        KIND_REMOTE => "remote",
        KIND_MIRRORED => "mirrored",
        KIND_MIRROR_STATE => "mirror-state",
        KIND_PRODUCE_CONTINUED => "produce-continued",
        _ => "unknown",
    }
}

/// Precedes a verified batch whose producer has no marker.
const NO_MARKER: i64 = -1;

/// Stored or received data that cannot be decoded.
#[derive(Debug, thiserror::Error)]
#[error("malformed raft data: {0}")]
pub struct Malformed(pub String);

pub fn log_id(term: u64, index: u64) -> LogId {
    LogId { term, index }
}

/// `(index, term)`, as the journal stores it.
pub fn position(id: &LogId) -> (u64, u64) {
    (id.index, id.term)
}

/// Converts an entry to a journal record. The batch of a produce command is not copied.
pub fn entry_to_record(entry: &RaftEntry) -> EntryRecord {
    let (kind, body) = match &entry.payload {
        Payload::Blank => (KIND_BLANK, Bytes::new()),
        Payload::Membership(m) => (
            KIND_MEMBERSHIP,
            Bytes::from(membership_to_proto(m).encode_to_vec()),
        ),
        Payload::Normal(Command::Produce(batch)) => (KIND_PRODUCE, batch.clone()),
        Payload::Normal(Command::ProduceFenced(batch)) => (KIND_PRODUCE_FENCED, batch.clone()),
        Payload::Normal(Command::ProduceVerified {
            last_marker,
            keeps_sequence,
            batch,
        }) => {
            // Copies the batch, but only once per transaction and partition.
            let mut body = BytesMut::with_capacity(8 + batch.len());
            body.put_i64_le(last_marker.unwrap_or(NO_MARKER));
            body.put_slice(batch);
            let kind = if *keeps_sequence {
                KIND_PRODUCE_CONTINUED
            } else {
                KIND_PRODUCE_VERIFIED
            };
            (kind, body.freeze())
        }
        Payload::Normal(Command::Marker { bumped, batch }) if *bumped => {
            (KIND_MARKER_BUMPED, batch.clone())
        }
        Payload::Normal(Command::Marker { batch, .. }) => (KIND_MARKER, batch.clone()),
        Payload::Normal(Command::ExpireProducers(expiry)) => {
            let mut body = BytesMut::with_capacity(25);
            body.put_i64_le(expiry.now_ms);
            body.put_i64_le(expiry.expiration_ms);
            body.put_u64_le(expiry.keep_max);
            if expiry.corrects_future {
                body.put_u8(1);
            }
            (KIND_EXPIRE_PRODUCERS, body.freeze())
        }
        Payload::Normal(Command::LogStart(offset)) => (
            KIND_LOG_START,
            Bytes::copy_from_slice(&offset.to_le_bytes()),
        ),
        Payload::Normal(Command::Share(change)) => (KIND_SHARE, change.clone()),
        Payload::Normal(Command::Remote(change)) => (KIND_REMOTE, change.clone()),
        Payload::Normal(Command::Mirrored(batch)) => (KIND_MIRRORED, batch.clone()),
        Payload::Normal(Command::MirrorState(change)) => (KIND_MIRROR_STATE, change.to_bytes()),
        Payload::Normal(Command::Metadata { command, versioned }) => {
            let kind = if *versioned {
                KIND_METADATA_VERSIONED
            } else {
                KIND_METADATA
            };
            (kind, command.clone())
        }
    };
    EntryRecord {
        index: entry.log_id.index,
        term: entry.log_id.term,
        kind,
        body,
    }
}

/// Inverse of [`entry_to_record`].
pub fn entry_from_parts(
    index: u64,
    term: u64,
    kind: u8,
    body: Bytes,
) -> Result<RaftEntry, Malformed> {
    let payload = match kind {
        KIND_BLANK => Payload::Blank,
        KIND_MEMBERSHIP => {
            let stored = peer::Membership::decode(body)
                .map_err(|e| Malformed(format!("membership of entry {index}: {e}")))?;
            Payload::Membership(membership_from_proto(&stored).into())
        }
        KIND_PRODUCE => Payload::Normal(Command::Produce(body)),
        KIND_PRODUCE_FENCED => Payload::Normal(Command::ProduceFenced(body)),
        KIND_PRODUCE_VERIFIED | KIND_PRODUCE_CONTINUED if body.len() > 8 => {
            let mut batch = body;
            let last_marker = Some(batch.get_i64_le()).filter(|m| *m != NO_MARKER);
            Payload::Normal(Command::ProduceVerified {
                last_marker,
                keeps_sequence: kind == KIND_PRODUCE_CONTINUED,
                batch,
            })
        }
        KIND_MARKER | KIND_MARKER_BUMPED => Payload::Normal(Command::Marker {
            bumped: kind == KIND_MARKER_BUMPED,
            batch: body,
        }),
        KIND_EXPIRE_PRODUCERS if matches!(body.get(24..), Some([] | [1])) => {
            let mut body = body;
            Payload::Normal(Command::ExpireProducers(ProducerExpiry {
                now_ms: body.get_i64_le(),
                expiration_ms: body.get_i64_le(),
                keep_max: body.get_u64_le(),
                corrects_future: !body.is_empty(),
            }))
        }
        KIND_LOG_START => {
            let bytes: [u8; 8] = body[..]
                .try_into()
                .map_err(|_| Malformed(format!("log start of entry {index}")))?;
            Payload::Normal(Command::LogStart(i64::from_le_bytes(bytes)))
        }
        KIND_SHARE => Payload::Normal(Command::Share(body)),
        KIND_REMOTE => Payload::Normal(Command::Remote(body)),
        KIND_MIRRORED => Payload::Normal(Command::Mirrored(body)),
        KIND_MIRROR_STATE => Payload::Normal(Command::MirrorState(
            MirrorChange::from_bytes(&body).map_err(Malformed)?,
        )),
        KIND_METADATA | KIND_METADATA_VERSIONED => Payload::Normal(Command::Metadata {
            command: body,
            versioned: kind == KIND_METADATA_VERSIONED,
        }),
        other => {
            return Err(Malformed(format!(
                "entry {index} has kind {other}, which this build does not support: a newer \
                 build has written it; start this broker with that build"
            )));
        }
    };
    Ok(RaftEntry {
        log_id: log_id(term, index),
        payload,
    })
}

/// Approximate memory used by an entry, in bytes.
pub fn entry_bytes(entry: &RaftEntry) -> usize {
    64 + match &entry.payload {
        Payload::Normal(
            Command::Metadata { command, .. } | Command::Share(command) | Command::Remote(command),
        ) => command.len(),
        Payload::Normal(command) => command.batch().map_or(0, |(b, _)| b.len()),
        _ => 0,
    }
}

pub fn vote_to_proto(vote: &Vote) -> peer::Vote {
    peer::Vote {
        term: vote.term,
        node: node_of(vote.node),
        committed: vote.committed,
    }
}

pub fn vote_from_proto(vote: &peer::Vote) -> Vote {
    Vote {
        term: vote.term,
        node: broker_of(vote.node),
        committed: vote.committed,
    }
}

/// Broker ids are unsigned on the wire; they are never negative.
fn node_of(broker: BrokerId) -> u64 {
    u64::try_from(broker.0).unwrap_or_default()
}

fn broker_of(node: u64) -> BrokerId {
    BrokerId(i32::try_from(node).unwrap_or(i32::MAX))
}

pub fn vote_to_bytes(vote: &Vote) -> Bytes {
    Bytes::from(vote_to_proto(vote).encode_to_vec())
}

pub fn vote_from_bytes(bytes: &[u8]) -> Result<Vote, Malformed> {
    peer::Vote::decode(bytes)
        .map(|v| vote_from_proto(&v))
        .map_err(|e| Malformed(format!("vote: {e}")))
}

/// Appends a floor to an encoded vote. Concatenated protobuf messages decode as either of them.
pub fn with_floor(vote: Bytes, floor: Option<LogId>) -> Bytes {
    let Some(floor) = floor else { return vote };
    let floor = Some(log_id_to_proto(&floor));
    [&vote[..], &peer::VoteFloor { floor }.encode_to_vec()]
        .concat()
        .into()
}

pub fn floor_from_bytes(vote: &[u8]) -> Option<LogId> {
    let floor = peer::VoteFloor::decode(vote).ok()?.floor?;
    Some(log_id_from_proto(&floor))
}

pub fn log_id_to_proto(id: &LogId) -> peer::LogId {
    peer::LogId {
        term: id.term,
        index: id.index,
    }
}

pub fn log_id_from_proto(id: &peer::LogId) -> LogId {
    log_id(id.term, id.index)
}

fn membership_to_proto(members: &Membership) -> peer::Membership {
    let voters = |set: &BTreeSet<BrokerId>| peer::VoterSet {
        voters: set.iter().copied().map(node_of).collect(),
    };
    peer::Membership {
        configs: members.configs.iter().map(voters).collect(),
        nodes: members.nodes.iter().copied().map(node_of).collect(),
    }
}

fn membership_from_proto(members: &peer::Membership) -> Membership {
    let brokers = |nodes: &[u64]| nodes.iter().copied().map(broker_of).collect();
    Membership {
        configs: members
            .configs
            .iter()
            .map(|set| brokers(&set.voters))
            .collect(),
        nodes: brokers(&members.nodes),
    }
}

pub fn stored_membership_to_proto(membership: &GroupMembership) -> peer::StoredMembership {
    peer::StoredMembership {
        log_id: membership.log_id.as_ref().map(log_id_to_proto),
        membership: Some(membership_to_proto(&membership.members)),
    }
}

pub fn stored_membership_from_proto(stored: Option<&peer::StoredMembership>) -> GroupMembership {
    let members = stored.and_then(|stored| stored.membership.as_ref());
    GroupMembership {
        log_id: stored
            .and_then(|stored| stored.log_id.as_ref())
            .map(log_id_from_proto),
        members: members
            .map(membership_from_proto)
            .unwrap_or_default()
            .into(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_versioned_metadata_command_has_its_own_kind() {
        let command = Bytes::from_static(b"command");
        for (versioned, kind) in [(false, KIND_METADATA), (true, KIND_METADATA_VERSIONED)] {
            let payload = Payload::Normal(Command::Metadata {
                command: command.clone(),
                versioned,
            });
            let log_id = log_id(3, 9);
            let record = entry_to_record(&RaftEntry { log_id, payload });
            assert_eq!((record.kind, &record.body), (kind, &command));
            let read = entry_from_parts(9, 3, record.kind, record.body).expect("own entry");
            let Payload::Normal(Command::Metadata {
                versioned: read, ..
            }) = read.payload
            else {
                panic!("another command: {read:?}");
            };
            assert_eq!(read, versioned);
        }
    }

    #[test]
    fn an_entry_of_an_unknown_kind_is_rejected() {
        let result = entry_from_parts(9, 3, KIND_MIRROR_STATE + 1, Bytes::new());
        let message = result.expect_err("an unknown kind").to_string();
        assert!(
            message.contains("a newer build has written it"),
            "{message}"
        );
    }
}

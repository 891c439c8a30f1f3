//! The records of a share group in `__consumer_offsets`, in Kafka's formats
//! (`group-coordinator/src/main/resources/common/message/ShareGroup*.json`).
//!
//! A key begins with the record type, and a value with its version, 0. Keys use the non-flexible
//! encoding, values the flexible one. Unknown tags are skipped.

#[cfg(test)]
mod tests;
mod topics;

use super::member::{CurrentAssignment, MemberMetadata};
use super::topics::UsedTopics;
use crate::group::consumer::partitions::Partitions;
use crate::group::consumer::records::assignment::{decode_target, encode_target};
pub use crate::group::modern::records::TargetEpoch;
use crate::group::modern::records::{self as modern, ASSIGNED_MS};
use crate::{Malformed, NewRecord, Reader, Writer};

const MEMBER: i16 = 10;
const METADATA: i16 = 11;
const TARGET: i16 = 12;
const TARGET_MEMBER: i16 = 13;
const CURRENT: i16 = 14;
const TOPICS: i16 = 15;

/// Kafka's `MemberState` for a reconciled member, the only state in a share group.
const STABLE: i8 = 0;

/// The value of a group's metadata record.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct GroupMetadata {
    pub epoch: i32,
    /// A hash of the subscribed topics' metadata; 0 if there are none.
    pub metadata_hash: i64,
}

/// The change that one record makes to its group. `None` is a tombstone.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Change {
    Group(Option<GroupMetadata>),
    Member(String, Option<MemberMetadata>),
    Target(Option<TargetEpoch>),
    TargetMember(String, Option<Partitions>),
    Current(String, Option<CurrentAssignment>),
    Topics(Option<UsedTopics>),
}

pub type GroupRecord = modern::GroupRecord<Change>;

impl Change {
    pub fn is_tombstone(&self) -> bool {
        match self {
            Change::Group(v) => v.is_none(),
            Change::Member(_, v) => v.is_none(),
            Change::Target(v) => v.is_none(),
            Change::TargetMember(_, v) => v.is_none(),
            Change::Current(_, v) => v.is_none(),
            Change::Topics(v) => v.is_none(),
        }
    }

    /// Encodes the change as a record of `group`.
    pub fn encode(&self, group: &str) -> NewRecord {
        let (kind, member) = match self {
            Change::Group(_) => (METADATA, None),
            Change::Member(id, _) => (MEMBER, Some(id)),
            Change::Target(_) => (TARGET, None),
            Change::TargetMember(id, _) => (TARGET_MEMBER, Some(id)),
            Change::Current(id, _) => (CURRENT, Some(id)),
            Change::Topics(_) => (TOPICS, None),
        };
        let value = |writer: &mut Writer| self.encode_value(writer);
        modern::encode(kind, group, member, (!self.is_tombstone()).then_some(value))
    }

    fn encode_value(&self, w: &mut Writer) {
        match self {
            Change::Group(Some(v)) => {
                w.i32(v.epoch).i64(v.metadata_hash).no_tags();
            }
            Change::Member(_, Some(v)) => member(w, v),
            Change::Target(Some(v)) => {
                w.i32(v.epoch);
                // One tag of eight bytes.
                w.unsigned_varint(1).unsigned_varint(ASSIGNED_MS);
                w.unsigned_varint(8).i64(v.assigned_ms);
            }
            Change::TargetMember(_, Some(v)) => encode_target(w, v),
            Change::Current(_, Some(v)) => {
                w.i32(v.epoch).i32(v.previous_epoch).i8(STABLE);
                encode_target(w, &v.partitions);
            }
            Change::Topics(Some(v)) => topics::encode(w, v),
            // Tombstones have no value.
            _ => {}
        }
    }
}

fn member(w: &mut Writer, v: &MemberMetadata) {
    w.nullable_string(true, v.rack_id.as_deref())
        .string(true, &v.client_id)
        .string(true, &v.client_host)
        .array_of(true, &v.topics, |w, topic| {
            w.string(true, topic);
        })
        .no_tags();
}

fn read_member(r: &mut Reader<'_>) -> Result<MemberMetadata, Malformed> {
    Ok(MemberMetadata {
        rack_id: r.nullable_string(true)?,
        client_id: r.string(true)?,
        client_host: r.string(true)?,
        topics: r.array_of(true, |r| r.string(true))?.into_iter().collect(),
    })
}

fn read_group(r: &mut Reader<'_>) -> Result<GroupMetadata, Malformed> {
    Ok(GroupMetadata {
        epoch: r.i32()?,
        metadata_hash: r.i64()?,
    })
}

fn read_current(r: &mut Reader<'_>) -> Result<CurrentAssignment, Malformed> {
    let (epoch, previous_epoch, _state) = (r.i32()?, r.i32()?, r.i8()?);
    Ok(CurrentAssignment {
        epoch,
        previous_epoch,
        partitions: decode_target(r)?,
    })
}

/// Decodes a record. Returns `Ok(None)` if its key is of another type.
///
/// # Errors
/// Fails if a share group record is malformed.
pub fn decode(key: &[u8], value: Option<&[u8]>) -> Result<Option<GroupRecord>, Malformed> {
    let mut reader = Reader::new(key);
    let kind = reader.i16()?;
    if !matches!(kind, MEMBER..=TOPICS) {
        return Ok(None);
    }
    let has_subkey = matches!(kind, MEMBER | TARGET_MEMBER | CURRENT);
    modern::decode(reader, has_subkey, value, |id, value| {
        Ok(match kind {
            MEMBER => Change::Member(id, value.map(read_member).transpose()?),
            METADATA => Change::Group(value.map(read_group).transpose()?),
            TARGET => Change::Target(value.map(TargetEpoch::read).transpose()?),
            TARGET_MEMBER => Change::TargetMember(id, value.map(decode_target).transpose()?),
            CURRENT => Change::Current(id, value.map(read_current).transpose()?),
            _ => Change::Topics(value.map(topics::decode).transpose()?),
        })
    })
}

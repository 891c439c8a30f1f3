//! The records of a consumer group in `__consumer_offsets`, in Kafka's formats
//! (`group-coordinator/src/main/resources/common/message/ConsumerGroup*.json`).
//!
//! A key begins with the record type, and a value with its version, 0. Keys use the non-flexible
//! encoding, values the flexible one. Unknown tags are skipped.

pub(in crate::group) mod assignment;
mod member_metadata;
#[cfg(test)]
mod tests;

use super::member::{CurrentAssignment, MemberMetadata};
use super::partitions::Partitions;
use crate::group::modern::records as modern;
use crate::{Malformed, NewRecord, Reader, Writer};
use std::collections::BTreeSet;

const METADATA: i16 = 3;
/// Written by Kafka before 4.1; replaced by the hash in METADATA.
const PARTITION_METADATA: i16 = 4;
const MEMBER: i16 = 5;
const TARGET: i16 = 6;
const TARGET_MEMBER: i16 = 7;
const CURRENT: i16 = 8;
const REGEX: i16 = 16;

/// The value of a group's metadata record.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct GroupMetadata {
    pub epoch: i32,
    /// A hash of the subscribed topics' metadata; 0 if there are none.
    pub metadata_hash: i64,
}

/// A pattern and the topics that it matches.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct ResolvedRegex {
    pub topics: BTreeSet<String>,
    /// The version of the metadata that the pattern was resolved against.
    pub version: i64,
    /// Milliseconds since the Unix epoch.
    pub timestamp_ms: i64,
}

/// The change that one record makes to its group. `None` is a tombstone.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Change {
    Group(Option<GroupMetadata>),
    /// Written by Kafka before 4.1; ignored.
    PartitionMetadata,
    Member(String, Option<MemberMetadata>),
    /// Epoch of the target assignment.
    Target(Option<i32>),
    TargetMember(String, Option<Partitions>),
    Current(String, Option<CurrentAssignment>),
    Regex(String, Option<ResolvedRegex>),
}

pub type GroupRecord = modern::GroupRecord<Change>;

impl Change {
    pub fn is_tombstone(&self) -> bool {
        match self {
            Change::Group(v) => v.is_none(),
            Change::PartitionMetadata => true,
            Change::Member(_, v) => v.is_none(),
            Change::Target(v) => v.is_none(),
            Change::TargetMember(_, v) => v.is_none(),
            Change::Current(_, v) => v.is_none(),
            Change::Regex(_, v) => v.is_none(),
        }
    }

    /// Encodes the change as a record of `group`.
    pub fn encode(&self, group: &str) -> NewRecord {
        let (kind, second) = match self {
            Change::Group(_) => (METADATA, None),
            Change::PartitionMetadata => (PARTITION_METADATA, None),
            Change::Member(id, _) => (MEMBER, Some(id)),
            Change::Target(_) => (TARGET, None),
            Change::TargetMember(id, _) => (TARGET_MEMBER, Some(id)),
            Change::Current(id, _) => (CURRENT, Some(id)),
            Change::Regex(regex, _) => (REGEX, Some(regex)),
        };
        let value = |writer: &mut Writer| self.encode_value(writer);
        modern::encode(kind, group, second, (!self.is_tombstone()).then_some(value))
    }

    fn encode_value(&self, w: &mut Writer) {
        match self {
            Change::Group(Some(v)) => {
                w.i32(v.epoch);
                if v.metadata_hash == 0 {
                    w.no_tags();
                } else {
                    // One tag, number 0, eight bytes.
                    w.unsigned_varint(1).unsigned_varint(0).unsigned_varint(8);
                    w.i64(v.metadata_hash);
                }
            }
            Change::Member(_, Some(v)) => member_metadata::encode(w, v),
            Change::Target(Some(epoch)) => {
                w.i32(*epoch).no_tags();
            }
            Change::TargetMember(_, Some(v)) => assignment::encode_target(w, v),
            Change::Current(_, Some(v)) => assignment::encode_current(w, v),
            Change::Regex(_, Some(v)) => {
                w.array_of(true, &v.topics, |w, topic| {
                    w.string(true, topic);
                });
                w.i64(v.version).i64(v.timestamp_ms).no_tags();
            }
            // Tombstones have no value.
            _ => {}
        }
    }
}

/// Decodes a record. Returns `Ok(None)` if its key is of another type.
///
/// # Errors
/// Fails if a consumer group record is malformed.
pub fn decode(key: &[u8], value: Option<&[u8]>) -> Result<Option<GroupRecord>, Malformed> {
    let mut reader = Reader::new(key);
    let kind = reader.i16()?;
    if !matches!(kind, METADATA..=CURRENT | REGEX) {
        return Ok(None);
    }
    let has_subkey = matches!(kind, MEMBER | TARGET_MEMBER | CURRENT | REGEX);
    modern::decode(reader, has_subkey, value, |second, value| {
        Ok(match kind {
            METADATA => Change::Group(value.map(group_metadata).transpose()?),
            PARTITION_METADATA => Change::PartitionMetadata,
            MEMBER => Change::Member(second, value.map(member_metadata::decode).transpose()?),
            TARGET => Change::Target(value.map(Reader::i32).transpose()?),
            TARGET_MEMBER => {
                Change::TargetMember(second, value.map(assignment::decode_target).transpose()?)
            }
            CURRENT => Change::Current(second, value.map(assignment::decode_current).transpose()?),
            _ => Change::Regex(second, value.map(regex).transpose()?),
        })
    })
}

fn group_metadata(r: &mut Reader<'_>) -> Result<GroupMetadata, Malformed> {
    let epoch = r.i32()?;
    let mut metadata_hash = 0;
    r.tagged(|tag, r| {
        if tag == 0 {
            metadata_hash = r.i64()?;
        }
        Ok(())
    })?;
    Ok(GroupMetadata {
        epoch,
        metadata_hash,
    })
}

fn regex(r: &mut Reader<'_>) -> Result<ResolvedRegex, Malformed> {
    Ok(ResolvedRegex {
        topics: r.array_of(true, |r| r.string(true))?.into_iter().collect(),
        version: r.i64()?,
        timestamp_ms: r.i64()?,
    })
}

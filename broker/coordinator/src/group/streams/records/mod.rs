//! The records of a streams group in `__consumer_offsets`, in Kafka's formats
//! (`group-coordinator/src/main/resources/common/message/StreamsGroup*.json`).
//!
//! A key begins with the record type, and a value with its version, 0. Keys use the non-flexible
//! encoding, values the flexible one. Unknown tags are skipped.

mod assignment;
mod member_metadata;
#[cfg(test)]
mod tests;
mod topology;

use super::member::{CurrentAssignment, MemberMetadata};
use super::tasks::Assignment;
use super::topology::Topology;
pub use crate::group::modern::records::TargetEpoch;
use crate::group::modern::records::{self as modern, ASSIGNED_MS};
use crate::{Malformed, NewRecord, Reader, Writer};
use std::collections::BTreeMap;

const METADATA: i16 = 17;
const MEMBER: i16 = 19;
const TARGET: i16 = 20;
const TARGET_MEMBER: i16 = 21;
const CURRENT: i16 = 22;
const TOPOLOGY: i16 = 23;

/// Tags of the group's value.
const VALIDATED_EPOCH: u32 = 0;
const SETTINGS: u32 = 1;

/// The value of a group's metadata record.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct GroupMetadata {
    pub epoch: i32,
    /// A hash of the metadata of the topics that the topology needs; 0 if there are none.
    pub metadata_hash: i64,
    /// The epoch of the topology for which all topics existed; `None` while some are missing.
    pub validated_topology: Option<i32>,
    /// The settings that the last assignment was computed with.
    pub settings: BTreeMap<String, String>,
}

/// The change that one record makes to its group. `None` is a tombstone.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Change {
    Group(Option<GroupMetadata>),
    Topology(Option<Topology>),
    Member(String, Option<MemberMetadata>),
    Target(Option<TargetEpoch>),
    TargetMember(String, Option<Assignment>),
    Current(String, Option<CurrentAssignment>),
}

pub type GroupRecord = modern::GroupRecord<Change>;

impl Change {
    pub fn is_tombstone(&self) -> bool {
        match self {
            Change::Group(v) => v.is_none(),
            Change::Topology(v) => v.is_none(),
            Change::Member(_, v) => v.is_none(),
            Change::Target(v) => v.is_none(),
            Change::TargetMember(_, v) => v.is_none(),
            Change::Current(_, v) => v.is_none(),
        }
    }

    /// Encodes the change as a record of `group`.
    pub fn encode(&self, group: &str) -> NewRecord {
        let (kind, member) = match self {
            Change::Group(_) => (METADATA, None),
            Change::Topology(_) => (TOPOLOGY, None),
            Change::Member(id, _) => (MEMBER, Some(id)),
            Change::Target(_) => (TARGET, None),
            Change::TargetMember(id, _) => (TARGET_MEMBER, Some(id)),
            Change::Current(id, _) => (CURRENT, Some(id)),
        };
        let value = |writer: &mut Writer| self.encode_value(writer);
        modern::encode(kind, group, member, (!self.is_tombstone()).then_some(value))
    }

    fn encode_value(&self, w: &mut Writer) {
        match self {
            Change::Group(Some(v)) => group_metadata(w, v),
            Change::Topology(Some(v)) => topology::encode(w, v),
            Change::Member(_, Some(v)) => member_metadata::encode(w, v),
            Change::Target(Some(v)) => {
                w.i32(v.epoch);
                if v.assigned_ms == 0 {
                    w.no_tags();
                } else {
                    w.unsigned_varint(1);
                    tag(w, ASSIGNED_MS, |w| {
                        w.i64(v.assigned_ms);
                    });
                }
            }
            Change::TargetMember(_, Some(v)) => assignment::encode_target(w, v),
            Change::Current(_, Some(v)) => assignment::encode_current(w, v),
            // Tombstones have no value.
            _ => {}
        }
    }
}

/// Writes one tagged field. The caller writes the number of fields first.
fn tag(w: &mut Writer, tag: u32, write: impl FnOnce(&mut Writer)) {
    let mut field = Writer::default();
    write(&mut field);
    let field = field.finish();
    w.unsigned_varint(tag)
        .unsigned_varint(field.len() as u32)
        .raw(&field);
}

fn pairs(w: &mut Writer, pairs: &BTreeMap<String, String>) {
    w.array_of(true, pairs, |w, (key, value)| {
        w.string(true, key).string(true, value).no_tags();
    });
}

fn read_pairs(r: &mut Reader<'_>) -> Result<BTreeMap<String, String>, Malformed> {
    let pairs = r.array_of(true, |r| {
        let pair = (r.string(true)?, r.string(true)?);
        r.skip_tagged()?;
        Ok(pair)
    })?;
    Ok(pairs.into_iter().collect())
}

fn group_metadata(w: &mut Writer, v: &GroupMetadata) {
    w.i32(v.epoch).i64(v.metadata_hash);
    let (validated, settings) = (v.validated_topology, &v.settings);
    w.unsigned_varint(u32::from(validated.is_some()) + u32::from(!settings.is_empty()));
    if let Some(epoch) = validated {
        tag(w, VALIDATED_EPOCH, |w| {
            w.i32(epoch);
        });
    }
    if !settings.is_empty() {
        tag(w, SETTINGS, |w| pairs(w, settings));
    }
}

fn read_group_metadata(r: &mut Reader<'_>) -> Result<GroupMetadata, Malformed> {
    let mut v = GroupMetadata {
        epoch: r.i32()?,
        metadata_hash: r.i64()?,
        ..GroupMetadata::default()
    };
    r.tagged(|tag, r| {
        match tag {
            VALIDATED_EPOCH => v.validated_topology = Some(r.i32()?).filter(|epoch| *epoch >= 0),
            // Both a null array (count 0) and an empty one (count 1) take a single byte.
            SETTINGS if r.remaining() > 1 => v.settings = read_pairs(r)?,
            _ => {}
        }
        Ok(())
    })?;
    Ok(v)
}

/// Decodes a record. Returns `Ok(None)` if its key is of another type.
///
/// # Errors
/// Fails if a streams group record is malformed.
pub fn decode(key: &[u8], value: Option<&[u8]>) -> Result<Option<GroupRecord>, Malformed> {
    let mut reader = Reader::new(key);
    let kind = reader.i16()?;
    if !matches!(kind, METADATA | MEMBER..=TOPOLOGY) {
        return Ok(None);
    }
    let has_subkey = matches!(kind, MEMBER | TARGET_MEMBER | CURRENT);
    modern::decode(reader, has_subkey, value, |member, value| {
        Ok(match kind {
            METADATA => Change::Group(value.map(read_group_metadata).transpose()?),
            MEMBER => Change::Member(member, value.map(member_metadata::decode).transpose()?),
            TARGET => Change::Target(value.map(TargetEpoch::read).transpose()?),
            TARGET_MEMBER => {
                Change::TargetMember(member, value.map(assignment::decode_target).transpose()?)
            }
            CURRENT => Change::Current(member, value.map(assignment::decode_current).transpose()?),
            _ => Change::Topology(value.map(topology::decode).transpose()?),
        })
    })
}

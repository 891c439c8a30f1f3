//! The records that groups submit to the journal.

use super::StateReference;
use crate::batch::{LENGTH_PREFIX_BYTES, UNCHECKED_BYTES};
use crate::ids::GroupId;
use bytes::Bytes;
use std::ops::Range;
use std::sync::Arc;

/// One Raft log entry. `kind` and `body` are opaque to the journal.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct EntryRecord {
    pub index: u64,
    pub term: u64,
    pub kind: u8,
    pub body: Bytes,
}

/// One Raft log entry whose body, a record batch, is stored in a segment.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct EntryReference {
    pub index: u64,
    pub term: u64,
    pub kind: u8,
    /// Path of the segment file, relative to the data directory ([`super::Journal::data_dir`]), or that
    /// of a [kept](EntryReference::is_kept) journal file.
    pub segment: Arc<str>,
    /// Byte position of the batch in the file.
    pub position: u64,
    /// The first bytes of the batch as it was received, up to and including its checksum. The copy
    /// in the segment has its predicted offset and leader epoch there, which the checksum does not
    /// cover.
    pub head: [u8; UNCHECKED_BYTES],
}

impl EntryReference {
    /// Bytes of the batch.
    pub fn body_bytes(&self) -> u64 {
        let length = [self.head[8], self.head[9], self.head[10], self.head[11]];
        LENGTH_PREFIX_BYTES as u64 + u64::from(u32::from_be_bytes(length))
    }
}

/// One change to one Raft group.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Record {
    Entry {
        group: GroupId,
        entry: EntryRecord,
    },
    /// Like [`Record::Entry`], with the body in a segment.
    Reference {
        group: GroupId,
        entry: EntryReference,
    },
    Vote {
        group: GroupId,
        vote: Bytes,
    },
    /// Removes the entries after index `after`, or all of them with `None`.
    Truncate {
        group: GroupId,
        after: Option<u64>,
    },
    /// The group's full state. Replay discards the group's earlier records; the entries after
    /// `applied` follow in the same submission. `applied` is `(index, term)`.
    Checkpoint {
        group: GroupId,
        vote: Option<Bytes>,
        applied: Option<(u64, u64)>,
        state: Bytes,
    },
    /// Follows a [`Record::Checkpoint`] without state, whose state is in a file.
    StateFile {
        group: GroupId,
        reference: StateReference,
    },
    /// A hint of the group's commit index.
    Committed {
        group: GroupId,
        index: u64,
        term: u64,
    },
    /// The group is deleted.
    Remove {
        group: GroupId,
    },
}

impl Record {
    pub(super) fn group(&self) -> GroupId {
        match self {
            Record::Entry { group, .. }
            | Record::Reference { group, .. }
            | Record::Vote { group, .. }
            | Record::Truncate { group, .. }
            | Record::Checkpoint { group, .. }
            | Record::StateFile { group, .. }
            | Record::Committed { group, .. }
            | Record::Remove { group } => *group,
        }
    }

    /// The entry's index, if this record is an entry.
    pub(super) fn entry_index(&self) -> Option<u64> {
        match self {
            Record::Entry { entry, .. } => Some(entry.index),
            Record::Reference { entry, .. } => Some(entry.index),
            _ => None,
        }
    }

    /// The byte range of the referenced batch in its segment.
    pub(super) fn referenced_range(&self) -> Option<Range<u64>> {
        match self {
            Record::Reference { entry, .. } if !entry.is_kept() => {
                Some(entry.position..entry.position + entry.body_bytes())
            }
            _ => None,
        }
    }

    /// Segment bytes that recovery must read for this record.
    pub(super) fn referenced_bytes(&self) -> u64 {
        self.referenced_range()
            .map_or(0, |range| range.end - range.start)
    }
}

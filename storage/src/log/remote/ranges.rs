//! The list of a partition's offset ranges in remote storage. It is replicated in the partition's
//! Raft group, so all replicas apply the same changes in the same order.

use super::cut::CutTransaction;
use crate::ids::{LeaderEpoch, Offset};
use bytes::Bytes;
use prost::{Message, Oneof};
use std::ops::Range;

const SUFFIX: &str = ".seg";
/// No log gets this long, and offsets after it could overflow.
const END_MAX: Offset = 1 << 62;

/// One object: the batches of the offsets `[base, end)`, followed by a footer.
#[derive(Clone, Copy, PartialEq, Eq, Message)]
pub struct RemoteRange {
    #[prost(int64, tag = "1")]
    pub base: Offset,
    #[prost(int64, tag = "2")]
    pub end: Offset,
    /// The epoch of the leader that uploaded the object.
    #[prost(int32, tag = "3")]
    pub leader_epoch: LeaderEpoch,
    /// A random number, so that no object name is used twice.
    #[prost(fixed64, tag = "4")]
    pub nonce: u64,
    /// The size of the batches.
    #[prost(uint64, tag = "5")]
    pub bytes: u64,
    /// The size of the footer, including its trailer. 0 if it was unreadable at adoption.
    #[prost(uint64, tag = "6")]
    pub footer_bytes: u64,
    /// The largest timestamp of the first batch.
    #[prost(int64, tag = "7")]
    pub first_timestamp: i64,
    /// The largest timestamp, or −1 if no record has one.
    #[prost(int64, tag = "8")]
    pub max_timestamp: i64,
    /// The time from which `retention.ms` counts.
    #[prost(int64, tag = "9")]
    pub retention_timestamp: i64,
    /// Whether another Raft group wrote the batches.
    #[prost(bool, tag = "10")]
    pub is_adopted: bool,
}

impl RemoteRange {
    /// The object's name within the partition's prefix. Names sort by offset.
    pub fn object_name(&self) -> String {
        let (base, end, epoch, nonce) = (self.base, self.end, self.leader_epoch, self.nonce);
        format!("{base:020}-{end:020}-{epoch}-{nonce:016x}{SUFFIX}")
    }

    /// The fields that an object's name holds, or `None` if it is not such a name.
    pub fn from_object_name(name: &str) -> Option<RemoteRange> {
        let mut fields = name.strip_suffix(SUFFIX)?.split('-');
        let range = RemoteRange {
            base: fields.next()?.parse().ok()?,
            end: fields.next()?.parse().ok()?,
            leader_epoch: fields.next()?.parse().ok()?,
            nonce: u64::from_str_radix(fields.next()?, 16).ok()?,
            ..RemoteRange::default()
        };
        (range.base < range.end && range.end <= END_MAX && range.object_name() == name)
            .then_some(range)
    }
}

/// The ranges with which a recovered partition starts.
#[derive(Clone, PartialEq, Eq, Message)]
pub struct Adoption {
    #[prost(int64, tag = "1")]
    pub start_offset: Offset,
    /// By ascending end. Ranges may overlap, and lost objects leave gaps.
    #[prost(message, repeated, tag = "2")]
    pub ranges: Vec<RemoteRange>,
    /// See [`RemoteList::cut`].
    #[prost(message, repeated, tag = "3")]
    pub cut: Vec<CutTransaction>,
    /// See [`RemoteList::is_searched`].
    #[prost(bool, tag = "4")]
    pub is_searched: bool,
}

impl Adoption {
    pub fn end_offset(&self) -> Offset {
        self.ranges.last().map_or(self.start_offset, |r| r.end)
    }
}

/// A change to the list.
#[derive(Clone, PartialEq, Eq, Oneof)]
pub enum RemoteChange {
    /// An object is complete. It continues the list, or replaces a range with the same offsets.
    #[prost(message, tag = "1")]
    Added(RemoteRange),
    /// The objects that end at or below this offset are deleted.
    #[prost(int64, tag = "2")]
    Forgotten(Offset),
    /// An empty log takes over the objects of another cluster.
    #[prost(message, tag = "3")]
    Adopted(Adoption),
    /// Tiering is turned off: no replica drops local segments any more.
    #[prost(message, tag = "4")]
    Disabled(()),
    /// Every replica has the whole log locally, so the list is emptied.
    #[prost(message, tag = "5")]
    Cleared(()),
    /// Replaces the list after a snapshot. Never proposed.
    #[prost(message, tag = "6")]
    Restored(RemoteList),
    /// Sets [`RemoteList::is_searched`].
    #[prost(message, tag = "7")]
    Searched(()),
}

#[derive(Clone, PartialEq, Message)]
struct ChangeRecord {
    #[prost(oneof = "RemoteChange", tags = "1, 2, 3, 4, 5, 6, 7")]
    change: Option<RemoteChange>,
}

impl RemoteChange {
    pub fn to_bytes(&self) -> Bytes {
        let mut bytes = Vec::with_capacity(self.encoded_len());
        self.encode(&mut bytes);
        bytes.into()
    }

    /// # Errors
    /// Fails if the bytes are not a change that this build knows.
    pub fn from_bytes(bytes: &[u8]) -> Result<RemoteChange, String> {
        let record = ChangeRecord::decode(bytes).map_err(|e| format!("remote range: {e}"))?;
        let unknown = || "unknown change to the remote ranges".to_owned();
        record.change.ok_or_else(unknown)
    }
}

/// The state that the changes produce.
#[derive(Clone, PartialEq, Eq, Message)]
pub struct RemoteList {
    /// By ascending end.
    #[prost(message, repeated, tag = "1")]
    pub ranges: Vec<RemoteRange>,
    /// The end of the last range that was added, even if it has been forgotten since.
    #[prost(int64, tag = "2")]
    pub end: Offset,
    #[prost(bool, tag = "3")]
    pub is_adopted: bool,
    #[prost(bool, tag = "4")]
    pub is_disabled: bool,
    /// The cut transactions of the adopted ranges, by ascending marker offset. The leader writes the
    /// markers that lie beyond these ranges before the partition serves requests.
    #[prost(message, repeated, tag = "5")]
    pub cut: Vec<CutTransaction>,
    /// Whether the search of the adopted ranges for cut transactions has ended.
    #[prost(bool, tag = "6")]
    pub is_searched: bool,
}

impl RemoteList {
    pub fn bytes(&self) -> u64 {
        self.ranges.iter().map(|range| range.bytes).sum()
    }

    /// The ranges that hold offsets at or after `offset`.
    pub fn ending_after(&self, offset: Offset) -> &[RemoteRange] {
        &self.ranges[self.ranges.partition_point(|range| range.end <= offset)..]
    }

    /// Whether `change` is valid for a log with these offsets.
    ///
    /// A replica may know a later log start than the others did at the same entry, after a crash or
    /// a snapshot. All still decide alike, because a leader proposes only changes for which its own
    /// log start is high enough.
    pub fn accepts(&self, change: &RemoteChange, log: &Range<Offset>) -> bool {
        match change {
            RemoteChange::Added(new) => {
                let expected_base = match self.ending_after(new.end.saturating_sub(1)).first() {
                    None => self.end,
                    Some(old) if old.end == new.end => old.base,
                    Some(_) => return false,
                };
                let fits = (expected_base..=expected_base.max(log.start)).contains(&new.base);
                fits && new.base < new.end && new.end <= log.end && !self.is_disabled
            }
            RemoteChange::Forgotten(below) => *below <= log.start,
            RemoteChange::Adopted(adoption) => {
                let is_sorted = adoption.ranges.is_sorted_by(|a, b| a.end < b.end);
                let has_start = (0..=adoption.end_offset()).contains(&adoption.start_offset);
                log.end == 0 && !self.is_adopted && is_sorted && has_start
            }
            RemoteChange::Disabled(()) => true,
            RemoteChange::Cleared(()) => self.is_disabled,
            RemoteChange::Restored(_) => false,
            RemoteChange::Searched(()) => self.is_adopted,
        }
    }

    /// Applies a change that was accepted.
    pub fn apply(&mut self, change: &RemoteChange) {
        match change {
            RemoteChange::Added(new) => {
                match self.ranges.binary_search_by_key(&new.end, |r| r.end) {
                    Ok(replaced) => self.ranges[replaced] = *new,
                    Err(at) => self.ranges.insert(at, *new),
                }
                self.end = self.end.max(new.end);
            }
            RemoteChange::Forgotten(below) => {
                let count = self.ranges.partition_point(|range| range.end <= *below);
                self.ranges.drain(..count);
                self.cut.retain(|cut| cut.marker_offset >= *below);
            }
            RemoteChange::Adopted(adoption) => {
                self.ranges.clone_from(&adoption.ranges);
                self.end = adoption.end_offset();
                self.is_adopted = true;
                self.cut.clone_from(&adoption.cut);
                self.is_searched = adoption.is_searched;
            }
            RemoteChange::Disabled(()) => self.is_disabled = true,
            RemoteChange::Cleared(()) => {
                *self = RemoteList {
                    is_adopted: self.is_adopted,
                    is_searched: self.is_searched,
                    ..RemoteList::default()
                };
            }
            RemoteChange::Restored(list) => self.clone_from(list),
            RemoteChange::Searched(()) => self.is_searched = true,
        }
    }
}

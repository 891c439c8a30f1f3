//! The orders that erase records, as clients send them, the metadata stores them and standbys copy them.
//!
//! An [`ErasureRequest`] travels in the tagged field [`TAG`] of a request without resources:
//! DescribeConfigs if it [only reads](Step::is_read), and otherwise IncrementalAlterConfigs. An order
//! names records by their offsets and by the digests of their keys, and so repeats none of their bytes.

use prost::bytes::Bytes;
use sha2::{Digest as _, Sha256};
use std::ops::Range;

/// Far above the tags that Kafka assigns.
pub const TAG: i32 = 10_042;
/// The largest encoded order.
pub const ORDER_BYTES_MAX: usize = 4 << 20;
/// The most orders that a cluster has not finished.
pub const ORDERS_MAX: usize = 1_000;

/// The first half of a key's SHA-256.
pub fn key_digest(key: &[u8]) -> u128 {
    let hash = Sha256::digest(key);
    (hash.iter().take(16)).fold(0, |digest, byte| digest << 8 | u128::from(*byte))
}

#[derive(Clone, PartialEq, prost::Message)]
pub struct Order {
    /// Chosen at random by the client, so that it can repeat its request.
    #[prost(fixed64, tag = "1")]
    pub id: u64,
    #[prost(string, tag = "2")]
    pub topic: String,
    #[prost(bytes = "vec", tag = "3")]
    pub topic_id: Vec<u8>,
    #[prost(message, repeated, tag = "4")]
    pub parts: Vec<Part>,
}

/// The records of one partition.
#[derive(Clone, PartialEq, prost::Message)]
pub struct Part {
    #[prost(int32, tag = "1")]
    pub partition: i32,
    /// The log has reached this offset, and nothing from here on is erased.
    #[prost(int64, tag = "2")]
    pub end: i64,
    #[prost(message, required, tag = "3")]
    pub selected: Runs,
    /// Offsets whose records the leader has removed, but which files may still have.
    #[prost(message, required, tag = "4")]
    pub remnants: Runs,
    #[prost(message, repeated, tag = "5")]
    pub keys: Vec<KeyBound>,
    /// Erases all records whose keys begin with these bytes. Only brokers set it.
    #[prost(bytes = "vec", optional, tag = "6")]
    pub key_prefix: Option<Vec<u8>>,
    /// The partition's Raft group, which the state machine sets.
    #[prost(uint64, tag = "7")]
    pub group: u64,
}

/// Erases the records with one key below an offset.
#[derive(Clone, Copy, PartialEq, prost::Message)]
pub struct KeyBound {
    #[prost(fixed64, tag = "1")]
    high: u64,
    #[prost(fixed64, tag = "2")]
    low: u64,
    #[prost(int64, tag = "3")]
    pub below: i64,
}

impl KeyBound {
    pub fn new(digest: u128, below: i64) -> KeyBound {
        KeyBound {
            high: (digest >> 64) as u64,
            low: digest as u64,
            below,
        }
    }

    pub fn digest(&self) -> u128 {
        u128::from(self.high) << 64 | u128::from(self.low)
    }
}

/// Ranges of offsets in ascending order.
#[derive(Clone, PartialEq, prost::Message)]
pub struct Runs {
    /// For each range, its distance from the end of the previous one, and its length.
    #[prost(uint64, repeated, tag = "1")]
    steps: Vec<u64>,
}

impl Runs {
    /// The ranges may overlap, and have any order.
    pub fn new(mut ranges: Vec<Range<i64>>) -> Runs {
        ranges.sort_unstable_by_key(|range| range.start);
        let (mut steps, mut end) = (Vec::<u64>::new(), 0);
        for range in ranges {
            let start = range.start.max(end);
            if start >= range.end {
                continue;
            }
            match steps.last_mut().filter(|_| start == end) {
                Some(length) => *length += range.end.abs_diff(start),
                None => steps.extend([start.abs_diff(end), range.end.abs_diff(start)]),
            }
            end = range.end;
        }
        Runs { steps }
    }

    /// The parts of the ranges below `end`.
    pub fn below(&self, end: i64) -> impl Iterator<Item = Range<i64>> {
        let ranges = self
            .steps
            .as_chunks()
            .0
            .iter()
            .scan(0_i64, move |at, [gap, length]| {
                let start = at.saturating_add_unsigned(*gap);
                *at = start.saturating_add_unsigned(*length);
                Some(start..end.min(*at))
            });
        ranges.filter(|range| !range.is_empty())
    }
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, prost::Enumeration)]
#[repr(i32)]
pub enum Step {
    /// Lists the unfinished orders of the topic.
    Status = 0,
    /// Like Status, and fails if an order would be refused.
    Check = 1,
    /// Reads a page of the topic's retained MQTT messages, which may have outlived their records.
    ReadRetained = 2,
    Erase = 3,
    /// From a standby: registers it, confirms orders, and returns the others.
    Follow = 4,
    /// Stops waiting for a standby, until it follows again.
    ForgetStandby = 5,
}

impl Step {
    pub fn is_read(self) -> bool {
        matches!(self, Step::Status | Step::Check | Step::ReadRetained)
    }
}

#[derive(Clone, PartialEq, prost::Message)]
pub struct ErasureRequest {
    #[prost(enumeration = "Step", tag = "1")]
    pub step: i32,
    #[prost(string, tag = "2")]
    pub topic: String,
    /// An encoded [`Order`], which is decoded only after the authorization.
    #[prost(bytes = "bytes", tag = "3")]
    pub order: Bytes,
    /// The [`ErasureResponse::history`] from before the search.
    #[prost(fixed64, tag = "4")]
    pub history: u64,
    /// The page begins with this name.
    #[prost(string, tag = "5")]
    pub from: String,
    /// The id of the standby's cluster.
    #[prost(string, tag = "6")]
    pub standby: String,
    /// The orders that the standby has finished.
    #[prost(fixed64, repeated, tag = "7")]
    pub confirmed: Vec<u64>,
    /// The [`Copied::copy_id`] of the orders that the standby has already.
    #[prost(fixed64, repeated, tag = "8")]
    pub known: Vec<u64>,
}

#[derive(Clone, PartialEq, prost::Message)]
pub struct ErasureResponse {
    /// One of Kafka's codes.
    #[prost(int32, tag = "1")]
    pub error_code: i32,
    #[prost(string, tag = "2")]
    pub error_message: String,
    #[prost(message, repeated, tag = "3")]
    pub unfinished: Vec<Progress>,
    /// Changes whenever the topic's offsets may have come to name other records.
    #[prost(fixed64, tag = "4")]
    pub history: u64,
    #[prost(bool, tag = "5")]
    pub is_compacted: bool,
    /// Whether each replica removes finished messages on its own.
    #[prost(bool, tag = "6")]
    pub is_consumed: bool,
    #[prost(bool, tag = "7")]
    pub is_tiered: bool,
    /// The data that the responding broker has set aside, and what has stopped its last attempt.
    #[prost(string, repeated, tag = "8")]
    pub set_aside: Vec<String>,
    #[prost(string, repeated, tag = "9")]
    pub obstacles: Vec<String>,
    #[prost(message, repeated, tag = "10")]
    pub retained: Vec<RetainedMessage>,
    /// The name with which the next page begins.
    #[prost(string, optional, tag = "11")]
    pub next: Option<String>,
    #[prost(message, repeated, tag = "12")]
    pub copies: Vec<Copied>,
    /// The ids of the clusters that must confirm an order.
    #[prost(string, repeated, tag = "13")]
    pub standbys: Vec<String>,
}

/// What an order waits for.
#[derive(Clone, PartialEq, prost::Message)]
pub struct Progress {
    #[prost(fixed64, tag = "1")]
    pub id: u64,
    #[prost(int32, repeated, tag = "2")]
    pub brokers: Vec<i32>,
    /// The partitions whose leaders have yet to erase in remote storage, or to update a stream.
    #[prost(int32, repeated, tag = "3")]
    pub partitions: Vec<i32>,
    #[prost(bool, tag = "4")]
    pub awaits_retained: bool,
    /// The topic was deleted, and its objects are still in remote storage.
    #[prost(bool, tag = "5")]
    pub awaits_purge: bool,
    /// The ids of clusters.
    #[prost(string, repeated, tag = "6")]
    pub standbys: Vec<String>,
}

impl Progress {
    /// Each of them as a phrase.
    pub fn waits(&self) -> Vec<String> {
        let mut waits = Vec::from_iter(self.brokers.iter().map(|id| format!("broker {id}")));
        waits.extend(match self.partitions[..] {
            [] => None,
            [only] => Some(format!("the leader of partition {only}")),
            _ => Some(format!(
                "the leaders of {} partitions",
                self.partitions.len()
            )),
        });
        waits.extend(
            self.awaits_retained
                .then(|| "MQTT's retained messages".to_owned()),
        );
        waits.extend(
            self.awaits_purge
                .then(|| "the deletion of the topic's objects".to_owned()),
        );
        waits.extend(self.standbys.iter().map(|id| format!("standby {id}")));
        waits
    }

    /// Whether nothing within the cluster is waited for.
    pub fn is_locally_done(&self) -> bool {
        self.brokers.is_empty()
            && self.partitions.is_empty()
            && !self.awaits_retained
            && !self.awaits_purge
    }
}

#[derive(Clone, PartialEq, prost::Message)]
pub struct RetainedMessage {
    #[prost(int32, tag = "1")]
    pub partition: i32,
    #[prost(int64, tag = "2")]
    pub offset: i64,
    #[prost(int64, tag = "3")]
    pub timestamp_ms: i64,
    #[prost(bytes = "bytes", optional, tag = "4")]
    pub key: Option<Bytes>,
    #[prost(bytes = "bytes", tag = "5")]
    pub value: Bytes,
    #[prost(message, repeated, tag = "6")]
    pub headers: Vec<RetainedHeader>,
}

#[derive(Clone, PartialEq, prost::Message)]
pub struct RetainedHeader {
    #[prost(string, tag = "1")]
    pub name: String,
    #[prost(bytes = "bytes", tag = "2")]
    pub value: Bytes,
}

/// An order of a source that its standby has not confirmed.
#[derive(Clone, PartialEq, prost::Message)]
pub struct Copied {
    #[prost(fixed64, tag = "1")]
    pub id: u64,
    /// Whether the source has none of the records any more, so that it cannot send them again.
    #[prost(bool, tag = "2")]
    pub is_settled: bool,
    /// Absent if the standby has it already, or if the response is full.
    #[prost(message, optional, tag = "3")]
    pub order: Option<Order>,
}

impl Copied {
    /// The id in the standby. That runs an order again once it is settled, and confirms only that run.
    pub fn copy_id(&self) -> u64 {
        if self.is_settled { !self.id } else { self.id }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;
    use std::collections::BTreeSet;

    proptest! {
        #[test]
        fn runs_have_the_offsets_of_their_ranges(
            ranges in prop::collection::vec((0..60_i64, 0..6_i64), 0..12),
            end in 0..70_i64,
        ) {
            let ranges = Vec::from_iter(ranges.into_iter().map(|(start, length)| start..start + length));
            let expected = BTreeSet::from_iter(ranges.iter().cloned().flatten().filter(|it| *it < end));
            let found = Vec::from_iter(Runs::new(ranges).below(end));
            prop_assert!(found.windows(2).all(|pair| pair[0].end < pair[1].start));
            prop_assert_eq!(Vec::from_iter(found.into_iter().flatten()), Vec::from_iter(expected));
        }

        #[test]
        fn any_steps_give_ascending_ranges(steps in prop::collection::vec(any::<u64>(), 0..9)) {
            let found = Vec::from_iter(Runs { steps }.below(i64::MAX));
            prop_assert!(found.windows(2).all(|pair| pair[0].end <= pair[1].start));
        }
    }

    #[test]
    fn the_digest_is_a_stored_format() {
        let digest = 0xba7816bf_8f01cfea_414140de_5dae2223;
        assert_eq!(KeyBound::new(key_digest(b"abc"), 1).digest(), digest);
    }
}

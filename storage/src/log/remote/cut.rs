//! Transactions that are *cut*: the store has some of their records, but their marker was never
//! uploaded. A recovered partition must end each of them, or whatever copies its batches would find
//! the transaction open forever, and later end it with the marker of another producer.

use super::object::{ChunkInfo, Footer, ObjectError, invalid};
use crate::batch::BatchHeader;
use crate::ids::{Offset, ProducerId};
use crate::log::txn_index::AbortedTransaction;
use prost::Message;
use std::collections::{BTreeMap, BTreeSet};

/// A cut transaction, and the marker that the recovery gives it.
#[derive(Clone, Copy, PartialEq, Eq, Message)]
pub struct CutTransaction {
    #[prost(int64, tag = "1")]
    pub producer_id: ProducerId,
    /// The first offset, or a later one if the search did not reach the beginning.
    #[prost(int64, tag = "2")]
    pub first_offset: Offset,
    #[prost(int64, tag = "3")]
    pub marker_offset: Offset,
    /// The outcome in the former cluster.
    #[prost(bool, tag = "4")]
    pub was_committed: bool,
    /// The outcome after the recovery.
    #[prost(bool, tag = "5")]
    pub is_committed: bool,
}

impl CutTransaction {
    /// The entry for a Fetch response, if the transaction is aborted and no footer says so.
    pub(super) fn as_newly_aborted(&self) -> Option<AbortedTransaction> {
        (self.was_committed && !self.is_committed).then_some(AbortedTransaction {
            producer_id: self.producer_id,
            first_offset: self.first_offset,
            last_offset: self.marker_offset,
            last_stable_offset: self.marker_offset,
        })
    }
}

/// What consecutive batches show of their transactions.
#[derive(Clone, PartialEq, Eq, Message)]
pub struct TransactionTrace {
    /// The producers with batches after their last marker, and the first offset of these batches.
    #[prost(btree_map = "int64, int64", tag = "1")]
    open: BTreeMap<ProducerId, Offset>,
    /// The producers that have a marker, sorted.
    #[prost(int64, repeated, tag = "2")]
    ended: Vec<ProducerId>,
}

impl TransactionTrace {
    /// Reads the downloaded `bytes` of a chunk whose footer has no trace.
    ///
    /// # Errors
    /// Fails if the bytes differ from those that were uploaded.
    pub fn of_chunk(info: &ChunkInfo, bytes: &[u8]) -> Result<TransactionTrace, ObjectError> {
        if crc32fast::hash(bytes) != info.crc {
            return invalid(format!("checksum mismatch from offset {}", info.base));
        }
        let mut trace = TransactionTrace::default();
        super::chunk::batches(bytes, 0).for_each(|(header, _)| trace.push(&header));
        Ok(trace)
    }

    pub(super) fn push(&mut self, header: &BatchHeader) {
        let producer = header.producer_id;
        if !header.is_transactional() {
            return;
        }
        if !header.is_control() {
            self.open.entry(producer).or_insert(header.base_offset);
            return;
        }
        self.open.remove(&producer);
        if let Err(position) = self.ended.binary_search(&producer) {
            self.ended.insert(position, producer);
        }
    }
}

/// The part of a footer that lets a recovery find cut transactions without reading batches.
#[derive(Clone, PartialEq, Eq, Message)]
pub struct FooterTransactions {
    #[prost(message, required, tag = "1")]
    pub trace: TransactionTrace,
    /// The log end offset at the upload. Only stable records are uploaded, so every transaction with
    /// batches in this object or an earlier one has its marker below this offset.
    #[prost(int64, tag = "2")]
    pub log_end_offset: Offset,
    /// The transactions that an earlier recovery has cut, and whose markers are in this object.
    #[prost(message, repeated, tag = "3")]
    pub cut: Vec<CutTransaction>,
}

/// Finds the transactions that are cut at `end`, going backwards through the objects.
pub struct CutSearch {
    end: Offset,
    /// The earliest known offset of each cut transaction, by producer.
    cut: BTreeMap<ProducerId, Offset>,
    /// The producers with a marker in the searched batches. Their earlier batches are not cut.
    ended: BTreeSet<ProducerId>,
    /// The aborted transactions that continue after a searched object.
    aborted: Vec<AbortedTransaction>,
}

impl CutSearch {
    pub fn new(end: Offset) -> CutSearch {
        CutSearch {
            end,
            cut: BTreeMap::new(),
            ended: BTreeSet::new(),
            aborted: Vec::new(),
        }
    }

    /// Begins the next earlier object, whose traces follow. Returns false if neither this object nor
    /// an earlier one has batches of a cut transaction.
    pub fn enter(&mut self, footer: &Footer) -> bool {
        let known = footer.transactions.as_ref();
        if known.is_some_and(|known| known.log_end_offset <= self.end) {
            return false;
        }
        let Some(last) = footer.chunks.last() else {
            return true;
        };
        let aborted = footer.aborted_in(last).into_iter();
        for aborted in aborted.filter(|aborted| aborted.last_offset >= last.end) {
            // The last footer lists every aborted transaction that is cut, wherever its batches are.
            if last.end == self.end {
                self.cut.insert(aborted.producer_id, aborted.first_offset);
            }
            self.aborted.push(aborted);
        }
        true
    }

    /// Adds the batches that precede those searched so far.
    pub fn prepend(&mut self, trace: &TransactionTrace) {
        for (&producer, &first) in &trace.open {
            if !self.ended.contains(&producer) {
                let earliest = self.cut.entry(producer).or_insert(first);
                *earliest = first.min(*earliest);
            }
        }
        self.ended.extend(&trace.ended);
    }

    /// The cut transactions, with consecutive markers from `end`. `is_complete` says that no earlier
    /// batch belongs to one.
    ///
    /// A committed transaction has lost its last records, or may have, so it is aborted if
    /// `may_abort` is set. That needs its first offset: otherwise only some records would be hidden.
    pub fn finish(self, is_complete: bool, may_abort: bool) -> Vec<CutTransaction> {
        let describe = |((&producer_id, &first), marker_offset)| {
            let contains_first = |aborted: &&AbortedTransaction| {
                aborted.producer_id == producer_id
                    && (aborted.first_offset..=aborted.last_offset).contains(&first)
            };
            let aborted = self.aborted.iter().find(contains_first);
            let has_beginning = is_complete || self.ended.contains(&producer_id);
            CutTransaction {
                producer_id,
                first_offset: aborted.map_or(first, |aborted| aborted.first_offset),
                marker_offset,
                was_committed: aborted.is_none(),
                is_committed: aborted.is_none() && !(may_abort && has_beginning),
            }
        };
        self.cut.iter().zip(self.end..).map(describe).collect()
    }
}

//! Tracks the open and aborted transactions of a partition (KIP-98).

use super::PartitionLog;
use super::producers::Producers;
use super::scan::{Found, Scan};
use super::segment::{Segment, remove_files};
use super::txn_index::AbortedTransaction;
use crate::batch::{BatchHeader, EndTxnMarker};
use crate::error::StorageError;
use crate::ids::{Offset, ProducerId};
use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Instant;

/// Marks that no transaction is open. Used only in the log's atomic; elsewhere that is `None`.
pub(super) const NONE_OPEN: Offset = Offset::MAX;

/// Open transactions by the offset of their first batch.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct OpenTransactions {
    /// When this replica learned of each. A batch's timestamp is the producer's choice.
    by_first: BTreeMap<Offset, Instant>,
}

/// The effect of a batch on the partition's transactions.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum TxnStep {
    Nothing,
    /// The first batch of a transaction.
    Begins,
    /// A marker for a transaction that began at `first_offset`.
    Ends {
        first_offset: Offset,
        commit: bool,
    },
}

impl OpenTransactions {
    pub fn of(producers: &Producers) -> OpenTransactions {
        let open = producers
            .sorted()
            .into_iter()
            .filter_map(|(_, state)| Some((state.txn_first_offset?, Instant::now())));
        OpenTransactions {
            by_first: open.collect(),
        }
    }

    pub fn first_offset(&self) -> Option<Offset> {
        self.by_first.keys().next().copied()
    }

    /// Records the batch of `header`, whose offset is assigned. Returns `Some` if it aborts a
    /// transaction.
    pub fn step(&mut self, header: &BatchHeader, step: TxnStep) -> Option<AbortedTransaction> {
        match step {
            TxnStep::Nothing => None,
            TxnStep::Begins => {
                self.by_first.insert(header.base_offset, Instant::now());
                None
            }
            TxnStep::Ends {
                first_offset,
                commit,
            } => {
                self.by_first.remove(&first_offset);
                let end = header.last_offset() + 1;
                (!commit).then(|| AbortedTransaction {
                    producer_id: header.producer_id,
                    first_offset,
                    last_offset: header.last_offset(),
                    last_stable_offset: self.first_offset().unwrap_or(end),
                })
            }
        }
    }
}

/// Updates the producer state for a committed batch, whose offset is assigned, without validating
/// it.
pub(super) fn track_batch(
    producers: &mut Producers,
    header: &BatchHeader,
    marker: Option<EndTxnMarker>,
) -> TxnStep {
    match marker {
        Some(marker) => match producers.record_marker(header, marker, header.base_offset) {
            Some(first_offset) => TxnStep::Ends {
                first_offset,
                commit: marker.commit,
            },
            None => TxnStep::Nothing,
        },
        None if header.is_control() => TxnStep::Nothing,
        None => match producers.record_batch(header, header.base_offset) {
            Some(_) => TxnStep::Begins,
            None => TxnStep::Nothing,
        },
    }
}

/// One past the last marker of these producers, or 0.
pub(super) fn markers_end(producers: &Producers) -> Offset {
    let markers = producers.sorted().into_iter();
    let markers = markers.filter_map(|(_, state)| state.last_marker);
    markers.max().map_or(0, |last| last + 1)
}

/// The status of a producer's transaction in this partition.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum TxnStatus {
    /// The transaction is open, so its batches need no verification.
    Open,
    /// The coordinator must verify the transaction. `last_marker` goes into the proposal.
    Unverified { last_marker: Option<Offset> },
}

impl PartitionLog {
    pub fn has_open_transaction(&self) -> bool {
        self.first_open.load(Ordering::Acquire) != NONE_OPEN
    }

    /// When this replica applied the first batch of its earliest open transaction, or restored that
    /// transaction from a checkpoint or a snapshot.
    pub fn transaction_open_since(&self) -> Option<Instant> {
        if !self.has_open_transaction() {
            return None;
        }
        let writer = self.writer.read();
        writer.open.by_first.values().next().copied()
    }

    /// The offset from which no transaction has ended, so that every stable offset from there on is
    /// a record that consumers get. It may be too low once the producers have expired.
    pub fn markers_end(&self) -> Offset {
        self.markers_end.load(Ordering::Acquire)
    }

    /// Whether `producer_id` has an open transaction in this partition in `epoch`.
    pub fn transaction_status(&self, producer_id: ProducerId, epoch: i16) -> TxnStatus {
        let writer = self.writer.read();
        match writer.producers.get(producer_id) {
            Some(state) if state.txn_first_offset.is_some() && state.epoch == epoch => {
                TxnStatus::Open
            }
            state => TxnStatus::Unverified {
                last_marker: state.and_then(|s| s.last_marker),
            },
        }
    }

    /// The aborted transactions with batches in `[from, until)`, as a Fetch response lists them.
    /// `until` must not exceed a last stable offset read before this call.
    ///
    /// # Errors
    /// Returns [`StorageError::Corrupt`] if an index is corrupt, [`StorageError::Remote`] if `from`
    /// is below the local start offset, or an I/O error.
    pub fn aborted_transactions(
        &self,
        from: Offset,
        until: Offset,
    ) -> Result<Vec<AbortedTransaction>, StorageError> {
        let mut found = Vec::new();
        let segments = self.segments_with_markers(from, until);
        self.check_local(from)?;
        for segment in segments {
            let is_last = segment
                .txn_index
                .read()
                .collect_overlapping(from, until, &mut found);
            if self.reporting(segment.base_offset, is_last)? {
                break;
            }
        }
        Ok(found)
    }

    /// The segments that may hold the marker of an aborted transaction with batches in
    /// `[from, until)`.
    pub(super) fn segments_with_markers(&self, from: Offset, until: Offset) -> Vec<Arc<Segment>> {
        let segments = self.segments.read();
        let holding = |offset: Offset| {
            let after = segments.partition_point(|s| s.base_offset <= offset);
            after.saturating_sub(1)
        };
        let Some(last) = segments.get(holding(from.max(until.saturating_sub(1)))) else {
            return Vec::new();
        };
        let reach = last.aborts_reach.load(Ordering::Acquire);
        segments[holding(from)..=holding(reach)].to_vec()
    }

    /// Indexes an aborted transaction whose marker is in `segment`.
    pub(super) fn index_aborted(&self, segment: &Segment, aborted: AbortedTransaction) {
        segment.txn_index.write().push(aborted);
        if aborted.first_offset < segment.base_offset {
            extend_reach(&self.segments.read(), aborted.first_offset, segment);
        }
    }

    /// Publishes the first offset of the earliest open transaction.
    pub(super) fn publish_open(&self, open: &OpenTransactions) {
        let first = open.first_offset().unwrap_or(NONE_OPEN);
        self.first_open.store(first, Ordering::Release);
    }
}

/// Records that an aborted transaction extends from `first_offset` to a marker in `last`.
fn extend_reach(segments: &[Arc<Segment>], first_offset: Offset, last: &Segment) {
    let after = segments.partition_point(|s| s.base_offset <= first_offset);
    let spanned = segments[after.saturating_sub(1)..].iter();
    for segment in spanned.take_while(|s| s.base_offset < last.base_offset) {
        segment
            .aborts_reach
            .fetch_max(last.base_offset, Ordering::AcqRel);
    }
}

/// Derives [`Segment::aborts_reach`] from the indexes of a log that is being opened.
pub(super) fn restore_reach(segments: &[Arc<Segment>]) {
    for segment in segments {
        if let Some(first_offset) = segment.txn_index.read().first_offset() {
            extend_reach(segments, first_offset, segment);
        }
    }
}

impl PartitionLog {
    /// Rebuilds the aborted transaction index of `segment` from the batches, and leaves it to the next
    /// sync. No batch may be appended to the segment meanwhile.
    pub(super) fn rebuild_aborted_index(&self, segment: &Segment) -> Result<(), StorageError> {
        tracing::warn!(
            "{}: rebuilding the aborted transaction index",
            segment.path().display()
        );
        let mut producers = Producers::default();
        let mut open = OpenTransactions::default();
        let (segments, mut batch) = (self.segments.read().clone(), Vec::new());
        let mut entries = Vec::new();
        let earlier = segments
            .iter()
            .take_while(|s| s.base_offset < segment.base_offset);
        for scanned in earlier.map(|s| &**s).chain([segment]) {
            entries.clear();
            let mut scan = Scan::new(scanned, scanned.start())?;
            while let Some(found) = scan.step(Some(&mut batch))? {
                let header = match found {
                    Found::Batch(_, header) => header,
                    Found::Corrupt(range) => return Err(self.report_range(scanned, range.start)),
                };
                let marker = match header.is_control() {
                    true => EndTxnMarker::parse(&batch)?,
                    false => None,
                };
                entries.extend(open.step(&header, track_batch(&mut producers, &header, marker)));
            }
        }
        let _swap = self.swap_lock.lock();
        if self
            .segments
            .read()
            .iter()
            .any(|s| std::ptr::eq(&**s, segment))
        {
            if entries.is_empty() {
                let removed = remove_files(segment.path(), &["txnindex"]);
                removed.map_err(|e| StorageError::io(segment.path(), e))?;
            }
            self.dir_sync.mark_dirty();
            segment.txn_index.write().replace(entries);
            segment.mark_written();
            restore_reach(&self.segments.read());
        }
        Ok(())
    }
}

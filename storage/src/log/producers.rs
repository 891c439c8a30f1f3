//! The state of idempotent producers (KIP-98): rejects sequence gaps, detects duplicates and tracks
//! open transactions.
//!
//! The state depends only on applied entries, so that all replicas agree. This includes time: a
//! producer is expired by a replicated [`ProducerExpiry`], never by a replica's own clock.

use super::idle_producers::IdleProducers;
use crate::batch::{BatchHeader, EndTxnMarker, sequence_add};
use crate::defect::Defect;
use crate::ids::{Offset, ProducerId};
use std::collections::{BTreeMap, HashMap};

/// Batches retained per producer: the most that a client may have in flight.
const BATCHES_KEPT: usize = 5;

/// The source of a batch, and what was verified before it was proposed.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub enum BatchOrigin {
    /// A producer. A transactional batch may only continue a transaction that is open in this
    /// partition.
    #[default]
    Client,
    /// A producer whose transaction includes this partition, as verified by the coordinator
    /// (KIP-890). The batch may start the transaction here. `last_marker` is the offset of the
    /// producer's last marker at verification time; a newer marker means that the transaction has
    /// ended. With `keeps_sequence` (transaction version 1), the producer does not restart its
    /// sequence after a marker.
    Verified {
        last_marker: Option<Offset>,
        keeps_sequence: bool,
    },
    /// A transaction coordinator's marker. With `bumped` (transaction version 2) it carries the
    /// epoch of the *next* transaction, so a marker that finds an open transaction of its own epoch
    /// is a late duplicate.
    Coordinator { bumped: bool },
    /// A local coordinator that stores its state, including markers, in this partition. The
    /// coordinator has validated the batch, which is appended only if its header has exactly the
    /// offset and leader epoch that it would be assigned.
    Fenced,
    /// The source of a cluster link. The batch keeps its offset and leader epoch. It is appended only
    /// at the log's end, and only if its epoch is below the entry's.
    Mirrored,
}

/// The reason why a batch is rejected.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum ProducerRejection {
    /// `OUT_OF_ORDER_SEQUENCE_NUMBER`
    OutOfOrderSequence { expected: i32, got: i32 },
    /// `INVALID_PRODUCER_EPOCH`
    StaleEpoch { current: i16, got: i16 },
    /// `INVALID_TXN_STATE`: the batch is outside any transaction known to the coordinator, or is
    /// not transactional although a transaction is open.
    InvalidTxnState,
    /// `TRANSACTION_COORDINATOR_FENCED`: the marker is from a coordinator that has been replaced.
    CoordinatorFenced { current: i32, got: i32 },
    /// A cluster link has sealed the log.
    Sealed,
    /// The log is a mirror.
    Mirror,
}

/// Metadata of a batch, retained for duplicate detection.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct ProducedBatch {
    pub base_sequence: i32,
    pub last_sequence: i32,
    pub base_offset: Offset,
    pub last_offset: Offset,
}

/// One producer's state.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ProducerState {
    pub epoch: i16,
    /// The last batches of the current epoch, oldest first. Grows by one element at a time, because
    /// most producers write little.
    pub batches: Vec<ProducedBatch>,
    /// Largest timestamp of the last batch, for admin tools.
    pub last_timestamp: i64,
    /// Coordinator epoch of the last marker.
    pub coordinator_epoch: Option<i32>,
    /// First offset of the open transaction in this partition.
    pub txn_first_offset: Option<Offset>,
    pub last_marker: Option<Offset>,
    /// The time of the first expiry proposed after the last batch, or `None` if there has been
    /// none.
    pub idle_since_ms: Option<i64>,
}

/// The result of validating a batch against the producer state.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum ProducerCheck {
    Append,
    Duplicate(ProducedBatch),
    /// The marker was already written.
    DuplicateMarker(Offset),
    Reject(ProducerRejection),
}

/// A leader's command in the partition's Raft log that expires idle producers. Producers with an
/// open transaction are kept.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct ProducerExpiry {
    /// The time by the leader's clock.
    pub now_ms: i64,
    /// `producer.id.expiration.ms`, or less near a limit on the number of states.
    pub expiration_ms: i64,
    /// Maximum number of producers to keep. The longest idle are evicted first. Only entries that
    /// older releases have stored set a maximum.
    pub keep_max: u64,
    /// Whether an idle time that begins in the future begins again now.
    pub corrects_future: bool,
}

impl ProducerExpiry {
    /// Whether the idle time that began at `since_ms` is long enough.
    fn ends(&self, since_ms: i64) -> bool {
        self.now_ms.saturating_sub(since_ms) >= self.expiration_ms
    }

    /// Whether the idle time that began at `since_ms` must begin (again) now.
    fn restarts(&self, since_ms: Option<i64>) -> bool {
        let latest_ms = self.now_ms.saturating_add(super::CLOCK_SKEW_MAX_MS);
        since_ms.is_none_or(|ms| self.corrects_future && ms > latest_ms)
    }
}

/// All producers of a partition.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Producers {
    states: HashMap<ProducerId, ProducerState>,
    idle: IdleProducers,
    /// A producer with this ID or higher that is not in `states` has never written to this
    /// partition. Lower IDs may have expired.
    expired_below: ProducerId,
    /// See [`Producers::require_first_sequences`].
    requires_first: bool,
}

impl Producers {
    /// Requires a producer that has never written to this partition to start at sequence 0. A
    /// pipelining client may have its second batch in flight when the first is rejected, because of
    /// a leader change or too few in-sync replicas. Accepting the second would order it before the
    /// retry of the first. Kafka accepts any sequence from an unknown producer (KIP-360), because
    /// it cannot distinguish a new producer from an expired one.
    pub fn require_first_sequences(&mut self) {
        self.requires_first = true;
    }

    /// Validates a batch without changing state, by the rules of Kafka's `ProducerAppendInfo` and
    /// `UnifiedLog`. `marker` is the content of a control batch.
    pub fn check(
        &self,
        header: &BatchHeader,
        origin: BatchOrigin,
        marker: Option<EndTxnMarker>,
    ) -> ProducerCheck {
        if matches!(origin, BatchOrigin::Fenced | BatchOrigin::Mirrored) {
            return ProducerCheck::Append;
        }
        let state = self.states.get(&header.producer_id);
        if header.is_control() {
            let (Some(marker), BatchOrigin::Coordinator { bumped }) = (marker, origin) else {
                return ProducerCheck::Reject(ProducerRejection::InvalidTxnState);
            };
            return state.map_or(ProducerCheck::Append, |s| {
                s.check_marker(header, marker, bumped)
            });
        }
        if !header.is_idempotent() {
            return ProducerCheck::Append;
        }
        match state {
            Some(state) => state.check_batch(header, origin, self.is_new(header.producer_id)),
            // A transaction may start only if the coordinator has verified it.
            None if header.is_transactional()
                && !matches!(
                    origin,
                    BatchOrigin::Verified {
                        last_marker: None,
                        ..
                    }
                ) =>
            {
                ProducerCheck::Reject(ProducerRejection::InvalidTxnState)
            }
            None if self.is_new(header.producer_id) && header.base_sequence != 0 => {
                ProducerCheck::Reject(ProducerRejection::OutOfOrderSequence {
                    expected: 0,
                    got: header.base_sequence,
                })
            }
            None => ProducerCheck::Append,
        }
    }

    /// Whether the producer has certainly written no other batches to a partition of this name than
    /// those that its state records.
    fn is_new(&self, id: ProducerId) -> bool {
        self.requires_first && id >= self.expired_below
    }

    /// One past the highest expired producer ID.
    pub fn expired_below(&self) -> ProducerId {
        self.expired_below
    }

    /// Records a batch appended at `base_offset`. Returns `Some` if it started a transaction.
    pub fn record_batch(&mut self, header: &BatchHeader, base_offset: Offset) -> Option<Offset> {
        if !header.is_idempotent() {
            return None;
        }
        let state = self.entry(header);
        // A coordinator's own batches have no sequence.
        if header.base_sequence >= 0 {
            state.push_batch(ProducedBatch {
                base_sequence: header.base_sequence,
                last_sequence: header.last_sequence(),
                base_offset,
                last_offset: base_offset + i64::from(header.last_offset_delta),
            });
        }
        if header.is_transactional() && state.txn_first_offset.is_none() {
            state.txn_first_offset = Some(base_offset);
            return Some(base_offset);
        }
        None
    }

    /// Records a marker appended at `offset`. Returns the first offset of the transaction that it
    /// ended.
    pub fn record_marker(
        &mut self,
        header: &BatchHeader,
        marker: EndTxnMarker,
        offset: Offset,
    ) -> Option<Offset> {
        let state = self.entry(header);
        state.coordinator_epoch = Some(marker.coordinator_epoch);
        state.last_marker = Some(offset);
        state.txn_first_offset.take()
    }

    /// The state of the header's producer, advanced to the header's epoch.
    fn entry(&mut self, header: &BatchHeader) -> &mut ProducerState {
        let state = self
            .states
            .entry(header.producer_id)
            .or_insert_with(|| ProducerState::new(header.producer_epoch));
        if state.epoch != header.producer_epoch {
            state.epoch = header.producer_epoch;
            state.batches = Vec::new();
        }
        state.last_timestamp = header.max_timestamp;
        self.idle.remove(state.idle_since_ms, state.is_evictable());
        state.idle_since_ms = None;
        state
    }

    pub fn get(&self, id: ProducerId) -> Option<&ProducerState> {
        self.states.get(&id)
    }

    pub fn len(&self) -> usize {
        self.states.len()
    }

    /// Restores the expiry bound from a checkpoint. [`Producers::restore`] restores the producers.
    pub fn restore_expired_below(&mut self, below: ProducerId) {
        self.expired_below = below;
    }

    /// Replaces the state with that of another replica.
    pub fn replace(&mut self, other: Producers) {
        *self = Producers {
            requires_first: self.requires_first,
            ..other
        };
    }

    /// Restores a producer's state, or removes the producer if `state` is `None`.
    pub fn restore(&mut self, id: ProducerId, state: Option<ProducerState>) {
        if let Some(old) = self.states.remove(&id) {
            self.idle.remove(old.idle_since_ms, old.is_evictable());
        }
        if let Some(state) = state {
            self.idle.add(state.idle_since_ms, state.is_evictable());
            self.states.insert(id, state);
        }
    }

    /// How many producers without an open transaction became idle at each time.
    pub fn evictable(&self) -> &BTreeMap<i64, u64> {
        &self.idle.evictable
    }

    /// Whether an expiry proposed now would begin an idle time, or find one that is long enough.
    pub fn needs_expiry(&self, expiry: &ProducerExpiry) -> bool {
        let oldest = self.evictable().first_key_value();
        let newest = self.evictable().last_key_value();
        self.idle.count < self.states.len()
            || oldest.is_some_and(|(ms, _)| expiry.ends(*ms))
            || newest.is_some_and(|(ms, _)| expiry.restarts(Some(*ms)))
    }

    /// Applies an expiry that the leader proposed.
    pub fn expire(&mut self, expiry: &ProducerExpiry) {
        for state in self.states.values_mut() {
            if expiry.restarts(state.idle_since_ms) {
                state.idle_since_ms = Some(expiry.now_ms);
            }
        }
        let mut expired_below = self.expired_below;
        self.states.retain(|id, state| {
            let keep = !state.is_expired(expiry);
            if !keep {
                expired_below = expired_below.max(id.saturating_add(1));
            }
            keep
        });
        let keep_max = usize::try_from(expiry.keep_max).unwrap_or(usize::MAX);
        let excess = self.states.len().saturating_sub(keep_max);
        if excess > 0 {
            let mut idle: Vec<_> = self
                .states
                .iter()
                .filter(|(_, s)| s.is_evictable())
                .map(|(id, s)| (s.idle_since_ms, s.last_offset(), *id))
                .collect();
            idle.sort_unstable();
            for (_, _, id) in idle.into_iter().take(excess) {
                self.states.remove(&id);
                expired_below = expired_below.max(id.saturating_add(1));
            }
        }
        self.expired_below = expired_below;
        self.states.shrink_to_fit();
        self.idle = IdleProducers::default();
        for state in self.states.values() {
            self.idle.add(state.idle_since_ms, state.is_evictable());
        }
    }

    /// Sorted by ID, so that equal states encode to equal bytes.
    pub fn sorted(&self) -> Vec<(ProducerId, &ProducerState)> {
        let mut all: Vec<_> = self.states.iter().map(|(id, s)| (*id, s)).collect();
        all.sort_by_key(|(id, _)| *id);
        all
    }
}

impl ProducerState {
    fn new(epoch: i16) -> ProducerState {
        ProducerState {
            epoch,
            batches: Vec::new(),
            last_timestamp: -1,
            coordinator_epoch: None,
            txn_first_offset: None,
            last_marker: None,
            idle_since_ms: None,
        }
    }

    fn push_batch(&mut self, batch: ProducedBatch) {
        if self.batches.len() == BATCHES_KEPT {
            self.batches.remove(0);
        } else {
            self.batches.reserve_exact(1);
        }
        self.batches.push(batch);
    }

    fn last_offset(&self) -> Option<Offset> {
        self.last_marker
            .max(self.batches.last().map(|b| b.last_offset))
    }

    fn is_evictable(&self) -> bool {
        self.txn_first_offset.is_none()
    }

    fn is_expired(&self, expiry: &ProducerExpiry) -> bool {
        self.is_evictable() && self.idle_since_ms.is_some_and(|ms| expiry.ends(ms))
    }

    fn check_marker(
        &self,
        header: &BatchHeader,
        marker: EndTxnMarker,
        bumped: bool,
    ) -> ProducerCheck {
        if let Some(current) = self.coordinator_epoch
            && marker.coordinator_epoch < current
        {
            return ProducerCheck::Reject(ProducerRejection::CoordinatorFenced {
                current,
                got: marker.coordinator_epoch,
            });
        }
        let stale = ProducerCheck::Reject(ProducerRejection::StaleEpoch {
            current: self.epoch,
            got: header.producer_epoch,
        });
        if header.producer_epoch < self.epoch {
            return stale;
        }
        if bumped && header.producer_epoch == self.epoch {
            return match (self.txn_first_offset, self.last_marker) {
                // The next transaction has started, so this marker was written earlier.
                (Some(_), _) => stale,
                (None, Some(offset)) if self.batches.is_empty() => {
                    ProducerCheck::DuplicateMarker(offset)
                }
                (None, _) => stale,
            };
        }
        ProducerCheck::Append
    }

    fn check_batch(
        &self,
        header: &BatchHeader,
        origin: BatchOrigin,
        is_new: bool,
    ) -> ProducerCheck {
        if header.producer_epoch < self.epoch {
            return ProducerCheck::Reject(ProducerRejection::StaleEpoch {
                current: self.epoch,
                got: header.producer_epoch,
            });
        }
        let same_epoch = header.producer_epoch == self.epoch;
        // Check this first: a duplicate may arrive after its transaction has ended.
        if same_epoch && let Some(known) = self.find_duplicate(header) {
            if Defect::NoDedupe.is_on() {
                return ProducerCheck::Append;
            }
            return ProducerCheck::Duplicate(known);
        }
        let in_order = match origin {
            BatchOrigin::Coordinator { .. } | BatchOrigin::Fenced | BatchOrigin::Mirrored => false,
            _ if !header.is_transactional() => self.txn_first_offset.is_none(),
            BatchOrigin::Client => same_epoch && self.txn_first_offset.is_some(),
            BatchOrigin::Verified { last_marker, .. } => last_marker == self.last_marker,
        };
        if !in_order {
            return ProducerCheck::Reject(ProducerRejection::InvalidTxnState);
        }
        let newest = self.batches.last().filter(|_| same_epoch);
        let keeps_sequence = matches!(
            origin,
            BatchOrigin::Verified {
                keeps_sequence: true,
                ..
            }
        );
        if keeps_sequence && same_epoch && newest.is_none() && !is_new {
            // This epoch is known only from a marker. The producer's earlier batches went to a
            // deleted topic of the same name, or their state has expired, so its sequence is as
            // unknown as that of a producer without any state.
            return ProducerCheck::Append;
        }
        self.check_sequence(header, newest)
    }

    fn find_duplicate(&self, header: &BatchHeader) -> Option<ProducedBatch> {
        let last = header.last_sequence();
        self.batches
            .iter()
            .find(|b| b.base_sequence == header.base_sequence && b.last_sequence == last)
            .copied()
    }

    /// `newest` is the last batch of the header's epoch. Without one, the sequence must start at 0.
    fn check_sequence(
        &self,
        header: &BatchHeader,
        newest: Option<&ProducedBatch>,
    ) -> ProducerCheck {
        let first = header.base_sequence;
        let expected = newest.map_or(0, |n| sequence_add(n.last_sequence, 1));
        if first == expected {
            return ProducerCheck::Append;
        }
        // This includes apparent duplicates of batches older than the retained ones. Whether those
        // were written is no longer known, and producers treat DUPLICATE_SEQUENCE_NUMBER as
        // success.
        ProducerCheck::Reject(ProducerRejection::OutOfOrderSequence {
            expected,
            got: first,
        })
    }
}

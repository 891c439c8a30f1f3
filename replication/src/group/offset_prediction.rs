//! Predicts the offsets of batches that are proposed but not yet applied.
//!
//! The log assigns offsets when it applies a batch. However, a leader that has applied all entries
//! of earlier epochs knows that only its own proposals precede a new batch. As long as each of
//! those is certain to be appended, the leader can predict the offset of the next batch and propose
//! dependent commands without waiting.
//!
//! A prediction can still be wrong: a batch that has waited too long is not written, while later
//! proposals may be.

use parking_lot::{Mutex, MutexGuard};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use tidelog_storage::batch::{BatchHeader, sequence_add};
use tidelog_storage::ids::{Offset, ProducerId};
use tidelog_storage::log::PartitionLog;

/// Maximum number of producers tracked with in-flight batches. Beyond it, no offset is predicted.
const PRODUCERS_MAX: usize = 16;

/// Tracks the proposed but undecided batches of one partition.
#[derive(Default)]
pub struct OffsetPrediction {
    in_flight: Arc<InFlightState>,
    end: Mutex<PredictedEnd>,
}

#[derive(Default)]
struct InFlightState {
    batches: AtomicUsize,
    /// An in-flight batch was not appended.
    has_failure: AtomicBool,
}

/// Counts one batch as in flight until dropped.
pub struct InFlightBatch {
    in_flight: Arc<InFlightState>,
    is_appended: bool,
}

/// The predicted end of the log.
#[derive(Default)]
pub struct PredictedEnd {
    /// `None` if unknown, until all in-flight batches are decided.
    next: Option<Offset>,
    /// Id, epoch and next sequence number of each producer with in-flight batches.
    producers: Vec<(ProducerId, i16, i32)>,
}

impl OffsetPrediction {
    /// Hold the lock until the batch is proposed, so that no other batch is proposed in between.
    pub fn lock(&self) -> MutexGuard<'_, PredictedEnd> {
        self.end.lock()
    }

    /// Counts one more in-flight batch and returns its offset if that is certain. `header` is given
    /// for a non-transactional client batch.
    pub fn add(
        &self,
        end: &mut PredictedEnd,
        log: &PartitionLog,
        header: Option<&BatchHeader>,
    ) -> (InFlightBatch, Option<Offset>) {
        let state = &self.in_flight;
        if state.batches.fetch_add(1, Ordering::AcqRel) == 0 {
            state.has_failure.store(false, Ordering::Release);
            end.producers.clear();
            end.next = Some(log.log_end_offset());
        }
        let next = end
            .next
            .filter(|_| !state.has_failure.load(Ordering::Acquire));
        let known = next
            .zip(header)
            .filter(|(_, header)| end.accepts(header, log));
        end.next = known.map(|(next, header)| next + i64::from(header.last_offset_delta) + 1);
        let offset = known.map(|(next, _)| next);
        let batch = InFlightBatch {
            in_flight: state.clone(),
            is_appended: false,
        };
        (batch, offset)
    }
}

impl PredictedEnd {
    /// Whether the batch is certain to be appended after the in-flight batches.
    fn accepts(&mut self, header: &BatchHeader, log: &PartitionLog) -> bool {
        if !header.is_idempotent() {
            return true;
        }
        let (id, epoch) = (header.producer_id, header.producer_epoch);
        let next = sequence_add(header.last_sequence(), 1);
        let mut known = self.producers.iter_mut();
        if let Some(known) = known.find(|known| known.0 == id) {
            let is_next = (known.1, known.2) == (epoch, header.base_sequence);
            known.2 = next;
            return is_next;
        }
        if self.producers.len() == PRODUCERS_MAX {
            return false;
        }
        self.producers.push((id, epoch, next));
        log.would_append(header) == Some(true)
    }
}

impl InFlightBatch {
    /// Marks the batch as appended to the log.
    pub fn appended(mut self) {
        self.is_appended = true;
    }
}

impl Drop for InFlightBatch {
    fn drop(&mut self) {
        if !self.is_appended {
            self.in_flight.has_failure.store(true, Ordering::Release);
        }
        self.in_flight.batches.fetch_sub(1, Ordering::AcqRel);
    }
}

//! The sender's state for one partition: its batches in order, and their sequence numbers.
//!
//! A batch gets its sequence number when it is first sent and keeps it across retries, so the
//! broker can distinguish a duplicate from a gap. After a retriable failure, nothing is sent for
//! the partition until all in-flight batches have completed; sending then resumes from the lowest
//! sequence number.
//!
//! Abandoning a sequenced batch would leave a gap, so the partition continues under a new producer
//! ID. A batch that may have been written under the old ID must not be resent under the new one,
//! because the broker could not recognize the duplicate; it fails with [`Error::Uncertain`].
//!
//! The first batch under a producer ID is sent alone. Apache Kafka accepts any sequence number from
//! an unknown producer (KIP-360), so if the first batch were rejected while the partition is being
//! created and the second accepted, the first could never be written.

use super::outcome::Notifier;
use crate::batch::{ClosedBatch, ProducerStamp, restamp};
use crate::error::Error;
use crate::waits::FailureHistory;
use bytes::Bytes;
use std::collections::{BTreeSet, VecDeque};
use std::sync::Arc;
use tokio::time::Instant;

/// Identifies a batch or a part of a split batch, and orders the batches of a partition.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct BatchId {
    pub number: u64,
    /// The index of the part's first record in the original batch.
    pub first: i32,
}

impl BatchId {
    pub(super) fn whole(number: u64) -> BatchId {
        BatchId { number, first: 0 }
    }
}

/// The encoding stage of a batch.
#[derive(Debug)]
pub(super) enum Payload {
    /// Being compressed or split.
    Packing,
    Packed(ClosedBatch),
    Sealed(Bytes),
}

/// A batch owned by the sender.
#[derive(Debug)]
pub(super) struct Batch {
    pub id: BatchId,
    pub slot: usize,
    pub payload: Payload,
    pub count: i32,
    /// The uncompressed size in bytes.
    pub uncompressed_bytes: usize,
    /// `None` until the batch is first sent, and again after the partition changes its producer ID.
    pub stamp: Option<ProducerStamp>,
    /// Whether an attempt ended without a response that rules out a write.
    pub maybe_written: bool,
    /// Whether the outcome of an attempt is unknown, so that a refusal of a later one proves nothing.
    pub is_in_doubt: bool,
    pub deadline: Instant,
    pub reserved_bytes: usize,
    pub notifier: Notifier,
    /// The errors of the attempts so far.
    pub causes: FailureHistory,
}

/// The sender's state for one partition.
#[derive(Debug)]
pub(super) struct PartitionState {
    pub topic: Arc<str>,
    pub partition: i32,
    /// The queued batches, in order.
    pub queue: VecDeque<Batch>,
    /// The IDs of the batches in flight.
    pub in_flight: BTreeSet<BatchId>,
    /// The broker that the in-flight batches were sent to.
    pub in_flight_to: Option<i32>,
    /// The producer ID, epoch and next sequence number.
    pub producer: Option<ProducerStamp>,
    /// The producer ID under which the leader has accepted a batch.
    pub accepted_producer_id: Option<i64>,
    /// Nothing is sent until `in_flight` is empty and this time has passed.
    pub retry_at: Option<Instant>,
    /// Whether a sequenced batch was abandoned. A new producer ID is needed once `in_flight` is
    /// empty.
    pub gap: bool,
}

impl PartitionState {
    pub(super) fn new(topic: Arc<str>, partition: i32) -> PartitionState {
        PartitionState {
            topic,
            partition,
            queue: VecDeque::new(),
            in_flight: BTreeSet::new(),
            in_flight_to: None,
            producer: None,
            accepted_producer_id: None,
            retry_at: None,
            gap: false,
        }
    }

    /// Whether the next batch may be sent to broker `leader` now.
    pub(super) fn may_send(&self, leader: i32, in_flight_max: usize, now: Instant) -> bool {
        let is_idle = self.in_flight.is_empty();
        // A broker accepts any sequence number from an unknown producer, so it could accept the
        // second batch without the first.
        let known = self.producer.map(|p| p.id) == self.accepted_producer_id;
        if (self.retry_at.is_some() || self.gap || !known) && !is_idle {
            return false;
        }
        // Requests to two different brokers are not ordered.
        let same_broker = is_idle || self.in_flight_to == Some(leader);
        same_broker
            && !self.gap
            && self.in_flight.len() < in_flight_max
            && self.retry_at.is_none_or(|at| at <= now)
            && self.queue.front().is_some_and(Batch::is_packed)
    }

    /// Takes the first batch, sequenced and sealed. Call only if [`PartitionState::may_send`] holds.
    pub(super) fn take(&mut self, leader: i32, idempotent: bool) -> Option<(Batch, Bytes)> {
        let mut batch = self.queue.pop_front()?;
        let stamp = match (batch.stamp, &mut self.producer) {
            (Some(stamp), _) => stamp,
            (None, Some(producer)) if idempotent => {
                let stamp = *producer;
                *producer = stamp.after(batch.count);
                stamp
            }
            (None, _) => ProducerStamp::NONE,
        };
        let bytes = batch.seal(stamp)?;
        self.retry_at = None;
        self.in_flight.insert(batch.id);
        self.in_flight_to = Some(leader);
        Some((batch, bytes))
    }

    /// The size of the batch that would be sent next.
    pub(super) fn next_bytes(&self) -> usize {
        match self.queue.front().map(|batch| &batch.payload) {
            Some(Payload::Packed(batch)) => batch.len(),
            Some(Payload::Sealed(bytes)) => bytes.len(),
            Some(Payload::Packing) | None => 0,
        }
    }

    /// Whether a batch before `id` is still queued or in flight.
    pub(super) fn has_earlier(&self, id: BatchId) -> bool {
        let waiting = self.queue.front().is_some_and(|batch| batch.id < id);
        waiting || self.in_flight.first().is_some_and(|&first| first < id)
    }

    /// Inserts a batch into the queue in order.
    pub(super) fn requeue(&mut self, batch: Batch) {
        let at = self.queue.partition_point(|other| other.id < batch.id);
        self.queue.insert(at, batch);
    }

    /// Closes a sequence gap once nothing is in flight. Batches that were definitely not written
    /// wait for a new producer ID; the others are returned as failed.
    pub(super) fn close_gap(&mut self) -> Vec<(Batch, Error)> {
        if !self.gap || !self.in_flight.is_empty() {
            return Vec::new();
        }
        self.gap = false;
        self.producer = None;
        self.accepted_producer_id = None;
        let mut failed = Vec::new();
        for mut batch in std::mem::take(&mut self.queue) {
            if batch.stamp.is_some() && batch.maybe_written {
                let error = self.uncertain(&batch);
                failed.push((batch, error));
            } else {
                batch.stamp = None;
                self.queue.push_back(batch);
            }
        }
        failed
    }

    pub(super) fn uncertain(&self, batch: &Batch) -> Error {
        let reason = batch.causes.summary();
        Error::Uncertain {
            topic: self.topic.to_string(),
            partition: self.partition,
            reason: reason.unwrap_or_else(|| "an earlier batch failed".to_owned()),
        }
    }
}

impl Batch {
    /// Replaces the batch with the given parts, which keep its queue position and its records'
    /// sequence numbers. Each part comes with its uncompressed size.
    pub(super) fn into_parts(self, packed: Vec<(ClosedBatch, usize)>) -> Vec<Batch> {
        self.notifier.split(packed.len());
        let share = self.reserved_bytes / packed.len();
        let mut reserved_bytes = self.reserved_bytes - share * (packed.len() - 1);
        let mut first = 0;
        let mut parts = Vec::with_capacity(packed.len());
        for (closed, uncompressed_bytes) in packed {
            let count = closed.count();
            parts.push(Batch {
                id: BatchId {
                    first: self.id.first + first,
                    ..self.id
                },
                payload: Payload::Packed(closed),
                count,
                uncompressed_bytes,
                stamp: self.stamp.map(|stamp| stamp.after(first)),
                reserved_bytes,
                notifier: self.notifier.clone(),
                causes: self.causes.clone(),
                ..self
            });
            first += count;
            reserved_bytes = share;
        }
        parts
    }

    fn is_packed(&self) -> bool {
        !matches!(self.payload, Payload::Packing)
    }

    /// Returns `None` while the batch is being compressed.
    fn seal(&mut self, stamp: ProducerStamp) -> Option<Bytes> {
        let bytes = match std::mem::replace(&mut self.payload, Payload::Packing) {
            Payload::Packing => return None,
            Payload::Packed(closed) => closed.seal(stamp),
            Payload::Sealed(bytes) if self.stamp == Some(stamp) => bytes,
            Payload::Sealed(bytes) => restamp(&bytes, stamp),
        };
        self.stamp = Some(stamp);
        self.payload = Payload::Sealed(bytes.clone());
        Some(bytes)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::batch::BatchBuilder;
    use crate::record::Record;
    use std::time::Duration;
    use tidelog_records::Compression;

    fn batch(number: u64) -> Batch {
        let builder = BatchBuilder::new(&Record::new("t", "v"), 0, Vec::new());
        Batch {
            id: BatchId::whole(number),
            slot: 0,
            payload: Payload::Packed(builder.close(Compression::None).unwrap()),
            count: 1,
            uncompressed_bytes: 0,
            stamp: None,
            maybe_written: false,
            is_in_doubt: false,
            deadline: Instant::now() + Duration::from_secs(60),
            reserved_bytes: 0,
            notifier: Notifier::new().0,
            causes: FailureHistory::default(),
        }
    }

    fn slot() -> PartitionState {
        let mut slot = PartitionState::new("t".into(), 0);
        slot.producer = Some(ProducerStamp {
            id: 5,
            epoch: 0,
            sequence: i32::MAX,
            transactional: false,
        });
        slot.accepted_producer_id = Some(5);
        slot.queue.extend((0..4).map(batch));
        slot
    }

    fn sequence(batch: &Batch) -> i32 {
        batch.stamp.unwrap().sequence
    }

    #[test]
    fn failed_batches_are_resent_in_order_with_their_sequence_numbers() {
        let now = Instant::now();
        let mut slot = slot();
        let (a, bytes_a) = slot.take(1, true).unwrap();
        let (b, _) = slot.take(1, true).unwrap();
        let (c, _) = slot.take(1, true).unwrap();
        assert_eq!(
            [&a, &b, &c].map(sequence),
            [i32::MAX, 0, 1],
            "sequence numbers wrap to 0"
        );
        assert!(slot.may_send(1, 5, now) && !slot.may_send(1, 3, now));
        assert!(
            !slot.may_send(2, 5, now),
            "must not switch brokers while batches are in flight"
        );

        // The second batch fails first, then the first; the third is written.
        slot.retry_at = Some(now);
        for batch in [b, a] {
            slot.in_flight.remove(&batch.id);
            slot.requeue(batch);
        }
        assert!(!slot.may_send(1, 5, now), "one batch is still in flight");
        assert!(slot.has_earlier(c.id));
        slot.in_flight.remove(&c.id);
        assert!(!slot.may_send(1, 5, now - Duration::from_millis(1)));
        assert!(slot.may_send(2, 5, now));
        let (again, bytes_again) = slot.take(2, true).unwrap();
        assert_eq!((again.id.number, sequence(&again)), (0, i32::MAX));
        assert_eq!(bytes_a, bytes_again);
        assert_eq!(sequence(&slot.take(2, true).unwrap().0), 0);
        assert_eq!(sequence(&slot.take(2, true).unwrap().0), 2);
    }

    #[test]
    fn after_a_gap_only_unwritten_batches_are_resequenced() {
        let mut slot = slot();
        let (a, _) = slot.take(1, true).unwrap();
        let (mut b, _) = slot.take(1, true).unwrap();
        let (c, _) = slot.take(1, true).unwrap();
        // The first batch is abandoned.
        slot.gap = true;
        slot.in_flight.remove(&a.id);
        assert!(
            slot.close_gap().is_empty() && slot.gap,
            "two batches are still in flight"
        );
        b.maybe_written = true;
        for batch in [b, c] {
            slot.in_flight.remove(&batch.id);
            slot.requeue(batch);
        }
        assert!(!slot.may_send(1, 5, Instant::now()));
        let failed = slot.close_gap();
        assert_eq!(failed.len(), 1);
        assert_eq!(failed[0].0.id.number, 1);
        assert!(matches!(failed[0].1, Error::Uncertain { .. }));

        slot.producer = Some(ProducerStamp {
            id: 6,
            epoch: 0,
            sequence: 0,
            transactional: false,
        });
        let (c, bytes) = slot.take(1, true).unwrap();
        let actual = (c.id.number, c.stamp.unwrap().id, sequence(&c));
        assert_eq!(actual, (2, 6, 0));
        assert_eq!(crate::batch::split_batches(bytes).unwrap().len(), 1);
        assert_eq!(sequence(&slot.take(1, true).unwrap().0), 1);
    }

    #[test]
    fn the_first_batch_of_a_producer_is_sent_alone() {
        let now = Instant::now();
        let mut slot = slot();
        slot.accepted_producer_id = Some(4);
        let (first, _) = slot.take(1, true).unwrap();
        assert!(
            !slot.may_send(1, 5, now),
            "the first batch may still be rejected"
        );
        slot.in_flight.remove(&first.id);
        slot.requeue(first);
        let (first, _) = slot.take(1, true).unwrap();
        assert_eq!(first.id.number, 0);
        slot.in_flight.remove(&first.id);
        slot.accepted_producer_id = first.stamp.map(|stamp| stamp.id);
        slot.take(1, true).unwrap();
        assert!(slot.may_send(1, 5, now));
        slot.producer = slot.producer.map(|p| ProducerStamp { epoch: 1, ..p });
        assert!(
            slot.may_send(1, 5, now),
            "the broker knows the producer regardless of its epoch"
        );
    }

    #[test]
    fn without_idempotence_batches_have_no_sequence_numbers() {
        let mut slot = slot();
        slot.producer = None;
        let (a, _) = slot.take(1, false).unwrap();
        assert_eq!(a.stamp, Some(ProducerStamp::NONE));
    }
}

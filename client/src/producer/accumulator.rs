//! Buffers records in one open batch per partition until the sender takes them.

use super::buffer_pool::BufferPool;
use super::failures::Failures;
use super::outcome::{BatchError, Notifier, Outcome, Written};
use super::partition_state::{Batch, Payload};
use super::{Delivery, ProducerConfig, Progress};
use crate::batch::BatchBuilder;
use crate::error::{Error, Result};
use crate::metadata::PartitionInfo;
use crate::partitioner::{Chooser, Partitioner};
use crate::record::Record;
use parking_lot::Mutex;
use std::collections::{HashMap, VecDeque};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, AtomicUsize, Ordering};
use std::time::Duration;
use tokio::sync::{Notify, Semaphore};
use tokio::time::Instant;

/// How long a topic's batch size stays reduced after a batch was rejected as too large. The topic's
/// limit or the compression ratio may have changed by then.
const REDUCED_BATCH_SIZE_DURATION: Duration = Duration::from_secs(300);

/// A closed batch that the sender has not taken yet.
#[derive(Debug)]
pub(super) struct FilledBatch {
    /// Increases across all batches, and so orders the batches of a partition.
    pub number: u64,
    pub topic: Arc<str>,
    pub partition: i32,
    pub builder: BatchBuilder,
    pub opened_at: Instant,
    /// The buffer bytes reserved for the batch.
    pub reserved_bytes: usize,
    pub notifier: Notifier,
}

#[derive(Debug)]
pub(super) struct Accumulator {
    state: Mutex<State>,
    /// Wakes the sender.
    pub(super) wake: Notify,
    space: Semaphore,
    buffered: AtomicUsize,
    /// The number of callers waiting for buffer space.
    waiting: AtomicUsize,
    delivered_records: AtomicU64,
    failures: Mutex<Failures>,
    /// The error of the last send attempt; `None` after a success.
    last_error: Mutex<Option<Error>>,
    batch_bytes: usize,
    buffer_bytes: usize,
    linger: Duration,
    partitioner: Partitioner,
}

#[derive(Debug, Default)]
struct State {
    topics: Vec<Topic>,
    /// Each topic's index in `topics`.
    by_name: HashMap<Arc<str>, usize>,
    /// The index of the previous record's topic, which the next record often shares.
    recent: usize,
    filled: VecDeque<FilledBatch>,
    /// The outcomes of all unfinished batches, for [`Accumulator::flush`].
    outcomes: HashMap<u64, Outcome>,
    next_number: u64,
    buffer_pool: BufferPool,
}

#[derive(Debug)]
struct Topic {
    name: Arc<str>,
    chooser: Chooser,
    partitions: Vec<PartitionBatching>,
    /// The reduced batch size after a too-large rejection, and its expiry time.
    reduced_size: Option<(usize, Instant)>,
}

/// The batching state of one partition.
#[derive(Debug, Default)]
struct PartitionBatching {
    open: Option<OpenBatch>,
    /// The size of the previous batch. The next batch preallocates as much, so that it rarely
    /// reallocates.
    last_bytes: usize,
}

impl PartitionBatching {
    fn close(&mut self) -> Option<FilledBatch> {
        let batch = self.open.take()?.batch;
        self.last_bytes = batch.builder.len();
        Some(batch)
    }
}

impl State {
    /// Returns the topic's index in `topics`, adding the topic if necessary.
    fn find(&mut self, name: &Arc<str>) -> usize {
        let same = |topic: &Topic| topic.name == *name;
        if !self.topics.get(self.recent).is_some_and(same) {
            self.recent = match self.by_name.get(name) {
                Some(&at) => at,
                None => {
                    self.by_name.insert(name.clone(), self.topics.len());
                    self.topics.push(Topic {
                        name: name.clone(),
                        chooser: Chooser::new(),
                        partitions: Vec::new(),
                        reduced_size: None,
                    });
                    self.topics.len() - 1
                }
            };
        }
        self.recent
    }

    fn all_partitions(&mut self) -> impl Iterator<Item = &mut PartitionBatching> {
        self.topics
            .iter_mut()
            .flat_map(|topic| &mut topic.partitions)
    }
}

#[derive(Debug)]
struct OpenBatch {
    batch: FilledBatch,
    shared: Outcome,
}

impl Accumulator {
    pub(super) fn new(config: &ProducerConfig) -> Accumulator {
        Accumulator {
            state: Mutex::default(),
            wake: Notify::new(),
            space: Semaphore::new(config.buffer_bytes),
            buffered: AtomicUsize::new(0),
            waiting: AtomicUsize::new(0),
            delivered_records: AtomicU64::new(0),
            failures: Mutex::default(),
            last_error: Mutex::default(),
            batch_bytes: config.batch_bytes,
            buffer_bytes: config.buffer_bytes,
            linger: config.linger,
            partitioner: config.partitioner.clone(),
        }
    }

    pub(super) fn buffer_bytes(&self) -> usize {
        self.buffer_bytes
    }

    /// Records the error of the last send attempt, or `None` for a success.
    pub(super) fn set_last_error(&self, error: Option<Error>) {
        *self.last_error.lock() = error;
    }

    /// Explains why the buffer is full.
    pub(super) fn why_full(&self) -> String {
        let full = "the buffer is full of records that the brokers have not accepted";
        match &*self.last_error.lock() {
            Some(error) => format!("{full}: {error}"),
            None => full.to_owned(),
        }
    }

    /// Reserves buffer space if it is available and no other caller is waiting.
    pub(super) fn try_reserve(&self, bytes: usize) -> bool {
        let reserved = self.space.try_acquire_many(bytes as u32);
        reserved.map(|permit| permit.forget()).is_ok() && {
            self.buffered.fetch_add(bytes, Ordering::Relaxed);
            true
        }
    }

    /// Waits for buffer space, in FIFO order. Returns `false` if the producer is closed.
    pub(super) async fn reserve(&self, bytes: usize) -> bool {
        struct Waiting<'a>(&'a AtomicUsize);
        impl Drop for Waiting<'_> {
            fn drop(&mut self) {
                self.0.fetch_sub(1, Ordering::Relaxed);
            }
        }
        self.waiting.fetch_add(1, Ordering::Relaxed);
        let _waiting = Waiting(&self.waiting);
        self.wake.notify_one();
        let Ok(permit) = self.space.acquire_many(bytes as u32).await else {
            return false;
        };
        permit.forget();
        self.buffered.fetch_add(bytes, Ordering::Relaxed);
        true
    }

    /// Publishes a batch's result and releases its buffer space.
    pub(super) fn finish(&self, batch: Batch, outcome: Result<Written, BatchError>) {
        let records = batch.count as usize;
        let outcome = outcome.map_err(BatchError::for_one_batch);
        match &outcome {
            Ok(_) => {
                self.delivered_records
                    .fetch_add(records as u64, Ordering::Relaxed);
            }
            Err(batch_error) => self.failures.lock().record(batch_error, records),
        }
        let is_complete = batch.notifier.notify(batch.id.first, outcome);
        {
            let mut state = self.state.lock();
            if is_complete {
                state.outcomes.remove(&batch.id.number);
            }
            if let Payload::Sealed(bytes) = batch.payload {
                state.buffer_pool.recycle(bytes);
            }
        }
        self.release(batch.reserved_bytes);
    }

    /// Returns the first failure since the previous call that no delivery has reported.
    pub(super) fn take_unreported_failure(&self) -> Option<Error> {
        self.failures.lock().take_unreported()
    }

    pub(super) fn progress(&self) -> Progress {
        let failed = self.failures.lock();
        Progress {
            delivered_records: self.delivered_records.load(Ordering::Relaxed),
            failed_records: failed.records,
            first_error: failed.first.clone(),
            buffered_bytes: self.buffered.load(Ordering::Relaxed),
        }
    }

    fn release(&self, bytes: usize) {
        self.buffered.fetch_sub(bytes, Ordering::Relaxed);
        self.space.add_permits(bytes);
    }

    /// Reduces the topic's batch size after a batch of this uncompressed size was rejected as too
    /// large. Returns the new size.
    pub(super) fn reduce_batch_size(&self, topic: &Arc<str>, rejected_bytes: usize) -> usize {
        let mut state = self.state.lock();
        let found = state.find(topic);
        let topic = &mut state.topics[found];
        let bytes = self.batch_bytes(topic).min(rejected_bytes / 2);
        topic.reduced_size = Some((bytes, Instant::now() + REDUCED_BATCH_SIZE_DURATION));
        bytes
    }

    /// The topic's current maximum uncompressed batch size.
    fn batch_bytes(&self, topic: &Topic) -> usize {
        topic
            .reduced_size
            .map_or(self.batch_bytes, |(bytes, _)| bytes)
    }

    /// Returns a valid index into `topic.partitions`, or releases the reserved `bytes`.
    fn choose_partition(
        &self,
        topic: &mut Topic,
        record: &Record,
        partitions: &[PartitionInfo],
        bytes: usize,
    ) -> Result<i32> {
        let partitioner = &self.partitioner;
        let batch_bytes = self.batch_bytes(topic);
        let partition = topic
            .chooser
            .choose(partitioner, record, partitions, bytes, batch_bytes);
        let at = usize::try_from(partition)
            .ok()
            .filter(|&at| at < partitions.len());
        let Some(at) = at else {
            self.release(bytes);
            return Err(Error::UnknownPartition {
                topic: record.topic.to_string(),
                partition,
                count: partitions.len(),
            });
        };
        if topic.partitions.len() <= at {
            topic
                .partitions
                .resize_with(at + 1, PartitionBatching::default);
        }
        Ok(partition)
    }

    /// Like [`Accumulator::append`], for records that get one batch to themselves.
    pub(super) fn append_atomic(
        &self,
        (first, others): (&Record, &[Record]),
        now_ms: i64,
        partitions: &[PartitionInfo],
        bytes: usize,
    ) -> Result<Delivery> {
        let timestamp_ms = |record: &Record| record.timestamp_ms.unwrap_or(now_ms);
        let mut builder = BatchBuilder::new(first, timestamp_ms(first), Vec::with_capacity(bytes));
        for record in others {
            builder.push(record, timestamp_ms(record));
        }
        let state = &mut *self.state.lock();
        let found = state.find(&first.topic);
        let topic = &mut state.topics[found];
        let partition = self.choose_partition(topic, first, partitions, bytes)?;
        state
            .filled
            .extend(topic.partitions[partition as usize].close());
        let open = OpenBatch::new(state.next_number, &topic.name, partition, builder, bytes);
        state.next_number += 1;
        open.batch.notifier.set_atomic();
        state
            .outcomes
            .insert(open.batch.number, open.shared.clone());
        state.filled.push_back(open.batch);
        self.wake.notify_one();
        Ok(Delivery {
            outcome: open.shared,
            partition,
            index: 0,
        })
    }

    /// Appends a record to the open batch of its partition. `bytes` must already be reserved, and
    /// is released on failure.
    pub(super) fn append(
        &self,
        record: &Record,
        timestamp_ms: i64,
        partitions: &[PartitionInfo],
        bytes: usize,
    ) -> Result<Delivery> {
        let mut state = self.state.lock();
        let state = &mut *state;
        let found = state.find(&record.topic);
        let topic = &mut state.topics[found];
        let batch_bytes = self.batch_bytes(topic);
        let partition = self.choose_partition(topic, record, partitions, bytes)?;
        let batching = &mut topic.partitions[partition as usize];
        let mut wake = false;
        let is_full = |o: &OpenBatch| o.batch.builder.len() + bytes > batch_bytes;
        if batching.open.as_ref().is_some_and(is_full) {
            state.filled.extend(batching.close());
            wake = true;
        }
        let (open, index) = match &mut batching.open {
            Some(open) => {
                let index = open.batch.builder.count();
                open.batch.builder.push(record, timestamp_ms);
                open.batch.reserved_bytes += bytes;
                (&*open, index)
            }
            empty => {
                wake = true;
                let number = state.next_number;
                state.next_number += 1;
                let buffer = state.buffer_pool.take(batching.last_bytes);
                let builder = BatchBuilder::new(record, timestamp_ms, buffer);
                let open = OpenBatch::new(number, &topic.name, partition, builder, bytes);
                topic.reduced_size = topic
                    .reduced_size
                    .filter(|(_, until)| *until > open.batch.opened_at);
                state.outcomes.insert(number, open.shared.clone());
                (&*empty.insert(open), 0)
            }
        };
        let delivery = Delivery {
            outcome: open.shared.clone(),
            partition,
            index,
        };
        if wake {
            self.wake.notify_one();
        }
        Ok(delivery)
    }

    /// Closes every open batch and returns the outcomes of all unfinished batches.
    pub(super) fn flush(&self) -> Vec<Outcome> {
        let mut state = self.state.lock();
        let state = &mut *state;
        let mut closed: VecDeque<_> = state
            .all_partitions()
            .filter_map(PartitionBatching::close)
            .collect();
        state.filled.append(&mut closed);
        self.wake.notify_one();
        // An outcome that has already been observed is finished, even if it is still listed.
        let open = state.outcomes.values().filter(|o| o.peek().is_none());
        open.cloned().collect()
    }

    /// Takes the batches that are full or have lingered long enough, and returns when the next one
    /// is due. The open batch of a partition that is `busy` with earlier batches keeps growing
    /// instead.
    pub(super) fn take_due(
        &self,
        now: Instant,
        busy: impl Fn(&Arc<str>, i32) -> bool,
    ) -> (VecDeque<FilledBatch>, Option<Instant>) {
        let mut next: Option<Instant> = None;
        let mut state = self.state.lock();
        let state = &mut *state;
        // Skip the linger time only if callers are waiting for buffer space and only open batches
        // hold it. Batches in flight free space by themselves, and always closing open batches
        // early would make them ever smaller.
        let open = state
            .all_partitions()
            .filter(|batching| batching.open.is_some())
            .count();
        let skip_linger = self.waiting.load(Ordering::Relaxed) > 0 && open == state.outcomes.len();
        let mut closed = VecDeque::new();
        for batching in state.all_partitions() {
            let Some(open) = &batching.open else { continue };
            let due = open.batch.opened_at + self.linger;
            if skip_linger {
                closed.extend(batching.close());
            } else if busy(&open.batch.topic, open.batch.partition) {
                continue;
            } else if due > now {
                next = Some(next.map_or(due, |next| next.min(due)));
            } else {
                closed.extend(batching.close());
            }
        }
        state.filled.append(&mut closed);
        (std::mem::take(&mut state.filled), next)
    }
}

impl OpenBatch {
    fn new(
        number: u64,
        topic: &Arc<str>,
        partition: i32,
        builder: BatchBuilder,
        reserved_bytes: usize,
    ) -> OpenBatch {
        let (notifier, shared) = Notifier::new();
        OpenBatch {
            batch: FilledBatch {
                number,
                topic: topic.clone(),
                partition,
                builder,
                opened_at: Instant::now(),
                reserved_bytes,
                notifier,
            },
            shared,
        }
    }
}

#[cfg(test)]
#[path = "accumulator_tests.rs"]
mod tests;

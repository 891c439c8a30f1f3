//! The background task that sends batches and handles their failures.

mod invalid;
mod stalled;
mod too_large;
mod transactional;
mod unreachable;

use super::ProducerConfig;
use super::accumulator::{Accumulator, FilledBatch};
use super::outcome::{BatchError, Written};
use super::partition_state::{Batch, BatchId, PartitionState, Payload};
use super::request::{self, BatchResults, Part};
use super::transactional::Transactional;
use crate::attempt::{INIT_PRODUCER_ID, PRODUCE};
use crate::batch::{ClosedBatch, ProducerStamp};
use crate::cluster::{Cluster, Lane};
use crate::connection::Connection;
use crate::error::{Error, ErrorCode, Result};
use crate::metrics::Measurement;
use crate::retry::Backoff;
use crate::waits::{FailureHistory, WaitReporter};
use futures_util::future::BoxFuture;
use futures_util::stream::{FuturesUnordered, StreamExt};
use kafka_protocol::messages::{InitProducerIdRequest, ProducerId};
use stalled::InFlightRequests;
use std::collections::{HashMap, HashSet};
use std::sync::Arc;
use tidelog_records::Compression;
use tokio::time::{Instant, sleep_until};
use too_large::SplitResult;
use unreachable::Unreachable;

/// Batches of at least this size are compressed on a blocking thread.
const PACK_INLINE_BYTES_MAX: usize = 16 << 10;

pub(super) struct Sender {
    cluster: Cluster,
    config: ProducerConfig,
    accumulator: Arc<Accumulator>,
    slots: Vec<PartitionState>,
    slot_of: HashMap<Arc<str>, HashMap<i32, usize>>,
    events: FuturesUnordered<BoxFuture<'static, Event>>,
    connections: HashMap<i32, Connection>,
    connecting: HashSet<i32>,
    unreachable: Unreachable,
    /// The in-flight requests per broker.
    in_flight: HashMap<i32, InFlightRequests>,
    /// The producer ID for partitions that do not have one yet.
    producer: Option<ProducerStamp>,
    producer_id_in_flight: bool,
    transactional: Option<Arc<Transactional>>,
    /// Whether an AddPartitionsToTxn request is in flight.
    adding: bool,
    refresh_at: Option<Instant>,
    refreshing: bool,
    backoff: Backoff,
    waits: WaitReporter,
    /// The index at which the next round over the partitions starts. It rotates so that no
    /// partition starves.
    round_start: usize,
}

/// The completion of a background operation.
enum Event {
    Packed(usize, BatchId, std::io::Result<ClosedBatch>),
    /// The parts of a batch, and the rejection if it has named invalid records.
    Split(usize, BatchId, SplitResult, Option<Box<BatchError>>),
    Producer(Result<ProducerStamp>),
    Connected(i32, Result<Connection>),
    Response(i32, BatchResults),
    Refreshed(Result<()>),
    /// The result of adding partitions to the transaction with this number.
    Added(u64, Result<()>),
}

impl Sender {
    pub(super) fn new(
        cluster: Cluster,
        config: ProducerConfig,
        accumulator: Arc<Accumulator>,
        transactional: Option<Arc<Transactional>>,
    ) -> Sender {
        let backoff = Backoff::new(cluster.config());
        let waits = WaitReporter::new(cluster.config());
        Sender {
            cluster,
            config,
            accumulator,
            slots: Vec::new(),
            slot_of: HashMap::new(),
            events: FuturesUnordered::new(),
            connections: HashMap::new(),
            connecting: HashSet::new(),
            unreachable: Unreachable::default(),
            in_flight: HashMap::new(),
            producer: None,
            producer_id_in_flight: false,
            transactional,
            adding: false,
            refresh_at: None,
            refreshing: false,
            backoff,
            waits,
            round_start: 0,
        }
    }

    /// Runs until the producer aborts the task.
    pub(super) async fn run(mut self) {
        loop {
            let now = Instant::now();
            let next_due = self.take_batches(now);
            // This must follow `take_batches`: a transaction's batches are appended after its
            // producer stamp is set.
            self.adopt_new_stamp();
            self.discard();
            self.expire_batches(now);
            self.close_gaps();
            self.check_overdue(now);
            self.refresh_if_due(now);
            self.send_all(now);
            let until = self.next_timer(next_due, now);
            tokio::select! {
                () = self.accumulator.wake.notified() => {}
                Some(event) = self.events.next(), if !self.events.is_empty() => self.handle(event),
                () = sleep_until(until) => {}
            }
        }
    }

    fn take_batches(&mut self, now: Instant) -> Option<Instant> {
        let busy = |topic: &Arc<str>, partition: i32| {
            let slot = self.slot_of.get(topic).and_then(|of| of.get(&partition));
            slot.is_some_and(|&slot| {
                let slot = &self.slots[slot];
                !slot.queue.is_empty() || slot.in_flight.len() >= self.config.in_flight_max
            })
        };
        let (batches, next_due) = self.accumulator.take_due(now, busy);
        for batch in batches {
            self.enqueue(batch);
        }
        next_due
    }

    fn enqueue(&mut self, filled: FilledBatch) {
        let slot = self.slot(&filled.topic, filled.partition);
        let FilledBatch {
            number,
            builder,
            opened_at,
            reserved_bytes,
            notifier,
            ..
        } = filled;
        let id = BatchId::whole(number);
        let codec = self.config.codec();
        let mut batch = Batch {
            id,
            slot,
            payload: Payload::Packing,
            count: builder.count(),
            uncompressed_bytes: builder.len(),
            stamp: None,
            maybe_written: false,
            is_in_doubt: false,
            deadline: opened_at + self.config.delivery_timeout,
            reserved_bytes,
            notifier,
            causes: FailureHistory::default(),
        };
        if codec.0 == Compression::None || builder.len() < PACK_INLINE_BYTES_MAX {
            match builder.close(codec) {
                Ok(closed) => batch.payload = Payload::Packed(closed),
                Err(error) => return self.fail(batch, cannot_compress(&error)),
            }
        } else {
            let packing = tokio::task::spawn_blocking(move || builder.close(codec));
            self.events.push(Box::pin(async move {
                let packed = packing
                    .await
                    .unwrap_or_else(|e| Err(std::io::Error::other(e)));
                Event::Packed(slot, id, packed)
            }));
        }
        self.slots[slot].requeue(batch);
    }

    fn slot(&mut self, topic: &Arc<str>, partition: i32) -> usize {
        let of_topic = self.slot_of.entry(topic.clone()).or_default();
        *of_topic.entry(partition).or_insert_with(|| {
            self.slots
                .push(PartitionState::new(topic.clone(), partition));
            self.slots.len() - 1
        })
    }

    /// Fails queued batches that are past their deadline. In-flight batches are checked when their
    /// request completes.
    fn expire_batches(&mut self, now: Instant) {
        for slot in 0..self.slots.len() {
            while let Some(batch) = self.slots[slot].queue.pop_front_if(|b| b.deadline <= now) {
                let error = self.expiry_error(&batch);
                self.abandon(batch, error);
            }
        }
    }

    fn expiry_error(&self, batch: &Batch) -> Error {
        let slot = &self.slots[batch.slot];
        if batch.maybe_written {
            return slot.uncertain(batch);
        }
        let last = batch.causes.summary();
        Error::Timeout {
            what: format!("{PRODUCE} to {}-{}", slot.topic, slot.partition),
            waited_ms: self.config.delivery_timeout.as_millis() as u64,
            last: last.unwrap_or_else(|| "not sent yet".to_owned()),
        }
    }

    fn abandon(&mut self, batch: Batch, batch_error: impl Into<BatchError>) {
        let batch_error = batch_error.into();
        if self.transactional.is_some() {
            self.fail_transaction(&batch_error.error);
        } else {
            let numbered = batch
                .stamp
                .is_some_and(|stamp| stamp != ProducerStamp::NONE);
            self.slots[batch.slot].gap |= numbered;
        }
        self.fail(batch, batch_error);
    }

    fn fail(&self, batch: Batch, batch_error: impl Into<BatchError>) {
        let batch_error = batch_error.into();
        if let Some(transactional) = &self.transactional {
            transactional.fail(&batch_error.error);
        }
        self.finish(batch, Err(batch_error));
    }

    fn close_gaps(&mut self) {
        for slot in 0..self.slots.len() {
            if !self.slots[slot].gap || !self.slots[slot].in_flight.is_empty() {
                continue;
            }
            let failed = self.slots[slot].close_gap();
            // The old producer ID must not be used for this partition again.
            self.producer = None;
            for (batch, error) in failed {
                self.fail(batch, error);
            }
        }
    }

    fn refresh_if_due(&mut self, now: Instant) {
        if self.refreshing || self.refresh_at.is_none_or(|at| at > now) {
            return;
        }
        self.refreshing = true;
        self.refresh_at = None;
        let cluster = self.cluster.clone();
        self.events.push(Box::pin(async move {
            Event::Refreshed(cluster.refresh().await.map(|_| ()))
        }));
    }

    fn schedule_refresh(&mut self) {
        if !self.refreshing && self.refresh_at.is_none() {
            self.refresh_at = Some(Instant::now() + self.backoff.next());
        }
    }

    fn next_timer(&self, next_due: Option<Instant>, now: Instant) -> Instant {
        let slots = self.slots.iter().filter(|slot| !slot.queue.is_empty());
        let of_slots = slots.flat_map(|slot| {
            let deadline = slot.queue.front().map(|batch| batch.deadline);
            let retry_at = slot.retry_at.filter(|at| *at > now);
            [deadline, retry_at].into_iter().flatten()
        });
        let overdue = self
            .in_flight
            .values()
            .filter_map(InFlightRequests::overdue_at);
        let all = of_slots
            .chain(overdue)
            .chain(next_due)
            .chain(self.refresh_at)
            .chain(self.unreachable.next_due(now));
        all.min()
            .unwrap_or(now + self.cluster.config().metadata_age_max)
    }

    /// Sends all batches that are ready to their leaders.
    fn send_all(&mut self, now: Instant) {
        let count = self.slots.len();
        let mut requests: HashMap<i32, (Vec<Part>, usize)> = HashMap::new();
        self.round_start = (self.round_start + 1) % count.max(1);
        for at in 0..count {
            let slot = (self.round_start + at) % count;
            if self.slots[slot].queue.is_empty() {
                continue;
            }
            let topic = self.slots[slot].topic.clone();
            let partition = self.slots[slot].partition;
            let leader = match self.cluster.leader(&topic, partition) {
                Ok(leader) => leader,
                Err(error) => {
                    self.record_error(slot, &error);
                    self.schedule_refresh();
                    continue;
                }
            };
            let (info, _, leader) = leader;
            if !self.ready(slot, leader, now) {
                continue;
            }
            let (parts, bytes) = requests.entry(leader).or_default();
            let with_next = *bytes + self.slots[slot].next_bytes();
            if !parts.is_empty() && with_next > self.config.request_bytes_max {
                continue;
            }
            let taken = self.slots[slot].take(leader, self.config.idempotent);
            if let Some((batch, sealed)) = taken {
                *bytes += sealed.len();
                parts.push(Part {
                    topic,
                    topic_id: info.uuid(),
                    partition,
                    bytes: sealed,
                    batch,
                });
            }
        }
        let mut more = false;
        for (leader, (parts, _)) in requests {
            more |= self.send_request(leader, parts, now);
        }
        // A request carries at most one batch per partition, so run another round for the rest.
        if more {
            self.accumulator.wake.notify_one();
        }
    }

    /// Whether the partition's next batch can be sent to its leader. Starts acquiring anything that
    /// is missing, such as a producer ID or a connection.
    fn ready(&mut self, slot: usize, leader: i32, now: Instant) -> bool {
        // Without sequence numbers the broker cannot enforce the order, so send one batch at a
        // time.
        let in_flight_max = if self.config.idempotent {
            self.config.in_flight_max
        } else {
            1
        };
        if !self.slots[slot].may_send(leader, in_flight_max, now) {
            return false;
        }
        if self.config.idempotent && self.slots[slot].producer.is_none() {
            match self.producer {
                Some(producer) => self.slots[slot].producer = Some(producer),
                None => {
                    self.request_producer_id(now);
                    return false;
                }
            }
        }
        if !self.in_transaction(slot) {
            return false;
        }
        let broker_requests = self
            .in_flight
            .get(&leader)
            .map_or(0, InFlightRequests::count);
        broker_requests < self.config.in_flight_max && self.connected(leader, now)
    }

    fn connected(&mut self, broker: i32, now: Instant) -> bool {
        if let Some(connection) = self.connections.get(&broker) {
            if !connection.is_closed() {
                return true;
            }
            self.connections.remove(&broker);
        }
        if self.refresh_at.is_none()
            && self.unreachable.may_try(broker, now)
            && self.connecting.insert(broker)
        {
            let cluster = self.cluster.clone();
            self.events.push(Box::pin(async move {
                Event::Connected(broker, cluster.broker(broker, Lane::Main).await)
            }));
        }
        false
    }

    /// Returns `true` if a request was sent and more may follow immediately.
    fn send_request(&mut self, leader: i32, parts: Vec<Part>, now: Instant) -> bool {
        let Some(connection) = self.connections.get(&leader).filter(|_| !parts.is_empty()) else {
            return false;
        };
        // The request must not outlast the earliest delivery deadline of its batches.
        let deadline = parts.iter().map(|part| part.batch.deadline).min();
        let left = deadline.map_or(self.cluster.config().request_timeout, |deadline| {
            deadline.saturating_duration_since(now)
        });
        let limit = left.min(self.cluster.config().request_timeout);
        let transactional = self.transactional.as_deref();
        let responses = request::send(connection, parts, &self.config, transactional, limit);
        let overdue_after = self.response_grace();
        let broker_requests = self.in_flight.entry(leader).or_default();
        broker_requests.sent(now + overdue_after);
        self.events.push(Box::pin(
            async move { Event::Response(leader, responses.await) },
        ));
        true
    }

    fn request_producer_id(&mut self, now: Instant) {
        let may_request =
            self.refresh_at.is_none() && self.unreachable.may_try(Unreachable::ANY, now);
        if self.producer_id_in_flight || !may_request || self.transactional.is_some() {
            return;
        }
        self.producer_id_in_flight = true;
        let cluster = self.cluster.clone();
        self.events.push(Box::pin(async move {
            Event::Producer(init_producer(&cluster).await)
        }));
    }

    fn handle(&mut self, event: Event) {
        match event {
            Event::Packed(slot, id, packed) => self.packed(slot, id, packed),
            Event::Split(slot, id, parts, rejection) => {
                self.on_split(slot, id, parts, rejection.as_deref())
            }
            Event::Producer(result) => {
                self.producer_id_in_flight = false;
                match result {
                    Ok(producer) => self.producer = Some(producer),
                    Err(error) => self.on_unreachable(Unreachable::ANY, &error),
                }
            }
            Event::Connected(broker, result) => {
                self.connecting.remove(&broker);
                match result {
                    Ok(connection) => {
                        self.unreachable.reached(broker);
                        self.connections.insert(broker, connection);
                    }
                    Err(error) => self.on_unreachable(broker, &error),
                }
            }
            Event::Refreshed(result) => {
                self.refreshing = false;
                match result {
                    Ok(()) => self.disconnect_stalled_leaders(),
                    Err(error) => self.on_send_blocked(&error),
                }
            }
            Event::Added(number, result) => self.added(number, result),
            Event::Response(broker, responses) => {
                let overdue_at = Instant::now() + self.response_grace();
                self.in_flight
                    .entry(broker)
                    .or_default()
                    .on_response(overdue_at);
                for (batch, result) in responses {
                    self.on_batch_result(batch, result);
                }
            }
        }
    }

    fn packed(&mut self, slot: usize, id: BatchId, packed: std::io::Result<ClosedBatch>) {
        let queue = &mut self.slots[slot].queue;
        let Ok(at) = queue.binary_search_by_key(&id, |batch| batch.id) else {
            // The batch has failed in the meantime.
            return;
        };
        match packed {
            Ok(closed) => queue[at].payload = Payload::Packed(closed),
            Err(error) => {
                if let Some(batch) = queue.remove(at) {
                    self.fail(batch, cannot_compress(&error));
                }
            }
        }
    }

    fn on_unreachable(&mut self, broker: i32, error: &Error) {
        let delay = self.backoff.clone().next();
        let until = Instant::now() + delay;
        self.unreachable.back_off(broker, until);
        self.on_send_blocked(error);
    }

    /// Records the error on the queued batches and schedules a metadata refresh. Fails the batches
    /// instead if the error is not retriable.
    fn on_send_blocked(&mut self, error: &Error) {
        tracing::debug!("producer: {error}");
        if !error.is_transient() {
            for slot in 0..self.slots.len() {
                for batch in std::mem::take(&mut self.slots[slot].queue) {
                    self.abandon(batch, error.clone());
                }
            }
            return;
        }
        for slot in 0..self.slots.len() {
            self.record_error(slot, error);
        }
        self.schedule_refresh();
    }

    /// Records why a partition's first batch is still queued.
    fn record_error(&mut self, slot: usize, error: &Error) {
        if let Some(batch) = self.slots[slot].queue.front_mut() {
            batch.causes.record(error, &self.waits);
            self.accumulator.set_last_error(Some(error.clone()));
        }
    }

    /// Adds the in-sync replica count to a bare not-enough-replicas error.
    fn explain(&self, slot: usize, error: Error) -> Error {
        let slot = &self.slots[slot];
        match error {
            Error::Broker {
                what,
                code,
                message: None,
            } if code.is_not_enough_replicas() => {
                let leader_info = self.cluster.leader(&slot.topic, slot.partition);
                let in_sync = leader_info.map_or(0, |(_, partition, _)| partition.in_sync.len());
                let message = format!(
                    "{} has {in_sync} in-sync replicas, fewer than min.insync.replicas",
                    slot.topic
                );
                Error::Broker {
                    what,
                    code,
                    message: Some(message),
                }
            }
            error => error,
        }
    }

    fn finish(&self, batch: Batch, outcome: Result<Written, BatchError>) {
        if let Some(hook) = &self.waits.metrics {
            let (slot, timeout) = (&self.slots[batch.slot], self.config.delivery_timeout);
            hook.record(&Measurement::Delivery {
                topic: &slot.topic,
                partition: slot.partition,
                records: batch.count as usize,
                bytes: batch.uncompressed_bytes,
                latency: (Instant::now() + timeout) - batch.deadline,
                error: outcome.as_ref().err().map(|it| &it.error),
                buffered_bytes: self.accumulator.progress().buffered_bytes,
            });
        }
        self.accumulator.finish(batch, outcome);
    }

    fn on_batch_result(&mut self, mut batch: Batch, result: Result<Written, BatchError>) {
        let at = batch.slot;
        self.slots[at].in_flight.remove(&batch.id);
        let batch_error = match result {
            Ok(written) => {
                self.backoff.reset();
                self.accumulator.set_last_error(None);
                self.slots[at].accepted_producer_id = batch.stamp.map(|stamp| stamp.id);
                return self.finish(batch, Ok(written));
            }
            Err(batch_error) => batch_error,
        };
        let error = &batch_error.error;
        let is_divisible = batch.count > 1 && !batch.notifier.is_atomic();
        if is_divisible && error.code().and_then(ErrorCode::size_limit).is_some() {
            return self.split_batch(batch, batch_error.error);
        }
        if is_divisible && self.can_isolate(&batch, &batch_error) {
            return self.isolate_invalid(batch, batch_error);
        }
        let is_sequence_error = matches!(
            error.code(),
            Some(
                ErrorCode::OUT_OF_ORDER_SEQUENCE_NUMBER
                    | ErrorCode::UNKNOWN_PRODUCER_ID
                    | ErrorCode::INVALID_PRODUCER_EPOCH
            )
        );
        let slot = &mut self.slots[at];
        let is_retriable = error.is_transient() || error.is_unknown_topic();
        if let Some(transactional) = &self.transactional
            && (!is_retriable || transactional.is_discarding())
            && !(is_sequence_error && slot.has_earlier(batch.id))
        {
            return self.abandon(batch, batch_error);
        }
        if is_sequence_error && self.config.idempotent {
            // Either an earlier batch has yet to be resent, or the broker has no state for the
            // earlier batches. In the latter case this batch was not written, and is resent under a
            // new producer ID.
            slot.gap |= !slot.has_earlier(batch.id);
        } else if is_retriable {
            batch.maybe_written |= error.code() != Some(ErrorCode::NOT_ENOUGH_REPLICAS);
            batch.is_in_doubt |= error.is_outcome_unknown();
            self.schedule_refresh();
        } else if batch.is_in_doubt {
            // A permission or a limit may have changed since the attempt whose response was lost.
            batch.causes.record(error, &self.waits);
            let error = slot.uncertain(&batch);
            return self.abandon(batch, error);
        } else {
            return self.abandon(batch, batch_error);
        }
        let delay = self.backoff.clone().next();
        let error = self.explain(at, batch_error.error);
        let slot = &mut self.slots[at];
        slot.retry_at = Some(Instant::now() + delay);
        tracing::debug!(
            "retrying batch {:?} of {}-{}: {error}",
            batch.id,
            slot.topic,
            slot.partition,
        );
        batch.causes.record(&error, &self.waits);
        self.accumulator.set_last_error(Some(error));
        slot.requeue(batch);
    }
}

async fn init_producer(cluster: &Cluster) -> Result<ProducerStamp> {
    let connection = cluster.any().await?;
    let request = InitProducerIdRequest::default()
        .with_transactional_id(None)
        .with_producer_id(ProducerId(-1))
        .with_producer_epoch(-1);
    let deadline = Instant::now() + cluster.config().request_timeout;
    let response = cluster.send(&connection, &request, deadline).await?;
    Error::check(INIT_PRODUCER_ID, response.error_code, None)?;
    Ok(ProducerStamp {
        id: response.producer_id.0,
        epoch: response.producer_epoch,
        sequence: 0,
        transactional: false,
    })
}

fn cannot_compress(error: &std::io::Error) -> Error {
    Error::Config {
        setting: "compression",
        reason: error.to_string(),
    }
}

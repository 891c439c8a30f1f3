//! Transactions: atomic writes to several partitions, together with a group's offsets.
//!
//! [`Transactional`] is shared by the producer and its sender task, and holds the producer ID, the
//! epoch and the state of the open transaction. In transaction version 1 (TV1), each partition is
//! added at the coordinator before it is written to, and the producer keeps its epoch. In version 2
//! (TV2, KIP-890), a write adds the partition implicitly, and every commit or abort bumps the
//! epoch.

use super::{Delivery, Inner};
use crate::TopicPartition;
use crate::batch::ProducerStamp;
use crate::boxed;
use crate::cluster::{Cluster, Lane};
use crate::consumer::Committer;
use crate::error::{Error, ErrorCode, Result};
use crate::group::coordinator::{Coordinator, Kind};
use crate::record::Record;
use kafka_protocol::messages::add_partitions_to_txn_request::AddPartitionsToTxnTopic;
use kafka_protocol::messages::txn_offset_commit_request::{
    TxnOffsetCommitRequestPartition, TxnOffsetCommitRequestTopic,
};
use kafka_protocol::messages::{
    AddOffsetsToTxnRequest, AddOffsetsToTxnResponse, AddPartitionsToTxnRequest,
    AddPartitionsToTxnResponse, EndTxnRequest, EndTxnResponse, InitProducerIdRequest,
    InitProducerIdResponse, ProducerId, TopicName, TransactionalId, TxnOffsetCommitRequest,
    TxnOffsetCommitResponse,
};
use kafka_protocol::protocol::StrBytes;
use parking_lot::Mutex;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;
use tokio::runtime::Handle;
use tokio::sync::OwnedMutexGuard;
use tokio::time::Instant;

const FEATURE: &str = "transaction.version";
/// Later versions are for inter-broker use.
const ADD_PARTITIONS_VERSION_MAX: i16 = 3;
/// The last versions in which the client adds partitions and offsets explicitly (TV1).
const END_TXN_TV1_VERSION_MAX: i16 = 4;
const COMMIT_OFFSETS_TV1_VERSION_MAX: i16 = 4;

/// A transactional ID and its client-side state.
#[derive(Debug)]
pub(super) struct Transactional {
    coordinator: Coordinator,
    timeout: Duration,
    /// Held while a transaction is open, so that there is only one at a time.
    exclusive: Arc<tokio::sync::Mutex<()>>,
    /// Held while partitions are being added. The transaction must not end meanwhile, because a
    /// late AddPartitionsToTxn request would open a new one.
    adding: tokio::sync::Mutex<()>,
    state: Mutex<State>,
}

#[derive(Debug)]
struct State {
    stamp: ProducerStamp,
    /// Whether the sender task has yet to adopt `stamp`.
    stamp_is_new: bool,
    /// Whether the cluster uses transaction version 2.
    is_tv2: bool,
    /// Numbers the transactions, so that a late result is not attributed to the next one.
    number: u64,
    /// Whether queued batches are being discarded for an abort.
    discarding: bool,
    /// Whether the coordinator may know of the transaction, which then must be ended.
    begun: bool,
    /// The partitions added at the coordinator (TV1).
    added: BTreeSet<TopicPartition>,
    /// The failure after which the open transaction can only be aborted.
    failed: Option<String>,
    /// Whether the last transaction's outcome is unknown. If so, the producer reinitializes before
    /// the next one.
    outcome_unknown: bool,
    /// The error code with which this producer was fenced.
    fenced: Option<ErrorCode>,
}

impl Transactional {
    /// Initializes the transactional ID, which fences any earlier producer and ends its open
    /// transaction.
    pub(super) async fn initialize(
        cluster: Cluster,
        id: &str,
        timeout: Duration,
    ) -> Result<Transactional> {
        let transactional = Transactional {
            coordinator: Coordinator::new(cluster, Kind::Transaction, id),
            timeout,
            exclusive: Arc::default(),
            adding: tokio::sync::Mutex::default(),
            state: Mutex::new(State {
                stamp: ProducerStamp::NONE,
                stamp_is_new: false,
                is_tv2: false,
                number: 0,
                discarding: false,
                begun: false,
                added: BTreeSet::new(),
                failed: None,
                outcome_unknown: false,
                fenced: None,
            }),
        };
        transactional.init().await?;
        Ok(transactional)
    }

    fn id(&self) -> TransactionalId {
        TransactionalId(self.coordinator.key())
    }

    pub(super) fn uses_tv2(&self) -> bool {
        self.state.lock().is_tv2
    }

    pub(super) fn wire_id(&self) -> TransactionalId {
        self.id()
    }

    /// Returns the producer ID and epoch if they have changed. Sequence numbers then restart at 0.
    pub(super) fn take_new_stamp(&self) -> Option<ProducerStamp> {
        let mut state = self.state.lock();
        std::mem::take(&mut state.stamp_is_new).then_some(state.stamp)
    }

    pub(super) fn is_discarding(&self) -> bool {
        self.state.lock().discarding
    }

    /// Records that a request of this transaction has been sent to a broker.
    pub(super) fn mark_begun(&self) {
        self.state.lock().begun = true;
    }

    /// Marks the open transaction as failed, so that it can only be aborted.
    pub(super) fn fail(&self, error: &Error) {
        let mut state = self.state.lock();
        state.failed.get_or_insert_with(|| error.to_string());
    }

    /// Whether the partition can be written to without adding it to the transaction first.
    pub(super) fn has_partition(&self, topic_partition: &TopicPartition) -> bool {
        let state = self.state.lock();
        state.is_tv2 || state.added.contains(topic_partition)
    }

    fn set_stamp(&self, id: ProducerId, epoch: i16) {
        let mut state = self.state.lock();
        state.stamp = ProducerStamp {
            id: id.0,
            epoch,
            sequence: 0,
            transactional: true,
        };
        state.stamp_is_new = true;
    }

    /// Returns the producer ID and epoch in their wire form.
    fn producer(&self) -> (ProducerId, i16) {
        let stamp = self.state.lock().stamp;
        (ProducerId(stamp.id), stamp.epoch)
    }

    /// Converts a coordinator's fencing error to [`Error::Fenced`] and remembers it.
    fn map_fenced(&self, error: Error) -> Error {
        match error.code() {
            Some(code @ (ErrorCode::PRODUCER_FENCED | ErrorCode::INVALID_PRODUCER_EPOCH)) => {
                self.state.lock().fenced = Some(code);
                self.fenced(code)
            }
            _ => error,
        }
    }

    fn fenced(&self, code: ErrorCode) -> Error {
        Error::Fenced {
            what: format!("transactional id {:?}", self.coordinator.name()),
            code,
        }
    }

    /// Gets a producer ID and epoch. Sending the current ones, if any, lets the coordinator detect
    /// that this producer was fenced.
    async fn init(&self) -> Result<()> {
        let (id, epoch) = self.producer();
        let build = |version: i16| {
            let mut request = InitProducerIdRequest::default()
                .with_transactional_id(Some(self.id()))
                .with_transaction_timeout_ms(millis(self.timeout))
                .with_producer_id(ProducerId(-1))
                .with_producer_epoch(-1);
            if version >= 3 {
                request.producer_id = id;
                request.producer_epoch = epoch;
            }
            request
        };
        let check = |response: &InitProducerIdResponse| {
            let operation = format!("initialize transactional id {:?}", self.coordinator.name());
            Error::check(operation, response.error_code, None)
        };
        let call = self
            .coordinator
            .call("get a producer id", i16::MAX, build, check);
        let response = call.await.map_err(|error| self.map_fenced(error))?;
        self.set_stamp(response.producer_id, response.producer_epoch);
        self.detect_version().await
    }

    async fn detect_version(&self) -> Result<()> {
        let deadline = Instant::now() + self.coordinator.cluster.config().request_timeout;
        let mut retry = self
            .coordinator
            .cluster
            .retry("get the transaction version");
        loop {
            match self.coordinator.connection(Lane::Main, deadline).await {
                Ok(connection) => {
                    let level = connection.feature(FEATURE).unwrap_or(0);
                    self.state.lock().is_tv2 = level >= 2;
                    return Ok(());
                }
                Err(error) => self.coordinator.pause(error, &mut retry).await?,
            }
        }
    }

    /// Waits for the previous transaction to end, then begins a new one.
    async fn begin(&self) -> Result<OwnedMutexGuard<()>> {
        let guard = self.exclusive.clone().lock_owned().await;
        let (fenced, outcome_unknown) = {
            let state = self.state.lock();
            (state.fenced, state.outcome_unknown)
        };
        if let Some(code) = fenced {
            return Err(self.fenced(code));
        }
        if outcome_unknown {
            self.init().await?;
        }
        let mut state = self.state.lock();
        state.outcome_unknown = false;
        state.number += 1;
        state.discarding = false;
        state.begun = false;
        state.failed = None;
        state.added.clear();
        drop(state);
        Ok(guard)
    }

    fn check_open(&self) -> Result<()> {
        match &self.state.lock().failed {
            Some(reason) => Err(Error::TransactionFailed {
                reason: reason.clone(),
            }),
            None => Ok(()),
        }
    }

    pub(super) fn number(&self) -> u64 {
        self.state.lock().number
    }

    /// Adds partitions to transaction `number` at the coordinator (TV1).
    pub(super) async fn add_partitions(
        &self,
        number: u64,
        topic_partitions: Vec<TopicPartition>,
    ) -> Result<()> {
        let _adding = self.adding.lock().await;
        if self.is_discarding() || self.number() != number {
            return Ok(());
        }
        self.mark_begun();
        let mut topics: BTreeMap<&str, Vec<i32>> = BTreeMap::new();
        for topic_partition in &topic_partitions {
            topics
                .entry(&topic_partition.topic)
                .or_default()
                .push(topic_partition.partition);
        }
        let (id, epoch) = self.producer();
        let build = |_: i16| {
            let topics = topics.iter().map(|(name, partitions)| {
                AddPartitionsToTxnTopic::default()
                    .with_name(TopicName(StrBytes::from_string((*name).to_owned())))
                    .with_partitions(partitions.clone())
            });
            AddPartitionsToTxnRequest::default()
                .with_v3_and_below_transactional_id(self.id())
                .with_v3_and_below_producer_id(id)
                .with_v3_and_below_producer_epoch(epoch)
                .with_v3_and_below_topics(topics.collect())
        };
        let check = |response: &AddPartitionsToTxnResponse| {
            let topics = response.results_by_topic_v3_and_below.iter();
            let results = topics.flat_map(|topic| &topic.results_by_partition);
            check_added(results.map(|result| result.partition_error_code))
        };
        let call = self.coordinator.call(
            "add partitions to the transaction",
            ADD_PARTITIONS_VERSION_MAX,
            build,
            check,
        );
        call.await.map_err(|error| self.map_fenced(error))?;
        self.state.lock().added.extend(topic_partitions);
        Ok(())
    }

    async fn send_offsets(
        &self,
        committer: &Committer,
        offsets: &BTreeMap<TopicPartition, i64>,
    ) -> Result<()> {
        self.mark_begun();
        let group = &committer.group;
        let (id, epoch) = self.producer();
        let is_tv2 = self.uses_tv2();
        if !is_tv2 {
            let build = |_: i16| {
                AddOffsetsToTxnRequest::default()
                    .with_transactional_id(self.id())
                    .with_producer_id(id)
                    .with_producer_epoch(epoch)
                    .with_group_id(group.id())
            };
            let check = |response: &AddOffsetsToTxnResponse| {
                Error::check("add offsets to the transaction", response.error_code, None)
            };
            let operation = "add offsets to the transaction";
            let call = self.coordinator.call(operation, i16::MAX, build, check);
            call.await.map_err(|error| self.map_fenced(error))?;
        }
        let (member_id, generation) = group.member();
        let build = |version: i16| {
            let mut request = TxnOffsetCommitRequest::default()
                .with_transactional_id(self.id())
                .with_group_id(group.id())
                .with_producer_id(id)
                .with_producer_epoch(epoch)
                .with_topics(offset_topics(offsets));
            if version >= 3 {
                request.member_id = member_id.clone();
                request.generation_id = generation;
                request.group_instance_id = group.instance();
            }
            request
        };
        let version_max = if is_tv2 {
            i16::MAX
        } else {
            COMMIT_OFFSETS_TV1_VERSION_MAX
        };
        let sent = group.coordinator.call(
            "commit offsets in the transaction",
            version_max,
            build,
            check_offsets,
        );
        let sent = sent.await.map_err(|error| self.map_fenced(error));
        sent.map_err(|error| group.as_rebalanced(error))?;
        Ok(())
    }

    async fn end(&self, committed: bool) -> Result<()> {
        let (id, epoch) = self.producer();
        let is_tv2 = self.uses_tv2();
        let build = |_: i16| {
            EndTxnRequest::default()
                .with_transactional_id(self.id())
                .with_producer_id(id)
                .with_producer_epoch(epoch)
                .with_committed(committed)
        };
        let operation = if committed {
            "commit the transaction"
        } else {
            "abort the transaction"
        };
        let check = |response: &EndTxnResponse| {
            let done = !committed && ErrorCode(response.error_code) == ErrorCode::INVALID_TXN_STATE;
            // There is nothing to abort: the transaction never reached the coordinator, or it timed
            // out.
            let code = if done { 0 } else { response.error_code };
            Error::check(operation, code, None)
        };
        let version_max = if is_tv2 {
            i16::MAX
        } else {
            END_TXN_TV1_VERSION_MAX
        };
        let ended = self.coordinator.call(operation, version_max, build, check);
        let response = ended.await.map_err(|error| self.map_fenced(error))?;
        if is_tv2 && response.producer_id.0 >= 0 {
            self.set_stamp(response.producer_id, response.producer_epoch);
        } else if !committed {
            // Discarded batches have left gaps in this epoch's sequence numbers.
            self.init().await?;
        }
        Ok(())
    }

    async fn commit(&self) -> Result<()> {
        if !self.state.lock().begun {
            return Ok(());
        }
        self.end(true).await.map_err(|error| match error {
            Error::Fenced { .. } | Error::Broker { .. } => error,
            error => {
                self.state.lock().outcome_unknown = true;
                Error::TransactionUncertain {
                    reason: error.to_string(),
                }
            }
        })
    }

    async fn abort(&self) -> Result<()> {
        let _adding = self.adding.lock().await;
        if !self.state.lock().begun {
            return Ok(());
        }
        let ended = self.end(false).await;
        if ended.is_err() {
            self.state.lock().outcome_unknown = true;
        }
        ended
    }
}

fn millis(time: Duration) -> i32 {
    time.as_millis().try_into().unwrap_or(i32::MAX)
}

fn offset_topics(offsets: &BTreeMap<TopicPartition, i64>) -> Vec<TxnOffsetCommitRequestTopic> {
    let mut topics: BTreeMap<&str, Vec<TxnOffsetCommitRequestPartition>> = BTreeMap::new();
    for (topic_partition, &offset) in offsets {
        topics.entry(&topic_partition.topic).or_default().push(
            TxnOffsetCommitRequestPartition::default()
                .with_partition_index(topic_partition.partition)
                .with_committed_offset(offset)
                .with_committed_metadata(Some(StrBytes::from_static_str(""))),
        );
    }
    let topics = topics.into_iter().map(|(name, partitions)| {
        TxnOffsetCommitRequestTopic::default()
            .with_name(TopicName(StrBytes::from_string(name.to_owned())))
            .with_partitions(partitions)
    });
    topics.collect()
}

/// Picks the most relevant error. Partitions are added atomically, so a retriable error ranks first
/// and retries them all. `OPERATION_NOT_ATTEMPTED` ranks last, since it only means that another
/// partition failed.
fn check_added(codes: impl Iterator<Item = i16>) -> Result<()> {
    let failed = codes.filter_map(ErrorCode::of);
    let first = failed.min_by_key(|&code| match code {
        ErrorCode::OPERATION_NOT_ATTEMPTED => 2,
        code => u8::from(!code.is_retriable()),
    });
    match first {
        Some(code) => Err(Error::broker("add a partition to the transaction", code)),
        None => Ok(()),
    }
}

fn check_offsets(response: &TxnOffsetCommitResponse) -> Result<()> {
    let mut partitions = response.topics.iter().flat_map(|topic| &topic.partitions);
    partitions.try_for_each(|partition| {
        let operation = "commit offsets in the transaction";
        Error::check(operation, partition.error_code, None)
    })
}

/// An open transaction of a [`Producer`](crate::Producer). Dropping it aborts it, and
/// `read_committed` consumers then never see its records.
///
/// ```no_run
/// # async fn example() -> tidelog_client::Result<()> {
/// use tidelog_client::{ClientConfig, Producer, ProducerConfig, Record};
///
/// let config = ProducerConfig::default().with_transactional_id("transfers");
/// let producer = Producer::new(ClientConfig::new("localhost:9092"), config).await?;
/// let transaction = producer.begin().await?;
/// transaction.send(Record::new("debits", "a:-5")).await?;
/// transaction.send(Record::new("credits", "b:+5")).await?;
/// transaction.commit().await?;
/// # Ok(())
/// # }
/// ```
#[derive(Debug)]
#[must_use = "a transaction that is dropped is aborted"]
pub struct Transaction {
    inner: Arc<Inner>,
    transactional: Arc<Transactional>,
    runtime: Handle,
    /// `None` once the transaction has ended.
    guard: Option<OwnedMutexGuard<()>>,
}

impl Transaction {
    pub(super) async fn begin(inner: Arc<Inner>) -> Result<Transaction> {
        let transactional = inner.transactional()?.clone();
        let guard = transactional.begin().await?;
        inner.accumulator.wake.notify_one();
        Ok(Transaction {
            inner,
            transactional,
            runtime: Handle::current(),
            guard: Some(guard),
        })
    }

    /// Sends a record in this transaction. [`Transaction::commit`] waits for it.
    ///
    /// # Errors
    /// As [`Producer::send`](crate::Producer::send); [`Error::TransactionFailed`] after any part of
    /// the transaction has failed.
    pub async fn send(&self, record: Record) -> Result<Delivery> {
        self.transactional.check_open()?;
        self.inner.send(record).await
    }

    /// Adds a group's offsets to this transaction, so that they are committed if and only if the
    /// transaction commits. Take them from [`Consumer::positions`](crate::Consumer::positions), and
    /// disable auto-commit.
    ///
    /// # Errors
    /// [`Error::Rebalanced`] if the group has assigned a partition to another member. After any
    /// error, the transaction can only be aborted.
    #[boxed]
    pub async fn send_offsets(
        &self,
        group: &Committer,
        offsets: &BTreeMap<TopicPartition, i64>,
    ) -> Result<()> {
        self.transactional.check_open()?;
        if offsets.is_empty() {
            return Ok(());
        }
        let sent = self.transactional.send_offsets(group, offsets).await;
        if let Err(error) = &sent {
            self.transactional.fail(error);
        }
        sent
    }

    /// Waits until all records are written, then commits the transaction.
    ///
    /// # Errors
    /// [`Error::TransactionFailed`] if any part of the transaction had failed; it is then aborted.
    /// [`Error::Fenced`] if another producer has taken over the ID. [`Error::TransactionUncertain`]
    /// if the coordinator did not respond in time; the transaction then either commits or aborts
    /// atomically before the next one begins.
    #[boxed]
    pub async fn commit(mut self) -> Result<()> {
        let written = self.inner.flush().await;
        if let Err(error) = &written {
            self.transactional.fail(error);
        }
        if let Err(failed) = self.transactional.check_open() {
            let guard = self.guard.take();
            abort(&self.inner, &self.transactional).await?;
            drop(guard);
            return Err(failed);
        }
        let guard = self.guard.take();
        let committed = self.transactional.commit().await;
        self.inner.accumulator.wake.notify_one();
        drop(guard);
        committed
    }

    /// Aborts the transaction and waits for the abort to complete.
    ///
    /// # Errors
    /// [`Error::Fenced`] if another producer has taken over the ID, which aborted the transaction.
    /// [`Error::Timeout`] if the coordinator did not respond; the transaction is then aborted
    /// before the next one begins, or when it times out.
    #[boxed]
    pub async fn abort(mut self) -> Result<()> {
        let guard = self.guard.take();
        let aborted = abort(&self.inner, &self.transactional).await;
        drop(guard);
        aborted
    }
}

async fn abort(inner: &Arc<Inner>, transactional: &Transactional) -> Result<()> {
    transactional.state.lock().discarding = true;
    // The outcome of the records no longer matters.
    let _ = inner.flush().await;
    let aborted = transactional.abort().await;
    inner.accumulator.wake.notify_one();
    aborted
}

impl Drop for Transaction {
    fn drop(&mut self) {
        let Some(guard) = self.guard.take() else {
            return;
        };
        let (inner, transactional) = (self.inner.clone(), self.transactional.clone());
        // The task holds the guard, so the next transaction waits for this abort.
        self.runtime.spawn(async move {
            if let Err(error) = abort(&inner, &transactional).await {
                tracing::warn!("cannot abort a dropped transaction: {error}");
            }
            drop(guard);
        });
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn operation_not_attempted_does_not_mask_the_cause() {
        let of = |codes: &[ErrorCode]| {
            let checked = check_added(codes.iter().map(|code| code.0));
            checked.err().and_then(|error| error.code())
        };
        let skipped = ErrorCode::OPERATION_NOT_ATTEMPTED;
        let retriable = ErrorCode::UNKNOWN_TOPIC_OR_PARTITION;
        let fatal = ErrorCode::INVALID_TXN_STATE;
        assert_eq!(of(&[ErrorCode(0), ErrorCode(0)]), None);
        assert_eq!(of(&[skipped, retriable]), Some(retriable));
        assert_eq!(of(&[skipped, fatal, skipped]), Some(fatal));
        assert_eq!(of(&[fatal, retriable]), Some(retriable));
        assert_eq!(of(&[ErrorCode(0), skipped]), Some(skipped));
    }
}

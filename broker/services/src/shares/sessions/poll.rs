//! The long poll of a share fetch: acquires records for a member, and waits if there are none.

use super::{ShareSession, TopicIdPartition};
use crate::shares::isolation::blocked_until;
use crate::shares::{
    AcknowledgeType, Acknowledgement, Acquired, AcquiredRange, COMMIT_TIMEOUT, Committed,
    DeferredAck, EarlyAcquisition, FetchLimits, ShareError, SharePartition, Shares,
    WaitRegistration, WaitingMember,
};
use futures_util::future::join_all;
use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;
use tidelog_broker_cluster::partitions::find::{PartitionError, find_leader};
use tidelog_broker_cluster::partitions::reader::{LogReader, ReadRange};
use tidelog_broker_cluster::quotas::RequestUsage;
use tokio::sync::Notify;
use tokio::time::Instant;

/// The parameters of a fetch, across all its partitions.
pub struct FetchParams<'a> {
    /// How long to wait for `min_bytes`.
    pub wait: Duration,
    pub min_bytes: usize,
    pub max_bytes: usize,
    pub max_records: usize,
    /// Never exceed `max_records`, even if that splits a batch.
    pub is_strict: bool,
    /// A client that has exceeded its quota acquires nothing, because the records could not be
    /// sent.
    pub usage: Option<&'a RequestUsage>,
    /// Acknowledgements from the same request. The response waits for their commit too.
    pub deferred_acks: &'a [DeferredAck],
    /// Partitions of the session that the member is not authorized to read.
    pub unauthorized: BTreeSet<TopicIdPartition>,
}

impl FetchParams<'_> {
    fn limits(&self) -> FetchLimits {
        FetchLimits {
            records: self.max_records,
            is_strict: self.is_strict,
            bytes: self.max_bytes,
            at_least_one: true,
        }
    }
}

/// The result for a partition that has records or an error.
pub type PartitionResult = (TopicIdPartition, Result<Acquired, ShareError>);

type Opened = (TopicIdPartition, Result<Arc<SharePartition>, ShareError>);

impl Shares {
    /// Acquires records from `partitions`, in that order. Waits until there are records, there is a
    /// new error, or the time is up. While waiting, the member holds no records that it has not
    /// been sent. Also returns the time spent waiting.
    pub async fn poll(
        self: &Arc<Self>,
        session: &ShareSession,
        partitions: &[TopicIdPartition],
        params: &FetchParams<'_>,
    ) -> (Vec<PartitionResult>, Duration) {
        let deadline = Instant::now() + params.wait;
        let mut waited = Duration::ZERO;
        // The registration through which the member was last woken.
        let mut woken: Option<WaitRegistration> = None;
        loop {
            let (mut plain, mut queued) = (Vec::new(), Vec::new());
            for key in partitions {
                match self.queue_of(session.group(), *key) {
                    Some(queue) => queued.push((*key, queue)),
                    None => plain.push(*key),
                }
            }
            let opened = plain.iter().map(|key| self.open_for(session, *key));
            let opened = join_all(opened).await;
            let queues = opened.iter().filter_map(|(_, queue)| queue.as_ref().ok());
            let waiting = WaitingMember {
                member: session.member().clone(),
                session: session.handle(),
                limits: params.limits(),
                deferred_acks: params.deferred_acks.to_vec(),
            };
            let blocked = blocked_until(&self.cluster, session, queues.clone(), deadline);
            let is_selective = params.min_bytes > 1 || blocked.is_some() || !queued.is_empty();
            let registration = WaitRegistration::join(queues, waiting, is_selective);
            if params.usage.is_some_and(|usage| !usage.may_fetch()) {
                return (Vec::new(), waited);
            }
            let is_expired = Instant::now() >= deadline;
            let acquires =
                blocked.is_none() && (is_expired || self.has_enough(&opened, params.min_bytes));
            // One kind of partition serves a response. Their rotation lets the kinds take turns.
            let (has_message, mut results) = (Arc::new(Notify::new()), Vec::new());
            let is_served = |results: &[PartitionResult]| results.iter().any(|(_, r)| r.is_ok());
            let is_queued_first = partitions.first() != plain.first();
            if is_queued_first {
                results = self
                    .acquire_queued(session, &queued, (params, &has_message))
                    .await;
            }
            match acquires && !is_served(&results) {
                true => results.extend(self.acquire_once(session, opened, params).await),
                false => results.extend(opened.into_iter().filter_map(failed)),
            }
            if !is_queued_first && !is_served(&results) {
                results.extend(
                    self.acquire_queued(session, &queued, (params, &has_message))
                        .await,
                );
            }
            let failed = results.iter().filter(|(_, acquired)| acquired.is_err());
            let mut failed: BTreeSet<TopicIdPartition> = failed.map(|(key, _)| *key).collect();
            let has_records = results.len() > failed.len();
            failed.extend(&params.unauthorized);
            if session.report_failed(failed) || has_records || is_expired {
                return (results, waited);
            }
            if let Some(woken) = woken.take() {
                woken.leave();
            }
            let began = Instant::now();
            let acquisition = tokio::select! {
                acquisition = registration.wait(blocked.unwrap_or(deadline)) => acquisition,
                () = has_message.notified() => None,
                () = session.ended() => return (Vec::new(), waited),
            };
            waited += began.elapsed();
            if let Some(acquisition) = acquisition
                && let Some(results) = receive(session, acquisition).await
            {
                return (results, waited);
            }
            woken = Some(registration);
        }
    }

    async fn open_for(self: &Arc<Self>, session: &ShareSession, key: TopicIdPartition) -> Opened {
        let (topic, partition) = key;
        let image = self.cluster.metadata.load_full();
        let queue = match image.topic_by_id(topic) {
            Some(topic) => {
                self.open_with_timeout(topic, partition, session.group())
                    .await
            }
            None => Err(PartitionError::UnknownTopicId.into()),
        };
        (key, queue)
    }

    /// Makes one acquisition pass over all partitions.
    async fn acquire_once(
        &self,
        session: &ShareSession,
        opened: Vec<Opened>,
        params: &FetchParams<'_>,
    ) -> Vec<PartitionResult> {
        let Some(mut tracked) = session.lock_acquired().await else {
            return Vec::new();
        };
        let (mut records, mut bytes) = (params.max_records, params.max_bytes);
        let mut proposed = Vec::new();
        let mut results = Vec::new();
        for (key, queue) in opened {
            let queue = match queue {
                Ok(queue) => queue,
                Err(error) => {
                    results.push((key, Err(error)));
                    continue;
                }
            };
            if tracked.track(key) {
                // Release the records that the member acquired from a previous leader, because it
                // no longer has them. This takes effect at once.
                drop(queue.release(session.member()));
            }
            if records == 0 || bytes == 0 {
                continue;
            }
            let limits = FetchLimits {
                records,
                is_strict: params.is_strict,
                bytes,
                at_least_one: proposed.is_empty(),
            };
            match queue.begin_acquire(session.member(), limits).await {
                Ok(Some((acquired, committed))) => {
                    records = match acquired.is_isolated {
                        true => 0,
                        false => records.saturating_sub(acquired.count()),
                    };
                    bytes = bytes.saturating_sub(acquired.bytes());
                    proposed.push((key, queue, acquired, committed));
                }
                Ok(None) => {}
                Err(error) => results.push((key, Err(error))),
            }
        }
        drop(tracked);
        if !proposed.is_empty() {
            params.deferred_acks.iter().for_each(DeferredAck::flush);
        }
        // All proposals are already in flight, so this takes as long as one.
        let deadline = Instant::now() + COMMIT_TIMEOUT;
        for (key, queue, acquired, committed) in proposed {
            let committed =
                await_commit(session, &queue, &acquired.ranges, committed, deadline).await;
            results.push((key, committed.map(|()| acquired)));
        }
        // If the session has ended, its records have been released.
        if session.is_closed() {
            Vec::new()
        } else {
            results
        }
    }

    /// Whether `min_bytes` may be available. Released records satisfy any minimum, because they
    /// have waited already.
    fn has_enough(&self, opened: &[Opened], min_bytes: usize) -> bool {
        if min_bytes <= 1 {
            return true;
        }
        let image = self.cluster.metadata.load();
        let mut bytes = 0;
        for ((topic, partition), queue) in opened {
            let (Some(topic), Ok(queue)) = (image.topic_by_id(*topic), queue) else {
                continue;
            };
            let Ok(found) = find_leader(&self.cluster, topic, *partition, -1) else {
                continue;
            };
            let (log, (has_released, next)) = (found.partition.log(), queue.fetch_position());
            if has_released || log.is_remote(next) {
                return true;
            }
            let end = log.log_end_offset();
            if next < end {
                let left = min_bytes - bytes;
                let read = LogReader::new(&self.cluster, &found.partition, None).read(ReadRange {
                    upper: end,
                    bytes_max: left,
                    ..ReadRange::one_batch(next)
                });
                // On an error, proceed: the acquisition will report it.
                bytes += read.map_or(left, |records| records.batches.bytes);
            }
            if bytes >= min_bytes {
                return true;
            }
        }
        false
    }
}

/// Completes an early acquisition. Returns `None` if the records did not reach the log.
async fn receive(
    session: &ShareSession,
    acquisition: EarlyAcquisition,
) -> Option<Vec<PartitionResult>> {
    let EarlyAcquisition {
        queue,
        ranges,
        committed,
    } = acquisition;
    let source = queue.source();
    let key = (source.topic, source.partition);
    let deadline = Instant::now() + COMMIT_TIMEOUT;
    let acquired = match await_commit(session, &queue, &ranges, committed, deadline).await {
        Ok(()) => queue
            .read_acquired(session.member(), ranges)
            .await
            .transpose()?,
        Err(error) => Err(error),
    };
    // If the session has ended, its records have been released.
    Some(match session.is_closed() {
        true => Vec::new(),
        false => vec![(key, acquired)],
    })
}

/// Waits until an acquisition is committed. Releases the records if that misses the deadline.
async fn await_commit(
    session: &ShareSession,
    queue: &Arc<SharePartition>,
    ranges: &[AcquiredRange],
    committed: Committed,
    deadline: Instant,
) -> Result<(), ShareError> {
    let committed = tokio::time::timeout_at(deadline, committed).await;
    committed.unwrap_or_else(|_| {
        // The locks on these and the other acquired records are already running.
        drop(queue.acknowledge(session.member(), &released(ranges)));
        Err(ShareError::Lost)
    })
}

/// Acknowledgements that release all of `ranges`.
fn released(ranges: &[AcquiredRange]) -> Vec<Acknowledgement> {
    let released = ranges.iter().map(|range| Acknowledgement {
        first: range.first,
        last: range.last,
        types: vec![AcknowledgeType::Release],
    });
    released.collect()
}

fn failed((key, queue): Opened) -> Option<PartitionResult> {
    queue.err().map(|error| (key, Err(error)))
}

impl Acquired {
    /// The number of acquired records.
    pub fn count(&self) -> usize {
        let counts = self.ranges.iter().map(|range| range.last - range.first + 1);
        counts.sum::<i64>() as usize
    }

    pub fn bytes(&self) -> usize {
        self.records.iter().map(|slice| slice.len()).sum()
    }
}

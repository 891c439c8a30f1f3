//! Serves Kafka's share consumers from the queues of the catalog, which [`tidelog_broker_queues`] leads.
//!
//! An acquisition lock is a timed lease. A queue delivers single records, so each response has
//! batches that are built for it.

use super::sessions::poll::{FetchParams, PartitionResult};
use super::sessions::release::EndReason;
use super::sessions::{ShareSession, TopicIdPartition};
use super::{AcknowledgeType, Acknowledgement, Acquired, AcquiredRange, ShareError, Shares};
use futures_util::FutureExt as _;
use futures_util::future::BoxFuture;
use std::sync::Arc;
use tidelog_broker_cluster::rpc::{DeliveredRecord, Disposition};
use tidelog_broker_queues::{Engine, QueuePartition, Receive};
use tidelog_messaging::catalog::{Protocol, QueueKind, Storage, Use};
use tidelog_storage::batch::BatchBuilder;
use tidelog_storage::log::{
    ArchiveReason, DeadReason, QueuedPhase, ShareProgress, ShareState, ShareStep, StateBatch,
};
use tokio::sync::Notify;

/// The most offsets that one request acknowledges in a partition.
const ACKNOWLEDGED_MAX: i64 = 250_000;

fn holder(session: &ShareSession) -> Arc<str> {
    format!("kafka/{}", session.member()).into()
}

impl Shares {
    /// The queue whose share group and topic these are.
    pub fn queue_of(
        &self,
        group: &str,
        (topic, partition): TopicIdPartition,
    ) -> Option<QueuePartition> {
        let image = self.cluster.metadata.load();
        let queue = image.catalog.queue_of_group(group)?;
        let is_its_own = queue.topic_id == topic.into_bytes()
            && !matches!(queue.storage, Storage::Pooled { .. })
            && !matches!(queue.definition.kind, QueueKind::Stream { .. });
        is_its_own.then_some((queue.id, partition))
    }

    /// Fails if another protocol's guarantees depend on the queue's messages.
    fn check_consumable(&self, (id, _): QueuePartition) -> Result<(), ShareError> {
        let image = self.cluster.metadata.load();
        let queue = image.catalog.queue_by_id(id);
        queue
            .map_or(Ok(()), |queue| {
                queue.check_use(Protocol::Kafka, Use::Consume)
            })
            .map_err(ShareError::InvalidRequest)
    }

    fn lease_ms(&self, group: &str) -> u64 {
        self.cluster
            .settings()
            .group(group)
            .share_record_lock_duration_ms
            .max(1) as u64
    }

    /// Acquires from the first partition that has messages. `waiter` is notified of later ones.
    pub(super) async fn acquire_queued(
        &self,
        session: &ShareSession,
        partitions: &[(TopicIdPartition, QueuePartition)],
        (params, waiter): (&FetchParams<'_>, &Arc<Notify>),
    ) -> Vec<PartitionResult> {
        let mut results = Vec::new();
        for (key, queue) in partitions {
            if let Err(error) = self.check_consumable(*queue) {
                results.push((*key, Err(error)));
                continue;
            }
            let Some(mut tracked) = session.lock_acquired().await else {
                return Vec::new();
            };
            let is_new = tracked.track(*key);
            let request = Receive {
                holder: holder(session),
                messages: params.max_records,
                bytes: params.max_bytes.max(1),
                lease_ms: self.lease_ms(session.group()),
            };
            let received = self.catalog_queues.change(*queue, move |engine| {
                if is_new {
                    engine.settle_all(&request.holder, Disposition::Fail);
                }
                engine.receive(&request)
            });
            drop(tracked);
            match received.await {
                None => results.push((*key, Err(ShareError::Lost))),
                Some(records) if records.is_empty() => {
                    self.catalog_queues.notify_when_ready(*queue, waiter)
                }
                Some(records) => {
                    results.push((*key, Ok(acquired(&records))));
                    break;
                }
            }
        }
        results
    }

    /// Applies all acknowledgements or none. They take effect in the order of the calls.
    pub fn acknowledge_queued(
        &self,
        session: &ShareSession,
        queue: QueuePartition,
        all: Vec<Acknowledgement>,
    ) -> BoxFuture<'static, Result<(), ShareError>> {
        let renews = |ack: &Acknowledgement| ack.types.contains(&AcknowledgeType::Renew);
        if all.iter().any(renews)
            && !self
                .cluster
                .settings()
                .group(session.group())
                .share_renew_acknowledge_enable
        {
            let message = "lock renewal is disabled for this group".to_owned();
            return std::future::ready(Err(ShareError::InvalidState(message))).boxed();
        }
        let (holder, lease_ms) = (holder(session), self.lease_ms(session.group()));
        let change = move |engine: &mut Engine| acknowledge(engine, &holder, &all, lease_ms);
        let result = self.catalog_queues.change(queue, change);
        result
            .map(|result| result.unwrap_or(Err(ShareError::Lost)))
            .boxed()
    }

    /// Returns all that the session's member holds.
    pub(super) fn release_queued(
        &self,
        session: &ShareSession,
        queue: QueuePartition,
        reason: EndReason,
    ) -> BoxFuture<'static, Result<(), ShareError>> {
        let holder = holder(session);
        let result = self
            .catalog_queues
            .change(queue, move |engine| match reason {
                EndReason::Closed { is_first_attempted } => {
                    engine.close_holder(&holder, is_first_attempted)
                }
                EndReason::Lost => engine.settle_all(&holder, Disposition::Fail),
            });
        result.map(|result| result.ok_or(ShareError::Lost)).boxed()
    }
}

fn acknowledge(
    engine: &mut Engine,
    holder: &str,
    all: &[Acknowledgement],
    lease_ms: u64,
) -> Result<(), ShareError> {
    let length = |ack: &Acknowledgement| (ack.last - ack.first).saturating_add(1);
    if all.iter().map(length).fold(0, i64::saturating_add) > ACKNOWLEDGED_MAX {
        let message =
            format!("a request may acknowledge at most {ACKNOWLEDGED_MAX} offsets of a queue");
        return Err(ShareError::InvalidRequest(message));
    }
    let mut held = Vec::new();
    for ack in all {
        for (offset, kind) in (ack.first..=ack.last).zip(ack.types.iter().cycle()) {
            if engine.lease_of(holder, offset).is_some() {
                held.push((offset, *kind));
            } else if !engine.is_finished(offset) {
                let message = format!("offset {offset} is not acquired by this member");
                return Err(ShareError::InvalidState(message));
            }
        }
    }
    for (offset, kind) in held {
        match kind {
            AcknowledgeType::Accept | AcknowledgeType::Gap => {
                engine.settle(offset, Disposition::Accept)
            }
            AcknowledgeType::Release => engine.settle(offset, Disposition::Fail),
            AcknowledgeType::Reject => engine.settle(offset, Disposition::Reject),
            AcknowledgeType::Renew => engine.renew(offset, lease_ms),
        }
    }
    Ok(())
}

/// One batch and one range for each run of consecutive offsets with the same delivery count.
fn acquired(records: &[DeliveredRecord]) -> Acquired {
    let mut acquired = Acquired::default();
    for state_batch in
        records.chunk_by(|a, b| a.offset + 1 == b.offset && a.deliveries == b.deliveries)
    {
        let first = &state_batch[0];
        let mut batch = BatchBuilder::new(first.offset, -1, first.timestamp_ms, None);
        for record in state_batch {
            batch.push_fields(&record.fields, record.timestamp_ms);
        }
        acquired.records.push(batch.finish().into());
        acquired.ranges.push(AcquiredRange {
            first: first.offset,
            last: first.offset + state_batch.len() as i64 - 1,
            deliveries: first.deliveries.min(i16::MAX as u32) as u16,
        });
    }
    acquired
}

/// The step that turns the states of a queue into those of a plain share group. A share group takes
/// new records only after its last state batch, so with `fills_gaps` the earlier ones become available.
pub(super) fn plain_states(progress: &ShareProgress, fills_gaps: bool) -> ShareStep {
    let (mut step, mut next) = (ShareStep::default(), progress.start);
    let available = |delivery_count, not_before_ms| ShareState::Available {
        delivery_count,
        not_before_ms,
    };
    for state_batch in progress.state_batches() {
        if fills_gaps && next < state_batch.first {
            step.state_batches.push(StateBatch {
                first: next,
                last: state_batch.first - 1,
                state: available(0, 0),
            });
        }
        next = state_batch.last + 1;
        let ShareState::Queued(queued) = state_batch.state else {
            continue;
        };
        let delivery_count = queued.deliveries;
        let state = match queued.phase {
            QueuedPhase::Returned { not_before_ms } => available(delivery_count, not_before_ms),
            QueuedPhase::Leased { holder, .. } => ShareState::Acquired {
                delivery_count,
                member: holder,
            },
            QueuedPhase::Dead(DeadReason::Rejected) => ShareState::Dead {
                delivery_count,
                reason: ArchiveReason::Rejected,
            },
            QueuedPhase::Dead(_) => ShareState::Dead {
                delivery_count,
                reason: ArchiveReason::Exhausted,
            },
        };
        step.state_batches.push(StateBatch {
            state,
            ..state_batch
        });
    }
    step
}

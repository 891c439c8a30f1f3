//! Implements [`Leases`]: receives from the leaders of a queue, and forwards tokens to them.
//!
//! Each receive has its own holder, and a leader answers a repeated call with the messages that
//! this holder has. A call with an unknown outcome can therefore be sent again, also to a new
//! leader.

use super::Core;
use super::consumer::disposition;
use super::deliveries::{deliveries, memory_bytes};
use futures_util::StreamExt as _;
use futures_util::future::{BoxFuture, join_all};
use futures_util::stream::FuturesUnordered;
use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;
use std::sync::Arc;
use std::time::Duration;
use tidelog_broker_cluster::rpc::{
    AbandonReceive, Disposition, LeaseCall, LeaseChangeRecord, OffsetList, QueueCall, QueueReply,
    ReceiveCall,
};
use tidelog_broker_queues::{TIMED_HOLDER_PREFIX, partitions_of, session_holder_prefix, windows};
use tidelog_messaging::catalog::{Kind, Queue, Use};
use tidelog_messaging::{
    ANNOTATION_BYTES_MAX, ATTEMPT_ID_BYTES_MAX, Client, Connections as _, Delivery, Error,
    LEASE_CHANGES_MAX, LeaseChange, LeaseError, LeaseToken, Leases, Message, MessageState,
    PeekOptions, Position, ReceiveOptions, Received, Result, SessionLock, Strictness, record,
};
use tokio::time::timeout;
use uuid::Uuid;

/// The most bytes of one receive. A reply of this size fits into one call between brokers, even
/// with a last message that exceeds the limit.
const RECEIVE_BYTES_MAX: u64 = 4 << 20;

type LeaseResult = std::result::Result<(), LeaseError>;

pub(super) fn millis(time: Duration) -> u64 {
    time.as_millis().try_into().unwrap_or(u64::MAX)
}

/// One receive. When it ends, the partitions whose replies it has not taken get their messages
/// back.
struct Attempt<'a> {
    core: &'a Core,
    queue: Arc<Queue>,
    call: ReceiveCall,
    /// The partitions that may have leased messages for it.
    called: BTreeSet<i32>,
    /// Whether the messages are returned at the end. This is false while the client may repeat the
    /// attempt to get those messages.
    returns_messages: bool,
}

impl Drop for Attempt<'_> {
    fn drop(&mut self) {
        for &partition in &self.called {
            let call = QueueCall::AbandonReceive(AbandonReceive {
                holder: self.call.holder.clone(),
                returns_messages: self.returns_messages,
            });
            // The reply is ignored, because the leases expire if the call is lost.
            let leader = self.core.leader_of(&self.queue, partition);
            let reply = self.core.send(leader, (&self.queue, partition), call);
            self.core
                .tasks()
                .on_demand("lease", async move { drop(reply.await) });
        }
    }
}

impl Attempt<'_> {
    /// Calls the partitions one after the other, without waiting for messages. The partitions
    /// without a leader come last.
    async fn ask_each(&mut self, all: &[i32], messages: u32) -> Result<Option<(i32, QueueReply)>> {
        let call = QueueCall::Receive(ReceiveCall {
            messages,
            ..self.call.clone()
        });
        let mut all = all.to_vec();
        all.sort_by_cached_key(|partition| self.core.leader_of(&self.queue, *partition).is_none());
        for partition in all {
            self.called.insert(partition);
            let reply = (self.core.request(&self.queue, partition, call.clone())).await?;
            self.called.remove(&partition);
            if !reply.records.is_empty() {
                return Ok(Some((partition, reply)));
            }
        }
        Ok(None)
    }

    /// Waits until a partition delivers. The client's permission is checked again with each call.
    async fn wait_on_all(&mut self, client: &Client, all: &[i32]) -> Result<(i32, QueueReply)> {
        let call = &QueueCall::Receive(ReceiveCall {
            waits: true,
            ..self.call.clone()
        });
        let (core, queue) = (self.core, &*self.queue);
        self.called.extend(all);
        let wait = |partition: i32| async move {
            loop {
                let reply = core.request(queue, partition, call.clone()).await?;
                core.permit_delivery(client, queue, Use::Consume)?;
                if !reply.records.is_empty() {
                    return Ok::<_, Error>((partition, reply));
                }
            }
        };
        let mut waits: FuturesUnordered<_> = all.iter().copied().map(wait).collect();
        let first = waits.next().await;
        let (partition, reply) = first.ok_or_else(|| super::target::not_found(queue))??;
        self.called.remove(&partition);
        Ok((partition, reply))
    }
}

/// Returns the partitions in a rotation that starts at a random one.
pub(super) fn rotated(partitions: Range<i32>, random: Uuid) -> Vec<i32> {
    let mut all: Vec<i32> = partitions.collect();
    let first = (random.as_u128() as u32 as usize).checked_rem(all.len());
    all.rotate_left(first.unwrap_or(0));
    all
}

/// Narrows a receive to some messages of one partition.
pub(super) struct Selection {
    pub partition: i32,
    /// The lock of a session, or 0.
    pub session: u64,
    pub deferred: Vec<i64>,
}

fn by_partition(positions: &[Position]) -> Result<BTreeMap<i32, Vec<i64>>> {
    if positions.len() > LEASE_CHANGES_MAX {
        let reason = format!("one request may name at most {LEASE_CHANGES_MAX} messages");
        return Err(Error::Invalid(reason));
    }
    let mut all = BTreeMap::<i32, Vec<i64>>::new();
    for Position { partition, offset } in positions {
        all.entry(*partition).or_default().push(*offset);
    }
    Ok(all)
}

impl Core {
    pub(super) async fn receive_timed(
        &self,
        client: &Client,
        name: &str,
        options: ReceiveOptions,
        selection: Option<Selection>,
    ) -> Result<Received> {
        let attempt_id = options.attempt_id.as_deref();
        if options.messages == 0 || attempt_id.is_some_and(|id| id.len() > ATTEMPT_ID_BYTES_MAX) {
            return Err(Error::Invalid(format!(
                "a receive must ask for at least one message, and its attempt id may have at most \
                 {ATTEMPT_ID_BYTES_MAX} bytes"
            )));
        }
        let (queue, random) = (
            self.consumable_queue(client, name, Use::Consume).await?.0,
            Uuid::new_v4(),
        );
        let partitions = partitions_of(&self.broker.cluster.metadata.load(), &queue);
        let mut partitions = rotated(partitions, random);
        partitions.retain(|at| selection.as_ref().is_none_or(|s| s.partition == *at));
        let (session, deferred) = selection
            .map(|s| (s.session, s.deferred))
            .unwrap_or_default();
        let prefix = match (session, options.window) {
            (0, Some(window)) => windows::holder_prefix(window, partitions.len()),
            (0, None) => TIMED_HOLDER_PREFIX.to_owned(),
            (lock, _) => session_holder_prefix(lock),
        };
        let mut attempt = Attempt {
            core: self,
            queue,
            call: ReceiveCall {
                holder: match attempt_id {
                    Some(id) => format!("{prefix}attempt/{id}"),
                    None => format!("{prefix}{}", random.simple()),
                },
                messages: options.messages,
                bytes: options.bytes.clamp(1, RECEIVE_BYTES_MAX),
                lease_ms: millis(options.lease),
                waits: false,
                session,
                deferred,
            },
            called: BTreeSet::new(),
            returns_messages: attempt_id.is_none(),
        };
        // A protocol without connections rejects the requests of a throttled user instead.
        if client.connection.is_some() {
            self.admit_delivery(client).await;
            // A client that is behind with its reading waits before its leases begin.
            client.account.read_ahead().resize(1).await?;
        }
        let mut found = None;
        if attempt_id.is_some() && partitions.len() > 1 {
            found = attempt.ask_each(&partitions, 0).await?;
        }
        if found.is_none() {
            found = attempt.ask_each(&partitions, options.messages).await?;
        }
        if found.is_none() && !options.wait.is_zero() {
            let waited = timeout(options.wait, attempt.wait_on_all(client, &partitions)).await;
            found = waited.ok().transpose()?;
            // The other partitions must return their messages, since a repeated attempt reads only
            // one.
            attempt.returns_messages |= found.is_some();
        }
        let (partition, mut reply) = found.unwrap_or_default();
        let (mut charge, bytes) = (client.account.charge(), memory_bytes(&reply.records));
        if !charge.resize_if_free(bytes) {
            // The leader keeps the leases, and sends their messages again.
            reply.records = Vec::new();
            attempt.called.insert(partition);
            charge.resize_or_give_up(bytes).await?;
            let again = attempt.ask_each(&[partition], options.messages).await?;
            reply = again.unwrap_or_default().1;
            charge.set(memory_bytes(&reply.records));
        }
        let permit = self
            .gate_of(&self.broker.cluster.metadata.load(), client)
            .permit_delivery(&attempt.queue, client.protocol, Use::Consume);
        // The attempt returns the messages if the permission was revoked while it waited.
        let permit = permit.inspect_err(|_| attempt.called.extend([partition]))?;
        let deliveries = deliveries(&permit, partition, reply.records, charge);
        let throttle = self.record_deliveries(client, &attempt.queue, &deliveries);
        let messages = deliveries.into_iter().map(|delivery| {
            let token = LeaseToken {
                queue: attempt.queue.id,
                generation: reply.generation,
                delivery: delivery.id,
            };
            (token, delivery)
        });
        let messages: Vec<_> = messages.collect();
        Ok(Received { messages, throttle })
    }

    async fn change_timed(
        &self,
        client: &Client,
        name: &str,
        changes: Vec<(LeaseToken, LeaseChange)>,
        strictness: Strictness,
    ) -> Result<Vec<LeaseResult>> {
        if changes.len() > LEASE_CHANGES_MAX {
            let reason = format!("one request may change at most {LEASE_CHANGES_MAX} leases");
            return Err(Error::Invalid(reason));
        }
        let encoded: Vec<_> = changes
            .iter()
            .map(|(token, change)| encoded(token, change))
            .collect();
        let annotations = encoded
            .iter()
            .filter_map(|change| change.annotations.as_ref());
        if annotations.map(|table| table.len() as u64).sum::<u64>() > RECEIVE_BYTES_MAX {
            return Err(oversized());
        }
        let queue = &self.consumable_queue(client, name, Use::Settle).await?.0;
        let partitions = partitions_of(&self.broker.cluster.metadata.load(), queue);
        let mut by_partition = BTreeMap::<i32, Vec<usize>>::new();
        for (index, (token, _)) in changes.iter().enumerate() {
            let partition = token.delivery.partition;
            if token.queue == queue.id && partitions.contains(&partition) {
                by_partition.entry(partition).or_default().push(index);
            }
        }
        let calls = by_partition.iter().map(|(partition, indexes)| {
            let call = QueueCall::ChangeLeases(LeaseCall {
                is_lenient: strictness == Strictness::Lenient,
                changes: indexes.iter().map(|at| encoded[*at].clone()).collect(),
            });
            self.request(queue, *partition, call)
        });
        let replies = join_all(calls).await;
        let mut results = vec![Err(LeaseError::Stale); changes.len()];
        for (indexes, reply) in by_partition.values().zip(replies) {
            for (position, index) in (0..).zip(indexes) {
                results[*index] = match &reply {
                    Ok(reply) if reply.refused.binary_search(&position).is_ok() => continue,
                    Ok(reply) if reply.oversized.binary_search(&position).is_ok() => {
                        Err(LeaseError::Failed(oversized()))
                    }
                    Ok(_) => Ok(()),
                    Err(error) => Err(LeaseError::Failed(error.clone())),
                };
            }
        }
        Ok(results)
    }
}

fn oversized() -> Error {
    Error::Invalid(format!(
        "annotations may have {ANNOTATION_BYTES_MAX} bytes for a message, and 8 MiB for a partition"
    ))
}

pub(super) fn encoded(token: &LeaseToken, change: &LeaseChange) -> LeaseChangeRecord {
    let mut record = LeaseChangeRecord {
        generation: token.generation,
        offset: token.delivery.offset,
        deliveries: token.delivery.count.into(),
        ..LeaseChangeRecord::default()
    };
    match change {
        LeaseChange::Settle(outcome) => record.set_disposition(disposition(*outcome)),
        LeaseChange::RetryAfter(delay) => {
            record.set_disposition(Disposition::Fail);
            record.delay_ms = Some(millis(*delay));
        }
        LeaseChange::Extend(lease) => record.extend_ms = Some(millis(*lease)),
        LeaseChange::Defer => record.set_disposition(Disposition::Defer),
        LeaseChange::Annotate(table) => record.annotations = Some(record::encode_table(table)),
    }
    record
}

impl Leases for Core {
    fn receive<'a>(
        &'a self,
        client: &'a Client,
        queue: &'a str,
        options: ReceiveOptions,
    ) -> BoxFuture<'a, Result<Received>> {
        Box::pin(self.receive_timed(client, queue, options, None))
    }

    fn receive_deferred<'a>(
        &'a self,
        client: &'a Client,
        queue: &'a str,
        positions: &'a [Position],
        (lease, lock): (Duration, Option<&'a SessionLock>),
    ) -> BoxFuture<'a, Result<Received>> {
        Box::pin(async move {
            let (mut all, session) = (Received::default(), lock.map_or(0, |lock| lock.id));
            for (partition, deferred) in by_partition(positions)? {
                let options = ReceiveOptions {
                    messages: u32::MAX,
                    bytes: RECEIVE_BYTES_MAX,
                    lease,
                    wait: Duration::ZERO,
                    attempt_id: None,
                    window: None,
                };
                let selection = Some(Selection {
                    partition,
                    session,
                    deferred,
                });
                let received = self
                    .receive_timed(client, queue, options, selection)
                    .await?;
                all.messages.extend(received.messages);
                all.throttle = received.throttle;
            }
            Ok(all)
        })
    }

    fn peek<'a>(
        &'a self,
        client: &'a Client,
        queue: &'a str,
        options: PeekOptions,
    ) -> BoxFuture<'a, Result<Vec<(Delivery, MessageState)>>> {
        Box::pin(super::peek::peek(self, client, queue, options))
    }

    fn cancel_delayed<'a>(
        &'a self,
        client: &'a Client,
        queue: &'a str,
        positions: &'a [Position],
    ) -> BoxFuture<'a, Result<()>> {
        Box::pin(async move {
            let address = Message {
                routing_key: Some(queue.to_owned()),
                ..Message::default()
            };
            let target = self.publish_targets(client, &address, &[]).await?.pop();
            let target = target.ok_or_else(|| super::access::not_found(Kind::Queue, queue))?;
            let partitions = partitions_of(&self.broker.cluster.metadata.load(), &target);
            for (partition, offsets) in by_partition(positions)? {
                if partitions.contains(&partition) {
                    let call = QueueCall::CancelDelayed(OffsetList { offsets });
                    self.request(&target, partition, call).await?;
                }
            }
            Ok(())
        })
    }

    fn change_leases<'a>(
        &'a self,
        client: &'a Client,
        queue: &'a str,
        changes: Vec<(LeaseToken, LeaseChange)>,
        strictness: Strictness,
    ) -> BoxFuture<'a, Result<Vec<LeaseResult>>> {
        Box::pin(self.change_timed(client, queue, changes, strictness))
    }
}

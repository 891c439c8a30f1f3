//! A consumer of one queue, or of all the queues of a composite destination.
//!
//! Any of the queues may have the next message, so each of them gets the adapter's whole credit.
//! The deliveries beyond that credit wait here for the adapter's next request.

use crate::destination::Caller;
use crate::subscriber::Subscriber;
use futures_util::FutureExt as _;
use futures_util::future::{BoxFuture, join_all, select_all};
use parking_lot::Mutex;
use std::collections::{BTreeSet, VecDeque};
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering::Relaxed};
use tidelog_messaging::catalog::{Queue, QueueKind};
use tidelog_messaging::{ConsumerOptions, Delivery, DeliveryId, Error, Outcome, Result, Value};

/// The number of bits for the partition in the delivery ids that the adapter sees. The bits above
/// them hold the index of the queue.
const PARTITION_BITS: u32 = 24;

pub struct CompositeSubscriber {
    members: Vec<Subscriber>,
    surplus: Mutex<VecDeque<Delivery>>,
    /// The index of the member that is asked first. It rotates, so that a busy queue does not
    /// starve the others.
    first: AtomicUsize,
}

/// Splits a delivery id into the index of its queue and the id that the queue knows.
fn split(id: DeliveryId) -> (usize, DeliveryId) {
    let partition = id.partition & ((1 << PARTITION_BITS) - 1);
    (
        (id.partition >> PARTITION_BITS) as usize,
        DeliveryId { partition, ..id },
    )
}

impl CompositeSubscriber {
    /// Starts a consumer on each of the queues. There must be at least one queue, and at most
    /// [`MEMBERS_MAX`](crate::activemq::MEMBERS_MAX).
    pub async fn start(
        caller: &Caller,
        queues: Vec<Arc<Queue>>,
        options: ConsumerOptions,
        stream_offset: Option<Value>,
    ) -> Result<CompositeSubscriber> {
        if queues.len() > 1
            && queues
                .iter()
                .any(|queue| queue.definition.kind != QueueKind::Queue)
        {
            return Err(Error::Invalid(
                "a consumer cannot read a stream as part of a composite destination".to_owned(),
            ));
        }
        let mut members = Vec::with_capacity(queues.len());
        for queue in queues {
            members.push(
                Subscriber::start(caller, queue, options.clone(), stream_offset.clone()).await?,
            );
        }
        Ok(CompositeSubscriber {
            members,
            surplus: Mutex::default(),
            first: AtomicUsize::new(0),
        })
    }

    /// Returns the first queue, which is the only one unless the destination is composite.
    pub fn first_queue(&self) -> &Arc<Queue> {
        &self.members[0].queue
    }

    pub fn queue_of(&self, id: DeliveryId) -> &Arc<Queue> {
        &self.members[split(id).0].queue
    }

    pub fn is_stream(&self) -> bool {
        self.members[0].is_stream()
    }

    /// Returns the next deliveries of any of the queues, as [`Subscriber::next`] does for one.
    pub async fn next(&self, messages: u64, waits: bool) -> Result<Vec<Delivery>> {
        match (&self.members[..], waits) {
            ([only], _) => only.next(messages, waits).await,
            (_, true) => Box::pin(self.wait_for_any(messages)).await,
            (_, false) => Box::pin(self.drain_all(messages)).await,
        }
    }

    fn rotation(&self) -> impl Iterator<Item = usize> + use<> {
        let (first, count) = (self.first.fetch_add(1, Relaxed), self.members.len());
        (0..count).map(move |step| (first % count + step) % count)
    }

    async fn fetch(&self, index: usize, messages: u64, waits: bool) -> Result<()> {
        let mut deliveries = self.members[index].next(messages, waits).await?;
        for delivery in &mut deliveries {
            delivery.id.partition |= (index as i32) << PARTITION_BITS;
        }
        self.surplus.lock().extend(deliveries);
        Ok(())
    }

    fn take(&self, messages: u64) -> Vec<Delivery> {
        let mut surplus = self.surplus.lock();
        let count = (surplus.len() as u64).min(messages);
        surplus.drain(..count as usize).collect()
    }

    async fn wait_for_any(&self, messages: u64) -> Result<Vec<Delivery>> {
        loop {
            let taken = self.take(messages);
            if !taken.is_empty() {
                return Ok(taken);
            }
            let fetches = Vec::from_iter(
                self.rotation()
                    .map(|index| self.fetch(index, messages, true).boxed()),
            );
            select_all(fetches).await.0?;
        }
    }

    async fn drain_all(&self, messages: u64) -> Result<Vec<Delivery>> {
        for index in self.rotation() {
            let missing = messages.saturating_sub(self.surplus.lock().len() as u64);
            self.fetch(index, missing, false).await?;
        }
        let taken = self.take(messages);
        self.return_surplus();
        Ok(taken)
    }

    fn return_surplus(&self) {
        let unsent = self.take(u64::MAX);
        if !unsent.is_empty() {
            drop(
                self.settle(
                    unsent
                        .iter()
                        .map(|delivery| (delivery.id, Outcome::Unsent))
                        .collect(),
                ),
            );
        }
    }

    /// Settles deliveries at their queues, as
    /// [`Consumer::settle`](tidelog_messaging::Consumer::settle) does for one queue.
    pub fn settle(&self, outcomes: Vec<(DeliveryId, Outcome)>) -> BoxFuture<'static, Result<()>> {
        if let [only] = &self.members[..] {
            return only.consumer.settle(outcomes);
        }
        let mut parts = vec![Vec::new(); self.members.len()];
        for (id, outcome) in outcomes {
            let (index, id) = split(id);
            parts[index].push((id, outcome));
        }
        let parts = self
            .members
            .iter()
            .zip(parts)
            .filter(|(_, part)| !part.is_empty());
        let commits = join_all(parts.map(|(member, part)| member.consumer.settle(part)));
        commits.map(|all| all.into_iter().collect()).boxed()
    }

    /// Closes the consumers. The deliveries that the client still holds count as failed.
    pub async fn close(&self) {
        self.return_surplus();
        join_all(self.members.iter().map(|member| member.consumer.close())).await;
    }

    /// Closes the consumers like [`CompositeSubscriber::close`], but only the deliveries in `sent`
    /// have reached the client. The others do not count as failed.
    pub async fn close_after(&self, sent: Vec<DeliveryId>) {
        let mut parts = vec![BTreeSet::new(); self.members.len()];
        for (index, id) in sent.into_iter().map(split) {
            parts[index].insert(id);
        }
        let parts = self.members.iter().zip(parts);
        join_all(parts.map(|(member, part)| member.consumer.close_after(part))).await;
    }
}

//! A consumer at the broker that holds its connection.
//!
//! One task ([`task`]) keeps a [`link`] to the leader of each partition. It remembers what the
//! client holds and which settlements are unconfirmed, so that it can attach to a new leader.

mod intake;
mod link;
mod task;

use super::Core;
use super::target::not_found;
use futures_util::future::{BoxFuture, try_join_all};
use std::collections::BTreeMap;
use std::collections::BTreeSet;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use tidelog_broker_cluster::rpc::Disposition;
use tidelog_broker_queues::{Holder, partitions_of};
use tidelog_budget::Charge;
use tidelog_messaging::catalog::Queue;
use tidelog_messaging::{
    Client, Consumer, ConsumerEvents, ConsumerOptions, Credit, Delivery, DeliveryId, Error,
    Outcome, Result,
};
use tokio::sync::{mpsc, oneshot};

/// The memory of an idle consumer, including the adapter's part.
const CONSUMER_BYTES: usize = 8 << 10;
const LINK_BYTES: usize = 1 << 10;
/// The factor by which a compiled selector is larger than its text.
const SELECTOR_GROWTH: usize = 32;

static NEXT_NUMBER: AtomicU64 = AtomicU64::new(1);

type Responder<T> = oneshot::Sender<Result<T>>;

enum Request {
    Grant(Credit),
    Drain(Responder<()>),
    Get(Responder<Option<(Delivery, u64)>>),
    /// Settles deliveries, which all belong to one partition.
    Settle(Vec<(DeliveryId, Outcome)>, Responder<()>),
    Cancel,
    /// Closes the consumer. The set has the deliveries that have reached the client, and is `None`
    /// if all may have. The sender is dropped when the consumer has closed.
    Close(Option<BTreeSet<DeliveryId>>, oneshot::Sender<()>),
}

/// The remainder of a credit. The last message may overdraw the bytes.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct Allowance {
    messages: i64,
    bytes: i64,
}

impl Allowance {
    pub fn add(&mut self, credit: Credit) {
        self.messages = self.messages.saturating_add_unsigned(credit.messages);
        self.bytes = self.bytes.saturating_add_unsigned(credit.bytes);
    }

    pub fn spend(&mut self, bytes: u64) {
        self.messages -= 1;
        self.bytes -= bytes as i64;
    }

    /// Returns the remaining credit, if there is any.
    pub fn left(self) -> Option<Credit> {
        self.is_left().then_some(Credit {
            messages: self.messages as u64,
            bytes: self.bytes as u64,
        })
    }

    pub fn is_left(self) -> bool {
        self.messages > 0 && self.bytes > 0
    }
}

pub fn disposition(outcome: Outcome) -> Disposition {
    match outcome {
        Outcome::Accept => Disposition::Accept,
        Outcome::Reject => Disposition::Reject,
        Outcome::Fail => Disposition::Fail,
        Outcome::Release => Disposition::Release,
        Outcome::Unsent => Disposition::Unsent,
    }
}

/// Charges the memory that a consumer of `partitions` takes while it is idle.
pub fn reserve(client: &Client, options: &ConsumerOptions, partitions: usize) -> Result<Charge> {
    let selector_bytes = options.selector.as_ref().map_or(0, |s| s.text().len());
    let bytes = CONSUMER_BYTES + partitions * LINK_BYTES + selector_bytes * SELECTOR_GROWTH;
    Ok(client.account.reserve(bytes)?)
}

/// Starts a consumer. Resolves when the leaders of all partitions have accepted the consumer.
pub async fn start(
    core: &Core,
    client: &Client,
    queue: Arc<Queue>,
    options: ConsumerOptions,
    events: ConsumerEvents,
) -> Result<Box<dyn Consumer>> {
    let holder = Holder {
        broker: core.broker.cluster.id,
        broker_session: core.broker_session().await?,
        number: NEXT_NUMBER.fetch_add(1, Ordering::Relaxed),
    };
    let partitions = partitions_of(&core.broker.cluster.metadata.load(), &queue);
    if partitions.is_empty() {
        return Err(not_found(&queue));
    }
    let (sender, requests) = mpsc::unbounded_channel();
    let (started, has_started) = oneshot::channel();
    let identity = task::Identity {
        _memory: reserve(client, &options, partitions.len())?,
        client: client.clone(),
        queue,
        holder: holder.to_string(),
        options,
    };
    core.tasks().on_demand(
        "consumer",
        task::Task::new(core.clone(), identity, partitions, (events, started)).run(requests),
    );
    has_started.await.map_err(closed)??;
    Ok(Box::new(Handle(sender)))
}

fn closed(_: oneshot::error::RecvError) -> Error {
    Error::Unavailable("the consumer is closed".to_owned())
}

struct Handle(mpsc::UnboundedSender<Request>);

impl Handle {
    fn request_close(&self, sent: Option<BTreeSet<DeliveryId>>) -> BoxFuture<'static, ()> {
        let (sender, is_closed) = oneshot::channel();
        let _ = self.0.send(Request::Close(sent, sender));
        Box::pin(async { drop(is_closed.await) })
    }

    fn request<T, F: FnOnce(Responder<T>) -> Request>(
        &self,
        request: F,
    ) -> impl Future<Output = Result<T>> + use<T, F> {
        let (responder, response) = oneshot::channel();
        let _ = self.0.send(request(responder));
        async move { response.await.map_err(closed)? }
    }
}

impl Consumer for Handle {
    fn grant(&self, credit: Credit) {
        let _ = self.0.send(Request::Grant(credit));
    }

    fn drain(&self) -> BoxFuture<'static, Result<()>> {
        Box::pin(self.request(Request::Drain))
    }

    fn get(&self) -> BoxFuture<'static, Result<Option<(Delivery, u64)>>> {
        Box::pin(self.request(Request::Get))
    }

    fn settle(&self, outcomes: Vec<(DeliveryId, Outcome)>) -> BoxFuture<'static, Result<()>> {
        let settle = |outcomes| self.request(move |responder| Request::Settle(outcomes, responder));
        if outcomes.is_sorted_by(|a, b| a.0.partition == b.0.partition) {
            return Box::pin(settle(outcomes));
        }
        let mut by_partition = BTreeMap::<i32, Vec<_>>::new();
        for outcome in outcomes {
            by_partition
                .entry(outcome.0.partition)
                .or_default()
                .push(outcome);
        }
        let all = try_join_all(by_partition.into_values().map(settle));
        Box::pin(async { all.await.map(drop) })
    }

    fn cancel(&self) {
        let _ = self.0.send(Request::Cancel);
    }

    fn close(&self) -> BoxFuture<'static, ()> {
        self.request_close(None)
    }

    fn close_after(&self, sent: BTreeSet<DeliveryId>) -> BoxFuture<'static, ()> {
        self.request_close(Some(sent))
    }
}

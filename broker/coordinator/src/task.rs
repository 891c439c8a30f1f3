//! The task that owns one shard: it waits for leadership, loads the shard, serves requests and
//! unloads it.

use super::backlog::Backlog;
use super::load::{self, LoadOutcome};
use super::runtime::{Call, Coordinator, Slot};
use super::{Effects, Shard, Token, Turn, batches};
use futures_util::future::{BoxFuture, join_all};
use futures_util::stream::{FuturesOrdered, StreamExt as _};
use std::collections::HashMap;
use std::sync::Arc;
use std::time::Duration;
use tidelog_broker_cluster::cluster::Cluster;
use tidelog_replication::{Partition, Role};
use tidelog_values::clock::now_ms;
use tokio::sync::{Notify, mpsc, oneshot, watch};
use tokio::time::Instant;

/// Capacity of the request queue. The bytes of queued requests count against the broker's request
/// memory until they get a response (`connections/limits.rs`).
const QUEUE_CAPACITY: usize = 1024;
/// The task receives no requests while this many wait in lanes.
const BACKLOG_MAX: usize = 4096;
/// The time after which a turn takes no further request from the lanes.
const TURN_BACKLOG_TIME: Duration = Duration::from_millis(5);
/// Maximum number of requests that a turn receives.
const TURN_REQUESTS: usize = 256;
/// Size of the pending records at which a turn's batch is proposed.
const BATCH_BYTES: usize = 512 * 1024;
/// Maximum number of turns whose writes or responses are in flight.
const IN_FLIGHT_MAX: usize = 32;
/// Delay before a failed shard is reloaded.
const RELOAD_DELAY: Duration = Duration::from_millis(50);
/// A broker that is cut off would fail its next write too, so it waits up to this many times as long.
const SHEDDING_DELAYS_MAX: usize = 100;

/// Runs forever, unless the shard panics.
pub(super) async fn run<S: Shard>(
    coordinator: &Coordinator<S>,
    partition: &Arc<Partition>,
    slot: &Slot<S>,
    images: watch::Receiver<u64>,
) -> std::convert::Infallible {
    loop {
        let epoch = wait_for_leadership(partition).await;
        slot.loading();
        let index = partition.spec().partition;
        let loaded = load(
            &coordinator.cluster,
            coordinator.new_shard(index),
            partition,
            epoch,
        )
        .await;
        if let Some((shard, next_offset)) = loaded {
            let (queue, calls) = mpsc::channel(QUEUE_CAPACITY);
            let active = ActiveShard {
                coordinator,
                partition,
                epoch,
                shard,
                next_offset,
                waiting: HashMap::new(),
                backlog: Backlog::default(),
                next_token: 0,
                in_flight: FuturesOrdered::new(),
            };
            coordinator.activate(slot, queue);
            active.serve(calls, images.clone()).await;
            slot.not_leading();
        } else {
            slot.not_leading();
        }
        // A failed write often comes just before this broker learns of a new leader.
        for _ in 0..SHEDDING_DELAYS_MAX {
            tokio::time::sleep(RELOAD_DELAY).await;
            if coordinator.cluster.shedding().is_none() || !is_leader(partition, epoch) {
                break;
            }
        }
    }
}

fn is_leader(partition: &Partition, in_epoch: i32) -> bool {
    matches!(partition.role(), Role::Leader { epoch, ready: true } if epoch == in_epoch)
}

/// Waits until this broker is the leader and is ready, and returns the leader epoch.
async fn wait_for_leadership(partition: &Partition) -> i32 {
    let waiter = Arc::new(Notify::new());
    loop {
        partition.notify_on_change(&waiter);
        if let Role::Leader { epoch, ready: true } = partition.role() {
            return epoch;
        }
        waiter.notified().await;
    }
}

async fn load<S: Shard>(
    cluster: &Cluster,
    mut shard: S,
    partition: &Arc<Partition>,
    epoch: i32,
) -> Option<(S, i64)> {
    let started = Instant::now();
    let reader = partition.clone();
    let replay = move || {
        let outcome = load::replay(&mut shard, reader.log(), || is_leader(&reader, epoch));
        (shard, outcome)
    };
    let loaded = cluster.node.host().spawn_blocking(replay).await;
    let spec = partition.spec();
    match loaded {
        Ok((shard, LoadOutcome::Complete(end))) => {
            tracing::info!(
                topic = spec.topic,
                partition = spec.partition,
                epoch,
                end,
                "coordinator loaded in {:?}",
                started.elapsed()
            );
            Some((shard, end))
        }
        Ok((_, LoadOutcome::Abandoned)) => None,
        Ok((_, LoadOutcome::Unreadable(offset, error))) => {
            tracing::error!(
                topic = spec.topic,
                partition = spec.partition,
                offset,
                "cannot read the coordinator's log: {error}"
            );
            tokio::time::sleep(RELOAD_DELAY * 20).await;
            None
        }
        Err(error) => {
            tracing::error!(
                topic = spec.topic,
                partition = spec.partition,
                "coordinator panicked while loading: {error}"
            );
            tokio::time::sleep(RELOAD_DELAY * 20).await;
            None
        }
    }
}

/// The outcome of a turn, and its responses.
type Outcome<A> = (TurnResult, Vec<(Token, A)>);

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum TurnResult {
    /// The turn's writes are committed, or a majority has confirmed leadership for its reads.
    Committed,
    /// A write failed, so the shard has state that its log lacks.
    WriteFailed,
    /// The turn wrote nothing, and no majority confirmed that this broker is still the leader.
    Unconfirmed,
}

/// A loaded shard and its pending requests.
struct ActiveShard<'a, S: Shard> {
    coordinator: &'a Coordinator<S>,
    partition: &'a Arc<Partition>,
    epoch: i32,
    shard: S,
    /// The offset of the next record that this shard writes.
    next_offset: i64,
    waiting: HashMap<Token, oneshot::Sender<S::Response>>,
    backlog: Backlog<Call<S>>,
    next_token: u64,
    in_flight: FuturesOrdered<BoxFuture<'static, Outcome<S::Response>>>,
}

impl<S: Shard> ActiveShard<'_, S> {
    /// Serves requests until leadership is lost or a write fails.
    async fn serve(mut self, mut calls: mpsc::Receiver<Call<S>>, mut images: watch::Receiver<u64>) {
        let mut effects = Effects::default();
        images.borrow_and_update();
        let turn = self.turn();
        self.shard.loaded(&turn, &mut effects);
        self.shard.metadata_changed(&turn, &mut effects);
        self.apply_effects(&turn, &mut effects);
        let changed = Arc::new(Notify::new());
        self.partition.notify_on_change(&changed);
        let mut received = Vec::new();
        while is_leader(self.partition, self.epoch) {
            let has_capacity = self.in_flight.len() < IN_FLIGHT_MAX;
            let can_receive = has_capacity && self.backlog.len() < BACKLOG_MAX;
            let can_resume = has_capacity && !self.backlog.is_empty();
            let due = self.until_due();
            tokio::select! {
                biased;
                // Also fires after each of the shard's own writes.
                () = changed.notified() => self.partition.notify_on_change(&changed),
                Some((result, responses)) = self.in_flight.next() => match result {
                    TurnResult::Committed => self.send_responses(responses),
                    TurnResult::Unconfirmed => self.fail_responses(&responses),
                    TurnResult::WriteFailed => {
                        tracing::info!(
                            topic = self.partition.spec().topic,
                            partition = self.partition.spec().partition,
                            "coordinator write failed; reloading"
                        );
                        return;
                    }
                },
                count = calls.recv_many(&mut received, TURN_REQUESTS), if can_receive => {
                    if count == 0 {
                        return;
                    }
                    self.handle_all(&mut received);
                }
                () = tokio::time::sleep(due), if has_capacity => {
                    let turn = self.turn();
                    self.shard.tick(&turn, &mut effects);
                    self.apply_effects(&turn, &mut effects);
                }
                result = images.changed(), if has_capacity => {
                    if result.is_err() {
                        return;
                    }
                    let turn = self.turn();
                    self.shard.metadata_changed(&turn, &mut effects);
                    self.apply_effects(&turn, &mut effects);
                }
                () = std::future::ready(()), if can_resume => self.handle_all(&mut received),
            }
            if !self.backlog.is_empty() {
                // Other tasks of this thread must not wait for the whole backlog.
                tokio::task::yield_now().await;
            }
        }
    }

    fn turn(&self) -> Turn {
        Turn {
            now_ms: now_ms(),
            clock_ms: self.coordinator.clock_ms(),
            leader_epoch: self.epoch,
            image: self.coordinator.cluster.metadata.load_full(),
            settings: self.coordinator.cluster.settings(),
        }
    }

    fn until_due(&self) -> Duration {
        const FAR: Duration = Duration::from_secs(3600);
        self.shard.next_deadline().map_or(FAR, |deadline| {
            let left = deadline.saturating_sub(self.coordinator.clock_ms());
            Duration::from_millis(u64::try_from(left).unwrap_or(0)).min(FAR)
        })
    }

    fn handle_all(&mut self, received: &mut Vec<Call<S>>) {
        let turn = self.turn();
        let mut effects = Effects::default();
        for call in received.drain(..) {
            match S::lane(&call.request).map(str::to_owned) {
                Some(lane) => self.backlog.push(lane, call),
                None => self.handle(&turn, call, &mut effects),
            }
        }
        let began = Instant::now();
        while let Some(call) = self.backlog.pop() {
            self.handle(&turn, call, &mut effects);
            if began.elapsed() >= TURN_BACKLOG_TIME {
                break;
            }
        }
        // A flood of requests must not starve the timers.
        let due = self
            .shard
            .next_deadline()
            .is_some_and(|d| d <= turn.clock_ms);
        if due {
            self.shard.tick(&turn, &mut effects);
        }
        self.apply_effects(&turn, &mut effects);
    }

    fn handle(&mut self, turn: &Turn, call: Call<S>, effects: &mut Effects<S::Response>) {
        let token = Token(self.next_token);
        self.next_token += 1;
        self.waiting.insert(token, call.reply);
        self.shard.handle(turn, token, call.request, effects);
        if effects.write_bytes() >= BATCH_BYTES {
            self.apply_effects(turn, effects);
        }
    }

    /// Proposes the turn's writes and queues its responses behind them.
    fn apply_effects(&mut self, turn: &Turn, effects: &mut Effects<S::Response>) {
        let Effects {
            writes,
            responses,
            early_responses,
            confirm_leadership: confirm,
        } = std::mem::take(effects);
        self.send_responses(early_responses);
        if !writes.is_empty() {
            let (built, next) = batches::build(writes, self.next_offset, self.epoch, turn.now_ms);
            self.next_offset = next;
            let proposals: Vec<_> = built
                .into_iter()
                .map(|batch| self.partition.propose_fenced(batch))
                .collect();
            self.in_flight.push_back(Box::pin(async move {
                let written = join_all(proposals).await.iter().all(Result::is_ok);
                let result = if written {
                    TurnResult::Committed
                } else {
                    TurnResult::WriteFailed
                };
                (result, responses)
            }));
        } else if confirm {
            let (partition, epoch) = (self.partition.clone(), self.epoch);
            self.in_flight.push_back(Box::pin(async move {
                let result = if partition.confirm_leader(epoch).await {
                    TurnResult::Committed
                } else {
                    TurnResult::Unconfirmed
                };
                (result, responses)
            }));
        } else if self.in_flight.is_empty() {
            self.send_responses(responses);
        } else if !responses.is_empty() {
            self.in_flight.push_back(Box::pin(std::future::ready((
                TurnResult::Committed,
                responses,
            ))));
        }
    }

    /// Drops the responses. The callers get `NotCoordinator`, and find this broker again if it is
    /// still the coordinator.
    fn fail_responses(&mut self, responses: &[(Token, S::Response)]) {
        for (token, _) in responses {
            self.waiting.remove(token);
        }
    }

    fn send_responses(&mut self, responses: Vec<(Token, S::Response)>) {
        for (token, response) in responses {
            if let Some(reply) = self.waiting.remove(&token) {
                // The caller may have gone away.
                let _ = reply.send(response);
            }
        }
    }
}

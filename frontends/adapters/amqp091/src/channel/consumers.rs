//! Tracks the consumers of a channel, their credit, and the deliveries that the client holds.
//!
//! The core cannot take credit back. If the whole channel has a prefetch limit, each consumer
//! therefore gets credit for all the remaining capacity, and deliveries that no longer fit are
//! returned to their queues unsent.

use super::Result;
use crate::arguments::QueueType;
use crate::budgets::Window;
use crate::error::precondition;
use futures_util::future::{BoxFuture, join_all};
use futures_util::stream::FuturesUnordered;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;
use tidelog_messaging::catalog::{Queue, QueueId};
use tidelog_messaging::{Consumer, Credit, Delivery, DeliveryId, Outcome};
use tokio::time::Instant;

/// The number of messages that may be in flight from a queue to the socket, for each consumer.
const WINDOW_MESSAGES: u64 = 4096;
/// The prefetch limit of a stream consumer that has not set one. It needs a limit because a stream
/// has no leases that would bound its deliveries.
const STREAM_PREFETCH: u64 = u16::MAX as u64;
/// The maximum number of consumers for `basic.get` that a channel keeps for reuse.
const PULLERS_MAX: usize = 32;

/// One of the core's consumers, with the channel's accounting for it.
pub struct Subscription {
    pub consumer: Box<dyn Consumer>,
    pub queue: Arc<Queue>,
    pub queue_type: QueueType,
    /// The consumer tag, or `None` if the consumer serves `basic.get`.
    pub tag: Option<String>,
    window: Option<Window>,
    pub needs_acknowledgements: bool,
    /// The consumer's prefetch limit, or 0 if it has none.
    prefetch: u64,
    /// Whether the consumer takes no more deliveries. An ended consumer is kept until the
    /// deliveries that it holds are settled.
    is_ended: bool,
    /// The message credit that the core still has, or has used for deliveries that are in flight.
    granted: u64,
    /// The number of deliveries that are not acknowledged yet. A delivery that needs no
    /// acknowledgement counts until it is written to the socket.
    held: u64,
    written_bytes: u64,
    outcomes: Vec<(DeliveryId, Outcome)>,
    is_changed: bool,
}

impl Subscription {
    pub fn new(
        consumer: Box<dyn Consumer>,
        queue: Arc<Queue>,
        pushed: Option<(String, Window)>,
        needs_acknowledgements: bool,
    ) -> Subscription {
        let (tag, window) = pushed.unzip();
        Subscription {
            consumer,
            queue_type: QueueType::of(&queue.definition),
            queue,
            tag,
            window,
            needs_acknowledgements,
            prefetch: 0,
            is_ended: false,
            granted: 0,
            held: 0,
            written_bytes: 0,
            outcomes: Vec::new(),
            is_changed: false,
        }
    }

    fn is_limited(&self) -> bool {
        self.needs_acknowledgements && self.tag.is_some()
    }

    /// Returns how many more deliveries the client accepts. As in RabbitMQ, the channel's limit
    /// also holds back deliveries that need no acknowledgement, although they do not count towards
    /// it.
    fn room(&self, channel_room: u64) -> u64 {
        match (self.is_limited(), self.prefetch) {
            _ if self.tag.is_none() => u64::MAX,
            (true, 0) if self.queue_type == QueueType::Stream => {
                STREAM_PREFETCH.saturating_sub(self.held).min(channel_room)
            }
            (false, _) | (true, 0) => channel_room,
            (true, prefetch) => prefetch.saturating_sub(self.held).min(channel_room),
        }
    }

    /// Grants credit to the core. The window is refilled in large steps, but credit that a prefetch
    /// limit allows is granted at once.
    fn grant(&mut self, channel_room: u64) {
        let messages = match self.room(channel_room) {
            room if room < WINDOW_MESSAGES => room.saturating_sub(self.granted),
            _ if self.granted <= WINDOW_MESSAGES / 2 => WINDOW_MESSAGES - self.granted,
            _ => 0,
        };
        let window_bytes = self.window.as_ref().map_or(0, |window| window.bytes);
        if messages > 0 || self.written_bytes >= window_bytes / 4 {
            self.granted += messages;
            let bytes = std::mem::take(&mut self.written_bytes);
            self.consumer.grant(Credit { messages, bytes });
        }
    }
}

#[derive(Debug, Clone, Copy)]
pub struct Unacknowledged {
    token: u64,
    id: DeliveryId,
}

/// The work that is due once a buffer has been written to the socket: credit to return, and
/// deliveries to accept.
#[derive(Default)]
pub struct Receipt {
    /// The byte credit to return, by the consumer's token.
    bytes: Vec<(u64, u64)>,
    accepted: Vec<Unacknowledged>,
}

impl Receipt {
    pub fn is_empty(&self) -> bool {
        self.bytes.is_empty()
    }
}

#[derive(Default)]
pub struct Consumers {
    by_token: BTreeMap<u64, Subscription>,
    /// The tokens of the running consumers, by consumer tag.
    by_tag: BTreeMap<String, u64>,
    /// The tokens of the consumers that serve `basic.get`, by queue.
    pullers: BTreeMap<QueueId, u64>,
    last_token: u64,
    /// The tokens of the subscriptions that have outcomes or credit to pass to the core.
    changed: Vec<u64>,
    unacknowledged: BTreeMap<u64, Unacknowledged>,
    last_delivery_tag: u64,
    /// The prefetch limit for consumers that start later, or 0 if there is none.
    prefetch: u64,
    /// The prefetch limit for the whole channel, or 0 if there is none.
    global_prefetch: u64,
    /// The number of deliveries that count towards `global_prefetch`.
    limited: u64,
    is_closing: bool,
    pub paused_until: Option<Instant>,
    /// The settlements that are not yet committed.
    pub settling: FuturesUnordered<BoxFuture<'static, tidelog_messaging::Result<()>>>,
}

impl Consumers {
    pub fn unacknowledged(&self) -> usize {
        self.unacknowledged.len()
    }

    pub fn next_token(&mut self) -> u64 {
        self.last_token += 1;
        self.last_token
    }

    pub fn next_delivery_tag(&mut self) -> u64 {
        self.last_delivery_tag += 1;
        self.last_delivery_tag
    }

    pub fn get(&self, token: u64) -> Option<&Subscription> {
        self.by_token.get(&token)
    }

    pub fn token_of(&self, tag: &str) -> Option<u64> {
        self.by_tag.get(tag).copied()
    }

    pub fn puller_of(&self, queue: QueueId) -> Option<u64> {
        self.pullers.get(&queue).copied()
    }

    /// Returns the credit that a new consumer starts with.
    pub fn initial_credit(&self, needs_acknowledgements: bool, window: &Window) -> Credit {
        let room = match (needs_acknowledgements, self.prefetch) {
            _ if self.paused_until.is_some() => 0,
            (false, _) | (true, 0) => self.channel_room(),
            (true, prefetch) => prefetch.min(self.channel_room()),
        };
        Credit {
            messages: room.min(WINDOW_MESSAGES),
            bytes: window.bytes,
        }
    }

    /// Stops granting credit for the time by which the client's quota throttles it.
    pub fn pause(&mut self, throttle: Duration) {
        if !throttle.is_zero() {
            self.paused_until = Some(Instant::now() + throttle);
        }
    }

    pub fn resume(&mut self) {
        self.paused_until = None;
        self.change_all();
    }

    pub fn add(&mut self, token: u64, mut subscription: Subscription, credit: Credit) {
        (subscription.prefetch, subscription.granted) = (self.prefetch, credit.messages);
        if let Some(tag) = &subscription.tag {
            self.by_tag.insert(tag.clone(), token);
        } else {
            if self.pullers.len() >= PULLERS_MAX
                && let Some((_, oldest)) = self.pullers.pop_first()
            {
                self.end(oldest);
            }
            self.pullers.insert(subscription.queue.id, token);
        }
        self.by_token.insert(token, subscription);
    }

    /// Marks the consumer as ended and frees its tag. Returns whether the consumer was running.
    pub fn end(&mut self, token: u64) -> bool {
        let Some(subscription) = self.change(token).filter(|s| !s.is_ended) else {
            return false;
        };
        subscription.is_ended = true;
        match (subscription.tag.clone(), subscription.queue.id) {
            (Some(tag), _) => self.by_tag.remove(&tag),
            (None, queue) => self.pullers.remove(&queue),
        };
        true
    }

    pub fn set_prefetch(&mut self, prefetch: u16, applies_to_running: bool) {
        self.prefetch = prefetch.into();
        if applies_to_running {
            self.by_token
                .values_mut()
                .for_each(|s| s.prefetch = prefetch.into());
            self.change_all();
        }
    }

    pub fn set_global_prefetch(&mut self, prefetch: u16) {
        self.global_prefetch = prefetch.into();
        self.change_all();
    }

    /// Assigns a delivery tag to a delivery. If the delivery exceeds a limit, returns it to its
    /// queue and yields `None`.
    pub fn admit(
        &mut self,
        token: u64,
        delivery: &Delivery,
        needs_acknowledgement: bool,
        receipt: &mut Receipt,
    ) -> Option<u64> {
        let channel_room = self.channel_room();
        let subscription = self.change(token)?;
        if subscription.is_ended || subscription.room(channel_room) == 0 {
            // The reader of a stream cannot take a message back, so its delivery is sent even
            // beyond the limit.
            if subscription.is_ended || subscription.queue_type != QueueType::Stream {
                self.return_unsent(token, std::slice::from_ref(delivery));
                return None;
            }
        }
        subscription.granted = subscription.granted.saturating_sub(1);
        subscription.held += 1;
        let is_limited = subscription.is_limited();
        self.limited += u64::from(is_limited);
        match receipt.bytes.last_mut() {
            Some((last, bytes)) if *last == token => *bytes += delivery.bytes,
            _ => receipt.bytes.push((token, delivery.bytes)),
        }
        let (tag, id) = (self.next_delivery_tag(), delivery.id);
        match needs_acknowledgement {
            true => self.restore(tag, Unacknowledged { token, id }),
            false => receipt.accepted.push(Unacknowledged { token, id }),
        }
        Some(tag)
    }

    pub fn return_unsent(&mut self, token: u64, deliveries: &[Delivery]) {
        if let Some(subscription) = self.change(token) {
            for delivery in deliveries {
                subscription.granted = subscription.granted.saturating_sub(1);
                subscription.written_bytes += delivery.bytes;
                subscription.outcomes.push((delivery.id, Outcome::Unsent));
            }
        }
    }

    pub fn written(&mut self, receipt: Receipt) {
        for (token, bytes) in receipt.bytes {
            if let Some(subscription) = self.change(token) {
                subscription.written_bytes += bytes;
            }
        }
        for delivery in receipt.accepted {
            self.settle(delivery, Outcome::Accept);
        }
    }

    /// Removes the deliveries that a client's method names, and passes them to `each`, oldest
    /// first. With `multiple`, the tag 0 names all deliveries.
    pub fn take(
        &mut self,
        tag: u64,
        multiple: bool,
        mut each: impl FnMut(&mut Self, u64, Unacknowledged),
    ) -> Result {
        let last = match (tag, multiple) {
            (0, true) => None,
            _ => {
                let unknown = || precondition(format!("unknown delivery tag {tag}"));
                Some(self.unacknowledged.remove(&tag).ok_or_else(unknown)?)
            }
        };
        while multiple
            && let Some(oldest) = self.unacknowledged.first_entry()
            && (tag == 0 || *oldest.key() < tag)
        {
            let (tag, delivery) = oldest.remove_entry();
            each(self, tag, delivery);
        }
        if let Some(delivery) = last {
            each(self, tag, delivery);
        }
        Ok(())
    }

    pub fn restore(&mut self, tag: u64, delivery: Unacknowledged) {
        self.unacknowledged.insert(tag, delivery);
    }

    pub fn settle(&mut self, delivery: Unacknowledged, outcome: Outcome) {
        if let Some(subscription) = self.change(delivery.token) {
            subscription.held -= 1;
            subscription.outcomes.push((delivery.id, outcome));
            let is_limited = subscription.is_limited();
            self.limited -= u64::from(is_limited);
        }
    }

    /// Passes outcomes and credit to the core, and drops the ended consumers that hold no
    /// deliveries.
    pub fn flush(&mut self) {
        if self.global_prefetch > 0 && !self.changed.is_empty() {
            self.change_all();
        }
        let channel_room = self.channel_room();
        let may_grant = !self.is_closing && self.paused_until.is_none();
        for token in self.changed.drain(..) {
            let Some(subscription) = self.by_token.get_mut(&token) else {
                continue;
            };
            subscription.is_changed = false;
            if !subscription.outcomes.is_empty() {
                let outcomes = std::mem::take(&mut subscription.outcomes);
                self.settling.push(subscription.consumer.settle(outcomes));
            }
            if subscription.is_ended && subscription.held == 0 {
                self.by_token.remove(&token);
            } else if may_grant && !subscription.is_ended && subscription.tag.is_some() {
                subscription.grant(channel_room);
            }
        }
    }

    pub fn stop_granting(&mut self) {
        self.is_closing = true;
    }

    /// Closes the consumers that hold no deliveries of a queue of which another consumer holds
    /// some. They could otherwise take the first messages that [`Consumers::close`] returns, and
    /// the later ones would reach other channels before those.
    pub async fn close_idle(&mut self) {
        self.flush();
        let holders = self.by_token.values().filter(|s| s.held > 0);
        let queues: BTreeSet<QueueId> = holders.map(|s| s.queue.id).collect();
        let mut closed = Vec::new();
        self.by_token.retain(|_, subscription| {
            let is_idle = subscription.held == 0 && queues.contains(&subscription.queue.id);
            if is_idle {
                closed.push(subscription.consumer.close_after(BTreeSet::new()));
            }
            !is_idle
        });
        join_all(closed).await;
    }

    /// Closes all consumers, which returns the deliveries that they hold to their queues.
    pub async fn close(&mut self) {
        self.flush();
        self.unacknowledged.clear();
        let closed: Vec<_> = self.by_token.values().map(|s| s.consumer.close()).collect();
        join_all(closed).await;
        self.by_token.clear();
    }

    fn channel_room(&self) -> u64 {
        match self.global_prefetch {
            0 => u64::MAX,
            prefetch => prefetch.saturating_sub(self.limited),
        }
    }

    fn change(&mut self, token: u64) -> Option<&mut Subscription> {
        let subscription = self.by_token.get_mut(&token)?;
        if !std::mem::replace(&mut subscription.is_changed, true) {
            self.changed.push(token);
        }
        Some(subscription)
    }

    fn change_all(&mut self) {
        for (token, subscription) in &mut self.by_token {
            if !std::mem::replace(&mut subscription.is_changed, true) {
                self.changed.push(*token);
            }
        }
    }
}

//! The consumers of a queue, to which the leader pushes messages against credit.
//!
//! The replicated state has the leases, and says which consumers are subscribed, exclusive or
//! active. After a change of the leader, each consumer attaches again and reports what its client
//! holds.

use super::Engine;
use crate::source::Source;
use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::ops::Bound;
use std::sync::Arc;
use tidelog_broker_cluster::rpc::{
    Attachment, ConsumerAction, ConsumerCall, DeliveredRecord, Disposition, Push, QueueReply,
    QueueStatus,
};
use tidelog_messaging::Filter;
use tidelog_messaging::catalog::BrokerSessionId;
use tidelog_replication::BrokerId;
use tidelog_storage::log::{ConsumerRecord, NamedRecord, QueueInfo};

/// The most ticks that a consumer may stay without a call. It loses its leases at the next tick.
pub const SILENT_TICKS_MAX: u32 = 6;
/// The most consumers whose credit the admission of a publish considers.
const CREDITS_COUNTED_MAX: usize = 256;
/// The first byte of the keys that list the subscribed consumers. The name of the holder follows.
pub const SUBSCRIBER: u8 = 4;

/// The holder of a consumer's leases. Other holders, such as the members of a share group, have
/// names that do not parse as one.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Holder {
    pub broker: BrokerId,
    pub broker_session: BrokerSessionId,
    pub number: u64,
}

impl Holder {
    pub fn parse(name: &str) -> Option<Holder> {
        let mut parts = name.strip_prefix("broker-")?.splitn(3, '/');
        Some(Holder {
            broker: BrokerId(parts.next()?.parse().ok()?),
            broker_session: BrokerSessionId(parts.next()?.parse().ok()?),
            number: parts.next()?.parse().ok()?,
        })
    }
}

fn holder_of(record: ConsumerRecord) -> Arc<str> {
    let holder = Holder {
        broker: BrokerId(record.broker),
        broker_session: BrokerSessionId(record.broker_session),
        number: record.number,
    };
    holder.to_string().into()
}

fn record_of(holder: Option<&Arc<str>>) -> Option<ConsumerRecord> {
    let holder = Holder::parse(holder?)?;
    Some(ConsumerRecord {
        broker: holder.broker.0,
        broker_session: holder.broker_session.0,
        number: holder.number,
    })
}

impl fmt::Display for Holder {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(
            f,
            "broker-{}/{}/{}",
            self.broker.0, self.broker_session.0, self.number
        )
    }
}

/// The sort key of a consumer: its priority, a number that orders the consumers of one priority,
/// and its holder.
type Rank = (Reverse<i32>, i64, Arc<str>);

#[derive(Debug, Default)]
struct Consumer {
    /// The number of the consumer's session, which is 0 while the leader waits for the consumer to
    /// attach.
    session: u64,
    priority: i32,
    since_ms: i64,
    messages: u64,
    bytes: i64,
    /// The consumer's position in the rotation, while it has credit.
    turn: Option<i64>,
    pushes: u64,
    silent_ticks: u32,
}

#[derive(Debug, Default)]
pub(super) struct Consumers {
    all: BTreeMap<Arc<str>, Consumer>,
    /// The consumers that take credit, the oldest first.
    subscribed: BTreeSet<Rank>,
    /// The consumers that have credit, in the order in which they get messages.
    rotation: BTreeSet<Rank>,
    next_turn: i64,
    exclusive: Option<Arc<str>>,
    /// The only consumer that gets messages, if the queue has a single active one.
    active: Option<Arc<str>>,
    /// Whether the active consumer must release its role once it has settled its messages.
    is_displaced: bool,
    pushes: Vec<Push>,
    has_had_subscriber: bool,
    /// The remaining ticks in which a consumer may still return, if it was lost and did not leave
    /// voluntarily.
    grace_ticks: u32,
    /// The subscribers of the previous leader that have not attached yet.
    expected: BTreeSet<Arc<str>>,
    /// Whether the previous leader is known to have had no subscribers besides the expected ones.
    expects_all: bool,
    /// The subscribers in the replicated state, and the consumers for which that may be outdated.
    listed: BTreeSet<Arc<str>>,
    changed: BTreeSet<Arc<str>>,
}

impl Consumers {
    pub fn restore(info: QueueInfo, records: &BTreeMap<Vec<u8>, Vec<u8>>) -> Consumers {
        let keys = records.range(vec![SUBSCRIBER]..vec![SUBSCRIBER + 1]);
        let listed: BTreeSet<Arc<str>> =
            (keys.map(|(key, _)| String::from_utf8_lossy(&key[1..]).into())).collect();
        let (exclusive, active) = (info.exclusive_consumer, info.active_consumer);
        let (exclusive, active) = (exclusive.map(holder_of), active.map(holder_of));
        let known = listed.iter().chain(&exclusive).chain(&active);
        Consumers {
            all: known.map(|h| (h.clone(), Consumer::default())).collect(),
            exclusive,
            active,
            has_had_subscriber: info.has_had_consumer,
            grace_ticks: u32::from(info.has_had_consumer) * (SILENT_TICKS_MAX + 1),
            expected: listed.clone(),
            expects_all: info.lists_consumers || !info.has_had_consumer,
            listed,
            ..Consumers::default()
        }
    }

    /// Updates `info`, and returns the changes of the list of subscribers if `is_kept` says that
    /// the list is replicated.
    pub fn replicate(&mut self, info: &mut QueueInfo, is_kept: bool) -> Vec<NamedRecord> {
        info.exclusive_consumer = record_of(self.exclusive.as_ref());
        info.active_consumer = record_of(self.active.as_ref());
        let mut changed = std::mem::take(&mut self.changed);
        if is_kept && !info.lists_consumers && self.count() > 0 {
            info.lists_consumers = true;
            changed.extend(self.all.keys().cloned());
        }
        let mut records = Vec::new();
        for holder in changed.into_iter().filter(|_| is_kept) {
            let is_listed = self.is_subscribed(&holder) || self.expected.contains(&holder);
            let key = [&[SUBSCRIBER][..], holder.as_bytes()].concat();
            let is_changed = match is_listed {
                true => self.listed.insert(holder),
                false => self.listed.remove(&holder),
            };
            let value = is_listed.then(Vec::new);
            records.extend(is_changed.then_some(NamedRecord { key, value }));
        }
        records
    }

    /// Returns the number of subscribed consumers, including those that have yet to attach to this
    /// leader.
    pub fn count(&self) -> usize {
        self.subscribed.len() + self.expected.len()
    }

    fn is_subscribed(&self, holder: &Arc<str>) -> bool {
        self.all.get(holder).is_some_and(|consumer| {
            let rank = (
                Reverse(consumer.priority),
                consumer.since_ms,
                holder.clone(),
            );
            self.subscribed.contains(&rank)
        })
    }

    /// Returns whether the queue has had subscribers, and has none now.
    pub fn is_left(&self) -> bool {
        self.has_had_subscriber && self.count() == 0
    }

    pub fn has_grace(&self) -> bool {
        self.grace_ticks > 0
    }

    pub fn forget_subscribers(&mut self) {
        (self.has_had_subscriber, self.grace_ticks) = (false, 0);
    }

    pub fn is_exclusive(&self) -> bool {
        self.exclusive.is_some()
    }

    /// Returns whether a consumer is subscribed, or a consumer of the previous leader may still be
    /// subscribed.
    pub fn may_be_in_use(&self) -> bool {
        self.count() > 0 || self.all.values().any(|c| c.session == 0)
    }

    pub fn contains(&self, holder: &str) -> bool {
        self.all.contains_key(holder)
    }

    /// Changes a consumer's credit. With `to_back`, the other consumers get messages first.
    fn credit(&mut self, holder: &Arc<str>, to_back: bool, change: impl FnOnce(&mut Consumer)) {
        let Some(consumer) = self.all.get_mut(holder) else {
            return;
        };
        change(consumer);
        let rank = |number| (Reverse(consumer.priority), number, holder.clone());
        let has_credit = consumer.messages > 0
            && consumer.bytes > 0
            && self.subscribed.contains(&rank(consumer.since_ms));
        if let Some(turn) = consumer.turn.take_if(|_| to_back || !has_credit) {
            self.rotation.remove(&rank(turn));
        }
        if has_credit && consumer.turn.is_none() {
            self.next_turn += 1;
            consumer.turn = Some(self.next_turn);
            self.rotation.insert(rank(self.next_turn));
        }
    }

    /// Stops deliveries to a consumer. Returns whether it was subscribed.
    fn unsubscribe(&mut self, holder: &Arc<str>) -> bool {
        self.credit(holder, true, |consumer| {
            (consumer.messages, consumer.bytes) = (0, 0)
        });
        self.exclusive.take_if(|exclusive| exclusive == holder);
        let was_expected = self.expected.remove(holder);
        let was_subscribed = self.all.get(holder).is_some_and(|consumer| {
            let rank = (
                Reverse(consumer.priority),
                consumer.since_ms,
                holder.clone(),
            );
            self.subscribed.remove(&rank)
        });
        if was_expected || was_subscribed {
            self.changed.insert(holder.clone());
        }
        was_expected || was_subscribed
    }

    fn push(&mut self, holder: &Arc<str>, records: Vec<DeliveredRecord>) {
        if let Some(consumer) = self.all.get_mut(holder) {
            consumer.pushes += 1;
            self.pushes.push(Push {
                holder: holder.to_string(),
                session: consumer.session,
                sequence: consumer.pushes,
                records,
                ..Push::default()
            });
        }
    }
}

impl<S: Source> Engine<S> {
    pub fn handle_consumer(&mut self, call: &ConsumerCall) -> QueueReply {
        let holder: Arc<str> = call.holder.as_str().into();
        let session = self.consumers.all.get(&holder).map_or(0, |c| c.session);
        let is_current = match call.attach {
            Some(_) => call.session > session,
            None => call.session == session,
        };
        if !is_current {
            return QueueReply::of(QueueStatus::Retry, "the consumer's session has ended");
        }
        for settlement in &call.settlements {
            let deliveries = self.lease_of(&holder, settlement.offset).map(u32::from);
            if deliveries == Some(settlement.deliveries) {
                self.settle(settlement.offset, settlement.disposition());
            }
        }
        if let Some(attachment) = &call.attach
            && !self.attach(&holder, call.session, attachment)
        {
            return QueueReply::of(QueueStatus::ExclusiveUse, "");
        }
        self.consumers.credit(&holder, false, |consumer| {
            consumer.silent_ticks = 0;
            consumer.messages = consumer.messages.saturating_add(call.message_credit);
            consumer.bytes = consumer.bytes.saturating_add(call.byte_credit);
        });
        let mut reply = QueueReply::ok();
        match call.action() {
            ConsumerAction::None => {}
            ConsumerAction::Get => return self.get(&holder),
            ConsumerAction::Drain => return self.drain(&holder),
            ConsumerAction::Cancel => {
                self.unsubscribe(&holder);
                reply.pushes = self.consumers.all.get(&holder).map_or(0, |c| c.pushes);
            }
            ConsumerAction::Close => self.remove(&holder, Disposition::Unsent),
        }
        reply
    }

    /// Attaches a consumer in a new session. Returns false if the consumer conflicts with an
    /// exclusive one.
    fn attach(&mut self, holder: &Arc<str>, session: u64, attachment: &Attachment) -> bool {
        for offset in self.index.held_by(holder) {
            if attachment.held.binary_search(&offset).is_err() {
                self.settle(offset, Disposition::Unsent);
            }
        }
        let consumers = &mut self.consumers;
        if consumers.expected.len() == 1 && consumers.expected.contains(holder) {
            consumers.grace_ticks = 0;
        }
        if consumers.unsubscribe(holder) {
            self.last_used_ms = self.now_ms;
        }
        if attachment.is_subscribed {
            if consumers.is_exclusive() || (attachment.is_exclusive && consumers.count() > 0) {
                return false;
            }
            let rank = (
                Reverse(attachment.priority),
                attachment.since_ms,
                holder.clone(),
            );
            consumers.subscribed.insert(rank);
            consumers.changed.insert(holder.clone());
            if consumers.expects_all && consumers.expected.is_empty() {
                consumers.grace_ticks = 0;
            }
            consumers.exclusive = attachment.is_exclusive.then(|| holder.clone());
            consumers.has_had_subscriber = true;
            // A queue with an owner is deleted with the owner's connection in any case, so it does
            // not need this flag.
            let definition = &self.queue.definition;
            self.info.has_had_consumer = definition.auto_delete && definition.owner.is_none();
        } else {
            // This consumer is not subscribed and only holds messages, for example from a
            // `basic.get`, so it cannot be the active one.
            consumers.active.take_if(|active| active == holder);
        }
        let consumer = Consumer {
            session,
            priority: attachment.priority,
            since_ms: attachment.since_ms,
            ..Consumer::default()
        };
        consumers.all.insert(holder.clone(), consumer);
        if let Some(Ok(filter)) = attachment.selector.as_deref().map(Filter::parse) {
            self.selectors.add(holder, Some(filter));
        }
        self.join_groups(holder, attachment);
        true
    }

    fn lease_to(&mut self, holder: &Arc<str>) -> Option<DeliveredRecord> {
        let lease_ms = self.settings().consumer_timeout_ms;
        if self.groups.restricts(holder) && !self.selectors.contains(holder) {
            self.selectors.add(holder, None);
        }
        let record = match self.selectors.contains(holder) {
            true => self.lease_selected(holder, lease_ms),
            false => self.lease(holder, lease_ms),
        }?;
        self.claim_group(holder, record.offset);
        Some(record)
    }

    fn drain(&mut self, holder: &Arc<str>) -> QueueReply {
        self.dispatch();
        let is_behind = self.is_behind() || self.selectors.is_behind(holder);
        let mut reply = QueueReply::ok();
        self.consumers.credit(holder, true, |consumer| {
            if is_behind && consumer.turn.is_some() {
                reply = QueueReply::still_reading();
            }
            (consumer.messages, consumer.bytes) = (0, 0);
            reply.pushes = consumer.pushes;
        });
        reply
    }

    fn get(&mut self, holder: &Arc<str>) -> QueueReply {
        self.note_use();
        let record = self.lease_to(holder);
        if record.is_none() && (self.is_behind() || self.selectors.is_behind(holder)) {
            return QueueReply::still_reading();
        }
        QueueReply {
            records: record.into_iter().collect(),
            counts: Some(self.counts()),
            ..QueueReply::ok()
        }
    }

    fn unsubscribe(&mut self, holder: &Arc<str>) {
        if self.consumers.unsubscribe(holder) {
            self.note_use();
        }
        if (self.consumers.active.take_if(|active| active == holder)).is_some() {
            self.consumers.is_displaced = false;
        }
    }

    fn remove(&mut self, holder: &Arc<str>, disposition: Disposition) {
        self.unsubscribe(holder);
        self.consumers.all.remove(holder);
        self.selectors.remove(holder);
        self.release_groups(holder);
        self.settle_all(holder, disposition);
    }

    /// Removes a consumer that has held a message for too long.
    pub(super) fn time_out(&mut self, holder: &Arc<str>) {
        self.consumers.pushes.push(Push {
            holder: holder.to_string(),
            is_timed_out: true,
            ..Push::default()
        });
        self.remove(holder, Disposition::Fail);
    }

    /// Waits for the consumers that hold leases of the previous leader.
    pub(super) fn expect_holders(&mut self) {
        for holder in self.index.holders().filter(|h| Holder::parse(h).is_some()) {
            self.consumers.all.entry(holder.clone()).or_default();
        }
    }

    /// Ends a session whose push has failed. The consumer keeps its leases until it attaches again,
    /// unless it `is_gone`.
    pub fn push_failed(&mut self, holder: &str, session: u64, is_gone: bool) {
        let holder: Arc<str> = holder.into();
        if (self.consumers.all.get(&holder)).is_some_and(|c| c.session == session) {
            self.consumers.credit(&holder, true, |consumer| {
                (consumer.session, consumer.messages) = (0, 0);
            });
            if is_gone {
                self.remove(&holder, Disposition::Fail);
            }
        }
    }

    /// Removes the consumers that have been silent for too long.
    pub fn tick(&mut self) {
        self.consumers.grace_ticks = self.consumers.grace_ticks.saturating_sub(1);
        let mut gone = Vec::new();
        for (holder, consumer) in &mut self.consumers.all {
            consumer.silent_ticks += 1;
            if consumer.silent_ticks > SILENT_TICKS_MAX {
                gone.push(holder.clone());
            }
        }
        for holder in gone {
            self.remove(&holder, Disposition::Fail);
        }
    }

    /// Removes the consumers whose broker session has ended. Their clients get some time to consume
    /// again through another broker, before a queue is deleted with its last consumer.
    pub fn remove_ended(&mut self, has_ended: impl Fn(BrokerSessionId) -> bool) {
        let is_gone =
            |holder: &&Arc<str>| Holder::parse(holder).is_some_and(|h| has_ended(h.broker_session));
        for holder in Vec::from_iter(self.consumers.all.keys().filter(is_gone).cloned()) {
            let before = self.consumers.count();
            self.remove(&holder, Disposition::Fail);
            if before > 0 && self.consumers.count() == 0 {
                self.consumers.grace_ticks = SILENT_TICKS_MAX + 1;
            }
        }
    }

    /// Delivers ready messages, in rotation among the consumers of the highest priority.
    pub(super) fn dispatch(&mut self) {
        let mut deliveries: BTreeMap<Arc<str>, Vec<DeliveredRecord>> = BTreeMap::new();
        self.advance_selectors();
        // `passed` is the last consumer whose selector has found no message.
        let mut passed = Bound::Unbounded;
        while let Some(rank) = self.next_consumer(passed.as_ref()) {
            let Some(record) = self.lease_to(&rank.2) else {
                if !self.selectors.contains(&rank.2) || self.settings().single_active_consumer {
                    break;
                }
                passed = Bound::Excluded(rank);
                continue;
            };
            let (_, _, holder) = rank;
            self.consumers.credit(&holder, true, |consumer| {
                consumer.messages -= 1;
                consumer.bytes -= record.fields.len() as i64;
            });
            deliveries.entry(holder).or_default().push(record);
        }
        for (holder, records) in deliveries {
            self.consumers.push(&holder, records);
        }
    }

    fn next_consumer(&mut self, after: Bound<&Rank>) -> Option<Rank> {
        let consumers = &mut self.consumers;
        if !self.queue.settings.single_active_consumer {
            return consumers
                .rotation
                .range((after, Bound::Unbounded))
                .next()
                .cloned();
        }
        let (Reverse(priority), _, best) = consumers.subscribed.first()?;
        let active = consumers.active.get_or_insert_with(|| best.clone());
        if consumers.expected.contains(active) {
            return None;
        }
        let current = consumers.all.get(active)?;
        let rank = (Reverse(current.priority), current.since_ms, active.clone());
        // In RabbitMQ's classic queues, a consumer of a higher priority does not displace the
        // active one.
        let definition = &self.queue.definition;
        consumers.is_displaced |=
            current.priority < *priority && (definition.is_quorum() || !definition.is_amqp());
        if consumers.is_displaced || !consumers.subscribed.contains(&rank) {
            // The successor starts once the active consumer has settled its messages.
            if self.index.is_holder(active) {
                return None;
            }
            (*active, consumers.is_displaced) = (best.clone(), false);
        }
        let consumer = consumers.all.get(active)?;
        Some((Reverse(consumer.priority), consumer.turn?, active.clone()))
    }

    /// Returns how many messages the consumers would take at once.
    pub(super) fn waiting_credit(&mut self) -> u64 {
        let active =
            (self.settings().single_active_consumer).then(|| self.next_consumer(Bound::Unbounded));
        let credit = |(_, _, holder): &Rank| match self.selectors.contains(holder) {
            true => 0,
            false => self.consumers.all.get(holder).map_or(0, |c| c.messages),
        };
        match active {
            Some(active) => active.as_ref().map_or(0, credit),
            None => (self.consumers.rotation.iter().take(CREDITS_COUNTED_MAX))
                .fold(0, |sum, rank| sum.saturating_add(credit(rank))),
        }
    }

    /// Takes the pushes of this iteration. The caller sets their partition.
    pub fn take_pushes(&mut self) -> Vec<Push> {
        std::mem::take(&mut self.consumers.pushes)
    }

    /// Returns the pushes that tell all consumers that their sessions have ended.
    pub fn final_pushes(&self) -> impl Iterator<Item = Push> {
        self.consumers.all.iter().map(|(holder, consumer)| Push {
            holder: holder.to_string(),
            session: consumer.session,
            ..Push::default()
        })
    }

    pub fn has_consumers(&self) -> bool {
        !self.consumers.all.is_empty()
    }

    pub fn may_be_in_use(&self) -> bool {
        self.consumers.may_be_in_use()
    }
}

//! Chooses the next message to deliver to the client, in this order:
//!
//! 1. Deliveries of an earlier connection that must be sent again.
//! 2. A backlog that later messages must not overtake.
//! 3. Retained messages.
//! 4. The records at the session's cursors, which take turns with shared subscriptions.

use super::catch_up::next_gap;
use super::catch_up_reads::{CatchUpRead, CatchUpResult};
use super::link::Link;
use super::resumption::release_former_topics;
use super::room::RoomWait;
use super::shared::Memberships;
use super::window::Window;
use crate::codec::{Options, Properties, Reason};
use crate::envelope::Envelope;
use crate::failure::{Failure, Result};
use crate::feed::{End, Next, Tap};
use crate::routes::Address;
use crate::session::rewind::surviving;
use crate::session::state::{InFlight, Offsets, Part, Subscription};
use std::task::{Context, Poll};
use tidelog_messaging::budget::{Charge, SMALL_BYTES_MAX};
use tidelog_messaging::{MqttDiscard, Outcome, Topic};
use tokio::time::Instant;

/// The amount of queued output at which deliveries pause.
const OUTPUT_BYTES: usize = 64 << 10;
/// The maximum number of delivery steps in one iteration, after which the connection reads its
/// input again.
const STEPS_MAX: usize = 1024;

/// A Kafka topic that the session has cursors in.
pub struct Source {
    pub tap: Tap,
    /// The end offsets of the partitions when this connection began to read the topic. Earlier
    /// records are not delivered at QoS 0, because another connection may have sent them.
    pub connected_at: Vec<i64>,
}

pub struct Outbound {
    pub window: Window,
    pub sources: Vec<Source>,
    pub memberships: Option<Box<Memberships>>,
    /// Whether the cursors are known to have passed all cuts of the session's layout.
    pub is_past_cuts: bool,
    catch_up_read: Option<CatchUpRead>,
    catch_up_result: Option<(CatchUpResult, Charge)>,
    /// The wait for memory. While the user is short of memory, its connections take turns to send
    /// one message each.
    room: RoomWait,
    /// Boxed, because few connections ever wait for a turn.
    turn: Option<Box<Charge>>,
    rotation: usize,
    pub waits_for_output: bool,
}

fn cursors<'a>(link: &'a mut Link, topic: &Topic) -> &'a mut Vec<i64> {
    let mut all = link.session.state.progress.cursors.iter_mut();
    &mut all
        .find(|cursors| cursors.topic_id == topic.id)
        .expect("every source has cursors")
        .offsets
}

/// Adds a matching subscription's options to a delivery.
fn widen(mut flight: InFlight, subscription: &Subscription, envelope: &Envelope) -> InFlight {
    let options = Options(subscription.options as u8);
    flight.qos = flight.qos.max(options.qos().min(envelope.qos).into());
    flight.has_retain_flag |= envelope.is_retained && options.retains_as_published();
    flight.subscription_ids.extend(subscription.identifier);
    flight
}

fn is_selected(
    link: &Link,
    subscription: (&str, &Subscription),
    topic: &Topic,
    envelope: &Envelope,
) -> bool {
    link.server
        .selects(link.subscriber(), subscription, topic, envelope)
}

impl Outbound {
    pub fn new(connect: &Properties) -> Outbound {
        Outbound {
            window: Window::new(connect),
            sources: Vec::new(),
            memberships: None,
            is_past_cuts: false,
            catch_up_read: None,
            catch_up_result: None,
            room: RoomWait::default(),
            turn: None,
            rotation: 0,
            waits_for_output: false,
        }
    }

    pub fn source(&self, topic_id: &[u8]) -> Option<&Source> {
        self.sources
            .iter()
            .find(|source| source.tap.topic().id == topic_id)
    }

    /// Cancels the catch-up read and discards its result, because the subscriptions have changed.
    /// Nothing is lost, since the session's state determines what is read next.
    pub fn discard_catch_up_read(&mut self) {
        (self.catch_up_read, self.catch_up_result) = (None, None);
    }

    pub fn skip_unselected(&self, link: &mut Link) {
        let layout = link.layout.version;
        for source in &self.sources {
            source.tap.skip(cursors(link, source.tap.topic()), layout);
        }
        link.session.touch_moved_cursors();
    }

    /// Returns the cursors that may have undelivered messages after them. Records that the feed has
    /// not read yet do not count.
    pub fn lagging_cursors(&self, link: &mut Link) -> Vec<Offsets> {
        self.skip_unselected(link);
        let is_lagging = |cursors: &&Offsets| {
            let source = self.source(&cursors.topic_id);
            source.is_none_or(|source| !source.tap.is_at_end(&cursors.offsets))
        };
        let all = link.session.state.progress.cursors.iter();
        all.filter(is_lagging).cloned().collect()
    }

    /// Polls the wait for memory, the catch-up read and the shared subscriptions. Returns whether
    /// there is something new to deliver.
    pub fn poll_events(&mut self, context: &mut Context) -> Result<bool> {
        if let Poll::Ready(Some(turn)) = self.room.poll(context) {
            self.turn = Some(Box::new(turn));
            return Ok(true);
        }
        if let Some(Poll::Ready(result)) =
            self.catch_up_read.as_mut().map(|read| read.poll(context))
        {
            (self.catch_up_read, self.catch_up_result) = (None, Some(result?));
            return Ok(true);
        }
        self.memberships
            .as_mut()
            .map_or(Ok(false), |all| all.poll_events(context))
    }

    pub fn deliver(&mut self, link: &mut Link, now: Instant) -> Result<()> {
        self.window.throttled_until.take_if(|until| *until <= now);
        let turn = self.turn.take();
        let queued_bytes = link.socket.queued_bytes();
        for _ in 0..STEPS_MAX {
            self.waits_for_output = link.socket.queued_bytes() >= OUTPUT_BYTES;
            if self.waits_for_output || link.socket.is_broken || !self.window.is_open(link) {
                return Ok(());
            }
            let has_turn = turn.is_some() && link.socket.queued_bytes() == queued_bytes;
            if !(has_turn || self.has_room(link)) || !self.step(link)? {
                return Ok(());
            }
        }
        link.status.wake.notify_one();
        Ok(())
    }

    /// Returns whether the user's memory allows another delivery. If it does not, the connection
    /// starts to wait for its turn.
    fn has_room(&mut self, link: &Link) -> bool {
        let account = &link.client.account;
        let has_subscriptions = !link.session.state.subscriptions.is_empty();
        // Messages that are already in memory may always be sent, because sending them releases
        // their memory.
        let has_messages = self.catch_up_result.is_some()
            || self.memberships.as_ref().is_some_and(|m| m.has_ready());
        if !has_subscriptions || has_messages || account.has_room() {
            self.room = RoomWait::default();
            return true;
        }
        if !self.room.is_waiting() {
            self.room.start(account.charge(), SMALL_BYTES_MAX + 1);
        }
        false
    }

    /// Sends at most one message. Returns `false` if there is nothing to do.
    fn step(&mut self, link: &mut Link) -> Result<bool> {
        if let Some((result, charge)) = self.catch_up_result.take() {
            self.catch_up_result = self.step_catch_up_result(link, result)?.zip(Some(charge));
        } else if self.catch_up_read.is_some() {
            return Ok(false);
        } else if let Some(flight) = self.window.first_unsent(link).cloned() {
            match flight.is_released {
                true => self.window.resend(link, flight.id, None),
                false => self.catch_up_read = Some(CatchUpRead::resend(link, flight)),
            }
        } else if let Some(read) = self.catch_up(link) {
            self.catch_up_read = Some(read);
        } else if let Some(replay) = link.session.state.progress.replays.first() {
            let source = self
                .source(&replay.ends.topic_id)
                .expect("a replay ends with its source");
            self.catch_up_read = Some(CatchUpRead::retained(
                link,
                source.tap.topic().clone(),
                replay.clone(),
            ));
        } else {
            for _ in 0..=self.sources.len() {
                self.rotation = (self.rotation + 1) % (self.sources.len() + 1);
                if self.step_source(link)? {
                    return Ok(true);
                }
            }
            return Ok(false);
        }
        Ok(true)
    }

    fn catch_up(&mut self, link: &mut Link) -> Option<CatchUpRead> {
        let has_replays = !link.session.state.progress.replays.is_empty();
        if self.is_past_cuts && !has_replays {
            return None;
        }
        self.skip_unselected(link);
        let (core, progress) = (&*link.server.core, &mut link.session.state.progress);
        let Some(gap) = next_gap(link.layout.cuts(), progress, |ends| surviving(ends, core)) else {
            self.is_past_cuts = !has_replays;
            return None;
        };
        // The feed may not have noticed a new partition yet, so the partition may still lack a
        // cursor.
        let cursors = &mut progress.cursors[gap.cursors];
        let partitions = cursors.offsets.len().max(gap.partition + 1);
        cursors.offsets.resize(partitions, 0);
        let tap = &self.source(&cursors.topic_id)?.tap;
        let of = (tap.topic().clone(), gap.partition);
        Some(CatchUpRead::backlog(link, of, gap.offsets, tap.selection()))
    }

    fn step_source(&mut self, link: &mut Link) -> Result<bool> {
        let Some(Source { tap, .. }) = self.sources.get(self.rotation) else {
            return self.step_shared(link);
        };
        let (topic, layout) = (tap.topic().clone(), link.layout.version);
        match tap.next(cursors(link, &topic), layout) {
            None => return Ok(false),
            Some(Next::Outdated) => {
                link.status.wake.notify_one();
                return Ok(false);
            }
            Some(Next::Record(record)) => {
                if let Err(failure) = self.send_record(link, &topic, &record.envelope) {
                    // The record has left the feed without being sent, so the feed must not move
                    // the cursor over it.
                    self.sources.clear();
                    return Err(failure);
                }
            }
            Some(Next::Behind(partition, offsets)) => {
                self.catch_up_read = Some(CatchUpRead::backlog(
                    link,
                    (topic, partition),
                    offsets,
                    tap.selection(),
                ));
            }
            Some(Next::Ended(End::TopicDeleted)) => {
                release_former_topics(link, self);
                if self.source(&topic.id).is_some() {
                    return Err(link.lose_session(&topic.name));
                }
            }
            // The connection ends, and the session's cursors are rewound when the client connects
            // again.
            Some(Next::Ended(End::TopicRecovered)) => {
                let text = format!("'{}' has been through a forced recovery", topic.name);
                return Err(Failure::new(Reason::UNAVAILABLE, text));
            }
        }
        Ok(true)
    }

    /// Handles the next message of a finished catch-up read, and returns the rest of its result.
    fn step_catch_up_result(
        &mut self,
        link: &mut Link,
        mut result: CatchUpResult,
    ) -> Result<Option<CatchUpResult>> {
        match &mut result {
            CatchUpResult::Backlog {
                topic,
                partition,
                records,
                end,
            } => {
                if let Some(record) = records.pop_front() {
                    self.send_record(link, topic, &Envelope::read(*partition, record))?;
                    return Ok(Some(result));
                }
                let cursor = &mut cursors(link, topic)[*partition];
                *cursor = (*cursor).max(*end);
            }
            CatchUpResult::Retained {
                topic,
                messages,
                has_more,
            } => {
                if let Some(envelope) = messages.pop_front() {
                    self.send_retained(link, topic, envelope)?;
                    return Ok(Some(result));
                }
                if !*has_more {
                    let replays = &mut link.session.state.progress.replays;
                    replays.remove(0);
                    if replays.is_empty() {
                        replays.shrink_to_fit();
                    }
                }
            }
            CatchUpResult::Resend(id, message) => {
                self.window.resend(
                    link,
                    *id,
                    message
                        .as_deref()
                        .map(|(topic, envelope)| (topic, envelope)),
                );
            }
            CatchUpResult::Unrepeatable(id) => {
                // The client may have acknowledged the message during the catch-up read.
                let flight = self.window.first_unsent(link);
                if let Some(flight) = flight.filter(|flight| flight.id == *id).cloned() {
                    return Err(link.lose_session(&flight.topic));
                }
            }
            CatchUpResult::Lost(topic) => return Err(link.lose_session(topic)),
        }
        link.session.touch(Part::Progress);
        Ok(None)
    }

    /// Delivers the record once for all subscriptions that select it, and moves the cursor over it.
    fn send_record(&mut self, link: &mut Link, topic: &Topic, envelope: &Envelope) -> Result<()> {
        let mut combined: Option<InFlight> = None;
        for (filter, subscription) in link.session.state.subscriptions.candidates(&envelope.key) {
            if envelope.follows_start(subscription, topic)
                && is_selected(link, (filter, subscription), topic, envelope)
            {
                let mut flight = combined.unwrap_or(InFlight {
                    is_direct: true,
                    ..InFlight::default()
                });
                flight.is_direct &= Address::of(filter).direct.is_some();
                combined = Some(widen(flight, subscription, envelope));
            }
        }
        let is_old = self
            .source(&topic.id)
            .is_some_and(|source| envelope.is_before(&source.connected_at));
        match combined {
            Some(flight) if flight.qos == 0 && is_old => {
                link.server
                    .core
                    .record_mqtt_discards(MqttDiscard::Offline, 1);
            }
            Some(flight) => self.window.send(link, (topic, envelope), flight, None)?,
            None => {}
        }
        cursors(link, topic)[envelope.partition()] = envelope.offset() + 1;
        Ok(())
    }

    fn send_retained(&mut self, link: &mut Link, topic: &Topic, envelope: Envelope) -> Result<()> {
        let state = &link.session.state;
        let replay = &state.progress.replays[0];
        let subscription = &state.subscriptions[&replay.filter];
        if envelope.is_retained
            && envelope.is_before(&replay.ends.offsets)
            && is_selected(link, (&replay.filter, subscription), topic, &envelope)
        {
            let flight = InFlight {
                has_retain_flag: true,
                retained_name: Some(envelope.key.clone()),
                ..InFlight::default()
            };
            let flight = widen(flight, subscription, &envelope);
            self.window.send(link, (topic, &envelope), flight, None)?;
        }
        link.session.state.progress.replays[0].after = envelope.key;
        Ok(())
    }

    fn step_shared(&mut self, link: &mut Link) -> Result<bool> {
        if self.memberships.as_ref().is_some_and(|all| all.has_ready())
            && !link.has_current_layout()
        {
            link.status.wake.notify_one();
            return Ok(false);
        }
        let Some((lease, envelope)) = self.memberships.as_mut().and_then(|all| all.next()) else {
            return Ok(false);
        };
        let member = lease.member.clone();
        let (filter, topic) = (&*member.filter, &member.topic);
        match link.session.state.subscriptions.get(filter) {
            Some(subscription) if is_selected(link, (filter, subscription), topic, &envelope) => {
                let flight = InFlight {
                    is_direct: Address::of(filter).direct.is_some(),
                    ..InFlight::default()
                };
                let flight = widen(flight, subscription, &envelope);
                self.window
                    .send(link, (topic, &envelope), flight, Some(lease))?;
            }
            // The queue's filter is coarser than the subscription's. All members have the same
            // subscription filter, so none of them wants this message.
            Some(_) => {
                member.check_confinement(link)?;
                lease.settle(Outcome::Accept);
            }
            None => lease.settle(Outcome::Unsent),
        }
        Ok(true)
    }

    /// Returns the unacknowledged messages of shared subscriptions to their queues.
    pub async fn close(self) {
        if let Some(memberships) = self.memberships {
            memberships.close().await;
        }
    }
}

//! A consumer's session with the leader of one partition. It does no I/O.

use super::{Allowance, Responder, disposition};
use crate::target::backoff;
use std::collections::BTreeMap;
use std::time::Duration;
use tidelog_broker_cluster::rpc::{
    Attachment, ConsumerAction, ConsumerCall, Disposition, Settlement,
};
use tidelog_messaging::{DeliveryId, Error, Outcome, Result};
use tidelog_replication::LeaderInfo;
use tokio::time::Instant;

/// The most calls in flight. At this limit, settlements and credit are collected and sent together.
const CALLS_MAX: usize = 3;
/// The interval between keep-alive calls, which is well below the time after which the leader
/// removes a silent consumer.
const KEEPALIVE: Duration = Duration::from_secs(7);
/// The time without a successful call after which the leader may be about to remove the consumer.
const LAPSE: Duration = Duration::from_secs(28);

/// Settlements, and the callers that wait for their commit.
#[derive(Default)]
struct Settling {
    settlements: Vec<Settlement>,
    responders: Vec<Responder<()>>,
}

/// The state that the consumer requests from a link.
pub struct Demand {
    pub is_subscribed: bool,
    /// The credit that the leader should have.
    pub credit: Allowance,
    pub is_getting: bool,
    pub is_draining: bool,
    pub is_closing: bool,
}

pub struct Link {
    pub partition: i32,
    pub session: u64,
    pub leader: Option<LeaderInfo>,
    /// Whether the session's first call has been sent, and whether any has succeeded.
    pub is_attached: bool,
    pub is_confirmed: bool,
    /// Whether the leader may have the consumer as a subscriber, or may still push to it.
    pub is_subscribed: bool,
    pub is_closed: bool,
    /// Whether the leader has leased messages that the consumer has refused, and that only a new
    /// session returns to the queue.
    pub has_refused: bool,
    pushes: u64,
    /// The number of the session's last push, once the leader has cancelled the subscription.
    last_push: Option<u64>,
    /// The number of the last push before a drain, once the leader has drained the credit.
    drained_at: Option<u64>,
    /// The credit that the leader has, or has used for pushes that are in flight.
    granted: Allowance,
    /// The delivery counts of the messages that the client holds, by offset.
    held: BTreeMap<i64, u16>,
    /// The messages that the client holds, but that the leader may have returned to the queue.
    lost: BTreeMap<i64, u16>,
    /// When the last successful call was sent, or when the link last needed none.
    confirmed_at: Instant,
    unsent: Settling,
    calls: BTreeMap<u64, (ConsumerAction, Settling, Instant)>,
    next_call: u64,
    last_sent: Instant,
    failures: u32,
    pub failing_since: Option<Instant>,
}

impl Link {
    pub fn new(partition: i32, now: Instant) -> Link {
        Link {
            partition,
            session: 0,
            leader: None,
            is_attached: false,
            is_confirmed: false,
            is_subscribed: false,
            is_closed: false,
            has_refused: false,
            pushes: 0,
            last_push: None,
            drained_at: None,
            granted: Allowance::default(),
            held: BTreeMap::new(),
            lost: BTreeMap::new(),
            confirmed_at: now,
            unsent: Settling::default(),
            calls: BTreeMap::new(),
            next_call: 0,
            last_sent: now,
            failures: 0,
            failing_since: None,
        }
    }

    pub fn hold(&mut self, id: DeliveryId) {
        self.held.insert(id.offset, id.count);
    }

    /// Returns whether the delivery can no longer be settled. Each such delivery is reported once.
    pub fn take_lost(&mut self, id: DeliveryId) -> bool {
        self.lost.get(&id.offset) == Some(&id.count) && self.lost.remove(&id.offset).is_some()
    }

    /// Returns whether the link was silent for so long that a new session must not claim the leases
    /// of the earlier ones.
    pub fn has_lapsed(&self, now: Instant) -> bool {
        let has_leases = !(self.held.is_empty() && self.unsent.settlements.is_empty());
        !self.is_attached && has_leases && now - self.confirmed_at >= LAPSE
    }

    /// Abandons the leases. Their settlements fail, also those that the client makes later.
    pub fn lose_leases(&mut self, error: Error, now: Instant) {
        self.abandon(&Err(error), now);
        self.lost.extend(&self.held);
        // The next session would otherwise return them as if the client had never received them.
        self.return_held(|_| true);
        self.confirmed_at = now;
    }

    /// Queues the settlement of a delivery. A delivery that is not held is ignored.
    pub fn settle(&mut self, id: DeliveryId, outcome: Outcome) {
        if self.held.get(&id.offset) != Some(&id.count) {
            return;
        }
        self.held.remove(&id.offset);
        self.unsent.settlements.push(Settlement {
            offset: id.offset,
            deliveries: id.count.into(),
            disposition: disposition(outcome).into(),
        });
    }

    /// Responds once the settlements so far are committed.
    pub fn await_settled(&mut self, responder: Responder<()>) {
        match self.unsent.settlements.is_empty() && self.calls.is_empty() {
            true => drop(responder.send(Ok(()))),
            false => self.unsent.responders.push(responder),
        }
    }

    pub fn return_held(&mut self, was_sent: impl Fn(DeliveryId) -> bool) {
        for (offset, count) in self.held.clone() {
            let id = DeliveryId {
                partition: self.partition,
                offset,
                count,
            };
            self.settle(
                id,
                if was_sent(id) {
                    Outcome::Fail
                } else {
                    Outcome::Unsent
                },
            );
        }
    }

    /// Counts a push, and returns false if an earlier push is missing.
    pub fn count_push(&mut self, sequence: u64) -> bool {
        self.pushes += 1;
        self.is_subscribed &= self.last_push != Some(self.pushes);
        sequence == self.pushes
    }

    pub fn spend(&mut self, bytes: u64) {
        self.granted.spend(bytes);
    }

    /// Returns whether the leader has revoked the credit, and all earlier pushes have arrived.
    pub fn is_drained(&self) -> bool {
        self.drained_at.is_some_and(|last| self.pushes >= last)
    }

    pub fn end_drain(&mut self) {
        (self.drained_at, self.granted) = (None, Allowance::default());
    }

    fn is_sending(&self, action: ConsumerAction) -> bool {
        self.calls.values().any(|(other, ..)| *other == action)
    }

    /// Returns the time at which the link needs attention even without an event.
    pub fn next_due(&self) -> Instant {
        match self.is_attached || self.failures == 0 {
            true => self.last_sent + KEEPALIVE,
            false => self.last_sent + backoff(self.failures),
        }
    }

    /// Returns the call to send now, if any, with its number. The caller completes its attachment.
    pub fn next_call(&mut self, demand: &Demand, now: Instant) -> Option<(u64, ConsumerCall)> {
        let is_backing_off = !self.is_attached && self.failures > 0 && now < self.next_due();
        if self.is_closed || is_backing_off || self.is_sending(ConsumerAction::Close) {
            return None;
        }
        let is_cancelled = self.last_push.is_some() || self.is_sending(ConsumerAction::Cancel);
        let is_drained = self.drained_at.is_some() || self.is_sending(ConsumerAction::Drain);
        let takes_credit = demand.is_subscribed && !is_drained;
        let action = match () {
            () if demand.is_closing => ConsumerAction::Close,
            () if self.is_subscribed && !demand.is_subscribed && !is_cancelled => {
                ConsumerAction::Cancel
            }
            () if demand.is_getting && !self.is_sending(ConsumerAction::Get) => ConsumerAction::Get,
            () if demand.is_draining && takes_credit => ConsumerAction::Drain,
            () => ConsumerAction::None,
        };
        let is_low = |granted: i64, wanted: i64| granted < wanted && granted <= wanted / 2;
        let needs_credit = is_low(self.granted.messages, demand.credit.messages)
            || is_low(self.granted.bytes, demand.credit.bytes);
        let needs_session = demand.is_subscribed || self.has_refused || !self.held.is_empty();
        let has_work = action != ConsumerAction::None
            || !(self.unsent.settlements.is_empty() && self.unsent.responders.is_empty())
            || (takes_credit && needs_credit)
            || (needs_session && (!self.is_attached || now >= self.next_due()));
        if !has_work || self.calls.len() >= CALLS_MAX {
            if now >= self.next_due() && !has_work {
                (self.last_sent, self.failures, self.failing_since) = (now, 0, None);
            }
            return None;
        }
        if !self.is_attached && self.held.is_empty() && self.unsent.settlements.is_empty() {
            self.confirmed_at = now;
        }
        let attach = (!self.is_attached).then(|| self.attach(demand));
        let mut call = ConsumerCall {
            session: self.session,
            settlements: self.unsent.settlements.clone(),
            attach,
            action: action.into(),
            ..ConsumerCall::default()
        };
        if takes_credit {
            let messages = (demand.credit.messages - self.granted.messages).max(0);
            call.byte_credit = (demand.credit.bytes - self.granted.bytes).max(0);
            call.message_credit = messages as u64;
            self.granted.messages += messages;
            self.granted.bytes += call.byte_credit;
        }
        self.next_call += 1;
        self.last_sent = now;
        self.calls.insert(
            self.next_call,
            (action, std::mem::take(&mut self.unsent), now),
        );
        Some((self.next_call, call))
    }

    fn attach(&mut self, demand: &Demand) -> Attachment {
        self.session += 1;
        (self.is_attached, self.has_refused) = (true, false);
        self.is_subscribed |= demand.is_subscribed;
        // The leader returns the messages that the client does not hold. Repeating these
        // settlements could return a later delivery, which has the same count.
        self.unsent
            .settlements
            .retain(|settlement| settlement.disposition() != Disposition::Unsent);
        Attachment {
            is_subscribed: demand.is_subscribed,
            held: self.held.keys().copied().collect(),
            ..Attachment::default()
        }
    }

    /// Returns whether the link has ended. The reply to the closing call may overtake those to
    /// earlier settlements.
    pub fn has_ended(&self) -> bool {
        self.is_closed && self.calls.is_empty()
    }

    pub fn is_awaited(&self, number: u64) -> bool {
        self.calls.contains_key(&number)
    }

    /// Completes a call, and returns its action. `pushes` is the number of pushes that the reply
    /// reports.
    pub fn succeeded(&mut self, number: u64, pushes: u64) -> ConsumerAction {
        let Some((action, settling, sent_at)) = self.calls.remove(&number) else {
            return ConsumerAction::None;
        };
        self.confirmed_at = self.confirmed_at.max(sent_at);
        (self.failures, self.failing_since, self.is_confirmed) = (0, None, true);
        for responder in settling.responders {
            let _ = responder.send(Ok(()));
        }
        self.is_closed |= action == ConsumerAction::Close;
        if action == ConsumerAction::Drain {
            self.drained_at = Some(pushes);
        }
        if action == ConsumerAction::Cancel {
            self.last_push = Some(pushes);
            self.is_subscribed = self.pushes < pushes;
        }
        action
    }

    /// Ends the session. The next one repeats the settlements that were in flight.
    pub fn detach(&mut self, now: Instant) {
        let mut all = Settling::default();
        let in_flight = std::mem::take(&mut self.calls)
            .into_values()
            .map(|(_, settling, _)| settling);
        for settling in in_flight.chain([std::mem::take(&mut self.unsent)]) {
            all.settlements.extend(settling.settlements);
            all.responders.extend(settling.responders);
        }
        (self.unsent, self.is_attached) = (all, false);
        (self.pushes, self.last_push, self.granted) = (0, None, Allowance::default());
        self.drained_at = None;
        self.failures += 1;
        self.failing_since.get_or_insert(now);
    }

    /// Stops waiting for the leader. The deliveries that the client holds are kept only if the
    /// queue still exists.
    pub fn abandon(&mut self, result: &Result<()>, now: Instant) {
        self.detach(now);
        for responder in self.unsent.responders.drain(..) {
            let _ = responder.send(result.clone());
        }
        (self.is_subscribed, self.failing_since) = (false, None);
        if result.is_ok() {
            (self.held, self.unsent) = (BTreeMap::new(), Settling::default());
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use tokio::sync::oneshot;

    const DEMAND: Demand = Demand {
        is_subscribed: true,
        credit: Allowance {
            messages: 4,
            bytes: 100,
        },
        is_getting: false,
        is_draining: false,
        is_closing: false,
    };

    #[test]
    fn a_new_session_repeats_unconfirmed_settlements_and_reports_what_is_held() {
        let now = Instant::now();
        let mut link = Link::new(0, now);
        link.next_call(&DEMAND, now).expect("an attachment");
        let id = |offset| DeliveryId {
            partition: 0,
            offset,
            count: 1,
        };
        (0..3).for_each(|offset| link.hold(id(offset)));
        link.settle(id(0), Outcome::Accept);
        link.settle(id(1), Outcome::Unsent);
        let (responder, mut settled) = oneshot::channel();
        link.await_settled(responder);
        let (lost, _) = link.next_call(&DEMAND, now).expect("settlements");
        link.detach(now);
        assert!(!link.is_awaited(lost) && settled.try_recv().is_err());

        let (number, call) = link
            .next_call(&DEMAND, link.next_due())
            .expect("an attachment");
        let offsets: Vec<_> = call.settlements.iter().map(|s| s.offset).collect();
        assert_eq!(
            (call.session, call.message_credit, offsets),
            (2, 4, vec![0])
        );
        assert_eq!(call.attach.map(|attachment| attachment.held), Some(vec![2]));
        link.succeeded(number, 0);
        assert_eq!(settled.try_recv(), Ok(Ok(())));
    }

    #[test]
    fn a_cancellation_waits_for_the_last_push() {
        let now = Instant::now();
        let mut link = Link::new(0, now);
        link.next_call(&DEMAND, now).expect("an attachment");
        let demand = Demand {
            is_subscribed: false,
            ..DEMAND
        };
        let (number, _) = link.next_call(&demand, now).expect("a cancellation");
        assert_eq!(link.succeeded(number, 1), ConsumerAction::Cancel);
        assert!(link.is_subscribed && link.next_call(&demand, now).is_none());
        assert!(link.count_push(1) && !link.is_subscribed);
    }

    #[test]
    fn settlements_fail_once_the_leader_may_have_returned_the_leases() {
        let start = Instant::now();
        let mut link = Link::new(0, start);
        let id = |offset| DeliveryId {
            partition: 0,
            offset,
            count: 1,
        };
        let (number, _) = link.next_call(&DEMAND, start).expect("an attachment");
        link.succeeded(number, 0);
        (0..2).for_each(|offset| link.hold(id(offset)));
        link.settle(id(0), Outcome::Accept);
        let (responder, mut response) = oneshot::channel();
        link.await_settled(responder);
        link.detach(start);
        assert!(!link.has_lapsed(start + KEEPALIVE) && link.has_lapsed(start + LAPSE));
        let error = Error::Unavailable("lapsed".to_owned());
        link.lose_leases(error.clone(), start + LAPSE);
        assert_eq!(response.try_recv(), Ok(Err(error)));
        assert!(link.take_lost(id(1)) && !link.has_lapsed(start + LAPSE));
        let (_, call) = link
            .next_call(&DEMAND, start + LAPSE)
            .expect("an attachment");
        let dispositions: Vec<_> = call.settlements.iter().map(|s| s.disposition()).collect();
        assert_eq!(dispositions, [Disposition::Accept, Disposition::Fail]);
    }
}

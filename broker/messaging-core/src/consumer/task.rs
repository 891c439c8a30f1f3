//! The task of a consumer: connects the adapter's requests and the leaders' pushes to its links.

use super::intake::Intake;
use super::link::{Demand, Link};
use super::{Allowance, Request, Responder};
use crate::Core;
use crate::access::DeliveryPermit;
use crate::deliveries::{deliveries, memory_bytes};
use crate::subscribers::Subscribed;
use crate::target::{UNREACHABLE_TIMEOUT, not_found, unavailable};
use futures_util::future::BoxFuture;
use futures_util::stream::FuturesUnordered;
use futures_util::{FutureExt as _, StreamExt as _};
use std::collections::VecDeque;
use std::ops::Range;
use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;
use tidelog_broker_cluster::rpc::{
    ConsumerAction, DeliveredRecord, Push, QueueCall, QueueReply, QueueStatus,
};
use tidelog_broker_queues::{Notice, partitions_of};
use tidelog_budget::Charge;
use tidelog_messaging::catalog::Queue;
use tidelog_messaging::{
    Client, ConsumerEvent, ConsumerEvents, ConsumerOptions, Delivery, DeliveryId, EndReason, Error,
    Outcome, Result,
};
use tidelog_values::clock::now_ms;
use tokio::sync::{mpsc, oneshot};
use tokio::time::{Instant, sleep_until};

/// The most credit that the leaders have at a time, whatever the adapter grants.
const CREDIT_MAX: Allowance = Allowance {
    messages: 10_000,
    bytes: 8 << 20,
};

/// Replaces [`CREDIT_MAX`] while the intake is rationed.
const RATION: Allowance = Allowance {
    messages: 16,
    bytes: 16 << 10,
};

const RECHECK: Duration = Duration::from_millis(20);
/// How often an idle subscriber of an exchange is authorized again.
const SUBSCRIBER_CHECK: Duration = Duration::from_secs(2);
const LAPSED: &str = "the consumer has been out of touch with its leader for too long";

pub struct Identity {
    pub client: Client,
    pub queue: Arc<Queue>,
    pub holder: String,
    pub options: ConsumerOptions,
    pub _memory: Charge,
}

pub struct Task {
    core: Core,
    identity: Identity,
    subscribed: Subscribed,
    since_ms: i64,
    events: ConsumerEvents,
    started: Option<Responder<()>>,
    links: Vec<Link>,
    /// The calls in flight. Each yields the index of its link, its number and the reply.
    replies: FuturesUnordered<BoxFuture<'static, (usize, u64, QueueReply)>>,
    credit: Allowance,
    intake: Intake,
    is_subscribed: bool,
    /// The event that follows the last delivery.
    ending: Option<EndReason>,
    gets: VecDeque<Responder<Option<(Delivery, u64)>>>,
    /// The link that serves the first of `gets`, and how many other links had no message for it.
    get_link: usize,
    empty_links: usize,
    drains: Vec<Responder<()>>,
    is_closing: bool,
    closers: Vec<oneshot::Sender<()>>,
}

impl Task {
    pub fn new(
        core: Core,
        identity: Identity,
        partitions: Range<i32>,
        (events, started): (ConsumerEvents, Responder<()>),
    ) -> Task {
        let mut credit = Allowance::default();
        credit.add(identity.options.credit);
        let mut intake = Intake::default();
        intake.check_quota(&core, &identity.client);
        Task {
            subscribed: Subscribed::of(&core, &identity.client, &identity.queue, &identity.options),
            core,
            since_ms: now_ms(),
            events,
            started: Some(started),
            links: partitions
                .map(|partition| Link::new(partition, Instant::now()))
                .collect(),
            replies: FuturesUnordered::new(),
            credit,
            intake,
            is_subscribed: !identity.options.is_pull,
            identity,
            ending: None,
            gets: VecDeque::new(),
            get_link: 0,
            empty_links: 0,
            drains: Vec::new(),
            is_closing: false,
            closers: Vec::new(),
        }
    }

    pub async fn run(mut self, mut requests: mpsc::UnboundedReceiver<Request>) {
        let group = |link: &Link| self.core.raft_group(&self.identity.queue, link.partition);
        let groups: Vec<_> = self.links.iter().filter_map(group).collect();
        let mut notices = self
            .core
            .broker
            .queues
            .inboxes
            .open(&self.identity.holder, &groups);
        let mut alarm = pin!(sleep_until(Instant::now()));
        let mut has_handle = true;
        let Identity { queue, options, .. } = &self.identity;
        let is_subscriber = self.core.broker.access.is_enabled()
            && (options.exchange.is_some() || queue.subscribed_exchange().is_some());
        while !self.links.iter().all(Link::has_ended) {
            for at in 0..self.links.len() {
                if self.links[at].has_lapsed(Instant::now()) {
                    self.lose_leases(at, LAPSED);
                }
            }
            self.send_calls();
            self.report();
            let due = self
                .links
                .iter()
                .filter(|link| !link.is_closed)
                .map(Link::next_due)
                .chain(is_subscriber.then(|| Instant::now() + SUBSCRIBER_CHECK))
                .min();
            // A link that is overdue is waiting for a reply, so it is checked again after a pause.
            let due = due
                .filter(|due| *due > Instant::now())
                .unwrap_or_else(|| Instant::now() + RECHECK);
            if due < alarm.deadline() || alarm.is_elapsed() {
                alarm.as_mut().reset(due);
            }
            tokio::select! {
                request = requests.recv(), if has_handle => match request {
                    Some(request) => self.on_request(request),
                    None => {
                        has_handle = false;
                        self.close();
                    }
                },
                Some(notice) = notices.recv() => self.on_notice(notice),
                Some((at, number, reply)) = self.replies.next() => self.on_reply(at, number, reply),
                () = &mut alarm => self.check(),
                () = self.intake.changed() => {}
            }
            while let Ok(request) = requests.try_recv() {
                self.on_request(request);
            }
        }
        self.core.broker.queues.inboxes.close(&self.identity.holder);
    }

    fn send_calls(&mut self) {
        let (now, count) = (Instant::now(), self.links.len() as i64);
        // With several partitions, the leaders may deliver more than the credit together.
        let is_waiting = self.intake.is_waiting();
        let share = |left: i64, max: i64| match is_waiting {
            true => 0,
            false => (left.min(max) / count).max(left.min(1)),
        };
        let max = match self.intake.is_rationed(&self.identity.client.account) {
            true => RATION,
            false => CREDIT_MAX,
        };
        let credit = Allowance {
            messages: share(self.credit.messages, max.messages),
            bytes: share(self.credit.bytes, max.bytes),
        };
        let Identity {
            queue,
            holder,
            options,
            ..
        } = &self.identity;
        for (at, link) in self.links.iter_mut().enumerate() {
            let demand = Demand {
                is_subscribed: self.is_subscribed,
                credit,
                is_getting: at == self.get_link && !self.gets.is_empty() && !is_waiting,
                is_draining: !self.drains.is_empty() && !is_waiting,
                is_closing: self.is_closing,
            };
            while let Some((number, mut call)) = link.next_call(&demand, now) {
                call.holder.clone_from(holder);
                if let Some(attachment) = &mut call.attach {
                    attachment.priority = options.priority;
                    attachment.is_exclusive = options.is_exclusive;
                    attachment.since_ms = self.since_ms;
                    attachment.selector = options.selector.as_ref().map(|s| s.text().to_owned());
                    attachment.owns_groups = options.owns_groups;
                    link.leader = self.core.leader_of(queue, link.partition);
                }
                let reply = self.core.send(
                    link.leader,
                    (queue, link.partition),
                    QueueCall::Consumer(call),
                );
                self.replies
                    .push(reply.map(move |reply| (at, number, reply)).boxed());
            }
        }
    }

    /// Reports a drain and the subscription's start and end, once all leaders have confirmed them.
    fn report(&mut self) {
        if !self.drains.is_empty()
            && (!self.is_subscribed || self.links.iter().all(Link::is_drained))
        {
            self.credit = Allowance::default();
            self.links.iter_mut().for_each(Link::end_drain);
            for responder in self.drains.drain(..) {
                let _ = responder.send(Ok(()));
            }
        }
        let has_started =
            || self.identity.options.is_pull || self.links.iter().all(|l| l.is_confirmed);
        if let Some(started) = self.started.take_if(|_| has_started()) {
            let _ = started.send(Ok(()));
        }
        if let Some(reason) = self
            .ending
            .take_if(|_| self.links.iter().all(|l| !l.is_subscribed))
        {
            self.emit(ConsumerEvent::Ended(reason));
        }
    }

    fn emit(&self, event: ConsumerEvent) {
        let _ = self.events.send((self.identity.options.token, event));
    }

    fn link_of(&self, partition: i32) -> Option<usize> {
        let at = usize::try_from(partition - self.links[0].partition).ok()?;
        (at < self.links.len()).then_some(at)
    }

    fn on_request(&mut self, request: Request) {
        match request {
            Request::Grant(credit) => self.credit.add(credit),
            Request::Drain(responder) => self.drains.push(responder),
            Request::Get(responder) => match self.permit() {
                Ok(_) => {
                    self.check();
                    self.intake.check_quota(&self.core, &self.identity.client);
                    self.gets.push_back(responder);
                }
                Err(error) => drop(responder.send(Err(error))),
            },
            Request::Settle(outcomes, responder) => {
                let Some(at) = outcomes
                    .first()
                    .and_then(|(id, _)| self.link_of(id.partition))
                else {
                    return drop(responder.send(Ok(())));
                };
                let mut has_lost = false;
                for (id, outcome) in outcomes {
                    let is_final = matches!(outcome, Outcome::Accept | Outcome::Reject);
                    has_lost |= self.links[at].take_lost(id) && is_final;
                    self.links[at].settle(id, outcome);
                }
                match has_lost {
                    true => drop(responder.send(Err(unavailable(&self.identity.queue, LAPSED)))),
                    false => self.links[at].await_settled(responder),
                }
            }
            Request::Cancel => self.unsubscribe(EndReason::Cancelled),
            Request::Close(sent, closer) => {
                for (link, sent) in self.links.iter_mut().zip(sent.iter().cycle()) {
                    link.return_held(|id| sent.contains(&id));
                }
                self.closers.push(closer);
                self.close();
            }
        }
    }

    fn unsubscribe(&mut self, reason: EndReason) {
        if std::mem::take(&mut self.is_subscribed) {
            self.ending = Some(reason);
        }
    }

    fn close(&mut self) {
        (self.is_closing, self.is_subscribed) = (true, false);
        (self.links.iter_mut()).for_each(|link| link.return_held(|_| true));
    }

    fn permit(&self) -> Result<DeliveryPermit> {
        let Identity {
            client,
            queue,
            options,
            ..
        } = &self.identity;
        self.core.with_gate(client, "Consume", |gate| {
            gate.permit_consumer(queue, client.protocol, options.exchange.as_deref())
        })
    }

    /// Ends the subscription, and the requests that wait, with an error.
    fn fail(&mut self, error: Error) {
        for responder in self.gets.drain(..) {
            let _ = responder.send(Err(error.clone()));
        }
        if let Some(started) = self.started.take() {
            let _ = started.send(Err(error));
            return self.close();
        }
        self.unsubscribe(match error {
            Error::NotFound { .. } => EndReason::QueueDeleted,
            error => EndReason::Failed(error),
        });
    }

    fn lose_leases(&mut self, at: usize, reason: &str) {
        let error = unavailable(&self.identity.queue, reason);
        self.links[at].lose_leases(error.clone(), Instant::now());
        self.fail(error);
        self.links[at].is_closed |= self.is_closing;
    }

    /// Adds a link for each partition that the topic has gained.
    fn follow_growth(&mut self) {
        let (broker, queue) = (&self.core.broker, &self.identity.queue);
        let end = partitions_of(&broker.cluster.metadata.load(), queue).end;
        for partition in self.links.last().map_or(end, |last| last.partition + 1)..end {
            self.links.push(Link::new(partition, Instant::now()));
            if let Some(group) = self.core.raft_group(queue, partition) {
                broker.queues.inboxes.watch(&self.identity.holder, group);
            }
        }
    }

    /// Checks for a revoked permission, for new partitions, and for leaders that have changed
    /// without a notice.
    fn check(&mut self) {
        if !self.is_closing {
            self.follow_growth();
        }
        if self.is_subscribed
            && let Err(error) = self
                .permit()
                .and_then(|_| self.subscribed.check(&self.core, &self.identity.queue))
        {
            self.fail(error);
        }
        for at in 0..self.links.len() {
            let link = &self.links[at];
            if link.is_attached
                && link.leader != self.core.leader_of(&self.identity.queue, link.partition)
            {
                self.detach(at, "its leader has changed");
            }
        }
    }

    fn detach(&mut self, at: usize, reason: &str) {
        let (now, queue) = (Instant::now(), &self.identity.queue);
        let link = &mut self.links[at];
        let is_overdue = link
            .failing_since
            .is_some_and(|since| now - since >= UNREACHABLE_TIMEOUT);
        let (result, error) = match self.core.is_deleted(queue) {
            true => (Ok(()), not_found(queue)),
            false if is_overdue => (Err(unavailable(queue, reason)), unavailable(queue, reason)),
            false => return link.detach(now),
        };
        link.abandon(&result, now);
        self.fail(error);
        self.links[at].is_closed |= self.is_closing;
    }

    fn on_reply(&mut self, at: usize, number: u64, reply: QueueReply) {
        let link = &mut self.links[at];
        match reply.status() {
            _ if !link.is_awaited(number) => {}
            QueueStatus::Ok => {
                if link.succeeded(number, reply.pushes) == ConsumerAction::Get {
                    self.on_get(at, reply);
                }
            }
            QueueStatus::ExclusiveUse => {
                link.detach(Instant::now());
                self.fail(Error::ExclusiveUse(
                    self.identity.queue.definition.name.clone(),
                ));
            }
            // A passive queue cannot be consumed, and stays passive for longer than a retry waits.
            QueueStatus::Gone | QueueStatus::Invalid => self.lose_leases(at, &reply.reason),
            _ => self.detach(at, &reply.reason),
        }
    }

    fn on_get(&mut self, at: usize, mut reply: QueueReply) {
        let records = std::mem::take(&mut reply.records);
        let permit = match self.permit() {
            Ok(permit) => permit,
            Err(error) => return self.refuse(at, &records, error),
        };
        let Some(mut found) = self.accept(&permit, at, records) else {
            return;
        };
        let found = found.pop();
        self.get_link = (at + 1) % self.links.len();
        self.empty_links += 1;
        if found.is_none() && self.empty_links < self.links.len() {
            return;
        }
        self.empty_links = 0;
        let id = found.as_ref().map(|delivery| delivery.id);
        let result = found.map(|found| (found, reply.counts.unwrap_or_default().ready));
        let responder = self.gets.pop_front().filter(|_| !self.is_closing);
        let is_sent = responder.is_some_and(|responder| responder.send(Ok(result)).is_ok());
        if let Some(id) = id {
            self.links[at].hold(id);
            if !is_sent {
                self.links[at].settle(id, Outcome::Unsent);
            }
        }
    }

    /// Returns records that the client may no longer get, and ends the consumer.
    fn refuse(&mut self, at: usize, records: &[DeliveredRecord], error: Error) {
        let link = &mut self.links[at];
        for record in records {
            let id = DeliveryId {
                partition: link.partition,
                offset: record.offset,
                count: record.deliveries as u16,
            };
            link.hold(id);
            link.settle(id, Outcome::Unsent);
        }
        self.fail(error);
    }

    /// Turns pushed records into deliveries. Returns `None` if there is no memory for them. The
    /// link's next session then returns these records and all later ones to the queue, so that the
    /// messages keep their order.
    fn accept(
        &mut self,
        permit: &DeliveryPermit,
        at: usize,
        records: Vec<DeliveredRecord>,
    ) -> Option<Vec<Delivery>> {
        if records.is_empty() {
            return Some(Vec::new());
        }
        let (link, account) = (&mut self.links[at], &self.identity.client.account);
        let Some(charge) = self.intake.take(account, memory_bytes(&records)) else {
            link.detach(Instant::now());
            link.has_refused = true;
            return None;
        };
        Some(deliveries(permit, link.partition, records, charge))
    }

    fn on_notice(&mut self, notice: Notice) {
        let Notice::Push(push) = notice else {
            return self.check();
        };
        let Some(at) = self.link_of(push.partition) else {
            return;
        };
        let link = &mut self.links[at];
        if push.is_timed_out {
            link.abandon(&Ok(()), Instant::now());
            (self.links.iter_mut()).for_each(|link| link.return_held(|_| true));
            (self.is_subscribed, self.ending) = (false, Some(EndReason::TimedOut));
        } else if link.is_attached && !link.is_closed && push.session == link.session {
            match push.sequence > 0 && link.count_push(push.sequence) {
                true => self.deliver(at, push),
                false => self.detach(at, "its leader has ended the session"),
            }
        }
    }

    fn deliver(&mut self, at: usize, push: Push) {
        let permit = match self.permit() {
            Ok(permit) => permit,
            Err(error) => {
                for record in &push.records {
                    self.links[at].spend(record.fields.len() as u64);
                }
                return self.refuse(at, &push.records, error);
            }
        };
        let Some(mut deliveries) = self.accept(&permit, at, push.records) else {
            return;
        };
        let link = &mut self.links[at];
        deliveries.retain(|delivery| {
            link.spend(delivery.bytes);
            link.hold(delivery.id);
            let is_wanted = self.credit.is_left() && !self.is_closing;
            match is_wanted {
                true => self.credit.spend(delivery.bytes),
                false => link.settle(delivery.id, Outcome::Unsent),
            }
            is_wanted
        });
        if !deliveries.is_empty() {
            self.emit(ConsumerEvent::Deliveries(deliveries));
        }
    }
}

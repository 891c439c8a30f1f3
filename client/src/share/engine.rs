//! The background task of a share consumer. It sends heartbeats, keeps one request in flight to
//! each leader that it reads from, and sends acknowledgements.
//!
//! The task owns all mutable state and waits only for events. Its decisions are made on the plain
//! data in `session`, `in_flight` and `prefetch`.

use super::appetite::Appetite;
use super::config::ShareConfig;
use super::exchange::{Caller, Done, exchange};
use super::job::Book;
use super::ledger::Place;
use super::member::{Assignment, Member};
use super::ready::Ready;
use super::session::{Session, Wish};
use crate::cluster::Cluster;
use crate::error::{Error, Result};
use crate::retry::Backoff;
use futures_util::future::BoxFuture;
use futures_util::stream::{FuturesUnordered, StreamExt};
use kafka_protocol::messages::ShareGroupHeartbeatResponse;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;
use tokio::time::{Instant, sleep_until, timeout_at};

/// How often acquisition locks, which last for seconds, are checked.
const TEND_EVERY: Duration = Duration::from_millis(100);
/// The check interval while no locks are held.
const LOOK_EVERY: Duration = Duration::from_secs(1);
/// The time limit for closing sessions and leaving the group.
const CLOSE_LIMIT: Duration = Duration::from_secs(10);

pub(super) struct Engine {
    cluster: Cluster,
    config: Arc<ShareConfig>,
    ready: Arc<Ready>,
    member: Member,
    assignment: Assignment,
    /// The share sessions, by leader ID.
    sessions: BTreeMap<i32, Session>,
    /// The partitions that are skipped until the next metadata refresh.
    troubled: BTreeSet<Place>,
    events: FuturesUnordered<BoxFuture<'static, Event>>,
    appetite: Appetite,
    /// When the next heartbeat is due; `None` while one is in flight.
    beat_at: Option<Instant>,
    tend_at: Instant,
    refresh_at: Option<Instant>,
    refreshing: bool,
    /// The backoff between metadata refreshes and between failed heartbeats.
    backoff: Backoff,
    /// When a request last succeeded.
    well_at: Instant,
}

/// The completion of a background operation.
enum Event {
    Beaten(Result<ShareGroupHeartbeatResponse>),
    Refreshed(Result<()>),
    Done(Box<Done>),
}

/// Notifies waiting callers when the engine ends, however it ends.
struct Ending(Arc<Ready>);

impl Drop for Ending {
    fn drop(&mut self) {
        self.0.end();
    }
}

impl Engine {
    pub(super) fn new(
        cluster: Cluster,
        config: ShareConfig,
        ready: Arc<Ready>,
        topics: Vec<String>,
    ) -> Engine {
        let now = Instant::now();
        Engine {
            member: Member::new(&cluster, &config.group_id, topics),
            appetite: Appetite::new(config.records_max),
            backoff: Backoff::new(cluster.config()),
            cluster,
            config: Arc::new(config),
            ready,
            assignment: Assignment::new(),
            sessions: BTreeMap::new(),
            troubled: BTreeSet::new(),
            events: FuturesUnordered::new(),
            beat_at: Some(now),
            tend_at: now,
            refresh_at: None,
            refreshing: false,
            well_at: now,
        }
    }

    /// Runs until the consumer is closed, then closes the sessions and leaves the group.
    pub(super) async fn run(mut self) {
        let _ending = Ending(self.ready.clone());
        while !self.ready.is_closing() {
            self.step().await;
        }
        let deadline = Instant::now() + CLOSE_LIMIT.min(self.cluster.config().call_timeout);
        self.ready.clear();
        // The application has seen the remaining records, so their deliveries count.
        for session in self.sessions.values() {
            session.book.ledger.lock().release_all(Instant::now());
        }
        self.assignment.clear();
        self.plan();
        while !self.sessions.is_empty() {
            if timeout_at(deadline, self.step()).await.is_err() {
                break;
            }
        }
        if let Ok(Err(error)) = timeout_at(deadline, self.member.leave()).await {
            tracing::debug!("cannot leave the share group: {error}");
        }
    }

    async fn step(&mut self) {
        let until = self.look();
        if self.ready.is_closing() && self.sessions.is_empty() {
            return;
        }
        tokio::select! {
            Some(event) = self.events.next(), if !self.events.is_empty() => self.handle(event),
            () = self.ready.wake.notified() => {}
            () = sleep_until(until) => {}
        }
    }

    /// Starts all work that is due, and returns the next wake-up time.
    fn look(&mut self) -> Instant {
        let now = Instant::now();
        if self.beat_at.is_some_and(|at| at <= now) && !self.ready.is_closing() {
            self.beat_at = None;
            let beat = self.member.beat();
            self.events
                .push(Box::pin(async move { Event::Beaten(beat.await) }));
        }
        if self.tend_at <= now {
            self.tend_at = now + LOOK_EVERY;
            for session in self.sessions.values() {
                let mut ledger = session.book.ledger.lock();
                ledger.tend(now);
                if ledger.holds_any() {
                    self.tend_at = now + TEND_EVERY;
                }
            }
            self.look_after_overdue(now);
        }
        if self.refresh_at.is_some_and(|at| at <= now) && !self.refreshing {
            self.refreshing = true;
            self.refresh_at = None;
            let (cluster, topics) = (self.cluster.clone(), self.member.topics().to_vec());
            self.events.push(Box::pin(async move {
                Event::Refreshed(cluster.existing_topics(&topics).await.map(|_| ()))
            }));
        }
        self.ask(now);
        let refresh_at = self.refresh_at.filter(|_| !self.refreshing);
        let times = [self.beat_at, refresh_at, Some(self.tend_at)];
        times.into_iter().flatten().min().unwrap_or(now)
    }

    /// Schedules a metadata refresh when a request is overdue. A hung leader keeps its connection
    /// open while its partitions may move to another broker.
    fn look_after_overdue(&mut self, now: Instant) {
        let patience = self.config.wait_max + self.cluster.config().metadata_timeout / 2;
        for session in self.sessions.values_mut() {
            if !session.late && session.busy.is_some_and(|since| now - since > patience) {
                session.late = true;
                self.refresh_at = Some(now);
            }
        }
    }

    /// Sends the next request to every leader that has none in flight.
    fn ask(&mut self, now: Instant) {
        let (asking, ready) = self.ready.demand();
        let wanted = self.appetite.wants(asking, ready, now);
        let leaders = self.sessions.values().filter(|s| !s.wanted.is_empty());
        let wish = Wish {
            // Round up, because any one of the leaders may be the one with records.
            records: wanted.div_ceil(leaders.count().max(1)),
            strict: self.config.strict || !self.appetite.is_full(),
            wait: self.config.wait_max,
            closing: self.ready.is_closing(),
        };
        for (&leader, session) in &mut self.sessions {
            let Some((epoch, ask, lot)) = session.next(wish, now) else {
                continue;
            };
            let caller = Caller {
                group: self.member.group(),
                member: self.member.id.clone(),
                leader,
                epoch,
            };
            let (cluster, config) = (self.cluster.clone(), self.config.clone());
            let exchange = exchange(cluster, config, caller, ask, lot);
            self.events.push(Box::pin(
                async move { Event::Done(Box::new(exchange.await)) },
            ));
        }
        self.sessions.retain(|_, session| !session.is_over());
    }

    fn handle(&mut self, event: Event) {
        match event {
            Event::Beaten(Ok(response)) => {
                self.well();
                if let Some(assignment) = self.member.learn(response) {
                    self.assignment = assignment;
                    self.plan();
                }
                let has_partitions = self.assignment.iter().any(|(_, p)| !p.is_empty());
                self.beat_at = Some(Instant::now() + self.member.pause(has_partitions));
            }
            Event::Beaten(Err(error)) => {
                let anew = self.member.trouble(&error);
                let pause = self.backoff.after(&error);
                let pause = if anew { Duration::ZERO } else { pause };
                self.beat_at = Some(Instant::now() + pause);
                if !anew {
                    self.want_refresh();
                    self.failed(error);
                }
            }
            Event::Refreshed(told) => {
                self.refreshing = false;
                match told {
                    Ok(()) => {
                        self.troubled.clear();
                        self.plan();
                    }
                    Err(error) => {
                        self.want_refresh();
                        self.failed(error);
                    }
                }
            }
            Event::Done(done) => self.done(*done),
        }
    }

    fn done(&mut self, done: Done) {
        let leader = done.leader;
        let Some(session) = self.sessions.get_mut(&leader) else {
            return;
        };
        let now = Instant::now();
        let outcome = session.done(done, now);
        if let Some(error) = outcome.failure {
            tracing::debug!("share session with broker {leader}: {error}");
            self.troubled.extend(session.wanted.keys());
            self.plan();
            self.failed(error);
            return;
        }
        if !outcome.jobs.is_empty() {
            self.appetite.fed(now);
            self.tend_at = self.tend_at.min(now + TEND_EVERY);
        }
        self.ready.put(outcome.jobs);
        for error in outcome.damages {
            self.ready.fail(error);
        }
        if outcome.troubles.is_empty() {
            return self.well();
        }
        for (place, error) in outcome.troubles {
            tracing::debug!("share group {}: {error}", self.config.group_id);
            self.troubled.insert(place);
            self.failed(error);
        }
        self.plan();
    }

    fn well(&mut self) {
        self.well_at = Instant::now();
        // Keep the backoff while a refresh is pending. Otherwise successes at other brokers would
        // cause back-to-back refreshes for an unavailable leader.
        if self.refresh_at.is_none() && !self.refreshing {
            self.backoff.reset();
        }
    }

    /// Handles an error. It is reported to waiting callers if it is not retriable, or if no request
    /// has succeeded for the call timeout.
    fn failed(&mut self, error: Error) {
        let waited = self.well_at.elapsed();
        let may_pass = error.wants_metadata() || error.is_unknown_topic();
        if !may_pass {
            return self.ready.fail(error);
        }
        if waited > self.cluster.config().call_timeout {
            self.well_at = Instant::now();
            self.ready.fail(Error::Timeout {
                what: format!("acquire records of share group {:?}", self.config.group_id),
                waited_ms: waited.as_millis() as u64,
                last: error.to_string(),
            });
        }
    }

    fn want_refresh(&mut self) {
        let at = Instant::now() + self.backoff.next();
        self.refresh_at = Some(self.refresh_at.map_or(at, |other| other.min(at)));
    }

    /// Distributes the assigned partitions over the sessions of their leaders.
    fn plan(&mut self) {
        for session in self.sessions.values_mut() {
            session.wanted.clear();
        }
        let metadata = self.cluster.metadata();
        let mut incomplete = false;
        for (topic_id, partitions) in &self.assignment {
            let mut topics = self.member.topics().iter();
            let topic = topics.find_map(|name| {
                let topic = metadata.topics.get(name)?;
                (topic.uuid() == *topic_id).then_some(topic)
            });
            let Some(topic) = topic else {
                incomplete = true;
                continue;
            };
            let name: Arc<str> = topic.name.as_str().into();
            for &partition in partitions {
                let place = (*topic_id, partition);
                let leader = topic.partition(partition).and_then(|p| p.leader);
                let Some(leader) = leader.filter(|_| !self.troubled.contains(&place)) else {
                    incomplete = true;
                    continue;
                };
                let session = self.sessions.entry(leader).or_insert_with(|| {
                    let book = Book::new(self.ready.wake.clone(), self.config.hook.clone());
                    Session::new(Arc::new(book))
                });
                session.wanted.insert(place, name.clone());
            }
        }
        if incomplete {
            self.want_refresh();
        }
    }
}

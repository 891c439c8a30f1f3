//! The background task of a share consumer. It sends heartbeats, keeps one request in flight to
//! each leader that it reads from, and sends acknowledgements.
//!
//! The task owns all mutable state and waits only for events. Its decisions are made on the plain
//! data in `session`, `in_flight` and `prefetch`.

use super::config::ShareConfig;
use super::in_flight::PartitionKey;
use super::job::SharedSession;
use super::member::{Assignment, Member};
use super::prefetch::Prefetch;
use super::ready::Ready;
use super::request::{CompletedRequest, RequestContext, send_request};
use super::session::{FetchParams, Session};
use crate::cluster::Cluster;
use crate::error::{Error, Result};
use crate::retry::Backoff;
use crate::waits::WaitReporter;
use futures_util::future::BoxFuture;
use futures_util::stream::{FuturesUnordered, StreamExt};
use kafka_protocol::messages::ShareGroupHeartbeatResponse;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;
use tokio::time::{Instant, sleep_until, timeout_at};

/// How often acquisition locks, which last for seconds, are checked.
const LOCK_CHECK_INTERVAL: Duration = Duration::from_millis(100);
/// The check interval while no locks are held.
const IDLE_CHECK_INTERVAL: Duration = Duration::from_secs(1);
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
    failed_partitions: BTreeSet<PartitionKey>,
    events: FuturesUnordered<BoxFuture<'static, Event>>,
    prefetch: Prefetch,
    /// When the next heartbeat is due; `None` while one is in flight, and after the last one.
    heartbeat_at: Option<Instant>,
    lock_check_at: Instant,
    refresh_at: Option<Instant>,
    refreshing: bool,
    /// The backoff between metadata refreshes and between failed heartbeats.
    backoff: Backoff,
    /// When a request last succeeded.
    last_success_at: Instant,
    /// When a leader first failed to read its log, if no record has arrived since.
    unreadable_since: Option<Instant>,
}

/// The completion of a background operation.
enum Event {
    Heartbeat(Result<ShareGroupHeartbeatResponse>),
    Refreshed(Result<()>),
    Done(Box<CompletedRequest>),
}

/// Notifies waiting callers when the engine ends, however it ends.
struct EndGuard(Arc<Ready>);

impl Drop for EndGuard {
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
            prefetch: Prefetch::new(config.records_max),
            backoff: Backoff::new(cluster.config()),
            cluster,
            config: Arc::new(config),
            ready,
            assignment: Assignment::new(),
            sessions: BTreeMap::new(),
            failed_partitions: BTreeSet::new(),
            events: FuturesUnordered::new(),
            heartbeat_at: Some(now),
            lock_check_at: now,
            refresh_at: None,
            refreshing: false,
            last_success_at: now,
            unreadable_since: None,
        }
    }

    /// Runs until the consumer is closed, then closes the sessions and leaves the group.
    pub(super) async fn run(mut self) {
        let _end_guard = EndGuard(self.ready.clone());
        while !self.ready.is_closing() {
            self.step().await;
        }
        let deadline = Instant::now() + CLOSE_LIMIT.min(self.cluster.config().call_timeout);
        self.ready.clear();
        // The application has seen the remaining records, so their deliveries count.
        for session in self.sessions.values() {
            session.shared.in_flight.lock().release_all(Instant::now());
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
        let until = self.poll_timers();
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
    fn poll_timers(&mut self) -> Instant {
        let now = Instant::now();
        // Every due timer is cleared, even if its work is skipped. It would otherwise wake the task
        // again at once.
        if self.heartbeat_at.take_if(|at| *at <= now).is_some() && !self.ready.is_closing() {
            let beat = self.member.heartbeat();
            self.events
                .push(Box::pin(async move { Event::Heartbeat(beat.await) }));
        }
        if self.lock_check_at <= now {
            self.lock_check_at = now + IDLE_CHECK_INTERVAL;
            for session in self.sessions.values() {
                let mut in_flight = session.shared.in_flight.lock();
                in_flight.check_locks(now);
                if in_flight.has_acquired() {
                    self.lock_check_at = now + LOCK_CHECK_INTERVAL;
                }
            }
            self.check_overdue(now);
        }
        if self.refresh_at.is_some_and(|at| at <= now) && !self.refreshing {
            self.refreshing = true;
            self.refresh_at = None;
            let (cluster, topics) = (self.cluster.clone(), self.member.topics().to_vec());
            self.events.push(Box::pin(async move {
                Event::Refreshed(cluster.existing_topics(&topics).await.map(|_| ()))
            }));
        }
        self.send_requests(now);
        let refresh_at = self.refresh_at.filter(|_| !self.refreshing);
        let times = [self.heartbeat_at, refresh_at, Some(self.lock_check_at)];
        let until = times.into_iter().flatten().min().unwrap_or(now);
        debug_assert!(until > now, "a due timer was left set");
        until
    }

    /// Schedules a metadata refresh when a request is overdue. A hung leader keeps its connection
    /// open while its partitions may move to another broker.
    fn check_overdue(&mut self, now: Instant) {
        let grace = self.config.wait_max + self.cluster.config().metadata_timeout / 2;
        for session in self.sessions.values_mut() {
            if !session.is_overdue && session.sent_at.is_some_and(|since| now - since > grace) {
                session.is_overdue = true;
                self.refresh_at = Some(now);
            }
        }
    }

    /// Sends the next request to every leader that has none in flight.
    fn send_requests(&mut self, now: Instant) {
        let (demand, ready) = self.ready.demand();
        let records_needed = self.prefetch.records_to_fetch(demand, ready, now);
        let leaders = self.sessions.values().filter(|s| !s.desired.is_empty());
        let params = FetchParams {
            // Round up, because any one of the leaders may be the one with records.
            records: records_needed.div_ceil(leaders.count().max(1)),
            strict: self.config.strict || !self.prefetch.is_full(),
            wait: self.config.wait_max,
            closing: self.ready.is_closing(),
        };
        for (&leader, session) in &mut self.sessions {
            let Some((epoch, request, acks)) = session.next(params, now) else {
                continue;
            };
            let caller = RequestContext {
                group: self.member.group(),
                member: self.member.id.clone(),
                leader,
                epoch,
            };
            let (cluster, config) = (self.cluster.clone(), self.config.clone());
            let exchange = send_request(cluster, config, caller, request, acks);
            self.events.push(Box::pin(
                async move { Event::Done(Box::new(exchange.await)) },
            ));
        }
        self.sessions.retain(|_, session| !session.is_over());
    }

    fn handle(&mut self, event: Event) {
        match event {
            Event::Heartbeat(Ok(response)) => {
                self.on_success();
                if let Some(assignment) = self.member.on_response(response) {
                    self.assignment = assignment;
                    self.plan();
                }
                let has_partitions = self.assignment.iter().any(|(_, p)| !p.is_empty());
                self.heartbeat_at = Some(Instant::now() + self.member.next_delay(has_partitions));
            }
            Event::Heartbeat(Err(error)) => {
                let must_rejoin = self.member.on_error(&error);
                let pause = self.backoff.after(&error);
                let pause = if must_rejoin { Duration::ZERO } else { pause };
                self.heartbeat_at = Some(Instant::now() + pause);
                if !must_rejoin {
                    self.schedule_refresh();
                    self.on_error(error);
                }
            }
            Event::Refreshed(result) => {
                self.refreshing = false;
                match result {
                    Ok(()) => {
                        self.failed_partitions.clear();
                        self.plan();
                    }
                    Err(error) => {
                        self.schedule_refresh();
                        self.on_error(error);
                    }
                }
            }
            Event::Done(completed) => self.on_request_done(*completed),
        }
    }

    fn on_request_done(&mut self, completed: CompletedRequest) {
        let leader = completed.leader;
        let Some(session) = self.sessions.get_mut(&leader) else {
            return;
        };
        let now = Instant::now();
        let outcome = session.complete(completed, now);
        if let Some(error) = outcome.failure {
            tracing::debug!("share session with broker {leader}: {error}");
            self.failed_partitions.extend(session.desired.keys());
            self.plan();
            self.on_error(error);
            return;
        }
        if !outcome.jobs.is_empty() {
            self.unreadable_since = None;
            self.prefetch.on_records(now);
            self.lock_check_at = self.lock_check_at.min(now + LOCK_CHECK_INTERVAL);
        }
        self.ready.put(outcome.jobs);
        for error in outcome.decode_errors {
            self.ready.fail(error);
        }
        if outcome.partition_errors.is_empty() {
            return self.on_success();
        }
        for (key, error) in outcome.partition_errors {
            tracing::debug!("share group {}: {error}", self.config.group_id);
            // Other requests keep succeeding, so the queue would only appear to be empty.
            if error.is_storage_error() {
                let since = *self.unreadable_since.get_or_insert(now);
                WaitReporter::new(self.cluster.config()).report_retry(since, &error);
            }
            self.failed_partitions.insert(key);
            self.on_error(error);
        }
        self.plan();
    }

    fn on_success(&mut self) {
        self.last_success_at = Instant::now();
        // Keep the backoff while a refresh is pending. Otherwise successes at other brokers would
        // cause back-to-back refreshes for an unavailable leader.
        if self.refresh_at.is_none() && !self.refreshing {
            self.backoff.reset();
        }
    }

    /// Handles an error. It is reported to waiting callers if it is not retriable, or if no request
    /// has succeeded for the call timeout.
    fn on_error(&mut self, error: Error) {
        let waited = self.last_success_at.elapsed();
        let is_retriable = error.needs_metadata_refresh() || error.is_unknown_topic();
        if !is_retriable {
            return self.ready.fail(error);
        }
        if waited > self.cluster.config().call_timeout {
            self.last_success_at = Instant::now();
            self.ready.fail(Error::Timeout {
                what: format!("acquire records of share group {:?}", self.config.group_id),
                waited_ms: waited.as_millis() as u64,
                last: error.to_string(),
            });
        }
    }

    fn schedule_refresh(&mut self) {
        let at = Instant::now() + self.backoff.next();
        self.refresh_at = Some(self.refresh_at.map_or(at, |other| other.min(at)));
    }

    /// Distributes the assigned partitions over the sessions of their leaders.
    fn plan(&mut self) {
        for session in self.sessions.values_mut() {
            session.desired.clear();
        }
        let metadata = self.cluster.metadata();
        let mut incomplete = false;
        for (topic_id, partitions) in &self.assignment {
            let mut topics = self.member.topics().iter();
            let topic = topics.find_map(|name| {
                let topic = metadata.topic(name)?;
                (topic.uuid() == *topic_id).then_some(topic)
            });
            let Some(topic) = topic else {
                incomplete = true;
                continue;
            };
            let name: Arc<str> = topic.name.as_str().into();
            for &partition in partitions {
                let key = (*topic_id, partition);
                let leader = topic.partition(partition).and_then(|p| p.leader);
                let Some(leader) = leader.filter(|_| !self.failed_partitions.contains(&key)) else {
                    incomplete = true;
                    continue;
                };
                let session = self.sessions.entry(leader).or_insert_with(|| {
                    let shared =
                        SharedSession::new(self.ready.wake.clone(), self.config.hook.clone());
                    Session::new(Arc::new(shared))
                });
                session.desired.insert(key, name.clone());
            }
        }
        if incomplete {
            self.schedule_refresh();
        }
    }
}

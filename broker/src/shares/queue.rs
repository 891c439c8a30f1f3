//! A share partition: the state of one share group in one partition.
//!
//! `state` is the state machine, parameterized by `config`. `batches` reads records from the log,
//! `committed` waits for replication, `deferred_acks` buffers acknowledgements for the next change,
//! `waiters` queues waiting members, `early_acquire` serves them batches that are still being
//! replicated, and `timers` expires locks and backoffs.
//!
//! This module ties them together. Each change is applied and proposed under the state lock, so
//! changes reach the log in the order in which they were made. A change does not wait for the
//! previous one to be committed, but the response to the client does.

mod ahead;
mod aside;
mod asks;
mod backlog;
mod batches;
mod clock;
mod committed;
mod line;
mod rules;
mod state;
mod status;

pub use ahead::Given;
pub use aside::Unwritten;
pub use asks::{
    AcknowledgeType, Acknowledgement, Acquired, AcquiredRange, Appetite, Dead, QueueRun,
    QueueStatus,
};
pub use committed::Committed;
pub use line::{InLine, Waiting};

use super::dead_letters::Source;
use super::isolation::{self, Suspects};
use super::{ShareError, Shares};
use crate::cluster::Cluster;
use crate::metadata::features::SHARE_VERSION;
use crate::partitions::find::Found;
use aside::Aside;
use batches::{Batches, Looking};
use futures_util::future::BoxFuture;
use line::Line;
use parking_lot::{Mutex, MutexGuard};
use rules::Rules;
use state::{Moment, State, Wants};
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Arc, Weak};
use tidelog_replication::{GroupId, Partition, Role, Waiters};
use tidelog_storage::error::StorageError;
use tidelog_storage::log::{Run, ShareChange, ShareProgress, ShareState, ShareStep};
use tidelog_values::clock::now_ms;
use tokio::sync::Notify;
use tokio::time::Instant;

/// First `share.version` with dead letters.
const FIRST_WITH_DEAD_LETTERS: i16 = 2;

/// Identifies a share partition and gives it access to the broker.
pub(super) struct Place {
    pub shares: Weak<Shares>,
    pub cluster: Arc<Cluster>,
    pub partition: Arc<Partition>,
    /// The leader epoch in which this broker leads the partition.
    pub epoch: i32,
    /// The topic, partition and group.
    pub source: Source,
}

/// The state of one share group in one partition.
pub struct Queue {
    place: Place,
    state: Mutex<State>,
    aside: Aside,
    /// Held while reading records to acquire, so that concurrent fetches do not read the same ones.
    looking: tokio::sync::Mutex<()>,
    /// Whether this instance has been discarded.
    over: AtomicBool,
    /// Members that wait for records. `waiters` holds those that are notified of every change.
    line: Line,
    waiters: Waiters,
    /// Wakes the timer task when something is due before its next scheduled run.
    alarm: Arc<Notify>,
    began: Instant,
    /// When the timer task runs next, in [`Moment::run_ms`].
    wakes_ms: AtomicU64,
    /// When the share partition was last used, on the same clock.
    used_ms: AtomicU64,
}

impl Queue {
    /// Creates a share partition that this broker has taken over, and starts its timer task.
    pub(super) fn start(place: Place, progress: ShareProgress) -> Arc<Queue> {
        let queue = Arc::new(Queue::of(place, progress, false));
        queue.tell_of_dead();
        clock::start(&queue);
        queue
    }

    /// Creates a read-only view. Operations that change state are forwarded to the active share
    /// partition.
    pub(super) fn view(place: Place, progress: ShareProgress) -> Arc<Queue> {
        let queue = Queue::of(place, progress, true);
        {
            let mut state = queue.state.lock();
            let lost = state.begin_log_at(queue.place.partition.log().log_start_offset());
            state.advance(&lost, &queue.rules(), queue.now());
        }
        Arc::new(queue)
    }

    fn of(place: Place, progress: ShareProgress, over: bool) -> Queue {
        let began = Instant::now();
        let now = Moment {
            run_ms: 0,
            wall_ms: now_ms(),
        };
        let rules = rules(&place);
        Queue {
            place,
            state: Mutex::new(State::new(progress, &rules, now)),
            aside: Aside::default(),
            looking: tokio::sync::Mutex::default(),
            over: AtomicBool::new(over),
            line: Line::default(),
            waiters: Waiters::default(),
            alarm: Arc::default(),
            began,
            wakes_ms: AtomicU64::new(0),
            used_ms: AtomicU64::new(0),
        }
    }

    /// Acquires the available records for `member`, possibly none, and resolves once that is
    /// committed. Calls are applied in order.
    ///
    /// # Errors
    /// Fails if the records cannot be read or this broker no longer leads the partition.
    pub async fn acquire(
        self: &Arc<Self>,
        member: &Arc<str>,
        appetite: Appetite,
    ) -> Result<Acquired, ShareError> {
        let Some((acquired, committed)) = self.hand_out(member, appetite).await? else {
            return Ok(Acquired::default());
        };
        committed.await?;
        Ok(acquired)
    }

    /// Like [`acquire`](Self::acquire), but returns before the commit, so that a fetch can acquire
    /// from several partitions concurrently. The records may be sent only after the commit.
    ///
    /// # Errors
    /// Fails like [`acquire`](Self::acquire).
    pub async fn hand_out(
        self: &Arc<Self>,
        member: &Arc<str>,
        appetite: Appetite,
    ) -> Result<Option<(Acquired, Committed)>, ShareError> {
        let _looking = self.looking.lock().await;
        self.take(member, appetite)
    }

    fn take(
        self: &Arc<Self>,
        member: &Arc<str>,
        appetite: Appetite,
    ) -> Result<Option<(Acquired, Committed)>, ShareError> {
        let rules = self.begin_use()?;
        let log = self.place.partition.log();
        let delay_ms = self.delay_ms();
        let mut reach = 0;
        loop {
            let places = {
                let mut state = self.state.lock();
                self.follow_log(&mut state);
                if state.end_pauses(self.now()) {
                    // The timer task will no longer see these backoffs expire, so wake the waiters
                    // here.
                    self.waiters.wake();
                }
                state.places(appetite.records, reach, &rules)
            };
            let looking = Looking {
                group: &self.place.source.group,
                committed: rules.committed,
                bytes_max: appetite.bytes,
                at_least_one: appetite.at_least_one,
            };
            let batches = match Batches::read(log, &places, looking) {
                Ok(batches) => batches,
                // The records were deleted from the log a moment ago.
                Err(StorageError::OffsetOutOfRange { offset, start, .. }) if offset < start => {
                    continue;
                }
                Err(error) => return Err(self.unreadable(&error, &places)),
            };
            let wants = Wants {
                member,
                appetite,
                delay_ms,
                log_end: log.log_end_offset(),
            };
            let mut state = self.state.lock();
            let now = self.now();
            let out = state.hand_out(&batches.found, wants, &rules, now);
            if out.step.is_empty() {
                self.mind_the_time(&state, now);
                return Ok(None);
            }
            let committed = self.decide(&mut state, out.step, &rules);
            drop(state);
            if !out.ranges.is_empty() {
                let acquired = Acquired {
                    records: batches.take(&out.batches),
                    ranges: out.ranges,
                    is_isolated: out.is_isolated,
                };
                return Ok(Some((acquired, committed)));
            }
            // Nothing was deliverable. Read further ahead, for example past a long aborted
            // transaction.
            reach = reach.max(appetite.records).saturating_mul(4);
        }
    }

    /// Applies the acknowledgements of `member` atomically. They take effect at the call and are
    /// committed when the future resolves.
    pub fn acknowledge(
        self: &Arc<Self>,
        member: &str,
        all: &[Acknowledgement],
    ) -> BoxFuture<'static, Result<(), ShareError>> {
        self.change(|state, rules, now| state.answer(member, all, rules, now))
    }

    /// Releases the records of a `member` whose session was lost.
    pub fn release(self: &Arc<Self>, member: &str) -> BoxFuture<'static, Result<(), ShareError>> {
        self.change(|state, rules, now| Ok(state.release(member, rules, now)))
    }

    /// Releases the records of a `member` that has closed its session.
    pub fn close(self: &Arc<Self>, member: &str) -> BoxFuture<'static, Result<(), ShareError>> {
        self.change(|state, rules, now| Ok(state.close(member, rules, now)))
    }

    pub(super) fn suspects(&self, member: &str) -> Suspects {
        self.state.lock().suspects(member, || self.rules())
    }

    /// Makes finished records available again. Returns the offsets that are no longer in the log.
    ///
    /// # Errors
    /// Fails if this broker no longer leads the partition.
    pub async fn offer_again(self: &Arc<Self>, offsets: &[i64]) -> Result<Vec<i64>, ShareError> {
        let queue = self.decider().await?;
        let mut offsets = offsets.to_vec();
        offsets.sort_unstable();
        offsets.dedup();
        let log = queue.place.partition.log();
        let there = crate::blocking::blocking(|| batches::still_there(log, &offsets));
        let there = there.map_err(|error| queue.unreadable(&error, &[]))?;
        let offered = queue.change(|state, _, _| Ok(state.offer_again(&there)));
        offered.await?;
        offsets.retain(|offset| there.binary_search(offset).is_err());
        Ok(offsets)
    }

    /// The first records whose dead letters are pending, in offset order. Includes only records
    /// whose state is committed.
    pub fn dead(&self) -> Vec<Dead> {
        /// The writer asks for more after writing these.
        const DEAD_MAX: usize = 1000;
        if self.state.lock().progress().counts().dead == 0 {
            return Vec::new();
        }
        let log = self.place.partition.log();
        let Some(committed) = log.share_progress(&self.place.source.group) else {
            return Vec::new();
        };
        let state = self.state.lock();
        let dead = committed.runs().flat_map(|run| match run.state {
            ShareState::Dead { deliveries, reason } => {
                let dead = move |offset| Dead {
                    offset,
                    deliveries,
                    reason,
                };
                Some((run.first..=run.last).map(dead))
            }
            _ => None,
        });
        let is_dead = |dead: &Dead| {
            let now = state.progress().state_of(dead.offset);
            matches!(now, ShareState::Dead { .. })
        };
        dead.flatten().filter(is_dead).take(DEAD_MAX).collect()
    }

    /// Archives records whose dead letters were `written`, or whose group no longer has a
    /// dead-letter topic. Ignores records that are not [`Dead`].
    pub fn buried(
        self: &Arc<Self>,
        offsets: &[i64],
        written: bool,
    ) -> BoxFuture<'static, Result<(), ShareError>> {
        let (queue, offsets) = (self.clone(), offsets.to_vec());
        Box::pin(async move {
            let queue = queue.decider().await?;
            let buried = queue.change(|state, _, _| Ok(state.bury(&offsets, written)));
            buried.await
        })
    }

    /// Notifies `waiter` whenever records may have become available: appended, released, or after a
    /// backoff or lock expired. Register first, then check, then wait. A member that accepts any
    /// record uses [`InLine`] instead.
    pub fn notify_on_change(&self, waiter: &Arc<Notify>) {
        self.place.partition.notify_on_change(waiter);
        self.waiters.register(waiter);
    }

    /// Computes a change with `decide`, then applies and replicates it.
    fn change(
        self: &Arc<Self>,
        decide: impl FnOnce(&mut State, &Rules, Moment) -> Result<ShareStep, ShareError>,
    ) -> BoxFuture<'static, Result<(), ShareError>> {
        match self.decided(decide) {
            Ok((mut state, step, rules)) => self.settle(&mut state, step, &rules),
            Err(error) => Box::pin(std::future::ready(Err(error))),
        }
    }

    /// Runs `decide` and returns its step together with the still locked state.
    fn decided(
        self: &Arc<Self>,
        decide: impl FnOnce(&mut State, &Rules, Moment) -> Result<ShareStep, ShareError>,
    ) -> Result<(MutexGuard<'_, State>, ShareStep, Rules), ShareError> {
        let rules = self.begin_use()?;
        let mut state = self.state.lock();
        self.follow_log(&mut state);
        let step = decide(&mut state, &rules, self.now())?;
        Ok((state, step, rules))
    }

    fn settle(
        self: &Arc<Self>,
        state: &mut State,
        step: ShareStep,
        rules: &Rules,
    ) -> BoxFuture<'static, Result<(), ShareError>> {
        // A repeated acknowledgement is a no-op, but the original may still be lost. So the
        // response waits for all changes in flight.
        match step.is_empty() && self.is_committed(state) {
            true => Box::pin(std::future::ready(Ok(()))),
            false => Box::pin(self.decide(state, step, rules)),
        }
    }

    /// Whether all applied changes are committed.
    fn is_committed(&self, state: &State) -> bool {
        let log = self.place.partition.log();
        log.share_version(&self.place.source.group) == Some(state.version())
    }

    /// Applies a step and proposes it together with the deferred acknowledgements.
    fn decide(self: &Arc<Self>, state: &mut State, step: ShareStep, rules: &Rules) -> Committed {
        let gives_up = |run: &Run| matches!(run.state, ShareState::Dead { .. });
        let gives_up = step.runs.iter().any(gives_up);
        let version = state.version();
        self.take_over(state, &step, rules);
        let (follows, step, askers) = self.aside.join(version, step);
        let proposal = self.place.partition.propose_share(&ShareChange::Advance {
            group: self.place.source.group.clone(),
            follows,
            step,
        });
        self.mind_the_time(state, self.now());
        Committed::new(self.clone(), proposal, gives_up, askers)
    }

    /// Applies a step to the in-memory state and wakes the affected waiters.
    fn take_over(&self, state: &mut State, step: &ShareStep, rules: &Rules) {
        let is_full = |state: &State| state.progress().counts().under_way() >= rules.under_way_max;
        let was_full = is_full(state);
        let now = self.now();
        if self.aside.is_empty() {
            state.advance(step, rules, now);
        } else {
            state.amend(step, rules, now);
        }
        let gives_back = |run: &Run| matches!(run.state, ShareState::Tried { .. });
        if step.runs.iter().any(gives_back) || (was_full && !is_full(state)) {
            self.waiters.wake();
        }
        self.offer_from(state, rules);
    }

    /// Wakes a waiting member if records are available.
    fn offer(&self) {
        self.offer_from(&self.state.lock(), &self.rules());
    }

    fn offer_from(&self, state: &State, rules: &Rules) {
        if state.has_some(self.place.partition.log().log_end_offset(), rules) {
            self.line.call();
        }
    }

    /// Archives the records below the log start offset.
    fn follow_log(self: &Arc<Self>, state: &mut State) {
        let lost = state.begin_log_at(self.place.partition.log().log_start_offset());
        if !lost.is_empty() {
            drop(self.decide(state, lost, &self.rules()));
        }
    }

    /// # Errors
    /// Fails if the share partition is no longer active.
    fn begin_use(&self) -> Result<Rules, ShareError> {
        if !self.is_deciding() {
            return Err(ShareError::Lost);
        }
        self.used_ms.store(self.now().run_ms, Ordering::Relaxed);
        Ok(self.rules())
    }

    /// When the share partition was last used, on the monotonic clock.
    #[cfg(test)]
    pub fn used_ms(&self) -> u64 {
        self.used_ms.load(Ordering::Relaxed)
    }

    /// The topic, partition and group.
    pub fn source(&self) -> &Source {
        &self.place.source
    }

    pub(super) fn partition_group(&self) -> GroupId {
        self.place.partition.spec().group
    }

    /// Whether this instance is the active share partition, as far as this broker knows.
    pub(super) fn is_deciding(&self) -> bool {
        let role = self.place.partition.role();
        let leads = matches!(role, Role::Leader { epoch, .. } if epoch == self.place.epoch);
        leads && !self.over.load(Ordering::Acquire)
    }

    /// Whether this instance is active for the given replica. The partition may have left this
    /// broker and returned as a new replica.
    pub(super) fn decides_for(&self, found: &Found) -> bool {
        Arc::ptr_eq(&self.place.partition, &found.partition) && self.is_deciding()
    }

    /// Discards the share partition. Waiters must look up its replacement.
    pub(super) fn end(&self) {
        if !self.over.swap(true, Ordering::AcqRel) {
            self.aside.lose();
            self.waiters.wake();
            self.line.call_all();
            self.alarm.notify_one();
        }
    }

    /// This share partition, or the active one if this is a read-only view.
    async fn decider(self: &Arc<Self>) -> Result<Arc<Queue>, ShareError> {
        if self.is_deciding() {
            return Ok(self.clone());
        }
        let shares = self.place.shares.upgrade().ok_or(ShareError::Lost)?;
        let known = shares.known(&self.place.source).await?;
        known.ok_or(ShareError::Lost)
    }

    fn tell_of_dead(&self) {
        if self.state.lock().progress().counts().dead > 0
            && let Some(shares) = self.place.shares.upgrade()
        {
            let source = &self.place.source;
            let (topic, partition) = (source.topic, source.partition);
            shares.dead_letters.wake(topic, partition, &source.group);
        }
    }

    fn unreadable(&self, error: &StorageError, places: &[(i64, i64)]) -> ShareError {
        tracing::error!("cannot read records for a share group: {error}");
        if let (StorageError::Corrupt { .. }, Some((first, _))) = (error, places.first()) {
            self.place.partition.mend(*first);
        }
        ShareError::Storage
    }

    fn now(&self) -> Moment {
        Moment {
            run_ms: self.began.elapsed().as_millis() as u64,
            wall_ms: now_ms(),
        }
    }

    fn rules(&self) -> Rules {
        rules(&self.place)
    }

    /// The topic's `message.delay.ms`.
    fn delay_ms(&self) -> i64 {
        let cluster = &self.place.cluster;
        let image = cluster.metadata.load();
        let topic = image.topic_by_id(self.place.source.topic);
        topic.map_or(0, |topic| cluster.settings().topic(topic).delay_ms)
    }
}

fn rules(place: &Place) -> Rules {
    let version = place.cluster.metadata.load().feature_level(SHARE_VERSION);
    let group = place.cluster.settings().group(&place.source.group);
    let stagger_ms = isolation::stagger_ms(&place.cluster);
    Rules::of(&group, version >= FIRST_WITH_DEAD_LETTERS, stagger_ms)
}

//! The task that serves one open partition of a queue.
//!
//! Each iteration applies the waiting commands to the engine, and proposes all their changes as one
//! step. The iteration's replies, pushes and dead letters are its effects: they leave the broker
//! when the step and all earlier ones are committed.

mod append;
mod calls;
mod ending;
mod purges;
mod pushes;
mod receivers;
mod republishing;

pub use append::proposal_reply;

use super::engine::Budget;
use super::outbox::LaneId;
use super::source::LogSource;
use super::{
    Engine, QueueManager, QueuePartition, RepublishJob, RepublishReport, not_leader, open,
};
use futures_util::future::BoxFuture;
use futures_util::stream::{FuturesOrdered, FuturesUnordered};
use futures_util::{FutureExt as _, StreamExt as _};
use receivers::Receivers;
use std::collections::{HashMap, VecDeque};
use std::pin::pin;
use std::sync::{Arc, LazyLock, Weak};
use std::time::Duration;
use tidelog_broker_cluster::partitions::find::LocalReplica;
use tidelog_broker_cluster::rpc::{Push, QueueCall, QueueReply};
use tidelog_broker_metadata::blocking::blocking;
use tidelog_budget::Charge;
use tidelog_messaging::Discards;
use tidelog_messaging::catalog::{Queue, Storage};
use tidelog_replication::{Partition, Role};
use tidelog_storage::log::{ShareChange, ShareProgress, ShareVersion};
use tidelog_values::clock::now_ms;
use tokio::sync::{Notify, mpsc, oneshot};
use tokio::time::{Instant, sleep_until};
use uuid::Uuid;

/// The most steps that are proposed but not committed. At this limit, the changes of several
/// iterations are proposed together.
const STEPS_IN_FLIGHT_MAX: usize = 3;
const COMMANDS_PER_ITERATION: usize = 1024;
/// The interval between ticks, which are the unit in which the engine measures a consumer's
/// silence.
const TICK: Duration = Duration::from_secs(5);
/// An empty queue without consumers is closed after this many ticks without a command.
const IDLE_TICKS_MAX: u32 = 12;
const PUSH_TIMEOUT: Duration = Duration::from_secs(20);
const DELETE_RETRY: Duration = Duration::from_secs(1);

/// Whether a test steps the wall clock to let time pass, so that a jump is not a correction.
/// `tidelog dev --temporary` would hide a variable that begins with `TIDELOG_`.
static IS_CLOCK_STEPPED: LazyLock<bool> =
    LazyLock::new(|| std::env::var_os("TEST_TIDELOG_STEPPED_CLOCK").is_some());

/// An action that runs once the changes of an iteration are committed.
pub type Effect = Box<dyn FnOnce() + Send>;
type Responder = oneshot::Sender<QueueReply>;

pub enum Command {
    Call(QueueCall, Responder),
    Change(Box<dyn FnOnce(&mut Engine) -> Effect + Send>),
    Wait(Weak<Notify>),
    /// Starts an iteration, and does nothing else.
    Check,
    /// Makes the actor check for broker sessions that have ended.
    CheckBrokerSessions,
    Reopen,
}

#[derive(Default)]
struct Effects {
    replies: Vec<Effect>,
    pushes: Vec<Push>,
    jobs: Vec<RepublishJob>,
    discards: Option<Box<Discards>>,
}

/// The completion of an operation that the actor has started.
enum Event {
    None,
    PushFailed {
        holder: String,
        session: u64,
        is_gone: bool,
    },
    /// The memory for the first of the unsent pushes has been granted.
    PushMemory(Charge),
    Republished(LaneId, RepublishReport),
    /// A batch that the engine has counted may not be in the log.
    AppendLost,
    /// A batch has been committed. The event has its deduplication ids with their indexes, and its
    /// base offset.
    Appended(HashMap<u128, usize>, i64),
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum End {
    /// The engine's state may differ from the replicated one.
    Lost,
    Reopen,
    Idle,
    /// The actor waits for its dead letters, and then continues.
    Flush,
    Abandoned,
    Deleted,
}

struct Actor {
    queues: Arc<QueueManager>,
    queue: Arc<Queue>,
    partition: Arc<Partition>,
    epoch: i32,
    group: String,
    version: ShareVersion,
    engine: Engine,
    /// The effects of the changes that have not been proposed.
    effects: Effects,
    /// The proposed steps, in order. Each yields its effects, or `None` if it has failed.
    steps: FuturesOrdered<BoxFuture<'static, Option<Effects>>>,
    events: FuturesUnordered<BoxFuture<'static, Event>>,
    /// The committed pushes that have not been sent, because the first of them waits for memory.
    unsent_pushes: VecDeque<Push>,
    counts: Vec<Responder>,
    count_iterations: u32,
    purges: VecDeque<purges::Purge>,
    waiters: VecDeque<Weak<Notify>>,
    receivers: Receivers,
    ending: ending::Ending,
    /// Whether the engine may have consumers whose broker session has ended.
    must_check_broker_sessions: bool,
    /// Both clocks at the last iteration.
    clocks: (Instant, i64),
    idle_ticks: u32,
    end: Option<End>,
}

pub async fn run(
    queues: Arc<QueueManager>,
    queue: Arc<Queue>,
    replica: LocalReplica,
    mut commands: mpsc::UnboundedReceiver<Command>,
) {
    let partition = replica.partition.clone();
    let key = (queue.id, partition.spec().partition);
    let pool_lock = matches!(queue.storage, Storage::Pooled { .. })
        .then(|| queues.pool_locks.lock().entry(key.1).or_default().clone());
    let _borrowed = match &pool_lock {
        Some(lock) => Some(lock.lock().await),
        None => None,
    };
    let Some(progress) = open::take_over(&partition, &queue).await else {
        return unregister(&queues, key, commands);
    };
    let mut actor = Actor::new(queues.clone(), queue.clone(), replica, progress);
    let end = loop {
        let end = actor.serve(&mut commands).await;
        if let Some(end) = actor.prepare_end(end).await {
            break end;
        }
    };
    actor.finish(end).await;
    if matches!(end, End::Deleted | End::Abandoned) && actor.is_deleted() {
        actor.count_remains();
    }
    unregister(&queues, key, commands);
    for push in actor.engine.final_pushes() {
        drop(actor.push(push, None));
    }
    for waiter in actor.waiters.iter().filter_map(Weak::upgrade) {
        waiter.notify_one();
    }
    match end {
        End::Reopen => queues.activate(key),
        End::Deleted | End::Abandoned if pool_lock.is_some() && actor.is_deleted() => {
            open::vacate(&partition, &queue).await;
        }
        End::Deleted | End::Abandoned if actor.is_deleted() && actor.leaves_progress() => {
            open::delete_progress(&partition, &queue, actor.version).await;
        }
        _ => {}
    }
}

/// Lets the next request open the partition again, and refuses the commands that are waiting.
fn unregister(
    queues: &QueueManager,
    key: QueuePartition,
    mut commands: mpsc::UnboundedReceiver<Command>,
) {
    queues.actors.lock().remove(&key);
    while let Ok(command) = commands.try_recv() {
        refuse(command);
    }
}

fn refuse(command: Command) {
    match command {
        Command::Call(_, responder) => drop(responder.send(not_leader())),
        Command::Wait(waiter) => waiter.upgrade().iter().for_each(|w| w.notify_one()),
        Command::Change(_) | Command::Check | Command::CheckBrokerSessions | Command::Reopen => {}
    }
}

impl Actor {
    fn new(
        queues: Arc<QueueManager>,
        queue: Arc<Queue>,
        replica: LocalReplica,
        progress: ShareProgress,
    ) -> Actor {
        let LocalReplica {
            partition, epoch, ..
        } = replica;
        let (version, now_ms) = (progress.version, now_ms());
        let mut source = LogSource::new(queues.cluster.clone(), partition.clone());
        source.group = crate::redriven::group_of(&queue);
        let mut engine = Engine::new(queue.clone(), source, progress, now_ms);
        engine.may_expire =
            queues.cluster.config.fixed.delete_topic_enable || !queue.has_lasting_topic();
        engine.budget = Budget::within(queues.indexed.clone());
        let image = queues.cluster.metadata.load_full();
        let topic = image.topic_by_id(Uuid::from_bytes(queue.topic_id));
        engine.has_append_time = !queue.storage.is_shared()
            || topic.is_some_and(|topic| queues.cluster.settings().topic(topic).log_append_time);
        if let Some(window_ms) = queue.settings.dedup_window_ms {
            let since_ms = now_ms.saturating_sub_unsigned(window_ms);
            match blocking(|| partition.log().offset_for_timestamp(since_ms)) {
                Ok(Some((_, offset, _))) => engine.restore_ids_from(offset),
                Ok(None) => {}
                Err(_) => engine.restore_ids_from(0),
            }
        }
        Actor {
            group: open::group_of(&queue),
            queues,
            queue,
            partition,
            epoch,
            version,
            engine,
            effects: Effects::default(),
            steps: FuturesOrdered::new(),
            events: FuturesUnordered::new(),
            unsent_pushes: VecDeque::new(),
            counts: Vec::new(),
            count_iterations: 0,
            purges: VecDeque::new(),
            waiters: VecDeque::new(),
            receivers: Receivers::default(),
            ending: ending::Ending::default(),
            must_check_broker_sessions: true,
            clocks: (Instant::now(), now_ms),
            idle_ticks: 0,
            end: None,
        }
    }

    async fn serve(&mut self, commands: &mut mpsc::UnboundedReceiver<Command>) -> End {
        let changed = Arc::new(Notify::new());
        self.partition.notify_on_change(&changed);
        let mut next_tick = Instant::now() + TICK;
        let mut alarm = pin!(sleep_until(next_tick));
        let mut received = Vec::new();
        loop {
            // The iteration must see every record that was confirmed before its commands were sent.
            while received.len() < COMMANDS_PER_ITERATION
                && let Ok(command) = commands.try_recv()
            {
                received.push(command);
            }
            self.iteration(&mut received);
            if let Some(end) = self.end {
                received.into_iter().for_each(refuse);
                return end;
            }
            self.engine.source.charge_or_clear(&self.queues.account);
            let wait_ms = self.engine.next_iteration_ms().saturating_sub(now_ms());
            if wait_ms <= 0 {
                tokio::task::yield_now().await;
            }
            let due = Instant::now() + TICK.min(Duration::from_millis(wait_ms.max(0) as u64));
            if due < alarm.deadline() || alarm.is_elapsed() {
                alarm.as_mut().reset(due.min(next_tick));
            }
            tokio::select! {
                Some(effects) = self.steps.next() => self.release(effects),
                Some(event) = self.events.next() => self.on_event(event),
                Some(command) = commands.recv(), if received.is_empty() => received.push(command),
                () = changed.notified() => self.partition.notify_on_change(&changed),
                () = std::future::ready(()), if wait_ms <= 0 => {}
                () = &mut alarm => {}
            }
            if Instant::now() >= next_tick {
                next_tick = Instant::now() + TICK;
                self.tick();
            }
        }
    }

    /// Returns the time, and tells the engine if the wall clock has jumped.
    fn read_clock(&mut self) -> i64 {
        let (now, now_ms) = (Instant::now(), now_ms());
        let (before, before_ms) = std::mem::replace(&mut self.clocks, (now, now_ms));
        let jump_ms = now_ms - before_ms - (now - before).as_millis() as i64;
        if jump_ms.abs() > tidelog_storage::log::CLOCK_SKEW_MAX_MS && !*IS_CLOCK_STEPPED {
            self.engine.note_clock_jump(jump_ms);
        }
        now_ms
    }

    /// Runs one iteration, which applies the commands in `received`. The commands stay there while
    /// the engine is recovering.
    fn iteration(&mut self, received: &mut Vec<Command>) {
        self.end = self.end.or_else(|| self.check());
        if self.end.is_some() {
            return;
        }
        let now_ms = self.read_clock();
        self.engine.begin_iteration(now_ms);
        self.run_purges();
        let mut commands = std::mem::take(received).into_iter();
        // A seek may start another recovery.
        while !self.engine.is_recovering()
            && self.end != Some(End::Abandoned)
            && let Some(command) = commands.next()
        {
            self.handle(command);
        }
        match self.engine.is_unreadable() {
            true => commands.for_each(refuse),
            false => received.extend(commands),
        }
        if !self.engine.is_recovering() && std::mem::take(&mut self.must_check_broker_sessions) {
            let image = self.queues.cluster.metadata.load();
            self.engine
                .remove_ended(|broker_session| image.catalog.has_ended(broker_session));
        }
        self.serve_receivers();
        self.engine.end_iteration();
        self.forward();
        self.answer_counts();
        self.effects.pushes.append(&mut self.engine.take_pushes());
        while self.engine.has_ready()
            && let Some(waiter) = self.waiters.pop_front()
        {
            if let Some(waiter) = waiter.upgrade() {
                waiter.notify_one();
                break;
            }
        }
        self.check_ending();
        if self.end != Some(End::Abandoned) && self.steps.len() < STEPS_IN_FLIGHT_MAX {
            self.propose();
        }
    }

    /// Returns the reason why the actor must end, if the leader or the queue's catalog entry has
    /// changed.
    fn check(&self) -> Option<End> {
        if !matches!(self.partition.role(), Role::Leader { epoch, .. } if epoch == self.epoch) {
            return Some(End::Lost);
        }
        let image = self.queues.cluster.metadata.load();
        match image.catalog.queue_by_id(self.queue.id) {
            None => Some(End::Deleted),
            Some(queue) if super::is_passive(&image, queue) => Some(End::Lost),
            Some(queue) if Arc::ptr_eq(queue, &self.queue) => None,
            Some(queue) => {
                let is_same = queue.settings == self.queue.settings
                    && queue.definition.kind == self.queue.definition.kind;
                (!is_same).then_some(End::Reopen)
            }
        }
    }

    fn is_deleted(&self) -> bool {
        self.check() == Some(End::Deleted)
    }

    /// Returns whether the deleted queue has progress in a topic that stays.
    fn leaves_progress(&self) -> bool {
        let (image, queue) = (self.queues.cluster.metadata.load(), &self.queue);
        let has_topic = image
            .topic_by_id(Uuid::from_bytes(queue.topic_id))
            .is_some();
        queue.definition.subscription.is_some() || (has_topic && queue.has_share_group())
    }

    fn handle(&mut self, command: Command) {
        if !matches!(command, Command::CheckBrokerSessions) {
            self.idle_ticks = 0;
        }
        match command {
            Command::Call(call, responder) => self.handle_call(call, responder),
            Command::Change(change) => self.effects.replies.push(change(&mut self.engine)),
            Command::Wait(waiter) => {
                if self.waiters.len().is_power_of_two() {
                    self.waiters.retain(|waiter| waiter.strong_count() > 0);
                }
                self.waiters.push_back(waiter);
            }
            Command::Check => {}
            Command::CheckBrokerSessions => self.must_check_broker_sessions = true,
            Command::Reopen => self.end = Some(End::Reopen),
        }
    }

    fn reply(&mut self, responder: Responder, reply: QueueReply) {
        self.effects
            .replies
            .push(Box::new(move || drop(responder.send(reply))));
    }

    /// Replicates the engine's changes. Effects without a change wait until leadership is
    /// confirmed.
    fn propose(&mut self) {
        let discards = self.engine.pending_discards();
        let (step, mut effects) = (self.engine.take_step(), std::mem::take(&mut self.effects));
        effects.discards = (discards.total() > 0).then(|| Box::new(discards));
        if !step.is_empty() {
            let (group, follows) = (self.group.clone(), self.version);
            self.version = follows.next();
            let proposal = self.partition.propose_share(&ShareChange::Advance {
                group,
                follows,
                step,
            });
            self.steps
                .push_back(proposal.map(|result| result.ok().map(|_| effects)).boxed());
        } else if !(effects.replies.is_empty()
            && effects.pushes.is_empty()
            && effects.jobs.is_empty())
        {
            let (partition, epoch) = (self.partition.clone(), self.epoch);
            let confirmed = async move { partition.confirm_leader(epoch).await.then_some(effects) };
            self.steps.push_back(confirmed.boxed());
        }
    }

    fn release(&mut self, effects: Option<Effects>) {
        let Some(effects) = effects else {
            self.end = Some(End::Lost);
            return;
        };
        if let Some(discards) = effects.discards {
            (self.queues.count_discards)(*discards);
        }
        for job in effects.jobs {
            let _ = self.queues.republish_jobs.send(job);
        }
        self.push_in_order(effects.pushes);
        effects.replies.into_iter().for_each(|reply| reply());
    }

    fn on_event(&mut self, event: Event) {
        match event {
            Event::None => {}
            Event::PushFailed {
                holder,
                session,
                is_gone,
            } => self.engine.push_failed(&holder, session, is_gone),
            Event::PushMemory(charge) => self.send_pushes(Some(charge)),
            Event::Republished(lane, report) => self.engine.on_republished(&lane, report),
            Event::Appended(ids, base_offset) => self.engine.committed(&ids, base_offset),
            Event::AppendLost => self.end = self.end.or(Some(End::Reopen)),
        }
    }

    fn tick(&mut self) {
        self.engine.tick();
        self.engine.source.clear();
        self.receivers.dismiss_all();
        self.idle_ticks = self.idle_ticks.saturating_add(1);
        if self.idle_ticks > IDLE_TICKS_MAX
            && self.engine.is_dormant()
            && self.queue.settings.forwarding.is_none()
        {
            self.end = self.end.or(Some(End::Idle));
        }
    }
}

//! The ordered event queue of a Raft group that runs on the core, and the handling of each event.
//!
//! The thread that posts an event (a client request, a peer's message, a completed journal write)
//! handles it directly, so no task has to be woken. Meanwhile other threads leave their events in
//! the [`Inbox`] for that thread to drain, so no thread blocks on another.

use super::engine::Input;
use super::log_store::{GroupLog, MESSAGE_BYTES_MAX};
use super::messages::{
    InstallSnapshot, LeaderTransfer, append_to_wire, request_to_wire, response_to_wire,
    snapshot_to_wire,
};
use super::proposals::Proposer;
use super::state_machine::{GroupMachine, Machine, Manifest, leader_epoch};
use super::timers::{Delay, TimerEvent};
use super::usage::Activity;
use super::workers::Work;
use crate::group::RaftGroup;
use crate::ids::BrokerId;
use crate::raft::conflict::Conflict;
use crate::raft::types::*;
use crate::raft::{Append, LEASE, Progress, Raft, RaftIo, Request, Response, SendResult};
use crate::transport::ReplyTo;
use parking_lot::Mutex;
use std::collections::VecDeque;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::sync::Arc;
use std::time::Duration;
use tidelog_storage::journal::Completion;
use tokio::time::Instant;

/// Maximum number of commands written in one batch.
const BATCH_COMMANDS_MAX: usize = 1024;
/// After this many rejections, a follower is retried with the longer delay.
const REJECTIONS_MAX: u32 = 10;

/// A closure that runs on the Raft core, in order with other events.
type Action = Box<dyn FnOnce(&mut Raft<ReplyTo>, &mut GroupIo<'_>) + Send>;

/// The state that events modify.
pub(super) struct CoreState {
    pub raft: Raft<ReplyTo>,
    /// The commit index most recently passed to the state machine.
    committed: u64,
    /// A commit notification is scheduled for followers that serve no consumers.
    is_commit_notify_scheduled: bool,
    /// A snapshot that has arrived during the installation of another. Its rejection is held back, so that
    /// the leader does not keep repeating it.
    next_snapshot: Option<ReplyTo>,
    pub used: Activity,
}

impl CoreState {
    /// The state of the replica on broker `me`, as the journal has recovered it.
    pub fn recover(me: BrokerId, log: &GroupLog, machine: &GroupMachine) -> CoreState {
        let (vote, terms, memberships) = log.recovered_state(machine.membership());
        let applied = machine.applied_end();
        CoreState {
            raft: Raft::new(me, vote, terms, applied, memberships),
            committed: applied,
            is_commit_notify_scheduled: false,
            next_snapshot: None,
            used: Activity::ActiveAt(Instant::now()),
        }
    }

    /// Purges the entries up to `applied`, except those for the followers that lack at most `lag_bytes_max`.
    /// Returns the bytes that are kept for followers.
    pub fn purge(&mut self, log: &GroupLog, applied: LogId, lag_bytes_max: usize) -> usize {
        let needed = self
            .raft
            .followers()
            .iter()
            .filter_map(Progress::needed_from);
        let lags = needed.filter_map(|from| Some((from, log.bytes_in(from..applied.index + 1)?)));
        let kept = lags
            .filter(|(_, bytes)| (1..=lag_bytes_max).contains(bytes))
            .min();
        let (end, bytes) = kept.unwrap_or((applied.index + 1, 0));
        self.purge_before(log, end);
        bytes
    }

    /// Purges the entries before `end`, which must be applied.
    pub fn purge_before(&mut self, log: &GroupLog, end: u64) {
        if let Some(upto) = self.raft.entry_before(end) {
            log.purge(upto);
            self.raft.purge_before(upto.index);
        }
    }
}

/// An input to the core, or the result of I/O that the core has requested.
pub(super) enum Event {
    Input(Input),
    /// Another replica's response to a request, and whether consumers fetch from that replica.
    Response(BrokerId, u64, Response, Option<bool>),
    /// All writes up to this one are durable.
    Written(u64),
    SnapshotInstalled(Box<Manifest>),
    Timer(TimerEvent),
    Other(Action),
}

/// Events waiting to be handled.
#[derive(Default)]
pub struct Inbox(Mutex<InboxState>);

#[derive(Default)]
struct InboxState {
    events: VecDeque<Event>,
    /// A thread is draining the inbox.
    is_busy: bool,
}

impl Inbox {
    /// Queues `event`, or returns it if the inbox is idle. The caller must then handle it and drain
    /// the inbox.
    fn put(&self, event: Event) -> Option<Event> {
        let mut inner = self.0.lock();
        if !std::mem::replace(&mut inner.is_busy, true) {
            return Some(event);
        }
        inner.events.push_back(event);
        None
    }

    /// Claims the inbox if it is idle, so that events queue up until the caller drains them.
    fn try_claim(&self) -> bool {
        !std::mem::replace(&mut self.0.lock().is_busy, true)
    }

    /// The next event. `None` releases the inbox.
    fn next(&self) -> Option<Event> {
        let mut inner = self.0.lock();
        let next = inner.events.pop_front();
        if next.is_none() {
            inner.is_busy = false;
            inner.events.shrink_to(4);
        }
        next
    }

    fn next_proposal(&self) -> Option<(Command, Proposer)> {
        let is_proposal = |event: &mut Event| matches!(event, Event::Input(Input::Propose(..)));
        match self.0.lock().events.pop_front_if(is_proposal) {
            Some(Event::Input(Input::Propose(command, proposer))) => Some((command, proposer)),
            _ => None,
        }
    }

    fn release_if_empty(&self) -> bool {
        let mut inner = self.0.lock();
        inner.is_busy = !inner.events.is_empty();
        !inner.is_busy
    }
}

impl RaftGroup {
    pub(super) fn post(self: &Arc<Self>, event: Event) {
        if let Some(event) = self.inbox.put(event) {
            self.handle(event);
            self.drain_inbox();
        }
    }

    /// Passes another replica's response to the core. `has_readers` says whether consumers fetch
    /// from that replica.
    pub(crate) fn on_response(
        self: &Arc<Self>,
        from: BrokerId,
        request: u64,
        (response, has_readers): (Response, Option<bool>),
    ) {
        self.post(Event::Response(from, request, response, has_readers));
    }

    /// Runs `action` on a partition's core, in order with the other events.
    pub(crate) fn with_core(
        self: &Arc<Self>,
        action: impl FnOnce(&mut Raft<ReplyTo>, &mut GroupIo<'_>) + Send + 'static,
    ) {
        self.post(Event::Other(Box::new(action)));
    }

    /// Handles all queued events.
    pub(crate) fn drain_inbox(self: &Arc<Self>) {
        while let Some(event) = self.inbox.next() {
            self.handle(event);
        }
    }

    /// Runs `propose` and, if possible, writes its proposals as one batch.
    pub fn batch_proposals<T>(self: &Arc<Self>, propose: impl FnOnce() -> T) -> T {
        struct DrainGuard<'a>(&'a Arc<RaftGroup>);
        impl Drop for DrainGuard<'_> {
            fn drop(&mut self) {
                self.0.drain_inbox();
            }
        }
        let _guard = self.inbox.try_claim().then(|| DrainGuard(self));
        propose()
    }

    /// Reports durable writes. Events queued in the meantime go to a worker, to keep the journal
    /// thread free.
    fn written(self: &Arc<Self>, io: u64) {
        self.context.transport.timelines.note_write();
        if let Some(event) = self.inbox.put(Event::Written(io)) {
            self.handle(event);
            if !self.inbox.release_if_empty() {
                self.context
                    .workers
                    .push(Work::Events(Arc::downgrade(self)));
            }
        }
    }

    pub(crate) fn on_timer(self: &Arc<Self>, due: TimerEvent) {
        self.post(Event::Timer(due));
    }

    fn handle(self: &Arc<Self>, event: Event) {
        let Some(state) = self.engine.core() else {
            return;
        };
        // Dropping a request rejects it, which frees its part of the leader's window.
        if self.has_failed() || self.is_stopping() {
            return state.lock().raft.abandon_responses();
        }
        let handled = catch_unwind(AssertUnwindSafe(|| {
            let mut state = state.lock();
            let mut group_io = GroupIo {
                group: self,
                now: Instant::now(),
            };
            state.used = Activity::ActiveAt(group_io.now);
            group_io.dispatch(&mut state, event);
            group_io.publish_changes(&mut state);
        }));
        if handled.is_err() {
            self.fail("internal error (panic)");
        }
    }
}

/// Performs I/O on behalf of a group's Raft core.
pub struct GroupIo<'a> {
    pub group: &'a Arc<RaftGroup>,
    pub now: Instant,
}

impl GroupIo<'_> {
    fn dispatch(&mut self, state: &mut CoreState, event: Event) {
        let (now, raft) = (self.now, &mut state.raft);
        match event {
            Event::Input(input) => self.handle_input(state, input),
            Event::Response(from, request, response, has_readers) => {
                if let Some(has_readers) = has_readers {
                    raft.set_has_readers(from, has_readers);
                }
                if let Some(rejections) = raft.handle_response(now, from, request, response, self) {
                    let delay = match rejections {
                        ..REJECTIONS_MAX => Delay::Short,
                        _ => Delay::Long,
                    };
                    self.schedule(delay, TimerEvent::Retry(from));
                }
                self.group.response_waiters.wake();
            }
            Event::Written(io) => raft.written(now, io, self),
            Event::SnapshotInstalled(manifest) => {
                self.group.log.purge(manifest.last);
                self.group.set_refusing(false);
                raft.snapshot_installed(manifest.meta(), self);
                state.next_snapshot = None;
            }
            Event::Timer(TimerEvent::Retry(broker)) => raft.resume(now, broker, self),
            Event::Timer(TimerEvent::NotifyCommit) => {
                state.is_commit_notify_scheduled = false;
                raft.notify_commit(now, commit_notify_delay, self);
            }
            Event::Timer(TimerEvent::WriteStaged) => self.group.schedule_staged(),
            Event::Other(action) => action(raft, self),
        }
    }

    fn handle_input(&mut self, state: &mut CoreState, input: Input) {
        let (now, group, raft) = (self.now, self.group, &mut state.raft);
        match input {
            Input::Append(append, to) => raft.append(now, append, to, self),
            Input::Vote(vote_request, to) => raft.handle_vote_request(now, &vote_request, to, self),
            Input::InstallSnapshot(snapshot, mut to) => {
                if raft.is_installing_snapshot() && snapshot.1.vote.term >= raft.term() {
                    state.next_snapshot = Some(std::mem::replace(&mut to, ReplyTo::discard()));
                }
                let (from, InstallSnapshot { vote, manifest }) = *snapshot;
                if raft.handle_snapshot(now, vote, &manifest.meta(), to, self) {
                    group.schedule_snapshot(from, manifest);
                }
            }
            Input::TransferLeader(LeaderTransfer { from, to, last }, reply_to) => {
                let accepted = raft.handle_leader_transfer(now, (from, to), last, self);
                reply_to.send_transfer_reply(accepted, "");
            }
            Input::Survey(request) => {
                raft.reset_follower(now, request.from, self);
                request.respond(raft, group.context.broker, &group.machine);
            }
            Input::Propose(command, proposer) => self.propose(state, command, proposer),
            Input::ChangeMembers(change, proposer) => match raft.change_members(now, &change, self)
            {
                Ok(entry) => group.proposers.register(entry, vec![proposer]),
                Err(reason) => tracing::debug!(
                    group = group.id.0,
                    "membership change {change:?} rejected: {reason}"
                ),
            },
            Input::Bootstrap => {
                raft.bootstrap(&group.initial_voters, self);
            }
            Input::Campaign => raft.pre_vote(now, self),
            Input::AdvanceTerm(term) => raft.advance_term(term, self),
            Input::BeginTransfer(to) => raft.transfer_leadership(to, self),
            Input::SendHeartbeats => raft.send_heartbeats(now, self),
            Input::Connected(peer) => raft.connected(now, peer, self),
        }
    }

    /// Writes a command together with the proposals queued directly behind it.
    fn propose(&mut self, state: &mut CoreState, command: Command, proposer: Proposer) {
        let (now, raft) = (self.now, &mut state.raft);
        let (inbox, epoch) = (&self.group.inbox, leader_epoch(raft.term()));
        let queued = std::iter::from_fn(|| inbox.next_proposal());
        let all = std::iter::once((command, proposer)).chain(queued);
        let (mut payloads, mut proposers) = (Vec::new(), Vec::new());
        for (command, proposer) in all.take(BATCH_COMMANDS_MAX) {
            if proposer.epoch.is_some_and(|required| required != epoch) {
                proposer.complete(Err(None));
                continue;
            }
            payloads.push(Payload::Normal(command));
            proposers.push(proposer);
        }
        if payloads.is_empty() {
            return;
        }
        let is_alive = |broker| self.group.context.transport.is_alive(broker);
        // Without a majority the entry would only stay uncommitted in the log.
        let can_write = raft.has_recent_quorum(now, LEASE) || raft.members().majority(is_alive);
        let is_full =
            self.group.log.rejects_proposals() && payloads.iter().any(Payload::takes_space);
        let written = (can_write && !is_full).then(|| raft.propose(now, payloads, self));
        match written {
            Some(Ok(first)) => self.group.proposers.register(first, proposers),
            Some(Err(_)) | None => {
                let me = self.group.context.broker;
                let leader = raft.leader().filter(|leader| *leader != me);
                proposers.into_iter().for_each(|p| p.complete(Err(leader)));
            }
        }
    }

    /// Publishes changes of the leader and the commit index.
    fn publish_changes(&mut self, state: &mut CoreState) {
        let raft = &mut state.raft;
        self.group.publish_leader(raft.leader(), raft.term());
        if raft.committed() > state.committed {
            state.committed = raft.committed();
            self.group.apply_to(state.committed);
        }
        match (
            raft.pending_commit_notification(),
            &self.group.machine.machine,
        ) {
            (None, _) => return,
            // Only the simulation runs the metadata group here, as released brokers do.
            (_, Machine::Metadata(_)) => raft.notify_commit(self.now, |_| Duration::ZERO, self),
            (Some(true), _) => raft.notify_commit(self.now, commit_notify_delay, self),
            (Some(false), _) => {}
        }
        if !state.is_commit_notify_scheduled && raft.pending_commit_notification().is_some() {
            state.is_commit_notify_scheduled = true;
            self.schedule(COMMIT_NOTIFY_DELAY, TimerEvent::NotifyCommit);
        }
    }

    /// A journal completion callback, which must not keep the group alive.
    fn once_written(&self, io: u64) -> Completion {
        let group = Arc::downgrade(self.group);
        Box::new(move || {
            if let Some(group) = group.upgrade() {
                group.written(io);
            }
        })
    }

    fn schedule(&self, delay: Delay, due: TimerEvent) {
        let group = Arc::downgrade(self.group);
        self.group.context.timers.push(group, delay, due);
    }
}

/// How long a commit notification may be delayed for a follower that serves no consumers. The next
/// entry carries the commit index too, and often follows soon. Without the delay, notifications
/// would be half of all messages when records arrive one at a time.
const COMMIT_NOTIFY_DELAY: Delay = Delay::Medium;

/// The maximum delay of a commit notification: none if consumers fetch from the follower.
fn commit_notify_delay(has_readers: bool) -> Duration {
    match has_readers {
        true => Duration::ZERO,
        false => COMMIT_NOTIFY_DELAY.duration(),
    }
}

impl RaftIo<ReplyTo> for GroupIo<'_> {
    fn save_vote(&mut self, vote: Vote, io: u64) {
        let done = self.once_written(io);
        self.group.log.save_vote(vote, done);
    }

    fn append(&mut self, entries: Vec<RaftEntry>, io: u64) {
        let done = self.once_written(io);
        if self.group.log.append_or_stage(entries, done) {
            self.group.schedule_staged();
        }
    }

    fn truncate(&mut self, end: u64) {
        self.group.log.truncate(end);
        self.group.proposers.on_truncated(end);
    }

    fn read(&mut self, from: u64) -> Option<Vec<RaftEntry>> {
        self.group.log.read(from, u64::MAX, MESSAGE_BYTES_MAX)
    }

    fn send(&mut self, to: BrokerId, request: u64, raft_request: Request) -> SendResult {
        let context = &self.group.context;
        let Some(peer) = context.transport.peer(to) else {
            return SendResult::Disconnected;
        };
        let (body, bytes) = request_to_wire(raft_request);
        peer.send_raft(self.group.id.0, request, body, bytes)
    }

    fn applied_bytes(&self, from: u64) -> usize {
        self.group.log.applied_batch_bytes(from)
    }

    fn has_relay(&self, to: BrokerId) -> bool {
        self.group.relays_to(to)
    }

    fn relay(&mut self, to: BrokerId, request: u64, append: Append) -> SendResult {
        let transport = &self.group.context.transport;
        let Some((relay, peer)) = transport.relay.get().zip(transport.peer(to)) else {
            return SendResult::Disconnected;
        };
        let sent = relay.send(&peer, self.group.id.0, request, append_to_wire(append).0);
        if sent == SendResult::QueueFull {
            self.schedule(Delay::Short, TimerEvent::Retry(to));
        }
        sent
    }

    fn flush_relay(&mut self, to: BrokerId) {
        if let Some(relay) = self.group.context.transport.relay.get() {
            relay.flush(to, self.group.id.0);
        }
    }

    fn send_snapshot(
        &mut self,
        to: BrokerId,
        request: u64,
        vote: Vote,
    ) -> Result<LogId, SendResult> {
        let peer = self
            .group
            .context
            .transport
            .peer(to)
            .ok_or(SendResult::Disconnected)?;
        let Ok(manifest) = self.group.machine.try_manifest() else {
            self.schedule(Delay::Medium, TimerEvent::Retry(to));
            return Err(SendResult::QueueFull);
        };
        let manifest = manifest.ok_or(SendResult::Disconnected)?;
        let last = manifest.last;
        let snapshot = snapshot_to_wire(InstallSnapshot { vote, manifest });
        match peer.send_raft(self.group.id.0, request, snapshot, 0) {
            SendResult::Sent => Ok(last),
            not_sent => Err(not_sent),
        }
    }

    fn respond(&mut self, to: ReplyTo, response: Response) {
        let has_readers = match &self.group.machine.machine {
            Machine::Partition(log) => log.has_readers(),
            Machine::Metadata(_) => false,
        };
        to.send(response_to_wire(response, has_readers));
    }

    fn diverge(&mut self, conflict: Conflict) {
        self.group.stop_for_conflict(&conflict.to_string());
    }

    fn revoke_lease(&mut self, leader: BrokerId) -> Option<Instant> {
        // Only the leaders of partitions rely on broker leases.
        self.group.machine.log()?;
        self.group.context.transport.leases.revoke(leader)
    }
}

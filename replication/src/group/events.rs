//! The ordered event queue of a Raft group, and the handling of each event.
//!
//! The thread that posts an event (a client request, a peer's message, a completed journal write)
//! handles it directly, so no task has to be woken. Meanwhile other threads leave their events in
//! the [`Inbox`] for that thread to drain, so no thread blocks on another.

use super::later::{Delay, Due};
use super::log_store::MESSAGE_BYTES_MAX;
use super::messages::{HandOver, Offer, answer_to_wire, ask_to_wire, offer_to_wire};
use super::proposers::Proposer;
use super::state_machine::{Machine, Manifest};
use super::usage::Use;
use super::workers::Work;
use crate::group::{Group, State};
use crate::ids::BrokerId;
use crate::raft::types::*;
use crate::raft::{Answer, Append, Ask, Ballot, CopyOf, LEASE, Outside, Raft, Sent};
use crate::transport::ReplyTo;
use parking_lot::Mutex;
use std::collections::VecDeque;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::sync::Arc;
use std::time::Duration;
use tidelog_storage::journal::Completion;
use tokio::time::Instant;

/// Maximum number of commands written in one batch.
const TOGETHER_MAX: usize = 1024;
/// After this many rejections, a follower is retried with the longer delay.
const REFUSALS_MAX: u32 = 10;

/// A closure that runs on the Raft core, in order with other events.
type Act = Box<dyn FnOnce(&mut Raft<ReplyTo>, &mut Hands<'_>) + Send>;

/// An input to a Raft group.
pub enum Event {
    Append(Append, ReplyTo),
    Vote(Ballot, ReplyTo),
    Offer(Box<(BrokerId, Offer)>, ReplyTo),
    HandOver(HandOver, ReplyTo),
    /// Another replica's response to a request, and whether consumers fetch from that replica.
    Answered(BrokerId, u64, Answer, Option<bool>),
    /// All writes up to this one are durable.
    Written(u64),
    Propose(Command, Proposer),
    Copied(Box<Manifest>),
    Due(Due),
    Other(Act),
}

/// Events waiting to be handled.
#[derive(Default)]
pub struct Inbox(Mutex<Waiting>);

#[derive(Default)]
struct Waiting {
    events: VecDeque<Event>,
    /// A thread is draining the inbox.
    is_busy: bool,
}

impl Inbox {
    /// Queues `event`, or returns it if the inbox is idle. The caller must then handle it and drain
    /// the inbox.
    fn put(&self, event: Event) -> Option<Event> {
        let mut waiting = self.0.lock();
        if !std::mem::replace(&mut waiting.is_busy, true) {
            return Some(event);
        }
        waiting.events.push_back(event);
        None
    }

    /// Claims the inbox if it is idle, so that events queue up until the caller drains them.
    fn hold(&self) -> bool {
        !std::mem::replace(&mut self.0.lock().is_busy, true)
    }

    /// The next event. `None` releases the inbox.
    fn next(&self) -> Option<Event> {
        let mut waiting = self.0.lock();
        let next = waiting.events.pop_front();
        if next.is_none() {
            waiting.is_busy = false;
            waiting.events.shrink_to(4);
        }
        next
    }

    fn next_proposal(&self) -> Option<(Command, Proposer)> {
        let is_proposal = |event: &mut Event| matches!(event, Event::Propose(..));
        match self.0.lock().events.pop_front_if(is_proposal) {
            Some(Event::Propose(command, proposer)) => Some((command, proposer)),
            _ => None,
        }
    }

    fn is_done(&self) -> bool {
        let mut waiting = self.0.lock();
        waiting.is_busy = !waiting.events.is_empty();
        !waiting.is_busy
    }
}

impl Group {
    pub(crate) fn post(self: &Arc<Self>, event: Event) {
        if let Some(event) = self.inbox.put(event) {
            self.handle(event);
            self.work_off();
        }
    }

    /// Runs `action` in order with the other events.
    pub(crate) fn have(
        self: &Arc<Self>,
        act: impl FnOnce(&mut Raft<ReplyTo>, &mut Hands<'_>) + Send + 'static,
    ) {
        self.post(Event::Other(Box::new(act)));
    }

    /// Handles all queued events.
    pub(crate) fn work_off(self: &Arc<Self>) {
        while let Some(event) = self.inbox.next() {
            self.handle(event);
        }
    }

    /// Runs `propose` and, if possible, writes its proposals as one batch.
    pub fn together<T>(self: &Arc<Self>, propose: impl FnOnce() -> T) -> T {
        struct Held<'a>(&'a Arc<Group>);
        impl Drop for Held<'_> {
            fn drop(&mut self) {
                self.0.work_off();
            }
        }
        let _held = self.inbox.hold().then(|| Held(self));
        propose()
    }

    /// Reports durable writes. Events queued in the meantime go to a worker, to keep the journal
    /// thread free.
    fn written(self: &Arc<Self>, io: u64) {
        if let Some(event) = self.inbox.put(Event::Written(io)) {
            self.handle(event);
            if !self.inbox.is_done() {
                self.context
                    .workers
                    .push(Work::Events(Arc::downgrade(self)));
            }
        }
    }

    pub(crate) fn is_due(self: &Arc<Self>, due: Due) {
        self.post(Event::Due(due));
    }

    fn handle(self: &Arc<Self>, event: Event) {
        // Dropping the event rejects any request that waits for a response.
        if self.has_ended() || self.is_stopping() {
            return;
        }
        let handled = catch_unwind(AssertUnwindSafe(|| {
            let mut state = self.state.lock();
            let mut hands = Hands {
                group: self,
                now: Instant::now(),
            };
            state.used = Use::Last(hands.now);
            hands.take(&mut state, event);
            hands.settle(&mut state);
        }));
        if handled.is_err() {
            self.end("internal error (panic)");
        }
    }
}

/// Performs I/O on behalf of a group's Raft core.
pub struct Hands<'a> {
    pub group: &'a Arc<Group>,
    pub now: Instant,
}

impl Hands<'_> {
    fn take(&mut self, state: &mut State, event: Event) {
        let (now, raft) = (self.now, &mut state.raft);
        match event {
            Event::Append(append, to) => raft.append(now, append, to, self),
            Event::Vote(ballot, to) => raft.asked_to_vote(now, &ballot, to, self),
            Event::Offer(offer, to) => {
                let (from, Offer { vote, manifest }) = *offer;
                if raft.offered(now, vote, &copy_of(&manifest), to, self) {
                    self.group.copy(from, manifest);
                }
            }
            Event::HandOver(HandOver { from, to, last }, reply_to) => {
                let accepted = raft.handed_over(now, (from, to), last, self);
                reply_to.hand_over(accepted, "");
            }
            Event::Answered(from, request, answer, is_read) => {
                if let Some(is_read) = is_read {
                    raft.note_read(from, is_read);
                }
                if let Some(times) = raft.answered(now, from, request, answer, self) {
                    let delay = match times {
                        ..REFUSALS_MAX => Delay::Short,
                        _ => Delay::Long,
                    };
                    self.later(delay, Due::AskAgain(from));
                }
                self.group.answered.wake();
            }
            Event::Written(io) => raft.written(now, io, self),
            Event::Propose(command, proposer) => self.propose(state, command, proposer),
            Event::Copied(manifest) => {
                self.group.log.purge(manifest.last);
                raft.copied(copy_of(&manifest), self);
            }
            Event::Due(Due::AskAgain(broker)) => raft.go_on(now, broker, self),
            Event::Due(Due::Commits) => {
                state.tells = false;
                raft.tell_commits(now, untold_max, self);
            }
            Event::Other(act) => act(raft, self),
        }
    }

    /// Writes a command together with the proposals queued directly behind it.
    fn propose(&mut self, state: &mut State, command: Command, proposer: Proposer) {
        let (now, raft) = (self.now, &mut state.raft);
        let mut payloads = vec![Payload::Normal(command)];
        let mut proposers = vec![proposer];
        while payloads.len() < TOGETHER_MAX
            && let Some((command, proposer)) = self.group.inbox.next_proposal()
        {
            payloads.push(Payload::Normal(command));
            proposers.push(proposer);
        }
        let is_alive = |broker| self.group.context.transport.is_alive(broker);
        // Without a majority the entry would only stay uncommitted in the log.
        let can_write = raft.is_followed(now, LEASE) || raft.members().majority(is_alive);
        let written = can_write.then(|| raft.propose(now, payloads, self));
        match written {
            Some(Ok(first)) => self.group.proposers.wait_for(first, proposers),
            Some(Err(_)) | None => {
                let me = self.group.context.broker;
                let leader = raft.leader().filter(|leader| *leader != me);
                proposers.into_iter().for_each(|p| p.tell(Err(leader)));
            }
        }
    }

    /// Publishes changes of the leader and the commit index.
    fn settle(&mut self, state: &mut State) {
        let raft = &mut state.raft;
        self.group.tell_leader(raft.leader(), raft.term());
        if raft.committed() > state.committed {
            state.committed = raft.committed();
            self.group.apply_to(state.committed);
        }
        match (raft.untold(), &self.group.machine.machine) {
            (None, _) => return,
            // Followers of the metadata group act on commits immediately.
            (_, Machine::Metadata(_)) => raft.tell_commits(self.now, |_| Duration::ZERO, self),
            (Some(true), _) => raft.tell_commits(self.now, untold_max, self),
            (Some(false), _) => {}
        }
        if !state.tells && raft.untold().is_some() {
            state.tells = true;
            self.later(UNREAD_UNTOLD, Due::Commits);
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

    fn later(&self, delay: Delay, due: Due) {
        let group = Arc::downgrade(self.group);
        self.group.context.later.push(group, delay, due);
    }
}

/// How long a commit notification may be delayed for a follower that serves no consumers. The next
/// entry carries the commit index too, and often follows soon. Without the delay, notifications
/// would be half of all messages when records arrive one at a time.
const UNREAD_UNTOLD: Delay = Delay::Middle;

/// The maximum delay of a commit notification: none if consumers fetch from the follower.
fn untold_max(is_read: bool) -> Duration {
    match is_read {
        true => Duration::ZERO,
        false => UNREAD_UNTOLD.time(),
    }
}

fn copy_of(manifest: &Manifest) -> CopyOf {
    CopyOf {
        last: manifest.last,
        members: manifest.membership.clone(),
    }
}

impl Outside<ReplyTo> for Hands<'_> {
    fn save_vote(&mut self, vote: Vote, io: u64) {
        let done = self.once_written(io);
        self.group.log.save_vote(vote, done);
    }

    fn append(&mut self, entries: Vec<RaftEntry>, io: u64) {
        let done = self.once_written(io);
        self.group.log.append(entries, done);
    }

    fn truncate(&mut self, end: u64) {
        self.group.log.truncate(end);
        self.group.proposers.removed(end);
    }

    fn read(&mut self, from: u64) -> Option<Vec<RaftEntry>> {
        self.group.log.read(from, u64::MAX, MESSAGE_BYTES_MAX)
    }

    fn send(&mut self, to: BrokerId, request: u64, ask: Ask) -> Sent {
        let context = &self.group.context;
        let Some(peer) = context.transport.peer(to) else {
            return Sent::Away;
        };
        let learns = matches!(ask, Ask::Append { learns: true, .. });
        let (body, bytes) = ask_to_wire(ask);
        let sent = peer.send_raft(self.group.id.0, request, body, bytes);
        if !learns || sent != Sent::Now {
            return sent;
        }
        let throttled = context.transport.throttle.due(bytes, self.now);
        let Some(until) = throttled else {
            return sent;
        };
        let group = Arc::downgrade(self.group);
        context.workers.spawn(async move {
            tokio::time::sleep_until(until).await;
            if let Some(group) = group.upgrade() {
                group.is_due(Due::AskAgain(to));
            }
        });
        Sent::AndNoMore
    }

    fn offer_copy(&mut self, to: BrokerId, request: u64, vote: Vote) -> Result<LogId, Sent> {
        let peer = self.group.context.transport.peer(to).ok_or(Sent::Away)?;
        let manifest = self.group.machine.manifest().ok_or(Sent::Away)?;
        let last = manifest.last;
        let offer = offer_to_wire(Offer { vote, manifest });
        match peer.send_raft(self.group.id.0, request, offer, 0) {
            Sent::Now => Ok(last),
            not_sent => Err(not_sent),
        }
    }

    fn answer(&mut self, to: ReplyTo, answer: Answer) {
        let is_read = match &self.group.machine.machine {
            Machine::Partition(log) => log.is_read(),
            Machine::Metadata(_) => false,
        };
        to.send(answer_to_wire(answer, is_read));
    }

    fn revoke_lease(&mut self, leader: BrokerId) -> Option<Instant> {
        // Only the leaders of partitions rely on broker leases.
        self.group.machine.log()?;
        self.group.context.transport.leases.revoke(leader)
    }
}

//! One test replica: a Raft core, its in-memory log and a lagging disk.

use super::super::members::{GroupMembership, Memberships};
use super::super::{Answer, Ask, CopyOf, Outside, Raft, Sent, Terms};
use crate::ids::BrokerId;
use crate::raft::types::{LogId, RaftEntry, Vote, end_of};
use crate::transport::broker_lease::BrokerLeases;
use std::collections::VecDeque;
use std::sync::Arc;
use tokio::time::Instant;

/// The address of a response: the requester and its request id.
pub type To = (BrokerId, u64);

/// A write to the disk.
#[derive(Debug, Clone)]
pub enum Record {
    Vote(Vote),
    Entries(Vec<RaftEntry>),
    Truncate(u64),
    /// The state that includes all entries up to its last.
    Checkpoint(CopyOf),
}

/// An outgoing message.
#[derive(Clone)]
pub enum Effect {
    Ask(BrokerId, u64, Ask),
    Offer(BrokerId, u64, Vote, CopyOf),
    Answer(To, Answer),
}

/// The durable state, which survives a crash.
#[derive(Clone, Default)]
pub struct Stored {
    pub vote: Option<Vote>,
    pub checkpoint: Option<CopyOf>,
    /// The entries after the checkpoint.
    pub log: Vec<RaftEntry>,
}

impl Stored {
    fn write(&mut self, record: Record) {
        match record {
            Record::Vote(vote) => self.vote = Some(vote),
            Record::Entries(entries) => self.log.extend(entries),
            Record::Truncate(end) => self.log.retain(|e| e.log_id.index < end),
            Record::Checkpoint(state) => {
                self.log.retain(|e| e.log_id.index > state.last.index);
                self.checkpoint = Some(state);
            }
        }
    }

    pub fn last(&self) -> Option<LogId> {
        let checkpointed = self.checkpoint.as_ref().map(|state| state.last);
        self.log.last().map(|entry| entry.log_id).or(checkpointed)
    }

    /// The membership of the checkpoint, then those in the log.
    pub fn memberships(&self) -> Memberships {
        let first = self.checkpoint.as_ref().map(|state| state.members.clone());
        let mut memberships = Memberships::new(first.unwrap_or_default());
        for membership in self.log.iter().filter_map(membership_in) {
            memberships.push(membership);
        }
        memberships
    }
}

pub fn membership_in(entry: &RaftEntry) -> Option<GroupMembership> {
    Some(GroupMembership {
        log_id: Some(entry.log_id),
        members: entry.members()?.clone(),
    })
}

/// The I/O implementation for a test replica's core.
#[derive(Clone)]
pub struct Hands {
    me: BrokerId,
    pub durable: Stored,
    /// Writes that are not durable yet, with their numbers; 0 where the core expects no completion.
    pub unsynced: VecDeque<(u64, Record)>,
    /// The entries in memory.
    pub log: Vec<RaftEntry>,
    /// Entries per message.
    pub batch: usize,
    /// The reachable peers.
    pub reached: Vec<BrokerId>,
    pub effects: Vec<Effect>,
    /// The last applied entry, and the configuration as of that entry.
    pub applied: Option<LogId>,
    pub members: GroupMembership,
    pub leases: Option<Arc<BrokerLeases>>,
}

#[derive(Clone)]
pub struct Node {
    pub raft: Raft<To>,
    pub hands: Hands,
    pub started: Instant,
    pub is_founder: bool,
}

impl Node {
    pub fn new(me: BrokerId, now: Instant, is_founder: bool) -> Node {
        Node::start(me, Stored::default(), now, is_founder)
    }

    /// Restarts from the durable state. `kept` chooses how many unsynced writes survive.
    pub fn crash(self, now: Instant, kept: impl FnOnce(usize) -> usize) -> Node {
        let mut hands = self.hands;
        let kept = kept(hands.unsynced.len());
        for (_, record) in hands.unsynced.drain(..kept) {
            hands.durable.write(record);
        }
        let mut node = Node::start(hands.me, hands.durable, now, self.is_founder);
        node.hands.batch = hands.batch;
        node
    }

    fn start(me: BrokerId, stored: Stored, now: Instant, is_founder: bool) -> Node {
        let checkpoint = stored.checkpoint.clone();
        let applied = checkpoint.as_ref().map(|state| state.last);
        let terms = Terms::new(applied, stored.log.iter().map(|e| e.log_id));
        Node {
            raft: Raft::new(
                me,
                stored.vote,
                terms,
                end_of(applied),
                stored.memberships(),
            ),
            hands: Hands {
                me,
                log: stored.log.clone(),
                durable: stored,
                unsynced: VecDeque::new(),
                batch: 3,
                reached: Vec::new(),
                effects: Vec::new(),
                applied,
                members: checkpoint.map(|state| state.members).unwrap_or_default(),
                leases: None,
            },
            started: now,
            is_founder,
        }
    }

    /// Makes up to `writes` more writes durable.
    pub fn sync(&mut self, now: Instant, writes: usize) {
        let hands = &mut self.hands;
        let mut written = 0;
        for (io, record) in hands.unsynced.drain(..writes.min(hands.unsynced.len())) {
            hands.durable.write(record);
            written = written.max(io);
        }
        self.raft.written(now, written, hands);
    }

    pub fn is_synced(&self) -> bool {
        self.hands.unsynced.is_empty()
    }

    /// Writes a checkpoint of the applied state. After a crash the replica knows no more than that to
    /// be committed.
    pub fn checkpoint(&mut self) {
        if let Some(last) = self.hands.applied {
            let members = self.hands.members.clone();
            let record = Record::Checkpoint(CopyOf { last, members });
            self.hands.unsynced.push_back((0, record));
        }
    }

    /// Installs a snapshot from the leader and makes it durable.
    pub fn copied(&mut self, now: Instant, copy: CopyOf) {
        self.hands.applied = Some(copy.last);
        self.hands.members = copy.members.clone();
        self.checkpoint();
        self.sync(now, usize::MAX);
        self.hands.log.retain(|e| e.log_id.index > copy.last.index);
        self.raft.copied(copy, &mut self.hands);
    }

    /// The next committed entry that is not applied.
    pub fn next_to_apply(&mut self) -> Option<RaftEntry> {
        let next = end_of(self.hands.applied);
        if next >= self.raft.committed() {
            return None;
        }
        let entry = self.hands.log.iter().find(|e| e.log_id.index == next);
        let entry = entry.expect("committed entries are in the log").clone();
        self.hands.applied = Some(entry.log_id);
        if let Some(membership) = membership_in(&entry) {
            self.hands.members = membership;
        }
        Some(entry)
    }

    /// Purges all but the last `kept` applied entries.
    pub fn purge(&mut self, kept: u64) {
        let end = end_of(self.hands.applied).saturating_sub(kept);
        if let Some(last) = self.raft.entry_before(end) {
            self.hands.log.retain(|e| e.log_id.index > last.index);
            self.raft.forget_before(last.index);
        }
    }
}

impl Outside<To> for Hands {
    fn save_vote(&mut self, vote: Vote, io: u64) {
        self.unsynced.push_back((io, Record::Vote(vote)));
    }

    fn append(&mut self, entries: Vec<RaftEntry>, io: u64) {
        if let (Some(last), Some(first)) = (self.log.last(), entries.first()) {
            assert_eq!(last.log_id.index + 1, first.log_id.index);
        }
        self.log.extend(entries.iter().cloned());
        self.unsynced.push_back((io, Record::Entries(entries)));
    }

    fn truncate(&mut self, end: u64) {
        self.log.retain(|e| e.log_id.index < end);
        self.unsynced.push_back((0, Record::Truncate(end)));
    }

    fn read(&mut self, from: u64) -> Option<Vec<RaftEntry>> {
        let first = self.log.first()?.log_id.index;
        let skipped = from.checked_sub(first)? as usize;
        Some(
            self.log
                .iter()
                .skip(skipped)
                .take(self.batch)
                .cloned()
                .collect(),
        )
    }

    fn send(&mut self, to: BrokerId, request: u64, ask: Ask) -> Sent {
        if !self.reached.contains(&to) {
            return Sent::Away;
        }
        self.effects.push(Effect::Ask(to, request, ask));
        Sent::Now
    }

    fn offer_copy(&mut self, to: BrokerId, request: u64, vote: Vote) -> Result<LogId, Sent> {
        let last = self.applied.ok_or(Sent::Away)?;
        if !self.reached.contains(&to) {
            return Err(Sent::Away);
        }
        let members = self.members.clone();
        let copy = CopyOf { last, members };
        self.effects.push(Effect::Offer(to, request, vote, copy));
        Ok(last)
    }

    fn answer(&mut self, to: To, answer: Answer) {
        self.effects.push(Effect::Answer(to, answer));
    }

    fn revoke_lease(&mut self, leader: BrokerId) -> Option<Instant> {
        self.leases.as_ref()?.revoke(leader)
    }
}

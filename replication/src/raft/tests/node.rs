//! One test replica: a Raft core, its in-memory log and a lagging disk.

use super::super::configuration::{GroupMembership, Memberships};
use super::super::conflict::Conflict;
use super::super::{Append, Raft, RaftIo, Request, Response, SendResult, SnapshotMeta, Terms};
use crate::ids::BrokerId;
use crate::raft::types::{LogId, RaftEntry, Vote, end_of};
use crate::transport::broker_lease::BrokerLeases;
use std::collections::VecDeque;
use std::sync::Arc;
use tokio::time::Instant;

/// The address of a response: the requester and its request id.
pub type ReplyAddress = (BrokerId, u64);

/// A write to the disk.
#[derive(Debug, Clone)]
pub enum Record {
    Vote(Vote),
    Entries(Vec<RaftEntry>),
    Truncate(u64),
    /// The state that includes all entries up to its last.
    Checkpoint(SnapshotMeta),
}

/// An outgoing message.
#[derive(Clone)]
pub enum Effect {
    Request(BrokerId, u64, Request),
    Snapshot(BrokerId, u64, Vote, SnapshotMeta),
    Response(ReplyAddress, Response),
}

/// The durable state, which survives a crash.
#[derive(Clone, Default)]
pub struct Stored {
    pub vote: Option<Vote>,
    pub checkpoint: Option<SnapshotMeta>,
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
pub struct TestIo {
    me: BrokerId,
    pub durable: Stored,
    /// Writes that are not durable yet, with their numbers; 0 where the core expects no completion.
    pub unsynced: VecDeque<(u64, Record)>,
    /// The entries in memory.
    pub log: Vec<RaftEntry>,
    /// Entries per message.
    pub batch: usize,
    /// The reachable peers.
    pub reachable: Vec<BrokerId>,
    pub effects: Vec<Effect>,
    pub has_relay: bool,
    /// The appends that wait in the relay, with their recipients and request ids.
    pub relayed: Vec<(BrokerId, u64, Request)>,
    /// The last applied entry, and the configuration as of that entry.
    pub applied: Option<LogId>,
    pub members: GroupMembership,
    pub leases: Option<Arc<BrokerLeases>>,
    /// The conflict that the core has reported.
    pub conflict: Option<Conflict>,
}

#[derive(Clone)]
pub struct Node {
    pub raft: Raft<ReplyAddress>,
    pub io: TestIo,
    pub started: Instant,
    pub is_initial_voter: bool,
}

impl Node {
    pub fn new(me: BrokerId, now: Instant, is_initial_voter: bool) -> Node {
        Node::start(me, Stored::default(), now, is_initial_voter)
    }

    /// Restarts from the durable state. `kept` chooses how many unsynced writes survive.
    pub fn crash(self, now: Instant, kept: impl FnOnce(usize) -> usize) -> Node {
        let mut test_io = self.io;
        let kept = kept(test_io.unsynced.len());
        for (_, record) in test_io.unsynced.drain(..kept) {
            test_io.durable.write(record);
        }
        let mut node = Node::start(test_io.me, test_io.durable, now, self.is_initial_voter);
        node.io.batch = test_io.batch;
        node.io.has_relay = test_io.has_relay;
        node
    }

    fn start(me: BrokerId, stored: Stored, now: Instant, is_initial_voter: bool) -> Node {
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
            io: TestIo {
                me,
                log: stored.log.clone(),
                durable: stored,
                unsynced: VecDeque::new(),
                batch: 3,
                reachable: Vec::new(),
                effects: Vec::new(),
                has_relay: false,
                relayed: Vec::new(),
                applied,
                members: checkpoint.map(|state| state.members).unwrap_or_default(),
                leases: None,
                conflict: None,
            },
            started: now,
            is_initial_voter,
        }
    }

    /// Makes up to `writes` more writes durable.
    pub fn sync(&mut self, now: Instant, writes: usize) {
        let test_io = &mut self.io;
        let mut written = 0;
        for (io, record) in test_io.unsynced.drain(..writes.min(test_io.unsynced.len())) {
            test_io.durable.write(record);
            written = written.max(io);
        }
        self.raft.written(now, written, test_io);
    }

    pub fn is_synced(&self) -> bool {
        self.io.unsynced.is_empty()
    }

    /// Writes a checkpoint of the applied state. After a crash the replica knows no more than that to
    /// be committed.
    pub fn checkpoint(&mut self) {
        if let Some(last) = self.io.applied {
            let members = self.io.members.clone();
            let record = Record::Checkpoint(SnapshotMeta { last, members });
            self.io.unsynced.push_back((0, record));
        }
    }

    /// Installs a snapshot from the leader and makes it durable.
    pub fn install_snapshot(&mut self, now: Instant, snapshot: SnapshotMeta) {
        self.io.applied = Some(snapshot.last);
        self.io.members = snapshot.members.clone();
        self.checkpoint();
        self.sync(now, usize::MAX);
        self.io.log.retain(|e| e.log_id.index > snapshot.last.index);
        self.raft.snapshot_installed(snapshot, &mut self.io);
    }

    /// The next committed entry that is not applied.
    pub fn next_to_apply(&mut self) -> Option<RaftEntry> {
        let next = end_of(self.io.applied);
        if next >= self.raft.committed() {
            return None;
        }
        let entry = self.io.log.iter().find(|e| e.log_id.index == next);
        let entry = entry.expect("committed entries are in the log").clone();
        self.io.applied = Some(entry.log_id);
        if let Some(membership) = membership_in(&entry) {
            self.io.members = membership;
        }
        Some(entry)
    }

    /// Purges all but the last `kept` applied entries.
    pub fn purge(&mut self, kept: u64) {
        let end = end_of(self.io.applied).saturating_sub(kept);
        if let Some(last) = self.raft.entry_before(end) {
            self.io.log.retain(|e| e.log_id.index > last.index);
            self.raft.purge_before(last.index);
        }
    }
}

impl TestIo {
    /// Sends the first `count` appends that wait for `to`.
    pub fn release_relayed(&mut self, to: BrokerId, count: usize) {
        let released = self.relayed.extract_if(.., |(peer, ..)| *peer == to);
        let effect = |(to, request, message)| Effect::Request(to, request, message);
        self.effects.extend(released.take(count).map(effect));
    }
}

impl RaftIo<ReplyAddress> for TestIo {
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

    fn send(&mut self, to: BrokerId, request: u64, message: Request) -> SendResult {
        if !self.reachable.contains(&to) {
            return SendResult::Disconnected;
        }
        self.effects.push(Effect::Request(to, request, message));
        SendResult::Sent
    }

    fn has_relay(&self, to: BrokerId) -> bool {
        self.has_relay && self.reachable.contains(&to)
    }

    fn relay(&mut self, to: BrokerId, request: u64, append: Append) -> SendResult {
        let message = Request::Append(append);
        self.relayed.push((to, request, message));
        SendResult::Relayed
    }

    fn flush_relay(&mut self, to: BrokerId) {
        self.release_relayed(to, usize::MAX);
    }

    fn send_snapshot(
        &mut self,
        to: BrokerId,
        request: u64,
        vote: Vote,
    ) -> Result<LogId, SendResult> {
        let last = self.applied.ok_or(SendResult::Disconnected)?;
        if !self.reachable.contains(&to) {
            return Err(SendResult::Disconnected);
        }
        let members = self.members.clone();
        let snapshot = SnapshotMeta { last, members };
        self.effects
            .push(Effect::Snapshot(to, request, vote, snapshot));
        Ok(last)
    }

    fn respond(&mut self, to: ReplyAddress, response: Response) {
        self.effects.push(Effect::Response(to, response));
    }

    fn diverge(&mut self, conflict: Conflict) {
        self.conflict = Some(conflict);
    }

    fn revoke_lease(&mut self, leader: BrokerId) -> Option<Instant> {
        self.leases.as_ref()?.revoke(leader)
    }
}

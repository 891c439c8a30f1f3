//! The replicas of one Raft group and the messages between them.

use super::action::{Action, Operation, Scope, Set, Step};
use super::copies::{Defences, OlderCopy};
use super::directories::Directory;
use super::invariants::History;
use super::recovery::Recovery;
use crate::group::guard::{GuardedRequest, Phase};
use crate::group::survey::ReplicaSource;
use crate::ids::BrokerId;
use crate::node::membership;
use crate::node::membership::{Members, ReplicaStatus, TargetMembers, next_step};
use crate::raft::configuration::Change;
use crate::raft::tests::cluster::Packet;
use crate::raft::tests::node::{Effect, Node, ReplyAddress};
use crate::raft::types::{Command, Payload, end_of};
use crate::raft::{LEASE, RaftView as _, Request, Response, SnapshotMeta};
use std::collections::{BTreeMap, VecDeque};
use std::time::Duration;
use tokio::time::Instant;

/// The group that is checked.
#[derive(Debug, Clone, Copy)]
pub struct Setup {
    pub brokers: i32,
    pub initial_voters: Set,
    /// Entries per message.
    pub batch: usize,
    /// `ReplicaSource::Seeds` models the metadata group, `ReplicaSource::Replicas` a partition.
    pub known: ReplicaSource,
}

#[derive(Clone)]
pub struct Replica {
    pub node: Node,
    pub recovery: Recovery,
    /// The snapshot that is being transferred.
    pub snapshot: Option<SnapshotMeta>,
    pub directory: Directory,
}

/// The connection on which one replica sends requests to another.
#[derive(Clone, Default)]
pub struct Link {
    /// Counts the connections, so that a response never reaches a later one.
    pub epoch: u64,
    pub requests: VecDeque<Packet>,
    pub responses: VecDeque<Packet>,
}

#[derive(Clone)]
pub struct World {
    pub setup: Setup,
    pub replicas: Vec<Replica>,
    /// The second process of each broker whose data directory has been replaced.
    pub other_processes: BTreeMap<BrokerId, Replica>,
    pub copy: Option<OlderCopy>,
    pub defences: Defences,
    pub links: Vec<Link>,
    pub history: History,
    pub now: Instant,
    /// Time passes only with [`Action::Wait`], so [`World::check_leases`] applies.
    pub has_clock: bool,
    /// The leader whose appends each replica refuses.
    pub refusals: BTreeMap<BrokerId, BrokerId>,
    /// No step will be a fault, so [`World::check_relay`] applies.
    pub is_faultless: bool,
    /// The replicas that are connected to each other.
    connected: Set,
}

/// A link's epoch is kept in the high bits of a request number.
pub const EPOCH_SHIFT: u32 = 40;

impl World {
    /// A group whose initial voters have the first entry, and no leader.
    pub fn new(setup: Setup) -> World {
        let now = Instant::now();
        let initial_voters: Vec<BrokerId> = setup.initial_voters.iter().collect();
        let replica = |id| {
            let mut node = Node::new(id, now, setup.initial_voters.has(id));
            node.io.batch = setup.batch;
            if node.is_initial_voter {
                node.raft.bootstrap(&initial_voters, &mut node.io);
                node.sync(now, usize::MAX);
            }
            Replica {
                recovery: Recovery::new(id, node.is_initial_voter, setup.known),
                node,
                snapshot: None,
                directory: Directory::default(),
            }
        };
        World {
            setup,
            replicas: Set::first(setup.brokers).iter().map(replica).collect(),
            other_processes: BTreeMap::new(),
            copy: None,
            defences: Defences::All,
            links: vec![Link::default(); (setup.brokers * setup.brokers) as usize],
            history: History::new(setup.initial_voters),
            now,
            has_clock: false,
            refusals: BTreeMap::new(),
            is_faultless: false,
            connected: Set::first(setup.brokers),
        }
    }

    pub fn all(&self) -> Set {
        Set::first(self.setup.brokers)
    }

    pub fn replica(&self, id: BrokerId) -> &Replica {
        &self.replicas[id.0 as usize - 1]
    }

    pub fn replica_mut(&mut self, id: BrokerId) -> &mut Replica {
        &mut self.replicas[id.0 as usize - 1]
    }

    pub fn node(&self, id: BrokerId) -> &Node {
        &self.replica(id).node
    }

    pub fn link(&self, from: BrokerId, to: BrokerId) -> &Link {
        &self.links[((from.0 - 1) * self.setup.brokers + to.0 - 1) as usize]
    }

    fn link_mut(&mut self, from: BrokerId, to: BrokerId) -> &mut Link {
        &mut self.links[((from.0 - 1) * self.setup.brokers + to.0 - 1) as usize]
    }

    /// Whether the step can change anything.
    pub fn enables(&self, (id, action): Step) -> bool {
        let Replica {
            node,
            recovery,
            snapshot,
            ..
        } = self.replica(id);
        let raft = &node.raft;
        match action {
            _ if self.copy_forbids((id, action)) => false,
            Action::Run(operation, _) | Action::Start(operation) => match operation {
                Operation::Campaign => {
                    let may = recovery.phase.may_campaign(raft.term(), raft.last());
                    may && !raft.is_leader() && raft.members().is_voter(id)
                }
                Operation::Propose | Operation::Reassign(_) => {
                    raft.is_leader() && !raft.is_transferring()
                }
                Operation::Replicate => raft.is_leader(),
                Operation::RaiseTerm => raft.is_leader(),
                Operation::Transfer(to) => {
                    raft.is_leader() && to != id && raft.members().is_voter(to)
                }
                Operation::Recover => recovery.phase == Phase::New || recovery.phase.is_lost(),
            },
            Action::Request(to) => !self.link(id, to).requests.is_empty(),
            Action::Response(to) => !self.link(id, to).responses.is_empty(),
            Action::Download(to) => node.io.relayed.iter().any(|(peer, ..)| *peer == to),
            Action::SwitchRelay => raft.is_leader(),
            Action::SwitchRefusal => raft.leader().is_some_and(|leader| leader != id),
            Action::Wait => self.has_clock && id == BrokerId(1),
            Action::NotifyCommit => raft.pending_commit_notification().is_some(),
            Action::Sync => !node.is_synced(),
            Action::Crash => true,
            Action::Checkpoint => {
                let checkpoint = node.io.durable.checkpoint.as_ref();
                node.is_synced() && checkpoint.map(|state| state.last) != node.io.applied
            }
            Action::Purge => {
                let first = node.io.log.first();
                first.is_some_and(|entry| entry.log_id.index < end_of(node.io.applied))
            }
            Action::FinishSnapshot => snapshot.is_some(),
            Action::CorruptJournal => self.may_corrupt(id),
            Action::Recreate => self.may_recreate(id),
            Action::Wipe => self.may_wipe(id),
            Action::SwitchProcess => self.other_processes.contains_key(&id),
            Action::TakeCopy => self.may_copy(id),
            Action::RestoreCopy => self.may_restore(id),
        }
    }

    /// Takes an enabled step, and checks the invariants.
    pub fn step(&mut self, (id, action): Step) {
        // Without a clock, every lease has expired by the next step.
        if !self.has_clock {
            self.now += 2 * LEASE;
        }
        match action {
            Action::Run(operation, scope) => {
                self.connect(scope.reachable.with(id));
                if matches!(operation, Operation::Propose | Operation::Reassign(_)) {
                    // The probes end first, so that the leader sends the entry as it appends it.
                    let hops = u8::MAX;
                    self.deliver_all(Scope { hops, ..scope });
                }
                self.start(id, operation, scope);
                self.deliver_all(scope);
                self.disconnect(self.all());
            }
            Action::Start(operation) => self.start(id, operation, Scope::all_of(self.all())),
            Action::Request(to) => self.deliver_request(id, to),
            Action::Response(to) => self.deliver_response(id, to),
            Action::Download(to) => self.with(id, |node, _| node.io.release_relayed(to, 1)),
            Action::SwitchRelay => self.with(id, |node, _| node.io.has_relay ^= true),
            Action::SwitchRefusal => self.switch_refusal(id),
            Action::Wait => self.now += super::leases::WAIT,
            Action::NotifyCommit => self.notify_commit(id),
            Action::Sync => self.with(id, |node, now| node.sync(now, usize::MAX)),
            Action::Crash => self.restart(id, Replica::crash),
            Action::Checkpoint => self.with(id, |node, now| {
                node.checkpoint();
                node.sync(now, usize::MAX);
            }),
            Action::Purge => self.with(id, |node, _| node.purge(0)),
            Action::FinishSnapshot => {
                let snapshot = self.replica_mut(id).snapshot.take().expect("enabled");
                if self.copy_snapshot(id, snapshot.last) {
                    self.with(id, |node, now| node.install_snapshot(now, snapshot));
                }
            }
            Action::CorruptJournal => self.restart(id, Replica::corrupt_journal),
            Action::Recreate => self.restart(id, Replica::recreate),
            Action::Wipe => {
                self.switch_to(id, self.admit(id, self.now));
                self.forget_copy_of(id);
            }
            Action::TakeCopy => self.take_copy(id),
            Action::RestoreCopy => {
                self.restore_copy(id);
                self.restart(id, Replica::crash);
            }
            Action::SwitchProcess => self.switch_to(id, self.other_processes[&id].clone()),
        }
        self.end_rebuilds();
        self.check_invariants();
        if self.has_clock {
            self.check_leases();
        }
        if self.is_faultless {
            self.check_relay();
        }
    }

    fn notify_commit(&mut self, id: BrokerId) {
        self.with(id, |node, now| {
            let at_once = |_| Duration::ZERO;
            node.raft.notify_commit(now, at_once, &mut node.io);
        });
    }

    fn start(&mut self, id: BrokerId, operation: Operation, scope: Scope) {
        match operation {
            Operation::Campaign => self.with(id, |n, now| n.raft.pre_vote(now, &mut n.io)),
            Operation::Propose => {
                self.history.proposed += 1;
                let payload = Payload::Normal(Command::LogStart(self.history.proposed));
                self.with(id, |node, now| {
                    let _ = node.raft.propose(now, vec![payload], &mut node.io);
                });
            }
            Operation::Replicate => self.with(id, |n, now| n.raft.send_heartbeats(now, &mut n.io)),
            Operation::Transfer(to) => {
                self.with(id, |n, _| n.raft.transfer_leadership(to, &mut n.io))
            }
            Operation::RaiseTerm => self.with(id, |n, now| {
                n.raft.raise_term(now, n.raft.term() + 5, &mut n.io)
            }),
            Operation::Reassign(voters) => self.reassign(id, voters),
            Operation::Recover => self.recover(id, scope),
        }
    }

    /// Takes the step that the brokers' own planner chooses.
    fn reassign(&mut self, id: BrokerId, voters: Set) {
        let raft = &self.node(id).raft;
        let members = Members {
            configs: raft.members().configs.clone(),
            learners: raft.members().learners().collect(),
            committed: raft.members_are_committed(),
        };
        let status = |broker| match raft.followers().iter().find(|f| f.id == broker) {
            _ if broker == id => ReplicaStatus::CaughtUp,
            _ if !self.reachable_from(id).has(broker) => ReplicaStatus::Unavailable,
            Some(follower) if follower.matched >= raft.end() => ReplicaStatus::CaughtUp,
            Some(follower) if follower.matched >= end_of(raft.membership().log_id) => {
                ReplicaStatus::Lagging
            }
            _ => ReplicaStatus::MissingConfig,
        };
        let desired = TargetMembers {
            voters: voters.iter().collect(),
            ..TargetMembers::default()
        };
        let change = match next_step(&desired, &members, id, status) {
            membership::Step::AddLearners(new) => Change::AddLearners(new),
            membership::Step::ChangeVoters(voters) => Change::Voters(voters),
            membership::Step::RemoveLearners(removed) => Change::RemoveLearners(removed),
            membership::Step::TransferLeader(to) => {
                return self.with(id, |node, _| {
                    node.raft.transfer_leadership(to, &mut node.io)
                });
            }
            membership::Step::Wait | membership::Step::Done => return,
        };
        self.change_members(id, &change);
    }

    pub fn change_members(&mut self, id: BrokerId, change: &Change) {
        self.with(id, |node, now| {
            let _ = node.raft.change_members(now, change, &mut node.io);
        });
    }

    /// The replicas that `id` has a connection to.
    pub fn reachable_from(&self, id: BrokerId) -> Set {
        let peers = self.connected.iter().filter(|_| self.connected.has(id));
        peers.filter(|peer| self.can_connect(id, *peer)).collect()
    }

    /// Lets a replica act, sends its messages, and applies what it has committed.
    pub fn with(&mut self, id: BrokerId, act: impl FnOnce(&mut Node, Instant)) {
        if self.is_inert(id) {
            return;
        }
        let (now, reachable) = (self.now, self.reachable_from(id));
        let node = &mut self.replica_mut(id).node;
        node.io.reachable.clear();
        node.io.reachable.extend(reachable.iter());
        act(node, now);
        let conflict = node.io.conflict.take();
        for effect in std::mem::take(&mut node.io.effects) {
            match effect {
                Effect::Request(to, request, message) => {
                    let packet = Packet::Request(request, message);
                    self.link_mut(id, to).requests.push_back(packet);
                }
                Effect::Snapshot(to, request, vote, snapshot) => {
                    let packet = Packet::Snapshot(request, vote, snapshot);
                    self.link_mut(id, to).requests.push_back(packet);
                }
                Effect::Response(to, response) => self.respond(id, to, response),
            }
        }
        if conflict.is_some() {
            self.report_conflict(id);
        }
        let replica = self.replica_mut(id);
        let recovery = &mut replica.recovery;
        recovery.phase = recovery.phase.with_log(replica.node.raft.last());
        if replica.snapshot.is_none() {
            let term = replica.node.raft.term();
            while let Some(entry) = self.replica_mut(id).node.next_to_apply() {
                match self.fork_mut() {
                    Some(fork) => fork.apply(id, &entry),
                    None => {
                        if entry.log_id.index == self.history.committed.len() as u64 {
                            self.rely_on(id);
                        }
                        self.history.applied(&entry, term);
                    }
                }
            }
        }
        self.check_election(id);
    }

    fn respond(&mut self, from: BrokerId, (to, tagged): ReplyAddress, response: Response) {
        let link = self.link_mut(to, from);
        let request = tagged ^ link.epoch << EPOCH_SHIFT;
        if request > 0 && request >> EPOCH_SHIFT == 0 {
            link.responses
                .push_back(Packet::Response(request, response));
        }
    }

    fn deliver_request(&mut self, from: BrokerId, to: BrokerId) {
        let link = self.link_mut(from, to);
        let epoch = link.epoch << EPOCH_SHIFT;
        let Some(packet) = link.requests.pop_front() else {
            return;
        };
        self.hear(from, to);
        let leader = |term| GuardedRequest::Leader { term };
        let (request, guarded) = match &packet {
            Packet::Request(request, Request::Append(append)) => {
                (request, leader(append.vote.term))
            }
            Packet::Request(request, Request::TransferLeader { from, .. }) => {
                (request, leader(from.term))
            }
            Packet::Snapshot(request, vote, _) => (request, leader(vote.term)),
            Packet::Request(request, Request::Vote(vote_request)) => {
                let (term, last) = (vote_request.vote.term, vote_request.last);
                match vote_request.is_pre_vote {
                    true => (request, GuardedRequest::PreCandidate { last }),
                    false => (request, GuardedRequest::Candidate { term, last }),
                }
            }
            Packet::Response(..) => unreachable!("responses have their own queue"),
        };
        let sender = (from, request | epoch);
        let is_refused = self.refusals.get(&to) == Some(&from)
            && matches!(packet, Packet::Request(_, Request::Append(_)));
        if is_refused || !self.replica(to).recovery.phase.admits(guarded) {
            return self.respond(to, sender, Response::Rejected("guarded"));
        }
        match packet {
            Packet::Request(_, message) => self.with(to, |node, now| {
                let (raft, io) = (&mut node.raft, &mut node.io);
                match message {
                    Request::Append(append) => raft.append(now, append, sender, io),
                    Request::Vote(vote_request) => {
                        raft.handle_vote_request(now, &vote_request, sender, io)
                    }
                    Request::TransferLeader { from, to, last } => {
                        raft.handle_leader_transfer(now, (from, to), last, io);
                    }
                }
            }),
            Packet::Snapshot(_, vote, snapshot) => {
                let mut accepted = false;
                self.with(to, |node, now| {
                    accepted =
                        node.raft
                            .handle_snapshot(now, vote, &snapshot, sender, &mut node.io);
                });
                if accepted {
                    self.replica_mut(to).snapshot = Some(snapshot);
                    self.begin_snapshot(from, to);
                }
            }
            Packet::Response(..) => {}
        }
    }

    fn deliver_response(&mut self, from: BrokerId, to: BrokerId) {
        if let Some(Packet::Response(request, response)) =
            self.link_mut(from, to).responses.pop_front()
        {
            self.hear(to, from);
            // A follower that rejects a request is retried after the next reconnect.
            self.with(from, |node, now| {
                node.raft
                    .handle_response(now, to, request, response, &mut node.io);
            });
        }
    }

    /// Delivers messages in waves. Between two waves the replicas sync, and leaders announce commits.
    pub fn deliver_all(&mut self, scope: Scope) {
        let connected = self.connected;
        for hop in 0.. {
            for id in connected.iter() {
                if !scope.unsynced.has(id) && !self.node(id).is_synced() {
                    self.with(id, |node, now| node.sync(now, usize::MAX));
                }
                if self.node(id).raft.pending_commit_notification().is_some() {
                    self.notify_commit(id);
                }
                // Every other message of a connection overtakes its relayed appends.
                for to in connected.iter() {
                    if self.link(id, to).requests.is_empty() && !self.node(id).io.relayed.is_empty()
                    {
                        self.with(id, |node, _| node.io.release_relayed(to, usize::MAX));
                    }
                }
            }
            let mut wave = Vec::new();
            for from in connected.iter() {
                for to in connected.iter() {
                    let link = self.link(from, to);
                    if link.requests.len() + link.responses.len() > 0 {
                        wave.push((from, to, link.requests.len(), link.responses.len()));
                    }
                }
            }
            if wave.is_empty() || hop == scope.hops {
                assert!(hop < u8::MAX, "messages never stop");
                return;
            }
            for (from, to, requests, responses) in wave {
                (0..requests).for_each(|_| self.deliver_request(from, to));
                (0..responses).for_each(|_| self.deliver_response(from, to));
            }
        }
    }

    /// Replaces all connections by new ones between `replicas`.
    pub fn connect(&mut self, replicas: Set) {
        self.disconnect(self.all());
        self.shake_hands(replicas);
        self.compare_timelines(replicas);
        let replicas = replicas.iter().filter(|id| !self.is_inert(*id)).collect();
        self.connected = replicas;
        for id in replicas.iter() {
            if self.node(id).raft.is_leader() {
                self.with(id, |node, now| {
                    for to in replicas.iter() {
                        node.raft.connected(now, to, &mut node.io);
                    }
                });
            }
        }
    }

    /// Breaks the connections from and to `replicas`.
    fn disconnect(&mut self, replicas: Set) {
        for from in self.all().iter() {
            for to in self.all().iter() {
                if replicas.has(from) || replicas.has(to) {
                    let link = self.link_mut(from, to);
                    link.epoch += 1;
                    link.requests.clear();
                    link.responses.clear();
                    let relayed = &mut self.replica_mut(from).node.io.relayed;
                    relayed.retain(|(peer, ..)| *peer != to);
                }
            }
        }
        if replicas == self.all() {
            self.connected = Set(0);
        }
    }

    fn restart(&mut self, id: BrokerId, restart: impl FnOnce(&mut Replica, Instant)) {
        let now = self.now;
        let replica = self.replica_mut(id);
        replica.snapshot = None;
        restart(replica, now);
        self.disconnect(Set(0).with(id));
        for other in self.connected.iter() {
            self.with(other, |node, now| {
                node.raft.connected(now, id, &mut node.io);
            });
        }
    }
}

//! Replicas and the connections between them.

use super::super::configuration::Change;
use super::super::{Request, Response, SnapshotMeta};
use super::node::{Effect, Node};
use crate::group::lease::LEADER_LEASE;
use crate::ids::BrokerId;
use crate::raft::RaftView as _;
use crate::raft::types::{Command, Payload, RaftEntry, Vote, end_of};
use crate::transport::broker_lease::BrokerLeases;
use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::sync::Arc;
use std::time::Duration;
use tokio::time::Instant;

const INITIAL_VOTERS: i32 = 3;
const NODES: i32 = 5;

/// A deterministic random number generator.
pub struct Rng(pub u64);

impl Rng {
    pub fn below(&mut self, limit: u64) -> u64 {
        self.0 = self
            .0
            .wrapping_mul(6_364_136_223_846_793_005)
            .wrapping_add(1_442_695_040_888_963_407);
        (self.0 >> 33) % limit.max(1)
    }

    pub fn one_in(&mut self, times: u64) -> bool {
        self.below(times) == 0
    }
}

#[derive(Clone)]
pub enum Packet {
    Request(u64, Request),
    Snapshot(u64, Vote, SnapshotMeta),
    Response(u64, Response),
}

pub struct Cluster {
    rng: Rng,
    now: Instant,
    nodes: BTreeMap<BrokerId, Node>,
    /// The request and response queues of each open connection, keyed by caller and callee.
    connections: BTreeMap<(BrokerId, BrokerId), [VecDeque<Packet>; 2]>,
    /// Snapshots being installed.
    snapshots: Vec<(BrokerId, SnapshotMeta)>,
    /// The entries applied on any node.
    applied_entries: Vec<RaftEntry>,
    /// The leader of each term.
    leaders: BTreeMap<u64, BrokerId>,
    /// For each node, the number of entries applied anywhere and the highest term at its last
    /// crash.
    missed: BTreeMap<BrokerId, (u64, u64)>,
    proposed: i64,
    is_verbose: bool,
}

impl Cluster {
    pub fn new(seed: u64) -> Cluster {
        let now = Instant::now();
        let ids = || (1..=NODES).map(BrokerId);
        let mut cluster = Cluster {
            rng: Rng(seed),
            now,
            nodes: ids()
                .map(|id| (id, Node::new(id, now, id.0 <= INITIAL_VOTERS)))
                .collect(),
            connections: BTreeMap::new(),
            snapshots: Vec::new(),
            applied_entries: Vec::new(),
            leaders: BTreeMap::new(),
            missed: BTreeMap::new(),
            proposed: 0,
            is_verbose: std::env::var("RAFT_SHOW").is_ok(),
        };
        for node in cluster.nodes.values_mut() {
            node.io.leases = Some(Arc::new(BrokerLeases::new(0)));
        }
        let initial_voters: Vec<BrokerId> = ids().filter(|id| id.0 <= INITIAL_VOTERS).collect();
        for id in &initial_voters {
            if *id == initial_voters[0] || cluster.rng.one_in(2) {
                cluster.with(*id, |node, _| {
                    node.raft.bootstrap(&initial_voters, &mut node.io);
                });
            }
        }
        cluster.connect_all();
        cluster
    }

    pub fn committed(&self) -> usize {
        self.applied_entries.len()
    }

    fn any(&mut self) -> BrokerId {
        BrokerId(1 + self.rng.below(NODES as u64) as i32)
    }

    /// Runs an action on a node, routes its messages and checks the invariants.
    fn with(&mut self, id: BrokerId, act: impl FnOnce(&mut Node, Instant)) {
        let now = self.now;
        let connections = &self.connections;
        let node = self.nodes.get_mut(&id).expect("a node");
        let reached = connections.keys().filter(|(from, _)| *from == id);
        node.io.reachable = reached.map(|(_, to)| *to).collect();
        act(node, now);
        if self.is_verbose {
            println!(
                "{id}: term {} leads {} end {} committed {}",
                node.raft.term(),
                node.raft.is_leader(),
                node.raft.end(),
                node.raft.committed()
            );
        }
        if node.raft.is_leader() {
            let term = node.raft.term();
            let leader = *self.leaders.entry(term).or_insert(id);
            assert_eq!(leader, id, "two leaders in term {term}");
        }
        assert_eq!(node.io.conflict, None, "broker {id} reports a conflict");
        for effect in std::mem::take(&mut node.io.effects) {
            let (connection, direction, packet) = match effect {
                Effect::Request(to, request, message) => {
                    ((id, to), 0, Packet::Request(request, message))
                }
                Effect::Snapshot(to, request, vote, snapshot) => {
                    ((id, to), 0, Packet::Snapshot(request, vote, snapshot))
                }
                Effect::Response((to, request), response) => {
                    ((to, id), 1, Packet::Response(request, response))
                }
            };
            if let Some(connection) = self.connections.get_mut(&connection) {
                connection[direction].push_back(packet);
            }
        }
        self.apply(id);
        self.check_leases();
        self.check_caught_up(id);
    }

    /// A caught-up follower has all entries of earlier terms, and all from before its restart
    /// unless its leader had been replaced by then.
    fn check_caught_up(&self, id: BrokerId) {
        let Node { raft, io, .. } = &self.nodes[&id];
        let applied = end_of(io.applied);
        if raft.is_caught_up(applied) {
            assert_eq!(io.applied.map(|last| last.term), Some(raft.term()));
            let (missed, term) = self.missed.get(&id).copied().unwrap_or_default();
            assert!(applied >= missed || raft.term() < term, "{id} is behind");
        }
    }

    fn apply(&mut self, id: BrokerId) {
        let node = self.nodes.get_mut(&id).expect("a node");
        if self.snapshots.iter().any(|(to, _)| *to == id) {
            return;
        }
        while let Some(entry) = node.next_to_apply() {
            let at = entry.log_id.index as usize;
            match self.applied_entries.get(at) {
                Some(known) => assert_eq!(
                    (known.log_id, format!("{:?}", known.payload)),
                    (entry.log_id, format!("{:?}", entry.payload)),
                    "node {id} has applied a different entry"
                ),
                None => {
                    assert_eq!(at, self.applied_entries.len());
                    self.applied_entries.push(entry);
                }
            }
        }
    }

    /// While a leader holds its lease, no later leader exists.
    fn check_leases(&self) {
        for (id, node) in &self.nodes {
            let leases = node.io.leases.as_ref().expect("leases");
            let acked_at = node.raft.quorum_ack_time_with(self.now, leases.extender());
            let holds_lease = acked_at.is_some_and(|at| self.now - at < LEADER_LEASE);
            let later = self
                .nodes
                .values()
                .any(|other| other.raft.is_leader() && other.raft.term() > node.raft.term());
            assert!(
                !holds_lease || !later,
                "{id} holds a lease while a later leader exists"
            );
        }
    }

    /// Whether a node may vote and campaign. Models the restrictions on restarted and added
    /// replicas, which are enforced outside the core.
    fn may_vote(&self, id: BrokerId) -> bool {
        let node = &self.nodes[&id];
        let may = node.is_initial_voter || node.raft.members().is_voter(id);
        may && self.now - node.started >= LEADER_LEASE
    }

    fn deliver(&mut self, connection: (BrokerId, BrokerId), direction: usize) {
        let Some(packet) = self
            .connections
            .get_mut(&connection)
            .and_then(|c| c[direction].pop_front())
        else {
            return;
        };
        let (from, to) = connection;
        let may_vote = self.may_vote(to);
        let mut accepted = None;
        match packet {
            Packet::Response(request, response) => self.with(from, |node, now| {
                let rejections =
                    node.raft
                        .handle_response(now, to, request, response, &mut node.io);
                if rejections.is_some() {
                    node.raft.resume(now, to, &mut node.io);
                }
            }),
            Packet::Snapshot(request, vote, snapshot) => self.with(to, |node, now| {
                let from = (from, request);
                if node
                    .raft
                    .handle_snapshot(now, vote, &snapshot, from, &mut node.io)
                {
                    accepted = Some(snapshot);
                }
            }),
            Packet::Request(request, message) => self.with(to, |node, now| {
                let (raft, io) = (&mut node.raft, &mut node.io);
                match message {
                    Request::Append(append) => raft.append(now, append, (from, request), io),
                    Request::Vote(vote_request) if may_vote || vote_request.is_transfer => {
                        raft.handle_vote_request(now, &vote_request, (from, request), io);
                    }
                    Request::Vote(_) => {}
                    Request::TransferLeader { from, to, last } => {
                        raft.handle_leader_transfer(now, (from, to), last, io);
                    }
                }
            }),
        }
        self.snapshots
            .extend(accepted.map(|snapshot| (to, snapshot)));
    }

    fn disconnect(&mut self, from: BrokerId, to: BrokerId) {
        self.connections.remove(&(from, to));
    }

    fn connect(&mut self, from: BrokerId, to: BrokerId) {
        if from != to && !self.connections.contains_key(&(from, to)) {
            self.connections.insert((from, to), Default::default());
            self.with(from, |node, now| node.raft.connected(now, to, &mut node.io));
        }
    }

    fn connect_all(&mut self) {
        for from in 1..=NODES {
            for to in 1..=NODES {
                self.connect(BrokerId(from), BrokerId(to));
            }
        }
    }

    fn crash(&mut self, id: BrokerId) {
        let terms = self.nodes.values().map(|node| node.raft.term());
        let missed = (self.applied_entries.len() as u64, terms.max().unwrap_or(0));
        self.missed.insert(id, missed);
        let node = self.nodes.remove(&id).expect("a node");
        let rng = &mut self.rng;
        let mut node = node.crash(self.now, |lost| rng.below(lost as u64 + 1) as usize);
        node.io.leases = Some(Arc::new(BrokerLeases::new(rng.below(1 << 30))));
        self.nodes.insert(id, node);
        self.snapshots.retain(|(to, _)| *to != id);
        self.connections
            .retain(|(from, to), _| *from != id && *to != id);
    }

    /// Renews the broker leases of `leader` with every broker that it is connected to.
    fn renew_leases(&mut self, leader: BrokerId) {
        let leases = |id: &BrokerId| self.nodes[id].io.leases.as_ref().expect("leases");
        for (_, follower) in self.connections.keys().filter(|(from, _)| *from == leader) {
            let generation = leases(follower).grant(leader, self.now);
            leases(&leader).record(*follower, generation, self.now, self.now);
        }
        self.check_leases();
    }

    fn propose(&mut self, id: BrokerId) {
        self.proposed += 1;
        let command = Payload::Normal(Command::LogStart(self.proposed));
        self.with(id, |node, now| {
            let _ = node.raft.propose(now, vec![command], &mut node.io);
        });
    }

    /// Takes one step of a membership change, once all future voters have the current
    /// configuration.
    fn change_members(&mut self, id: BrokerId) {
        let (one, other) = (self.any(), self.any());
        let raft = &self.nodes[&id].raft;
        let config_end = raft.membership().log_id.map_or(0, |id| id.index + 1);
        let has_config = |node: &BrokerId| {
            let others = raft.followers();
            *node == id
                || others
                    .iter()
                    .any(|f| f.id == *node && f.matched >= config_end)
        };
        let newest = raft.members().configs.last().cloned().unwrap_or_default();
        let joint = raft.members().configs.len() > 1;
        let mut voters = newest;
        if !joint {
            voters.insert(one);
            if other != id && voters.len() > 2 {
                voters.remove(&other);
            }
        }
        let change = if !raft.members().nodes.contains(&one) {
            Change::AddLearners(BTreeSet::from([one]))
        } else if voters.iter().all(has_config) && voters.contains(&id) {
            Change::Voters(voters)
        } else {
            return;
        };
        self.with(id, |node, now| {
            let _ = node.raft.change_members(now, &change, &mut node.io);
        });
    }

    pub fn step(&mut self) {
        let (one, other) = (self.any(), self.any());
        match self.rng.below(100) {
            0..55 => {
                let connections: Vec<_> = self.connections.keys().copied().collect();
                if !connections.is_empty() {
                    let connection = connections[self.rng.below(connections.len() as u64) as usize];
                    let direction = self.rng.below(2) as usize;
                    self.deliver(connection, direction);
                }
            }
            55..70 => {
                let writes = self.rng.below(4) as usize;
                self.with(one, |node, now| node.sync(now, writes));
            }
            70..76 => self.propose(one),
            76..80 => self.renew_leases(one),
            80..86 => self.now += Duration::from_millis(self.rng.below(100)),
            86 | 87 if self.may_vote(one) => {
                self.with(one, |node, now| node.raft.pre_vote(now, &mut node.io));
            }
            88 => self.with(one, |node, now| {
                node.raft.send_heartbeats(now, &mut node.io)
            }),
            89 => self.with(one, |node, now| {
                node.raft
                    .notify_commit(now, |_| Duration::ZERO, &mut node.io);
            }),
            90 | 91 => {
                let kept = self.rng.below(4);
                self.with(one, |node, _| node.purge(kept));
            }
            92 if self.rng.one_in(3) => {
                self.with(one, |node, _| {
                    node.raft.transfer_leadership(other, &mut node.io)
                });
            }
            92 if self.rng.one_in(3) => {
                self.with(one, |node, now| {
                    node.raft
                        .raise_term(now, node.raft.term() + 1000, &mut node.io)
                });
            }
            93 if self.nodes[&one].raft.is_leader() => self.change_members(one),
            94 if self.rng.one_in(4) => self.crash(one),
            95 | 96 if self.rng.one_in(3) => self.disconnect(one, other),
            97 => self.connect(one, other),
            98 => self.finish_snapshot(),
            99 => self.with(one, |node, _| node.checkpoint()),
            _ => {}
        }
    }

    fn finish_snapshot(&mut self) {
        if let Some((to, snapshot)) = self.snapshots.pop() {
            self.with(to, |node, now| node.install_snapshot(now, snapshot));
        }
    }

    /// Heals all faults, then checks that the group commits again and that every member catches up.
    pub fn heal(&mut self) {
        self.connect_all();
        let before = self.proposed;
        for round in 0..400 {
            self.now += Duration::from_millis(20);
            self.finish_snapshot();
            for id in (1..=NODES).map(BrokerId) {
                self.with(id, |node, now| node.sync(now, usize::MAX / 2));
                self.with(id, |node, now| {
                    node.raft
                        .notify_commit(now, |_| Duration::ZERO, &mut node.io);
                });
            }
            for connection in self.connections.keys().copied().collect::<Vec<_>>() {
                for direction in [0, 1] {
                    while !self.connections[&connection][direction].is_empty() {
                        self.deliver(connection, direction);
                    }
                }
            }
            // Candidates campaign one after another, as in real elections.
            let leader = self.nodes.iter().filter(|(_, node)| node.raft.is_leader());
            let leader = leader
                .max_by_key(|(_, node)| node.raft.term())
                .map(|(id, _)| *id);
            let next = BrokerId(1 + (round / 3) % NODES);
            // Leaders announce themselves to all brokers.
            let follows = self.nodes[&next].raft.leader();
            let is_lost = follows.is_none_or(|leader| !self.nodes[&leader].raft.is_leader());
            if is_lost && round % 3 == 0 && self.may_vote(next) {
                self.with(next, |node, now| node.raft.pre_vote(now, &mut node.io));
            }
            match leader {
                // A started leader transfer must complete.
                Some(leader) if self.nodes[&leader].raft.is_transferring() => {
                    self.with(leader, |node, _| {
                        node.raft.transfer_leadership(next, &mut node.io)
                    });
                }
                Some(leader) => {
                    self.with(leader, |node, now| {
                        node.raft.send_heartbeats(now, &mut node.io)
                    });
                    if self.proposed < before + 5 {
                        self.propose(leader);
                    }
                }
                None => {
                    // The first entry may have been lost before it was replicated.
                    let initial_voters: Vec<BrokerId> =
                        (1..=INITIAL_VOTERS).map(BrokerId).collect();
                    self.with(initial_voters[0], |node, _| {
                        node.raft.bootstrap(&initial_voters, &mut node.io);
                    });
                }
            }
        }
        let last = Payload::Normal(Command::LogStart(self.proposed));
        let has_last = |e: &RaftEntry| format!("{:?}", e.payload) == format!("{last:?}");
        assert!(
            self.proposed >= before + 5 && self.applied_entries.iter().any(has_last),
            "the group makes no progress"
        );
        let leader = self.nodes.values().find(|node| node.raft.is_leader());
        let members = leader.expect("a leader").raft.members().nodes.clone();
        for (id, node) in self.nodes.iter().filter(|(id, _)| members.contains(id)) {
            let has = node.io.applied.map_or(0, |last| last.index + 1);
            assert_eq!(
                has,
                self.applied_entries.len() as u64,
                "node {id} is missing entries"
            );
            assert!(node.is_synced());
            assert!(
                node.raft.is_leader() || node.raft.is_caught_up(has),
                "node {id}"
            );
        }
    }
}

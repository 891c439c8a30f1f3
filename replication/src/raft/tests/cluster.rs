//! Replicas and the connections between them.

use super::super::members::Change;
use super::super::{Answer, Ask, CopyOf};
use super::node::{Effect, Node};
use crate::group::lease::COUNTED_ON;
use crate::ids::BrokerId;
use crate::raft::types::{Command, Payload, RaftEntry, Vote, end_of};
use crate::transport::broker_lease::BrokerLeases;
use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::sync::Arc;
use std::time::Duration;
use tokio::time::Instant;

const FOUNDERS: i32 = 3;
const NODES: i32 = 5;

/// A deterministic random number generator.
pub struct Numbers(pub u64);

impl Numbers {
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
    Ask(u64, Ask),
    Offer(u64, Vote, CopyOf),
    Answer(u64, Answer),
}

pub struct Cluster {
    numbers: Numbers,
    now: Instant,
    nodes: BTreeMap<BrokerId, Node>,
    /// The request and response queues of each open connection, keyed by caller and callee.
    calls: BTreeMap<(BrokerId, BrokerId), [VecDeque<Packet>; 2]>,
    /// Snapshots being installed.
    copies: Vec<(BrokerId, CopyOf)>,
    /// The entries applied on any node.
    truth: Vec<RaftEntry>,
    /// The leader of each term.
    leaders: BTreeMap<u64, BrokerId>,
    /// For each node, the number of entries applied anywhere and the highest term at its last
    /// crash.
    missed: BTreeMap<BrokerId, (u64, u64)>,
    proposed: i64,
    shows: bool,
}

impl Cluster {
    pub fn new(seed: u64) -> Cluster {
        let now = Instant::now();
        let ids = || (1..=NODES).map(BrokerId);
        let mut cluster = Cluster {
            numbers: Numbers(seed),
            now,
            nodes: ids()
                .map(|id| (id, Node::new(id, now, id.0 <= FOUNDERS)))
                .collect(),
            calls: BTreeMap::new(),
            copies: Vec::new(),
            truth: Vec::new(),
            leaders: BTreeMap::new(),
            missed: BTreeMap::new(),
            proposed: 0,
            shows: std::env::var("RAFT_SHOW").is_ok(),
        };
        for node in cluster.nodes.values_mut() {
            node.hands.leases = Some(Arc::new(BrokerLeases::new(0)));
        }
        let founders: Vec<BrokerId> = ids().filter(|id| id.0 <= FOUNDERS).collect();
        for id in &founders {
            if *id == founders[0] || cluster.numbers.one_in(2) {
                cluster.with(*id, |node, _| {
                    node.raft.form(&founders, &mut node.hands);
                });
            }
        }
        cluster.connect_all();
        cluster
    }

    pub fn committed(&self) -> usize {
        self.truth.len()
    }

    fn any(&mut self) -> BrokerId {
        BrokerId(1 + self.numbers.below(NODES as u64) as i32)
    }

    /// Runs an action on a node, routes its messages and checks the invariants.
    fn with(&mut self, id: BrokerId, act: impl FnOnce(&mut Node, Instant)) {
        let now = self.now;
        let calls = &self.calls;
        let node = self.nodes.get_mut(&id).expect("a node");
        let reached = calls.keys().filter(|(from, _)| *from == id);
        node.hands.reached = reached.map(|(_, to)| *to).collect();
        act(node, now);
        if self.shows {
            println!(
                "{id}: term {} leads {} end {} committed {}",
                node.raft.term(),
                node.raft.leads(),
                node.raft.end(),
                node.raft.committed()
            );
        }
        if node.raft.leads() {
            let term = node.raft.term();
            let leader = *self.leaders.entry(term).or_insert(id);
            assert_eq!(leader, id, "two leaders in term {term}");
        }
        for effect in std::mem::take(&mut node.hands.effects) {
            let (call, way, packet) = match effect {
                Effect::Ask(to, request, ask) => ((id, to), 0, Packet::Ask(request, ask)),
                Effect::Offer(to, request, vote, copy) => {
                    ((id, to), 0, Packet::Offer(request, vote, copy))
                }
                Effect::Answer((to, request), answer) => {
                    ((to, id), 1, Packet::Answer(request, answer))
                }
            };
            if let Some(call) = self.calls.get_mut(&call) {
                call[way].push_back(packet);
            }
        }
        self.apply(id);
        self.check_leases();
        self.check_abreast(id);
    }

    /// A caught-up follower has all entries of earlier terms, and all from before its restart
    /// unless its leader had been replaced by then.
    fn check_abreast(&self, id: BrokerId) {
        let Node { raft, hands, .. } = &self.nodes[&id];
        let applied = end_of(hands.applied);
        if raft.is_abreast(applied) {
            assert_eq!(hands.applied.map(|last| last.term), Some(raft.term()));
            let (missed, term) = self.missed.get(&id).copied().unwrap_or_default();
            assert!(applied >= missed || raft.term() < term, "{id} is behind");
        }
    }

    fn apply(&mut self, id: BrokerId) {
        let node = self.nodes.get_mut(&id).expect("a node");
        if self.copies.iter().any(|(to, _)| *to == id) {
            return;
        }
        while let Some(entry) = node.next_to_apply() {
            let at = entry.log_id.index as usize;
            match self.truth.get(at) {
                Some(known) => assert_eq!(
                    (known.log_id, format!("{:?}", known.payload)),
                    (entry.log_id, format!("{:?}", entry.payload)),
                    "node {id} has applied a different entry"
                ),
                None => {
                    assert_eq!(at, self.truth.len());
                    self.truth.push(entry);
                }
            }
        }
    }

    /// While a leader holds its lease, no later leader exists.
    fn check_leases(&self) {
        for (id, node) in &self.nodes {
            let leases = node.hands.leases.as_ref().expect("leases");
            let followed = node.raft.followed_with(self.now, leases.extender());
            let counts = followed.is_some_and(|at| self.now - at < COUNTED_ON);
            let later = self
                .nodes
                .values()
                .any(|other| other.raft.leads() && other.raft.term() > node.raft.term());
            assert!(
                !counts || !later,
                "{id} holds a lease while a later leader exists"
            );
        }
    }

    /// Whether a node may vote and campaign. Models the restrictions on restarted and added
    /// replicas, which are enforced outside the core.
    fn may_vote(&self, id: BrokerId) -> bool {
        let node = &self.nodes[&id];
        let may = node.is_founder || node.raft.members().is_voter(id);
        may && self.now - node.started >= COUNTED_ON
    }

    fn deliver(&mut self, call: (BrokerId, BrokerId), way: usize) {
        let Some(packet) = self.calls.get_mut(&call).and_then(|c| c[way].pop_front()) else {
            return;
        };
        let (from, to) = call;
        let may_vote = self.may_vote(to);
        let mut offered = None;
        match packet {
            Packet::Answer(request, answer) => self.with(from, |node, now| {
                let refused = node
                    .raft
                    .answered(now, to, request, answer, &mut node.hands);
                if refused.is_some() {
                    node.raft.go_on(now, to, &mut node.hands);
                }
            }),
            Packet::Offer(request, vote, copy) => self.with(to, |node, now| {
                let from = (from, request);
                if node.raft.offered(now, vote, &copy, from, &mut node.hands) {
                    offered = Some(copy);
                }
            }),
            Packet::Ask(request, ask) => self.with(to, |node, now| {
                let (raft, hands) = (&mut node.raft, &mut node.hands);
                match ask {
                    Ask::Append { append, .. } => raft.append(now, append, (from, request), hands),
                    Ask::Vote(ballot) if may_vote || ballot.as_heir => {
                        raft.asked_to_vote(now, &ballot, (from, request), hands);
                    }
                    Ask::Vote(_) => {}
                    Ask::HandOver { from, to, last } => {
                        raft.handed_over(now, (from, to), last, hands);
                    }
                }
            }),
        }
        self.copies.extend(offered.map(|copy| (to, copy)));
    }

    fn disconnect(&mut self, from: BrokerId, to: BrokerId) {
        self.calls.remove(&(from, to));
    }

    fn connect(&mut self, from: BrokerId, to: BrokerId) {
        if from != to && !self.calls.contains_key(&(from, to)) {
            self.calls.insert((from, to), Default::default());
            self.with(from, |node, now| {
                node.raft.connected(now, to, &mut node.hands)
            });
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
        let missed = (self.truth.len() as u64, terms.max().unwrap_or(0));
        self.missed.insert(id, missed);
        let node = self.nodes.remove(&id).expect("a node");
        let numbers = &mut self.numbers;
        let mut node = node.crash(self.now, |lost| numbers.below(lost as u64 + 1) as usize);
        node.hands.leases = Some(Arc::new(BrokerLeases::new(numbers.below(1 << 30))));
        self.nodes.insert(id, node);
        self.copies.retain(|(to, _)| *to != id);
        self.calls.retain(|(from, to), _| *from != id && *to != id);
    }

    /// Renews the broker leases of `leader` with every broker that it is connected to.
    fn renew_leases(&mut self, leader: BrokerId) {
        let leases = |id: &BrokerId| self.nodes[id].hands.leases.as_ref().expect("leases");
        for (_, follower) in self.calls.keys().filter(|(from, _)| *from == leader) {
            let generation = leases(follower).grant(leader, self.now);
            leases(&leader).record(*follower, generation, self.now, self.now);
        }
        self.check_leases();
    }

    fn propose(&mut self, id: BrokerId) {
        self.proposed += 1;
        let command = Payload::Normal(Command::LogStart(self.proposed));
        self.with(id, |node, now| {
            let _ = node.raft.propose(now, vec![command], &mut node.hands);
        });
    }

    /// Takes one step of a membership change, once all future voters have the current
    /// configuration.
    fn change_members(&mut self, id: BrokerId) {
        let (one, other) = (self.any(), self.any());
        let raft = &self.nodes[&id].raft;
        let named = raft.membership().log_id.map_or(0, |id| id.index + 1);
        let knows = |node: &BrokerId| {
            let others = raft.followers();
            *node == id || others.iter().any(|f| f.id == *node && f.matched >= named)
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
        } else if voters.iter().all(knows) && voters.contains(&id) {
            Change::Voters(voters)
        } else {
            return;
        };
        self.with(id, |node, now| {
            let _ = node.raft.change_members(now, &change, &mut node.hands);
        });
    }

    pub fn step(&mut self) {
        let (one, other) = (self.any(), self.any());
        match self.numbers.below(100) {
            0..55 => {
                let calls: Vec<_> = self.calls.keys().copied().collect();
                if !calls.is_empty() {
                    let call = calls[self.numbers.below(calls.len() as u64) as usize];
                    let way = self.numbers.below(2) as usize;
                    self.deliver(call, way);
                }
            }
            55..70 => {
                let writes = self.numbers.below(4) as usize;
                self.with(one, |node, now| node.sync(now, writes));
            }
            70..76 => self.propose(one),
            76..80 => self.renew_leases(one),
            80..86 => self.now += Duration::from_millis(self.numbers.below(100)),
            86 | 87 if self.may_vote(one) => {
                self.with(one, |node, now| node.raft.ask_around(now, &mut node.hands));
            }
            88 => self.with(one, |node, now| {
                node.raft.ask_followers(now, &mut node.hands)
            }),
            89 => self.with(one, |node, now| {
                node.raft
                    .tell_commits(now, |_| Duration::ZERO, &mut node.hands);
            }),
            90 | 91 => {
                let kept = self.numbers.below(4);
                self.with(one, |node, _| node.purge(kept));
            }
            92 if self.numbers.one_in(3) => {
                self.with(one, |node, _| node.raft.hand_over(other, &mut node.hands));
            }
            93 if self.nodes[&one].raft.leads() => self.change_members(one),
            94 if self.numbers.one_in(4) => self.crash(one),
            95 | 96 if self.numbers.one_in(3) => self.disconnect(one, other),
            97 => self.connect(one, other),
            98 => self.end_copy(),
            99 => self.with(one, |node, _| node.checkpoint()),
            _ => {}
        }
    }

    fn end_copy(&mut self) {
        if let Some((to, copy)) = self.copies.pop() {
            self.with(to, |node, now| node.copied(now, copy));
        }
    }

    /// Heals all faults, then checks that the group commits again and that every member catches up.
    pub fn mend(&mut self) {
        self.connect_all();
        let before = self.proposed;
        for round in 0..400 {
            self.now += Duration::from_millis(20);
            self.end_copy();
            for id in (1..=NODES).map(BrokerId) {
                self.with(id, |node, now| node.sync(now, usize::MAX / 2));
                self.with(id, |node, now| {
                    node.raft
                        .tell_commits(now, |_| Duration::ZERO, &mut node.hands);
                });
            }
            for call in self.calls.keys().copied().collect::<Vec<_>>() {
                for way in [0, 1] {
                    while !self.calls[&call][way].is_empty() {
                        self.deliver(call, way);
                    }
                }
            }
            // Candidates campaign one after another, as in real elections.
            let leader = self.nodes.iter().filter(|(_, node)| node.raft.leads());
            let leader = leader
                .max_by_key(|(_, node)| node.raft.term())
                .map(|(id, _)| *id);
            let next = BrokerId(1 + (round / 3) % NODES);
            // Leaders announce themselves to all brokers.
            let follows = self.nodes[&next].raft.leader();
            let is_lost = follows.is_none_or(|leader| !self.nodes[&leader].raft.leads());
            if is_lost && round % 3 == 0 && self.may_vote(next) {
                self.with(next, |node, now| node.raft.ask_around(now, &mut node.hands));
            }
            match leader {
                // A started leader transfer must complete.
                Some(leader) if self.nodes[&leader].raft.gives_up() => {
                    self.with(leader, |node, _| node.raft.hand_over(next, &mut node.hands));
                }
                Some(leader) => {
                    self.with(leader, |node, now| {
                        node.raft.ask_followers(now, &mut node.hands)
                    });
                    if self.proposed < before + 5 {
                        self.propose(leader);
                    }
                }
                None => {
                    // The first entry may have been lost before it was replicated.
                    let founders: Vec<BrokerId> = (1..=FOUNDERS).map(BrokerId).collect();
                    self.with(founders[0], |node, _| {
                        node.raft.form(&founders, &mut node.hands);
                    });
                }
            }
        }
        let last = Payload::Normal(Command::LogStart(self.proposed));
        let has_last = |e: &RaftEntry| format!("{:?}", e.payload) == format!("{last:?}");
        assert!(
            self.proposed >= before + 5 && self.truth.iter().any(has_last),
            "the group makes no progress"
        );
        let leader = self.nodes.values().find(|node| node.raft.leads());
        let members = leader.expect("a leader").raft.members().nodes.clone();
        for (id, node) in self.nodes.iter().filter(|(id, _)| members.contains(id)) {
            let has = node.hands.applied.map_or(0, |last| last.index + 1);
            assert_eq!(has, self.truth.len() as u64, "node {id} is missing entries");
            assert!(node.is_synced());
            assert!(node.raft.leads() || node.raft.is_abreast(has), "node {id}");
        }
    }
}

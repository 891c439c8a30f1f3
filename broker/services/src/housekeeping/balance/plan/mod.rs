//! Computes partition reassignments from a snapshot of the cluster, without I/O.
//!
//! The planner first drains the brokers that are leaving (`drain`). If none of that can start, it
//! pursues its [`Goals`]: it relieves full disks (`relief`), `returns` the replicas that these two rules
//! have displaced, adds those that internal topics lack (`growth`), separates replicas that share a rack and evens out replicas and bytes (`spread`),
//! and chooses preferred `leaders`, which moves no data.
//!
//! A new replica takes the old one's position in the preference order. Every copy leaves space for
//! growth (`disks`). Only a repair and its return may fill a disk beyond its goal, and only a repair may
//! move a replica to a rack that has more replicas of its partition.
//! No rule undoes an earlier one while its cause lasts, so repeated planning ends.

mod disks;
mod drain;
mod growth;
mod leaders;
mod relief;
mod returns;
mod spread;

use super::load::Loads;
use super::survey::Survey;
use disks::{Disks, Space};
use returns::Returns;
use std::collections::{BTreeMap, BTreeSet, HashSet};
use tidelog_broker_metadata::metadata::home::MoveKind;
use tidelog_broker_metadata::metadata::placement::{DiskLimit, LeaderRacks};
use tidelog_broker_metadata::metadata::{MetadataImage, PartitionMeta, Topic};
use tidelog_replication::{BrokerId, GroupId};
use uuid::Uuid;

pub use leaders::leader_levels;

/// The most concurrent copies that start without a change of the brokers or an operator's request.
/// `replication.throttled.rate` is unlimited by default.
const UNREQUESTED_COPIES_MAX: usize = 4;

/// The input of a plan.
#[derive(Debug)]
pub struct ClusterLoad<'a> {
    pub image: &'a MetadataImage,
    pub alive: BTreeSet<BrokerId>,
    /// Brokers to drain.
    pub leaving: BTreeSet<BrokerId>,
    /// Live brokers that get neither replicas nor leaderships.
    pub unwritable: BTreeSet<BrokerId>,
    /// Brokers on which a new replica will not catch up.
    pub failed: BTreeSet<BrokerId>,
    /// Brokers whose disks need relief.
    pub full: BTreeSet<BrokerId>,
    pub leaderless: HashSet<GroupId>,
    pub survey: Survey,
    pub limit: DiskLimit,
    pub goals: Goals,
}

impl ClusterLoad<'_> {
    /// The loads of the live brokers that stay.
    fn loads(&self) -> Loads<'_> {
        let brokers = self.image.brokers.keys().copied();
        let staying = brokers.filter(|b| self.alive.contains(b) && !self.leaving.contains(b));
        Loads::new(self.image, &self.survey, staying)
    }
}

/// What a plan pursues besides draining.
#[derive(Debug, Clone, Default)]
pub struct Goals {
    /// Whether to repair racks, and to even out replicas, bytes and preferred leaders.
    pub spread: bool,
    /// Whether to relieve the full disks.
    pub relieve: bool,
    /// The brokers that get their displaced replicas back, each with the highest recent use of its
    /// disk in bytes.
    pub recovered: BTreeMap<BrokerId, u64>,
    /// The replication factors to which topics grow, by name.
    pub replicas: BTreeMap<String, usize>,
    /// Whether to repair racks.
    pub racks: bool,
    /// Whether to follow `leader.racks`.
    pub pin: bool,
    /// Brokers that exchange busy leaderships for quiet ones.
    pub overloaded: BTreeSet<BrokerId>,
    /// Partitions that have changed recently.
    pub resting: HashSet<GroupId>,
}

/// Why a partition moves, in order of urgency.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Reason {
    Drain,
    /// The target of a reassignment has failed, and no other broker can replace it; or an
    /// automatic move no longer fits.
    Cancel,
    Disk,
    Return,
    Grow,
    Racks,
    Spread,
    Pin,
    Load,
    Manual,
}

impl Reason {
    pub fn kind(self) -> MoveKind {
        match self {
            Reason::Drain => MoveKind::Drain,
            Reason::Disk => MoveKind::Relief,
            Reason::Cancel | Reason::Return => MoveKind::Undo,
            Reason::Grow
            | Reason::Racks
            | Reason::Spread
            | Reason::Pin
            | Reason::Load
            | Reason::Manual => MoveKind::Balance,
        }
    }

    pub fn name(self) -> &'static str {
        match self {
            Reason::Drain => "drain",
            Reason::Cancel => "cancel",
            Reason::Disk => "disk",
            Reason::Return => "return",
            Reason::Grow => "grow",
            Reason::Racks => "racks",
            Reason::Spread => "spread",
            Reason::Pin => "pin",
            Reason::Load => "load",
            Reason::Manual => "manual",
        }
    }
}

/// One partition's new replicas, in preference order.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Move {
    pub topic_id: Uuid,
    pub partition: i32,
    /// The replicas before any reassignment in progress.
    pub original: Vec<BrokerId>,
    /// The target that the partition has without this move.
    pub replaces: Vec<BrokerId>,
    pub target: Vec<BrokerId>,
    pub bytes: u64,
    pub reason: Reason,
}

#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Plan {
    pub moves: Vec<Move>,
    /// The number of replicas that must leave their broker but for which there is no other broker.
    pub unplaceable: usize,
    /// The partitions with a copy that waits for space, and the brokers that lack it.
    pub waiting_for_space: BTreeSet<GroupId>,
    pub short_of_space: BTreeSet<BrokerId>,
    /// The brokers on which the reassignments of operators leave too little space for growth.
    pub overfilled: BTreeSet<BrokerId>,
    /// The number of partitions that must move, or are moving, but lack a majority.
    pub without_majority: usize,
    /// The full brokers that stay above the limit.
    pub unrelieved: BTreeSet<BrokerId>,
    /// Whether more moves are needed than may start.
    pub has_more: bool,
    /// Whether no copy is planned or in progress, and no partition has yet to be considered.
    pub is_balanced: bool,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum State {
    Idle,
    /// A copy is planned or in progress. Only these count against the limit on moves.
    Copying,
    /// A reassignment waits for a broker that is down or cannot write.
    Waiting,
    /// The partition has a majority of live replicas, but no leader yet.
    Electing,
    WithoutMajority,
}

impl State {
    fn of(cluster: &ClusterLoad<'_>, meta: &PartitionMeta) -> State {
        let image = cluster.image;
        let is_alive = |broker: &BrokerId| cluster.alive.contains(broker);
        let votes = |b: &&BrokerId| is_alive(b) && !image.replacements.is_lost(**b, meta.group);
        let can_copy = |broker: &BrokerId| is_alive(broker) && !cluster.unwritable.contains(broker);
        let voters = image.present(meta.voter_sets()[0]);
        match meta.reassignment {
            _ if voters.iter().filter(votes).count() * 2 <= voters.len() => State::WithoutMajority,
            _ if cluster.leaderless.contains(&meta.group) => State::Electing,
            None => State::Idle,
            Some(_) if meta.adding().iter().all(can_copy) => State::Copying,
            Some(_) => State::Waiting,
        }
    }
}

/// A partition with its planned replicas.
struct PlannedPartition<'a> {
    topic: &'a Topic,
    index: usize,
    meta: &'a PartitionMeta,
    leader_racks: LeaderRacks<'a>,
    target: Vec<BrokerId>,
    bytes: u64,
    state: State,
    is_resting: bool,
    /// Set once the plan changes `target`.
    reason: Option<Reason>,
}

impl PlannedPartition<'_> {
    fn has(&self, broker: BrokerId) -> bool {
        self.target.contains(&broker)
    }
}

/// One replica's move. `at` is the partition's position in [`Planner::partitions`].
#[derive(Debug, Clone, Copy)]
struct ReplicaMove {
    at: usize,
    from: BrokerId,
    to: BrokerId,
}

struct Planner<'a> {
    cluster: &'a ClusterLoad<'a>,
    partitions: Vec<PlannedPartition<'a>>,
    loads: Loads<'a>,
    disks: Disks,
    /// The brokers that may get replicas.
    receivers: BTreeSet<BrokerId>,
    /// The number of partitions in [`State::Copying`], and its limit.
    copies: usize,
    copies_max: usize,
    plan: Plan,
}

/// Plans moves so that at most `capacity` copies are in progress, including existing ones.
pub fn plan(cluster: &ClusterLoad<'_>, capacity: usize) -> Plan {
    let mut planner = Planner::new(cluster, capacity);
    planner.plan.overfilled = planner.overfilled();
    planner.drain();
    if planner.partitions.iter().all(|p| p.reason.is_none()) {
        planner.pursue(&cluster.goals);
    }
    planner.finish()
}

impl<'a> Planner<'a> {
    fn new(cluster: &'a ClusterLoad<'a>, capacity: usize) -> Planner<'a> {
        let mut partitions = Vec::new();
        for topic in cluster.image.topics.values() {
            let leader_racks = LeaderRacks::of(&topic.configs);
            for (index, meta) in topic.partitions.iter().enumerate() {
                partitions.push(PlannedPartition {
                    topic,
                    index,
                    meta,
                    leader_racks,
                    target: meta.target().to_vec(),
                    bytes: cluster.survey.bytes_of(meta.group),
                    state: State::of(cluster, meta),
                    is_resting: cluster.goals.resting.contains(&meta.group),
                    reason: None,
                });
            }
        }
        let loads = cluster.loads();
        let short_of_space = cluster.survey.short_of_space();
        let receives = |b: &BrokerId| {
            !cluster.unwritable.contains(b)
                && !cluster.image.is_cordoned(*b)
                && !short_of_space.contains(b)
        };
        let receivers = loads.brokers().filter(receives).collect();
        Planner {
            cluster,
            copies: partitions
                .iter()
                .filter(|p| p.state == State::Copying)
                .count(),
            copies_max: capacity,
            partitions,
            receivers,
            loads,
            disks: Disks::new(cluster.image, &cluster.survey, cluster.limit),
            plan: Plan {
                waiting_for_space: cluster
                    .survey
                    .waiting
                    .iter()
                    .map(|(_, group)| *group)
                    .collect(),
                short_of_space,
                ..Plan::default()
            },
        }
    }

    fn pursue(&mut self, goals: &Goals) {
        let capacity = self.copies_max;
        if goals.relieve {
            self.relocate_rebuilds();
            self.return_replicas(Returns::FromFullDisks, capacity);
        }
        if !goals.spread {
            self.copies_max = self.copies_max.min(UNREQUESTED_COPIES_MAX);
        }
        if goals.relieve {
            self.relieve_disks();
        }
        // Returns may run as many copies as the drain did, unless relief is waiting for its turn.
        if !self.plan.has_more {
            self.return_replicas(Returns::Due, capacity);
        }
        self.grow(goals);
        if goals.spread && self.plan.has_more {
            // The spread would give away the share that a returning replica needs.
            return;
        }
        if goals.spread {
            self.repair_racks(Reason::Spread);
            self.spread_counts();
            self.spread_bytes();
        } else if goals.racks {
            self.repair_racks(Reason::Racks);
        }
        if goals.pin {
            self.pin_leaders();
        }
        if !goals.spread {
            self.weigh_leaders();
        } else if self.copies == 0 {
            self.spread_leaders();
        }
    }

    fn finish(self) -> Plan {
        let changed = self
            .partitions
            .iter()
            .filter(|p| p.target != p.meta.target());
        let moves = changed.filter_map(|part| {
            Some(Move {
                topic_id: part.topic.id,
                partition: part.index as i32,
                original: part.meta.voter_sets()[0].to_vec(),
                replaces: part.meta.target().to_vec(),
                target: part.target.clone(),
                bytes: part.bytes,
                reason: part.reason?,
            })
        });
        let is_electing = self.partitions.iter().any(|p| p.state == State::Electing);
        Plan {
            moves: moves.collect(),
            unrelieved: self.unrelieved(),
            is_balanced: self.copies == 0 && !is_electing && !self.plan.has_more,
            ..self.plan
        }
    }

    fn overfilled(&self) -> BTreeSet<BrokerId> {
        let manual = self
            .partitions
            .iter()
            .filter(|part| !part.meta.is_moving_automatically());
        let targets = manual.flat_map(|part| part.meta.adding());
        targets
            .filter(|broker| self.disks.is_overfilled(*broker))
            .collect()
    }

    /// Whether the target of a move can take what it lacks of the partition.
    fn space(&self, ReplicaMove { at, from, to }: ReplicaMove) -> Space {
        let meta = self.partitions[at].meta;
        match meta.voter_sets()[0].contains(&to) {
            true => Space::Ample,
            false => self
                .disks
                .space(from, to, self.cluster.survey.missing_on(to, meta.group)),
        }
    }

    fn wait_for_space(&mut self, at: usize, brokers: &[BrokerId]) {
        self.plan
            .waiting_for_space
            .insert(self.partitions[at].meta.group);
        self.plan.short_of_space.extend(brokers);
    }

    fn free_slots(&self) -> usize {
        self.copies_max.saturating_sub(self.copies)
    }

    fn may_take(&self, part: &PlannedPartition<'_>, broker: BrokerId) -> bool {
        let dropped = self.cluster.image.dropped.get(&(broker, part.meta.group));
        self.receivers.contains(&broker)
            && !part.has(broker)
            && !dropped.is_some_and(|replica| replica.removing)
    }

    /// How many other replicas share the rack of `to`, if `to` replaces `from`.
    fn rack_mates(&self, part: &PlannedPartition<'_>, from: BrokerId, to: BrokerId) -> usize {
        let image = self.cluster.image;
        image.count_in_rack_of(to, &part.target) - image.count_in_rack_of(to, &[from])
    }

    /// Whether replacing `from` with `to` leaves a replica in a rack that is as good for the leader.
    fn keeps_pin(&self, part: &PlannedPartition<'_>, from: BrokerId, to: BrokerId) -> bool {
        let rank = |broker: BrokerId| part.leader_racks.rank(self.cluster.image, broker);
        let others = part.target.iter().copied().filter(|broker| *broker != from);
        others.chain([to]).any(|broker| rank(broker) <= rank(from))
    }

    /// Whether a rule other than draining may make this move.
    fn can_move(&self, ReplicaMove { at, from, to }: ReplicaMove, reason: Reason) -> bool {
        let part = &self.partitions[at];
        // The goal does not limit a spread from a broker whose disk is unknown.
        let has_space = || match self.space(ReplicaMove { at, from, to }) {
            Space::Ample => true,
            Space::Tight => !self.disks.is_known(from),
            Space::Lacking => false,
        };
        part.state == State::Idle
            && part.has(from)
            && self.may_take(part, to)
            && (reason == Reason::Spread || self.disks.is_known(from) && self.disks.is_known(to))
            && has_space()
            && self.rack_mates(part, from, to) <= self.rack_mates(part, from, from)
            && self.keeps_pin(part, from, to)
    }

    fn replace(&mut self, ReplicaMove { at, from, to }: ReplicaMove, reason: Reason) {
        let part = &mut self.partitions[at];
        let freed = self.cluster.survey.stored_on(from, part.meta.group);
        self.disks.add_outgoing(from, freed);
        self.disks
            .add_incoming(to, self.cluster.survey.missing_on(to, part.meta.group));
        if std::mem::replace(&mut part.state, State::Copying) != State::Copying {
            self.copies += 1;
        }
        let replaced = |broker: &BrokerId| if *broker == from { to } else { *broker };
        let mut target: Vec<BrokerId> = part.target.iter().map(replaced).collect();
        if let Some(home) = &part.meta.home
            && home.displaced(&target).is_empty()
        {
            // A replica may have returned in another one's position.
            target.sort_by_key(|broker| home.replicas.iter().position(|id| *id == broker.0));
        }
        self.set_target(at, target, reason);
    }

    fn set_target(&mut self, at: usize, target: Vec<BrokerId>, reason: Reason) {
        let part = &mut self.partitions[at];
        self.loads.remove(part.meta.group, &part.target);
        self.loads.add(part.meta.group, &target);
        part.target = target;
        part.reason = Some(reason);
    }
}

#[cfg(test)]
pub(super) mod tests;

//! Computes partition reassignments from a snapshot of the cluster, without I/O.
//!
//! The planner first drains the brokers that are leaving. Then, if rebalancing is requested, it
//! spreads each partition's replicas across racks and balances the brokers by replica count, by
//! bytes, and finally by preferred leaders, which moves no data. A new replica takes the old one's
//! position in the preference order. Rebalancing never moves a replica to a rack that has more
//! replicas of its partition.

use super::load::Loads;
use std::collections::{BTreeMap, BTreeSet, HashMap, VecDeque};
use tidelog_broker_metadata::metadata::{MetadataImage, PartitionMeta, Topic};
use tidelog_replication::{BrokerId, GroupId};
use uuid::Uuid;

/// Two brokers whose bytes differ by less than this are balanced.
const BYTES_SLACK_MIN: u64 = 64 << 20;
/// They are also balanced if they differ by less than the mean divided by this.
const BYTES_SLACK_DIVISOR: u64 = 10;

/// The input of a plan.
#[derive(Debug)]
pub struct ClusterLoad<'a> {
    pub image: &'a MetadataImage,
    /// Brokers that can receive replicas.
    pub eligible: BTreeSet<BrokerId>,
    /// Brokers to drain.
    pub leaving: BTreeSet<BrokerId>,
    /// The size of each partition. A missing partition counts as empty.
    pub bytes: HashMap<GroupId, u64>,
    /// Whether to rebalance the brokers.
    pub spread: bool,
}

/// One partition's new replicas, in preference order.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Move {
    pub topic_id: Uuid,
    pub partition: i32,
    pub target: Vec<BrokerId>,
}

#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Plan {
    pub moves: Vec<Move>,
    /// The number of replicas that must leave their broker but that no other broker can take.
    pub unplaceable: usize,
    /// Whether the cluster is balanced: no moves are planned or in progress.
    pub is_balanced: bool,
}

/// A partition with its planned replicas.
struct PlannedPartition<'a> {
    topic: &'a Topic,
    index: usize,
    meta: &'a PartitionMeta,
    target: Vec<BrokerId>,
    bytes: u64,
    /// Whether a move is planned or already in progress.
    is_moving: bool,
}

impl PlannedPartition<'_> {
    fn has(&self, broker: BrokerId) -> bool {
        self.target.contains(&broker)
    }
}

struct Planner<'a> {
    cluster: &'a ClusterLoad<'a>,
    partitions: Vec<PlannedPartition<'a>>,
    loads: Loads,
    capacity: usize,
}

/// Plans moves so that at most `capacity` are in progress, including existing ones.
pub fn plan(cluster: &ClusterLoad<'_>, capacity: usize) -> Plan {
    let mut planner = Planner::new(cluster, capacity);
    let unplaceable = planner.drain_leaving();
    let mut plan = Plan {
        unplaceable,
        ..Plan::default()
    };
    // Draining takes precedence over rebalancing.
    if cluster.spread && planner.moves().is_empty() {
        planner.spread_racks();
        planner.spread_counts();
        planner.spread_bytes();
        if planner.partitions.iter().all(|p| !p.is_moving) {
            planner.spread_leaders();
        }
    }
    plan.moves = planner.moves();
    plan.is_balanced = planner.partitions.iter().all(|p| !p.is_moving);
    plan
}

impl<'a> Planner<'a> {
    fn new(cluster: &'a ClusterLoad<'a>, capacity: usize) -> Planner<'a> {
        let mut partitions = Vec::new();
        let mut loads = Loads::new(&cluster.eligible);
        let mut in_progress = 0;
        for topic in cluster.image.topics.values() {
            for (index, meta) in topic.partitions.iter().enumerate() {
                let bytes = cluster.bytes.get(&meta.group).copied().unwrap_or(0);
                loads.add(meta.target(), bytes);
                let moves = meta.reassignment.is_some();
                in_progress += usize::from(moves);
                partitions.push(PlannedPartition {
                    topic,
                    index,
                    meta,
                    target: meta.target().to_vec(),
                    bytes,
                    is_moving: moves,
                });
            }
        }
        Planner {
            cluster,
            partitions,
            loads,
            capacity: capacity.saturating_sub(in_progress),
        }
    }

    fn moves(&self) -> Vec<Move> {
        let changed = self
            .partitions
            .iter()
            .filter(|p| p.target != p.meta.target());
        changed
            .map(|part| Move {
                topic_id: part.topic.id,
                partition: part.index as i32,
                target: part.target.clone(),
            })
            .collect()
    }

    /// Moves replicas off the leaving brokers, and redirects reassignments that target them.
    /// Returns the number of replicas that cannot be placed.
    fn drain_leaving(&mut self) -> usize {
        let mut unplaceable = 0;
        for at in 0..self.partitions.len() {
            let part = &self.partitions[at];
            let sources: Vec<BrokerId> = self
                .cluster
                .leaving
                .iter()
                .copied()
                .filter(|b| part.has(*b))
                .collect();
            if sources.is_empty() {
                continue;
            }
            if self.capacity == 0 && !part.is_moving {
                continue;
            }
            for source in sources {
                match self.replacement(&self.partitions[at], source) {
                    Some(replacement) => self.replace(at, source, replacement),
                    None => unplaceable += 1,
                }
            }
        }
        unplaceable
    }

    /// The least loaded broker that can take over the replica on `source`.
    fn replacement(&self, part: &PlannedPartition<'_>, source: BrokerId) -> Option<BrokerId> {
        let free = self.loads.brokers().filter(|b| self.may_take(part, *b));
        free.min_by_key(|b| {
            let crowded = self.rack_mates(part, source, *b);
            let load = self.loads.of(*b);
            (crowded, load.replicas, load.bytes, *b)
        })
    }

    fn may_take(&self, part: &PlannedPartition<'_>, broker: BrokerId) -> bool {
        let dropped = self.cluster.image.dropped.get(&(broker, part.meta.group));
        !part.has(broker) && !dropped.is_some_and(|replica| replica.removing)
    }

    /// How many other replicas share the rack of `to`, if `to` replaces `from`.
    fn rack_mates(&self, part: &PlannedPartition<'_>, from: BrokerId, to: BrokerId) -> usize {
        let image = self.cluster.image;
        image.count_in_rack_of(to, &part.target) - image.count_in_rack_of(to, &[from])
    }

    /// Whether replacing `from` with `to` spreads the replicas across racks at least as well.
    fn keeps_racks(&self, part: &PlannedPartition<'_>, from: BrokerId, to: BrokerId) -> bool {
        self.rack_mates(part, from, to) <= self.rack_mates(part, from, from)
    }

    /// Moves one replica of each partition that is not spread over the racks as well as it could be.
    fn spread_racks(&mut self) {
        for at in 0..self.partitions.len() {
            if self.capacity > 0
                && !self.partitions[at].is_moving
                && let Some((from, to)) = self.rack_repair(&self.partitions[at])
            {
                self.replace(at, from, to);
            }
        }
    }

    /// The move from the fullest rack to the emptiest, if that is an improvement. It takes a
    /// follower rather than the preferred leader, from a busy broker to an idle one.
    fn rack_repair(&self, part: &PlannedPartition<'_>) -> Option<(BrokerId, BrokerId)> {
        let mates = |from: BrokerId| self.rack_mates(part, from, from);
        let from = part.target.iter().copied().max_by_key(|from| {
            let follows = part.target.first() != Some(from);
            (mates(*from), follows, self.loads.of(*from).replicas)
        })?;
        let to = self.replacement(part, from)?;
        (self.rack_mates(part, from, to) < mates(from)).then_some((from, to))
    }

    fn replace(&mut self, at: usize, from: BrokerId, to: BrokerId) {
        let part = &mut self.partitions[at];
        self.loads.remove(&part.target, part.bytes);
        for position in &mut part.target {
            if *position == from {
                *position = to;
            }
        }
        self.loads.add(&part.target, part.bytes);
        if !part.is_moving {
            part.is_moving = true;
            self.capacity = self.capacity.saturating_sub(1);
        }
    }

    /// Moves replicas while one broker has at least two more than another.
    fn spread_counts(&mut self) {
        while self.capacity > 0 {
            let Some((at, from, to)) = self.next_count_move() else {
                return;
            };
            self.replace(at, from, to);
        }
    }

    fn next_count_move(&self) -> Option<(usize, BrokerId, BrokerId)> {
        let order = self.loads.sorted_by(|load| load.replicas as u64);
        for (from, most) in order.iter().rev() {
            for (to, least) in &order {
                if most.replicas < least.replicas + 2 {
                    break;
                }
                // Choose the partition that best evens out the bytes of the two brokers.
                let ideal = most.bytes.saturating_sub(least.bytes) / 2;
                let best = (0..self.partitions.len())
                    .filter(|at| self.can_move(*at, *from, *to))
                    .min_by_key(|at| self.partitions[*at].bytes.abs_diff(ideal));
                if let Some(at) = best {
                    return Some((at, *from, *to));
                }
            }
        }
        None
    }

    fn can_move(&self, at: usize, from: BrokerId, to: BrokerId) -> bool {
        let part = &self.partitions[at];
        !part.is_moving
            && part.has(from)
            && self.may_take(part, to)
            && self.keeps_racks(part, from, to)
    }

    /// Swaps a large partition for a small one while that narrows the gap between two brokers.
    fn spread_bytes(&mut self) {
        while self.capacity >= 2 {
            let Some(swap) = self.next_byte_swap() else {
                return;
            };
            self.replace(swap.large, swap.from, swap.to);
            self.replace(swap.small, swap.to, swap.from);
        }
    }

    fn next_byte_swap(&self) -> Option<Swap> {
        let order = self.loads.sorted_by(|load| load.bytes);
        let mean =
            order.iter().map(|(_, load)| load.bytes).sum::<u64>() / order.len().max(1) as u64;
        let slack = (mean / BYTES_SLACK_DIVISOR).max(BYTES_SLACK_MIN);
        for (from, most) in order.iter().rev() {
            for (to, least) in &order {
                let gap = most.bytes.saturating_sub(least.bytes);
                if gap <= slack {
                    break;
                }
                if let Some(swap) = self.swap(*from, *to, gap, slack) {
                    return Some(swap);
                }
            }
        }
        None
    }

    /// The swap that moves closest to half of `gap`, and at least a quarter of `slack`.
    fn swap(&self, from: BrokerId, to: BrokerId, gap: u64, slack: u64) -> Option<Swap> {
        let sorted = |a: BrokerId, b: BrokerId| {
            let mut found: Vec<usize> = (0..self.partitions.len())
                .filter(|at| self.can_move(*at, a, b))
                .collect();
            found.sort_unstable_by_key(|at| self.partitions[*at].bytes);
            found
        };
        let back = sorted(to, from);
        let mut best: Option<(u64, Swap)> = None;
        for large in sorted(from, to) {
            let bytes = self.partitions[large].bytes;
            let ideal = bytes.saturating_sub(gap / 2);
            let near = back.partition_point(|at| self.partitions[*at].bytes < ideal);
            for small in back.iter().skip(near.saturating_sub(1)).take(2).copied() {
                let moved = bytes.saturating_sub(self.partitions[small].bytes);
                let miss = moved.abs_diff(gap / 2);
                // Moving more than the whole gap would only reverse the imbalance.
                let helps = moved >= slack / 4 && gap.saturating_sub(moved) >= slack / 4;
                if helps && best.as_ref().is_none_or(|(least, _)| miss < *least) {
                    let swap = Swap {
                        large,
                        small,
                        from,
                        to,
                    };
                    best = Some((miss, swap));
                }
            }
        }
        best.map(|(_, swap)| swap)
    }

    /// Shifts preferred leadership while one broker has at least two more than another. If the two
    /// share no partition, it is shifted through intermediate brokers.
    fn spread_leaders(&mut self) {
        let brokers: Vec<BrokerId> = self.loads.brokers().collect();
        'next: loop {
            let order = self.loads.sorted_by(|load| load.preferred_leaders as u64);
            for (from, most) in order.iter().rev() {
                for (to, least) in &order {
                    if most.preferred_leaders < least.preferred_leaders + 2 {
                        break;
                    }
                    if let Some(path) = self.path(*from, *to, &brokers) {
                        for (at, new_leader) in path {
                            self.prefer(at, new_leader);
                        }
                        continue 'next;
                    }
                }
            }
            return;
        }
    }

    /// The shortest chain of preferred leader changes that takes one leadership from `from` and
    /// gives one to `to`. Each entry is a partition and its new preferred leader.
    fn path(
        &self,
        from: BrokerId,
        to: BrokerId,
        brokers: &[BrokerId],
    ) -> Option<Vec<(usize, BrokerId)>> {
        let mut led: BTreeMap<BrokerId, Vec<usize>> = BTreeMap::new();
        for (at, part) in self.partitions.iter().enumerate() {
            if let Some(first) = part.target.first() {
                led.entry(*first).or_default().push(at);
            }
        }
        let mut predecessors: BTreeMap<BrokerId, (BrokerId, usize)> = BTreeMap::new();
        let mut queue = VecDeque::from([from]);
        while let Some(broker) = queue.pop_front() {
            for at in led.get(&broker).into_iter().flatten() {
                for new_leader in &self.partitions[*at].target[1..] {
                    if *new_leader != from
                        && brokers.contains(new_leader)
                        && !predecessors.contains_key(new_leader)
                    {
                        predecessors.insert(*new_leader, (broker, *at));
                        queue.push_back(*new_leader);
                    }
                }
            }
        }
        let mut path = Vec::new();
        let mut end = to;
        while end != from {
            let (before, at) = predecessors.get(&end)?;
            path.push((*at, end));
            end = *before;
        }
        Some(path)
    }

    fn prefer(&mut self, at: usize, new_leader: BrokerId) {
        let part = &mut self.partitions[at];
        self.loads.remove(&part.target, part.bytes);
        if let Some(position) = part.target.iter().position(|b| *b == new_leader) {
            part.target.swap(0, position);
        }
        self.loads.add(&part.target, part.bytes);
    }
}

struct Swap {
    large: usize,
    small: usize,
    from: BrokerId,
    to: BrokerId,
}

#[cfg(test)]
mod tests;

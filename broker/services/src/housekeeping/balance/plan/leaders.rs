//! Chooses preferred leaders: by `leader.racks`, by their number, and by the rates of their partitions.

use super::{ClusterLoad, PlannedPartition, Planner, Reason, State};
use crate::housekeeping::balance::history::Level;
use std::collections::{BTreeMap, VecDeque};
use tidelog_replication::BrokerId;

/// A smaller excess over the mean, in bytes per second, is not worth a change of leaders.
const EXCESS_RATE_MIN: u64 = 5_000_000;
/// Each exchange interrupts the producers of two partitions.
const EXCHANGES_PER_PLAN_MAX: usize = 16;

/// Compares the rate that a broker leads with another rate.
fn level(rate: u64, other: u64) -> Level {
    match rate.saturating_sub(other) {
        excess if excess > (other / 4).max(EXCESS_RATE_MIN) => Level::High,
        excess if excess > (other / 10).max(EXCESS_RATE_MIN / 2) => Level::Between,
        _ => Level::AtGoal,
    }
}

/// Compares the rate that each broker leads with the mean.
pub fn leader_levels(cluster: &ClusterLoad<'_>) -> Vec<(BrokerId, Level)> {
    let loads = cluster.loads();
    let mean = loads.mean(|load| load.led_rate);
    let of = |broker: BrokerId| (broker, level(loads.of(broker).led_rate, mean));
    loads.brokers().map(of).collect()
}

/// A broker gives the leadership of `busy` to `to`, and may get that of `quiet` in return.
struct Exchange {
    to: BrokerId,
    busy: usize,
    quiet: Option<usize>,
}

impl Planner<'_> {
    /// A broker that is down or leaving ranks last.
    fn rank(&self, part: &PlannedPartition<'_>, broker: BrokerId) -> usize {
        match self.loads.contains(broker) {
            true => part.leader_racks.rank(self.cluster.image, broker),
            false => usize::MAX,
        }
    }

    /// Whether `broker` may become the preferred leader instead of the current one.
    fn may_lead(&self, part: &PlannedPartition<'_>, broker: BrokerId) -> bool {
        part.state == State::Idle
            && part.has(broker)
            && self.loads.contains(broker)
            && !self.cluster.unwritable.contains(&broker)
            && self.rank(part, broker) <= self.rank(part, part.target[0])
    }

    fn prefer(&mut self, at: usize, leader: BrokerId, reason: Reason) {
        let mut target = self.partitions[at].target.clone();
        if let Some(position) = target.iter().position(|broker| *broker == leader) {
            target.swap(0, position);
        }
        self.set_target(at, target, reason);
    }

    /// Sorts the replicas by `leader.racks`, so that the next rack takes over if the first one fails.
    pub(super) fn pin_leaders(&mut self) {
        for at in 0..self.partitions.len() {
            let part = &self.partitions[at];
            let rank = |broker: &BrokerId| self.rank(part, *broker);
            let is_pinned = part.leader_racks.names().next().is_some();
            if !is_pinned || part.state != State::Idle || part.target.iter().map(rank).is_sorted() {
                continue;
            }
            let mut target = part.target.clone();
            target.sort_by_key(|broker| {
                let is_unwritable = self.cluster.unwritable.contains(broker);
                let led = self.loads.of(*broker).preferred_leaders;
                (rank(broker), *broker != part.target[0], is_unwritable, led)
            });
            if target[0] == part.target[0] || self.may_lead(part, target[0]) {
                self.set_target(at, target, Reason::Pin);
            }
        }
    }

    /// Shifts preferred leadership while one broker has at least two more than another. If the two
    /// share no partition, it is shifted through intermediate brokers.
    pub(super) fn spread_leaders(&mut self) {
        while let Some(path) = self.next_path() {
            for (at, leader) in path {
                self.prefer(at, leader, Reason::Spread);
            }
        }
    }

    /// The shortest chain of preferred leader changes that takes one leadership from a broker with many
    /// and gives one to a broker with few. Each entry is a partition and its new preferred leader.
    fn next_path(&self) -> Option<Vec<(usize, BrokerId)>> {
        let mut led: BTreeMap<BrokerId, Vec<usize>> = BTreeMap::new();
        for (at, part) in self.partitions.iter().enumerate() {
            if let Some(first) = part.target.first() {
                led.entry(*first).or_default().push(at);
            }
        }
        let order = self.loads.sorted_by(|load| load.preferred_leaders as u64);
        order.iter().rev().find_map(|(from, most)| {
            let fewer = order
                .iter()
                .take_while(|(_, load)| load.preferred_leaders + 2 <= most.preferred_leaders);
            let mut fewer = fewer.map(|(to, _)| *to).peekable();
            fewer.peek()?;
            let predecessors = self.predecessors(*from, &led);
            let mut end = fewer.find(|to| predecessors.contains_key(to))?;
            let mut path = Vec::new();
            while let Some((before, at)) = predecessors.get(&end) {
                path.push((*at, end));
                end = *before;
            }
            Some(path)
        })
    }

    /// For each broker that a leadership of `from` can reach, the broker before it on the shortest
    /// chain, and the partition between them.
    fn predecessors(
        &self,
        from: BrokerId,
        led: &BTreeMap<BrokerId, Vec<usize>>,
    ) -> BTreeMap<BrokerId, (BrokerId, usize)> {
        let mut predecessors = BTreeMap::new();
        let mut queue = VecDeque::from([from]);
        while let Some(broker) = queue.pop_front() {
            for at in led.get(&broker).into_iter().flatten() {
                let part = &self.partitions[*at];
                for next in part.target[1..].iter().copied() {
                    if next != from
                        && !predecessors.contains_key(&next)
                        && self.may_lead(part, next)
                    {
                        predecessors.insert(next, (broker, *at));
                        queue.push_back(next);
                    }
                }
            }
        }
        predecessors
    }

    /// Exchanges busy leaderships of the overloaded brokers for quiet ones.
    pub(super) fn weigh_leaders(&mut self) {
        for _ in 0..EXCHANGES_PER_PLAN_MAX {
            let Some((from, exchange)) = self.next_exchange() else {
                return;
            };
            self.prefer(exchange.busy, exchange.to, Reason::Load);
            if let Some(quiet) = exchange.quiet {
                self.prefer(quiet, from, Reason::Load);
            }
        }
    }

    fn next_exchange(&self) -> Option<(BrokerId, Exchange)> {
        let order = self.loads.sorted_by(|load| load.led_rate);
        let mean = self.loads.mean(|load| load.led_rate);
        let mut overloaded = order.iter().rev().filter(|(from, load)| {
            self.cluster.goals.overloaded.contains(from)
                && level(load.led_rate, mean) != Level::AtGoal
        });
        overloaded.find_map(|(from, most)| {
            let mut quieter = order.iter().filter(|(to, load)| {
                level(most.led_rate, load.led_rate) != Level::AtGoal && self.disks.is_known(*to)
            });
            let exchange = quieter.find_map(|(to, _)| self.exchange(*from, *to))?;
            self.disks.is_known(*from).then_some((*from, exchange))
        })
    }

    /// The exchange that moves closest to half of the gap between two brokers. It does not make their
    /// numbers of leaderships less even.
    fn exchange(&self, from: BrokerId, to: BrokerId) -> Option<Exchange> {
        let (most, least) = (self.loads.of(from), self.loads.of(to));
        let gap = most.led_rate - least.led_rate;
        let rate = |at: Option<usize>| {
            at.map_or(0, |at| {
                self.cluster.survey.rate_of(self.partitions[at].meta.group)
            })
        };
        let transferable = |from: BrokerId, to: BrokerId| {
            (0..self.partitions.len()).filter(move |at| {
                let part = &self.partitions[*at];
                let is_free = !part.is_resting && part.reason.is_none();
                is_free && part.target.first() == Some(&from) && self.may_lead(part, to)
            })
        };
        let mut back =
            Vec::from_iter((most.preferred_leaders > least.preferred_leaders).then_some(None));
        back.extend(transferable(to, from).map(Some));
        back.sort_by_key(|quiet| rate(*quiet));
        let exchanges = transferable(from, to).flat_map(|busy| {
            let ideal = rate(Some(busy)).saturating_sub(gap / 2);
            let near = back.partition_point(|quiet| rate(*quiet) < ideal);
            let nearest = back.iter().skip(near.saturating_sub(1)).take(2).copied();
            nearest.map(move |quiet| Exchange { to, busy, quiet })
        });
        let moved =
            |exchange: &Exchange| rate(Some(exchange.busy)).saturating_sub(rate(exchange.quiet));
        // Moving almost the whole gap would only reverse the imbalance, and very little is noise.
        let helping = exchanges.filter(|e| moved(e) > gap / 1000 && moved(e) <= gap - gap / 10);
        helping.min_by_key(|exchange| moved(exchange).abs_diff(gap / 2))
    }
}

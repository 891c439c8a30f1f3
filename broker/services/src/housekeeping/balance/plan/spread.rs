//! Spreads replicas over the racks, and evens out the brokers by replica count and by disk use.

use super::{Planner, Reason, ReplicaMove};
use tidelog_replication::BrokerId;

/// Two disks whose use differs by less than this are balanced.
const BYTES_SLACK_MIN: u64 = 64 << 20;
/// They are also balanced if they differ by less than the mean size of a broker's replicas divided by
/// this.
const BYTES_SLACK_DIVISOR: u64 = 10;

impl Planner<'_> {
    /// Moves one replica of each partition that is not spread over the racks as well as it could be.
    pub(super) fn repair_racks(&mut self, reason: Reason) {
        for at in 0..self.partitions.len() {
            if self.partitions[at].is_resting && reason == Reason::Racks {
                continue;
            }
            match self.rack_repair(at, reason) {
                None => {}
                Some(_) if self.free_slots() == 0 => {
                    self.plan.has_more = true;
                    return;
                }
                Some(repair) => self.replace(repair, reason),
            }
        }
    }

    /// The move from the fullest rack to the emptiest, if that is an improvement. It takes a
    /// follower rather than the preferred leader, from a busy broker to an idle one.
    fn rack_repair(&self, at: usize, reason: Reason) -> Option<ReplicaMove> {
        let part = &self.partitions[at];
        let mates = |from: BrokerId| self.rack_mates(part, from, from);
        let from = part.target.iter().copied().max_by_key(|from| {
            let follows = part.target.first() != Some(from);
            (mates(*from), follows, self.loads.of(*from).replicas)
        });
        let from = from.filter(|from| mates(*from) > 0)?;
        let crowding = |m: &ReplicaMove| self.rack_mates(part, from, m.to);
        let moves = self
            .receivers
            .iter()
            .map(|to| ReplicaMove { at, from, to: *to });
        moves
            .filter(|m| crowding(m) < mates(from) && self.can_move(*m, reason))
            .min_by_key(|m| {
                let load = self.loads.of(m.to);
                (crowding(m), load.replicas, load.bytes)
            })
    }

    /// Moves replicas while one broker has at least two more than another.
    pub(super) fn spread_counts(&mut self) {
        while self.free_slots() > 0
            && let Some(next) = self.next_count_move()
        {
            self.replace(next, Reason::Spread);
        }
    }

    fn next_count_move(&self) -> Option<ReplicaMove> {
        let mut order = self.loads.sorted_by(|load| load.replicas as u64);
        order.retain(|(broker, _)| !self.cluster.image.is_cordoned(*broker));
        for (from, most) in order.iter().rev() {
            for (to, least) in &order {
                if most.replicas < least.replicas + 2 {
                    break;
                }
                // Choose the partition that best evens out the bytes of the two brokers.
                let ideal = most.bytes.saturating_sub(least.bytes) / 2;
                let moves = self.spread_moves(*from, *to);
                if let Some(best) = moves.min_by_key(|m| self.bytes_of(m).abs_diff(ideal)) {
                    return Some(best);
                }
            }
        }
        None
    }

    fn spread_moves(&self, from: BrokerId, to: BrokerId) -> impl Iterator<Item = ReplicaMove> {
        let moves = (0..self.partitions.len()).map(move |at| ReplicaMove { at, from, to });
        moves.filter(|m| self.can_move(*m, Reason::Spread))
    }

    fn bytes_of(&self, replica: &ReplicaMove) -> u64 {
        self.partitions[replica.at].bytes
    }

    /// Swaps a large partition for a small one while that narrows the gap between two disks.
    pub(super) fn spread_bytes(&mut self) {
        while self.free_slots() >= 2
            && let Some([large, small]) = self.next_byte_swap()
        {
            self.replace(large, Reason::Spread);
            self.replace(small, Reason::Spread);
        }
    }

    fn next_byte_swap(&self) -> Option<[ReplicaMove; 2]> {
        let slack = (self.loads.mean(|load| load.bytes) / BYTES_SLACK_DIVISOR).max(BYTES_SLACK_MIN);
        let mut order = Vec::from_iter(self.receivers.iter().copied());
        order.sort_by_key(|broker| self.disks.fullness(*broker, 0));
        let mut fullest_first = order.iter().rev();
        fullest_first.find_map(|from| order.iter().find_map(|to| self.swap(*from, *to, slack)))
    }

    /// The swap that moves closest to half of the gap, and at least a quarter of `slack`. Of two equal
    /// ones, it is the one that copies less.
    fn swap(&self, from: BrokerId, to: BrokerId, slack: u64) -> Option<[ReplicaMove; 2]> {
        let gap = Some(self.disks.gap(from, to)).filter(|gap| *gap > slack)?;
        let mut back = Vec::from_iter(self.spread_moves(to, from));
        back.sort_by_key(|m| self.bytes_of(m));
        let swaps = self.spread_moves(from, to).flat_map(|large| {
            let ideal = self.bytes_of(&large).saturating_sub(gap / 2);
            let near = back.partition_point(|m| self.bytes_of(m) < ideal);
            let nearest = back.iter().skip(near.saturating_sub(1)).take(2);
            nearest.map(move |small| [large, *small])
        });
        let moved = |[large, small]: &[ReplicaMove; 2]| {
            self.bytes_of(large).saturating_sub(self.bytes_of(small))
        };
        // Moving more than the whole gap would only reverse the imbalance.
        let helps = |bytes: u64| bytes >= slack / 4 && gap.saturating_sub(bytes) >= slack / 4;
        let helping = swaps.filter(|swap| helps(moved(swap)));
        helping.min_by_key(|swap| (moved(swap).abs_diff(gap / 2), self.bytes_of(&swap[0])))
    }
}

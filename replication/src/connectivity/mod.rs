//! What follows from the brokers' reports of whom they can replicate to (decision 0056).
//!
//! Each broker judges its own path to each peer, with the help of a [`LossHistory`], and shares that
//! [`Report`]. [`Connectivity::of`] combines the reports. The result decides which brokers are up, how fit
//! each is to lead, and which broker or pair has a fault. It never replaces a vote or a lease.

mod loss;
#[cfg(test)]
mod tests;

pub use loss::LossHistory;

use crate::ids::BrokerId;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

/// The state of the network between two brokers, in ascending order.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum PathState {
    /// The connections of at least one direction do not work.
    Down,
    /// The connections work, but only through a third broker.
    Tunnelled,
    /// The path loses packets or connections, or has recently.
    Lossy,
    /// The path loses too little to count as a fault, and too much to be called better than another.
    Doubtful,
    Good,
}

impl PathState {
    pub fn is_faulty(self) -> bool {
        self < PathState::Doubtful
    }
}

/// One broker's paths to its peers. Those that it omits are down.
pub type Report = BTreeMap<BrokerId, PathState>;

/// How suitable a broker is as a leader, in ascending order. A broker leads a group only if no more
/// suitable one can.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Fitness {
    CannotWrite,
    /// The broker has no sound paths to a majority of the group, and another replica has.
    Impaired,
    InMaintenance,
    Fit,
}

/// What decides a broker's fitness besides the network.
#[derive(Debug, Clone, Copy, Default)]
pub struct Condition {
    pub has_write_fault: bool,
    pub is_in_maintenance: bool,
}

/// A fault of the network between brokers that are up.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum NetworkFault {
    /// Most paths of this broker are faulty, while those between the others are good.
    Broker(BrokerId),
    /// The path between two brokers is faulty, and neither of them is to blame. The lower id is first.
    Pair(BrokerId, BrokerId),
}

/// The network between the brokers, as one of them knows it.
#[derive(Debug, Default)]
pub struct Connectivity {
    reports: BTreeMap<BrokerId, Arc<Report>>,
    up: BTreeSet<BrokerId>,
    /// The brokers that have a faulty path to a broker that is up.
    affected: BTreeSet<BrokerId>,
    faults: BTreeSet<NetworkFault>,
}

impl Connectivity {
    /// Combines the reports of one broker and of the peers that it reaches.
    pub fn of(reports: BTreeMap<BrokerId, Arc<Report>>) -> Connectivity {
        let reached = reports.values().flat_map(|report| report.keys());
        let mut all = Connectivity {
            up: reached.chain(reports.keys()).copied().collect(),
            reports,
            ..Connectivity::default()
        };
        let up = Vec::from_iter(all.up.iter().copied());
        let pairs = up
            .iter()
            .enumerate()
            .flat_map(|(at, a)| up[at + 1..].iter().map(|b| [*a, *b]));
        let faulty = Vec::from_iter(pairs.filter(|[a, b]| all.path(*a, *b).is_faulty()));
        all.affected = faulty.iter().flatten().copied().collect();
        let blamed = BTreeSet::from_iter(up.iter().filter(|id| all.is_impaired_among(**id, &up)));
        let unexplained = faulty
            .iter()
            .filter(|pair| !pair.iter().any(|id| blamed.contains(id)));
        all.faults = unexplained
            .map(|[a, b]| NetworkFault::Pair(*a, *b))
            .collect();
        all.faults
            .extend(blamed.into_iter().copied().map(NetworkFault::Broker));
        all
    }

    pub fn reports(&self) -> &BTreeMap<BrokerId, Arc<Report>> {
        &self.reports
    }

    /// The brokers that this one reaches, or that a peer reaches. Only another broker can be dead.
    pub fn up(&self) -> &BTreeSet<BrokerId> {
        &self.up
    }

    /// Only these brokers can be [`Fitness::Impaired`].
    pub fn affected(&self) -> &BTreeSet<BrokerId> {
        &self.affected
    }

    pub fn faults(&self) -> &BTreeSet<NetworkFault> {
        &self.faults
    }

    /// The worse of what the two brokers report; `Doubtful` if neither does.
    pub fn path(&self, a: BrokerId, b: BrokerId) -> PathState {
        let reported = |(from, to)| {
            Some(
                *self
                    .reports
                    .get(&from)?
                    .get(&to)
                    .unwrap_or(&PathState::Down),
            )
        };
        match a == b {
            true => PathState::Good,
            false => [(a, b), (b, a)]
                .into_iter()
                .filter_map(reported)
                .min()
                .unwrap_or(PathState::Doubtful),
        }
    }

    /// The brokers that can carry a tunnel, because they have sound paths to both of its ends.
    pub fn intermediaries(&self, a: BrokerId, b: BrokerId) -> Vec<BrokerId> {
        let connects = |via: &BrokerId| {
            [a, b]
                .iter()
                .all(|end| end != via && !self.path(*via, *end).is_faulty())
        };
        self.reports.keys().copied().filter(connects).collect()
    }

    /// The pairs of a fault that have no direct connection, each with the lower id first.
    pub fn cut_pairs(&self, fault: NetworkFault) -> Vec<[BrokerId; 2]> {
        let mut pairs = match fault {
            NetworkFault::Pair(a, b) => vec![[a, b]],
            NetworkFault::Broker(a) => {
                Vec::from_iter(self.up.iter().map(|b| [a.min(*b), a.max(*b)]))
            }
        };
        pairs.retain(|[a, b]| self.path(*a, *b) <= PathState::Tunnelled);
        pairs
    }

    /// How suitable `broker` is as the leader of a group with these `voters`.
    pub fn fitness(&self, broker: BrokerId, condition: Condition, voters: &[BrokerId]) -> Fitness {
        if condition.has_write_fault {
            Fitness::CannotWrite
        } else if self.is_impaired_among(broker, voters) {
            Fitness::Impaired
        } else if condition.is_in_maintenance {
            Fitness::InMaintenance
        } else {
            Fitness::Fit
        }
    }

    /// Whether `broker` lacks sound paths to a majority of `members`, while another member has good
    /// paths to a majority without it. If all paths are alike, that holds for no broker.
    fn is_impaired_among(&self, broker: BrokerId, members: &[BrokerId]) -> bool {
        let others = || {
            members
                .iter()
                .filter(|id| **id != broker && self.up.contains(id))
        };
        let count = |from, least| others().filter(|to| self.path(from, **to) >= least).count();
        let is_majority = |count: usize| count * 2 > members.len();
        self.affected.contains(&broker)
            && !is_majority(1 + count(broker, PathState::Doubtful))
            && others().any(|other| is_majority(count(*other, PathState::Good)))
    }
}

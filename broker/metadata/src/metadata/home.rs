//! The placement that a partition had before a drain or a relief, to which the balancer returns it.

use prost::Message;
use tidelog_replication::BrokerId;

/// What one of the balancer's reassignments means for the partition's [`Home`].
#[derive(Debug, Clone, Copy, PartialEq, Eq, prost::Enumeration)]
#[repr(i32)]
pub enum MoveKind {
    /// Improves the placement for good, so the home changes with it.
    Balance = 0,
    /// Displaces replicas from brokers that are dead or decommissioned.
    Drain = 1,
    /// Displaces replicas from disks that lack space.
    Relief = 2,
    /// Returns replicas, or cancels a reassignment.
    Undo = 3,
}

/// Marks a reassignment as the balancer's.
#[derive(Clone, PartialEq, Message)]
pub struct AutomaticMove {
    #[prost(enumeration = "MoveKind", tag = "1")]
    pub kind: i32,
    /// The target that the plan has seen. If an operator has changed it since, the move is rejected.
    #[prost(int32, repeated, tag = "2")]
    pub replaces: Vec<i32>,
}

#[derive(Clone, PartialEq, Eq, Message)]
pub struct Home {
    /// In preference order.
    #[prost(int32, repeated, tag = "1")]
    pub replicas: Vec<i32>,
    /// Those of `replicas` that last gave the partition away for lack of space.
    #[prost(int32, repeated, tag = "2")]
    pub relieved: Vec<i32>,
}

impl Home {
    /// The home after the balancer has changed a partition's target from `before` to `after`.
    pub fn after_move(
        home: Option<Box<Home>>,
        kind: MoveKind,
        before: &[BrokerId],
        after: &[BrokerId],
    ) -> Option<Box<Home>> {
        let mut home = match kind {
            MoveKind::Undo => return home,
            MoveKind::Balance => home?,
            MoveKind::Drain | MoveKind::Relief => home.unwrap_or_else(|| {
                Box::new(Home {
                    replicas: before.iter().map(|broker| broker.0).collect(),
                    relieved: Vec::new(),
                })
            }),
        };
        let removed = before.iter().filter(|broker| !after.contains(broker));
        let added = after.iter().filter(|broker| !before.contains(broker));
        for (from, to) in removed.zip(added) {
            home.relieved.retain(|broker| *broker != from.0);
            match kind {
                MoveKind::Relief if home.contains(*from) => home.relieved.push(from.0),
                MoveKind::Balance if !home.contains(*to) => home.replace(*from, *to),
                // The move has also returned a replica, so that replica's substitute stays.
                MoveKind::Balance => {
                    let substitute = home.substitutes(*to, after).first().copied();
                    home.replace(*from, substitute.unwrap_or(*from));
                }
                _ => {}
            }
        }
        Some(home)
    }

    pub fn contains(&self, broker: BrokerId) -> bool {
        self.replicas.contains(&broker.0)
    }

    /// The brokers whose replicas are elsewhere in `target`.
    pub fn displaced(&self, target: &[BrokerId]) -> Vec<BrokerId> {
        let brokers = self.replicas.iter().copied().map(BrokerId);
        brokers.filter(|broker| !target.contains(broker)).collect()
    }

    /// The brokers of `target` that hold displaced replicas, beginning with the one that has the
    /// position of `displaced`.
    pub fn substitutes(&self, displaced: BrokerId, target: &[BrokerId]) -> Vec<BrokerId> {
        let position = self.replicas.iter().position(|id| *id == displaced.0);
        let successor = position.and_then(|at| target.get(at)).copied();
        let mut found = target.to_vec();
        found.retain(|broker| !self.contains(*broker));
        found.sort_by_key(|broker| Some(*broker) != successor);
        found
    }

    /// Whether a partition on `replicas` has anything to return.
    pub fn is_pending(&self, replicas: &[BrokerId]) -> bool {
        self.replicas.len() == replicas.len() && !self.displaced(replicas).is_empty()
    }

    /// The home after `broker` has left the cluster. Its substitute keeps the replica.
    pub(super) fn without(mut self, broker: BrokerId, target: &[BrokerId]) -> Option<Box<Home>> {
        let substitute = *self.substitutes(broker, target).first()?;
        self.replace(broker, substitute);
        self.is_pending(target).then(|| Box::new(self))
    }

    fn replace(&mut self, from: BrokerId, to: BrokerId) {
        self.relieved.retain(|broker| *broker != from.0);
        if let Some(broker) = self.replicas.iter_mut().find(|broker| **broker == from.0) {
            *broker = to.0;
        }
    }
}

//! The steps of the model.

use crate::ids::BrokerId;
use std::fmt;

/// A set of brokers with ids from 1 to 7.
#[derive(Clone, Copy, Default, PartialEq, Eq, Hash)]
pub struct Set(pub u8);

impl Set {
    pub fn of(ids: &[i32]) -> Set {
        ids.iter().copied().map(BrokerId).collect()
    }

    /// Brokers 1 to `count`.
    pub fn first(count: i32) -> Set {
        (1..=count).map(BrokerId).collect()
    }

    pub fn has(self, id: BrokerId) -> bool {
        self.0 >> id.0 & 1 == 1
    }

    pub fn with(self, id: BrokerId) -> Set {
        Set(self.0 | 1 << id.0)
    }

    pub fn minus(self, other: Set) -> Set {
        Set(self.0 & !other.0)
    }

    pub fn iter(self) -> impl Iterator<Item = BrokerId> {
        (1..8).map(BrokerId).filter(move |id| self.has(*id))
    }

    pub fn subsets(self) -> impl Iterator<Item = Set> {
        (0..=self.0)
            .filter(move |bits| bits & !self.0 == 0)
            .map(Set)
    }
}

impl FromIterator<BrokerId> for Set {
    fn from_iter<I: IntoIterator<Item = BrokerId>>(ids: I) -> Set {
        ids.into_iter().fold(Set(0), Set::with)
    }
}

impl fmt::Debug for Set {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_set().entries(self.iter().map(|id| id.0)).finish()
    }
}

/// An operation that a replica starts.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Operation {
    Campaign,
    Propose,
    /// The leader probes its followers and sends them their missing entries.
    Replicate,
    Transfer(BrokerId),
    /// The leader of a mirror skips terms.
    RaiseTerm,
    /// The leader takes the next step of a reassignment to these voters.
    Reassign(Set),
    /// A new or lost replica takes the next step of joining or rebuilding.
    Recover,
}

/// Which replicas take part in an operation, and for how long.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Scope {
    /// The replicas that can reach each other, besides the one that starts the operation.
    pub reachable: Set,
    /// The replicas whose writes do not become durable.
    pub unsynced: Set,
    /// How often the messages in flight are delivered before the connections break.
    pub hops: u8,
}

impl Scope {
    /// Until no message remains.
    pub fn all_of(reachable: Set) -> Scope {
        Scope {
            reachable,
            unsynced: Set(0),
            hops: u8::MAX,
        }
    }
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Action {
    /// A coarse step: connects the replicas in scope, runs the operation, and disconnects them.
    Run(Operation, Scope),
    /// A fine step: starts the operation, and leaves its messages in flight.
    Start(Operation),
    /// Delivers the next request from this replica to another.
    Request(BrokerId),
    /// Delivers the next response from another replica to this one.
    Response(BrokerId),
    /// Another replica has downloaded the next relayed append, which this one now sends.
    Download(BrokerId),
    /// The leader begins or ceases to use the relay.
    SwitchRelay,
    /// A follower begins or ceases to refuse the appends of its leader, so as to take over.
    SwitchRefusal,
    /// Time passes, in a world that has a clock.
    Wait,
    NotifyCommit,
    Sync,
    /// Restarts without the writes that are not durable.
    Crash,
    Checkpoint,
    /// Purges the applied entries, so that followers need a snapshot.
    Purge,
    FinishSnapshot,
    /// Restarts with a corrupt journal.
    CorruptJournal,
    /// A removed replica is deleted, and an empty one takes its place.
    Recreate,
    /// An empty data directory is admitted. The process on the old one keeps running.
    Wipe,
    /// The broker's other process takes part from now on: the replaced one, or the current one again.
    SwitchProcess,
    /// Copies the replica's data directory.
    TakeCopy,
    /// Restarts on that copy.
    RestoreCopy,
}

/// An action and the replica that takes it.
pub type Step = (BrokerId, Action);

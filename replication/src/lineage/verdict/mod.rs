//! The decision of a handshake, as a pure function. Nothing is written or halted before it is made.

#[cfg(test)]
mod tests;

use super::history::Lineage;
use super::roster::Relation;
use crate::ids::BrokerId;
use crate::status::{BrokerAction, BrokerStatus};
use tidelog_proto_peer::peer::refused::Kind;

/// Which broker has opened a connection. Any process can call this broker, but only one can be at the
/// address of a peer.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Direction {
    Incoming,
    Outgoing,
}

/// Where the timelines of two brokers have forked.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Fork {
    /// This broker runs on an older copy, on which it has not worked with a majority.
    ThisIsCopy,
    PeerIsCopy,
    /// The two have worked with different copies of this broker's directory.
    Conflict(BrokerId),
}

/// How a peer's hello compares with the state of this broker.
#[derive(Debug, Clone, Copy)]
pub struct Evidence {
    pub status: BrokerStatus,
    pub is_new: bool,
    pub is_peer_new: bool,
    /// This broker belongs to a cluster, or knows an earlier directory of the peer.
    pub is_member: bool,
    /// The peer belongs to a cluster, so it handles requests for admission.
    pub is_peer_sponsor: bool,
    pub is_peer_unregistered: bool,
    pub has_peer_halted: bool,
    pub recoveries: Lineage,
    /// One of the recoveries that either broker has missed is a restore.
    pub is_restore_missed: bool,
    /// The peer is a copy of a broker that has continued without the peer's recovery.
    pub has_seen_original: bool,
    /// An operator has reinstated this directory after the recovery that it has missed.
    pub is_reinstated: bool,
    pub fork: Option<Fork>,
    /// How the peer's directory relates to the one that this broker accepts.
    pub incarnation: Relation,
}

/// Why two brokers do not work together. "This" is the broker that decides.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Objection {
    PeerIsNotAdmitted,
    ThisIsNotAdmitted,
    PeerIsUnregistered,
    ThisAwaitsSurvivors,
    PeerWasNotRestored,
    PeerWasRecoveredOnCopy,
    PeerIsLost,
    ThisWasReinstated,
    ThisIsLost,
    PeerHasMissedRecovery,
    ThisHasMissedRecovery,
    RecoveredSeparately,
    Forked(Fork),
    ThisHasHalted,
    PeerHasHalted,
    PeerIsReplaced,
    PeerHasOtherDirectory,
}

/// The peer is accepted, unless there is an objection.
pub type Verdict = Result<(), Objection>;

/// What a broker does besides rejecting the peer.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Consequence {
    /// It reports a conflict. A majority of rivals halts it.
    Report {
        is_rival: bool,
    },
    HaltAsOlderCopy,
    /// It marks its directory as lost, and exits.
    MarkAsLost,
}

impl Evidence {
    pub fn verdict(&self) -> Verdict {
        // A new directory and a member of a cluster exchange nothing but the request for admission.
        match () {
            () if self.is_peer_new && self.is_member => Err(Objection::PeerIsNotAdmitted),
            () if self.is_new && self.is_peer_sponsor => Err(Objection::ThisIsNotAdmitted),
            () if self.is_peer_unregistered => Err(Objection::PeerIsUnregistered),
            () => self
                .verdict_on_history()
                .and(verdict_on_incarnation(self.incarnation)),
        }
    }

    /// Whether the peer continues the same history as this broker. A new directory has none, and
    /// learns the cluster's at its admission.
    pub fn verdict_on_history(&self) -> Verdict {
        if self.status == BrokerStatus::AwaitingSurvivors {
            return Err(Objection::ThisAwaitsSurvivors);
        }
        // A broker that has halted still compares, because it needs the witnesses.
        if !self.is_new && !self.is_peer_new {
            self.verdict_on_recoveries()?;
            self.fork.map(Objection::Forked).map_or(Ok(()), Err)?;
        }
        match () {
            () if !self.status.permits(BrokerAction::AcceptPeers) => Err(Objection::ThisHasHalted),
            () if self.has_peer_halted => Err(Objection::PeerHasHalted),
            () => Ok(()),
        }
    }

    fn verdict_on_recoveries(&self) -> Verdict {
        use Lineage::*;
        let is_peer_copy = self.is_restore_missed || self.has_seen_original;
        Err(match self.recoveries {
            Same => return Ok(()),
            PeerIsLost | PeerHasMissed if self.is_restore_missed => Objection::PeerWasNotRestored,
            ThisIsLost | ThisHasMissed if is_peer_copy => Objection::PeerWasRecoveredOnCopy,
            PeerIsLost => Objection::PeerIsLost,
            ThisIsLost if self.is_reinstated => Objection::ThisWasReinstated,
            ThisIsLost => Objection::ThisIsLost,
            PeerHasMissed => Objection::PeerHasMissedRecovery,
            ThisHasMissed => Objection::ThisHasMissedRecovery,
            Diverged => Objection::RecoveredSeparately,
        })
    }
}

pub fn verdict_on_incarnation(relation: Relation) -> Verdict {
    match relation {
        Relation::Accepted | Relation::Newer => Ok(()),
        Relation::Replaced => Err(Objection::PeerIsReplaced),
        Relation::Conflicting => Err(Objection::PeerHasOtherDirectory),
    }
}

impl Objection {
    /// The kind of rejection that the peer gets.
    pub fn kind(self) -> Kind {
        use Objection::*;
        match self {
            PeerIsNotAdmitted | ThisIsNotAdmitted => Kind::NotAdmitted,
            PeerIsUnregistered => Kind::Unregistered,
            PeerIsLost | PeerIsReplaced => Kind::Replaced,
            PeerHasOtherDirectory => Kind::LostData,
            ThisAwaitsSurvivors | PeerWasNotRestored | ThisIsLost => Kind::Other,
            PeerHasMissedRecovery | ThisHasMissedRecovery => Kind::Other,
            PeerWasRecoveredOnCopy | ThisWasReinstated | RecoveredSeparately => Kind::Conflict,
            Forked(_) | ThisHasHalted | PeerHasHalted => Kind::Conflict,
        }
    }

    pub fn consequence(self, direction: Direction) -> Option<Consequence> {
        use Objection::*;
        let is_rival = match self {
            ThisIsLost => return Some(Consequence::MarkAsLost),
            Forked(Fork::ThisIsCopy) => return Some(Consequence::HaltAsOlderCopy),
            PeerWasRecoveredOnCopy | ThisWasReinstated | Forked(Fork::Conflict(_)) => {
                direction == Direction::Outgoing
            }
            RecoveredSeparately | Forked(Fork::PeerIsCopy) | PeerHasHalted => false,
            _ => return None,
        };
        Some(Consequence::Report { is_rival })
    }
}

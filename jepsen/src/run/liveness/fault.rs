//! The faults, and what each may do to a cluster.

use std::fmt;

use clap::ValueEnum;

use crate::check::liveness::Expectation;
use crate::check::liveness::reports::Culprit;

const REPORT_DELAY_MS: u64 = 20_000;
/// A restarted broker must also connect and catch up.
const REJOIN_DELAY_MS: u64 = 35_000;

/// A fault of one broker, the victim, unless its description says otherwise.
#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub enum Fault {
    /// The victim's gRPC connection to one peer loses all packets
    ForgottenGrpcOut,
    /// One peer's gRPC connection to the victim loses all packets
    ForgottenGrpcIn,
    /// The victim's bulk connection to one peer loses all packets
    ForgottenBulkOut,
    /// One peer's bulk connection to the victim loses all packets
    ForgottenBulkIn,
    /// The victim's bulk connections to both followers of its partition lose all packets
    ForgottenBulkBoth,
    /// No packet of the victim reaches a peer
    OneWayOut,
    /// No packet of a peer reaches the victim
    OneWayIn,
    /// The victim reaches no peer listener, while its peers' connections to it work
    OutgoingBlocked,
    /// The victim's packets to one peer are lost
    OneWayPair,
    /// The victim is cut from one peer
    Partial,
    /// The victim is cut from all peers, but not from clients
    Isolated,
    /// The victim's packets above 1,400 bytes reach no peer
    Mtu,
    /// 20 % of the packets between the victim and its peers are lost
    Loss,
    /// The victim restarts with a round trip of 600 ms to its peers
    Latency,
    /// The victim's only file system is frozen
    Frozen,
    /// With journal.dir, the file system of data.dir is frozen
    FrozenData,
    /// The file system of journal.dir is frozen
    FrozenJournal,
    /// The victim's only device completes no request
    Stalled,
    /// With journal.dir, the device of data.dir completes no request
    StalledData,
    /// The device of journal.dir completes no request
    StalledJournal,
    /// The victim restarts while the first of all brokers' two name servers does not respond
    SilentNameServer,
    /// Control: the round trip between all brokers is 600 ms
    AllSlow,
    /// Control: 5 % of the packets between all brokers are lost
    AllLossy,
}

impl Fault {
    /// The names of each broker's dedicated disks.
    pub(super) fn disks(self) -> &'static [&'static str] {
        match self {
            Self::Frozen | Self::Stalled => &["disk"],
            Self::FrozenData | Self::FrozenJournal | Self::StalledData | Self::StalledJournal => {
                &["disk", "journal"]
            }
            _ => &[],
        }
    }

    pub(super) fn stalls_device(self) -> bool {
        matches!(
            self,
            Self::Stalled | Self::StalledData | Self::StalledJournal
        )
    }

    pub(super) fn restarts_victim(self) -> bool {
        matches!(self, Self::Latency | Self::SilentNameServer)
    }

    /// `peer` is the other end of a fault between two brokers.
    pub(super) fn expectation(self, victim: i32, peer: i32, stall_max_ms: u64) -> Expectation {
        let is_control = matches!(self, Self::AllSlow | Self::AllLossy);
        Expectation {
            culprit: match self {
                Self::OneWayOut
                | Self::OneWayIn
                | Self::OutgoingBlocked
                | Self::Isolated
                | Self::Mtu => Culprit::Unreachable(victim),
                Self::OneWayPair | Self::Partial => Culprit::Pair(victim, peer),
                Self::AllLossy => Culprit::AllPairs,
                Self::Loss => Culprit::Lossy(victim),
                _ if !self.disks().is_empty() => Culprit::Disk(victim),
                _ => Culprit::None,
            },
            stall_max_ms,
            report_delay_ms: match self {
                _ if is_control => 0,
                _ if self.restarts_victim() => REJOIN_DELAY_MS,
                _ => REPORT_DELAY_MS,
            },
            // A leadership may leave the victim, and then go to the preferred replica.
            leader_changes_max: if is_control { 0 } else { 2 },
        }
    }
}

impl fmt::Display for Fault {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(
            self.to_possible_value()
                .expect("no fault is skipped")
                .get_name(),
        )
    }
}

//! Checks the rules of the handshake for every combination of evidence.

use super::*;
use crate::status::tests::all_statuses;
use Lineage::*;
use Relation::*;

const FORKS: [Option<Fork>; 4] = [
    None,
    Some(Fork::ThisIsCopy),
    Some(Fork::PeerIsCopy),
    Some(Fork::Conflict(BrokerId(3))),
];
const LINEAGES: [Lineage; 6] = [
    Same,
    PeerIsLost,
    ThisIsLost,
    PeerHasMissed,
    ThisHasMissed,
    Diverged,
];

fn for_all(check: impl Fn(Evidence)) {
    for status in all_statuses() {
        for recoveries in LINEAGES {
            for bits in 0..1_usize << 13 {
                let bit = |position: usize| bits >> position & 1 == 1;
                check(Evidence {
                    status,
                    recoveries,
                    is_new: bit(0),
                    is_peer_new: bit(1),
                    is_member: bit(2),
                    is_peer_sponsor: bit(3),
                    is_peer_unregistered: bit(4),
                    has_peer_halted: bit(5),
                    is_restore_missed: bit(6),
                    has_seen_original: bit(7),
                    is_reinstated: bit(8),
                    fork: FORKS[bits >> 9 & 3],
                    incarnation: [Accepted, Newer, Replaced, Conflicting][bits >> 11],
                });
            }
        }
    }
}

fn consequence(evidence: Evidence, direction: Direction) -> Option<Consequence> {
    evidence.verdict().err()?.consequence(direction)
}

/// Whether both brokers have a history, and the peer's word on it counts.
fn compares_histories(e: Evidence) -> bool {
    !(e.is_new || e.is_peer_new || e.is_peer_unregistered)
        && e.status != BrokerStatus::AwaitingSurvivors
}

#[test]
fn a_peer_is_accepted_exactly_if_no_evidence_is_against_it() {
    for_all(|e| {
        let has_other_history = e.recoveries != Same || e.fork.is_some();
        let against = [
            e.is_peer_new && e.is_member,
            e.is_new && e.is_peer_sponsor,
            e.is_peer_unregistered,
            e.has_peer_halted,
            !e.status.permits(BrokerAction::AcceptPeers),
            !e.is_new && !e.is_peer_new && has_other_history,
            matches!(e.incarnation, Replaced | Conflicting),
        ];
        assert_eq!(e.verdict().is_err(), against.contains(&true), "{e:?}");
    });
}

#[test]
fn only_a_witness_halts_a_broker_and_only_a_recovery_of_the_original_marks_it_as_lost() {
    for_all(|e| {
        let is_copy = e.recoveries == Same && e.fork == Some(Fork::ThisIsCopy);
        let is_doubtful = e.is_restore_missed || e.has_seen_original || e.is_reinstated;
        let is_lost = e.recoveries == ThisIsLost && !is_doubtful;
        for direction in [Direction::Incoming, Direction::Outgoing] {
            let is = |expected| consequence(e, direction) == Some(expected);
            assert_eq!(
                is(Consequence::HaltAsOlderCopy),
                compares_histories(e) && is_copy,
                "{e:?}"
            );
            assert_eq!(
                is(Consequence::MarkAsLost),
                compares_histories(e) && is_lost,
                "{e:?}"
            );
        }
    });
}

#[test]
fn a_rival_is_at_the_address_of_a_peer_and_has_worked_on_another_history() {
    let rival = Some(Consequence::Report { is_rival: true });
    for_all(|e| {
        let is_peer_copy = e.is_restore_missed || e.has_seen_original;
        let has_continued = match e.recoveries {
            Same => matches!(e.fork, Some(Fork::Conflict(_))),
            ThisIsLost => is_peer_copy || e.is_reinstated,
            ThisHasMissed => is_peer_copy,
            PeerIsLost | PeerHasMissed | Diverged => false,
        };
        let is_rival = consequence(e, Direction::Outgoing) == rival;
        assert_eq!(is_rival, compares_histories(e) && has_continued, "{e:?}");
        assert_ne!(consequence(e, Direction::Incoming), rival, "{e:?}");
    });
}

#[test]
fn every_conflict_is_reported_and_a_restored_copy_never_replaces_its_original() {
    for_all(|e| {
        let kind = e.verdict().err().map(Objection::kind);
        if kind == Some(Kind::Conflict) && e.status.permits(BrokerAction::UseData) {
            assert!(consequence(e, Direction::Incoming).is_some(), "{e:?}");
        }
        if compares_histories(e) && e.recoveries != Same {
            let is_lost = e.recoveries == PeerIsLost && !e.is_restore_missed;
            assert_eq!(kind == Some(Kind::Replaced), is_lost, "{e:?}");
        }
    });
}

//! Which Raft requests a replica may handle, given the state that it may have lost.

use super::survey::Bounds;
use crate::raft::types::{LogId, log_id_from_proto};
use parking_lot::Mutex;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;
use tidelog_proto_peer::peer::{self as wire, message::Body};
use tokio::time::Instant;

/// A replica's progress towards being an ordinary member.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub enum Phase {
    /// Added to its group, and does not know its floor yet (`join.rs`); or the metadata replica of a
    /// new data directory. Rejects all requests.
    New,
    /// Follows leaders from the floor's term on. Votes once its log has reached the floor.
    Joining(LogId),
    /// Has lost its votes and entries. Rejects all requests.
    Lost,
    /// Follows leaders and votes for candidates within the bounds that the other replicas reported.
    CatchingUp(Bounds),
    /// An ordinary member.
    Member,
}

/// The part of a Raft request that decides whether it is admitted.
#[derive(Debug, Clone, Copy)]
pub enum GuardedRequest {
    /// Entries, a snapshot or a leadership transfer from the leader of `term`.
    Leader { term: u64 },
    /// A pre-vote, by a candidate whose log ends with `last`.
    PreCandidate { last: Option<LogId> },
    /// A vote for `term`, by a candidate whose log ends with `last`.
    Candidate { term: u64, last: Option<LogId> },
}

impl Phase {
    /// A replica without a predecessor on its broker: it votes as soon as it has any entry.
    pub const FIRST_JOIN: Phase = Phase::Joining(LogId { term: 0, index: 0 });

    pub fn admits(self, request: GuardedRequest) -> bool {
        match (self, request) {
            (Phase::Member, _) => true,
            (Phase::Joining(floor), GuardedRequest::Leader { term }) => term >= floor.term,
            (Phase::New | Phase::Lost | Phase::Joining(_), _) => false,
            // This includes transfers. The transferee campaigns only with the leader's whole log,
            // and a leader that is transferring confirms no barrier, which the rebuild waits for.
            (Phase::CatchingUp(bounds), GuardedRequest::Leader { term }) => term >= bounds.term,
            // A pre-vote promises nothing. It lets the candidate's term pass that of the bounds,
            // which may be from a replica that the candidate never contacts.
            (Phase::CatchingUp(bounds), GuardedRequest::PreCandidate { last }) => {
                bounds.allow_log(last)
            }
            (Phase::CatchingUp(bounds), GuardedRequest::Candidate { term, last }) => {
                bounds.allow(term, last)
            }
        }
    }

    /// Whether a replica in `term` whose log ends with `last` may campaign, which is a vote for itself.
    pub fn may_campaign(self, term: u64, last: Option<LogId>) -> bool {
        let term = term + 1;
        self.admits(GuardedRequest::Candidate { term, last })
    }

    /// The phase of a replica whose log ends with `last`.
    pub fn with_log(self, last: Option<LogId>) -> Phase {
        match self {
            Phase::Joining(floor) if last >= Some(floor) => Phase::Member,
            phase => phase,
        }
    }

    /// Whether the replica has lost its state and is not rebuilt yet.
    pub fn is_lost(self) -> bool {
        matches!(self, Phase::Lost | Phase::CatchingUp(_))
    }

    pub fn is_joining(self) -> bool {
        matches!(self, Phase::New | Phase::Joining(_))
    }

    /// Whether the replica must ask the others for their state before it takes part.
    pub fn needs_survey(self) -> bool {
        matches!(self, Phase::New | Phase::Lost)
    }
}

/// A replica's [`Phase`], and the restrictions of its broker.
pub struct VoteGuard {
    phase: Mutex<Phase>,
    /// The broker is about to remove the replica.
    leaving: AtomicBool,
    /// No vote before this time: a leader may hold a lease from another process of this broker.
    no_vote_until: Mutex<Option<Instant>>,
}

impl VoteGuard {
    pub fn new(phase: Phase) -> VoteGuard {
        VoteGuard {
            phase: Mutex::new(phase),
            leaving: AtomicBool::new(false),
            no_vote_until: Mutex::new(None),
        }
    }

    /// For a replica that may have followed a leader before this process started.
    pub fn no_vote_until(self, until: Instant) -> VoteGuard {
        *self.no_vote_until.lock() = Some(until);
        self
    }

    /// Ends the survey of a lost replica. The process that had its state may have run on another
    /// data directory, and have renewed a `lease`, until the survey fenced it.
    pub fn end_survey(&self, bounds: Bounds, lease: Duration) {
        *self.no_vote_until.lock() = Some(Instant::now() + lease);
        self.enter(Phase::CatchingUp(bounds));
    }

    /// Whether a leader may still hold a lease from another process.
    pub fn is_vote_blocked(&self) -> bool {
        let until = *self.no_vote_until.lock();
        until.is_some_and(|until| Instant::now() < until)
    }

    pub fn phase(&self) -> Phase {
        *self.phase.lock()
    }

    pub fn enter(&self, phase: Phase) {
        *self.phase.lock() = phase;
    }

    /// Ends the joining phase if a log that ends with `last` has reached the floor.
    pub fn log_reached(&self, last: Option<LogId>) {
        let mut phase = self.phase.lock();
        *phase = phase.with_log(last);
    }

    pub fn may_vote(&self) -> bool {
        self.phase() == Phase::Member && !self.is_leaving() && !self.is_vote_blocked()
    }

    /// Whether the replica may campaign with this term and log, even if it may not vote freely.
    pub fn may_campaign(&self, term: u64, last: Option<LogId>) -> bool {
        self.phase().may_campaign(term, last) && !self.is_leaving() && !self.is_vote_blocked()
    }

    pub fn is_lost(&self) -> bool {
        self.phase().is_lost()
    }

    pub fn is_joining(&self) -> bool {
        self.phase().is_joining()
    }

    /// Records that the group was bootstrapped without this replica.
    pub fn join(&self) {
        let mut phase = self.phase.lock();
        if *phase == Phase::Member {
            *phase = Phase::FIRST_JOIN;
        }
    }

    /// Makes the replica reject all requests until [`VoteGuard::cancel_leave`].
    pub fn begin_leave(&self) {
        self.leaving.store(true, Ordering::Release);
    }

    pub fn cancel_leave(&self) {
        self.leaving.store(false, Ordering::Release);
    }

    fn is_leaving(&self) -> bool {
        self.leaving.load(Ordering::Acquire)
    }

    /// Whether a Raft request may reach the group.
    pub fn admits(&self, request: &Body) -> bool {
        let term = |vote: &Option<wire::Vote>| vote.map_or(0, |vote| vote.term);
        let from_leader = |vote| GuardedRequest::Leader { term: term(vote) };
        let request = match request {
            Body::Append(append) => from_leader(&append.vote),
            Body::Snapshot(snapshot) => from_leader(&snapshot.vote),
            Body::TransferLeader(transfer) => from_leader(&transfer.from),
            // A leader gives up its lease when it transfers leadership.
            Body::Vote(vote) if !vote.leadership_transfer && self.is_vote_blocked() => {
                return false;
            }
            Body::Vote(vote) if vote.pre_vote => GuardedRequest::PreCandidate {
                last: vote.last.as_ref().map(log_id_from_proto),
            },
            Body::Vote(vote) => GuardedRequest::Candidate {
                term: term(&vote.vote),
                last: vote.last.as_ref().map(log_id_from_proto),
            },
            _ => return self.phase() == Phase::Member,
        };
        !self.is_leaving() && self.phase().admits(request)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::raft::types::log_id;

    fn in_term(term: u64) -> Option<wire::Vote> {
        Some(wire::Vote {
            term,
            ..Default::default()
        })
    }

    fn append(term: u64) -> Body {
        Body::Append(wire::AppendRequest {
            vote: in_term(term),
            ..Default::default()
        })
    }

    fn transfer(term: u64) -> Body {
        Body::TransferLeader(wire::TransferLeader {
            from: in_term(term),
            ..Default::default()
        })
    }

    fn vote(term: u64, last: Option<(u64, u64)>) -> Body {
        Body::Vote(wire::VoteRequest {
            vote: in_term(term),
            last: last.map(|(term, index)| wire::LogId { term, index }),
            ..Default::default()
        })
    }

    fn catching_up(longest: Option<LogId>) -> VoteGuard {
        VoteGuard::new(Phase::CatchingUp(Bounds { term: 7, longest }))
    }

    #[tokio::test(start_paused = true)]
    async fn a_replica_honours_the_lease_of_an_earlier_process() {
        let lease = Duration::from_millis(250);
        let guard = VoteGuard::new(Phase::Member).no_vote_until(Instant::now() + lease);
        let for_transferee = Body::Vote(wire::VoteRequest {
            leadership_transfer: true,
            ..Default::default()
        });
        assert!(!guard.admits(&vote(1, None)) && !guard.may_vote());
        assert!(guard.admits(&for_transferee) && guard.admits(&append(1)));
        tokio::time::advance(lease).await;
        assert!(guard.admits(&vote(1, None)) && guard.may_vote());
    }

    #[tokio::test(start_paused = true)]
    async fn a_rebuilding_replica_honours_a_lease_that_was_granted_until_its_survey() {
        let lease = Duration::from_millis(250);
        let guard = VoteGuard::new(Phase::Lost).no_vote_until(Instant::now() + lease);
        tokio::time::advance(4 * lease).await;
        let (term, longest) = (7, None);
        guard.end_survey(Bounds { term, longest }, lease);
        assert!(!guard.admits(&vote(8, None)) && !guard.may_campaign(7, None));
        assert!(guard.admits(&append(7)));
        tokio::time::advance(lease).await;
        assert!(guard.admits(&vote(8, None)) && guard.may_campaign(7, None));
    }

    #[test]
    fn a_new_lost_or_leaving_replica_rejects_all_requests() {
        let leaving = VoteGuard::new(Phase::Member);
        leaving.begin_leave();
        for guard in [
            &VoteGuard::new(Phase::New),
            &VoteGuard::new(Phase::Lost),
            &leaving,
        ] {
            let requests = [append(9), transfer(9), vote(9, Some((9, 99)))];
            assert!(!requests.iter().any(|request| guard.admits(request)));
            assert!(!guard.may_vote() && !guard.may_campaign(9, Some(log_id(9, 99))));
        }
        leaving.cancel_leave();
        assert!(leaving.admits(&append(1)) && leaving.may_vote());
    }

    #[test]
    fn a_rebuilding_replica_follows_and_takes_over_from_leaders_of_the_known_term_on() {
        let guard = catching_up(Some(log_id(4, 90)));
        assert!(!guard.admits(&append(6)) && !guard.admits(&transfer(6)));
        assert!(guard.admits(&append(7)) && guard.admits(&append(8)));
        assert!(guard.admits(&transfer(7)));
        assert!(!guard.admits(&vote(9, None)) && !guard.may_vote());
    }

    #[test]
    fn a_rebuilding_replica_elects_only_a_log_as_long_as_the_longest() {
        let guard = catching_up(Some(log_id(4, 90)));
        for (allowed, term, last) in [
            (true, 8, Some((4, 90))),
            (true, 9, Some((5, 1))),
            (false, 7, Some((4, 90))),
            (false, 8, Some((4, 89))),
            (false, 8, Some((3, 100))),
            (false, 8, None),
        ] {
            assert_eq!(guard.admits(&vote(term, last)), allowed, "{term} {last:?}");
            let own = last.map(|(term, index)| log_id(term, index));
            assert_eq!(guard.may_campaign(term - 1, own), allowed);
        }
    }

    #[test]
    fn a_rebuilding_replica_grants_a_pre_vote_for_a_term_that_it_may_not_vote_in() {
        let guard = catching_up(Some(log_id(4, 90)));
        let pre_vote = |index| {
            Body::Vote(wire::VoteRequest {
                vote: in_term(7),
                last: Some(wire::LogId { term: 4, index }),
                pre_vote: true,
                ..Default::default()
            })
        };
        assert!(guard.admits(&pre_vote(90)) && !guard.admits(&pre_vote(89)));
        assert!(!guard.admits(&vote(7, Some((4, 90)))));
    }

    #[test]
    fn an_added_replica_votes_once_its_log_has_reached_the_floor() {
        let guard = VoteGuard::new(Phase::Joining(log_id(4, 90)));
        assert!(!guard.admits(&append(3)) && guard.admits(&append(4)));
        for last in [None, Some(log_id(4, 89)), Some(log_id(3, 100))] {
            guard.log_reached(last);
            assert!(!guard.admits(&vote(9, Some((9, 999)))) && !guard.may_vote());
        }
        guard.log_reached(Some(log_id(4, 90)));
        assert!(guard.admits(&vote(5, Some((4, 90)))) && guard.may_vote());
    }
}

//! The acknowledgements that a leader has passed to openraft in its term.
//!
//! openraft has no call that makes it forget those of a follower that has lost its state. It notices
//! the loss only by a conflict, which such a follower does not report before its survey is complete.
//! So the leader responds to the survey only when the old acknowledgements cannot commit anything
//! more, and does not pass on those that are still in flight.

use crate::ids::BrokerId;
use crate::raft::FollowerStatus;
use crate::raft::types::{LogId, end_of};
use std::collections::BTreeMap;
use tokio::time::Instant;

#[derive(Default)]
pub struct Acknowledgements(BTreeMap<BrokerId, Follower>);

#[derive(Default, Clone, Copy)]
struct Follower {
    /// How often the follower's acknowledgements were discarded.
    generation: u64,
    matched: Option<LogId>,
    acked_at: Option<Instant>,
    /// The last entry among the discarded acknowledgements. openraft may still count it.
    discarded: Option<LogId>,
}

/// A request that was sent to a follower.
#[derive(Debug, Clone, Copy)]
pub struct Sent {
    to: BrokerId,
    generation: u64,
    /// What the follower had acknowledged by then.
    matched: Option<LogId>,
    at: Instant,
}

/// A response by which a follower accepts its leader.
#[derive(Debug, Clone, Copy)]
pub enum Acknowledgement {
    /// The follower's log matches up to this entry.
    Matched(Option<LogId>),
    /// The follower's log lacks this entry.
    Conflict(LogId),
}

impl Acknowledgements {
    fn follower(&self, id: BrokerId) -> Follower {
        self.0.get(&id).copied().unwrap_or_default()
    }

    pub fn status_of(&self, id: BrokerId) -> FollowerStatus {
        let follower = self.follower(id);
        FollowerStatus {
            id,
            matched: end_of(follower.matched),
            acked_at: follower.acked_at,
        }
    }

    pub fn on_send(&self, to: BrokerId, at: Instant) -> Sent {
        let Follower {
            generation,
            matched,
            ..
        } = self.follower(to);
        Sent {
            to,
            generation,
            matched,
            at,
        }
    }

    /// Records the response to a request. Returns false if the request was sent before the
    /// follower's acknowledgements were discarded; openraft must then not see the response.
    pub fn record(&mut self, sent: Sent, acknowledgement: Acknowledgement) -> bool {
        let follower = self.0.entry(sent.to).or_default();
        if follower.generation != sent.generation {
            return false;
        }
        follower.acked_at = follower.acked_at.max(Some(sent.at));
        match acknowledgement {
            Acknowledgement::Matched(last) => follower.matched = follower.matched.max(last),
            // Heartbeats and entries are sent by different tasks, so a conflict can be recorded after a
            // later match. It proves a loss only if the match came before the request.
            Acknowledgement::Conflict(entry)
                if entry.index < end_of(sent.matched.min(follower.matched)) =>
            {
                tracing::error!("broker {} lost acknowledged log entries", sent.to);
                follower.discarded = follower.discarded.max(follower.matched.take());
            }
            Acknowledgement::Conflict(_) => {}
        }
        true
    }

    /// Discards the acknowledgements of a follower that has lost its state. Returns whether they
    /// could still help the leader of `term` to commit an entry from index `committed` on.
    pub fn discard(&mut self, id: BrokerId, term: u64, committed: u64) -> bool {
        let follower = self.0.entry(id).or_default();
        follower.generation += 1;
        follower.discarded = follower.discarded.max(follower.matched.take());
        // A leader commits only by counting an entry of its own term.
        let can_commit = |last: LogId| last.term == term && last.index >= committed;
        follower.discarded.is_some_and(can_commit)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::raft::types::log_id;

    const FOLLOWER: BrokerId = BrokerId(2);

    fn with_match(last: LogId) -> Acknowledgements {
        let mut all = Acknowledgements::default();
        let sent = all.on_send(FOLLOWER, Instant::now());
        assert!(all.record(sent, Acknowledgement::Matched(Some(last))));
        assert_eq!(all.status_of(FOLLOWER).matched, last.index + 1);
        all
    }

    #[test]
    fn discarded_acknowledgements_count_until_their_entries_are_committed() {
        let mut all = with_match(log_id(3, 7));
        assert!(all.discard(FOLLOWER, 3, 7));
        assert_eq!(all.status_of(FOLLOWER).matched, 0);
        assert!(all.discard(FOLLOWER, 3, 7), "a second survey waits too");
        assert!(!all.discard(FOLLOWER, 3, 8));
    }

    /// Of two voters, the leader cannot commit until the lost one is rebuilt.
    #[test]
    fn an_acknowledged_entry_of_an_earlier_term_does_not_delay_a_survey() {
        assert!(!with_match(log_id(2, 7)).discard(FOLLOWER, 3, 0));
    }

    #[test]
    fn a_response_to_a_request_from_before_the_survey_is_not_counted() {
        let mut all = with_match(log_id(3, 7));
        let sent = all.on_send(FOLLOWER, Instant::now());
        all.discard(FOLLOWER, 3, 8);
        assert!(!all.record(sent, Acknowledgement::Matched(Some(log_id(3, 9)))));
        assert!(!all.discard(FOLLOWER, 3, 8));
    }

    #[test]
    fn a_conflict_that_a_later_match_has_overtaken_is_no_loss() {
        let mut all = Acknowledgements::default();
        let [heartbeat, entries] = [(); 2].map(|()| all.on_send(FOLLOWER, Instant::now()));
        all.record(entries, Acknowledgement::Matched(Some(log_id(3, 7))));
        all.record(heartbeat, Acknowledgement::Conflict(log_id(3, 7)));
        assert_eq!(all.status_of(FOLLOWER).matched, 8);
    }

    #[test]
    fn only_a_conflict_at_an_acknowledged_entry_resets_the_match() {
        let mut all = with_match(log_id(3, 7));
        let sent = all.on_send(FOLLOWER, Instant::now());
        all.record(sent, Acknowledgement::Conflict(log_id(3, 8)));
        assert_eq!(all.status_of(FOLLOWER).matched, 8);
        all.record(sent, Acknowledgement::Conflict(log_id(3, 7)));
        assert_eq!(all.status_of(FOLLOWER).matched, 0);
    }
}

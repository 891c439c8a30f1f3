//! Recognizes a leader whose history differs from what a replica knows to be committed.
//!
//! Raft rules that out only while every replica keeps what it has stored. A replica that was started
//! on an older copy of its data may vote twice in a term, or elect a log that lacks committed entries.
//!
//! A follower compares only its last committed entry. A leader must pass that entry's index before the
//! follower appends anything, and logs that agree on one entry agree on all before it. The check is
//! blind if one broker has led the same term in both histories.

use super::follower::{Append, SnapshotMeta};
use super::types::{LogId, Vote};
use crate::ids::BrokerId;

/// The response to a leader that is in conflict with this replica.
pub const REJECTION: &str = "this replica has another history";

/// Proof that a leader and this replica do not have one history.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub enum Conflict {
    #[error(
        "this replica has committed entry {} in term {}, but its leader, broker {leader}, has entry \
         {} in term {}",
        committed.index, committed.term, theirs.index, theirs.term
    )]
    Entries {
        leader: BrokerId,
        committed: LogId,
        theirs: LogId,
    },
    #[error("brokers {known} and {leader} have both led in term {term}")]
    Leaders {
        leader: BrokerId,
        known: BrokerId,
        term: u64,
    },
}

/// What a replica knows of its group's history.
#[derive(Debug, Clone, Copy)]
pub struct KnownHistory {
    /// Its term is at least that in which `committed` was committed.
    pub vote: Vote,
    pub last: Option<LogId>,
    /// The last entry that is known to be committed.
    pub committed: Option<LogId>,
}

impl KnownHistory {
    pub fn conflict_with_append(&self, append: &Append) -> Option<Conflict> {
        let is_committed = |id: &LogId| self.committed.is_some_and(|last| id.index <= last.index);
        let entries = append.entries.iter().map(|entry| entry.log_id);
        let ids = append.prev.into_iter().chain(append.commit);
        self.conflict(append.vote, ids.chain(entries.take_while(is_committed)))
    }

    pub fn conflict_with_snapshot(&self, vote: Vote, snapshot: &SnapshotMeta) -> Option<Conflict> {
        let ids = snapshot.members.log_id.into_iter().chain([snapshot.last]);
        self.conflict(vote, ids)
    }

    /// `ids` are in the log of the leader with `vote`.
    fn conflict(&self, vote: Vote, mut ids: impl Iterator<Item = LogId>) -> Option<Conflict> {
        // A stale leader may lack what was committed after its term.
        if !vote.committed || vote.term < self.vote.term {
            return None;
        }
        let (leader, known, term) = (vote.node, self.vote.node, vote.term);
        // A restarted leader forgets that it has won, but its entries show it.
        let has_won = self.vote.committed || self.last.is_some_and(|last| last.term == term);
        if term == self.vote.term && leader != known && has_won {
            return Some(Conflict::Leaders {
                leader,
                known,
                term,
            });
        }
        let committed = self.committed?;
        let theirs = ids.find(|id| !fit_one_log(committed, *id))?;
        Some(Conflict::Entries {
            leader,
            committed,
            theirs,
        })
    }
}

/// Whether one log can have both entries. Its terms never decrease.
fn fit_one_log(one: LogId, other: LogId) -> bool {
    one.term == other.term || one.term.cmp(&other.term) == one.index.cmp(&other.index)
}

//! What a leader knows of another replica.

use super::types::LogId;
use crate::ids::BrokerId;
use std::collections::VecDeque;
use tokio::time::Instant;

/// Messages with entries that are under way to one follower.
const UNDER_WAY_MAX: usize = 32;

/// A follower or learner, as its leader knows it.
#[derive(Debug, Clone)]
pub struct Follower {
    pub id: BrokerId,
    /// It has the leader's log up to this end.
    pub matched: u64,
    /// When the last message that it has answered was sent.
    pub heard: Option<Instant>,
    /// Where the next entries for it begin.
    pub(super) next: u64,
    pub(super) pace: Pace,
    /// Nothing more is sent before [`Raft::go_on`](super::Raft::go_on).
    pub(super) is_held: bool,
    /// Consumers read from it.
    pub(super) is_read: bool,
    /// Since when something is committed that it was not told.
    pub(super) untold: Option<Instant>,
    /// How often it has refused in a row.
    refusals: u32,
    pub(super) under_way: VecDeque<Asked>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub(super) enum Pace {
    /// There is no connection to it.
    Away,
    /// Where its log ends is not known: one message at a time.
    Asking,
    Flowing,
    /// It copies what is in place of the log.
    Copying,
}

/// A message that is not answered yet.
#[derive(Debug, Clone)]
pub(super) struct Asked {
    pub(super) request: u64,
    /// Where its entries begin and end.
    pub(super) entries: (u64, u64),
    sent: Instant,
}

impl Follower {
    pub(super) fn new(id: BrokerId, next: u64) -> Follower {
        Follower {
            id,
            matched: 0,
            heard: None,
            next,
            pace: Pace::Asking,
            is_held: false,
            is_read: false,
            untold: None,
            refusals: 0,
            under_way: VecDeque::new(),
        }
    }

    /// Whether it may be sent what it lacks of a log with this `end`, or a question.
    pub(super) fn takes_more(&self, end: u64) -> bool {
        !self.is_held
            && match self.pace {
                Pace::Away | Pace::Copying => false,
                Pace::Asking => self.under_way.is_empty(),
                Pace::Flowing => self.next < end && self.under_way.len() < UNDER_WAY_MAX,
            }
    }

    pub(super) fn shrink(&mut self) {
        self.under_way.shrink_to_fit();
    }

    /// What is under way does not count: it is asked whether its log is the leader's up to `next`.
    pub(super) fn ask_anew(&mut self, next: u64) {
        self.under_way.clear();
        self.pace = Pace::Asking;
        self.next = next;
    }

    /// A message was sent that has `entries`, from one end to another.
    pub(super) fn asked(&mut self, request: u64, entries: (u64, u64), sent: Instant) {
        self.under_way.push_back(Asked {
            request,
            entries,
            sent,
        });
    }

    /// The message that an answer is to, unless that does not count any more.
    pub(super) fn take_asked(&mut self, request: u64) -> Option<Asked> {
        let at = self.under_way.iter().position(|a| a.request == request)?;
        self.under_way.remove(at)
    }

    /// It was told that all before `committed` is, by a message that vouches for the log up to
    /// `until`.
    pub(super) fn told(&mut self, committed: u64, until: u64) {
        if until >= committed {
            self.untold = None;
        }
    }

    /// It has what it was sent.
    pub(super) fn has(&mut self, asked: &Asked) {
        let (_, end) = asked.entries;
        self.refusals = 0;
        self.heard = self.heard.max(Some(asked.sent));
        self.matched = self.matched.max(end);
        if self.pace == Pace::Asking && end == self.next {
            self.pace = Pace::Flowing;
        }
    }

    pub(super) fn has_copied(&mut self, asked: &Asked) {
        self.has(asked);
        self.next = self.next.max(self.matched);
        self.pace = Pace::Flowing;
    }

    /// The follower's log differs where the entries should begin. It ends with `last`, if the
    /// follower reports that. The leader can send entries from index `oldest` on.
    pub(super) fn lacks(&mut self, asked: &Asked, last: Option<LogId>, oldest: u64) {
        let (from, _) = asked.entries;
        self.heard = self.heard.max(Some(asked.sent));
        if from <= self.matched {
            tracing::error!("broker {} has lost what was durable there", self.id);
            self.matched = 0;
        }
        let known = last.map(|last| last.index + 1).filter(|end| *end < from);
        // Otherwise bisect the entries that the leader still has. Only a conflict at the oldest of
        // them leads to a snapshot.
        let previous = from.saturating_sub(1);
        let halfway = || self.matched.max(oldest).min(previous).midpoint(previous);
        let next = known.unwrap_or_else(halfway);
        self.ask_anew(next);
    }

    /// It takes nothing now; the leader's log has this `end`. How often it has refused in a row.
    pub(super) fn refuses(&mut self, end: u64) -> u32 {
        let next = match self.matched {
            0 => end,
            matched => matched,
        };
        self.ask_anew(next);
        self.is_held = true;
        self.refusals += 1;
        self.refusals
    }
}

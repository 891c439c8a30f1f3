//! The leader's view of another replica's progress.

use super::types::LogId;
use crate::ids::BrokerId;
use std::collections::VecDeque;
use tokio::time::Instant;

/// Maximum in-flight append requests to one follower.
const UNDER_WAY_MAX: usize = 32;

/// The replication progress of a follower or learner.
#[derive(Debug, Clone)]
pub struct Follower {
    pub id: BrokerId,
    /// The follower's log matches the leader's up to this end.
    pub matched: u64,
    /// Send time of the last message that the follower responded to.
    pub heard: Option<Instant>,
    /// Index of the next entry to send.
    pub(super) next: u64,
    pub(super) pace: Pace,
    /// Nothing is sent until [`Raft::go_on`](super::Raft::go_on).
    pub(super) is_held: bool,
    /// Consumers fetch from the follower.
    pub(super) is_read: bool,
    /// Since when the follower has not been sent the current commit index.
    pub(super) untold: Option<Instant>,
    /// Number of consecutive rejections.
    refusals: u32,
    pub(super) under_way: VecDeque<Asked>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub(super) enum Pace {
    /// There is no connection to the follower.
    Away,
    /// The match index is unknown, so only one message is in flight at a time.
    Asking,
    Flowing,
    /// The follower is installing a snapshot.
    Copying,
}

/// A request that awaits its response.
#[derive(Debug, Clone)]
pub(super) struct Asked {
    pub(super) request: u64,
    /// Start and end index of its entries.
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

    /// Whether a probe, or more entries of a log that ends at `end`, may be sent.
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

    /// Discards the in-flight requests and probes whether the logs match up to `next`.
    pub(super) fn ask_anew(&mut self, next: u64) {
        self.under_way.clear();
        self.pace = Pace::Asking;
        self.next = next;
    }

    /// Records a sent request with the start and end of its `entries`.
    pub(super) fn asked(&mut self, request: u64, entries: (u64, u64), sent: Instant) {
        self.under_way.push_back(Asked {
            request,
            entries,
            sent,
        });
    }

    /// Removes and returns the request that a response belongs to, unless it was discarded.
    pub(super) fn take_asked(&mut self, request: u64) -> Option<Asked> {
        let at = self.under_way.iter().position(|a| a.request == request)?;
        self.under_way.remove(at)
    }

    /// Records that the commit index `committed` was sent in a message that covers the log up to
    /// `until`.
    pub(super) fn told(&mut self, committed: u64, until: u64) {
        if until >= committed {
            self.untold = None;
        }
    }

    /// Records that the follower acknowledged a request.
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

    /// Handles a conflict at the start of a request's entries. `last` is the follower's last entry,
    /// if it reported one. The leader can send entries from index `oldest` on.
    pub(super) fn lacks(&mut self, asked: &Asked, last: Option<LogId>, oldest: u64) {
        let (from, _) = asked.entries;
        self.heard = self.heard.max(Some(asked.sent));
        if from <= self.matched {
            tracing::error!("broker {} lost acknowledged log entries", self.id);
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

    /// Pauses the follower after a rejection; `end` is the leader's log end. Returns the number of
    /// consecutive rejections.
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

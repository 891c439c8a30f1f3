//! The leader's view of another replica's progress.

use super::RaftIo;
use super::types::LogId;
use crate::ids::BrokerId;
use std::collections::VecDeque;
use tokio::time::Instant;

/// Maximum in-flight append requests to one follower.
const IN_FLIGHT_MAX: usize = 32;
/// The same through the relay, which takes hundreds of times as long, and has a limit in bytes.
const RELAYED_IN_FLIGHT_MAX: usize = 4096;

/// The replication progress of a follower or learner.
#[derive(Debug, Clone)]
pub struct Progress {
    pub id: BrokerId,
    /// The follower's log matches the leader's up to this end.
    pub matched: u64,
    /// Send time of the last message that the follower responded to.
    pub acked_at: Option<Instant>,
    /// Index of the next entry to send.
    pub(super) next: u64,
    /// The end of the last append that was given to the relay; 0 once the relay has been flushed.
    pub(super) relayed_end: u64,
    pub(super) state: ProgressState,
    /// Nothing is sent until [`Raft::resume`](super::Raft::resume).
    pub(super) is_paused: bool,
    /// Consumers fetch from the follower.
    pub(super) has_readers: bool,
    /// Since when the follower has not been sent the current commit index.
    pub(super) commit_unsent_since: Option<Instant>,
    /// The last commit notification did not cover the committed entries that were in the relay.
    pub(super) is_commit_partial: bool,
    /// Number of consecutive rejections.
    rejections: u32,
    pub(super) in_flight: VecDeque<InFlightRequest>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub(super) enum ProgressState {
    /// There is no connection to the follower.
    Disconnected,
    /// The match index is unknown, so only one message is in flight at a time.
    Probe,
    Replicate,
    /// The follower is installing a snapshot.
    Snapshot,
}

/// A request that awaits its response.
#[derive(Debug, Clone)]
pub(super) struct InFlightRequest {
    pub(super) request: u64,
    /// Start and end index of its entries.
    pub(super) entries: (u64, u64),
    sent: Instant,
}

impl Progress {
    pub(super) fn new(id: BrokerId, next: u64) -> Progress {
        Progress {
            id,
            matched: 0,
            acked_at: None,
            next,
            relayed_end: 0,
            state: ProgressState::Probe,
            is_paused: false,
            has_readers: false,
            commit_unsent_since: None,
            is_commit_partial: false,
            rejections: 0,
            in_flight: VecDeque::new(),
        }
    }

    /// Whether a probe, or more entries of a log that ends at `end`, may be sent.
    pub(super) fn can_send(&self, end: u64) -> bool {
        let in_flight_max = match self.is_relayed() {
            true => RELAYED_IN_FLIGHT_MAX,
            false => IN_FLIGHT_MAX,
        };
        !self.is_paused
            && match self.state {
                ProgressState::Disconnected | ProgressState::Snapshot => false,
                ProgressState::Probe => self.in_flight.is_empty(),
                ProgressState::Replicate => self.next < end && self.in_flight.len() < in_flight_max,
            }
    }

    /// Whether appends may be waiting in the relay.
    pub(super) fn is_relayed(&self) -> bool {
        self.relayed_end > self.matched
    }

    /// When the oldest unacknowledged request was sent, if appends may be waiting in the relay.
    pub fn relayed_since(&self) -> Option<Instant> {
        let oldest = self.in_flight.front().filter(|_| self.is_relayed());
        oldest.map(|request| request.sent)
    }

    /// The end of the entries that reach the follower before a message that is sent directly now.
    pub(super) fn delivered_end(&self) -> u64 {
        match self.is_relayed() {
            true => self.matched,
            false => self.next,
        }
    }

    pub(super) fn flush_relay<A>(&mut self, out: &mut impl RaftIo<A>) {
        if std::mem::take(&mut self.relayed_end) > 0 {
            out.flush_relay(self.id);
        }
    }

    pub(super) fn shrink(&mut self) {
        self.in_flight.shrink_to_fit();
    }

    /// Discards the in-flight requests and probes whether the logs match up to `next`.
    pub(super) fn become_probe(&mut self, next: u64) {
        self.in_flight.clear();
        self.state = ProgressState::Probe;
        self.next = next;
    }

    /// Records a sent request with the start and end of its `entries`.
    pub(super) fn on_sent(&mut self, request: u64, entries: (u64, u64), sent: Instant) {
        self.in_flight.push_back(InFlightRequest {
            request,
            entries,
            sent,
        });
    }

    /// Removes and returns the request that a response belongs to, unless it was discarded.
    pub(super) fn take_in_flight(&mut self, request: u64) -> Option<InFlightRequest> {
        let at = self.in_flight.iter().position(|a| a.request == request)?;
        self.in_flight.remove(at)
    }

    /// Records that the commit index `committed` was sent in a message that covers the log up to
    /// `until`.
    pub(super) fn on_commit_sent(&mut self, committed: u64, until: u64) {
        if until >= committed {
            self.commit_unsent_since = None;
        }
    }

    /// Records a commit notification. One that overtakes the relay covers only the acknowledged
    /// entries, and repeating it is useless until there are more.
    pub(super) fn on_commit_notified(&mut self, committed: u64) {
        self.is_commit_partial = self.is_relayed() && self.matched < committed;
        match self.is_commit_partial {
            true => self.commit_unsent_since = None,
            false => self.on_commit_sent(committed, self.next),
        }
    }

    /// Records that the follower acknowledged a request.
    pub(super) fn on_ack(&mut self, acked: &InFlightRequest) {
        let (_, end) = acked.entries;
        self.rejections = 0;
        self.acked_at = self.acked_at.max(Some(acked.sent));
        if end > self.matched && std::mem::take(&mut self.is_commit_partial) {
            self.commit_unsent_since.get_or_insert(acked.sent);
        }
        self.matched = self.matched.max(end);
        if self.state == ProgressState::Probe && end == self.next {
            self.state = ProgressState::Replicate;
        }
    }

    pub(super) fn on_snapshot_installed(&mut self, acked: &InFlightRequest) {
        self.on_ack(acked);
        self.next = self.next.max(self.matched);
        self.state = ProgressState::Replicate;
    }

    /// Handles a conflict at the start of a request's entries. `last` is the follower's last entry,
    /// if it reported one. The leader can send entries from index `oldest` on.
    pub(super) fn on_conflict(
        &mut self,
        acked: &InFlightRequest,
        last: Option<LogId>,
        oldest: u64,
    ) {
        let (from, _) = acked.entries;
        self.acked_at = self.acked_at.max(Some(acked.sent));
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
        self.become_probe(next);
    }

    /// Pauses the follower after a rejection; `end` is the leader's log end. Returns the number of
    /// consecutive rejections.
    pub(super) fn on_rejection(&mut self, end: u64) -> u32 {
        let next = match self.matched {
            0 => end,
            matched => matched,
        };
        self.become_probe(next);
        self.is_paused = true;
        self.rejections += 1;
        self.rejections
    }
}

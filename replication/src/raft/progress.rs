//! The leader's view of another replica's progress.

use super::RaftIo;
use super::types::{LogId, RaftEntry, entry_bytes};
use crate::ids::BrokerId;
use std::collections::VecDeque;
use std::time::Duration;
use tokio::time::Instant;

/// Maximum in-flight append requests to one follower.
const IN_FLIGHT_MAX: usize = 32;
/// The same through the relay, which takes hundreds of times as long, and has a limit in bytes.
const RELAYED_IN_FLIGHT_MAX: usize = 4096;
/// The follower may reject a probe, whose entries are then sent twice.
const PROBE_BYTES_MAX: usize = 16 << 10;
/// A follower that has installed a snapshot within this time joins the live stream.
const LAST_ROUND: Duration = Duration::from_secs(1);
/// So does one whose rounds have ceased to become shorter. For a learner, which would escape its throttle,
/// that applies only up to this duration.
const LEARNER_ROUND_MAX: Duration = Duration::from_secs(5);
/// A voter's backlog of this size is not worth another snapshot.
const VOTER_BACKLOG_BYTES: usize = 1 << 20;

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
    feed: Feed,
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

/// How a follower gets applied entries that the leader still has in memory. Appends go before all copying,
/// and pass neither a throttle nor a check of space.
#[derive(Debug, Clone, Copy)]
enum Feed {
    /// A voter gets appends, and a learner a snapshot.
    Unknown,
    /// The follower copies in rounds, of which the last took this long.
    Snapshots(Duration),
    Appends,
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
            feed: Feed::Unknown,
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

    /// Whether the follower should copy the `applied_bytes` that it lacks.
    pub(super) fn prefers_snapshot(
        &mut self,
        is_learner: bool,
        applied_bytes: impl Fn() -> usize,
    ) -> bool {
        let prefers = match (self.feed, is_learner) {
            (Feed::Appends, _) | (Feed::Unknown, false) => false,
            (_, true) => applied_bytes() > 0,
            (Feed::Snapshots(_), false) => applied_bytes() > VOTER_BACKLOG_BYTES,
        };
        if !prefers && self.state == ProgressState::Replicate {
            self.feed = Feed::Appends;
        }
        prefers
    }

    /// Shortens the entries of a probe. After a rejection, it tests whether entries are accepted again.
    pub(super) fn limit_probe(&self, mut entries: Vec<RaftEntry>) -> Vec<RaftEntry> {
        if self.state == ProgressState::Probe {
            let mut bytes = 0;
            let fitting = entries.iter().take_while(|entry| {
                bytes += entry_bytes(entry);
                bytes <= PROBE_BYTES_MAX
            });
            entries.truncate(fitting.count().max(usize::from(self.rejections > 0)));
        }
        entries
    }

    /// The first entry that the follower may still need from the leader's memory; `None` while it is
    /// disconnected.
    pub fn needed_from(&self) -> Option<u64> {
        let oldest = self.in_flight.front().map(|request| request.entries);
        match self.state {
            ProgressState::Disconnected => None,
            ProgressState::Snapshot => oldest.map(|(_, end)| end),
            ProgressState::Probe | ProgressState::Replicate => Some(self.delivered_end()),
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

    pub(super) fn on_snapshot_installed(
        &mut self,
        acked: &InFlightRequest,
        now: Instant,
        is_learner: bool,
    ) {
        let took = now - acked.sent;
        let is_steady = matches!(self.feed, Feed::Snapshots(previous) if 2 * took > previous);
        let joins = took <= LAST_ROUND || is_steady && (!is_learner || took <= LEARNER_ROUND_MAX);
        self.feed = if joins {
            Feed::Appends
        } else {
            Feed::Snapshots(took)
        };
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
        self.feed = Feed::Unknown;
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

#[cfg(test)]
mod tests {
    use super::*;
    use crate::raft::types::{Command, Payload, log_id};

    /// The number of snapshots of these durations after which a follower gets its backlog as appends.
    fn rounds_until_live(is_learner: bool, seconds: &[u64]) -> Option<usize> {
        let (mut progress, sent) = (Progress::new(BrokerId(2), 0), Instant::now());
        assert_eq!(progress.prefers_snapshot(is_learner, || 1), is_learner);
        let last = seconds.iter().position(|seconds| {
            progress.state = ProgressState::Snapshot;
            progress.on_sent(3, (0, 10), sent);
            assert_eq!(progress.needed_from(), Some(10));
            let request = progress.take_in_flight(3).unwrap();
            progress.on_snapshot_installed(
                &request,
                sent + Duration::from_secs(*seconds),
                is_learner,
            );
            !progress.prefers_snapshot(is_learner, || 10 << 20)
        });
        last.map(|last| last + 1)
    }

    #[test]
    fn a_follower_copies_while_that_shortens_its_backlog() {
        assert_eq!(rounds_until_live(false, &[60, 10, 1, 1]), Some(3));
        assert_eq!(rounds_until_live(false, &[60, 10, 9, 9]), Some(3));
        assert_eq!(rounds_until_live(true, &[60, 10, 3, 3, 3]), Some(4));
        assert_eq!(rounds_until_live(true, &[60, 70, 80]), None);
    }

    #[test]
    fn a_probe_carries_few_bytes() {
        let entries = |bytes| {
            let payload = Payload::Normal(Command::Produce(vec![0; bytes].into()));
            vec![
                RaftEntry {
                    log_id: log_id(1, 1),
                    payload
                };
                3
            ]
        };
        let mut progress = Progress::new(BrokerId(2), 0);
        let sent = |progress: &Progress| {
            [100, 100_000].map(|bytes| progress.limit_probe(entries(bytes)).len())
        };
        assert_eq!(sent(&progress), [3, 0]);
        progress.on_rejection(9);
        assert_eq!(sent(&progress), [3, 1]);
        progress.state = ProgressState::Replicate;
        assert_eq!(sent(&progress), [3, 3]);
    }
}

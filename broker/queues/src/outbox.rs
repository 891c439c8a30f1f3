//! The messages that a queue has to publish to others: its dead letters, and the due messages of a
//! logged exchange. Consecutive ones are kept as one span, so a backlog takes little memory.
//!
//! New messages leave in the order of their arrival, one batch at a time. Those that meet an
//! obstacle wait in a *lane* for that obstacle, so that one target does not hold up the others.

use bytes::Bytes;
use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::sync::Arc;
use tidelog_messaging::catalog::QueueId;
use tidelog_storage::log::DeadReason;

/// The most messages that are forwarded together.
const BATCH_MAX: usize = 1024;
/// The most lanes, and the most spans in all lanes. New messages wait while either limit is
/// reached.
const LANES_MAX: usize = 256;
const PARKED_SPANS_MAX: usize = 100_000;
const RUNNING_LANES_MAX: usize = 4;
const REASONS_MAX: usize = 4;
const RETRY_MIN_MS: i64 = 100;
const RETRY_MAX_MS: i64 = 5_000;
const REJECTED_RETRY_MAX_MS: i64 = 60_000;

/// The messages from `first` to `last`.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Span {
    pub first: i64,
    pub last: i64,
    /// The reason for dead-lettering, which is `None` for the messages of a logged exchange.
    pub reason: Option<DeadReason>,
    pub annotations: Option<Arc<Bytes>>,
}

impl Span {
    pub fn messages(&self) -> u64 {
        (self.last - self.first + 1) as u64
    }

    fn precedes(&self, next: &Span) -> bool {
        self.last + 1 == next.first
            && self.reason == next.reason
            && self.annotations.is_none()
            && next.annotations.is_none()
    }

    fn annotation_bytes(&self) -> u64 {
        self.annotations.as_ref().map_or(0, |a| a.len() as u64)
    }
}

/// The reason why messages wait. Its targets are sorted, and are those that do not have the
/// messages yet.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub enum Obstacle {
    /// A target is unavailable or full. Later messages for the targets wait behind these.
    Blocked(Vec<QueueId>),
    /// The targets reject these messages, for example for their size. Later ones may pass.
    Rejected(Vec<QueueId>),
    Unrouted,
    /// The owner of the messages lacks a permission. They are routed again for each attempt.
    Forbidden,
}

impl Obstacle {
    pub fn targets(&self) -> Option<&[QueueId]> {
        match self {
            Obstacle::Blocked(targets) | Obstacle::Rejected(targets) => Some(targets),
            Obstacle::Unrouted | Obstacle::Forbidden => None,
        }
    }
}

#[derive(Debug, Default)]
struct Spans {
    all: VecDeque<Span>,
    messages: u64,
    annotation_bytes: u64,
}

impl Spans {
    fn push_back(&mut self, span: Span) {
        self.messages += span.messages();
        self.annotation_bytes += span.annotation_bytes();
        match self.all.back_mut() {
            Some(last) if last.precedes(&span) => last.last = span.last,
            _ => self.all.push_back(span),
        }
    }

    fn push_front(&mut self, span: Span) {
        self.messages += span.messages();
        self.annotation_bytes += span.annotation_bytes();
        match self.all.front_mut() {
            Some(first) if span.precedes(first) => first.first = span.first,
            _ => self.all.push_front(span),
        }
    }

    /// Takes the first message, or all messages of the first span that are below `log_start`.
    fn pop_front(&mut self, log_start: i64) -> Option<Span> {
        let first = self.all.front_mut()?;
        let taken = Span {
            last: first.last.min(first.first.max(log_start - 1)),
            ..first.clone()
        };
        first.first = taken.last + 1;
        if first.first > first.last {
            self.all.pop_front();
            self.annotation_bytes -= taken.annotation_bytes();
        }
        self.messages -= taken.messages();
        Some(taken)
    }
}

#[derive(Debug, Default)]
struct Lane {
    waiting: Spans,
    /// The batch that is being forwarded, with one span for each message.
    running: Vec<Span>,
    /// Whether a purge has happened since the running batch was taken.
    is_purged: bool,
    retry_ms: i64,
    /// The pause before the last attempt, or 0 if the attempt before that made progress.
    pause_ms: i64,
    /// The size of the next batch. A blocked target is probed with a single message.
    batch: usize,
    /// Whether the messages count as in transit. This is false once an attempt has shown that the
    /// obstacle is more than an unavailable target.
    is_in_transit: bool,
    /// The explanation of the obstacle for operators.
    reason: Option<String>,
}

impl Lane {
    fn messages(&self) -> u64 {
        self.waiting.messages + self.running.len() as u64
    }

    fn is_startable(&self) -> bool {
        self.running.is_empty() && self.waiting.messages > 0
    }
}

/// The obstacle of a lane, or `None` for the new messages.
pub type LaneId = Option<Obstacle>;

#[derive(Debug, Default)]
pub struct Outbox {
    new: Lane,
    lanes: BTreeMap<Obstacle, Lane>,
}

impl Outbox {
    /// Adds messages that have had no attempt yet.
    pub fn push(&mut self, span: Span) {
        self.new.waiting.push_back(span);
    }

    /// Makes messages wait behind the others with this obstacle.
    pub fn park(&mut self, obstacle: Obstacle, span: Span) {
        let lane = self.lanes.entry(obstacle).or_insert_with(|| Lane {
            is_in_transit: true,
            batch: 1,
            ..Lane::default()
        });
        lane.waiting.push_back(span);
    }

    fn all(&self) -> impl Iterator<Item = &Lane> {
        self.lanes.values().chain([&self.new])
    }

    fn lane(&mut self, id: &LaneId) -> Option<&mut Lane> {
        match id {
            None => Some(&mut self.new),
            Some(obstacle) => self.lanes.get_mut(obstacle),
        }
    }

    pub fn messages(&self) -> u64 {
        self.all().map(Lane::messages).sum()
    }

    /// Returns the offsets of all messages, in no order.
    pub fn offsets(&self) -> impl Iterator<Item = std::ops::RangeInclusive<i64>> {
        let spans = self
            .all()
            .flat_map(|lane| lane.waiting.all.iter().chain(&lane.running));
        spans.map(|span| span.first..=span.last)
    }

    /// Returns the number of messages that have met an obstacle.
    pub fn parked(&self) -> u64 {
        self.lanes.values().map(Lane::messages).sum()
    }

    /// Returns the number of messages that will reach their targets once those are available.
    pub fn in_transit(&self) -> u64 {
        let waiting = self.lanes.values().filter(|lane| lane.is_in_transit);
        self.new.messages() + waiting.map(Lane::messages).sum::<u64>()
    }

    /// Returns the number of messages that are not in transit, and whose obstacle matches.
    pub fn stalled(&self, matches: impl Fn(&Obstacle) -> bool) -> u64 {
        let stalled = self
            .lanes
            .iter()
            .filter(|(obstacle, lane)| !lane.is_in_transit && matches(obstacle));
        stalled.map(|(_, lane)| lane.messages()).sum()
    }

    pub fn explain(&mut self, obstacle: &Obstacle, reason: String) {
        if let Some(lane) = self.lanes.get_mut(obstacle) {
            lane.reason = Some(reason);
        }
    }

    /// Returns why messages wait. A missing permission comes first.
    pub fn reasons(&self) -> Vec<String> {
        let all = self
            .lanes
            .values()
            .rev()
            .filter_map(|lane| lane.reason.clone());
        all.take(REASONS_MAX).collect()
    }

    /// Gives every lane another attempt at once, because its obstacle may be gone.
    pub fn retry_all(&mut self) {
        for lane in self.lanes.values_mut() {
            (lane.retry_ms, lane.pause_ms, lane.is_in_transit) = (0, 0, true);
        }
    }

    /// Returns the number of waiting spans, which is the outbox's share of the read-ahead.
    pub fn spans(&self) -> usize {
        self.all().map(|lane| lane.waiting.all.len()).sum()
    }

    pub fn annotation_bytes(&self) -> u64 {
        self.all().map(|lane| lane.waiting.annotation_bytes).sum()
    }

    pub fn is_running(&self) -> bool {
        self.all().any(|lane| !lane.running.is_empty())
    }

    /// Returns the targets for which later messages must wait.
    pub fn blocked_targets(&self) -> BTreeSet<QueueId> {
        let blocked = self.lanes.keys().filter_map(|obstacle| match obstacle {
            Obstacle::Blocked(targets) => Some(targets),
            _ => None,
        });
        blocked.flatten().copied().collect()
    }

    /// Returns whether a batch of new messages could start now.
    pub fn takes_new(&self) -> bool {
        self.new.running.is_empty()
            && self.lanes.len() < LANES_MAX
            && self.spans() - self.new.waiting.all.len() < PARKED_SPANS_MAX
    }

    /// Returns whether the next batch of new messages has room for another one.
    pub fn wants_more(&self) -> bool {
        self.takes_new() && self.new.waiting.messages < BATCH_MAX as u64
    }

    fn next_retry(&self) -> Option<(&Obstacle, &Lane)> {
        let running = self.lanes.values().filter(|lane| !lane.running.is_empty());
        if running.count() >= RUNNING_LANES_MAX {
            return None;
        }
        let startable = self.lanes.iter().filter(|(_, lane)| lane.is_startable());
        startable.min_by_key(|(_, lane)| lane.retry_ms)
    }

    pub fn next_retry_ms(&self) -> Option<i64> {
        self.next_retry().map(|(_, lane)| lane.retry_ms)
    }

    /// Returns a lane whose next batch is due, and the most messages that this batch may have.
    pub fn due(&self, now_ms: i64) -> Option<(LaneId, usize)> {
        if self.new.is_startable() && self.takes_new() {
            return Some((None, BATCH_MAX));
        }
        let (obstacle, lane) = self.next_retry()?;
        let batch = match obstacle {
            Obstacle::Blocked(_) => lane.batch,
            Obstacle::Rejected(_) | Obstacle::Unrouted | Obstacle::Forbidden => BATCH_MAX,
        };
        (lane.retry_ms <= now_ms).then(|| (Some(obstacle.clone()), batch))
    }

    /// Takes the lane's next message, or a span of those below `log_start`. The caller finishes it,
    /// or passes it to [`Outbox::start`] or [`Outbox::put_back`].
    pub fn pop(&mut self, id: &LaneId, log_start: i64) -> Option<Span> {
        self.lane(id)?.waiting.pop_front(log_start)
    }

    pub fn put_back(&mut self, id: &LaneId, span: Span) {
        if let Some(lane) = self.lane(id) {
            lane.waiting.push_front(span);
        }
    }

    /// Records the lane's running batch, which may be empty.
    pub fn start(&mut self, id: &LaneId, batch: Vec<Span>) {
        if let Some(lane) = self.lane(id) {
            (lane.running, lane.is_purged) = (batch, false);
        }
        self.lanes.retain(|_, lane| lane.messages() > 0);
    }

    /// Returns the lane's running batch, and whether the queue was purged since it was taken. The
    /// caller must call [`Outbox::resume`] afterwards.
    pub fn end(&mut self, id: &LaneId) -> (Vec<Span>, bool) {
        let ended = |lane: &mut Lane| (std::mem::take(&mut lane.running), lane.is_purged);
        self.lane(id).map(ended).unwrap_or_default()
    }

    /// Returns those messages of a batch to their lane that have met its obstacle again, and
    /// schedules the next batch.
    pub fn resume(&mut self, id: &LaneId, failed: Vec<Span>, attempt: Attempt, now_ms: i64) {
        let Some((obstacle, lane)) = (id.as_ref()).and_then(|o| Some((o, self.lanes.get_mut(o)?)))
        else {
            return;
        };
        let is_blocked = matches!(obstacle, Obstacle::Blocked(_));
        let must_pause = !failed.is_empty() && (is_blocked || !attempt.has_progressed);
        let pause_max_ms = match obstacle {
            Obstacle::Rejected(_) => REJECTED_RETRY_MAX_MS,
            _ => RETRY_MAX_MS,
        };
        lane.pause_ms = match attempt.has_progressed {
            true => 0,
            false => (2 * lane.pause_ms).clamp(RETRY_MIN_MS, pause_max_ms),
        };
        (lane.retry_ms, lane.batch) = match must_pause {
            true => (now_ms + lane.pause_ms.max(RETRY_MIN_MS), 1),
            false => (now_ms, BATCH_MAX.min(8 * lane.batch)),
        };
        lane.is_in_transit = failed.is_empty() || attempt.is_unavailable;
        match is_blocked {
            true => (failed.into_iter().rev()).for_each(|span| lane.waiting.push_front(span)),
            false => (failed.into_iter()).for_each(|span| lane.waiting.push_back(span)),
        }
        self.lanes.retain(|_, lane| lane.messages() > 0);
    }

    /// Removes the messages that have met an obstacle. Those of a running batch are removed later
    /// if they meet one.
    pub fn purge(&mut self) -> Vec<Span> {
        self.new.is_purged = true;
        let mut purged = Vec::new();
        self.lanes.retain(|_, lane| {
            lane.is_purged = true;
            purged.extend(std::mem::take(&mut lane.waiting).all);
            !lane.running.is_empty()
        });
        purged
    }
}

/// The outcome of the attempt to forward a lane's batch.
#[derive(Debug, Clone, Copy)]
pub struct Attempt {
    /// Whether any message has left the lane.
    pub has_progressed: bool,
    /// Whether a target was unavailable, rather than full.
    pub is_unavailable: bool,
}

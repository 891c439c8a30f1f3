//! The state of one partition that this broker copies.

use super::batches::{self, Mismatch, OFFSET_MAX, Tail};
use super::history::{self, Comparison, SourceLog, compare};
use super::log_start::LogStart;
use super::requests::{Fetched, Position};
use crate::context::SharedProgress;
use crate::error::Error;
use crate::peer::{Leader, Query};
use bytes::Bytes;
use std::sync::Arc;
use std::time::Duration;
use tidelog_broker_api::link::{Change, LedReplica, LogSummary};
use tidelog_client::TopicPartition;
use tidelog_proto_link::{Failure, Mirror};
use tidelog_records::batch::BatchHeader;
use tidelog_values::clock::now_ms;
use tokio::time::Instant;
use uuid::Uuid;

/// The distance of the mirror's leader epoch from the source's. It is restored when half is used.
const EPOCH_MARGIN: i32 = 1000;
const BACKOFF: Duration = Duration::from_millis(200);
/// Shorter failures are leader changes, and cause no warning.
const QUIET_FAILURE: Duration = Duration::from_secs(2);
/// No replaced leader responds for this long.
const DOUBT_MAX: Duration = Duration::from_secs(60);
/// With a shorter `delete.retention.ms`, even a first copy would count as stale.
const TOMBSTONE_RETENTION_MIN: Duration = Duration::from_secs(10);
/// Longer than a long poll, so that only a partition without fetches asks for the source's end.
const END_AGE_MAX: Duration = Duration::from_millis(800);
/// One response is replicated while the next one is fetched.
const CHANGES_MAX: u32 = 2;

enum Phase {
    Unverified,
    /// The source describes its log, for a comparison with this state.
    Verifying(LogSummary),
    /// `tail` and `start` include the proposals in flight.
    Copying {
        tail: Tail,
        start: i64,
        source_start: i64,
    },
}

/// The work that a response causes.
pub enum Effect {
    None,
    /// With the number of bytes.
    Change(Change<'static>, usize),
    /// With the record to store.
    Stop(Box<Mirror>),
}

pub struct Follower {
    pub partition: TopicPartition,
    pub mirror: Arc<Mirror>,
    pub replica: Box<dyn LedReplica>,
    pub progress: SharedProgress,
    /// When the source last reported its end.
    observed: Instant,
    /// When the stored lag is checked next. `None` while it is being changed.
    pub lag_due: Option<Instant>,
    pub leader: Option<Leader>,
    phase: Phase,
    /// Counts restarts. A response to an earlier attempt is dropped.
    pub attempt: u64,
    pub changes_in_flight: u32,
    /// The fetcher's turn in which the partition last got records.
    pub served_turn: u64,
    not_before: Instant,
    failing: Option<(Instant, String)>,
    doubted_since: Option<Instant>,
    /// The last batch, until it has been fetched again. A source that was restored from a copy of its
    /// disks reuses leader epochs.
    unconfirmed: Option<BatchHeader>,
    log_start: LogStart,
}

impl Follower {
    pub fn new(
        mirror: Arc<Mirror>,
        index: i32,
        replica: Box<dyn LedReplica>,
        progress: SharedProgress,
    ) -> Follower {
        Follower {
            partition: TopicPartition::new(&*mirror.topic, index),
            mirror,
            replica,
            progress,
            observed: Instant::now(),
            // A new leader usually reaches the source before it has anything to store.
            lag_due: Some(Instant::now() + QUIET_FAILURE),
            leader: None,
            phase: Phase::Unverified,
            attempt: 0,
            changes_in_flight: 0,
            served_turn: 0,
            not_before: Instant::now(),
            failing: None,
            doubted_since: None,
            unconfirmed: None,
            log_start: LogStart::default(),
        }
    }

    /// Starts again from the applied end, with a comparison of the logs.
    fn restart(&mut self) {
        self.phase = Phase::Unverified;
        self.attempt += 1;
    }

    /// New metadata must confirm the cluster and the topic before copying continues.
    pub fn fail(&mut self, error: Error) -> Effect {
        self.leader = None;
        self.restart();
        let now = Instant::now();
        let since = self.failing.take().map_or(now, |(since, _)| since);
        self.not_before = now + ((now - since) / 4).clamp(BACKOFF, QUIET_FAILURE);
        self.failing = Some((since, error.message));
        Effect::None
    }

    fn stop(&mut self, failure: Failure, reason: String, has_reused_epochs: bool) -> Effect {
        self.fail(Error::new(&reason));
        Effect::Stop(Box::new(Mirror {
            failure: failure.into(),
            reason: format!("{}: {reason}", self.partition),
            has_reused_epochs,
            ..(*self.mirror).clone()
        }))
    }

    pub fn warning(&self) -> Option<String> {
        let (since, message) = self.failing.as_ref()?;
        (since.elapsed() > QUIET_FAILURE)
            .then(|| format!("topic {}: {message}", self.partition.topic))
    }

    pub fn is_copying(&self) -> bool {
        matches!(self.phase, Phase::Copying { .. })
    }

    /// Whether a source that ends at `end` has records that were not fetched yet.
    pub fn is_behind(&self, end: i64) -> bool {
        matches!(self.phase, Phase::Copying { tail, .. } if tail.end < end)
    }

    pub fn set_leader(&mut self, leader: Option<Leader>) {
        // While fetches succeed, only a newer leader matters: the metadata may be stale.
        let is_newer = leader.map(|l| l.epoch) > self.leader.map(|l| l.epoch);
        if leader != self.leader && (is_newer || !self.is_copying()) {
            self.leader = leader;
            self.restart();
        }
        if self.leader.is_none() && Instant::now() >= self.not_before {
            self.fail(Error::new("a partition has no leader in the source"));
        }
    }

    pub fn begin_verification(&mut self, now: Instant) -> Option<Query> {
        if !matches!(self.phase, Phase::Unverified)
            || self.changes_in_flight > 0
            || now < self.not_before
        {
            return None;
        }
        let leader = self.leader?;
        let (log, floor) = (self.replica.log(), self.mirror.epoch_floor);
        if leader.epoch > i32::MAX / 2 {
            self.fail(Error::new("the source's leader epoch is too high"));
        } else if self.replica.epoch() < floor.max(leader.epoch + EPOCH_MARGIN / 2) {
            // An election for the very next epoch would not be started.
            (self.replica).raise_epoch((floor + 1).max(leader.epoch + EPOCH_MARGIN));
            self.not_before = now + BACKOFF;
        } else if log.is_mirror {
            self.phase = Phase::Verifying(log);
            return Some(Query {
                partition: self.partition.clone(),
                leader,
                epoch: log.last_epoch.unwrap_or(leader.epoch),
            });
        }
        None
    }

    /// `last` is the header of the mirror's last batch.
    pub fn on_described(&mut self, (source, last): (SourceLog, Option<Bytes>)) -> Effect {
        let Phase::Verifying(log) = self.phase else {
            return Effect::None;
        };
        let offset = match compare(&log, source) {
            Comparison::Prefix => {
                let tail = Tail {
                    end: log.end,
                    epoch: log.last_epoch,
                };
                self.phase = Phase::Copying {
                    tail,
                    start: log.start,
                    source_start: source.start.min(OFFSET_MAX),
                };
                self.doubted_since = None;
                let is_comparable = log.end > source.start;
                let last = last.and_then(|bytes| BatchHeader::parse(&bytes).ok());
                self.unconfirmed = last.filter(|last| {
                    is_comparable && last.last_offset() + 1 == log.end && !last.is_filler()
                });
                return Effect::None;
            }
            Comparison::Doubtful(_)
                if self
                    .doubted_since
                    .get_or_insert_with(Instant::now)
                    .elapsed()
                    < DOUBT_MAX =>
            {
                return self.fail(Error::new("the source's leader is behind the mirror"));
            }
            Comparison::Doubtful(offset) => return self.diverge(offset, log.end, true),
            Comparison::Diverged(offset) => offset,
        };
        self.diverge(offset, log.end, false)
    }

    fn diverge(&mut self, offset: i64, end: i64, has_reused_epochs: bool) -> Effect {
        let reason =
            format!("the source differs at or before offset {offset}; the mirror ends at {end}");
        self.stop(Failure::Diverged, reason, has_reused_epochs)
    }

    /// `None` while the partition is not ready for a fetch.
    pub fn position(&self) -> Option<Position> {
        let Phase::Copying {
            tail, source_start, ..
        } = self.phase
        else {
            return None;
        };
        let leader = self
            .leader
            .filter(|_| self.changes_in_flight < CHANGES_MAX)?;
        Some(Position {
            query: Query {
                partition: self.partition.clone(),
                leader,
                epoch: -1,
            },
            topic_id: Uuid::from_slice(&self.mirror.source_topic_id).unwrap_or_default(),
            offset: tail.end.max(source_start) - i64::from(self.unconfirmed.is_some()),
        })
    }

    pub fn on_fetched(&mut self, fetched: Fetched) -> Effect {
        let (
            Phase::Copying {
                tail,
                start,
                source_start,
            },
            0..,
        ) = (&self.phase, fetched.end)
        else {
            return Effect::None;
        };
        let (tail, start, source_start) = (*tail, *start, *source_start);
        if let Some(own) = self.unconfirmed {
            // The response may have had no space for this partition.
            let Ok(again) = BatchHeader::parse(&fetched.records) else {
                return Effect::None;
            };
            if history::contradicts(&own, &again) {
                return self.diverge(own.base_offset, tail.end, true);
            }
            self.unconfirmed = None;
        }
        self.observe_source(fetched.end, fetched.time_ms);
        // The first batch may begin below the source's log start.
        let first = batches::first_offset(&fetched.records);
        let first = first.or((fetched.end == source_start).then_some(source_start));
        if let Some(offset) = first.map(|f| f.min(source_start)).filter(|f| *f > tail.end) {
            tracing::info!(
                "{}: the source has deleted offsets {} to {}",
                self.partition,
                tail.end,
                offset - 1
            );
            self.restart();
            // The dead letters of a queue's earlier messages may not have been copied yet.
            let change = match start < tail.end && self.replica.copied_progress().is_some() {
                true => self.replica.skip_to(offset),
                false => self.replica.restart(offset),
            };
            return Effect::Change(change, 0);
        }
        let bytes = fetched.records.len();
        let next = match batches::continue_log(tail, fetched.records) {
            Ok(next) => next,
            Err(Mismatch::Overlap(offset)) => return self.diverge(offset, tail.end, true),
            Err(Mismatch::Unreadable(reason)) => return self.fail(Error::new(reason)),
        };
        if next.is_compacted && start < tail.end && self.may_miss_tombstones(fetched.time_ms) {
            let reason = format!(
                "the source has compacted the records after offset {}, and the mirror is more than delete.retention.ms behind; raise that setting of the source topic above the time that a whole copy takes, and then resync",
                tail.end - 1
            );
            return self.stop(Failure::Stale, reason, false);
        }
        let new_start = self.next_start(start, fetched.start.min(next.tail.end));
        self.phase = Phase::Copying {
            tail: next.tail,
            start: new_start.unwrap_or(start),
            source_start,
        };
        let synced = self.record_synced(start == tail.end, fetched.time_ms);
        if next.batches.is_empty() && new_start.is_none() {
            if self.changes_in_flight == 0 {
                self.on_applied(tail.end);
            }
            return synced.map_or(Effect::None, |change| Effect::Change(change, 0));
        }
        let append = self.replica.append(next.batches, new_start);
        let Some(synced) = synced else {
            return Effect::Change(append, bytes);
        };
        Effect::Change(Box::pin(async { synced.await.and(append.await) }), bytes)
    }

    /// `None` unless the log start moves.
    fn next_start(&mut self, own: i64, source: i64) -> Option<i64> {
        if source <= own {
            return None;
        }
        let progress = self.replica.copied_progress();
        Some(self.log_start.follow(source, progress, now_ms())).filter(|start| *start > own)
    }

    fn observe_source(&mut self, end: i64, time_ms: i64) {
        self.observed = Instant::now();
        self.progress.lock().observe_source(end, time_ms);
    }

    /// The request for the source's end, if the histories are the same and no fetch has reported it lately.
    pub fn end_query(&self) -> Option<Query> {
        let is_due = self.is_copying()
            && self.unconfirmed.is_none()
            && self.observed.elapsed() >= END_AGE_MAX;
        Some(Query {
            leader: self.leader.filter(|_| is_due)?,
            partition: self.partition.clone(),
            epoch: -1,
        })
    }

    pub fn on_source_end(&mut self, (end, time_ms): (i64, i64)) -> Effect {
        self.observe_source(end, time_ms);
        let mirror_end = self.replica.log().end;
        // The next fetch finds out why a source is shorter.
        if end >= mirror_end {
            self.progress.lock().observe_mirror(mirror_end);
        }
        Effect::None
    }

    pub fn on_applied(&mut self, end: i64) {
        self.failing = None;
        self.progress.lock().observe_mirror(end);
    }

    fn tombstone_retention_ms(&self) -> Option<i64> {
        Some(
            self.replica
                .tombstone_retention()?
                .max(TOMBSTONE_RETENTION_MIN)
                .as_millis() as i64,
        )
    }

    fn may_miss_tombstones(&self, now_ms: i64) -> bool {
        let synced_ms = self
            .replica
            .log()
            .synced_ms
            .max(self.mirror.switched_ms)
            .max(self.progress.lock().synced_ms.unwrap_or(0));
        self.tombstone_retention_ms()
            .is_some_and(|retention| synced_ms > 0 && now_ms - synced_ms > retention)
    }

    /// Lets the next leader of a compacted topic detect that it is stale.
    fn record_synced(&self, is_empty: bool, now_ms: i64) -> Option<Change<'static>> {
        let interval_ms = self.tombstone_retention_ms()? / 10;
        let stored_ms = self.replica.log().synced_ms.max(self.mirror.switched_ms);
        let synced_ms = if is_empty || stored_ms == 0 {
            now_ms
        } else {
            self.progress.lock().synced_ms?
        };
        (synced_ms - stored_ms > interval_ms).then(|| self.replica.record_synced(synced_ms))
    }
}

#[cfg(test)]
mod tests;

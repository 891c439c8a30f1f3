//! The state machine of a share partition. It does no I/O and takes the time as a parameter, so it
//! is deterministic.
//!
//! Each operation returns a [`ShareStep`]. The caller applies the steps with [`State::advance`] and
//! replicates them in the same order.

use super::config::SharePartitionConfig;
use super::{AcknowledgeType, Acknowledgement};
use crate::shares::ShareError;
use crate::shares::delay::Delay;
use tidelog_storage::log::{
    ArchiveReason, ShareProgress, ShareState, ShareStep, ShareVersion, Spans, StateBatch,
};

mod acquire;
mod release;
#[cfg(test)]
mod tests;

pub use acquire::{AcquireRequest, FoundRange};

/// The current time on the monotonic clock and the wall clock.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct Moment {
    /// Monotonic time since an arbitrary instant in this process. Locks and backoffs expire by it.
    pub monotonic_ms: u64,
    /// Time since the Unix epoch, which tells the next leader when a backoff ends. It may jump in
    /// either direction.
    pub wall_ms: i64,
}

/// A group's replicated progress in a partition, plus the state that only the leader keeps.
#[derive(Debug)]
pub struct State {
    progress: ShareProgress,
    /// The expiry of each acquisition lock.
    locks: Spans<u64>,
    /// A lower bound on the earliest lock expiry.
    earliest_lock_end: u64,
    /// Released records that are available for redelivery, with their delivery count.
    ready: Spans<u16>,
    /// Released records in backoff, with its end.
    backoffs: Spans<u64>,
    /// A lower bound on the earliest backoff end.
    earliest_backoff_end: u64,
    /// Records whose latest finished delivery ended without an acknowledgement.
    abandoned: Spans<()>,
    /// A lower bound on the log start offset. Unfinished records below it are lost.
    log_start: i64,
    delay: Delay,
    /// When the first new batch becomes due, if the topic delays its records.
    delayed: Option<i64>,
}

/// The effect of a member's acknowledgements.
#[derive(Debug, Default)]
pub struct AckResult {
    pub step: ShareStep,
    /// The offset ranges whose locks are renewed.
    pub renewed: Vec<(i64, i64)>,
}

impl State {
    /// Resumes from the replicated progress. Acquired records get a full lock duration.
    pub fn new(progress: ShareProgress, config: &SharePartitionConfig, now: Moment) -> State {
        let mut state = State {
            // Not the group's start offset, because earlier records may be redelivered.
            log_start: 0,
            progress: ShareProgress::default(),
            locks: Spans::default(),
            earliest_lock_end: u64::MAX,
            ready: Spans::default(),
            backoffs: Spans::default(),
            earliest_backoff_end: u64::MAX,
            abandoned: Spans::default(),
            delay: Delay::default(),
            delayed: None,
        };
        for state_batch in progress.state_batches() {
            state.track_state_batch(&state_batch, config, now);
        }
        state.progress = progress;
        state
    }

    pub fn progress(&self) -> &ShareProgress {
        &self.progress
    }

    pub fn version(&self) -> ShareVersion {
        self.progress.version
    }

    /// Applies a step as a new change.
    pub fn advance(&mut self, step: &ShareStep, config: &SharePartitionConfig, now: Moment) {
        self.progress.begin_change();
        self.amend(step, config, now);
    }

    /// Applies a step that is replicated as part of the previous change.
    pub fn amend(&mut self, step: &ShareStep, config: &SharePartitionConfig, now: Moment) {
        for state_batch in &step.state_batches {
            self.track_state_batch(state_batch, config, now);
        }
        self.progress.amend(step);
        let start = self.progress.start;
        self.locks.remove_below(start);
        self.ready.remove_below(start);
        self.backoffs.remove_below(start);
        self.abandoned.remove_below(start);
    }

    fn track_state_batch(
        &mut self,
        state_batch: &StateBatch,
        config: &SharePartitionConfig,
        now: Moment,
    ) {
        let (mut lock, mut ready, mut backoff) = (None, None, None);
        match state_batch.state {
            ShareState::Acquired { .. } => {
                let lock_end = now.monotonic_ms + config.lock_ms;
                lock = Some(lock_end);
                self.earliest_lock_end = self.earliest_lock_end.min(lock_end);
            }
            ShareState::Available {
                delivery_count: deliveries,
                not_before_ms: 0,
            } => ready = Some(deliveries),
            ShareState::Available { not_before_ms, .. } => {
                // The time may come from another leader's clock, or from this one before it was
                // adjusted.
                let left = not_before_ms.saturating_sub(now.wall_ms);
                let max_backoff = config.backoff_cap_ms().saturating_add(config.stagger_ms);
                let backoff_end = now.monotonic_ms + left.clamp(0, max_backoff) as u64;
                backoff = Some(backoff_end);
                self.earliest_backoff_end = self.earliest_backoff_end.min(backoff_end);
            }
            _ => self
                .abandoned
                .set(state_batch.first, state_batch.last, None),
        }
        self.locks.set(state_batch.first, state_batch.last, lock);
        self.ready.set(state_batch.first, state_batch.last, ready);
        self.backoffs
            .set(state_batch.first, state_batch.last, backoff);
    }

    /// Makes records available whose backoff or delay has expired. Returns whether there were any.
    pub fn expire_backoffs(&mut self, now: Moment) -> bool {
        let was_delayed = self.delayed.take_if(|until| *until <= now.wall_ms);
        if self.earliest_backoff_end > now.monotonic_ms {
            return was_delayed.is_some();
        }
        self.earliest_backoff_end = u64::MAX;
        let mut expired = Vec::new();
        for (first, last, until) in self.backoffs.iter() {
            if *until > now.monotonic_ms {
                self.earliest_backoff_end = self.earliest_backoff_end.min(*until);
                continue;
            }
            for (first, last, state) in self.progress.within(first, last) {
                if let ShareState::Available {
                    delivery_count: deliveries,
                    ..
                } = state
                {
                    expired.push((first, last, *deliveries));
                }
            }
        }
        for (first, last, deliveries) in &expired {
            self.backoffs.set(*first, *last, None);
            self.ready.set(*first, *last, Some(*deliveries));
        }
        was_delayed.is_some() || !expired.is_empty()
    }

    /// Whether records may be available, given the log end offset.
    pub fn has_available(&self, log_end: i64, config: &SharePartitionConfig) -> bool {
        let is_full = self.progress.counts().in_flight() >= config.max_in_flight;
        let has_new =
            self.progress.first_undelivered() < log_end && self.delayed.is_none() && !is_full;
        !self.ready.is_empty() || has_new
    }

    /// Milliseconds until the next lock, backoff or delay expires.
    pub fn next_deadline_in(&self, now: Moment) -> u64 {
        let delayed = self.delayed.unwrap_or(i64::MAX);
        let delayed = delayed.saturating_sub(now.wall_ms).max(0) as u64;
        let earliest = self.earliest_backoff_end.min(self.earliest_lock_end);
        delayed.min(earliest.saturating_sub(now.monotonic_ms))
    }

    /// Advances the log start offset and archives the records below it. Pending dead letters are
    /// still written.
    pub fn advance_log_start(&mut self, log_start: i64) -> ShareStep {
        let mut builder = StepBuilder::default();
        if log_start <= self.log_start {
            return builder.0;
        }
        self.log_start = log_start;
        let (mut at, end) = (self.progress.start, log_start - 1);
        let mut lose = |first: i64, last: i64| {
            if first <= last {
                builder.push((first, last), ShareState::Done);
                builder.0.totals.lost += count(first, last);
            }
        };
        for (first, last, state) in self.progress.within(at, end) {
            lose(at, first - 1);
            if !matches!(state, ShareState::Dead { .. } | ShareState::Done) {
                lose(first, last);
            }
            at = last + 1;
        }
        lose(at, end);
        builder.0
    }

    /// Validates a member's acknowledgements and computes their effect. They succeed or fail
    /// together.
    ///
    /// # Errors
    /// Fails if the member has not acquired the records, renewal is disabled, or an acknowledgement
    /// is malformed.
    pub fn acknowledge(
        &self,
        member: &str,
        all: &[Acknowledgement],
        config: &SharePartitionConfig,
        now: Moment,
    ) -> Result<AckResult, ShareError> {
        let mut result = AckResult::default();
        let mut builder = StepBuilder::default();
        let mut next = i64::MIN;
        for ack in all {
            ack.check(next)?;
            next = ack.last.saturating_add(1);
            if ack.last >= self.progress.first_undelivered() {
                let message = format!("offset {} has never been acquired", ack.last);
                return Err(ShareError::InvalidRequest(message));
            }
            // Acknowledgements below the start offset may be repeated, and records deleted from the
            // log have no owner.
            let done_below = self.log_start.max(self.progress.start);
            let mut at = ack.first.max(done_below.min(next));
            for (first, last, state) in self.progress.within(at, ack.last) {
                let ShareState::Acquired {
                    delivery_count: deliveries,
                    member: holder,
                } = state
                else {
                    break;
                };
                if first != at || **holder != *member {
                    break;
                }
                for (range, kind) in ack.types_within(first, last) {
                    if kind != AcknowledgeType::Renew {
                        builder.acknowledge(range, *deliveries, kind, config, now);
                    } else if config.allows_renew {
                        result.renewed.push(range);
                    } else {
                        let message = "lock renewal is disabled for this group";
                        return Err(ShareError::InvalidState(message.to_owned()));
                    }
                }
                at = last + 1;
            }
            if at <= ack.last {
                let message = format!("offset {at} is not acquired by member {member}");
                return Err(ShareError::InvalidState(message));
            }
        }
        result.step = builder.0;
        Ok(result)
    }

    /// Like [`acknowledge`](Self::acknowledge), and also renews the requested locks.
    ///
    /// # Errors
    /// Fails like [`acknowledge`](Self::acknowledge).
    pub fn apply_acks(
        &mut self,
        member: &str,
        all: &[Acknowledgement],
        config: &SharePartitionConfig,
        now: Moment,
    ) -> Result<ShareStep, ShareError> {
        let result = self.acknowledge(member, all, config, now)?;
        self.renew(&result.renewed, now.monotonic_ms + config.lock_ms);
        for state_batch in &result.step.state_batches {
            self.abandoned
                .set(state_batch.first, state_batch.last, None);
        }
        Ok(result.step)
    }

    /// Extends acquisition locks to `lock_end`.
    pub fn renew(&mut self, renewed: &[(i64, i64)], lock_end: u64) {
        for (first, last) in renewed {
            self.locks.set(*first, *last, Some(lock_end));
        }
    }

    /// Archives the offsets from `first` to `last`, which have no deliverable record, unless a
    /// fetch has passed them in the meantime.
    pub fn skip(&self, first: i64, last: i64) -> ShareStep {
        let mut builder = StepBuilder::default();
        if self.progress.first_undelivered() == first {
            builder.push((first, last), ShareState::Done);
        }
        builder.0
    }

    /// Releases offsets that were acquired early for `member` but never delivered, and resets their
    /// delivery count.
    pub fn release_undelivered(&self, member: &str, ranges: &[(i64, i64)]) -> ShareStep {
        let mut builder = StepBuilder::default();
        let undelivered = ShareState::Available {
            delivery_count: 0,
            not_before_ms: 0,
        };
        for (first, last) in ranges {
            for (first, last, state) in self.progress.within(*first, *last) {
                if matches!(state, ShareState::Acquired { member: holder, .. } if **holder == *member)
                {
                    builder.push((first, last), undelivered.clone());
                }
            }
        }
        builder.0
    }

    /// Archives records whose dead letters were `written`, or never will be.
    pub fn archive_dead(&self, offsets: &[i64], written: bool) -> ShareStep {
        let mut builder = StepBuilder::default();
        for offset in offsets {
            let state = self.progress.state_of(*offset);
            if matches!(state, ShareState::Dead { .. }) {
                builder.push((*offset, *offset), ShareState::Done);
                builder.0.totals.dead_letters += u64::from(written);
            }
        }
        builder.0
    }

    /// Makes the finished records among the sorted `offsets` available again.
    pub fn redeliver(&self, offsets: &[i64]) -> ShareStep {
        let mut builder = StepBuilder::default();
        let start = self.progress.start;
        // Some may have been deleted from the log since they were looked up.
        let is_done = |offset: &i64| {
            *offset >= self.log_start && self.progress.state_of(*offset) == ShareState::Done
        };
        let available = ShareState::Available {
            delivery_count: 0,
            not_before_ms: 0,
        };
        // Below the old start offset, the offsets between them must be marked as finished.
        let mut between = start;
        for (index, offset) in offsets.iter().copied().filter(is_done).enumerate() {
            if index == 0 && offset < start {
                builder.0.start = Some(offset);
                between = offset;
            }
            if between < offset.min(start) {
                builder.push((between, offset.min(start) - 1), ShareState::Done);
            }
            builder.push((offset, offset), available.clone());
            between = between.max(offset + 1);
        }
        if between < start {
            builder.push((between, start - 1), ShareState::Done);
        }
        builder.0
    }

    /// When the earliest lock expires, in [`Moment::monotonic_ms`].
    pub fn first_lock_end(&self) -> Option<u64> {
        self.locks.iter().map(|(_, _, end)| *end).min()
    }

    /// When the lock on `offset` expires, in [`Moment::monotonic_ms`].
    pub fn lock_end(&self, offset: i64) -> Option<u64> {
        let lock = self.locks.within(offset, offset).next();
        lock.map(|(_, _, end)| *end)
    }

    /// When the backoff of `offset` ends, in [`Moment::monotonic_ms`].
    pub fn backoff_end(&self, offset: i64) -> Option<u64> {
        let backoff = self.backoffs.within(offset, offset).next();
        backoff.map(|(_, _, end)| *end)
    }
}

fn count(first: i64, last: i64) -> u64 {
    (last - first + 1) as u64
}

/// Builds a step in offset order.
#[derive(Debug, Default)]
struct StepBuilder(ShareStep);

impl StepBuilder {
    fn push(&mut self, (first, last): (i64, i64), state: ShareState) {
        match self.0.state_batches.last_mut() {
            Some(before) if before.last + 1 == first && before.state == state => before.last = last,
            _ => self.0.state_batches.push(StateBatch { first, last, state }),
        }
    }

    fn release(
        &mut self,
        range: (i64, i64),
        deliveries: u16,
        config: &SharePartitionConfig,
        now: Moment,
    ) {
        if config.is_exhausted(deliveries) {
            return self.archive(range, deliveries, ArchiveReason::Exhausted, config);
        }
        let not_before_ms = config.retry_at(deliveries, now.wall_ms);
        let available = ShareState::Available {
            delivery_count: deliveries,
            not_before_ms,
        };
        self.push(range, available);
    }

    fn archive(
        &mut self,
        range: (i64, i64),
        deliveries: u16,
        reason: ArchiveReason,
        config: &SharePartitionConfig,
    ) {
        let more = count(range.0, range.1);
        match reason {
            ArchiveReason::Rejected => self.0.totals.rejected += more,
            ArchiveReason::Exhausted => self.0.totals.exhausted += more,
        }
        let state = match config.dead_letters {
            true => ShareState::Dead {
                delivery_count: deliveries,
                reason,
            },
            false => ShareState::Done,
        };
        self.push(range, state);
    }

    fn acknowledge(
        &mut self,
        range: (i64, i64),
        deliveries: u16,
        kind: AcknowledgeType,
        config: &SharePartitionConfig,
        now: Moment,
    ) {
        match kind {
            AcknowledgeType::Accept => {
                self.0.totals.acknowledged += count(range.0, range.1);
                self.push(range, ShareState::Done);
            }
            AcknowledgeType::Gap => self.push(range, ShareState::Done),
            AcknowledgeType::Release => self.release(range, deliveries, config, now),
            AcknowledgeType::Reject => {
                self.archive(range, deliveries, ArchiveReason::Rejected, config);
            }
            AcknowledgeType::Renew => {}
        }
    }
}

impl Acknowledgement {
    /// # Errors
    /// Fails if the range starts before `next` or the number of types does not match it.
    fn check(&self, next: i64) -> Result<(), ShareError> {
        let (first, last, types) = (self.first, self.last, self.types.len());
        let offsets = last.checked_sub(first).and_then(|more| more.checked_add(1));
        let one_each = offsets.is_some_and(|offsets| offsets == types as i64);
        if first < next || last < first || !(types == 1 || one_each) {
            let message =
                format!("invalid acknowledgement: {types} types for offsets {first} to {last}");
            return Err(ShareError::InvalidRequest(message));
        }
        Ok(())
    }

    /// Splits `[first, last]` into runs of one acknowledgement type.
    fn types_within(
        &self,
        first: i64,
        last: i64,
    ) -> impl Iterator<Item = ((i64, i64), AcknowledgeType)> {
        let one_for_all = self.types.len() == 1;
        let all = one_for_all.then(|| ((first, last), self.types[0]));
        let types = match one_for_all {
            true => &[],
            false => &self.types[(first - self.first) as usize..=(last - self.first) as usize],
        };
        let mut at = first;
        let each = types.chunk_by(|a, b| a == b).map(move |same| {
            let from = at;
            at += same.len() as i64;
            ((from, at - 1), same[0])
        });
        all.into_iter().chain(each)
    }
}

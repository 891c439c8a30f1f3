//! The state machine of a share partition. It does no I/O and takes the time as a parameter, so it
//! is deterministic.
//!
//! Each operation returns a [`ShareStep`]. The caller applies the steps with [`State::advance`] and
//! replicates them in the same order.

use super::rules::Rules;
use super::{AcknowledgeType, Acknowledgement};
use crate::shares::ShareError;
use crate::shares::delay::Delay;
use tidelog_storage::log::{
    GivenUp, Run, ShareProgress, ShareState, ShareStep, ShareVersion, Spans,
};

mod hand_out;
mod release;
#[cfg(test)]
mod tests;

pub use hand_out::{Found, Wants};

/// The current time on the monotonic clock and the wall clock.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct Moment {
    /// Monotonic time since an arbitrary instant in this process. Locks and backoffs expire by it.
    pub run_ms: u64,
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
    locks_end: u64,
    /// Released records that are available for redelivery, with their delivery count.
    ready: Spans<u16>,
    /// Released records in backoff, with its end.
    pausing: Spans<u64>,
    /// A lower bound on the earliest backoff end.
    pauses_end: u64,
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
pub struct Answer {
    pub step: ShareStep,
    /// The offset ranges whose locks are renewed.
    pub renewed: Vec<(i64, i64)>,
}

impl State {
    /// Resumes from the replicated progress. Acquired records get a full lock duration.
    pub fn new(progress: ShareProgress, rules: &Rules, now: Moment) -> State {
        let mut state = State {
            // Not the group's start offset, because earlier records may be redelivered.
            log_start: 0,
            progress: ShareProgress::default(),
            locks: Spans::default(),
            locks_end: u64::MAX,
            ready: Spans::default(),
            pausing: Spans::default(),
            pauses_end: u64::MAX,
            abandoned: Spans::default(),
            delay: Delay::default(),
            delayed: None,
        };
        for run in progress.runs() {
            state.note(&run, rules, now);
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
    pub fn advance(&mut self, step: &ShareStep, rules: &Rules, now: Moment) {
        self.progress.begin_change();
        self.amend(step, rules, now);
    }

    /// Applies a step that is replicated as part of the previous change.
    pub fn amend(&mut self, step: &ShareStep, rules: &Rules, now: Moment) {
        for run in &step.runs {
            self.note(run, rules, now);
        }
        self.progress.amend(step);
        let start = self.progress.start;
        self.locks.cut_below(start);
        self.ready.cut_below(start);
        self.pausing.cut_below(start);
        self.abandoned.cut_below(start);
    }

    fn note(&mut self, run: &Run, rules: &Rules, now: Moment) {
        let (mut lock, mut ready, mut pause) = (None, None, None);
        match run.state {
            ShareState::Held { .. } => {
                let lock_end = now.run_ms + rules.lock_ms;
                lock = Some(lock_end);
                self.locks_end = self.locks_end.min(lock_end);
            }
            ShareState::Tried {
                deliveries,
                not_before_ms: 0,
            } => ready = Some(deliveries),
            ShareState::Tried { not_before_ms, .. } => {
                // The time may come from another leader's clock, or from this one before it was
                // adjusted.
                let left = not_before_ms.saturating_sub(now.wall_ms);
                let pause_max = rules.pause_max().saturating_add(rules.stagger_ms);
                let pause_end = now.run_ms + left.clamp(0, pause_max) as u64;
                pause = Some(pause_end);
                self.pauses_end = self.pauses_end.min(pause_end);
            }
            _ => self.abandoned.set(run.first, run.last, None),
        }
        self.locks.set(run.first, run.last, lock);
        self.ready.set(run.first, run.last, ready);
        self.pausing.set(run.first, run.last, pause);
    }

    /// Makes records available whose backoff or delay has expired. Returns whether there were any.
    pub fn end_pauses(&mut self, now: Moment) -> bool {
        let was_delayed = self.delayed.take_if(|until| *until <= now.wall_ms);
        if self.pauses_end > now.run_ms {
            return was_delayed.is_some();
        }
        self.pauses_end = u64::MAX;
        let mut over = Vec::new();
        for (first, last, until) in self.pausing.iter() {
            if *until > now.run_ms {
                self.pauses_end = self.pauses_end.min(*until);
                continue;
            }
            for (first, last, state) in self.progress.within(first, last) {
                if let ShareState::Tried { deliveries, .. } = state {
                    over.push((first, last, *deliveries));
                }
            }
        }
        for (first, last, deliveries) in &over {
            self.pausing.set(*first, *last, None);
            self.ready.set(*first, *last, Some(*deliveries));
        }
        was_delayed.is_some() || !over.is_empty()
    }

    /// Whether records may be available, given the log end offset.
    pub fn has_some(&self, log_end: i64, rules: &Rules) -> bool {
        let is_full = self.progress.counts().under_way() >= rules.under_way_max;
        let has_new = self.progress.new_from() < log_end && self.delayed.is_none() && !is_full;
        !self.ready.is_empty() || has_new
    }

    /// Milliseconds until the next lock, backoff or delay expires.
    pub fn wakes_in(&self, now: Moment) -> u64 {
        let delayed = self.delayed.unwrap_or(i64::MAX);
        let delayed = delayed.saturating_sub(now.wall_ms).max(0) as u64;
        let by_itself = self.pauses_end.min(self.locks_end);
        delayed.min(by_itself.saturating_sub(now.run_ms))
    }

    /// Advances the log start offset and archives the records below it. Pending dead letters are
    /// still written.
    pub fn begin_log_at(&mut self, log_start: i64) -> ShareStep {
        let mut draft = Draft::default();
        if log_start <= self.log_start {
            return draft.0;
        }
        self.log_start = log_start;
        let (mut at, end) = (self.progress.start, log_start - 1);
        let mut lose = |first: i64, last: i64| {
            if first <= last {
                draft.push((first, last), ShareState::Done);
                draft.0.tally.lost += count(first, last);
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
        draft.0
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
        rules: &Rules,
        now: Moment,
    ) -> Result<Answer, ShareError> {
        let mut answer = Answer::default();
        let mut draft = Draft::default();
        let mut next = i64::MIN;
        for one in all {
            one.check(next)?;
            next = one.last.saturating_add(1);
            if one.last >= self.progress.new_from() {
                let message = format!("offset {} has never been acquired", one.last);
                return Err(ShareError::InvalidRequest(message));
            }
            // Acknowledgements below the start offset may be repeated, and records deleted from the
            // log have no owner.
            let done_below = self.log_start.max(self.progress.start);
            let mut at = one.first.max(done_below.min(next));
            for (first, last, state) in self.progress.within(at, one.last) {
                let ShareState::Held {
                    deliveries,
                    member: holder,
                } = state
                else {
                    break;
                };
                if first != at || **holder != *member {
                    break;
                }
                for (range, kind) in one.types_within(first, last) {
                    if kind != AcknowledgeType::Renew {
                        draft.settle(range, *deliveries, kind, rules, now);
                    } else if rules.renews {
                        answer.renewed.push(range);
                    } else {
                        let message = "lock renewal is disabled for this group";
                        return Err(ShareError::InvalidState(message.to_owned()));
                    }
                }
                at = last + 1;
            }
            if at <= one.last {
                let message = format!("offset {at} is not acquired by member {member}");
                return Err(ShareError::InvalidState(message));
            }
        }
        answer.step = draft.0;
        Ok(answer)
    }

    /// Like [`acknowledge`](Self::acknowledge), and also renews the requested locks.
    ///
    /// # Errors
    /// Fails like [`acknowledge`](Self::acknowledge).
    pub fn answer(
        &mut self,
        member: &str,
        all: &[Acknowledgement],
        rules: &Rules,
        now: Moment,
    ) -> Result<ShareStep, ShareError> {
        let answer = self.acknowledge(member, all, rules, now)?;
        self.renew(&answer.renewed, now.run_ms + rules.lock_ms);
        for run in &answer.step.runs {
            self.abandoned.set(run.first, run.last, None);
        }
        Ok(answer.step)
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
        let mut draft = Draft::default();
        if self.progress.new_from() == first {
            draft.push((first, last), ShareState::Done);
        }
        draft.0
    }

    /// Releases offsets that were acquired early for `member` but never delivered, and resets their
    /// delivery count.
    pub fn take_untried(&self, member: &str, given: &[(i64, i64)]) -> ShareStep {
        let mut draft = Draft::default();
        let untried = ShareState::Tried {
            deliveries: 0,
            not_before_ms: 0,
        };
        for (first, last) in given {
            for (first, last, state) in self.progress.within(*first, *last) {
                if matches!(state, ShareState::Held { member: holder, .. } if **holder == *member) {
                    draft.push((first, last), untried.clone());
                }
            }
        }
        draft.0
    }

    /// Archives records whose dead letters were `written`, or never will be.
    pub fn bury(&self, offsets: &[i64], written: bool) -> ShareStep {
        let mut draft = Draft::default();
        for offset in offsets {
            let state = self.progress.state_of(*offset);
            if matches!(state, ShareState::Dead { .. }) {
                draft.push((*offset, *offset), ShareState::Done);
                draft.0.tally.dead_letters += u64::from(written);
            }
        }
        draft.0
    }

    /// Makes the finished records among the sorted `offsets` available again.
    pub fn offer_again(&self, offsets: &[i64]) -> ShareStep {
        let mut draft = Draft::default();
        let start = self.progress.start;
        // Some may have been deleted from the log since they were looked up.
        let is_done = |offset: &i64| {
            *offset >= self.log_start && self.progress.state_of(*offset) == ShareState::Done
        };
        let again = ShareState::Tried {
            deliveries: 0,
            not_before_ms: 0,
        };
        // Below the old start offset, the offsets between them must be marked as finished.
        let mut between = start;
        for (index, offset) in offsets.iter().copied().filter(is_done).enumerate() {
            if index == 0 && offset < start {
                draft.0.start = Some(offset);
                between = offset;
            }
            if between < offset.min(start) {
                draft.push((between, offset.min(start) - 1), ShareState::Done);
            }
            draft.push((offset, offset), again.clone());
            between = between.max(offset + 1);
        }
        if between < start {
            draft.push((between, start - 1), ShareState::Done);
        }
        draft.0
    }

    /// When the earliest lock expires, in [`Moment::run_ms`].
    pub fn first_lock_end(&self) -> Option<u64> {
        self.locks.iter().map(|(_, _, end)| *end).min()
    }

    /// When the lock on `offset` expires, in [`Moment::run_ms`].
    pub fn lock_end(&self, offset: i64) -> Option<u64> {
        let lock = self.locks.within(offset, offset).next();
        lock.map(|(_, _, end)| *end)
    }

    /// When the backoff of `offset` ends, in [`Moment::run_ms`].
    pub fn pause_end(&self, offset: i64) -> Option<u64> {
        let pause = self.pausing.within(offset, offset).next();
        pause.map(|(_, _, end)| *end)
    }
}

fn count(first: i64, last: i64) -> u64 {
    (last - first + 1) as u64
}

/// Builds a step in offset order.
#[derive(Debug, Default)]
struct Draft(ShareStep);

impl Draft {
    fn push(&mut self, (first, last): (i64, i64), state: ShareState) {
        match self.0.runs.last_mut() {
            Some(before) if before.last + 1 == first && before.state == state => before.last = last,
            _ => self.0.runs.push(Run { first, last, state }),
        }
    }

    fn give_back(&mut self, range: (i64, i64), deliveries: u16, rules: &Rules, now: Moment) {
        if rules.is_last(deliveries) {
            return self.give_up(range, deliveries, GivenUp::Exhausted, rules);
        }
        let not_before_ms = rules.retry_at(deliveries, now.wall_ms);
        let tried = ShareState::Tried {
            deliveries,
            not_before_ms,
        };
        self.push(range, tried);
    }

    fn give_up(&mut self, range: (i64, i64), deliveries: u16, reason: GivenUp, rules: &Rules) {
        let more = count(range.0, range.1);
        match reason {
            GivenUp::Rejected => self.0.tally.rejected += more,
            GivenUp::Exhausted => self.0.tally.exhausted += more,
        }
        let state = match rules.dead_letters {
            true => ShareState::Dead { deliveries, reason },
            false => ShareState::Done,
        };
        self.push(range, state);
    }

    fn settle(
        &mut self,
        range: (i64, i64),
        deliveries: u16,
        kind: AcknowledgeType,
        rules: &Rules,
        now: Moment,
    ) {
        match kind {
            AcknowledgeType::Accept => {
                self.0.tally.acknowledged += count(range.0, range.1);
                self.push(range, ShareState::Done);
            }
            AcknowledgeType::Gap => self.push(range, ShareState::Done),
            AcknowledgeType::Release => self.give_back(range, deliveries, rules, now),
            AcknowledgeType::Reject => {
                self.give_up(range, deliveries, GivenUp::Rejected, rules);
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

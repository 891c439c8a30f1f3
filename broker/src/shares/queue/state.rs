//! What a queue decides. Nothing here waits, reads or writes, and the time is what callers say: the
//! same calls have the same outcome.
//!
//! Each decision gives a [`ShareStep`]. The caller takes it over with [`State::advance`] and has it
//! replicated, in the same order.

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

/// Now, by two clocks.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct Moment {
    /// Since some moment of this process: what locks and pauses end by.
    pub run_ms: u64,
    /// Since 1970: what tells the next leader when a pause ends. It may be set back or forward.
    pub wall_ms: i64,
}

/// A group's progress in a partition, and what only its leader knows of it.
#[derive(Debug)]
pub struct State {
    progress: ShareProgress,
    /// Until when members have their records.
    locks: Spans<u64>,
    /// No lock ends before.
    locks_end: u64,
    /// What was given back and may be handed out again: how often it was handed out.
    ready: Spans<u16>,
    /// What was given back and has to wait: until when.
    pausing: Spans<u64>,
    /// No pause ends before.
    pauses_end: u64,
    /// Records whose latest finished delivery ended without an acknowledgement.
    abandoned: Spans<()>,
    /// Everything before it that was not done with is lost: the log begins there, or further on.
    log_start: i64,
    delay: Delay,
    /// Until when the first new batch waits, as the topic delays its records.
    delayed: Option<i64>,
}

/// What is to be done with records that a member has.
#[derive(Debug, Default)]
pub struct Answer {
    pub step: ShareStep,
    /// Offsets whose locks begin anew.
    pub renewed: Vec<(i64, i64)>,
}

impl State {
    /// Goes on from what is replicated. Who has records has them for a lock's full time.
    pub fn new(progress: ShareProgress, rules: &Rules, now: Moment) -> State {
        let mut state = State {
            // Not where the group begins: records from before that may be offered again.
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

    /// Takes over what was decided `now`.
    pub fn advance(&mut self, step: &ShareStep, rules: &Rules, now: Moment) {
        self.progress.begin_change();
        self.amend(step, rules, now);
    }

    /// The same for what is replicated as one change with the last.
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
                // Another leader's clock may have said so, or this one's before it was set.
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

    /// Offers what has waited for long enough. True where there is something to hand out that was
    /// not before.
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

    /// Whether there may be something to hand out, where the log ends at `log_end`.
    pub fn has_some(&self, log_end: i64, rules: &Rules) -> bool {
        let is_full = self.progress.counts().under_way() >= rules.under_way_max;
        let has_new = self.progress.new_from() < log_end && self.delayed.is_none() && !is_full;
        !self.ready.is_empty() || has_new
    }

    /// In how many milliseconds something may happen by itself.
    pub fn wakes_in(&self, now: Moment) -> u64 {
        let delayed = self.delayed.unwrap_or(i64::MAX);
        let delayed = delayed.saturating_sub(now.wall_ms).max(0) as u64;
        let by_itself = self.pauses_end.min(self.locks_end);
        delayed.min(by_itself.saturating_sub(now.run_ms))
    }

    /// Takes note of where the log begins. What it has lost is nobody's any more; dead letters are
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

    /// What a member says of its records: all of it, or nothing.
    ///
    /// # Errors
    /// When it does not have them, may not renew, or does not say what it means.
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
                let message = format!("nobody has had offset {}", one.last);
                return Err(ShareError::InvalidRequest(message));
            }
            // What all are done with may be said again, and nobody has what the log has lost.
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
                        let message = "the group's members may not renew their locks";
                        return Err(ShareError::InvalidState(message.to_owned()));
                    }
                }
                at = last + 1;
            }
            if at <= one.last {
                let message = format!("offset {at} is not with member {member}");
                return Err(ShareError::InvalidState(message));
            }
        }
        answer.step = draft.0;
        Ok(answer)
    }

    /// The same, and has locks begin anew that the member renews.
    ///
    /// # Errors
    /// As [`acknowledge`](Self::acknowledge).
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

    /// Has locks begin anew.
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

    /// Takes back what `member` was given and did not get, as if nobody had had it.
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

    /// Is done with records whose dead letters are `written`, or never will be.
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

    /// Offers those of `offsets`, which are in order, once more that the group is done with.
    pub fn offer_again(&self, offsets: &[i64]) -> ShareStep {
        let mut draft = Draft::default();
        let start = self.progress.start;
        // The log may have lost some since they were looked for.
        let is_done = |offset: &i64| {
            *offset >= self.log_start && self.progress.state_of(*offset) == ShareState::Done
        };
        let again = ShareState::Tried {
            deliveries: 0,
            not_before_ms: 0,
        };
        // Before the start, what lies between them is done with as well.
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

    /// When the first lock ends, by [`Moment::run_ms`].
    pub fn first_lock_end(&self) -> Option<u64> {
        self.locks.iter().map(|(_, _, end)| *end).min()
    }

    /// Until when the record at `offset` is a member's, by the same clock.
    pub fn lock_end(&self, offset: i64) -> Option<u64> {
        let lock = self.locks.within(offset, offset).next();
        lock.map(|(_, _, end)| *end)
    }

    /// Until when it waits after a try.
    pub fn pause_end(&self, offset: i64) -> Option<u64> {
        let pause = self.pausing.within(offset, offset).next();
        pause.map(|(_, _, end)| *end)
    }
}

fn count(first: i64, last: i64) -> u64 {
    (last - first + 1) as u64
}

/// A step that is being put together, in the order of offsets.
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
    /// When it begins before `next`, or its types are not for its offsets.
    fn check(&self, next: i64) -> Result<(), ShareError> {
        let (first, last, types) = (self.first, self.last, self.types.len());
        let offsets = last.checked_sub(first).and_then(|more| more.checked_add(1));
        let one_each = offsets.is_some_and(|offsets| offsets == types as i64);
        if first < next || last < first || !(types == 1 || one_each) {
            let message = format!("{types} acknowledgements for offsets {first} to {last}");
            return Err(ShareError::InvalidRequest(message));
        }
        Ok(())
    }

    /// The parts of `[first, last]` that have one type.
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

//! Which records a member gets.

use super::super::rules::Rules;
use super::super::{AcquiredRange, Appetite};
use super::{Draft, Moment, State};
use std::sync::Arc;
use tidelog_storage::batch::BatchHeader;
use tidelog_storage::log::{ShareState, ShareStep};

/// Neighbouring offsets as a read has found them.
#[derive(Debug, Clone, Copy)]
pub struct Found {
    pub first: i64,
    pub last: i64,
    /// A batch whose records are for members; `None`: there is nothing for them.
    pub batch: Option<BatchHeader>,
}

/// Whom records are for, and what holds for them.
#[derive(Debug, Clone, Copy)]
pub struct Wants<'a> {
    pub member: &'a Arc<str>,
    pub appetite: Appetite,
    /// How long the topic keeps its records from share groups.
    pub delay_ms: i64,
    pub log_end: i64,
}

/// What one member gets.
#[derive(Debug, Default)]
pub struct HandOut {
    pub step: ShareStep,
    /// In order; each has been handed out equally often.
    pub ranges: Vec<AcquiredRange>,
    /// Places in what was found whose batches have them.
    pub batches: Vec<usize>,
    /// The response must contain no other records.
    pub is_isolated: bool,
}

/// How much there may be of a hand-out.
struct Room {
    records: u64,
    strictly: bool,
    taken: u64,
    /// New records that may come under way.
    new: u64,
    /// The response has records of another partition.
    is_shared: bool,
    is_isolated: bool,
}

impl Room {
    /// How many of `count` neighbours in one batch.
    fn for_part(&self, count: u64) -> u64 {
        let left = self.records.saturating_sub(self.taken);
        match self.strictly || left == 0 {
            true => count.min(left),
            false => count,
        }
    }
}

impl State {
    /// Where to look for records for somebody who wants `records`, in order: first what was given
    /// back, then `reach` offsets at least that nobody has had.
    pub fn places(&self, records: usize, reach: usize, rules: &Rules) -> Vec<(i64, i64)> {
        // Nobody wants more, and offsets stay within bounds.
        let mut left = records.min(i32::MAX as usize) as i64;
        let mut places = Vec::new();
        for (first, last, deliveries) in self.ready.iter() {
            if left <= 0 {
                return places;
            }
            if rules
                .together(u64::MAX, deliveries.saturating_add(1))
                .is_some()
            {
                // Some of one batch, and nothing else.
                if places.is_empty() {
                    places.push((first, first));
                }
                return places;
            }
            let last = last.min(first + left - 1);
            left -= last - first + 1;
            places.push((first, last));
        }
        let under_way = self.progress.counts().under_way();
        let free = rules.under_way_max.saturating_sub(under_way) as i64;
        let new = left.min(free);
        if new > 0 {
            let first = self.progress.new_from();
            let reach = reach.min(i32::MAX as usize) as i64;
            places.push((first, first + new.max(reach) - 1));
        }
        places
    }

    /// Whether the record at `offset` is what the next member gets, if it comes.
    pub fn is_next(&self, offset: i64, rules: &Rules) -> bool {
        let is_full = self.progress.counts().under_way() >= rules.under_way_max;
        self.progress.new_from() == offset && self.ready.is_empty() && !is_full
    }

    /// Hands out from what was `found`, which is in order and whose neighbours meet where it goes
    /// past what anybody has had.
    pub fn hand_out(
        &mut self,
        found: &[Found],
        wants: Wants<'_>,
        rules: &Rules,
        now: Moment,
    ) -> HandOut {
        let under_way = self.progress.counts().under_way();
        let mut room = Room {
            records: wants.appetite.records as u64,
            strictly: wants.appetite.strictly,
            taken: 0,
            new: rules.under_way_max.saturating_sub(under_way),
            is_shared: !wants.appetite.at_least_one,
            is_isolated: false,
        };
        let mut draft = Draft::default();
        let mut batches = Vec::new();
        let mut new_from = self.progress.new_from();
        for (place, part) in found.iter().enumerate() {
            let before = room.taken;
            let all = self.again(part, wants.member, rules, &mut room, &mut draft)
                && self.first_time(part, &mut new_from, wants, now, &mut room, &mut draft);
            if room.taken > before {
                batches.push(place);
            }
            if !all {
                break;
            }
        }
        let held = draft.0.runs.iter().filter_map(|run| match run.state {
            ShareState::Held { deliveries, .. } => Some(AcquiredRange {
                first: run.first,
                last: run.last,
                deliveries,
            }),
            _ => None,
        });
        HandOut {
            ranges: held.collect(),
            step: draft.0,
            batches,
            is_isolated: room.is_isolated,
        }
    }

    /// Hands out what was given back of `part`. False where the hand-out ends.
    fn again(
        &self,
        part: &Found,
        member: &Arc<str>,
        rules: &Rules,
        room: &mut Room,
        draft: &mut Draft,
    ) -> bool {
        for (first, last, deliveries) in self.ready.within(part.first, part.last) {
            let count = (last - first + 1) as u64;
            let Some(batch) = part.batch else {
                draft.push((first, last), ShareState::Done);
                // Nobody was done with those that somebody had.
                draft.0.tally.lost += if *deliveries > 0 { count } else { 0 };
                continue;
            };
            let deliveries = deliveries.saturating_add(1);
            let length = i64::from(batch.last_offset_delta) + 1;
            let together = rules.together(length.max(1) as u64, deliveries);
            if together.is_some() && (room.taken > 0 || room.is_shared) {
                return false;
            }
            let taken = room.for_part(count).min(together.unwrap_or(u64::MAX));
            let held = ShareState::Held {
                deliveries,
                member: member.clone(),
            };
            if taken > 0 {
                draft.push((first, first + taken as i64 - 1), held);
                draft.0.tally.redelivered += if deliveries > 1 { taken } else { 0 };
                room.taken += taken;
                room.is_isolated = together.is_some();
            }
            if taken < count || together.is_some() {
                return false;
            }
        }
        true
    }

    /// Hands out what nobody has had of `part`. False where the hand-out ends.
    fn first_time(
        &mut self,
        part: &Found,
        new_from: &mut i64,
        wants: Wants<'_>,
        now: Moment,
        room: &mut Room,
        draft: &mut Draft,
    ) -> bool {
        let first = part.first.max(*new_from);
        if first > part.last {
            return true;
        }
        if first > *new_from {
            return false;
        }
        let count = (part.last - first + 1) as u64;
        let Some(batch) = part.batch else {
            draft.push((first, part.last), ShareState::Done);
            *new_from = part.last + 1;
            return true;
        };
        let (log_end, now_ms) = (wants.log_end, now.wall_ms);
        self.delayed = self.delay.until(&batch, log_end, now_ms, wants.delay_ms);
        if self.delayed.is_some() {
            return false;
        }
        let taken = room.for_part(count).min(room.new);
        if taken > 0 {
            let held = ShareState::Held {
                deliveries: 1,
                member: wants.member.clone(),
            };
            draft.push((first, first + taken as i64 - 1), held);
            room.taken += taken;
            room.new -= taken;
            *new_from += taken as i64;
        }
        taken == count
    }
}

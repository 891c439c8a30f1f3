//! Selects the records that a member acquires.

use super::super::rules::Rules;
use super::super::{AcquiredRange, Appetite};
use super::{Draft, Moment, State};
use std::sync::Arc;
use tidelog_storage::batch::BatchHeader;
use tidelog_storage::log::{ShareState, ShareStep};

/// A range of consecutive offsets found by a read.
#[derive(Debug, Clone, Copy)]
pub struct Found {
    pub first: i64,
    pub last: i64,
    /// The batch header, or `None` if the range has no deliverable records.
    pub batch: Option<BatchHeader>,
}

/// The member to acquire records for, and the limits that apply.
#[derive(Debug, Clone, Copy)]
pub struct Wants<'a> {
    pub member: &'a Arc<str>,
    pub appetite: Appetite,
    /// The topic's `message.delay.ms`.
    pub delay_ms: i64,
    pub log_end: i64,
}

/// The result of an acquisition.
#[derive(Debug, Default)]
pub struct HandOut {
    pub step: ShareStep,
    /// In offset order. The records of a range have the same delivery count.
    pub ranges: Vec<AcquiredRange>,
    /// Indexes of the found ranges whose batches contain the acquired records.
    pub batches: Vec<usize>,
    /// The response must contain no other records.
    pub is_isolated: bool,
}

/// The remaining capacity of an acquisition.
struct Room {
    records: u64,
    strictly: bool,
    taken: u64,
    /// How many new records the in-flight limit still allows.
    new: u64,
    /// The response has records of another partition.
    is_shared: bool,
    is_isolated: bool,
}

impl Room {
    /// How many of `count` consecutive records of one batch may be acquired.
    fn for_part(&self, count: u64) -> u64 {
        let left = self.records.saturating_sub(self.taken);
        match self.strictly || left == 0 {
            true => count.min(left),
            false => count,
        }
    }
}

impl State {
    /// The offset ranges to read for a fetch of `records` records, in order: first released
    /// records, then at least `read_ahead` offsets that have never been acquired.
    pub fn places(&self, records: usize, reach: usize, rules: &Rules) -> Vec<(i64, i64)> {
        // The cap keeps the offset arithmetic from overflowing. No client requests more.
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
                // An isolated redelivery: part of one batch, and nothing else.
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

    /// Whether `offset` is the next record to be acquired once it is appended.
    pub fn is_next(&self, offset: i64, rules: &Rules) -> bool {
        let is_full = self.progress.counts().under_way() >= rules.under_way_max;
        self.progress.new_from() == offset && self.ready.is_empty() && !is_full
    }

    /// Acquires records from `found`, which must be sorted, and contiguous beyond the offsets that
    /// were acquired before.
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

    /// Acquires the released records of `part`. Returns false if the acquisition must stop.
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
                // Records that were delivered but never finished count as lost.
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

    /// Acquires the records of `part` that have never been acquired. Returns false if the
    /// acquisition must stop.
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

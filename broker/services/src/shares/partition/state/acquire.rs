//! Selects the records that a member acquires.

use super::super::config::SharePartitionConfig;
use super::super::{AcquiredRange, FetchLimits};
use super::{Moment, State, StepBuilder};
use std::sync::Arc;
use tidelog_storage::batch::BatchHeader;
use tidelog_storage::log::{ShareState, ShareStep};

/// A range of consecutive offsets found by a read.
#[derive(Debug, Clone, Copy)]
pub struct FoundRange {
    pub first: i64,
    pub last: i64,
    /// The batch header, or `None` if the range has no deliverable records.
    pub batch: Option<BatchHeader>,
}

/// The member to acquire records for, and the limits that apply.
#[derive(Debug, Clone, Copy)]
pub struct AcquireRequest<'a> {
    pub member: &'a Arc<str>,
    pub limits: FetchLimits,
    /// The topic's `message.delay.ms`.
    pub delay_ms: i64,
    pub log_end: i64,
}

/// The result of an acquisition.
#[derive(Debug, Default)]
pub struct Acquisition {
    pub step: ShareStep,
    /// In offset order. The records of a range have the same delivery count.
    pub ranges: Vec<AcquiredRange>,
    /// Indexes of the found ranges whose batches contain the acquired records.
    pub batches: Vec<usize>,
    /// The response must contain no other records.
    pub is_isolated: bool,
}

/// The remaining capacity of an acquisition.
struct Budget {
    records: u64,
    is_strict: bool,
    taken: u64,
    /// How many new records the in-flight limit still allows.
    new: u64,
    /// The response has records of another partition.
    is_shared: bool,
    is_isolated: bool,
}

impl Budget {
    /// How many of `count` consecutive records of one batch may be acquired.
    fn for_part(&self, count: u64) -> u64 {
        let left = self.records.saturating_sub(self.taken);
        match self.is_strict || left == 0 {
            true => count.min(left),
            false => count,
        }
    }
}

impl State {
    /// The offset ranges to read for a fetch of `records` records, in order: first released
    /// records, then at least `read_ahead` offsets that have never been acquired.
    pub fn offset_ranges(
        &self,
        records: usize,
        read_ahead: usize,
        config: &SharePartitionConfig,
    ) -> Vec<(i64, i64)> {
        // The cap keeps the offset arithmetic from overflowing. No client requests more.
        let mut left = records.min(i32::MAX as usize) as i64;
        let mut offset_ranges = Vec::new();
        for (first, last, deliveries) in self.ready.iter() {
            if left <= 0 {
                return offset_ranges;
            }
            if config
                .redelivery_size(u64::MAX, deliveries.saturating_add(1))
                .is_some()
            {
                // An isolated redelivery: part of one batch, and nothing else.
                if offset_ranges.is_empty() {
                    offset_ranges.push((first, first));
                }
                return offset_ranges;
            }
            let last = last.min(first + left - 1);
            left -= last - first + 1;
            offset_ranges.push((first, last));
        }
        let in_flight = self.progress.counts().in_flight();
        let free = config.max_in_flight.saturating_sub(in_flight) as i64;
        let new = left.min(free);
        if new > 0 {
            let first = self.progress.first_undelivered();
            let read_ahead = read_ahead.min(i32::MAX as usize) as i64;
            offset_ranges.push((first, first + new.max(read_ahead) - 1));
        }
        offset_ranges
    }

    /// Whether `offset` is the next record to be acquired once it is appended.
    pub fn is_next(&self, offset: i64, config: &SharePartitionConfig) -> bool {
        let is_full = self.progress.counts().in_flight() >= config.max_in_flight;
        self.progress.first_undelivered() == offset && self.ready.is_empty() && !is_full
    }

    /// Acquires records from `found`, which must be sorted, and contiguous beyond the offsets that
    /// were acquired before.
    pub fn acquire(
        &mut self,
        found: &[FoundRange],
        request: AcquireRequest<'_>,
        config: &SharePartitionConfig,
        now: Moment,
    ) -> Acquisition {
        let in_flight = self.progress.counts().in_flight();
        let mut budget = Budget {
            records: request.limits.records as u64,
            is_strict: request.limits.is_strict,
            taken: 0,
            new: config.max_in_flight.saturating_sub(in_flight),
            is_shared: !request.limits.at_least_one,
            is_isolated: false,
        };
        let mut builder = StepBuilder::default();
        let mut batches = Vec::new();
        let mut new_from = self.progress.first_undelivered();
        for (index, part) in found.iter().enumerate() {
            let before = budget.taken;
            let can_continue =
                self.acquire_released(part, request.member, config, &mut budget, &mut builder)
                    && self.acquire_new(
                        part,
                        &mut new_from,
                        request,
                        now,
                        &mut budget,
                        &mut builder,
                    );
            if budget.taken > before {
                batches.push(index);
            }
            if !can_continue {
                break;
            }
        }
        let acquired =
            builder
                .0
                .state_batches
                .iter()
                .filter_map(|state_batch| match state_batch.state {
                    ShareState::Acquired {
                        delivery_count: deliveries,
                        ..
                    } => Some(AcquiredRange {
                        first: state_batch.first,
                        last: state_batch.last,
                        deliveries,
                    }),
                    _ => None,
                });
        Acquisition {
            ranges: acquired.collect(),
            step: builder.0,
            batches,
            is_isolated: budget.is_isolated,
        }
    }

    /// Acquires the released records of `part`. Returns false if the acquisition must stop.
    fn acquire_released(
        &self,
        part: &FoundRange,
        member: &Arc<str>,
        config: &SharePartitionConfig,
        budget: &mut Budget,
        builder: &mut StepBuilder,
    ) -> bool {
        for (first, last, deliveries) in self.ready.within(part.first, part.last) {
            let count = (last - first + 1) as u64;
            let Some(batch) = part.batch else {
                builder.push((first, last), ShareState::Done);
                // Records that were delivered but never finished count as lost.
                builder.0.totals.lost += if *deliveries > 0 { count } else { 0 };
                continue;
            };
            let deliveries = deliveries.saturating_add(1);
            let length = i64::from(batch.last_offset_delta) + 1;
            let size_limit = config.redelivery_size(length.max(1) as u64, deliveries);
            if size_limit.is_some() && (budget.taken > 0 || budget.is_shared) {
                return false;
            }
            let taken = budget.for_part(count).min(size_limit.unwrap_or(u64::MAX));
            let acquired = ShareState::Acquired {
                delivery_count: deliveries,
                member: member.clone(),
            };
            if taken > 0 {
                builder.push((first, first + taken as i64 - 1), acquired);
                builder.0.totals.redelivered += if deliveries > 1 { taken } else { 0 };
                budget.taken += taken;
                budget.is_isolated = size_limit.is_some();
            }
            if taken < count || size_limit.is_some() {
                return false;
            }
        }
        true
    }

    /// Acquires the records of `part` that have never been acquired. Returns false if the
    /// acquisition must stop.
    fn acquire_new(
        &mut self,
        part: &FoundRange,
        new_from: &mut i64,
        request: AcquireRequest<'_>,
        now: Moment,
        budget: &mut Budget,
        builder: &mut StepBuilder,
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
            builder.push((first, part.last), ShareState::Done);
            *new_from = part.last + 1;
            return true;
        };
        let (log_end, now_ms) = (request.log_end, now.wall_ms);
        self.delayed = self.delay.due_at(&batch, log_end, now_ms, request.delay_ms);
        if self.delayed.is_some() {
            return false;
        }
        let taken = budget.for_part(count).min(budget.new);
        if taken > 0 {
            let acquired = ShareState::Acquired {
                delivery_count: 1,
                member: request.member.clone(),
            };
            builder.push((first, first + taken as i64 - 1), acquired);
            budget.taken += taken;
            budget.new -= taken;
            *new_from += taken as i64;
        }
        taken == count
    }
}

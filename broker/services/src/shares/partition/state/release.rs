//! Releases records that were not acknowledged: their locks expired, or their session ended.

use super::super::config::SharePartitionConfig;
use super::{Moment, State, StepBuilder};
use crate::shares::isolation::Suspects;
use tidelog_storage::log::{ShareState, ShareStep};

/// A range of acquired offsets, and their delivery count.
type Lock = ((i64, i64), u16);

impl State {
    /// Releases the records whose locks have expired.
    pub fn expire_locks(&mut self, config: &SharePartitionConfig, now: Moment) -> ShareStep {
        if self.earliest_lock_end > now.monotonic_ms {
            return ShareStep::default();
        }
        let ends = self.locks.iter().map(|(_, _, end)| *end);
        let running = ends.filter(|end| *end > now.monotonic_ms);
        self.earliest_lock_end = running.min().unwrap_or(u64::MAX);
        let expired = self.locks_where(|_, end| end <= now.monotonic_ms);
        self.abandon(&expired, config, now).0
    }

    /// Releases the records of a `member` whose session was lost. Each delivery counts.
    pub fn release(
        &mut self,
        member: &str,
        config: &SharePartitionConfig,
        now: Moment,
    ) -> ShareStep {
        let locks = self.locks_where(|holder, _| holder == member);
        self.abandon(&locks, config, now).0
    }

    /// Releases the records of a `member` that has closed its session.
    ///
    /// Only the delivery of the first record counts, and only if `is_first_attempted`: the member had
    /// merely prefetched the others. The first may be the reason for the close, as when an exception
    /// leaves the poll loop, and must reach the delivery limit eventually.
    pub fn close(
        &mut self,
        member: &str,
        is_first_attempted: bool,
        config: &SharePartitionConfig,
        now: Moment,
    ) -> ShareStep {
        let mut locks = self.locks_where(|holder, _| holder == member);
        let mut builder = StepBuilder::default();
        if is_first_attempted && let Some(((first, _), deliveries)) = locks.first_mut() {
            builder = self.abandon(&[((*first, *first), *deliveries)], config, now);
            *first += 1;
        }
        for ((first, last), deliveries) in locks {
            if first <= last {
                let available = ShareState::Available {
                    delivery_count: deliveries.saturating_sub(1),
                    not_before_ms: 0,
                };
                builder.push((first, last), available);
            }
        }
        builder.0
    }

    /// `config` is called only if a record was abandoned, because this runs on every fetch.
    pub fn suspects(
        &self,
        member: &str,
        config: impl FnOnce() -> SharePartitionConfig,
    ) -> Suspects {
        if self.abandoned.is_empty() {
            return Suspects::None;
        }
        let config = config();
        let abandoned = self.abandoned.iter();
        let state_batches =
            abandoned.flat_map(|(first, last, ())| self.progress.within(first, last));
        let each = state_batches.map(|(_, _, state)| match state {
            ShareState::Acquired {
                delivery_count: deliveries,
                member: holder,
            } if **holder == *member && config.is_final_retry(*deliveries) => Suspects::Acquired,
            ShareState::Available {
                delivery_count: deliveries,
                ..
            } if config.is_final_retry(deliveries.saturating_add(1)) => Suspects::Waiting,
            _ => Suspects::None,
        });
        each.max().unwrap_or(Suspects::None)
    }

    /// The locks whose holder and expiry match, in offset order.
    fn locks_where(&self, matches: impl Fn(&str, u64) -> bool) -> Vec<Lock> {
        let mut locks = Vec::new();
        for (first, last, end) in self.locks.iter() {
            for (first, last, state) in self.progress.within(first, last) {
                if let ShareState::Acquired {
                    delivery_count: deliveries,
                    member,
                } = state
                    && matches(member, *end)
                {
                    locks.push(((first, last), *deliveries));
                }
            }
        }
        locks
    }

    fn abandon(
        &mut self,
        locks: &[Lock],
        config: &SharePartitionConfig,
        now: Moment,
    ) -> StepBuilder {
        let mut builder = StepBuilder::default();
        for &(range, deliveries) in locks {
            self.abandoned.set(range.0, range.1, Some(()));
            builder.release(range, deliveries, config, now);
        }
        for state_batch in &mut builder.0.state_batches {
            if let ShareState::Available {
                delivery_count: deliveries,
                not_before_ms,
            } = &mut state_batch.state
                && config.stagger_ms > 0
                && config.is_final_retry(deliveries.saturating_add(1))
            {
                let after_backoff = now.wall_ms.max(*not_before_ms);
                *not_before_ms = after_backoff.saturating_add(config.stagger_ms);
            }
        }
        builder
    }
}

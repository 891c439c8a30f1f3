//! Adapts the number of prefetched records: many while they are processed quickly, otherwise none.
//! The locks of prefetched records are already running, and other members could be processing them.

use std::time::Duration;
use tokio::time::Instant;

/// If the records are consumed within this time, the prefetch size grows.
const QUICK: Duration = Duration::from_millis(200);
/// If records wait for longer than this, the prefetch size shrinks.
const SLOW: Duration = Duration::from_millis(500);
/// Below this size, records are fetched only on demand.
const PREFETCH_MIN: usize = 8;

#[derive(Debug)]
pub(super) struct Prefetch {
    /// The target number of buffered records.
    size: usize,
    max: usize,
    /// When the last records arrived; cleared once the size has been adjusted for them.
    arrived_at: Option<Instant>,
}

impl Prefetch {
    pub(super) fn new(max: usize) -> Prefetch {
        Prefetch {
            size: 1,
            max,
            arrived_at: None,
        }
    }

    pub(super) fn on_records(&mut self, now: Instant) {
        self.arrived_at = Some(now);
    }

    /// Returns how many records to fetch, given that callers are waiting for `demand` records and
    /// `ready` are buffered.
    pub(super) fn records_to_fetch(&mut self, demand: usize, ready: usize, now: Instant) -> usize {
        let age = self
            .arrived_at
            .map(|arrived_at| now.saturating_duration_since(arrived_at));
        if ready == 0 && demand > 0 && age.is_some_and(|age| age < QUICK) {
            self.size = (2 * self.size.max(demand)).min(self.max);
            self.arrived_at = None;
        } else if ready > 0 && age.is_some_and(|age| age > SLOW) {
            self.size = (self.size / 2).max(1);
            self.arrived_at = None;
        }
        let ahead = if self.size >= PREFETCH_MIN {
            self.size
        } else {
            0
        };
        let goal = match demand {
            0 => ahead,
            demand => self.size.max(demand).min(self.max),
        };
        if ready > goal / 2 { 0 } else { goal - ready }
    }

    /// Whether the prefetch size is at its maximum, so that whole batches are acceptable.
    pub(super) fn is_full(&self) -> bool {
        self.size == self.max
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn fast_consumers_prefetch_and_slow_ones_fetch_on_demand() {
        let mut now = Instant::now();
        let mut prefetch = Prefetch::new(100);
        let mut requested = Vec::new();
        for _ in 0..9 {
            requested.push(prefetch.records_to_fetch(1, 0, now));
            prefetch.on_records(now);
            now += Duration::from_millis(5);
        }
        assert_eq!(requested, [1, 2, 4, 8, 16, 32, 64, 100, 100]);
        assert!(prefetch.is_full());
        assert_eq!(prefetch.records_to_fetch(0, 60, now), 0);
        assert_eq!(prefetch.records_to_fetch(0, 40, now), 60);
        for _ in 0..7 {
            prefetch.on_records(now);
            now += Duration::from_secs(1);
            prefetch.records_to_fetch(0, 1, now);
        }
        assert_eq!(prefetch.records_to_fetch(0, 0, now), 0);
        assert_eq!(prefetch.records_to_fetch(3, 0, now), 3);
    }
}

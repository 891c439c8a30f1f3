//! Adapts the number of prefetched records: many while they are processed quickly, otherwise none.
//! The locks of prefetched records are already running, and other members could be processing them.

use std::time::Duration;
use tokio::time::Instant;

/// If the records are consumed within this time, the prefetch size grows.
const QUICK: Duration = Duration::from_millis(200);
/// If records wait for longer than this, the prefetch size shrinks.
const SLOW: Duration = Duration::from_millis(500);
/// Below this size, records are fetched only on demand.
const AHEAD_MIN: usize = 8;

#[derive(Debug)]
pub(super) struct Appetite {
    /// The target number of buffered records.
    size: usize,
    max: usize,
    /// When the last records arrived; cleared once the size has been adjusted for them.
    came: Option<Instant>,
}

impl Appetite {
    pub(super) fn new(max: usize) -> Appetite {
        Appetite {
            size: 1,
            max,
            came: None,
        }
    }

    pub(super) fn fed(&mut self, now: Instant) {
        self.came = Some(now);
    }

    /// Returns how many records to fetch, given that callers are waiting for `demand` records and
    /// `ready` are buffered.
    pub(super) fn wants(&mut self, asking: usize, ready: usize, now: Instant) -> usize {
        let age = self.came.map(|came| now.saturating_duration_since(came));
        if ready == 0 && asking > 0 && age.is_some_and(|age| age < QUICK) {
            self.size = (2 * self.size.max(asking)).min(self.max);
            self.came = None;
        } else if ready > 0 && age.is_some_and(|age| age > SLOW) {
            self.size = (self.size / 2).max(1);
            self.came = None;
        }
        let ahead = if self.size >= AHEAD_MIN { self.size } else { 0 };
        let goal = match asking {
            0 => ahead,
            asking => self.size.max(asking).min(self.max),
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
    fn who_is_quick_gets_more_and_who_is_slow_only_what_it_asks_for() {
        let mut now = Instant::now();
        let mut appetite = Appetite::new(100);
        let mut asked = Vec::new();
        for _ in 0..9 {
            asked.push(appetite.wants(1, 0, now));
            appetite.fed(now);
            now += Duration::from_millis(5);
        }
        assert_eq!(asked, [1, 2, 4, 8, 16, 32, 64, 100, 100]);
        assert!(appetite.is_full());
        assert_eq!(appetite.wants(0, 60, now), 0);
        assert_eq!(appetite.wants(0, 40, now), 60);
        for _ in 0..7 {
            appetite.fed(now);
            now += Duration::from_secs(1);
            appetite.wants(0, 1, now);
        }
        assert_eq!(appetite.wants(0, 0, now), 0);
        assert_eq!(appetite.wants(3, 0, now), 3);
    }
}

//! Limits the replication rate of learners, so that reassignments leave bandwidth for clients.
//!
//! The leader delays the entries that it sends to a learner, and a learner that copies from other
//! replicas' logs delays its reads. No commit waits for a learner, so nothing else is slowed down.

use parking_lot::Mutex;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;
use tokio::time::Instant;

/// A transfer may be this far ahead of the rate without being delayed.
const BURST: Duration = Duration::from_millis(100);

/// A byte rate limit shared by all groups of one broker.
#[derive(Debug, Default)]
pub struct Throttle {
    /// Bytes per second; 0 means unlimited.
    rate: AtomicU64,
    /// The time at which all bytes so far conform to the rate.
    busy_until: Mutex<Option<Instant>>,
}

impl Throttle {
    /// `None` means unlimited.
    pub fn set_rate(&self, bytes_per_second: Option<u64>) {
        self.rate
            .store(bytes_per_second.unwrap_or(0), Ordering::Relaxed);
    }

    pub fn is_enabled(&self) -> bool {
        self.rate.load(Ordering::Relaxed) > 0
    }

    /// Accounts for `bytes`, and waits until they conform to the rate.
    pub async fn acquire(&self, bytes: usize) {
        if let Some(due) = self.reserve(bytes, Instant::now()) {
            tokio::time::sleep_until(due).await;
        }
    }

    /// Accounts for `bytes` at `now`. Returns when they conform to the rate, or `None` if they
    /// already do.
    pub fn reserve(&self, bytes: usize, now: Instant) -> Option<Instant> {
        let rate = self.rate.load(Ordering::Relaxed);
        if rate == 0 || bytes == 0 {
            return None;
        }
        let cost = Duration::from_secs_f64(bytes as f64 / rate as f64);
        let mut busy_until = self.busy_until.lock();
        let until = busy_until.map_or(now, |busy_until| busy_until.max(now)) + cost;
        *busy_until = Some(until);
        until.checked_sub(BURST).filter(|due| *due > now)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn transfers_are_limited_to_the_rate() {
        let throttle = Throttle::default();
        let start = Instant::now();
        let after = |ms: u64| start + Duration::from_millis(ms);
        assert_eq!(throttle.reserve(1 << 30, start), None, "no rate, no wait");
        throttle.set_rate(Some(1_000_000));
        assert_eq!(throttle.reserve(100_000, start), None, "a burst");
        // Concurrent transfers share the rate.
        assert_eq!(throttle.reserve(100_000, start), Some(after(100)));
        assert_eq!(throttle.reserve(1_000_000, start), Some(after(1100)));
        assert_eq!(throttle.reserve(100_000, after(1150)), Some(after(1200)));
        // Idle time earns no credit.
        assert_eq!(throttle.reserve(100_000, after(60_000)), None);
        assert_eq!(
            throttle.reserve(1_000_000, after(60_000)),
            Some(after(61_000))
        );
        throttle.set_rate(None);
        assert_eq!(throttle.reserve(1_000_000, after(60_000)), None);
    }
}

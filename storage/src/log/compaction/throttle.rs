//! Limits the disk throughput of compaction.

use parking_lot::Mutex;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::{Duration, Instant};

/// Longest sleep between two cancellation checks.
const SLEEP_MAX: Duration = Duration::from_millis(100);
/// Maximum time for which unused budget accumulates.
const BURST: Duration = Duration::from_millis(200);

/// A budget of disk bytes per second, shared by all cleaner threads.
pub struct Throttle {
    /// 0 means unlimited.
    bytes_per_second: AtomicU64,
    /// The time at which the budget covers the bytes spent so far.
    paid_until: Mutex<Instant>,
}

impl Default for Throttle {
    fn default() -> Throttle {
        Throttle::new(0)
    }
}

impl Throttle {
    /// A limit of 0 means unlimited.
    pub fn new(bytes_per_second: u64) -> Throttle {
        Throttle {
            bytes_per_second: AtomicU64::new(bytes_per_second),
            paid_until: Mutex::new(Instant::now()),
        }
    }

    pub fn set_limit(&self, bytes_per_second: u64) {
        self.bytes_per_second
            .store(bytes_per_second, Ordering::Relaxed);
    }

    /// Charges `bytes` to the budget and sleeps until it covers them or `should_continue` returns
    /// false.
    pub fn spend(&self, bytes: usize, should_continue: &dyn Fn() -> bool) {
        let limit = self.bytes_per_second.load(Ordering::Relaxed);
        if limit == 0 {
            return;
        }
        let until = {
            let mut paid_until = self.paid_until.lock();
            let earliest = Instant::now().checked_sub(BURST);
            *paid_until = (*paid_until).max(earliest.unwrap_or(*paid_until))
                + Duration::from_secs_f64(bytes as f64 / limit as f64);
            *paid_until
        };
        while should_continue() {
            let left = until.saturating_duration_since(Instant::now());
            if left.is_zero() {
                return;
            }
            std::thread::sleep(left.min(SLEEP_MAX));
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn limits_throughput_to_the_configured_rate() {
        let throttle = Throttle::new(1_000_000);
        let began = Instant::now();
        for _ in 0..10 {
            throttle.spend(50_000, &|| true);
        }
        let took = began.elapsed();
        assert!(took >= Duration::from_millis(290), "{took:?}");
        throttle.spend(1 << 40, &|| false);
        assert!(
            began.elapsed() < Duration::from_secs(60),
            "a cancelled call must not wait"
        );
        throttle.set_limit(0);
        throttle.spend(1 << 40, &|| true);
    }
}

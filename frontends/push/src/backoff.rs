//! The delays between attempts.

use std::hash::{BuildHasher as _, RandomState};
use std::time::Duration;

const JITTER: f64 = 0.2;
/// A receiver cannot postpone a delivery by more than this at a time.
const RETRY_AFTER_MAX: Duration = Duration::from_secs(3600);

/// A retry schedule.
#[derive(Debug, Clone, Copy)]
pub struct Backoff<'a>(&'a [Duration]);

impl<'a> Backoff<'a> {
    /// The delays after the first failure, the second, and so on. The last one repeats.
    pub const fn new(steps: &'a [Duration]) -> Backoff<'a> {
        Backoff(steps)
    }

    /// The delay after a failure, with [`jitter`]. It is at least `retry_after`, up to an hour.
    pub fn delay(self, earlier_failures: u32, retry_after: Option<Duration>) -> Duration {
        let step = self.0.get(earlier_failures as usize).or(self.0.last());
        let requested = retry_after.unwrap_or_default().min(RETRY_AFTER_MAX);
        jitter(step.copied().unwrap_or_default()).max(requested.mul_f64(1.0 + JITTER * random()))
    }
}

/// Changes a delay by up to 20 % either way, so that deliveries that failed together spread out.
pub fn jitter(delay: Duration) -> Duration {
    delay.mul_f64(1.0 - JITTER + 2.0 * JITTER * random())
}

/// A number from 0 to 1.
fn random() -> f64 {
    RandomState::new().hash_one(()) as f64 / u64::MAX as f64
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::collections::BTreeSet;

    #[test]
    fn delays_spread_around_the_schedule_and_respect_the_receiver() {
        let steps = [5, 30].map(Duration::from_secs);
        for (failures, retry_after, seconds) in [
            (0, None, 4..=6),
            (1, Some(1), 24..=36),
            (u32::MAX, None, 24..=36),
            (0, Some(100), 100..=120),
            (0, Some(u64::MAX), 3600..=4320),
        ] {
            let retry_after = retry_after.map(Duration::from_secs);
            let delay = |_| Backoff::new(&steps).delay(failures, retry_after);
            let delays: BTreeSet<_> = (0..100).map(delay).collect();
            assert!(delays.len() > 50);
            assert!(delays.iter().all(|d| seconds.contains(&d.as_secs())));
        }
    }
}

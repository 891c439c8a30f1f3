//! Decides whether this broker's clock has been steady for long enough to overrule stored times.

use tidelog_storage::log::{CLOCK_SKEW_MAX_MS, doubt_ms};
use tokio::time::Instant;

/// Both clocks at the broker's start, or after the last jump of the wall clock.
pub(super) struct SteadyClock {
    since: Instant,
    since_ms: i64,
}

impl SteadyClock {
    pub fn new(now: Instant, now_ms: i64) -> SteadyClock {
        SteadyClock {
            since: now,
            since_ms: now_ms,
        }
    }

    /// Whether a period of `period_ms` that begins in the future may begin again at `now_ms`.
    pub fn is_trusted(&mut self, now: Instant, now_ms: i64, period_ms: i64) -> bool {
        let steady_ms = (now - self.since).as_millis() as i64;
        let has_jumped = (now_ms - self.since_ms - steady_ms).abs() > CLOCK_SKEW_MAX_MS;
        if has_jumped {
            *self = SteadyClock::new(now, now_ms);
        }
        !has_jumped && steady_ms >= doubt_ms(period_ms)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::time::Duration;

    #[test]
    fn a_clock_is_doubted_after_the_start_and_after_a_jump() {
        const HOUR_MS: i64 = 3_600_000;
        let start = Instant::now();
        let mut clock = SteadyClock::new(start, 0);
        let mut is_trusted = |minutes: u64, error_ms: i64| {
            let passed = Duration::from_secs(60 * minutes);
            let now_ms = passed.as_millis() as i64 + error_ms;
            clock.is_trusted(start + passed, now_ms, 24 * HOUR_MS)
        };
        assert!(!is_trusted(9, 0));
        assert!(is_trusted(10, 0));
        assert!(!is_trusted(11, -HOUR_MS));
        assert!(!is_trusted(20, -HOUR_MS));
        assert!(is_trusted(21, -HOUR_MS));
    }
}

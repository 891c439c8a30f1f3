//! Tells a volume that limits the broker from one that is only saturated by short bursts.

use std::time::{Duration, Instant};

/// The volume limits the broker once it has been at its limit for this long.
const SUSTAINED: Duration = Duration::from_secs(20);
/// Time below the limit counts this many times against that, so a volume must be at its limit for
/// more than two thirds of the time.
const RELIEF_FACTOR: u32 = 2;

/// The recent history of one volume.
#[derive(Debug, Default)]
pub struct Overload {
    score: Duration,
    last_sustained: Option<Instant>,
}

impl Overload {
    /// Records a period of `length` that has ended at `now`.
    pub fn record(&mut self, length: Duration, is_at_limit: bool, now: Instant) {
        self.score = match is_at_limit {
            true => (self.score + length).min(SUSTAINED),
            false => self.score.saturating_sub(length * RELIEF_FACTOR),
        };
        if self.score == SUSTAINED {
            self.last_sustained = Some(now);
        }
    }

    /// The time since the volume last limited the broker.
    pub fn time_since(&self, now: Instant) -> Option<Duration> {
        let last = self.last_sustained?;
        Some(now.saturating_duration_since(last))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_sustained_overload_is_reported() {
        let after = |busy_seconds: u64, idle_seconds: u64| {
            let (mut overload, mut now) = (Overload::default(), Instant::now());
            for _ in 0..100 {
                for (seconds, is_at_limit) in [(busy_seconds, true), (idle_seconds, false)] {
                    now += Duration::from_secs(seconds);
                    overload.record(Duration::from_secs(seconds), is_at_limit, now);
                }
            }
            overload.time_since(now).map(|since| since.as_secs())
        };
        assert_eq!(after(10, 10), None);
        assert_eq!(after(5, 1), Some(1));
        assert_eq!(after(20, 600), Some(600));
    }
}

//! Tells a disk that keeps failing from one with a single bad block.

use std::collections::VecDeque;
use std::time::Duration;
use tokio::time::Instant;

/// A disk is failing once this many checks within [`PERIOD`] have found new errors. A write that is
/// retried in vain reaches that number within seconds.
const CHECKS_MIN: usize = 8;
pub const PERIOD: Duration = Duration::from_secs(3600);
/// The condition ends this long after the last error. Within the period, one more brings it back.
const RECOVERY_TIME: Duration = Duration::from_secs(60);

/// The numbers of failed writes, failed reads and repairs. Only their increases matter.
pub type ErrorCounts = [u64; 3];

#[derive(Debug, Clone, Default)]
pub struct DiskErrors {
    counts: ErrorCounts,
    /// The latest checks that have found new errors.
    found_at: VecDeque<Instant>,
}

impl DiskErrors {
    /// Returns whether the disk is failing.
    pub fn check(&mut self, counts: ErrorCounts, now: Instant) -> bool {
        let before = std::mem::replace(&mut self.counts, counts);
        if counts.iter().zip(before).any(|(new, old)| *new > old) {
            let is_full = self.found_at.len() == CHECKS_MIN;
            self.found_at.pop_front_if(|_| is_full);
            self.found_at.push_back(now);
        }
        let is_within = |at: Option<&Instant>, period| at.is_some_and(|at| now - *at < period);
        self.found_at.len() == CHECKS_MIN
            && is_within(self.found_at.front(), PERIOD)
            && is_within(self.found_at.back(), RECOVERY_TIME)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_repeated_errors_are_a_failing_disk_and_only_until_they_end() {
        let (mut errors, start) = (DiskErrors::default(), Instant::now());
        let mut check =
            |count, seconds| errors.check([0, count, 0], start + Duration::from_secs(seconds));
        assert!((0..20).all(|second| !check(100, second)), "one incident");
        assert!((1..7).all(|n| !check(100 + n, 20 + n)));
        assert!(check(107, 30) && check(107, 89) && !check(107, 90));
        assert!(check(108, 1_000), "the disk has failed before");
        assert!((1..20).all(|n| !check(108 + n, 5_000 * n)), "rare errors");
    }
}

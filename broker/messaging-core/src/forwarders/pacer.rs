//! Limits the rate of a forwarder.

use std::time::Duration;
use tokio::time::Instant;

/// The longest idle time that a forwarder may make up for with a burst.
const BURST: Duration = Duration::from_millis(100);

pub struct Pacer {
    /// When the next message is due.
    pub next: Instant,
}

impl Pacer {
    /// Returns how many messages may be taken now, if they are `interval` apart.
    pub fn allowance(&mut self, interval: Duration, now: Instant) -> usize {
        self.next = self.next.max(now.checked_sub(BURST).unwrap_or(now));
        let Some(overdue) = now.checked_duration_since(self.next) else {
            return 0;
        };
        let more = overdue.as_nanos().checked_div(interval.as_nanos());
        more.map_or(usize::MAX, |more| more as usize + 1)
    }

    pub fn spend(&mut self, interval: Duration, messages: usize) {
        self.next += interval * messages as u32;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_rate_holds_after_an_idle_time() {
        let (start, interval) = (Instant::now(), Duration::from_millis(20));
        let (mut pacer, mut taken) = (Pacer { next: start }, 0);
        for ms in (60_000..=70_000).step_by(8) {
            let allowance = pacer.allowance(interval, start + Duration::from_millis(ms));
            pacer.spend(interval, allowance);
            taken += allowance;
        }
        assert_eq!(taken, 500 + 5 + 1);
        assert_eq!(pacer.allowance(Duration::ZERO, pacer.next), usize::MAX);
    }
}

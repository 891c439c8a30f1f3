//! Decides how much a pass reads at a time, and how long it then leaves the disk alone.

use std::time::Duration;

/// A commit that arrives during a read waits behind it, so reads beside other work are short.
const BUSY_STEP_BYTES: u64 = 128 << 10;
const IDLE_STEP_BYTES: u64 = 1 << 20;
/// A pause lasts this many times as long as the step before it, which leaves 95 % of the time.
const PAUSE_FACTOR: u32 = 19;
/// The same for a pass that would otherwise end too late.
const LATE_PAUSE_FACTOR: u32 = 3;
/// A step that has waited for a stalled disk says nothing about the next one.
const PAUSE_MAX: Duration = Duration::from_secs(2);
/// A pass aims to end after this share of its remaining time.
const TIME_SHARE: f64 = 0.8;

#[derive(Debug, Clone, Copy)]
pub struct Pace {
    /// Whether other work has used the disk recently.
    pub is_busy: bool,
    pub is_requested: bool,
    pub remaining_bytes: u64,
    pub time_left_ms: i64,
}

impl Pace {
    pub fn step_bytes(self) -> u64 {
        match self.is_busy {
            true => BUSY_STEP_BYTES,
            false => IDLE_STEP_BYTES,
        }
    }

    /// A scheduled pass is slow on an idle disk too, because volumes have credits and neighbours.
    pub fn pause_after(self, took: Duration) -> Duration {
        if self.is_requested && !self.is_busy {
            return Duration::ZERO;
        }
        let steps = self.remaining_bytes.div_ceil(self.step_bytes()).max(1);
        let seconds = TIME_SHARE * self.time_left_ms.max(0) as f64 / 1e3 / steps as f64;
        let affordable = Duration::from_secs_f64(seconds).saturating_sub(took);
        let pause = affordable.clamp(took * LATE_PAUSE_FACTOR, took * PAUSE_FACTOR);
        pause.min(PAUSE_MAX)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_pass_yields_to_other_work_unless_it_would_be_late() {
        const WEEK_MS: i64 = 7 * 24 * 3_600_000;
        for (is_busy, is_requested, terabytes, pause_ms) in [
            (true, true, 1, 38),
            (true, false, 1, 38),
            (false, false, 1, 38),
            (false, true, 1, 0),
            (true, false, 4, 12),
            (true, false, 100, 6),
        ] {
            let pace = Pace {
                is_busy,
                is_requested,
                remaining_bytes: terabytes << 40,
                time_left_ms: WEEK_MS,
            };
            let pause = pace.pause_after(Duration::from_millis(2));
            assert_eq!(pause.as_millis(), pause_ms, "{pace:?}");
        }
    }
}

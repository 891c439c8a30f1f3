//! Journal utilization.

use parking_lot::Mutex;
use std::time::Duration;
use tokio::time::Instant;

/// Shorter periods are too noisy, since one batch takes milliseconds.
const PERIOD_MIN: Duration = Duration::from_millis(100);

/// The fraction of time spent writing the journal. It is sampled on demand, so that an idle broker
/// need not wake up for it.
#[derive(Default)]
pub struct JournalLoad(Mutex<Option<Sample>>);

#[derive(Clone, Copy)]
struct Sample {
    at: Instant,
    written_us: u64,
    load: f64,
}

impl JournalLoad {
    /// The load since the previous sample, from 0 to 1; 0 on the first call. Returns the previous
    /// result if that sample is too recent. `written_us` is the total time spent writing the
    /// journal.
    pub fn sample(&self, written_us: u64) -> f64 {
        let mut last = self.0.lock();
        let at = Instant::now();
        let load = match *last {
            Some(sample) if at - sample.at < PERIOD_MIN => return sample.load,
            Some(sample) => {
                let elapsed_us = (at - sample.at).as_micros() as f64;
                (written_us.saturating_sub(sample.written_us) as f64 / elapsed_us).min(1.0)
            }
            None => 0.0,
        };
        *last = Some(Sample {
            at,
            written_us,
            load,
        });
        load
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn load_covers_the_time_since_the_last_sample() {
        let load = JournalLoad::default();
        let mut written_us = 7_000_000;
        assert_eq!(load.sample(written_us), 0.0);
        for (ms, busy_ms, expected) in [
            (200, 50, 0.25),
            // Too soon: the previous result is returned, and this time counts towards the next
            // sample.
            (50, 50, 0.25),
            (50, 50, 1.0),
            (1_000, 0, 0.0),
            // Two batches that started before this period and ended within it.
            (100, 300, 1.0),
        ] {
            tokio::time::advance(Duration::from_millis(ms)).await;
            written_us += busy_ms * 1000;
            assert!((load.sample(written_us) - expected).abs() < 1e-9);
        }
    }
}

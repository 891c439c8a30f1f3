//! Measures usage per second, like Kafka's `Rate` over a `WindowedSum`.

use std::collections::VecDeque;

/// The measurement window: the number of samples and their length.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Window {
    pub samples: u64,
    pub sample_ms: u64,
}

impl Window {
    /// How many seconds' worth of its quota an idle client may use at once: all samples but the
    /// current one.
    pub fn burst_seconds(self) -> f64 {
        let whole = self.samples.saturating_sub(1).max(1);
        seconds(whole.saturating_mul(self.sample_ms))
    }

    /// The total length of all samples.
    pub fn length_ms(self) -> u64 {
        self.samples.saturating_mul(self.sample_ms)
    }
}

pub(super) fn seconds(ms: u64) -> f64 {
    ms as f64 / 1000.0
}

/// The usage during one sample, starting at `began_ms`.
#[derive(Debug, Clone, Copy)]
struct Sample {
    began_ms: u64,
    last_ms: u64,
    used: f64,
}

/// The recent usage of one entity. Times may come from any monotonic clock.
#[derive(Debug, Clone, Default)]
pub struct Rate {
    /// Oldest first. Periods without usage have no samples.
    samples: VecDeque<Sample>,
}

impl Rate {
    pub fn add(&mut self, window: Window, now_ms: u64, amount: f64) {
        self.remove_expired(window, now_ms);
        match self.samples.back_mut() {
            Some(last) if now_ms.saturating_sub(last.began_ms) < window.sample_ms => {
                last.last_ms = now_ms;
                last.used += amount;
            }
            _ => self.samples.push_back(Sample {
                began_ms: now_ms,
                last_ms: now_ms,
                used: amount,
            }),
        }
    }

    /// Reverts the last addition, whose usage was rejected.
    pub fn revert(&mut self, amount: f64) {
        if let Some(last) = self.samples.back_mut() {
            last.used -= amount;
        }
    }

    /// Whether nothing was used within the window.
    pub fn is_unused(&self, window: Window, now_ms: u64) -> bool {
        let mut counting = self.samples.iter();
        // Allow for rounding errors. The threshold is below any real usage.
        counting.all(|sample| is_expired(sample, window, now_ms) || sample.used < 1e-6)
    }

    /// How long the client must be throttled until its rate falls to `limit` per second. 0 if it is
    /// within the limit.
    pub fn throttle_ms(&mut self, window: Window, now_ms: u64, limit: f64) -> u64 {
        self.remove_expired(window, now_ms);
        let Some(oldest) = self.samples.front() else {
            return 0;
        };
        let used: f64 = self.samples.iter().map(|sample| sample.used).sum();
        let counted_ms = counted_ms(window, now_ms.saturating_sub(oldest.began_ms));
        // (measured - limit) / limit * window, with measured = used / window.
        let throttle_ms = used / limit * 1000.0 - counted_ms as f64;
        throttle_ms.round().max(0.0) as u64
    }

    fn remove_expired(&mut self, window: Window, now_ms: u64) {
        while let Some(oldest) = self.samples.front()
            && is_expired(oldest, window, now_ms)
        {
            self.samples.pop_front();
        }
    }
}

/// A sample counts while any of its usage is within the window.
fn is_expired(sample: &Sample, window: Window, now_ms: u64) -> bool {
    now_ms.saturating_sub(sample.last_ms) >= window.length_ms()
}

/// The duration by which usage is divided: the time since the oldest sample started, padded with
/// missing earlier samples. Without the padding, a client that has just started would exceed any
/// limit.
fn counted_ms(window: Window, elapsed_ms: u64) -> u64 {
    let complete = elapsed_ms / window.sample_ms.max(1);
    let missing = window.samples.saturating_sub(1).saturating_sub(complete);
    let counted_ms = elapsed_ms.saturating_add(missing.saturating_mul(window.sample_ms));
    counted_ms.max(1)
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    const KAFKA_DEFAULT: Window = Window {
        samples: 11,
        sample_ms: 1000,
    };

    #[test]
    fn ten_seconds_of_a_quota_can_be_used_at_once() {
        let mut rate = Rate::default();
        rate.add(KAFKA_DEFAULT, 5, 10_000.0);
        assert_eq!(rate.throttle_ms(KAFKA_DEFAULT, 5, 1000.0), 0);
        rate.add(KAFKA_DEFAULT, 5, 2000.0);
        assert_eq!(rate.throttle_ms(KAFKA_DEFAULT, 5, 1000.0), 2000);
        rate.revert(2000.0);
        assert_eq!(rate.throttle_ms(KAFKA_DEFAULT, 5, 1000.0), 0);
        assert!(!rate.is_unused(KAFKA_DEFAULT, 11_004) && rate.is_unused(KAFKA_DEFAULT, 11_005));
    }

    /// A reference measurement computed from the full usage history.
    fn measured(window: Window, used: &[(u64, f64)], now_ms: u64) -> Option<(f64, u64)> {
        let mut samples: Vec<Vec<(u64, f64)>> = Vec::new();
        for (at_ms, amount) in used {
            match samples.last_mut() {
                Some(last) if at_ms - last[0].0 < window.sample_ms => last.push((*at_ms, *amount)),
                _ => samples.push(vec![(*at_ms, *amount)]),
            }
        }
        let counts = |sample: &Vec<(u64, f64)>| {
            let (last_ms, _) = sample[sample.len() - 1];
            now_ms - last_ms < window.samples * window.sample_ms
        };
        let counting: Vec<_> = samples.into_iter().filter(counts).collect();
        let mut elapsed_ms = now_ms - counting.first()?[0].0;
        let complete = elapsed_ms / window.sample_ms;
        if complete < window.samples - 1 {
            elapsed_ms += (window.samples - 1 - complete) * window.sample_ms;
        }
        let used = counting.iter().flatten().map(|(_, amount)| amount).sum();
        Some((used, elapsed_ms.max(1)))
    }

    proptest! {
        #[test]
        fn throttle_time_matches_kafkas_formula(
            samples in 1_u64..12,
            sample_ms in prop::sample::select(vec![1_u64, 10, 1000]),
            limit in 1_u32..500,
            steps in prop::collection::vec((0_u64..3000, 0_u32..2000), 1..60),
        ) {
            let window = Window { samples, sample_ms };
            let limit = f64::from(limit);
            let (mut now_ms, mut used, mut rate) = (7, Vec::new(), Rate::default());
            for (wait_ms, amount) in steps {
                now_ms += wait_ms * sample_ms / 1000;
                let amount = f64::from(amount);
                used.push((now_ms, amount));
                rate.add(window, now_ms, amount);
                for later_ms in [0, sample_ms / 2, sample_ms * 4] {
                    let now_ms = now_ms + later_ms;
                    let expected = measured(window, &used, now_ms).map_or(0.0, |(used, over_ms)| {
                        let per_second = used / (over_ms as f64 / 1000.0);
                        ((per_second - limit) / limit * over_ms as f64).max(0.0)
                    });
                    let throttle_ms = rate.clone().throttle_ms(window, now_ms, limit) as f64;
                    prop_assert!((throttle_ms - expected).abs() <= 0.51, "{throttle_ms} for {expected}");
                }
                prop_assert!(rate.samples.len() as u64 <= samples + 1);
            }
        }
    }
}

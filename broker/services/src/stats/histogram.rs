//! A lock-free latency histogram.

use std::sync::atomic::{AtomicU32, Ordering};
use std::time::Duration;

/// Log2 of the buckets per doubling. A percentile is overestimated by at most one eighth.
const SUB_BUCKETS_LOG2: u32 = 3;
const SUB_BUCKETS: u64 = 1 << SUB_BUCKETS_LOG2;
/// Covers up to four minutes.
const DOUBLINGS: u64 = 25;
const BUCKETS: usize = ((DOUBLINGS + 1) * SUB_BUCKETS) as usize;

/// The durations recorded since the last sample.
#[derive(Debug)]
pub struct Histogram([AtomicU32; BUCKETS]);

impl Default for Histogram {
    fn default() -> Histogram {
        Histogram(std::array::from_fn(|_| AtomicU32::new(0)))
    }
}

impl Histogram {
    pub fn record(&self, elapsed: Duration) {
        let us = u64::try_from(elapsed.as_micros()).unwrap_or(u64::MAX);
        self.0[bucket(us)].fetch_add(1, Ordering::Relaxed);
    }

    /// Returns the 50th and 99th percentiles in milliseconds, and resets the histogram.
    pub fn take(&self) -> Option<[f32; 2]> {
        let counts = self
            .0
            .each_ref()
            .map(|count| count.swap(0, Ordering::Relaxed));
        let total: u64 = counts.iter().map(|count| u64::from(*count)).sum();
        let percentile = |percent: u64| {
            let rank = (total * percent).div_ceil(100);
            let mut below = 0;
            let reached = counts.iter().position(|count| {
                below += u64::from(*count);
                below >= rank
            });
            upper_us(reached.unwrap_or(BUCKETS - 1)) as f32 / 1000.0
        };
        (total > 0).then(|| [percentile(50), percentile(99)])
    }
}

/// The first buckets are one microsecond wide. After those, each doubling has the same number of
/// buckets.
fn bucket(us: u64) -> usize {
    if us < SUB_BUCKETS {
        return us as usize;
    }
    let doubling = us.ilog2() - SUB_BUCKETS_LOG2;
    let part = (us >> doubling) - SUB_BUCKETS;
    let bucket = u64::from(doubling + 1) * SUB_BUCKETS + part;
    (bucket as usize).min(BUCKETS - 1)
}

/// The upper bound of a bucket.
fn upper_us(bucket: usize) -> u64 {
    let (doublings, part) = (bucket as u64 / SUB_BUCKETS, bucket as u64 % SUB_BUCKETS);
    match doublings {
        0 => part,
        _ => ((SUB_BUCKETS + part + 1) << (doublings - 1)) - 1,
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    #[test]
    fn take_resets_the_histogram() {
        let histogram = Histogram::default();
        assert_eq!(histogram.take(), None);
        (0..99).for_each(|_| histogram.record(Duration::from_micros(5)));
        histogram.record(Duration::from_secs(3600));
        let [p50, p99] = histogram.take().expect("100 samples");
        assert_eq!((p50, p99), (0.005, 0.005));
        assert_eq!(histogram.take(), None);
    }

    proptest! {
        #[test]
        fn percentiles_are_at_most_an_eighth_too_high(mut all in prop::collection::vec(0..200_000_000u64, 1..200)) {
            let histogram = Histogram::default();
            all.iter().for_each(|us| histogram.record(Duration::from_micros(*us)));
            all.sort_unstable();
            let read = histogram.take().expect("at least one sample");
            for (percent, read) in [50, 99].into_iter().zip(read) {
                let exact = all[(all.len() * percent).div_ceil(100) - 1] as f32 / 1000.0;
                prop_assert!(read >= exact * 0.9999 && read <= exact * 1.126, "{read} for {exact}");
            }
        }
    }
}

//! A token bucket, like Kafka's `TokenBucket`.

use super::rate::{Window, seconds};

/// The remaining tokens of one entity. The quota is exhausted only when tokens are owed, so a large
/// request passes while any are left and the next request waits for it.
#[derive(Debug, Clone, Copy)]
pub struct Bucket {
    /// Negative if tokens are owed.
    tokens: f64,
    at_ms: u64,
    /// The last refill rate, in tokens per second.
    limit: f64,
}

impl Default for Bucket {
    /// A full bucket, whatever its capacity.
    fn default() -> Self {
        Bucket {
            tokens: f64::INFINITY,
            at_ms: 0,
            limit: 0.0,
        }
    }
}

impl Bucket {
    /// Takes `amount`, unless tokens are owed.
    ///
    /// # Errors
    /// Returns the milliseconds until the debt is repaid.
    pub fn try_take(
        &mut self,
        window: Window,
        now_ms: u64,
        limit: f64,
        amount: f64,
    ) -> Result<(), u64> {
        self.refill(window, now_ms, limit);
        if self.tokens < 0.0 {
            return Err(self.throttle_ms(limit).max(1));
        }
        self.tokens -= amount;
        Ok(())
    }

    /// Takes `amount` unconditionally. Returns the milliseconds until no tokens are owed.
    pub fn take(&mut self, window: Window, now_ms: u64, limit: f64, amount: f64) -> u64 {
        self.refill(window, now_ms, limit);
        self.tokens -= amount;
        self.throttle_ms(limit)
    }

    /// Whether the bucket is equivalent to a new one.
    pub fn is_full(&self, window: Window, now_ms: u64) -> bool {
        let mut later = *self;
        later.refill(window, now_ms, self.limit);
        later.tokens >= capacity(window, self.limit)
    }

    fn refill(&mut self, window: Window, now_ms: u64, limit: f64) {
        let new = limit * seconds(now_ms.saturating_sub(self.at_ms));
        self.tokens = (self.tokens + new).min(capacity(window, limit));
        self.at_ms = now_ms.max(self.at_ms);
        self.limit = limit;
    }

    fn throttle_ms(&self, limit: f64) -> u64 {
        (-self.tokens / limit * 1000.0).round().max(0.0) as u64
    }
}

/// The number of tokens in a full bucket.
fn capacity(window: Window, limit: f64) -> f64 {
    seconds(window.length_ms()) * limit
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    const WINDOW: Window = Window {
        samples: 11,
        sample_ms: 1000,
    };

    #[test]
    fn a_large_request_passes_and_delays_the_next_one() {
        let mut bucket = Bucket::default();
        let take =
            |bucket: &mut Bucket, now_ms, amount| bucket.try_take(WINDOW, now_ms, 2.0, amount);
        assert_eq!(take(&mut bucket, 0, 22.0), Ok(()));
        assert_eq!(take(&mut bucket, 0, 10.0), Ok(()), "nothing is owed yet");
        assert_eq!(take(&mut bucket, 1000, 1.0), Err(4000));
        assert_eq!(take(&mut bucket, 5000, 1.0), Ok(()));
        assert_eq!(bucket.take(WINDOW, 5000, 2.0, 1.0), 1000);
        assert!(!bucket.is_full(WINDOW, 16_999) && bucket.is_full(WINDOW, 17_000));
    }

    proptest! {
        /// Compares with a model that refills every millisecond.
        #[test]
        fn refill_matches_a_stepwise_model(
            limit in 1_u32..20,
            steps in prop::collection::vec((0_u64..400, 0_u32..30), 1..40),
        ) {
            let window = Window { samples: 3, sample_ms: 100 };
            let full = f64::from(limit) * 0.3;
            let (mut bucket, mut tokens, mut now_ms) = (Bucket::default(), full, 0);
            for (wait_ms, amount) in steps {
                for _ in 0..wait_ms {
                    tokens = (tokens + f64::from(limit) / 1000.0).min(full);
                }
                now_ms += wait_ms;
                let owed = tokens < -1e-9;
                let taken = bucket.try_take(window, now_ms, limit.into(), amount.into());
                // Near zero, rounding allows either result.
                if tokens.abs() > 1e-9 {
                    prop_assert_eq!(taken.is_err(), owed);
                }
                if taken.is_ok() {
                    tokens -= f64::from(amount);
                }
            }
        }
    }
}

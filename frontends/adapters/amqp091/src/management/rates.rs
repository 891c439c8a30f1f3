//! Computes message rates. The core keeps only totals, so a rate is the change of a total between
//! two requests.

use parking_lot::Mutex;
use serde_json::{Map, Value, json};
use std::collections::HashMap;
use std::time::Duration;
use tidelog_messaging::QueueCounts;
use tidelog_messaging::catalog::QueueId;
use tokio::time::Instant;

/// The minimum time between two samples. Requests in quicker succession get the same rates.
const INTERVAL: Duration = Duration::from_secs(5);
/// The age at which a sample no longer yields a rate, and is removed.
const SAMPLE_AGE_MAX: Duration = Duration::from_secs(600);
const NAMES: [&str; 4] = ["publish", "deliver_get", "ack", "redeliver"];

/// Totals and their rates per second, in the order of `NAMES`.
#[derive(Debug, Clone, Copy, Default, PartialEq)]
pub struct MessageStats {
    totals: [u64; 4],
    rates: [f64; 4],
}

impl MessageStats {
    pub fn add(&mut self, other: &MessageStats) {
        self.totals = std::array::from_fn(|i| self.totals[i].saturating_add(other.totals[i]));
        self.rates = std::array::from_fn(|i| self.rates[i] + other.rates[i]);
    }

    pub fn describe(&self) -> Value {
        let mut fields = Map::new();
        for ((name, total), rate) in NAMES.iter().zip(self.totals).zip(self.rates) {
            fields.insert((*name).to_owned(), json!(total));
            fields.insert(format!("{name}_details"), json!({"rate": rate}));
        }
        fields.into()
    }
}

#[derive(Default)]
struct Samples {
    by_queue: HashMap<QueueId, (Instant, MessageStats)>,
    /// The number of samples at which the old ones are removed.
    prune_at: usize,
}

/// The latest sample of each queue that a client has asked this broker about.
#[derive(Default)]
pub struct Rates(Mutex<Samples>);

impl Rates {
    pub fn observe(&self, queue: QueueId, counts: &QueueCounts, now: Instant) -> MessageStats {
        let delivered = counts.acknowledged + counts.leased + counts.redelivered;
        let totals = [
            counts.published,
            delivered,
            counts.acknowledged,
            counts.redelivered,
        ];
        let mut samples = self.0.lock();
        if samples.by_queue.len() >= samples.prune_at {
            let by_queue = &mut samples.by_queue;
            by_queue.retain(|_, (at, _)| now.duration_since(*at) <= SAMPLE_AGE_MAX);
            samples.prune_at = 2 * samples.by_queue.len() + 64;
        }
        let rates = [0.0; 4];
        let first = (now, MessageStats { totals, rates });
        let sample = samples.by_queue.entry(queue).or_insert(first);
        let age = now.duration_since(sample.0);
        if age > SAMPLE_AGE_MAX {
            *sample = first;
        } else if age >= INTERVAL {
            let change = |i: usize| totals[i].saturating_sub(sample.1.totals[i]) as f64;
            let rates = std::array::from_fn(|i| change(i) / age.as_secs_f64());
            *sample = (now, MessageStats { totals, rates });
        }
        MessageStats { totals, ..sample.1 }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_rate_is_the_change_since_an_earlier_request() {
        let (rates, start) = (Rates::default(), Instant::now());
        let publish_rate = |seconds, published| {
            let counts = QueueCounts {
                published,
                ..QueueCounts::default()
            };
            let stats = rates.observe(QueueId(1), &counts, start + Duration::from_secs(seconds));
            assert_eq!(stats.describe()["publish"], published);
            stats.describe()["publish_details"]["rate"].clone()
        };
        assert_eq!(publish_rate(0, 100), 0.0);
        assert_eq!(publish_rate(10, 150), 5.0);
        assert_eq!(publish_rate(11, 900), 5.0);
        assert_eq!(publish_rate(20, 950), 80.0);
        assert_eq!(publish_rate(1000, 2000), 0.0);
    }
}

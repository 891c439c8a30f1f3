//! Latency samples and their percentiles.

use serde_json::{Value, json};
use std::time::Duration;

/// The reported quantiles and their names.
const QUANTILES: [(&str, f64); 4] = [("p50", 0.5), ("p99", 0.99), ("p99.9", 0.999), ("max", 1.0)];

/// Latency samples for one kind of operation.
#[derive(Debug, Default)]
pub struct Latencies {
    times: Vec<Duration>,
    sorted: bool,
}

impl Latencies {
    pub fn push(&mut self, time: Duration) {
        self.times.push(time);
        self.sorted = false;
    }

    pub fn append(&mut self, other: Latencies) {
        self.times.extend(other.times);
        self.sorted = false;
    }

    /// Sorts the samples, which is required before reading quantiles.
    pub fn sort(&mut self) {
        self.times.sort_unstable();
        self.sorted = true;
    }

    /// The latency in milliseconds at a quantile from 0 to 1, or `None` without samples.
    pub fn quantile_ms(&self, quantile: f64) -> Option<f64> {
        debug_assert!(
            self.sorted || self.times.is_empty(),
            "samples must be sorted first"
        );
        let at = (quantile * self.times.len() as f64) as usize;
        let last = self.times.len().checked_sub(1)?;
        Some(self.times[at.min(last)].as_secs_f64() * 1e3)
    }

    /// `p50 0.51 ms, p99 …`; empty without samples.
    pub fn summary(&self) -> String {
        let values = QUANTILES
            .map(|(name, quantile)| Some(format!("{name} {:.2} ms", self.quantile_ms(quantile)?)));
        values.into_iter().flatten().collect::<Vec<_>>().join(", ")
    }

    pub fn as_json(&self) -> Value {
        let values =
            QUANTILES.map(|(name, quantile)| (name.to_owned(), json!(self.quantile_ms(quantile))));
        Value::Object(values.into_iter().collect())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn quantiles_are_read_from_sorted_samples() {
        let mut latencies = Latencies::default();
        assert_eq!(latencies.quantile_ms(0.5), None);
        assert_eq!(latencies.summary(), "");
        for millis in (1..=50).rev() {
            latencies.push(Duration::from_millis(millis));
        }
        let mut others = Latencies::default();
        for millis in 51..=100 {
            others.push(Duration::from_millis(millis));
        }
        latencies.append(others);
        latencies.sort();
        assert_eq!(latencies.quantile_ms(0.5), Some(51.0));
        assert_eq!(latencies.quantile_ms(0.99), Some(100.0));
        assert_eq!(latencies.quantile_ms(1.0), Some(100.0));
        assert!(latencies.summary().starts_with("p50 51.00 ms, p99 "));
        assert_eq!(latencies.as_json()["max"], 100.0);
    }
}

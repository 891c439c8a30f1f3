//! Compares the brokers' clocks.

use std::ops::RangeInclusive;
use tidelog_broker_api::stats::Finding;

/// Smaller differences hardly affect timestamps, delays and expiry.
const DIFFERENCE_MAX_MS: i64 = 1000;

/// A broker's clock, read at some moment during a request.
pub struct ClockReading {
    pub broker: i32,
    pub time_ms: i64,
    /// The local clock at the request and at its response.
    pub round_trip_ms: RangeInclusive<i64>,
}

/// Reports the two clocks that differ most, if no delay of the requests explains the difference.
pub fn check(readings: &[ClockReading]) -> Option<Finding> {
    let least_offset = |r: &&ClockReading| r.time_ms.saturating_sub(*r.round_trip_ms.end());
    let greatest_offset = |r: &&ClockReading| r.time_ms.saturating_sub(*r.round_trip_ms.start());
    let ahead = readings.iter().max_by_key(least_offset)?;
    let behind = readings.iter().min_by_key(greatest_offset)?;
    let difference_ms = least_offset(&ahead).saturating_sub(greatest_offset(&behind));
    let (ahead, behind) = (ahead.broker, behind.broker);
    (difference_ms > DIFFERENCE_MAX_MS && ahead != behind).then(|| Finding {
        check: "clocks".to_owned(),
        problem: format!(
            "The clock of broker {ahead} is {:.1} s ahead of that of broker {behind}. Timestamps, \
             retention, and the delays and expiry in queues depend on the clocks.",
            difference_ms as f64 / 1000.0
        ),
        remedy: "Synchronize the machines' clocks, for example with chrony.".to_owned(),
        brokers: vec![ahead.min(behind), ahead.max(behind)],
        topics: Vec::new(),
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Each reading is the broker's time, and the duration of a request that began at 10,000.
    fn differing(readings: &[(i64, i64)]) -> Option<Finding> {
        let reading = |(&(time_ms, took_ms), broker): (&(i64, i64), i32)| ClockReading {
            broker,
            time_ms,
            round_trip_ms: 10_000..=10_000 + took_ms,
        };
        check(&readings.iter().zip(1..).map(reading).collect::<Vec<_>>())
    }

    #[test]
    fn the_two_clocks_that_differ_most_are_named() {
        let finding = differing(&[(10_000, 0), (9_300, 2), (10_802, 2)]).expect("a finding");
        assert_eq!(finding.brokers, [2, 3]);
        let expected = "broker 3 is 1.5 s ahead of that of broker 2";
        assert!(finding.problem.contains(expected), "{}", finding.problem);
    }

    #[test]
    fn a_slow_response_is_not_taken_for_a_wrong_clock() {
        assert_eq!(differing(&[(10_000, 0), (11_500, 900)]), None);
        assert_eq!(differing(&[]), None);
    }
}

//! Charts of the last hour for one broker or the whole cluster.

use crate::console::chart::{Chart, Unit};
use crate::stats::{BrokerReport, Metric, Series};

/// Is 1 at each time for which fewer than all `brokers` have a sample, and otherwise 0. A broker keeps
/// its history in memory, so that of a stopped or restarted broker is missing.
fn gaps(reported: &[&BrokerReport], brokers: usize) -> Series {
    let mapped = |series: &Series, map: &dyn Fn(f64) -> f64| Series {
        values: series.values.iter().map(|value| value.map(map)).collect(),
        ..*series
    };
    // Every sample has this metric.
    let samples = all(reported, Metric::Requests).into_iter();
    let samples = Vec::from_iter(samples.map(|series| mapped(series, &|_| 1.0)));
    let counts = Series::sum(&Vec::from_iter(&samples));
    mapped(&counts, &|count| {
        f64::from(u8::from(count < brokers as f64))
    })
}

/// Like [`gaps`], but also for the samples that lack some groups or partitions.
fn lag_gaps(reported: &[&BrokerReport], brokers: usize) -> Series {
    let (of_brokers, mut parts) = (gaps(reported, brokers), all(reported, Metric::LagIsPartial));
    parts.push(&of_brokers);
    Series::max(&parts)
}

/// Whether the latest lags of all `brokers` are known and complete.
pub fn has_complete_lag(reported: &[&BrokerReport], brokers: usize) -> bool {
    lag_gaps(reported, brokers).last() == Some(0.0)
}

/// The main charts of this many `brokers`, of which some may not have reported.
pub fn main(reported: &[&BrokerReport], brokers: usize) -> Vec<Chart> {
    let (gaps, lag_gaps) = (gaps(reported, brokers), lag_gaps(reported, brokers));
    let sum = |metric| Series::sum(&all(reported, metric));
    // Show the slowest broker, because that is what users notice.
    let slowest = |metric| Series::max(&all(reported, metric));
    vec![
        Chart::of(
            "Traffic",
            Unit::BytesPerSecond,
            &[
                ("written", &sum(Metric::BytesWritten)),
                ("read", &sum(Metric::BytesRead)),
            ],
        )
        .with_gaps(&gaps),
        Chart::of(
            "Records",
            Unit::PerSecond,
            &[
                ("written", &sum(Metric::RecordsWritten)),
                ("read", &sum(Metric::RecordsRead)),
            ],
        )
        .with_gaps(&gaps),
        Chart::new("Consumer lag", Unit::Count, &sum(Metric::Lag)).with_gaps(&lag_gaps),
        Chart::of(
            "Produce latency",
            Unit::Milliseconds,
            &[
                ("median", &slowest(Metric::ProduceP50)),
                ("p99", &slowest(Metric::ProduceP99)),
            ],
        )
        .with_gaps(&gaps),
        Chart::of(
            "Fetch latency",
            Unit::Milliseconds,
            &[
                ("median", &slowest(Metric::FetchP50)),
                ("p99", &slowest(Metric::FetchP99)),
            ],
        )
        .with_gaps(&gaps),
        Chart::new("Disk usage", Unit::Bytes, &sum(Metric::StoredBytes)).with_gaps(&gaps),
    ]
}

/// Additional charts for the page of a single broker.
pub fn per_broker(reported: &BrokerReport) -> Vec<Chart> {
    let of = |metric| reported.series.get(&metric).cloned().unwrap_or_default();
    vec![
        Chart::new("Requests", Unit::PerSecond, &of(Metric::Requests)),
        Chart::new("Partitions led", Unit::Count, &of(Metric::LeaderCount)),
    ]
}

fn all<'a>(reported: &[&'a BrokerReport], metric: Metric) -> Vec<&'a Series> {
    let series = reported.iter().map(|reported| reported.series.get(&metric));
    series.flatten().collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_sum_without_the_samples_of_a_broker_is_a_lower_bound() {
        let report = |samples: usize, is_partial: f64| {
            let series = |value: f64| Series {
                end_ms: 100,
                step_ms: 10,
                complete_from_ms: 0,
                values: vec![Some(value); samples],
            };
            let metrics = [
                (Metric::Requests, series(1.0)),
                (Metric::Lag, series(5.0)),
                (Metric::LagIsPartial, series(is_partial)),
            ];
            BrokerReport {
                series: metrics.into(),
                ..BrokerReport::default()
            }
        };
        let (old, restarted, starting) = (report(3, 0.0), report(1, 0.0), report(0, 0.0));
        let lag = |reported: &[&BrokerReport]| main(reported, 2)[2].lines[0].last.clone();
        assert_eq!(
            gaps(&[&old, &restarted], 2).values,
            [1.0, 1.0, 0.0].map(Some)
        );
        assert_eq!(lag(&[&old, &restarted]), "10");
        assert_eq!(lag(&[&old, &starting]), "at least 5");
        assert_eq!(lag(&[&old]), "at least 5");
        assert_eq!(lag(&[&old, &report(3, 1.0)]), "at least 10");
    }
}

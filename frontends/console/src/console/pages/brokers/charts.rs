//! Charts of the last hour for one broker or the whole cluster.

use crate::console::chart::{Chart, Unit};
use crate::stats::{BrokerReport, Cluster, Metric, Series};

/// The main charts of one broker.
pub fn main(reported: &[&BrokerReport]) -> Vec<Chart> {
    with_lag(reported, &Series::sum(&all(reported, Metric::Lag)))
}

/// The main charts of the cluster. Each broker keeps the history of its own groups, so the total lag is
/// unknown for the time in which a broker without a report was serving.
pub fn of_cluster(cluster: &Cluster, reported: &[&BrokerReport]) -> Vec<Chart> {
    let mut lag = Series::sum(&all(reported, Metric::Lag));
    let missing = cluster.brokers.len() - reported.len();
    if cluster.has_lost_majority {
        lag = Series::default();
    } else if missing > 0 {
        let unreachable = Series::max(&all(reported, Metric::UnreachableBrokers));
        keep_since_outage(&mut lag, &unreachable, missing);
    }
    with_lag(reported, &lag)
}

/// Keeps only the latest values, at which `missing` brokers were unreachable already.
fn keep_since_outage(series: &mut Series, unreachable: &Series, missing: usize) {
    let counts = unreachable.values.iter().rev().flatten();
    let known = counts.take_while(|count| **count >= missing as f64).count();
    let earlier = series.values.iter_mut().rev().skip(known);
    earlier.for_each(|value| *value = None);
}

fn with_lag(reported: &[&BrokerReport], lag: &Series) -> Vec<Chart> {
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
        ),
        Chart::of(
            "Records",
            Unit::PerSecond,
            &[
                ("written", &sum(Metric::RecordsWritten)),
                ("read", &sum(Metric::RecordsRead)),
            ],
        ),
        Chart::new("Consumer lag", Unit::Count, lag),
        Chart::of(
            "Produce latency",
            Unit::Milliseconds,
            &[
                ("median", &slowest(Metric::ProduceP50)),
                ("p99", &slowest(Metric::ProduceP99)),
            ],
        ),
        Chart::of(
            "Fetch latency",
            Unit::Milliseconds,
            &[
                ("median", &slowest(Metric::FetchP50)),
                ("p99", &slowest(Metric::FetchP99)),
            ],
        ),
        Chart::new("Disk usage", Unit::Bytes, &sum(Metric::StoredBytes)),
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
    fn the_lag_before_the_loss_of_a_broker_is_unknown() {
        let series = |values: [f64; 4]| Series {
            values: values.map(Some).into(),
            ..Series::default()
        };
        let mut lag = series([0.0, 0.0, 70.0, 80.0]);
        keep_since_outage(&mut lag, &series([1.0, 0.0, 1.0, 1.0]), 1);
        assert_eq!(lag.values, [None, None, Some(70.0), Some(80.0)]);
    }
}

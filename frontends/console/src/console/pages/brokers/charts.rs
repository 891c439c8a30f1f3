//! Charts of the last hour for one broker or the whole cluster.

use crate::console::chart::{Chart, Unit};
use crate::stats::{BrokerReport, Metric, Series};

/// The main charts.
pub fn main(reported: &[&BrokerReport]) -> Vec<Chart> {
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
        Chart::new("Consumer lag", Unit::Count, &sum(Metric::Lag)),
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

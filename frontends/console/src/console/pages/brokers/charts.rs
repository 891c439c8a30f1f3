//! Charts of the last hour for one broker or the whole cluster.

use crate::console::chart::{Chart, Unit};
use crate::figures::{Figure, Series, Told};

/// The main charts.
pub fn main(told: &[&Told]) -> Vec<Chart> {
    let sum = |figure| Series::sum(&all(told, figure));
    // Show the slowest broker, because that is what users notice.
    let slowest = |figure| Series::max(&all(told, figure));
    vec![
        Chart::of(
            "Traffic",
            Unit::BytesPerSecond,
            &[
                ("written", &sum(Figure::BytesWritten)),
                ("read", &sum(Figure::BytesRead)),
            ],
        ),
        Chart::of(
            "Records",
            Unit::PerSecond,
            &[
                ("written", &sum(Figure::RecordsWritten)),
                ("read", &sum(Figure::RecordsRead)),
            ],
        ),
        Chart::new("Consumer lag", Unit::Count, &sum(Figure::Lag)),
        Chart::of(
            "Produce latency",
            Unit::Milliseconds,
            &[
                ("median", &slowest(Figure::ProduceP50)),
                ("p99", &slowest(Figure::ProduceP99)),
            ],
        ),
        Chart::of(
            "Fetch latency",
            Unit::Milliseconds,
            &[
                ("median", &slowest(Figure::FetchP50)),
                ("p99", &slowest(Figure::FetchP99)),
            ],
        ),
        Chart::new("Disk usage", Unit::Bytes, &sum(Figure::Stored)),
    ]
}

/// Additional charts for the page of a single broker.
pub fn more(told: &Told) -> Vec<Chart> {
    let of = |figure| told.series.get(&figure).cloned().unwrap_or_default();
    vec![
        Chart::new("Requests", Unit::PerSecond, &of(Figure::Requests)),
        Chart::new("Partitions led", Unit::Count, &of(Figure::Led)),
    ]
}

fn all<'a>(told: &[&'a Told], figure: Figure) -> Vec<&'a Series> {
    let series = told.iter().map(|told| told.series.get(&figure));
    series.flatten().collect()
}

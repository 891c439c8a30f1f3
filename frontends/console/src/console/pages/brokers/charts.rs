//! The last hour of one broker, or of all together.

use crate::console::chart::{Chart, Unit};
use crate::figures::{Figure, Series, Told};

/// What matters most.
pub fn main(told: &[&Told]) -> Vec<Chart> {
    let sum = |figure| Series::sum(&all(told, figure));
    // The slowest broker is what people notice.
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

/// What is of interest where one broker is looked at.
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

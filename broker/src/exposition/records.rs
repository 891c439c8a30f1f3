//! Consumer lag and topic write rates. The broker tracks only the top groups and topics, which
//! bounds the number of series.

use super::quotas::escaped;
use std::fmt::{Display, Write as _};
use tidelog_broker_metadata::metadata::MetadataImage;
use tidelog_broker_services::stats::Stats;

/// Name, help text, label.
type Gauge = (&'static str, &'static str, &'static str);

const LAG: Gauge = (
    "consumer_group_lag",
    "Lag in records of the consumer groups that are furthest behind, reported by their \
     coordinator",
    "group",
);
const RECORDS: Gauge = (
    "topic_records_written_per_second",
    "Records written to the busiest topics, in partitions led by this broker",
    "topic",
);
const BYTES: Gauge = (
    "topic_bytes_written_per_second",
    "Stored bytes written to the busiest topics, in partitions led by this broker",
    "topic",
);
#[cfg(test)]
pub const METRICS: [Gauge; 3] = [LAG, RECORDS, BYTES];

pub fn render(text: &mut String, stats: &Stats, image: &MetadataImage) {
    let (busiest, most_lagging) = stats.top(image);
    let lags = most_lagging.iter().map(|lag| (&*lag.group, lag.records));
    write(text, LAG, lags);
    let records = busiest.iter().map(|t| (&*t.topic, t.records));
    write(text, RECORDS, records);
    let bytes = busiest.iter().map(|t| (&*t.topic, t.bytes));
    write(text, BYTES, bytes);
}

fn write<'a, N: Display>(
    text: &mut String,
    (name, help, label): Gauge,
    values: impl Iterator<Item = (&'a str, N)>,
) {
    let mut values = values.peekable();
    if values.peek().is_some() {
        let _ = writeln!(
            text,
            "# HELP tidelog_{name} {help}.\n# TYPE tidelog_{name} gauge"
        );
    }
    for (of, value) in values {
        let of = escaped(of);
        let _ = writeln!(text, "tidelog_{name}{{{label}=\"{of}\"}} {value}");
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn metrics_without_series_are_omitted() {
        let mut text = String::new();
        write(&mut text, LAG, std::iter::empty::<(&str, i64)>());
        assert_eq!(text, "");
        write(&mut text, LAG, [("a\"b", 5), ("c", 2)].into_iter());
        let (head, series) = text.split_once("gauge\n").expect("a type");
        assert!(head.ends_with("# TYPE tidelog_consumer_group_lag "));
        let expected = "tidelog_consumer_group_lag{group=\"a\\\"b\"} 5\n\
                        tidelog_consumer_group_lag{group=\"c\"} 2\n";
        assert_eq!(series, expected);
    }
}

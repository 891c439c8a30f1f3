//! Consumer lag and topic write rates. The broker tracks only the top groups and topics, which
//! bounds the number of series.

use tidelog_broker_metadata::metadata::MetadataImage;
use tidelog_broker_services::metrics::scrape::MetricType::Gauge;
use tidelog_broker_services::metrics::scrape::{Descriptor, Labels, Scrape};
use tidelog_broker_services::stats::Stats;

const LAG: Descriptor = (
    "consumer_group_lag",
    Gauge,
    "Lag in records of the consumer groups that are furthest behind, reported by their \
     coordinator",
);
const RECORDS: Descriptor = (
    "topic_records_written_per_second",
    Gauge,
    "Records written to the busiest topics, in partitions led by this broker",
);
const BYTES: Descriptor = (
    "topic_bytes_written_per_second",
    Gauge,
    "Stored bytes written to the busiest topics, in partitions led by this broker",
);
#[cfg(test)]
pub const METRICS: [Descriptor; 3] = [LAG, RECORDS, BYTES];

pub fn collect(scrape: &mut Scrape, stats: &Stats, image: &MetadataImage) {
    let (busiest, most_lagging) = stats.top(image);
    let lags = most_lagging.iter();
    scrape.add(
        LAG,
        lags.map(|lag| (Labels::of("group", &lag.group), lag.records as f64)),
    );
    let rate = |topic: &str, rate: f32| (Labels::of("topic", topic), f64::from(rate));
    scrape.add(
        RECORDS,
        busiest.iter().map(|of| rate(&of.topic, of.records)),
    );
    scrape.add(BYTES, busiest.iter().map(|of| rate(&of.topic, of.bytes)));
}

//! The metrics that are read for one scrape, as a collector of `prometheus-client`.

pub use super::labels::Labels;
pub use prometheus_client::metrics::MetricType;

use prometheus_client::collector::Collector;
use prometheus_client::encoding::{DescriptorEncoder, MetricEncoder, NoLabelSet, text};
use prometheus_client::registry::Registry;
use std::collections::BTreeMap;
use std::fmt;

const PREFIX: &str = "tidelog_";

/// A metric's name without its prefix and `_total`, its type, and its help text.
pub type Descriptor<'a> = (&'a str, MetricType, &'a str);

/// The parts of a [`Descriptor`], and the function that reads the value from a source.
pub type Metric<S, V = u64> = (&'static str, MetricType, &'static str, fn(&S) -> V);

/// The value of one series.
#[derive(Debug, Clone)]
pub enum Value {
    Number(f64),
    /// Each bucket has its upper bound and its own count. The last bound is infinite.
    Histogram {
        sum: f64,
        buckets: Vec<(f64, u64)>,
    },
}

impl From<f64> for Value {
    fn from(number: f64) -> Value {
        Value::Number(number)
    }
}

impl From<u64> for Value {
    fn from(number: u64) -> Value {
        Value::Number(number as f64)
    }
}

impl Value {
    /// Combines two series. Gauges yield their maximum, so that an alert on any of them still fires.
    fn merge(&mut self, kind: MetricType, other: &Value) {
        match (self, other) {
            (Value::Number(own), Value::Number(other)) => match kind {
                MetricType::Counter => *own += other,
                _ => *own = own.max(*other),
            },
            (
                Value::Histogram { sum, buckets },
                Value::Histogram {
                    sum: added,
                    buckets: others,
                },
            ) => {
                *sum += added;
                for (own, other) in buckets.iter_mut().zip(others) {
                    own.1 += other.1;
                }
            }
            _ => {}
        }
    }

    /// Encodes a whole number without a fraction, because scripts parse counts as integers.
    fn encode(&self, kind: MetricType, encoder: &mut MetricEncoder<'_>) -> fmt::Result {
        let number = match self {
            Value::Number(number) => *number,
            Value::Histogram { sum, buckets } => {
                let count = buckets.iter().map(|(_, count)| count).sum();
                return encoder.encode_histogram::<NoLabelSet>(*sum, count, buckets, None);
            }
        };
        match (kind, (number as i64) as f64 == number) {
            (MetricType::Counter, true) => {
                encoder.encode_counter::<NoLabelSet, _, u64>(&(number as u64), None)
            }
            (MetricType::Counter, false) => {
                encoder.encode_counter::<NoLabelSet, _, u64>(&number, None)
            }
            (_, true) => encoder.encode_gauge(&(number as i64)),
            (_, false) => encoder.encode_gauge(&number),
        }
    }
}

#[derive(Debug)]
struct Family {
    name: String,
    kind: MetricType,
    help: String,
    series: Vec<(Labels, Value)>,
}

/// The metrics of one scrape, in the order in which they were added. A metric without a series is
/// omitted.
#[derive(Debug, Default)]
pub struct Scrape {
    families: Vec<Family>,
}

impl Scrape {
    /// Adds a metric of the broker.
    pub fn add<V: Into<Value>>(
        &mut self,
        descriptor: Descriptor<'_>,
        series: impl IntoIterator<Item = (Labels, V)>,
    ) {
        self.add_with_prefix(PREFIX, descriptor, series);
    }

    pub fn add_with_prefix<V: Into<Value>>(
        &mut self,
        prefix: &str,
        (name, kind, help): Descriptor<'_>,
        series: impl IntoIterator<Item = (Labels, V)>,
    ) {
        let series = series.into_iter();
        let series = Vec::from_iter(series.map(|(labels, value)| (labels, value.into())));
        if !series.is_empty() {
            self.families.push(Family {
                name: format!("{prefix}{name}"),
                kind,
                help: format!("{help}."),
                series,
            });
        }
    }

    /// Adds metrics of the broker that have one series for each source.
    pub fn read<'a, S: 'a, V: Into<Value>>(
        &mut self,
        metrics: &[Metric<S, V>],
        sources: impl IntoIterator<Item = (Labels, &'a S)>,
    ) {
        let sources = Vec::from_iter(sources);
        for &(name, kind, help, read) in metrics {
            let series = sources
                .iter()
                .map(|(labels, source)| (labels.clone(), read(source)));
            self.add((name, kind, help), series);
        }
    }

    /// Removes all other labels, and merges the series that differed only in those.
    pub fn keep_labels(&mut self, names: &[&str]) {
        for family in &mut self.families {
            let mut merged = BTreeMap::<Labels, Value>::new();
            for (labels, value) in family.series.drain(..) {
                let kept = labels.iter().filter(|(name, _)| names.contains(name));
                let kept = kept.fold(Labels::NONE, |all, (name, text)| all.and(name, text));
                merged
                    .entry(kept)
                    .and_modify(|own| own.merge(family.kind, &value))
                    .or_insert(value);
            }
            family.series.extend(merged);
        }
    }

    /// Encodes the metrics in the OpenMetrics text format, with the marker that ends a page.
    pub fn into_text(self) -> String {
        let mut registry = Registry::default();
        registry.register_collector(Box::new(self));
        let mut page = String::new();
        text::encode(&mut page, &registry).expect("writing to a string cannot fail");
        page
    }
}

impl Collector for Scrape {
    fn encode(&self, mut encoder: DescriptorEncoder<'_>) -> fmt::Result {
        for family in &self.families {
            let kind = family.kind;
            let mut metric = encoder.encode_descriptor(&family.name, &family.help, None, kind)?;
            for (labels, value) in &family.series {
                if *labels == Labels::NONE {
                    value.encode(kind, &mut metric)?;
                } else {
                    value.encode(kind, &mut metric.encode_family(labels)?)?;
                }
            }
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn series_without_their_labels_are_merged() {
        let mut scrape = Scrape::default();
        let series = [("a", 2.0), ("b", 3.0)];
        let series =
            series.map(|(topic, value)| (Labels::of("topic", topic).and("how", "x"), value));
        scrape.add(("lag", MetricType::Gauge, "Help"), series.clone());
        scrape.add(("read", MetricType::Counter, "Help"), series);
        scrape.keep_labels(&["how"]);
        let text = scrape.into_text();
        let lines = Vec::from_iter(text.lines().filter(|line| !line.starts_with('#')));
        assert_eq!(
            lines,
            [
                "tidelog_lag{how=\"x\"} 3",
                "tidelog_read_total{how=\"x\"} 5"
            ]
        );
    }

    #[test]
    fn series_are_encoded_and_empty_metrics_are_omitted() {
        let mut scrape = Scrape::default();
        scrape.add::<u64>(("empty", MetricType::Gauge, "Help"), []);
        let labels = Labels::of("user", "a\"\0\n").and("client_id", "");
        scrape.add(
            ("new", MetricType::Counter, "Help"),
            [(Labels::NONE, 3.0), (labels, 1.5)],
        );
        assert_eq!(
            scrape.into_text(),
            "# HELP tidelog_new Help.\n# TYPE tidelog_new counter\n\
             tidelog_new_total 3\n\
             tidelog_new_total{user=\"a\\\"\u{fffd}\\n\",client_id=\"\"} 1.5\n\
             # EOF\n"
        );
    }
}

//! Converts client metrics into the series exposed on `/metrics`.

use super::otlp::{KeyValue, Metric, MetricsData, Temporality};
use crate::metrics::scrape::{self, MetricType, Scrape};
use std::collections::BTreeMap;
use std::sync::Arc;

/// The prefix of Kafka's standard client metrics. Other metrics get a prefix that separates them
/// from the broker's own.
const KAFKA_PREFIX: &str = "org_apache_kafka_";
const CLIENT_PREFIX: &str = "client_";
/// Maximum size of a series' name and labels.
const MAX_SERIES_BYTES: usize = 2048;

/// In output order.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Kind {
    Counter,
    Gauge,
}

/// A metric family. A counter's name omits the `_total` suffix of its series.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
struct Family {
    name: String,
    kind: Kind,
}

/// Replaces everything except letters and digits with underscores.
fn sanitize(text: &str) -> String {
    let sanitize = |c: char| if c.is_ascii_alphanumeric() { c } else { '_' };
    text.chars().map(sanitize).collect()
}

impl Family {
    fn of(metric: &str, kind: Kind) -> Family {
        let mut name = sanitize(metric);
        if !name.starts_with(KAFKA_PREFIX) {
            name.insert_str(0, CLIENT_PREFIX);
        }
        if kind == Kind::Counter && name.ends_with("_total") {
            name.truncate(name.len() - "_total".len());
        }
        Family { name, kind }
    }
}

/// Labels with unique names.
#[derive(Debug, Clone, Default)]
pub struct Labels {
    pairs: scrape::Labels,
    names: Vec<String>,
}

impl Labels {
    /// Adds a label, unless its name is taken or the labels are already too long.
    pub fn add(&mut self, name: &str, value: &str) {
        let mut name = sanitize(name);
        // Prometheus reserves names that start with two underscores.
        if !name.starts_with(|c: char| c.is_ascii_alphabetic()) {
            name.insert_str(0, "attribute_");
        }
        if value.is_empty() || self.pairs.bytes() > MAX_SERIES_BYTES || self.names.contains(&name) {
            return;
        }
        self.pairs.push(&name, value);
        self.names.push(name);
    }

    /// Runs `work` with these attributes added temporarily.
    fn with<T>(&mut self, attributes: &[KeyValue], work: impl FnOnce(&mut Labels) -> T) -> T {
        let (bytes, names) = (self.pairs.bytes(), self.names.len());
        for attribute in attributes {
            let value = attribute.value.as_ref();
            let value = value.map_or(String::new(), ToString::to_string);
            self.add(&attribute.key, &value);
        }
        let done = work(self);
        self.pairs.truncate(bytes);
        self.names.truncate(names);
        done
    }
}

/// The series of one client's latest push.
#[derive(Debug, Default)]
pub struct Series {
    /// Values by labels.
    families: BTreeMap<Family, BTreeMap<scrape::Labels, f64>>,
    pub count: usize,
}

/// The result of converting a push.
pub struct Conversion {
    pub series: Series,
    /// The number of series dropped because of the count or size limit.
    pub dropped: u64,
}

impl Series {
    /// Converts a push into at most `max_count` series. `client` has the client's labels, and
    /// `before` its previous series.
    pub fn read(
        sent: &MetricsData,
        mut client: Labels,
        before: &Series,
        max_count: usize,
    ) -> Conversion {
        let mut read = Conversion {
            series: Series::default(),
            dropped: 0,
        };
        for resource in &sent.resource_metrics {
            let attributes = resource.resource.as_ref().map(|r| &r.attributes[..]);
            client.with(attributes.unwrap_or_default(), |labels| {
                for metric in resource.scope_metrics.iter().flat_map(|s| &s.metrics) {
                    read.metric(metric, labels, before, max_count);
                }
            });
        }
        read
    }
}

impl Conversion {
    fn metric(&mut self, metric: &Metric, labels: &mut Labels, before: &Series, max_count: usize) {
        let (kind, points, is_delta) = if let Some(gauge) = &metric.gauge {
            (Kind::Gauge, &gauge.data_points, false)
        } else if let Some(sum) = &metric.sum {
            let kind = if sum.is_monotonic {
                Kind::Counter
            } else {
                Kind::Gauge
            };
            let is_delta = sum.temporality() == Temporality::Delta;
            (kind, &sum.data_points, is_delta)
        } else {
            self.dropped += 1;
            return;
        };
        let family = Family::of(&metric.name, kind);
        // The broker requests cumulative sums, but some clients may only support deltas.
        let before = before.families.get(&family).filter(|_| is_delta);
        for point in points {
            let value = point.as_double.or(point.as_int.map(|n| n as f64));
            // The Java client sends NaN for undefined values, such as an average over zero
            // requests.
            let is_value = |v: &f64| !v.is_nan() && (kind == Kind::Gauge || *v >= 0.0);
            let Some(value) = value.filter(is_value) else {
                continue;
            };
            if self.series.count >= max_count {
                self.dropped += 1;
                continue;
            }
            labels.with(&point.attributes, |labels| {
                let before = before.and_then(|b| b.get(&labels.pairs));
                self.insert(&family, &labels.pairs, value + before.unwrap_or(&0.0));
            });
        }
    }

    fn insert(&mut self, family: &Family, labels: &scrape::Labels, value: f64) {
        if family.name.len() + labels.bytes() > MAX_SERIES_BYTES {
            self.dropped += 1;
            return;
        }
        let values = self.series.families.entry(family.clone()).or_default();
        if values.insert(labels.clone(), value).is_none() {
            self.series.count += 1;
        }
    }
}

/// Adds the series of all clients.
pub fn collect(clients: &[Arc<Series>], scrape: &mut Scrape) {
    let mut families: BTreeMap<&Family, Vec<&BTreeMap<scrape::Labels, f64>>> = BTreeMap::new();
    for (family, values) in clients.iter().flat_map(|c| &c.families) {
        families.entry(family).or_default().push(values);
    }
    for (family, clients) in &families {
        let name = &family.name;
        let kind = match family.kind {
            Kind::Counter => MetricType::Counter,
            Kind::Gauge => MetricType::Gauge,
        };
        if family.kind == Kind::Gauge {
            // A metric name can have only one type.
            let counter = Family {
                name: name.strip_suffix("_total").unwrap_or(name).to_owned(),
                kind: Kind::Counter,
            };
            if families.contains_key(&counter) {
                continue;
            }
        }
        let series = clients.iter().copied().flatten();
        let series = series.map(|(labels, value)| (labels.clone(), *value));
        scrape.add_with_prefix(
            "",
            (name, kind, "A metric that clients have pushed"),
            series,
        );
    }
}

#[cfg(test)]
pub mod tests;

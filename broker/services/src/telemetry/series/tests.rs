use super::*;
use crate::telemetry::otlp::{
    AnyValue, Gauge, NumberDataPoint, Resource, ResourceMetrics, ScopeMetrics, Sum, Value,
};
use proptest::prelude::*;
use prost::Message as _;

/// A counter and a gauge, each with a resource attribute, as encoded by Kafka's Java client.
pub const JAVA_PAYLOAD: &str = "\
    0a6a0a140a120a0b636c69656e745f7261636b12030a0162125212500a2b6f72672e6170616368652e6b6166\
    6b612e70726f64756365722e7265636f72642e73656e642e746f74616c3a210a1b1105000000000000001907\
    00000000000000210000000000002840100218010a790a140a120a0b636c69656e745f7261636b12030a0162\
    1261125f0a326f72672e6170616368652e6b61666b612e70726f64756365722e6e6f64652e72657175657374\
    2e6c6174656e63792e6d61782a290a271907000000000000003103000000000000003a130a076e6f64655f69\
    6412080a066e6f64652d31\
";

pub fn bytes_of(digits: &str) -> Vec<u8> {
    let digits = digits.as_bytes().chunks(2);
    let byte = |d: &[u8]| u8::from_str_radix(std::str::from_utf8(d).expect("ASCII"), 16);
    digits.map(|d| byte(d).expect("digits")).collect()
}

fn attribute(key: &str, value: &str) -> KeyValue {
    KeyValue {
        key: key.to_owned(),
        value: Some(AnyValue {
            value: Some(Value::String(value.to_owned())),
        }),
    }
}

fn point(value: f64, attributes: Vec<KeyValue>) -> NumberDataPoint {
    NumberDataPoint {
        as_double: Some(value),
        as_int: None,
        attributes,
    }
}

fn gauge(name: &str, data_points: Vec<NumberDataPoint>) -> Metric {
    Metric {
        name: name.to_owned(),
        gauge: Some(Gauge { data_points }),
        sum: None,
    }
}

fn counter(name: &str, value: f64, temporality: Temporality) -> Metric {
    Metric {
        name: name.to_owned(),
        gauge: None,
        sum: Some(Sum {
            data_points: vec![point(value, Vec::new())],
            temporality: temporality.into(),
            is_monotonic: true,
        }),
    }
}

fn data(attributes: Vec<KeyValue>, metrics: Vec<Metric>) -> MetricsData {
    MetricsData {
        resource_metrics: vec![ResourceMetrics {
            resource: Some(Resource { attributes }),
            scope_metrics: vec![ScopeMetrics { metrics }],
        }],
    }
}

fn client(id: &str) -> Labels {
    let mut labels = Labels::default();
    labels.add("client_id", id);
    labels
}

fn read(sent: &MetricsData) -> Conversion {
    Series::read(sent, client("c"), &Series::default(), 100)
}

/// The types and the series, without the other comments.
pub fn text_of(scrape: Scrape) -> String {
    let text = scrape.into_text();
    let is_kept = |line: &&str| line.starts_with("# TYPE ") || !line.starts_with('#');
    text.split_inclusive('\n').filter(is_kept).collect()
}

fn rendered(series: Series) -> String {
    let mut scrape = Scrape::default();
    collect(&[Arc::new(series)], &mut scrape);
    text_of(scrape)
}

#[test]
fn renders_the_java_clients_payload() {
    let sent = MetricsData::decode(&bytes_of(JAVA_PAYLOAD)[..]).expect("valid");
    let text = "# TYPE org_apache_kafka_producer_node_request_latency_max gauge\n\
        org_apache_kafka_producer_node_request_latency_max\
        {client_id=\"c\",client_rack=\"b\",node_id=\"node-1\"} 3\n\
        # TYPE org_apache_kafka_producer_record_send counter\n\
        org_apache_kafka_producer_record_send_total{client_id=\"c\",client_rack=\"b\"} 12\n";
    assert_eq!(rendered(read(&sent).series), text);
}

#[test]
fn delta_sums_are_accumulated() {
    let send = |before: &Series, value, temporality| {
        let sent = data(Vec::new(), vec![counter("sent", value, temporality)]);
        Series::read(&sent, client("c"), before, 100).series
    };
    let first = send(&Series::default(), 5.0, Temporality::Delta);
    let second = send(&first, 2.0, Temporality::Delta);
    assert!(rendered(second).contains("client_sent_total{client_id=\"c\"} 7\n"));
    let all = send(&first, 2.0, Temporality::Cumulative);
    assert!(rendered(all).contains("client_sent_total{client_id=\"c\"} 2\n"));
}

#[test]
fn invalid_oversized_and_excess_series_are_dropped() {
    let label = |value: &str| vec![attribute("a", value)];
    let points = vec![
        point(f64::NAN, label("none")),
        point(1.0, label(&"long".repeat(MAX_SERIES_BYTES / 4))),
        point(f64::INFINITY, label("first")),
        point(2.0, label("first")),
        point(f64::NEG_INFINITY, label("second")),
        point(4.0, label("third")),
    ];
    let sent = data(Vec::new(), vec![gauge("g", points), Metric::default()]);
    let read = Series::read(&sent, client("c"), &Series::default(), 2);
    assert_eq!((read.series.count, read.dropped), (2, 3));
    let text = "# TYPE client_g gauge\n\
        client_g{client_id=\"c\",a=\"first\"} 2\n\
        client_g{client_id=\"c\",a=\"second\"} -inf\n";
    assert_eq!(rendered(read.series), text);
}

/// Label names and values.
type Pairs = Vec<(String, String)>;

/// Parses an OpenMetrics line into its name, labels and value.
fn parse(line: &str) -> Option<(String, Pairs, f64)> {
    let is_name = |name: &str| {
        let mut chars = name.chars();
        chars.next().is_some_and(|c| c.is_ascii_alphabetic())
            && chars.all(|c| c.is_ascii_alphanumeric() || c == '_')
    };
    let Some((name, mut rest)) = line.split_once('{') else {
        let (name, value) = line.split_once(' ').filter(|(name, _)| is_name(name))?;
        return Some((name.to_owned(), Vec::new(), value.parse().ok()?));
    };
    let mut labels = Vec::new();
    while !rest.starts_with('}') {
        let (label, after) = rest.trim_start_matches(',').split_once("=\"")?;
        let mut value = String::new();
        let mut chars = after.chars();
        loop {
            match chars.next()? {
                '"' => break,
                '\\' => value.push(match chars.next()? {
                    'n' => '\n',
                    c @ ('\\' | '"') => c,
                    _ => return None,
                }),
                c => value.push(c),
            }
        }
        is_name(label).then_some(())?;
        labels.push((label.to_owned(), value));
        rest = chars.as_str();
    }
    is_name(name).then_some(())?;
    Some((
        name.to_owned(),
        labels,
        rest.strip_prefix("} ")?.parse().ok()?,
    ))
}

proptest! {
    /// Client-supplied text cannot escape its label value or impersonate the broker's own metrics.
    #[test]
    fn client_text_cannot_inject_series(
        names in prop::collection::vec("(tidelog[._])?[a.b_]{0,2}(_total|\\PC)?", 1..4),
        keys in prop::collection::vec("client_id|__name__|[a.b_]{0,2}|\\PC", 0..4),
        texts in prop::collection::vec("([,=\"{}\\\\\n\u{0}]|\\PC){0,6}", 8),
        is_counter in prop::collection::vec(any::<bool>(), 4),
    ) {
        let attributes = keys.iter().zip(&texts).map(|(key, text)| attribute(key, text)).collect();
        let metrics = names.iter().zip(&is_counter).map(|(name, is_counter)| {
            if *is_counter {
                counter(name, 1.0, Temporality::Cumulative)
            } else {
                gauge(name, vec![point(1.0, Vec::new())])
            }
        });
        let sent = data(attributes, metrics.collect());
        let id = &texts[7];
        let series = Series::read(&sent, client(id), &Series::default(), 100).series;
        let text = rendered(series);
        let mut families = Vec::new();
        for line in text.lines() {
            if let Some(family) = line.strip_prefix("# TYPE ") {
                let name = family.split(' ').next().expect("a name").to_owned();
                prop_assert!(!families.contains(&name), "{}", text);
                families.push(name);
                continue;
            }
            let (name, labels, value) = parse(line).expect(line);
            prop_assert!(name.starts_with(CLIENT_PREFIX) || name.starts_with(KAFKA_PREFIX));
            let base = |name: &str| name.strip_suffix("_total").unwrap_or(name).to_owned();
            prop_assert_eq!(base(&name), base(families.last().expect("a type")));
            prop_assert_eq!(value, 1.0);
            let is_odd = |c: char| c.is_control() && c != '\n';
            let plain = |text: &str| text.replace(is_odd, "\u{fffd}");
            for (at, (label, value)) in labels.iter().enumerate() {
                prop_assert!(labels[..at].iter().all(|(other, _)| other != label), "{}", line);
                prop_assert!(texts.iter().any(|t| plain(t) == *value), "{}", line);
            }
            let rendered = labels.iter().find(|(label, _)| label == "client_id");
            prop_assert!(id.is_empty() || rendered.is_some_and(|(_, value)| *value == plain(id)));
        }
    }
}

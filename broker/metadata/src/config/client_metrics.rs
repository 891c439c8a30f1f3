//! Parses client metrics subscriptions (KIP-714), with Kafka's validation and error messages
//! (`ClientMetricsConfigs`).

use super::table::client_metrics::{INTERVAL_MS, MATCH, METRICS};
use super::table::{CLIENT_METRICS, TopicSetting};
use super::validate::{client_metrics_setting, nearest};
use crate::api_error::ApiError;
use kafka_protocol::error::ResponseError;
use regex::{Regex, RegexBuilder};
use std::collections::{BTreeMap, BTreeSet};

/// The client attributes that a subscription can match.
const SELECTORS: [&str; 6] = [
    "client_id",
    "client_instance_id",
    "client_software_name",
    "client_software_version",
    "client_source_address",
    "client_source_port",
];
/// Memory limit for one compiled regular expression.
const REGEX_BYTES_MAX: usize = 1 << 20;
const INTERVAL_MS_MIN: i32 = 100;
const INTERVAL_MS_MAX: i32 = 3_600_000;

/// The metrics that matching clients are asked to push.
#[derive(Debug, Clone)]
pub struct Subscription {
    /// Metric name prefixes; `*` for all metrics.
    pub metrics: Vec<String>,
    pub interval_ms: i32,
    /// Regular expressions by client attribute.
    selectors: BTreeMap<String, Regex>,
}

impl Subscription {
    /// Parses the explicitly set settings of a subscription.
    ///
    /// # Errors
    /// Fails on the first invalid setting, with Kafka's error code.
    pub fn parse(settings: &BTreeMap<String, String>) -> Result<Subscription, ApiError> {
        let unknown = settings
            .keys()
            .find(|s| client_metrics_setting(s).is_none());
        if let Some(name) = unknown {
            let hint = nearest(name, CLIENT_METRICS.iter().map(|s| s.name))
                .map_or(String::new(), |n| format!("; did you mean {n}?"));
            return Err(ApiError::new(
                ResponseError::InvalidRequest,
                format!("Unknown client metrics configuration: {name}{hint}"),
            ));
        }
        let selectors = parse_list(settings, &MATCH)?;
        let selectors = selectors.iter().map(|pair| selector(pair));
        Ok(Subscription {
            metrics: parse_list(settings, &METRICS)?,
            interval_ms: interval_ms(settings)?,
            selectors: selectors.collect::<Result<_, _>>()?,
        })
    }

    /// Whether a client with these attributes matches the subscription.
    pub fn matches_client(&self, attribute: impl Fn(&str) -> String) -> bool {
        let mut selectors = self.selectors.iter();
        selectors.all(|(selector, regex)| regex.is_match(&attribute(selector)))
    }
}

fn value<'a>(settings: &'a BTreeMap<String, String>, setting: &TopicSetting) -> &'a str {
    let set = settings.get(setting.name);
    set.map_or(setting.default, |value| value.trim())
}

fn parse_list(
    settings: &BTreeMap<String, String>,
    setting: &TopicSetting,
) -> Result<Vec<String>, ApiError> {
    let value = value(settings, setting);
    if value.is_empty() {
        return Ok(Vec::new());
    }
    let items: Vec<String> = value.split(',').map(|w| w.trim().to_owned()).collect();
    let reason = if items.iter().collect::<BTreeSet<_>>().len() < items.len() {
        "duplicated"
    } else if items.iter().any(String::is_empty) {
        "empty"
    } else {
        return Ok(items);
    };
    Err(ApiError::new(
        ResponseError::InvalidConfig,
        format!(
            "Configuration '{}' values must not be {reason}.",
            setting.name
        ),
    ))
}

fn interval_ms(settings: &BTreeMap<String, String>) -> Result<i32, ApiError> {
    let value = value(settings, &INTERVAL_MS);
    let interval_ms = value.parse().map_err(|_| {
        ApiError::new(
            ResponseError::InvalidConfig,
            format!(
                "Invalid value {value} for configuration interval.ms: Not a number of type INT"
            ),
        )
    })?;
    if !(INTERVAL_MS_MIN..=INTERVAL_MS_MAX).contains(&interval_ms) {
        return Err(ApiError::new(
            ResponseError::InvalidRequest,
            format!(
                "Invalid value {interval_ms} for interval.ms, interval must be between \
                 {INTERVAL_MS_MIN} and {INTERVAL_MS_MAX} (1 hour)"
            ),
        ));
    }
    Ok(interval_ms)
}

/// Parses `SELECTOR=EXPRESSION`. The expression must match the whole attribute.
fn selector(pair: &str) -> Result<(String, Regex), ApiError> {
    let illegal = |reason: &str| {
        ApiError::new(
            ResponseError::InvalidConfig,
            format!("Illegal client matching pattern: {pair}: {reason}"),
        )
    };
    let parts = pair.split_once('=').map(|(s, e)| (s.trim(), e.trim()));
    let Some((selector, expression)) = parts.filter(|(_, expression)| !expression.is_empty())
    else {
        return Err(illegal("expected SELECTOR=EXPRESSION"));
    };
    if !SELECTORS.contains(&selector) {
        let known = SELECTORS.join(", ");
        return Err(illegal(&format!("the selector must be one of {known}")));
    }
    let build = |text: &str| RegexBuilder::new(text).size_limit(REGEX_BYTES_MAX).build();
    // Compile it alone first: `a)|(b` is invalid, but would become valid once wrapped.
    let whole = build(expression).and_then(|_| build(&format!("^(?:{expression})$")));
    whole
        .map(|regex| (selector.to_owned(), regex))
        .map_err(|error| {
            // The last line has the reason; the lines before it show the position.
            let text = error.to_string();
            let reason = text.lines().last().unwrap_or_default();
            illegal(reason.trim_start_matches("error: "))
        })
}

#[cfg(test)]
mod tests {
    use super::*;

    fn parse(settings: &[(&str, &str)]) -> Result<Subscription, ApiError> {
        let settings = settings.iter();
        let owned = settings.map(|(n, v)| ((*n).to_owned(), (*v).to_owned()));
        Subscription::parse(&owned.collect())
    }

    #[test]
    fn invalid_subscriptions_get_kafkas_codes_and_messages() {
        let (request, config) = (ResponseError::InvalidRequest, ResponseError::InvalidConfig);
        let illegal = "Illegal client matching pattern: ";
        let interval = "interval must be between 100 and 3600000 (1 hour)";
        for (name, value, code, message) in [
            (
                "metric",
                "a",
                request,
                "Unknown client metrics configuration: metric; did you mean metrics?",
            ),
            ("interval.ms", "99", request, interval),
            ("interval.ms", "3600001", request, interval),
            (
                "interval.ms",
                "5s",
                config,
                "interval.ms: Not a number of type INT",
            ),
            (
                "metrics",
                "a,,b",
                config,
                "Configuration 'metrics' values must not be empty.",
            ),
            (
                "metrics",
                "a, a",
                config,
                "Configuration 'metrics' values must not be duplicated.",
            ),
            ("match", "10", config, illegal),
            ("match", "client_id=", config, illegal),
            (
                "match",
                "client=a",
                config,
                "one of client_id, client_instance_id",
            ),
            ("match", "client_id=[a", config, "unclosed character class"),
            ("match", "client_id=a)|(b", config, illegal),
            ("match", "client_id=(?!a)", config, "look-around"),
        ] {
            let error = parse(&[(name, value)]).expect_err(value);
            assert_eq!(error.error, code, "{name}={value}");
            assert!(error.message.contains(message), "{}", error.message);
        }
    }

    #[test]
    fn a_client_must_fully_match_every_selector() {
        let attributes = |id: &'static str, port: &'static str| {
            move |selector: &str| match selector {
                "client_id" => id.to_owned(),
                "client_source_port" => port.to_owned(),
                _ => String::new(),
            }
        };
        let all = parse(&[]).expect("defaults");
        assert_eq!((all.interval_ms, all.metrics.len()), (300_000, 0));
        assert!(all.matches_client(attributes("", "")));
        let some = parse(&[("match", "client_id = a|ab , client_source_port=9.*")]).expect("valid");
        assert!(some.matches_client(attributes("ab", "91")));
        assert!(!some.matches_client(attributes("abc", "91")));
        assert!(!some.matches_client(attributes("xab", "91")));
        assert!(!some.matches_client(attributes("ab", "81")));
    }
}

//! The attribute `DeliveryPolicy`, which sets the retries, the rate and the content type for an
//! HTTP endpoint.

use crate::error::{Error, Result};
use crate::policy;
use crate::wire::Input;
use serde_json::{Value as Json, json};
use std::time::Duration;

/// The name of each section in the policy of a subscription, and in that of a topic.
const SECTIONS: [(&str, &str); 3] = [
    ("healthyRetryPolicy", "defaultHealthyRetryPolicy"),
    ("throttlePolicy", "defaultThrottlePolicy"),
    ("requestPolicy", "defaultRequestPolicy"),
];
const NO_OVERRIDES: &str = "disableSubscriptionOverrides";

pub struct DeliveryPolicy {
    /// The policy as a subscription's `EffectiveDeliveryPolicy` shows it.
    pub document: Json,
    /// The delay before each retry.
    pub delays: Vec<Duration>,
    pub rate: Option<u32>,
    pub content_type: String,
}

fn invalid(reason: &str) -> Error {
    Error::parameter(&format!("DeliveryPolicy: {reason}"))
}

fn parse(text: &str) -> Result<Json> {
    policy::document("DeliveryPolicy", if text.is_empty() { "{}" } else { text })
}

/// Combines the defaults with the attributes of a topic and a subscription, which may be empty.
pub fn effective(topic: &str, subscription: &str) -> Result<DeliveryPolicy> {
    let (topic, subscription) = (&parse(topic)?["http"], parse(subscription)?);
    let mut document = json!({
        "healthyRetryPolicy": {
            "minDelayTarget": 20, "maxDelayTarget": 20, "numRetries": 3, "numNoDelayRetries": 0,
            "numMinDelayRetries": 0, "numMaxDelayRetries": 0, "backoffFunction": "linear",
        },
        "requestPolicy": { "headerContentType": "text/plain; charset=UTF-8" },
    });
    for (name, topic_name) in SECTIONS {
        let own = subscription[name]
            .as_object()
            .filter(|_| topic[NO_OVERRIDES] != true);
        for (key, value) in own.or(topic[topic_name].as_object()).into_iter().flatten() {
            if !value.is_null() {
                document[name][key] = value.clone();
            }
        }
    }
    let content_type = Input(&document["requestPolicy"])
        .required("headerContentType")?
        .to_owned();
    if content_type.len() > 100 || !content_type.bytes().all(|byte| matches!(byte, b' '..=b'~')) {
        return Err(invalid("headerContentType is not a content type"));
    }
    Ok(DeliveryPolicy {
        delays: delays(Input(&document["healthyRetryPolicy"]))?,
        rate: Input(&document["throttlePolicy"]).number("maxReceivesPerSecond", 1..=u32::MAX)?,
        content_type,
        document,
    })
}

/// Returns the `EffectiveDeliveryPolicy` of a topic.
pub fn of_topic(text: &str) -> Result<Json> {
    let document = effective(text, "")?.document;
    let mut http: Json = SECTIONS
        .iter()
        .filter_map(|(name, topic_name)| Some((*topic_name, document.get(name)?.clone())))
        .collect();
    http[NO_OVERRIDES] = (parse(text)?["http"][NO_OVERRIDES] == true).into();
    Ok(json!({ "http": http }))
}

/// Returns the delay before each retry. The retries have four phases: no delay, the shortest delay,
/// a rising delay, and the longest delay.
fn delays(policy: Input) -> Result<Vec<Duration>> {
    let number = |name, range| policy.number(name, range).map(Option::unwrap_or_default);
    let low = number("minDelayTarget", 1..=3600)?;
    let (low, high) = (
        f64::from(low),
        f64::from(number("maxDelayTarget", low..=3600)?),
    );
    let count = |name| number(name, 0..=100).map(|count| count as usize);
    let (immediate, early, late) = (
        count("numNoDelayRetries")?,
        count("numMinDelayRetries")?,
        count("numMaxDelayRetries")?,
    );
    let rising = count("numRetries")?.checked_sub(immediate + early + late);
    let rising =
        rising.ok_or_else(|| invalid("numRetries is less than the retries of its phases"))?;
    let curve: &dyn Fn(f64) -> f64 =
        match &*policy.required("backoffFunction")?.to_ascii_lowercase() {
            "linear" => &|x| low + (high - low) * x,
            "arithmetic" => &|x| low + (high - low) * x * x,
            "geometric" | "exponential" => &|x| low * (high / low).powf(x),
            _ => {
                return Err(invalid(
                    "backoffFunction must be linear, arithmetic, geometric or exponential",
                ));
            }
        };
    let backoff = (0..rising).map(|step| curve(step as f64 / (rising - 1).max(1) as f64));
    let seconds = [
        vec![0.0; immediate],
        vec![low; early],
        backoff.collect(),
        vec![high; late],
    ];
    Ok(seconds
        .concat()
        .into_iter()
        .map(Duration::from_secs_f64)
        .collect())
}

#[cfg(test)]
mod tests {
    use super::*;

    fn seconds(topic: &Json, retries: &Json) -> Result<Vec<u64>> {
        let policy = effective(
            &json!({ "http": topic }).to_string(),
            &json!({ "healthyRetryPolicy": retries }).to_string(),
        )?;
        Ok(policy.delays.iter().map(Duration::as_secs).collect())
    }

    #[test]
    fn retries_have_four_phases() {
        for (function, middle) in [("linear", 5), ("arithmetic", 3), ("exponential", 3)] {
            let retries = json!({
                "minDelayTarget": 1, "maxDelayTarget": 9, "numRetries": 6, "numNoDelayRetries": 1,
                "numMinDelayRetries": 1, "numMaxDelayRetries": 1, "backoffFunction": function,
            });
            assert_eq!(
                seconds(&Json::Null, &retries),
                Ok(vec![0, 1, 1, middle, 9, 9])
            );
        }
        for retries in [
            json!({"numRetries": 101}),
            json!({"numNoDelayRetries": 4}),
            json!({"minDelayTarget": 21}),
        ] {
            assert!(seconds(&Json::Null, &retries).is_err());
        }
    }

    #[test]
    fn a_subscription_overrides_its_topic_unless_that_forbids_it() {
        let (mut topic, own) = (
            json!({"defaultHealthyRetryPolicy": {"numRetries": 2}}),
            json!({"numRetries": 1}),
        );
        assert_eq!(seconds(&Json::Null, &Json::Null), Ok(vec![20; 3]));
        assert_eq!(seconds(&topic, &Json::Null), Ok(vec![20; 2]));
        assert_eq!(seconds(&topic, &own), Ok(vec![20]));
        topic[NO_OVERRIDES] = true.into();
        assert_eq!(seconds(&topic, &own), Ok(vec![20; 2]));
    }
}

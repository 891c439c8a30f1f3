//! Validates the settings of topics and subscriptions, and translates them to the settings of a
//! queue.

use crate::name::Name;
use crate::status::{Result, invalid, refuse, require};
use crate::wire::{Duration, OidcToken, RetryPolicy, State, Subscription, Topic, duration_ms};
use std::collections::BTreeMap;
use std::ops::RangeInclusive;
use tidelog_messaging::catalog::{DeadLetterTopic, Forwarding, QueueSettings};

pub const DAY_SECONDS: i64 = 86_400;
pub const RETENTION_SECONDS: RangeInclusive<i64> = 600..=31 * DAY_SECONDS;
pub const ACK_DEADLINE_SECONDS: RangeInclusive<i32> = 10..=600;
pub const PUSH_HANDLER: &str = "pubsub";
const PUSH_PARALLELISM: u32 = 32;
const DEAD_LETTER_PREFIX: &str = "CloudPubSubDeadLetterSource";

fn seconds(seconds: i64) -> Duration {
    Duration { seconds, nanos: 0 }
}

fn ms(duration: Option<Duration>) -> Option<u64> {
    duration_ms(duration?).try_into().ok()
}

fn check_duration(field: &str, value: Option<Duration>, range: RangeInclusive<i64>) -> Result<()> {
    let (low, high) = range.into_inner();
    let is_valid = |value: Duration| {
        (0..1_000_000_000).contains(&value.nanos)
            && (low * 1000..=high * 1000).contains(&duration_ms(value))
    };
    match value.is_none_or(is_valid) {
        true => Ok(()),
        false => Err(invalid(format!(
            "{field} must be from {low} to {high} seconds"
        ))),
    }
}

pub fn check_labels(labels: &BTreeMap<String, String>) -> Result<()> {
    let is_legal = |c: char| (c.is_alphanumeric() && !c.is_uppercase()) || matches!(c, '_' | '-');
    let is_text = |text: &str| text.chars().count() <= 63 && text.chars().all(is_legal);
    let is_label = |(key, value): (&String, &String)| {
        key.starts_with(char::is_alphabetic) && is_text(key) && is_text(value)
    };
    require(
        labels.len() <= 64 && labels.iter().all(is_label),
        "there may be 64 labels; keys and values have up to 63 lower-case letters, digits, _ or -, \
         and keys begin with a letter",
    )
}

fn check_token(token: &OidcToken) -> Result<()> {
    let email = &token.service_account_email;
    require(
        (1..=254).contains(&email.len()) && email.bytes().all(|byte| byte.is_ascii_graphic()),
        "service_account_email must have 1 to 254 ASCII characters, and no space",
    )?;
    require(
        token.audience.len() <= 2048,
        "the audience may have at most 2048 bytes",
    )
}

/// Splits the parameters of a push subscription's forwarding into the URL and the text after it.
pub fn split_parameters(parameters: &str) -> (&str, &str) {
    parameters.split_at(parameters.find(' ').unwrap_or(parameters.len()))
}

pub fn of_topic(topic: &Topic, ignores_storage_policies: bool) -> Result<QueueSettings> {
    let policy = topic.message_storage_policy.as_ref();
    let has_regions = policy.is_some_and(|policy| !policy.allowed_persistence_regions.is_empty());
    refuse(&[
        (!topic.kms_key_name.is_empty(), "KMS keys"),
        (
            has_regions && !ignores_storage_policies,
            "message storage policies, unless pubsub.storage.policies.ignore is set",
        ),
        (topic.ingestion_data_source_settings.is_some(), "ingestion"),
        (!topic.message_transforms.is_empty(), "message transforms"),
        (!topic.tags.is_empty(), "tags"),
    ])?;
    check_labels(&topic.labels)?;
    let retention = topic.message_retention_duration;
    check_duration("message_retention_duration", retention, RETENTION_SECONDS)?;
    Ok(QueueSettings {
        retention_ms: ms(retention).or(Some(0)),
        ..QueueSettings::default()
    })
}

impl Subscription {
    pub(crate) fn push_endpoint(&self) -> Option<&str> {
        Some(&*self.push_config.as_ref()?.push_endpoint).filter(|url| !url.is_empty())
    }

    pub(crate) fn oidc_token(&self) -> Option<&OidcToken> {
        self.push_config.as_ref()?.oidc_token.as_ref()
    }

    /// Replaces the URL of a push subscription.
    pub(crate) fn map_push_endpoint(&mut self, change: impl FnOnce(&str) -> String) {
        if let Some(push) = &mut self.push_config {
            push.push_endpoint = change(&push.push_endpoint);
        }
    }

    /// Fills in the defaults, and checks the result.
    pub(crate) fn normalize(&mut self) -> Result<()> {
        let push = self.push_config.get_or_insert_default();
        refuse(&[
            (self.bigquery_config.is_some(), "BigQuery subscriptions"),
            (self.bigtable_config.is_some(), "Bigtable subscriptions"),
            (
                self.cloud_storage_config.is_some(),
                "Cloud Storage subscriptions",
            ),
            (!self.message_transforms.is_empty(), "message transforms"),
            (!self.tags.is_empty(), "tags"),
            (
                push.attributes.values().any(|version| version == "v1beta1"),
                "the push format v1beta1",
            ),
        ])?;
        require(
            !self.enable_exactly_once_delivery || push.push_endpoint.is_empty(),
            "a push subscription cannot have exactly-once delivery",
        )?;
        push.oidc_token.as_ref().map_or(Ok(()), check_token)?;
        check_labels(&self.labels)?;
        self.set_state(State::Active);
        if self.ack_deadline_seconds == 0 {
            self.ack_deadline_seconds = 10;
        }
        require(
            ACK_DEADLINE_SECONDS.contains(&self.ack_deadline_seconds),
            "ack_deadline_seconds must be from 10 to 600",
        )?;
        let retention = self
            .message_retention_duration
            .get_or_insert(seconds(7 * DAY_SECONDS));
        check_duration(
            "message_retention_duration",
            Some(*retention),
            RETENTION_SECONDS,
        )?;
        let ttl = self.expiration_policy.get_or_insert_default().ttl;
        check_duration(
            "expiration_policy.ttl",
            ttl,
            DAY_SECONDS..=36_500 * DAY_SECONDS,
        )?;
        if let Some(RetryPolicy {
            minimum_backoff,
            maximum_backoff,
        }) = &mut self.retry_policy
        {
            let maximum = *maximum_backoff.get_or_insert(seconds(600));
            check_duration("maximum_backoff", *maximum_backoff, 0..=600)?;
            minimum_backoff.get_or_insert(std::cmp::min_by_key(seconds(10), maximum, |time| {
                duration_ms(*time)
            }));
            check_duration("minimum_backoff", *minimum_backoff, 0..=600)?;
            require(
                ms(*minimum_backoff) <= ms(*maximum_backoff),
                "minimum_backoff exceeds maximum_backoff",
            )?;
        }
        self.dead_letter_policy
            .take_if(|policy| *policy == Default::default());
        if let Some(policy) = &mut self.dead_letter_policy {
            if policy.max_delivery_attempts == 0 {
                policy.max_delivery_attempts = 5;
            }
            require(
                (5..=100).contains(&policy.max_delivery_attempts),
                "max_delivery_attempts must be from 5 to 100",
            )?;
        }
        Ok(())
    }

    /// Returns the wait after a failed delivery, which doubles with each delivery. `default_ms` has
    /// the bounds for a subscription without a retry policy.
    pub(crate) fn backoff(&self, deliveries: u16, default_ms: (u64, u64)) -> std::time::Duration {
        let (min_ms, max_ms) = self.backoff_ms().unwrap_or(default_ms);
        std::time::Duration::from_millis(max_ms.min(min_ms << deliveries.saturating_sub(1).min(20)))
    }

    fn backoff_ms(&self) -> Option<(u64, u64)> {
        let policy = self.retry_policy?;
        ms(policy.minimum_backoff).zip(ms(policy.maximum_backoff))
    }

    /// Returns the queue settings of a normalized subscription, apart from those for dead letters.
    /// The catalog applies the topic's retention.
    pub(crate) fn settings(&self) -> QueueSettings {
        let retention_ms = ms(self.message_retention_duration);
        let (retry_delay_ms, retry_delay_max_ms) = self.backoff_ms().unzip();
        let forwarding = self
            .push_endpoint()
            .filter(|_| !self.detached)
            .map(|url| Forwarding {
                handler: PUSH_HANDLER.to_owned(),
                // The parameters name the service account, because the user who changes the
                // parameters becomes the owner, whose permissions apply.
                parameters: match self.oidc_token() {
                    Some(token) => format!("{url} as {}", token.service_account_email),
                    None => url.to_owned(),
                },
                parallelism: PUSH_PARALLELISM,
                ..Forwarding::default()
            });
        QueueSettings {
            message_ttl_ms: match self.detached {
                true => Some(1),
                false => retention_ms,
            },
            discards_expired: true,
            retention_ms: retention_ms.filter(|_| self.retain_acked_messages && !self.detached),
            idle_expiry_ms: self.expiration_policy.and_then(|policy| ms(policy.ttl)),
            is_ordered: self.enable_message_ordering,
            retry_delay_ms,
            retry_delay_max_ms,
            forwarding: forwarding.map(Box::new),
            ..QueueSettings::default()
        }
    }
}

/// Changes `settings` so that a message of the subscription `source` goes to a topic of `namespace`
/// once `attempts` deliveries have failed.
pub fn add_dead_letters(
    settings: &mut QueueSettings,
    source: Name,
    (namespace, topic): (String, &str),
    attempts: i32,
) {
    let properties = [
        ("DeliveryCount", attempts.to_string()),
        ("Subscription", source.id.to_owned()),
        ("SubscriptionProject", source.project.to_owned()),
    ];
    settings.delivery_limit = Some(attempts as u16 - 1);
    settings.dead_letter_exchange = Some(String::new());
    settings.dead_letter_routing_key = Some(topic.to_owned());
    settings.dead_letter_topic = Some(Box::new(DeadLetterTopic {
        namespace,
        properties: properties
            .map(|(name, value)| (format!("{DEAD_LETTER_PREFIX}{name}"), value))
            .into(),
        append_time_property: format!("{DEAD_LETTER_PREFIX}TopicPublishTime"),
    }));
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_default_minimum_yields_to_the_maximum() {
        for (minimum_backoff, expected) in [(None, Some((3000, 3000))), (Some(seconds(10)), None)] {
            let mut subscription = Subscription {
                retry_policy: Some(RetryPolicy {
                    minimum_backoff,
                    maximum_backoff: Some(seconds(3)),
                }),
                ..Subscription::default()
            };
            assert_eq!(
                subscription.normalize().ok().and(subscription.backoff_ms()),
                expected
            );
        }
    }

    #[test]
    fn the_backoff_doubles_up_to_its_maximum() {
        let mut subscription = Subscription::default();
        assert!(subscription.backoff(9, (0, 0)).is_zero());
        subscription.retry_policy = Some(RetryPolicy::default());
        subscription.normalize().expect("valid");
        let delays = [1, 2, 3, u16::MAX].map(|count| subscription.backoff(count, (0, 0)).as_secs());
        assert_eq!(delays, [10, 20, 40, 600]);
    }

    #[test]
    fn regions_are_refused_unless_the_operator_waives_them() {
        let mut topic = Topic::default();
        let policy = topic.message_storage_policy.get_or_insert_default();
        policy
            .allowed_persistence_regions
            .push("europe-west1".to_owned());
        assert!(of_topic(&topic, false).is_err() && of_topic(&topic, true).is_ok());
    }
}

//! Creates, describes, changes and deletes topics.

use super::address::{self, PAGE_SIZE, TOPIC, topic_arn};
use super::{delivery_policy, labels};
use crate::append::{DEDUP_WINDOW_MS, is_fifo};
use crate::context::{Call, Config};
use crate::error::{Error, Result};
use crate::message::MESSAGE_BYTES_MAX;
use crate::policy;
use crate::stored::{Stored, boolean};
use crate::tls_policy::Service;
use crate::wire::is_name;
use serde_json::{Value as Json, json};
use tidelog_messaging::DeleteConditions;
use tidelog_messaging::catalog::{Queue, QueueDefinition, QueueKind, QueueSettings, Role};

const NAME_LENGTH_MAX: usize = 256;
/// The time for which the log keeps messages, for Kafka consumers and for subscriptions that lag.
const RETENTION_MS: u64 = 4 * 24 * 60 * 60 * 1000;

fn check_name(name: &str, is_fifo: bool) -> Result<()> {
    let (stem, rule) = match is_fifo {
        true => (
            name.strip_suffix(".fifo"),
            "Fifo Topic names must end with .fifo and",
        ),
        false => (Some(name), "Topic names"),
    };
    if name.len() <= NAME_LENGTH_MAX && stem.is_some_and(|stem| is_name(stem, NAME_LENGTH_MAX)) {
        return Ok(());
    }
    Err(Error::invalid(format!(
        "{rule} must be made up of only uppercase and lowercase ASCII letters, numbers, underscores, and hyphens, and must be between 1 and 256 characters long."
    )))
}

/// Validates an attribute, and returns its value as it is stored. The empty text removes the
/// attribute.
fn canonical(config: &Config, is_fifo: bool, name: &str, value: &str) -> Result<String> {
    let valid_if = |is_valid: bool| is_valid.then(|| value.to_owned());
    let is_feedback = ["FeedbackRoleArn", "FeedbackSampleRate"]
        .iter()
        .any(|end| name.ends_with(end));
    let value = match name {
        "FifoTopic" if boolean(value) != Some(is_fifo.to_string()) => None,
        "FifoTopic" => Some(if is_fifo { "true" } else { "" }.to_owned()),
        "Policy" | "DeliveryPolicy" | "KmsMasterKeyId" | "ArchivePolicy" if value.is_empty() => {
            valid_if(true)
        }
        "Policy" => Some(policy::document(name, value)?.to_string()),
        "DeliveryPolicy" => delivery_policy::effective(value, "").map(|_| valid_if(true))?,
        "KmsMasterKeyId" => config.check_encryption(name).map(|()| valid_if(true))?,
        "DisplayName" => valid_if(value.chars().count() <= 100),
        "MaximumMessageSize" => valid_if(matches!(value.parse(), Ok(1024..=MESSAGE_BYTES_MAX))),
        "SignatureVersion" => valid_if(value == "2"),
        "TracingConfig" => valid_if(matches!(value, "PassThrough" | "Active")),
        "ContentBasedDeduplication" if is_fifo => boolean(value),
        "ContentBasedDeduplication" => value.eq_ignore_ascii_case("false").then(String::new),
        "FifoThroughputScope" => valid_if(is_fifo && matches!(value, "Topic" | "MessageGroup")),
        _ => valid_if(is_feedback),
    };
    value.ok_or_else(|| {
        Error::parameter(&format!(
            "Attributes Reason: {name} is not supported, or not with this value"
        ))
    })
}

fn configured(config: &Config, topic: &Queue) -> Stored {
    let mut stored = Stored::of(topic);
    let policy = labels::default_policy(config, topic).to_string();
    stored.add_defaults(&[("Policy", &policy), ("DisplayName", "")]);
    if is_fifo(topic) {
        stored.add_defaults(&[("ContentBasedDeduplication", "false")]);
    }
    stored
}

pub async fn create(call: &Call<'_>) -> Result<Json> {
    let name = call.input.required("Name")?;
    let fifo = call.input.0["Attributes"]["FifoTopic"].as_str();
    let is_fifo = fifo.is_some_and(|value| value.eq_ignore_ascii_case("true"));
    check_name(name, is_fifo)?;
    if call.input.required("DataProtectionPolicy").is_ok() {
        return Err(Error::parameter("DataProtectionPolicy is not supported"));
    }
    let mut requested = Stored::default();
    requested.state.insert(TOPIC.to_owned(), name.to_owned());
    labels::add_tags(call.input, &mut requested)?;
    for (name, value) in call.input.text_map("Attributes")? {
        requested.set(name, &canonical(call.config, is_fifo, name, value)?);
    }
    call.apply_policy(Service::Sns, &mut requested)?;
    let definition = QueueDefinition {
        name: address::topic_entry(name),
        kind: QueueKind::Stream {
            max_age_ms: Some(RETENTION_MS),
            max_bytes: None,
        },
        settings: QueueSettings {
            dedup_window_ms: is_fifo.then_some(DEDUP_WINDOW_MS),
            ..QueueSettings::default()
        },
        attributes: requested.clone().merged_into(&[]),
        role: Role::SnsTopic,
        ..QueueDefinition::default()
    };
    let topic = call
        .core
        .declare_queue(&call.client, definition)
        .await?
        .entry;
    call.check_transport(Service::Sns, &topic)?;
    let existing = configured(call.config, &topic);
    if !address::is_topic(&topic) {
        Err(Error::parameter(&format!(
            "Name Reason: a queue or stream is named {}",
            topic.definition.name
        )))
    } else if !requested
        .attributes
        .iter()
        .all(|(name, value)| policy::is_same(existing.get(name), value))
    {
        Err(Error::parameter(
            "Attributes Reason: Topic already exists with different attributes",
        ))
    } else if !requested.tags.is_empty() && requested.tags != existing.tags {
        Err(Error::parameter(
            "Tags Reason: Topic already exists with different tags",
        ))
    } else {
        Ok(json!({ "TopicArn": topic_arn(call.config, &topic) }))
    }
}

pub async fn get(call: &Call<'_>) -> Result<Json> {
    let topic = address::topic(call, "TopicArn").await?;
    let subscriptions = address::subscriptions_of(call, &topic);
    let pending = subscriptions
        .iter()
        .filter(|each| address::is_pending(each))
        .count();
    let mut all = configured(call.config, &topic);
    all.add_defaults(&[
        (
            "EffectiveDeliveryPolicy",
            &delivery_policy::of_topic(all.get("DeliveryPolicy"))?.to_string(),
        ),
        ("Owner", &call.config.account),
        (
            "SubscriptionsConfirmed",
            &(subscriptions.len() - pending).to_string(),
        ),
        ("SubscriptionsDeleted", "0"),
        ("SubscriptionsPending", &pending.to_string()),
        ("TopicArn", &topic_arn(call.config, &topic)),
    ]);
    Ok(json!({ "Attributes": all.attributes }))
}

pub async fn set(call: &Call<'_>) -> Result<Json> {
    let topic = address::topic(call, "TopicArn").await?;
    let (name, value) = (
        call.input.required("AttributeName")?,
        call.input.text("AttributeValue")?,
    );
    let value = canonical(
        call.config,
        is_fifo(&topic),
        name,
        value.unwrap_or_default(),
    )?;
    call.update(topic, &|stored, _| {
        stored.set(name, &value);
        call.apply_policy(Service::Sns, stored)
    })
    .await?;
    Ok(Json::Null)
}

pub async fn list(call: &Call<'_>) -> Result<Json> {
    let (page, token) = call.page(PAGE_SIZE, &address::is_topic)?;
    let topics: Json = page
        .iter()
        .map(|topic| json!({ "TopicArn": topic_arn(call.config, topic) }))
        .collect();
    Ok(json!({ "Topics": topics, "NextToken": token }))
}

/// Deletes a topic and its subscriptions. The topic is deleted first, which authorizes the request
/// and stops new subscriptions. After a failure, a repeated request finds the remaining
/// subscriptions by the topic's name.
pub async fn delete(call: &Call<'_>) -> Result<Json> {
    let name = call
        .config
        .resource("sns", call.input.required("TopicArn")?);
    let name = name.ok_or_else(|| Error::parameter("TopicArn"))?;
    let always = DeleteConditions::default();
    match address::topic(call, "TopicArn").await {
        Ok(topic) => drop(
            call.core
                .delete_queue(&call.client, &topic.definition.name, always)
                .await?,
        ),
        Err(error) if error.is_not_found() => {}
        Err(error) => return Err(error),
    }
    for entry in call.core.queues(&call.client) {
        if address::is_subscription(&entry) && address::topic_name(&entry) == name {
            call.core
                .delete_queue(&call.client, &entry.definition.name, always)
                .await?;
        }
    }
    Ok(Json::Null)
}

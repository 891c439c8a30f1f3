//! Names and finds the catalog entries of topics and subscriptions, which are `sns.TOPIC` and
//! `sns.TOPIC.ID`.

use crate::context::{Call, Config};
use crate::error::{Error, Result};
use crate::message::derived_id;
use crate::stored;
use crate::tls_policy::Service;
use std::sync::Arc;
use tidelog_messaging::catalog::{Queue, Role};

pub const HANDLER: &str = "sns";
pub const PREFIX: &str = "sns.";
pub const PAGE_SIZE: usize = 100;
/// The key in the state of both kinds of entry that has the name of the SNS topic.
pub const TOPIC: &str = "Topic";
/// The key in a subscription's state that has the URL at which its subscriber reached the broker.
pub const ORIGIN: &str = "Origin";
/// The key that is in a subscription's state until its endpoint has confirmed it.
pub const PENDING: &str = "Pending";
const ID_BYTES: usize = 36;
/// The length above which a topic's name is shortened, so that the names of its subscriptions are
/// valid in Kafka.
const PLAIN_BYTES_MAX: usize = 200;

pub fn topic_entry(topic: &str) -> String {
    if topic.len() <= PLAIN_BYTES_MAX {
        return format!("{PREFIX}{topic}");
    }
    let start = &topic[..topic.floor_char_boundary(PLAIN_BYTES_MAX - ID_BYTES)];
    format!("{PREFIX}{start}-{}", derived_id(&[topic.as_bytes()]))
}

pub fn subscription_entry(topic: &str, id: &str) -> String {
    format!("{}.{id}", topic_entry(topic))
}

pub fn topic_name(entry: &Queue) -> &str {
    stored::state(entry, TOPIC).unwrap_or_default()
}

pub fn is_topic(entry: &Queue) -> bool {
    entry.definition.role == Role::SnsTopic
}

pub fn is_subscription(entry: &Queue) -> bool {
    entry.definition.role == Role::SnsSubscription
}

pub fn is_pending(subscription: &Queue) -> bool {
    stored::state(subscription, PENDING).is_some()
}

/// Returns the ARN of a topic, or of a subscription's topic.
pub fn topic_arn(config: &Config, entry: &Queue) -> String {
    config.arn("sns", topic_name(entry))
}

pub fn subscription_arn(config: &Config, subscription: &Queue) -> String {
    let id = subscription
        .definition
        .name
        .rsplit('.')
        .next()
        .unwrap_or_default();
    format!("{}:{id}", topic_arn(config, subscription))
}

async fn find(
    call: &Call<'_>,
    kind: &str,
    name: Option<String>,
    is_kind: fn(&Queue) -> bool,
) -> Result<Arc<Queue>> {
    let missing = || Error::new("NotFound", format!("{kind} does not exist"));
    let found = call
        .core
        .queue(&call.client, &name.ok_or_else(missing)?)
        .await;
    let entry = found.map_err(|error| Error::from(error).if_not_found(missing()))?;
    if is_kind(&entry) {
        Ok(entry)
    } else {
        Err(missing())
    }
}

/// Finds the topic whose ARN is in the parameter.
pub async fn topic(call: &Call<'_>, parameter: &str) -> Result<Arc<Queue>> {
    let name = call.config.resource("sns", call.input.required(parameter)?);
    let topic = find(call, "Topic", name.map(topic_entry), is_topic).await?;
    call.check_transport(Service::Sns, &topic).map(|()| topic)
}

pub async fn topic_of(call: &Call<'_>, subscription: &Queue) -> Result<Arc<Queue>> {
    find(
        call,
        "Topic",
        Some(topic_entry(topic_name(subscription))),
        is_topic,
    )
    .await
}

pub async fn subscription(call: &Call<'_>) -> Result<Arc<Queue>> {
    let resource = call
        .config
        .resource("sns", call.input.required("SubscriptionArn")?);
    let parts = resource
        .and_then(|resource| resource.split_once(':'))
        .filter(|(_, id)| id.len() == ID_BYTES);
    let name = parts.map(|(topic, id)| subscription_entry(topic, id));
    let subscription = find(call, "Subscription", name, is_subscription).await?;
    // The topic's policy applies even if the user may not describe the topic.
    let topic = topic_entry(topic_name(&subscription));
    if let Some(topic) = call.core.find_queue(&call.client.namespace, &topic) {
        call.check_transport(Service::Sns, &topic)?;
    }
    Ok(subscription)
}

pub fn subscriptions_of(call: &Call, topic: &Queue) -> Vec<Arc<Queue>> {
    let mut all = call.core.queues(&call.client);
    all.retain(|entry| entry.topic_id == topic.topic_id && is_subscription(entry));
    all
}

//! Creates, describes, changes and deletes subscriptions.

use super::address::{
    self, HANDLER, ORIGIN, PAGE_SIZE, PENDING, TOPIC, is_pending, subscription_arn, topic_arn,
};
use super::notifier::Notifier;
use super::{confirmation, delivery_policy};
use crate::append::is_fifo;
use crate::context::{Call, Config};
use crate::error::{Error, Result};
use crate::filter::{FilterPolicy, Scope};
use crate::message::derived_id;
use crate::policy;
use crate::stored::{self, Stored, boolean};
use serde_json::{Value as Json, json};
use std::sync::Arc;
use tidelog_messaging::catalog::{
    DEFAULT_NAMESPACE, Forwarding, NAME_BYTES_MAX, Queue, QueueDefinition, QueueSettings, Role,
    Subscription, resource_name,
};
use tidelog_messaging::{DeleteConditions, Permission};
use tidelog_messaging::{SEALED_URL_REFUSAL, is_sealed_url, masked_url};

/// The number of deliveries that may be in flight to a queue.
const QUEUE_PARALLELISM: u32 = 256;
/// The number of deliveries that may be in flight to an HTTP endpoint.
const HTTP_PARALLELISM: u32 = 16;

fn queue_name<'a>(config: &Config, arn: &'a str) -> Option<&'a str> {
    config
        .resource("sqs", arn)
        .filter(|name| (1..=NAME_BYTES_MAX).contains(&name.len()))
}

/// Sets the attributes, and derives the core's settings from the result.
fn apply(
    config: &Config,
    topic: &Queue,
    changes: &[(&str, &str)],
    stored: &mut Stored,
    settings: &mut QueueSettings,
) -> Result<()> {
    for &(name, value) in changes {
        let value = match name {
            "RawMessageDelivery" => boolean(value),
            "FilterPolicyScope" => {
                matches!(value, "MessageAttributes" | "MessageBody").then(|| value.to_owned())
            }
            "FilterPolicy" | "RedrivePolicy" if policy::is_same(value, "{}") => Some(String::new()),
            "FilterPolicy" | "RedrivePolicy" | "DeliveryPolicy" => Some(value.to_owned()),
            _ => None,
        };
        let invalid = || {
            Error::parameter(&format!(
                "Attributes Reason: {name} is not supported, or not with this value"
            ))
        };
        stored.set(name, &value.ok_or_else(invalid)?);
    }
    if let Some(text) = stored.attributes.get("FilterPolicy") {
        FilterPolicy::parse(Scope::named(stored.get("FilterPolicyScope")), text)?;
    }
    // The subscription's policy is checked on its own, because it must be valid even while the
    // topic overrides it.
    delivery_policy::effective("", stored.get("DeliveryPolicy"))?;
    if let Some(forwarding) = settings
        .forwarding
        .as_mut()
        .filter(|_| stored.get("Protocol") != "sqs")
    {
        let defaults = stored::attribute(topic, "DeliveryPolicy").unwrap_or_default();
        forwarding.rate = delivery_policy::effective(defaults, stored.get("DeliveryPolicy"))?.rate;
    }
    let target = stored
        .attributes
        .get("RedrivePolicy")
        .map(|text| dead_letter_queue(config, topic, text))
        .transpose()?;
    settings.dead_letter_exchange = target.as_ref().map(|_| String::new());
    settings.dead_letter_routing_key = target;
    Ok(())
}

fn dead_letter_queue(config: &Config, topic: &Queue, text: &str) -> Result<String> {
    let document = policy::document("RedrivePolicy", text)?;
    let name = document["deadLetterTargetArn"]
        .as_str()
        .and_then(|arn| queue_name(config, arn));
    let name = name.filter(|name| is_fifo(topic) || !name.ends_with(".fifo"));
    // A topic is not allowed as the target, because a dead letter in a topic could be delivered
    // again without end. `sns.fifo` is a valid name of a queue.
    let name = name.filter(|name| !name.starts_with(address::PREFIX) || *name == "sns.fifo");
    name.map(str::to_owned).ok_or_else(|| {
        Error::parameter(
            "RedrivePolicy: deadLetterTargetArn must name a queue that the topic can deliver to",
        )
    })
}

/// Checks that a queue can be subscribed to the topic, and that the user may write to it. As in
/// SNS, the queue need not exist yet.
async fn check_queue(call: &Call<'_>, topic: &Queue, arn: &str) -> Result<()> {
    let name = queue_name(call.config, arn).ok_or_else(|| Error::parameter("SQS endpoint ARN"))?;
    if name.ends_with(".fifo") && !is_fifo(topic) {
        return Err(Error::parameter(
            "Invalid parameter: Endpoint Reason: FIFO SQS Queues can not be subscribed to standard SNS topics",
        ));
    }
    match crate::sqs::address::by_name(call, name).await {
        Ok(queue) => call.require(Permission::Write, &queue.resource),
        Err(error) if error.is_not_found() => {
            call.require(Permission::Write, &resource_name(DEFAULT_NAMESPACE, name))
        }
        Err(error) => Err(error),
    }
}

pub async fn subscribe(call: &Call<'_>, notifier: &Arc<Notifier>) -> Result<Json> {
    let topic = address::topic(call, "TopicArn").await?;
    let (protocol, endpoint) = (
        call.input.required("Protocol")?,
        call.input.required("Endpoint")?,
    );
    // The id is derived from the endpoint, so that concurrent requests for one endpoint declare the
    // same entry.
    let id = derived_id(&[&topic.topic_id, endpoint.as_bytes()]);
    let name = paused_entry(call, &topic, endpoint)
        .unwrap_or_else(|| address::subscription_entry(address::topic_name(&topic), &id));
    if is_sealed_url(endpoint) {
        return Err(Error::parameter(&format!(
            "Endpoint Reason: {SEALED_URL_REFUSAL}"
        )));
    }
    let mut stored = Stored::default();
    let mut forwarding = Forwarding {
        handler: HANDLER.to_owned(),
        parallelism: QUEUE_PARALLELISM,
        ..Forwarding::default()
    };
    match protocol {
        "sqs" => check_queue(call, &topic, endpoint).await?,
        "http" | "https" if !is_fifo(&topic) => {
            call.require(Permission::Configure, &name)?;
            notifier.check_endpoint(protocol, endpoint)?;
            forwarding.parallelism = HTTP_PARALLELISM;
            forwarding.parameters = confirmation::new_token(&id, &call.client.user);
            stored.state.insert(PENDING.to_owned(), String::new());
        }
        _ => {
            return Err(Error::parameter(
                "Protocol Reason: Tidelog supports sqs, and for standard topics also http and https",
            ));
        }
    }
    let endpoint = &call.core.vault().seal_url(endpoint);
    stored.add_defaults(&[("Protocol", protocol), ("Endpoint", endpoint)]);
    stored
        .state
        .insert(TOPIC.to_owned(), address::topic_name(&topic).to_owned());
    stored
        .state
        .insert(ORIGIN.to_owned(), call.origin.to_owned());
    let mut settings = QueueSettings {
        is_ordered: is_fifo(&topic),
        forwarding: Some(Box::new(forwarding)),
        ..QueueSettings::default()
    };
    apply(
        call.config,
        &topic,
        &call.input.text_map("Attributes")?,
        &mut stored,
        &mut settings,
    )?;
    let definition = QueueDefinition {
        name,
        subscription: Some(Subscription {
            topic: topic.resource.clone(),
            filter: None,
        }),
        settings,
        attributes: stored.clone().merged_into(&[]),
        role: Role::SnsSubscription,
        ..QueueDefinition::default()
    };
    let mut subscription = call
        .core
        .declare_queue(&call.client, definition)
        .await?
        .entry;
    let existing = configured(&subscription);
    // The endpoint is not compared, because the name of the entry has already matched it, and its
    // encrypted form may differ.
    let is_same = |(name, value): (&String, &String)| {
        name == "Endpoint" || policy::is_same(existing.get(name), value)
    };
    if !stored.attributes.iter().all(is_same) {
        return Err(Error::parameter(
            "Attributes Reason: Subscription already exists with different attributes",
        ));
    }
    if subscription
        .settings
        .forwarding
        .as_ref()
        .is_some_and(|f| f.pause.is_some())
    {
        subscription = resume(call, subscription, endpoint).await?;
    }
    let mut arn = subscription_arn(call.config, &subscription);
    if is_pending(&subscription) {
        notifier.request_confirmation(subscription)?;
        if call.input.text("ReturnSubscriptionArn")? != Some("true") {
            arn = "pending confirmation".to_owned();
        }
    }
    Ok(json!({ "SubscriptionArn": arn }))
}

/// Returns the entry name of a paused subscription of this endpoint. It must be searched for,
/// because after a restore the name no longer follows from the topic's id, and the query of the
/// subscription's URL may be unreadable.
fn paused_entry(call: &Call<'_>, topic: &Queue, endpoint: &str) -> Option<String> {
    let vault = call.core.vault();
    let is_match = |entry: &Arc<Queue>| {
        let stored = stored::attribute(entry, "Endpoint").unwrap_or_default();
        let is_same = |url: String| url == endpoint;
        entry.topic_id == topic.topic_id
            && (entry.settings.forwarding.as_ref()).is_some_and(|f| f.pause.is_some())
            && address::is_subscription(entry)
            && (vault.open_url(stored))
                .map_or_else(|| masked_url(stored) == masked_url(endpoint), is_same)
    };
    let found = call
        .core
        .entries_with(&call.client, stored::ATTRIBUTES)
        .into_iter()
        .find(is_match);
    found.map(|entry| entry.definition.name.clone())
}

/// Resumes a paused subscription when its endpoint subscribes again. If the owner was removed, the
/// subscriber becomes the new owner.
async fn resume(call: &Call<'_>, subscription: Arc<Queue>, endpoint: &str) -> Result<Arc<Queue>> {
    let name = subscription.definition.name.clone();
    call.update(subscription, &|stored, settings| {
        stored.set("Endpoint", endpoint);
        (settings.forwarding.iter_mut()).for_each(|forwarding| forwarding.pause = None);
        Ok(())
    })
    .await?;
    Ok(call.core.queue(&call.client, &name).await?)
}

/// Returns the endpoint as the caller may see it. Only a user who may change the subscription sees
/// the query of its URL.
fn shown_endpoint(call: &Call<'_>, subscription: &Queue) -> String {
    let endpoint = stored::attribute(subscription, "Endpoint").unwrap_or_default();
    let may_alter = call
        .core
        .may_alter(&call.client.user, &subscription.resource);
    call.core.vault().shown_url(endpoint, may_alter)
}

fn configured(subscription: &Queue) -> Stored {
    let mut stored = Stored::of(subscription);
    stored.add_defaults(&[
        ("RawMessageDelivery", "false"),
        ("FilterPolicyScope", "MessageAttributes"),
    ]);
    stored
}

pub async fn get(call: &Call<'_>) -> Result<Json> {
    let subscription = address::subscription(call).await?;
    let mut all = configured(&subscription);
    all.set("Endpoint", &shown_endpoint(call, &subscription));
    let is_queue = all.get("Protocol") == "sqs";
    if all.get("FilterPolicy").is_empty() {
        all.set("FilterPolicyScope", "");
    }
    if !is_queue {
        let topic = Stored::of(&*address::topic_of(call, &subscription).await?);
        let effective =
            delivery_policy::effective(topic.get("DeliveryPolicy"), all.get("DeliveryPolicy"))?;
        all.set("EffectiveDeliveryPolicy", &effective.document.to_string());
    }
    all.add_defaults(&[
        ("ConfirmationWasAuthenticated", &is_queue.to_string()),
        ("Owner", &call.config.account),
        (
            "PendingConfirmation",
            &is_pending(&subscription).to_string(),
        ),
        (
            "SubscriptionArn",
            &subscription_arn(call.config, &subscription),
        ),
        ("TopicArn", &topic_arn(call.config, &subscription)),
    ]);
    Ok(json!({ "Attributes": all.attributes }))
}

pub async fn set(call: &Call<'_>) -> Result<Json> {
    let subscription = address::subscription(call).await?;
    let topic = address::topic_of(call, &subscription).await?;
    let change = (
        call.input.required("AttributeName")?,
        call.input.text("AttributeValue")?.unwrap_or_default(),
    );
    call.update(subscription, &|stored, settings| {
        apply(call.config, &topic, &[change], stored, settings)
    })
    .await?;
    Ok(Json::Null)
}

pub async fn list(call: &Call<'_>, is_by_topic: bool) -> Result<Json> {
    let topic = match is_by_topic {
        true => Some(address::topic(call, "TopicArn").await?.topic_id),
        false => None,
    };
    let (page, token) = call.page(PAGE_SIZE, &|entry| {
        address::is_subscription(entry) && topic.is_none_or(|id| id == entry.topic_id)
    })?;
    let all = page.iter().map(|each| {
        let arn = subscription_arn(call.config, each);
        json!({
            "SubscriptionArn": if is_pending(each) { "PendingConfirmation" } else { &arn },
            "Owner": call.config.account,
            "Protocol": stored::attribute(each, "Protocol"),
            "Endpoint": shown_endpoint(call, each),
            "TopicArn": topic_arn(call.config, each),
        })
    });
    Ok(json!({ "Subscriptions": all.collect::<Json>(), "NextToken": token }))
}

pub async fn unsubscribe(call: &Call<'_>) -> Result<Json> {
    let name = match address::subscription(call).await {
        Err(error) if error.is_not_found() => return Ok(Json::Null),
        found => found?.definition.name.clone(),
    };
    call.core
        .delete_queue(&call.client, &name, DeleteConditions::default())
        .await?;
    Ok(Json::Null)
}

//! The tags and the labelled permissions of topics, which are stored and have no effect.

use super::address::{self, topic_arn};
use crate::context::{Call, Config};
use crate::error::{Error, Result};
use crate::policy::{self, Permission};
use crate::stored::Stored;
use crate::tls_policy::Service;
use crate::wire::Input;
use serde_json::{Value as Json, json};
use std::sync::Arc;
use tidelog_messaging::catalog::Queue;

const ACTIONS: [&str; 8] = [
    "GetTopicAttributes",
    "SetTopicAttributes",
    "AddPermission",
    "RemovePermission",
    "DeleteTopic",
    "Subscribe",
    "ListSubscriptionsByTopic",
    "Publish",
];

async fn resource(call: &Call<'_>) -> Result<Arc<Queue>> {
    let found = address::topic(call, "ResourceArn").await;
    found.map_err(|error| {
        error.if_not_found(Error::new("ResourceNotFound", "Resource does not exist"))
    })
}

pub fn add_tags(input: Input, stored: &mut Stored) -> Result<()> {
    let mut tags = Vec::new();
    for tag in input.list("Tags")? {
        tags.push((tag.required("Key")?, tag.text("Value")?.unwrap_or_default()));
    }
    stored.add_tags(
        &tags,
        Error::new(
            "TagLimitExceeded",
            "Could not complete request: tag quota of per resource exceeded",
        ),
    )
}

pub async fn tag(call: &Call<'_>) -> Result<Json> {
    call.update(resource(call).await?, &|stored, _| {
        add_tags(call.input, stored)
    })
    .await?;
    Ok(json!({}))
}

pub async fn untag(call: &Call<'_>) -> Result<Json> {
    let keys = call.input.texts("TagKeys")?;
    call.update(resource(call).await?, &|stored, _| {
        stored.tags.retain(|key, _| !keys.contains(&&**key));
        Ok(())
    })
    .await?;
    Ok(json!({}))
}

pub async fn list_tags(call: &Call<'_>) -> Result<Json> {
    let tags = Stored::of(&*resource(call).await?).tags.into_iter();
    let tags: Json = tags
        .map(|(key, value)| json!({ "Key": key, "Value": value }))
        .collect();
    Ok(json!({ "Tags": tags }))
}

/// Returns the policy of a topic that has none of its own, because tools expect every topic to have
/// a policy.
pub fn default_policy(config: &Config, topic: &Queue) -> Json {
    json!({
        "Version": "2008-10-17",
        "Id": "__default_policy_ID",
        "Statement": [{
            "Sid": "__default_statement_ID",
            "Effect": "Allow",
            "Principal": { "AWS": "*" },
            "Action": ACTIONS.map(|action| format!("SNS:{action}")),
            "Resource": topic_arn(config, topic),
            "Condition": { "StringEquals": { "AWS:SourceOwner": config.account } },
        }],
    })
}

fn current_policy(config: &Config, topic: &Queue, stored: &Stored) -> Json {
    policy::document("Policy", stored.get("Policy"))
        .unwrap_or_else(|_| default_policy(config, topic))
}

pub async fn add_permission(call: &Call<'_>) -> Result<Json> {
    let topic = address::topic(call, "TopicArn").await?;
    let permission = Permission {
        label: call.input.required("Label")?,
        accounts: call.input.texts("AWSAccountId")?,
        service: "SNS",
        actions: call.input.texts("ActionName")?,
        resource: &topic_arn(call.config, &topic),
    };
    if !permission
        .actions
        .iter()
        .all(|action| ACTIONS.contains(action) || *action == "Receive")
    {
        return Err(Error::invalid(
            "Policy statement action out of service scope!",
        ));
    }
    call.update(topic.clone(), &|stored, _| {
        let text = permission.added_to(current_policy(call.config, &topic, stored));
        let text = text.ok_or_else(|| Error::invalid("Statement already exists"))?;
        stored.set("Policy", &text);
        call.apply_policy(Service::Sns, stored)
    })
    .await?;
    Ok(Json::Null)
}

pub async fn remove_permission(call: &Call<'_>) -> Result<Json> {
    let (topic, label) = (
        address::topic(call, "TopicArn").await?,
        call.input.required("Label")?,
    );
    call.update(topic.clone(), &|stored, _| {
        if let Some(text) = policy::without(current_policy(call.config, &topic, stored), label) {
            stored.set("Policy", &text);
        }
        call.apply_policy(Service::Sns, stored)
    })
    .await?;
    Ok(Json::Null)
}

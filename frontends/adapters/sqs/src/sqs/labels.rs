//! The tags and the labelled permissions of queues, which are stored and have no effect.

use super::address;
use crate::context::Call;
use crate::error::{Error, Result};
use crate::policy::{self, Permission};
use crate::stored::Stored;
use crate::tls_policy::Service;
use crate::wire::{is_name, object};
use serde_json::{Value as Json, json};

const ACTIONS_MAX: usize = 7;
const SHARED_ACTIONS: [&str; 9] = [
    "*",
    "ChangeMessageVisibility",
    "DeleteMessage",
    "GetQueueAttributes",
    "GetQueueUrl",
    "ListDeadLetterSourceQueues",
    "PurgeQueue",
    "ReceiveMessage",
    "SendMessage",
];

pub fn too_many_tags(queue: &str) -> Error {
    Error::invalid(format!("Too many tags added for queue {queue}."))
}

pub async fn tag(call: &Call<'_>) -> Result<Json> {
    let queue = address::of_request(call).await?;
    let tags = call.input.text_map("Tags")?;
    if tags.is_empty() {
        return Err(Error::missing("Tags"));
    }
    let too_many = too_many_tags(&queue.definition.name);
    call.update(queue, &|stored, _| stored.add_tags(&tags, too_many.clone()))
        .await?;
    Ok(Json::Null)
}

pub async fn untag(call: &Call<'_>) -> Result<Json> {
    let queue = address::of_request(call).await?;
    let keys = call.input.texts("TagKeys")?;
    if keys.is_empty() {
        return Err(Error::invalid(
            "Tag keys must be between 1 and 128 characters in length.",
        ));
    }
    call.update(queue, &|stored, _| {
        stored.tags.retain(|key, _| !keys.contains(&&**key));
        Ok(())
    })
    .await?;
    Ok(Json::Null)
}

pub async fn list_tags(call: &Call<'_>) -> Result<Json> {
    let queue = address::of_request(call).await?;
    Ok(object([(
        "Tags",
        Stored::of(&queue).tags.into_iter().collect(),
    )]))
}

fn check(permission: &Permission) -> Result<()> {
    let count = permission.actions.len();
    if !is_name(permission.label, 80) {
        Err(Error::value(
            "Label",
            permission.label,
            "It must have 1 to 80 letters, digits, hyphens or underscores.",
        ))
    } else if count == 0 {
        Err(Error::missing("Actions"))
    } else if permission.accounts.is_empty() {
        Err(Error::value("PrincipalId", "[]", "Unable to verify."))
    } else if count > ACTIONS_MAX {
        Err(Error::new(
            "OverLimit",
            format!("{count} Actions were found, maximum allowed is {ACTIONS_MAX}."),
        ))
    } else if let Some(action) = permission
        .actions
        .iter()
        .find(|action| !SHARED_ACTIONS.contains(action))
    {
        Err(Error::value(
            "ActionName",
            &format!("SQS:{action}"),
            "Only the queue owner is allowed to invoke this action.",
        ))
    } else {
        Ok(())
    }
}

pub async fn add_permission(call: &Call<'_>) -> Result<Json> {
    let queue = address::of_request(call).await?;
    let arn = call.config.arn("sqs", &queue.definition.name);
    let permission = Permission {
        label: call.input.required("Label")?,
        accounts: call.input.texts("AWSAccountIds")?,
        service: "SQS",
        actions: call.input.texts("Actions")?,
        resource: &arn,
    };
    check(&permission)?;
    call.update(queue, &|stored, _| {
        let current = match stored.get("Policy") {
            "" => json!({ "Version": "2012-10-17", "Id": format!("{arn}/SQSDefaultPolicy") }),
            text => policy::document("Policy", text)?,
        };
        let text = permission
            .added_to(current)
            .ok_or_else(|| Error::value("Label", permission.label, "Already exists."))?;
        stored.set("Policy", &text);
        call.apply_policy(Service::Sqs, stored)
    })
    .await?;
    Ok(Json::Null)
}

pub async fn remove_permission(call: &Call<'_>) -> Result<Json> {
    let queue = address::of_request(call).await?;
    let label = call.input.required("Label")?;
    call.update(queue, &|stored, _| {
        let current = policy::document("Policy", stored.get("Policy")).ok();
        let text = current.and_then(|current| policy::without(current, label));
        let text = text
            .ok_or_else(|| Error::value("Label", label, "can't find label on existing policy."))?;
        stored.set("Policy", &text);
        call.apply_policy(Service::Sqs, stored)
    })
    .await?;
    Ok(Json::Null)
}

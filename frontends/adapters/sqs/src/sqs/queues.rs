//! Creates, lists, purges and deletes queues.

use super::{address, attributes, labels, redrive};
use crate::append::DEDUP_WINDOW_MS;
use crate::context::Call;
use crate::error::{Error, Result};
use crate::policy;
use crate::stored::Stored;
use crate::tls_policy::Service;
use crate::wire::{is_name, object};
use serde_json::{Value as Json, json};
use tidelog_messaging::catalog::{Queue, QueueDefinition, QueueSettings, Role};
use tidelog_messaging::{DeleteConditions, SeekTarget};
use tidelog_values::clock::now_ms;

const NAME_LENGTH_MAX: usize = 80;
const PAGE_MAX: u32 = 1000;
const RETENTION_DEFAULT_MS: u64 = 4 * 24 * 60 * 60 * 1000;

fn check_name(name: &str, is_fifo: bool) -> Result<()> {
    let stem = if is_fifo {
        name.strip_suffix(".fifo")
    } else {
        Some(name)
    };
    if name.len() <= NAME_LENGTH_MAX && stem.is_some_and(|stem| is_name(stem, NAME_LENGTH_MAX)) {
        return Ok(());
    }
    Err(Error::invalid(match is_fifo {
        true => {
            "The name of a FIFO queue can only include alphanumeric characters, hyphens, or underscores, must end with .fifo suffix and be 1 to 80 in length."
        }
        false => {
            "Can only include alphanumeric characters, hyphens, or underscores. 1 to 80 in length"
        }
    }))
}

pub async fn create(call: &Call<'_>) -> Result<Json> {
    let name = call.input.text("QueueName")?.unwrap_or_default();
    let fifo = call.input.0["Attributes"]["FifoQueue"].as_str();
    let is_fifo = fifo.is_some_and(|value| value.eq_ignore_ascii_case("true"));
    check_name(name, is_fifo)?;
    let requested = attributes::requested(call, name, is_fifo).await?;
    let mut settings = QueueSettings {
        message_ttl_ms: Some(RETENTION_DEFAULT_MS),
        discards_expired: true,
        dedup_window_ms: is_fifo.then_some(DEDUP_WINDOW_MS),
        is_ordered: is_fifo,
        ..QueueSettings::default()
    };
    let mut stored = Stored::default();
    stored.set("CreatedTimestamp", &(now_ms() / 1000).to_string());
    attributes::apply(call, &requested, &mut stored, &mut settings)?;
    // The member begins with a capital letter only in the Query protocol.
    for parameter in ["tags", "Tags"] {
        stored.add_tags(
            &call.input.text_map(parameter)?,
            labels::too_many_tags(name),
        )?;
    }
    let definition = QueueDefinition {
        name: name.to_owned(),
        settings,
        attributes: stored.merged_into(&[]),
        role: Role::SqsQueue,
        ..QueueDefinition::default()
    };
    let queue = call
        .core
        .declare_queue(&call.client, definition)
        .await?
        .entry;
    if !address::is_served(&queue) {
        return Err(Error::new(
            "QueueNameExists",
            "A stream or a subscription has this name.",
        ));
    }
    call.check_transport(Service::Sqs, &queue)?;
    let existing = attributes::configured(&queue);
    match requested
        .iter()
        .find(|(name, value)| !policy::is_same(existing.get(name), value))
    {
        Some((name, _)) => Err(Error::new(
            "QueueNameExists",
            format!(
                "A queue already exists with the same name and a different value for attribute {name}"
            ),
        )),
        None => Ok(json!({ "QueueUrl": address::url(call, &queue) })),
    }
}

pub async fn get_url(call: &Call<'_>) -> Result<Json> {
    let owner = call.input.text("QueueOwnerAWSAccountId")?;
    if owner.is_some_and(|owner| owner != call.config.account) {
        return Err(Error::no_queue());
    }
    let queue = address::by_name(call, call.input.required("QueueName")?).await?;
    Ok(json!({ "QueueUrl": address::url(call, &queue) }))
}

/// Returns a page of queue URLs, and the token of the next page. As in SQS, only a request with
/// `MaxResults` gets a token.
fn urls(call: &Call, is_listed: &dyn Fn(&Queue) -> bool) -> Result<(Json, Json)> {
    let size = call.input.number("MaxResults", 1..=PAGE_MAX)?;
    let (page, token) = call.page(size.unwrap_or(PAGE_MAX) as usize, &|queue| {
        address::is_served(queue) && is_listed(queue)
    })?;
    let urls = page.iter().map(|queue| address::url(call, queue));
    Ok((urls.collect(), size.map(|_| token).into()))
}

pub async fn list(call: &Call<'_>) -> Result<Json> {
    let prefix = call.input.text("QueueNamePrefix")?.unwrap_or_default();
    let (urls, token) = urls(call, &|queue| queue.definition.name.starts_with(prefix))?;
    Ok(object([("QueueUrls", urls), ("NextToken", token)]))
}

pub async fn list_sources(call: &Call<'_>) -> Result<Json> {
    let target = address::of_request(call).await?;
    let (urls, token) = urls(call, &|queue| redrive::is_source(queue, &target))?;
    let mut response = object([("NextToken", token)]);
    response["queueUrls"] = urls;
    Ok(response)
}

/// Purges a queue with a seek to its end. Unlike the core's purge, a seek also removes the messages
/// in flight.
pub async fn purge(call: &Call<'_>) -> Result<Json> {
    let queue = address::of_request(call).await?;
    call.core
        .seek(&call.client, &queue.definition.name, &SeekTarget::End)
        .await?;
    Ok(Json::Null)
}

pub async fn delete(call: &Call<'_>) -> Result<Json> {
    let queue = address::of_request(call).await?;
    call.core
        .delete_queue(
            &call.client,
            &queue.definition.name,
            DeleteConditions::default(),
        )
        .await?;
    Ok(Json::Null)
}

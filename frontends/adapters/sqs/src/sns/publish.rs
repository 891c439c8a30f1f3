//! The operations `Publish` and `PublishBatch`, which respond once the topic has the messages.

use super::{address, envelope};
use crate::append::{self, Outgoing, append, is_fifo};
use crate::context::Call;
use crate::error::{Api, Error, Result};
use crate::message::{Content, parse_attributes};
use crate::wire::Input;
use crate::{batch, stored};
use serde_json::Value as Json;
use tidelog_messaging::catalog::Queue;

const SUBJECT_LENGTH_MAX: usize = 100;

fn bytes_max(topic: &Queue) -> usize {
    stored::number(topic, "MaximumMessageSize").unwrap_or(256 << 10) as usize
}

/// Checks the FIFO parameters of a message. In a batch, these errors fail the whole request, so
/// that no message overtakes a failed one.
fn check_fifo(topic: &Queue, input: Input) -> Result<()> {
    let has_id = input.text("MessageDeduplicationId")?.is_some();
    Err(Error::parameter(match is_fifo(topic) {
        false if has_id => {
            "MessageDeduplicationId Reason: The request includes MessageDeduplicationId parameter that is not valid for this topic type"
        }
        true if input.text("MessageGroupId")?.is_none() => {
            "The MessageGroupId parameter is required for FIFO topics"
        }
        true if !has_id && !stored::is_on(topic, "ContentBasedDeduplication") => {
            "The topic should either have ContentBasedDeduplication enabled or MessageDeduplicationId provided explicitly"
        }
        _ => return Ok(()),
    }))
}

fn content(input: Input) -> Result<Content> {
    let body = input.required("Message")?;
    let is_structured = match input.text("MessageStructure")? {
        None => false,
        Some("json") if envelope::text_for("default", body).is_some() => true,
        Some("json") => {
            return Err(Error::parameter(
                "Message Structure - the message must be a JSON object with a default entry",
            ));
        }
        // SNS takes any other value, such as `string`, for a plain message.
        Some(_) => false,
    };
    let attributes = parse_attributes(input, "MessageAttributes");
    let attributes =
        attributes.map_err(|error| Error::new("ParameterValueInvalid", error.message))?;
    Ok(Content {
        body: body.to_owned(),
        attributes,
        trace_header: None,
        is_structured,
    })
}

fn outgoing(topic: &Queue, input: Input, content: Content) -> Result<Outgoing> {
    if content.size() > bytes_max(topic) {
        return Err(Error::parameter("Message too long"));
    }
    let mut message = append::message(topic, input, content)?;
    message.subject = match input.text("Subject")? {
        Some(text) if text.chars().count() > SUBJECT_LENGTH_MAX => {
            return Err(Error::invalid("Subject must be less than 100 characters"));
        }
        Some(text) if text.is_empty() || text.contains(char::is_control) => {
            return Err(Error::parameter("Subject"));
        }
        subject => subject.map(str::to_owned),
    };
    Ok(Outgoing {
        message,
        response: Json::Null,
    })
}

pub async fn one(call: &Call<'_>) -> Result<Json> {
    if call.input.text("PhoneNumber")?.is_some() {
        return Err(Error::parameter(
            "PhoneNumber Reason: Tidelog does not send SMS",
        ));
    }
    let topic = address::topic(
        call,
        call.input
            .text("TargetArn")?
            .map_or("TopicArn", |_| "TargetArn"),
    )
    .await?;
    check_fifo(&topic, call.input)?;
    let message = outgoing(&topic, call.input, content(call.input)?);
    batch::single(append(call, &topic, vec![message]).await?)
}

pub async fn batch(call: &Call<'_>) -> Result<Json> {
    let topic = address::topic(call, "TopicArn").await?;
    let entries = batch::entries(Api::Sns, call.input, "PublishBatch")?;
    let (mut all, mut bytes) = (Vec::new(), 0);
    for &entry in &entries {
        check_fifo(&topic, entry)?;
        let content = content(entry).inspect(|content| bytes += content.size());
        all.push(content.and_then(|content| outgoing(&topic, entry, content)));
    }
    batch::check_size(bytes, bytes_max(&topic))?;
    batch::response(Api::Sns, &entries, append(call, &topic, all).await?)
}

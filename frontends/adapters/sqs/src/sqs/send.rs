//! The operations `SendMessage` and `SendMessageBatch`.

use super::address;
use super::attributes::DELAY_MAX_SECONDS;
use crate::append::{self, Outgoing, append, is_fifo};
use crate::context::Call;
use crate::error::{Api, Error, Result};
use crate::message::{self, Content, MESSAGE_BYTES_MAX, parse_attributes};
use crate::wire::{Input, object};
use crate::{batch, stored};
use serde_json::Value as Json;
use tidelog_messaging::catalog::Queue;
use tidelog_values::clock::now_ms;

const TRACE_HEADER_BYTES_MAX: usize = 4096;
const WRONG_QUEUE_TYPE: &str =
    "The request include parameter that is not valid for this queue type.";

/// Checks the FIFO parameters of a message. In a batch, these errors fail the whole request, so
/// that no message overtakes a failed one.
fn check_fifo(queue: &Queue, input: Input) -> Result<()> {
    if !is_fifo(queue) {
        return Ok(());
    }
    input.required("MessageGroupId")?;
    match input.text("MessageDeduplicationId")?.is_some()
        || stored::is_on(queue, "ContentBasedDeduplication")
    {
        true => Ok(()),
        false => Err(Error::invalid(
            "The queue should either have ContentBasedDeduplication enabled or MessageDeduplicationId provided explicitly",
        )),
    }
}

fn content(input: Input) -> Result<Content> {
    let body = input.required("MessageBody")?;
    if !message::is_legal(body) {
        return Err(Error::new(
            "InvalidMessageContents",
            "The body has characters that XML does not allow.",
        ));
    }
    Ok(Content {
        body: body.to_owned(),
        attributes: parse_attributes(input, "MessageAttributes")?,
        ..Content::default()
    })
}

fn outgoing(queue: &Queue, input: Input, mut content: Content) -> Result<Outgoing> {
    let bytes_max = stored::number(queue, "MaximumMessageSize").unwrap_or(MESSAGE_BYTES_MAX);
    if content.size() > bytes_max as usize {
        return Err(Error::invalid(format!(
            "One or more parameters are invalid. Reason: Message must be shorter than {bytes_max} bytes."
        )));
    }
    let system = parse_attributes(input, "MessageSystemAttributes")?;
    for (name, attribute) in &system {
        if name != "AWSTraceHeader"
            || attribute.data_type != "String"
            || attribute.value.len() > TRACE_HEADER_BYTES_MAX
        {
            return Err(Error::value(
                "MessageSystemAttributes",
                name,
                "Only AWSTraceHeader is supported, as a String of at most 4096 bytes.",
            ));
        }
        content.trace_header = Some(attribute.text());
    }
    if let Some(id) = input
        .text("MessageDeduplicationId")?
        .filter(|_| !is_fifo(queue))
    {
        return Err(Error::value("MessageDeduplicationId", id, WRONG_QUEUE_TYPE));
    }
    let response = object([
        ("MD5OfMessageBody", message::md5_hex(&content.body).into()),
        (
            "MD5OfMessageAttributes",
            message::digest(&content.attributes).into(),
        ),
        (
            "MD5OfMessageSystemAttributes",
            message::digest(&system).into(),
        ),
    ]);
    let mut message = append::message(queue, input, content)?;
    message.due_ms = match (
        input.number("DelaySeconds", 0..=DELAY_MAX_SECONDS)?,
        is_fifo(queue),
    ) {
        (None | Some(0), true) => None,
        (Some(seconds), true) => {
            return Err(Error::value(
                "DelaySeconds",
                &seconds.to_string(),
                WRONG_QUEUE_TYPE,
            ));
        }
        (None, false) => append::default_due_ms(queue),
        (Some(0), false) => Some(0),
        (Some(seconds), false) => Some(now_ms() + i64::from(seconds) * 1000),
    };
    Ok(Outgoing { message, response })
}

pub async fn one(call: &Call<'_>) -> Result<Json> {
    let queue = address::of_request(call).await?;
    check_fifo(&queue, call.input)?;
    let message = outgoing(&queue, call.input, content(call.input)?);
    batch::single(append(call, &queue, vec![message]).await?)
}

pub async fn batch(call: &Call<'_>) -> Result<Json> {
    let queue = address::of_request(call).await?;
    let entries = batch::entries(Api::Sqs, call.input, "SendMessageBatch")?;
    let (mut all, mut bytes) = (Vec::new(), 0);
    for &entry in &entries {
        check_fifo(&queue, entry)?;
        let content = content(entry).inspect(|content| bytes += content.size());
        all.push(content.and_then(|content| outgoing(&queue, entry, content)));
    }
    batch::check_size(bytes, MESSAGE_BYTES_MAX as usize)?;
    batch::response(Api::Sqs, &entries, append(call, &queue, all).await?)
}

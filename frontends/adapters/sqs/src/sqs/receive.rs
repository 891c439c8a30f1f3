//! The operation `ReceiveMessage`.

use super::address;
use super::attributes::{VISIBILITY_DEFAULT_SECONDS, VISIBILITY_MAX_SECONDS, WAIT_MAX_SECONDS};
use super::receipts::Receipt;
use crate::append::{dedup_id_of, identifier, is_fifo, sequence_number};
use crate::context::Call;
use crate::error::Result;
use crate::message::{self, Content, MESSAGE_BYTES_MAX};
use crate::stored;
use crate::wire::{Input, object};
use serde_json::Value as Json;
use std::time::Duration;
use tidelog_messaging::catalog::Queue;
use tidelog_messaging::{Delivery, ReceiveOptions};
use tidelog_values::clock::now_ms;

fn options(queue: &Queue, input: Input) -> Result<ReceiveOptions> {
    let lease = input.number("VisibilityTimeout", 0..=VISIBILITY_MAX_SECONDS)?;
    let lease = lease.or_else(|| stored::number(queue, "VisibilityTimeout"));
    let wait = input.number("WaitTimeSeconds", 0..=WAIT_MAX_SECONDS)?;
    let wait = wait.or_else(|| stored::number(queue, "ReceiveMessageWaitTimeSeconds"));
    let attempt_id = identifier(input, "ReceiveRequestAttemptId")?.filter(|_| is_fifo(queue));
    Ok(ReceiveOptions {
        messages: input.number("MaxNumberOfMessages", 1..=10)?.unwrap_or(1),
        bytes: 4 * u64::from(MESSAGE_BYTES_MAX),
        lease: Duration::from_secs(lease.unwrap_or(VISIBILITY_DEFAULT_SECONDS).into()),
        wait: Duration::from_secs(wait.unwrap_or(0).into()),
        attempt_id: attempt_id.map(str::to_owned),
        window: None,
    })
}

/// The attributes that the client wants.
struct Selection<'a> {
    system: Vec<&'a str>,
    custom: Vec<&'a str>,
}

pub async fn receive(call: &Call<'_>) -> Result<Json> {
    let (queue, input) = (address::of_request(call).await?, call.input);
    let options = options(&queue, input)?;
    let selection = Selection {
        system: [
            input.texts("AttributeNames")?,
            input.texts("MessageSystemAttributeNames")?,
        ]
        .concat(),
        custom: input.texts("MessageAttributeNames")?,
    };
    let (user, is_repeatable) = (&call.client.user.name, options.attempt_id.is_some());
    call.throttles.receive.admit(user).await?;
    let received = call
        .core
        .receive(&call.client, &queue.definition.name, options)
        .await?;
    call.throttles.receive.record(user, received.throttle);
    let received_ms = (!is_repeatable).then(now_ms);
    let messages = received.messages.into_iter().map(|(token, delivery)| {
        let mut message = render(call, &queue, &delivery, &selection);
        message["ReceiptHandle"] = Receipt { token, received_ms }.to_string().into();
        message
    });
    Ok(object([("Messages", messages.collect())]))
}

fn render(call: &Call, queue: &Queue, delivery: &Delivery, selection: &Selection) -> Json {
    let (message, id) = (&delivery.message, message::id_of(queue, delivery));
    let mut content = Content::of(message);
    content.select_attributes(&selection.custom);
    let mut system = Json::Null;
    let mut add = |name: &str, value: &dyn Fn() -> Option<String>| {
        if (selection.system.contains(&"All") || selection.system.contains(&name))
            && let Some(value) = value()
        {
            system[name] = value.into();
        }
    };
    add("SenderId", &|| {
        Some(
            message
                .user
                .as_ref()
                .unwrap_or(&call.config.account)
                .clone(),
        )
    });
    add("SentTimestamp", &|| {
        Some(message.sent_ms.unwrap_or(delivery.appended_ms).to_string())
    });
    add("ApproximateReceiveCount", &|| {
        Some(delivery.id.count.to_string())
    });
    add("ApproximateFirstReceiveTimestamp", &|| {
        Some(delivery.first_delivered_ms.to_string())
    });
    add("MessageGroupId", &|| {
        Some(String::from_utf8_lossy(message.key.as_ref()?).into_owned())
    });
    add("AWSTraceHeader", &|| content.trace_header.clone());
    add("DeadLetterQueueSourceArn", &|| {
        Some(call.config.arn("sqs", &message.deaths.first()?.queue))
    });
    if is_fifo(queue) {
        add("SequenceNumber", &|| {
            Some(sequence_number(delivery.id.offset))
        });
        add("MessageDeduplicationId", &|| {
            Some(dedup_id_of(message).unwrap_or(&id).to_owned())
        });
    }
    let custom = content
        .attributes
        .iter()
        .map(|(name, attribute)| (name, attribute.to_json()));
    object([
        ("MessageId", id.into()),
        ("MD5OfBody", message::md5_hex(&content.body).into()),
        ("Body", content.body.into()),
        ("Attributes", system),
        (
            "MD5OfMessageAttributes",
            message::digest(&content.attributes).into(),
        ),
        ("MessageAttributes", custom.collect()),
    ])
}

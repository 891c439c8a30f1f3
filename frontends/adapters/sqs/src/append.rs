//! The steps that sending to a queue and publishing to a topic share: message groups, deduplication
//! and the append.

use crate::context::Call;
use crate::error::{Error, Result};
use crate::message::Content;
use crate::stored;
use crate::wire::{Input, sha256_hex};
use serde_json::Value as Json;
use tidelog_messaging::Message;
use tidelog_messaging::catalog::Queue;
use tidelog_values::clock::now_ms;
use uuid::Uuid;

pub const DEDUP_WINDOW_MS: u64 = 5 * 60 * 1000;

pub fn is_fifo(entry: &Queue) -> bool {
    stored::is_on(entry, "FifoQueue") || stored::is_on(entry, "FifoTopic")
}

/// Returns the sequence number of the message at an offset. It has 20 digits, so sequence numbers
/// sort alike as numbers and as text.
pub fn sequence_number(offset: i64) -> String {
    format!("1{offset:019}")
}

/// Reads and validates the id of a message group, of a deduplication or of a receive attempt.
pub fn identifier<'a>(input: Input<'a>, name: &str) -> Result<Option<&'a str>> {
    match input.text(name)? {
        Some(id)
            if !(1..=128).contains(&id.len())
                || !id.bytes().all(|byte| byte.is_ascii_graphic()) =>
        {
            Err(Error::value(
                name,
                id,
                "It must have 1 to 128 alphanumeric or punctuation characters.",
            ))
        }
        id => Ok(id),
    }
}

/// Returns the id by which the core detects duplicates in `entry`. If duplicates are detected per
/// group, the group and a space precede the client's id, which cannot contain a space.
pub fn scoped_dedup_id(entry: &Queue, group: &str, id: &str) -> String {
    let scope = stored::attribute(entry, "DeduplicationScope")
        .or_else(|| stored::attribute(entry, "FifoThroughputScope"));
    match scope.is_some_and(|scope| scope.eq_ignore_ascii_case("messageGroup")) {
        true => format!("{group} {id}"),
        false => id.to_owned(),
    }
}

/// Returns the deduplication id as the client gave it.
pub fn dedup_id_of(message: &Message) -> Option<&str> {
    message.dedup_id.as_ref()?.rsplit(' ').next()
}

/// Returns the due time of a message that has no delay of its own. For a standard queue, the time
/// is stored with the message, because a later change of the queue's delay must not apply to it.
/// For a FIFO queue such a change does apply, so the result is `None`.
pub fn default_due_ms(queue: &Queue) -> Option<i64> {
    let due_ms = (queue.settings.delay_ms).map_or(0, |ms| now_ms().saturating_add_unsigned(ms));
    (!is_fifo(queue)).then_some(due_ms)
}

/// A valid message, and the members of its response that the caller knows.
pub struct Outgoing {
    pub message: Message,
    pub response: Json,
}

/// Builds the core's message from a request. The caller must have checked that a FIFO message has a
/// group, and a deduplication id unless its body stands for one.
pub fn message(entry: &Queue, input: Input, content: Content) -> Result<Message> {
    let group = identifier(input, "MessageGroupId")?;
    let id = identifier(input, "MessageDeduplicationId")?;
    let dedup_id = is_fifo(entry).then(|| {
        let id = id.map_or_else(|| sha256_hex(content.body.as_bytes()), str::to_owned);
        scoped_dedup_id(entry, group.unwrap_or_default(), &id)
    });
    Ok(Message {
        id: Some(Uuid::new_v4().to_string()),
        key: group.map(|group| group.to_owned().into()),
        sent_ms: Some(now_ms()),
        dedup_id,
        ..content.into_message()
    })
}

/// Appends the valid messages as one batch, and returns each entry's result after the commit.
pub async fn append(
    call: &Call<'_>,
    entry: &Queue,
    all: Vec<Result<Outgoing>>,
) -> Result<Vec<Result<Json>>> {
    let (user, is_fifo) = (&call.client.user.name, is_fifo(entry));
    let mut messages = Vec::with_capacity(all.len());
    let mut take = |Outgoing {
                        mut message,
                        mut response,
                    }| {
        response["MessageId"] = message.id.clone().into();
        message.user = Some(user.clone());
        messages.push(message);
        response
    };
    let mut results: Vec<_> = all.into_iter().map(|each| each.map(&mut take)).collect();
    if messages.is_empty() {
        return Ok(results);
    }
    call.throttles.send.admit(user).await?;
    // A FIFO batch always goes to partition 0, because it may have several groups, and each group
    // must stay in one partition.
    let partition = is_fifo.then_some(0);
    let sent = call
        .core
        .append(&call.client, &entry.definition.name, partition, messages)
        .await?;
    call.throttles.send.record(user, sent.throttle);
    for (result, position) in results
        .iter_mut()
        .filter(|result| result.is_ok())
        .zip(sent.positions)
    {
        match (result, position) {
            (result, Err(error)) => *result = Err(error.into()),
            (Ok(response), Ok(at)) if is_fifo => {
                response["SequenceNumber"] = sequence_number(at.offset).into()
            }
            _ => {}
        }
    }
    Ok(results)
}

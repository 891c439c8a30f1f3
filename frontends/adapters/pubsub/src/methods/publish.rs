//! The method `Publish`.

use super::topics::{self, Found};
use crate::call::Call;
use crate::message;
use crate::name::Collection::Topics;
use crate::status::{Result, require};
use crate::wire::outline::Outline;
use crate::wire::{PublishRequest, PublishResponse};
use bytes::Bytes;
use prost::Message as _;
use tidelog_messaging::{
    Client, EntryId, Message, Position, Sent, Stream, Topic, TopicAccess, record,
};

fn decode(request: Bytes) -> Result<Vec<Message>> {
    let messages = PublishRequest::decode(request)?.messages;
    require(
        messages
            .iter()
            .all(|each| each.ordering_key == messages[0].ordering_key),
        "the messages of a request must have the same ordering key",
    )?;
    messages.into_iter().map(message::to_core).collect()
}

/// Publishes the messages of a request. It decodes them only after it has checked that the user may
/// see the topic.
pub async fn publish(call: &Call, request: Bytes) -> Result<Vec<u8>> {
    let (account, encoded) = (&call.account, &request[..]);
    let outline = account
        .work_on(encoded.len(), || Outline::of(encoded))
        .await?;
    let name = Topics.parse(outline.topic)?;
    let (client, throttle) = (call.client(name.project), &call.context.throttles.send);
    throttle.admit(&call.user.name).await?;
    let topic = topics::find(call, name).await?;
    let mut memory = account.upload();
    memory.resize(outline.decoded_bytes).await?;
    let work_bytes = encoded.len() + outline.decoded_bytes / 8;
    let mut messages = account
        .work_on(work_bytes, || decode(request.clone()))
        .await?;
    if let Some(settings) = topic.stored().and_then(|topic| topic.schema_settings) {
        Box::pin(call.validate(&settings, &mut messages)).await?;
    }
    let count = messages.len();
    let sent = match topic {
        Found::Entry(_) => call.core().append(&client, name.id, None, messages).await,
        Found::Plain(topic) => append_to_plain(call, &client, topic, &messages).await,
    };
    let sent = sent.map_err(|error| name.failure(error))?;
    throttle.record(&call.user.name, sent.throttle);
    let mut message_ids = Vec::with_capacity(count);
    for position in sent.positions {
        let position = position?;
        message_ids.push(message::id(position.partition, position.offset));
    }
    Ok(PublishResponse { message_ids }.encode_to_vec())
}

async fn append_to_plain(
    call: &Call,
    client: &Client,
    topic: Topic,
    messages: &[Message],
) -> tidelog_messaging::Result<Sent> {
    let (core, random) = (call.core(), uuid::Uuid::new_v4());
    core.authorize_topic(client, &topic.name, TopicAccess::Write)?;
    let partition = core.partition_of(
        &topic,
        messages[0].key.as_deref().unwrap_or(random.as_bytes()),
    );
    let stream = Stream {
        topic,
        partition,
        has_append_time: false,
        entry: None,
    };
    let records: Vec<_> = messages.iter().map(record::encode).collect();
    let appended = core.append_entries(client, &stream, &records, true).await;
    let position = |id: EntryId| Position {
        partition: partition as i32,
        offset: id.offset(),
    };
    let positions = appended
        .committed
        .await
        .into_iter()
        .map(|id| id.map(position))
        .collect();
    Ok(Sent {
        positions,
        throttle: appended.throttle,
    })
}

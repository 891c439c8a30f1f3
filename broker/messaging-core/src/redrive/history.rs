//! Reads where stored dead letters came from, and whether a broker has written that.

use super::store::Store;
use crate::republish::origin::Origin;
use tidelog_broker_metadata::metadata::MetadataImage;
use tidelog_broker_queues::Record;
use tidelog_broker_services::dead_letters::signature::SigningKey;
use tidelog_messaging::catalog::{
    DEAD_LETTER_REASON, DEFAULT_NAMESPACE, Queue, Storage, resource_name,
};
use tidelog_messaging::{
    DeadLetterHistory, DeathReason, DiscardReason, FORWARD_ERROR, InspectedDeadLetters, Message,
    Position, Result, record,
};
use tidelog_storage::log::ShareState;

/// The longest name or reason that is reported. Clients can choose both.
const TEXT_BYTES_MAX: usize = 512;

pub fn inspect(
    image: &MetadataImage,
    store: &Store,
    offsets: &[i64],
) -> Result<InspectedDeadLetters> {
    let (records, handled) = store.read(offsets)?;
    let (key, progress) = (SigningKey::of(image), store.progress());
    let (mut signed, mut histories) = (Vec::new(), Vec::new());
    for Record { offset, fields, .. } in records {
        // A message may have been a dead letter of both kinds. The later headers come last.
        let last = record::headers(&fields).last();
        if !last.is_some_and(|(name, _)| name.starts_with(b"tl.")) {
            signed.extend(
                key.as_ref()
                    .filter(|key| key.has_signed_record(&fields))
                    .map(|_| offset),
            );
            continue;
        }
        if progress
            .as_ref()
            .is_some_and(|it| it.state_of(offset) == ShareState::Done)
        {
            continue;
        }
        let message = record::decode(fields);
        let is_signed = key
            .as_ref()
            .is_some_and(|key| key.has_signed_message(&message));
        signed.extend(is_signed.then_some(offset));
        histories.extend(history(image, store, (offset, &message), is_signed));
    }
    let mut unsigned = offsets[..handled].to_vec();
    unsigned.retain(|offset| signed.binary_search(offset).is_err());
    Ok(InspectedDeadLetters {
        handled,
        unsigned,
        histories,
    })
}

fn history(
    image: &MetadataImage,
    store: &Store,
    (offset, message): (i64, &Message),
    is_signed: bool,
) -> Option<DeadLetterHistory> {
    let (catalog, death) = (&image.catalog, message.deaths.first()?);
    let mut origin = Origin::read(message).unwrap_or_else(|| {
        let namespace = catalog
            .namespace_of_prefix(&store.topic)
            .unwrap_or(DEFAULT_NAMESPACE);
        // A subscription of Pub/Sub may have its dead-letter topic in another namespace.
        let elsewhere = || {
            let mut named = catalog
                .namespaces()
                .filter_map(|it| catalog.queue(it, &death.queue));
            named.find(|queue| {
                queue
                    .settings
                    .dead_letter_topic
                    .as_ref()
                    .is_some_and(|it| it.namespace == namespace)
            })
        };
        let group = match catalog.queue(namespace, &death.queue).or_else(elsewhere) {
            Some(queue) => queue.resource.clone(),
            None => resource_name(namespace, &death.queue),
        };
        Origin {
            group,
            record: None,
        }
    });
    origin.record = origin.record.filter(|_| is_signed);
    let queue = catalog.queue_of_group(&origin.group);
    let cause = match death.reason {
        DeathReason::Rejected => DiscardReason::Rejected,
        DeathReason::Expired => DiscardReason::Expired,
        DeathReason::Overflow => DiscardReason::LengthLimit,
        DeathReason::DeliveryLimit => DiscardReason::DeliveryLimit,
    };
    let given = message
        .properties
        .iter()
        .find(|(name, _)| name == DEAD_LETTER_REASON || name == FORWARD_ERROR);
    let shortened = |text: &str| text[..text.floor_char_boundary(TEXT_BYTES_MAX)].to_owned();
    Some(DeadLetterHistory {
        offset,
        is_queued: store.queue.is_some(),
        queue: shortened(&origin.group),
        topic: shortened(queue.map_or(&*origin.group, |queue| queue.topic())),
        prefers_original: queue
            .is_some_and(|queue| preferred_original(image, queue, message).is_some())
            && is_signed,
        original: origin.record,
        reason: match given.and_then(|(_, reason)| reason.as_str()) {
            Some(given) => format!("{}: {}", cause.name(), shortened(given)),
            None => cause.name().to_owned(),
        },
    })
}

/// Returns the position of a signed dead letter's original, if `queue` should deliver that again
/// instead of a copy, which the topic's consumer groups would read too. The topic of a queue gets a
/// copy, because it may remove the finished original at any moment. So does an expired message.
pub fn preferred_original(
    image: &MetadataImage,
    queue: &Queue,
    message: &Message,
) -> Option<Position> {
    let origin = Origin::read(message).filter(|origin| origin.group == queue.resource)?;
    let (topic_id, position) = origin.record?;
    let policy = image.topic(queue.topic())?.configs.get("cleanup.policy");
    let is_preferred = topic_id == queue.topic_id
        && queue.storage != Storage::Own
        && policy.is_none_or(|policy| !policy.contains("consumed"))
        && message.deaths.first()?.reason != DeathReason::Expired;
    is_preferred.then_some(position)
}

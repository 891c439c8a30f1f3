//! Finds the queues that a dead letter, or a due message of a logged exchange, goes to.

use super::deaths::{
    add_death, add_properties, has_too_many_hops, is_cycle, limit_copies, routing_keys,
};
use crate::{Core, route};
use std::sync::Arc;
use tidelog_broker_metadata::metadata::catalog::Catalog;
use tidelog_broker_queues::{Obstacle, OutboxMessage, RepublishOutcome};
use tidelog_messaging::catalog::{NAME_BYTES_MAX, PARKING_QUEUE, Queue, QueueId, QueueKind};
use tidelog_messaging::routing::{Origin, end_delay};
use tidelog_messaging::{DiscardReason, Message, record};
use tidelog_storage::log::DeadReason;
use tidelog_values::clock::now_ms;

/// The targets, of which there is at least one, or else the message's outcome.
pub type Targets = Result<Vec<Arc<Queue>>, RepublishOutcome>;

/// Returns the message as its targets get it, and those targets. `pending` has the targets that an
/// earlier attempt has not reached.
pub async fn address(
    (core, catalog): (&Core, &Catalog),
    source: &Queue,
    forwarded: OutboxMessage,
    pending: Option<&[QueueId]>,
) -> (Message, Targets) {
    let mut message = record::decode(forwarded.record.fields);
    (message.due_ms, message.dedup_id) = (None, None);
    match forwarded.reason {
        Some(reason) => add_death(&mut message, source, reason, now_ms()),
        None => end_delay(&mut message),
    }
    if let Some(topic) = &source.settings.dead_letter_topic {
        add_properties(&mut message, topic, forwarded.record.timestamp_ms);
    }
    let ids = pending.unwrap_or_default().iter();
    let mut targets = Vec::from_iter(
        ids.clone()
            .filter_map(|id| catalog.queue_by_id(*id).cloned()),
    );
    if targets.is_empty() {
        targets = route_from((core, catalog), source, forwarded.reason, &message).await;
        core.restrict_dead_letters(catalog, source, &mut targets);
        // The pending targets have been deleted. A newer queue may be a replacement, but may also
        // have the message already, unless the route names only one.
        if let Some(deleted) = ids.max().filter(|_| !targets.is_empty()) {
            let may_repeat = message.exchange.as_deref() == Some("") || waits_for_route(source);
            targets.retain(|target| may_repeat && target.id > *deleted);
            if targets.is_empty() {
                return (
                    message,
                    Err(RepublishOutcome::Discarded(DiscardReason::QueueDeleted)),
                );
            }
        }
    }
    let (routed, is_dead_letter) = (targets.len(), forwarded.reason.is_some());
    // Only RabbitMQ drops a message that consumers keep failing in a ring of queues.
    if source.definition.is_amqp() || !is_given_up(forwarded.reason) {
        targets.retain(|target| !is_cycle(&message.deaths, &target.definition.name));
    }
    if is_dead_letter {
        limit_copies(&mut message, &mut targets);
    }
    let outcome = match targets.len() {
        0 if routed > 0 => RepublishOutcome::Discarded(DiscardReason::Cycle),
        0 if is_dead_letter && waits_for_route(source) => {
            return (message, Err(RepublishOutcome::Waiting(Obstacle::Unrouted)));
        }
        0 => RepublishOutcome::Discarded(DiscardReason::Unroutable),
        left => {
            if left < routed && is_dead_letter {
                core.broker.metrics.messaging.dropped_dead_letters.inc();
            }
            return (message, Ok(targets));
        }
    };
    if is_dead_letter {
        core.broker.metrics.messaging.dropped_dead_letters.inc();
        tracing::debug!("dropped a dead letter of {}: {outcome:?}", source.resource);
    }
    (message, Err(outcome))
}

fn is_given_up(reason: Option<DeadReason>) -> bool {
    matches!(reason, Some(DeadReason::Rejected | DeadReason::Exhausted))
}

/// Returns whether a dead letter without a route waits for one. RabbitMQ drops a dead letter
/// without a route, unless it is asked not to. The other protocols name a queue or a topic, and
/// keep the message while that does not exist.
fn waits_for_route(source: &Queue) -> bool {
    let declared = &source.definition.settings;
    source.settings.retains_dead_letters
        || (!source.definition.is_amqp() && declared.dead_letter_exchange.as_deref() == Some(""))
}

async fn route_from(
    (core, catalog): (&Core, &Catalog),
    source: &Queue,
    reason: Option<DeadReason>,
    message: &Message,
) -> Vec<Arc<Queue>> {
    let definition = &source.definition;
    if has_too_many_hops(&message.deaths)
        && let Some(name) = (definition.attribute(PARKING_QUEUE)).and_then(|name| name.as_str())
        && let Some(parking) = catalog.queue(&definition.namespace, name)
    {
        return vec![parking.clone()];
    }
    let topic = source.settings.dead_letter_topic.as_ref();
    let namespace = topic.map_or(&definition.namespace, |topic| &topic.namespace);
    let start = match (&definition.kind, &message.exchange) {
        (QueueKind::Forwarder { exchange }, _) if reason.is_none() => (&**exchange, Origin::Log),
        (_, Some(exchange)) => (&**exchange, Origin::Publisher),
        (_, None) => return Vec::new(),
    };
    let (from, keys) = ((&**namespace, start), routing_keys(message));
    let account = &core.broker.own_account;
    if let Ok(targets) = route::route(catalog, from, (&keys, message), account).await {
        return targets;
    }
    // A message cannot be refused here, so one that takes too many steps is routed by the start of
    // its first key.
    let first = [&keys[0][..keys[0].floor_char_boundary(NAME_BYTES_MAX)]];
    let routed = account.work(|| catalog.route(from, (&first, message), usize::MAX));
    routed.await.unwrap_or_default()
}

//! Follows a message that a queue gives up, with the decisions of the engine and of the router.

use std::sync::Arc;
use tidelog_broker_metadata::metadata::MetadataImage;
use tidelog_broker_queues::is_dead_lettered;
use tidelog_messaging::Message;
use tidelog_messaging::catalog::Queue;
use tidelog_messaging::routing::Origin;
use tidelog_storage::log::DeadReason;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Fate {
    Discarded,
    /// The message stays in its queue until the target exists.
    Waits,
    /// The only target is the queue itself.
    Returns,
    Forwarded,
    /// The route depends on the message, and a message without one is discarded.
    ForwardedIfBound,
    /// A target has a length limit.
    ForwardedToLimit,
}

impl Fate {
    pub fn of(image: &MetadataImage, queue: &Arc<Queue>, reason: DeadReason) -> Fate {
        if !is_dead_lettered(&queue.settings, reason) {
            return Fate::Discarded;
        }
        if !image.catalog.without_dead_letter_target([queue]).is_empty() {
            return Fate::without_route(image, queue);
        }
        match reason {
            _ if !is_own_target(image, queue) => Fate::of_forwarded(image, queue),
            DeadReason::Rejected => Fate::Returns,
            DeadReason::Exhausted if !queue.definition.is_amqp() => Fate::Returns,
            _ => Fate::Discarded,
        }
    }

    fn of_forwarded(image: &MetadataImage, queue: &Queue) -> Fate {
        if !image.dead_letters_wait(queue) && image.catalog.may_miss_dead_letters(queue) {
            return Fate::ForwardedIfBound;
        }
        let targets = image.catalog.dead_letter_targets(queue);
        let mut limits = targets.iter().map(|target| &target.settings);
        match limits.any(|it| it.max_length.or(it.max_length_bytes).is_some()) {
            true => Fate::ForwardedToLimit,
            false => Fate::Forwarded,
        }
    }

    pub fn without_route(image: &MetadataImage, queue: &Queue) -> Fate {
        match image.dead_letters_wait(queue) {
            true => Fate::Waits,
            false => Fate::Discarded,
        }
    }

    /// The predicate of a sentence about several records.
    pub fn text(self) -> &'static str {
        match self {
            Fate::Discarded => "will be discarded",
            Fate::Waits => "will wait in the queue until a target exists",
            Fate::Returns => {
                "will come straight back, because the queue is its own dead-letter target"
            }
            Fate::Forwarded => "will become dead letters",
            Fate::ForwardedIfBound => {
                "will become dead letters if a binding matches them, and be discarded otherwise"
            }
            Fate::ForwardedToLimit => {
                "will become dead letters, but their target has a length limit that can discard them"
            }
        }
    }
}

fn is_own_target(image: &MetadataImage, queue: &Queue) -> bool {
    let settings = &queue.settings;
    let Some(exchange) = &settings.dead_letter_exchange else {
        return false;
    };
    if image.catalog.may_miss_dead_letters(queue) {
        return false;
    }
    // Without a routing key, the exchange is one that ignores it.
    let key = settings
        .dead_letter_routing_key
        .as_deref()
        .unwrap_or_default();
    let from = (
        queue.dead_letter_namespace(),
        (&**exchange, Origin::Publisher),
    );
    let targets = image
        .catalog
        .route(from, (&[key], &Message::default()), usize::MAX);
    matches!(targets.as_deref(), Some([only]) if only.id == queue.id)
}

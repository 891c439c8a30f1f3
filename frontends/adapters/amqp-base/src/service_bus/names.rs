//! The names of the queues that store an entity. Service Bus ignores the case of a name, and the
//! catalog does not.

use std::sync::Arc;
use tidelog_messaging::catalog::Queue;
use tidelog_messaging::{Client, Error, Messaging, Result};

/// Separates the topic from the subscription in the name of a subscription's queue.
pub const SUBSCRIPTION_INFIX: &str = ".subscriptions.";

pub fn subscription_queue(topic: &str, subscription: &str) -> String {
    format!("{topic}{SUBSCRIPTION_INFIX}{subscription}")
}

pub fn dead_letter_queue(queue: &str) -> String {
    format!("{queue}.dlq")
}

/// The candidate, if there is exactly one. Other protocols can create names that differ only in case,
/// and no guess among them is safe.
pub fn only_match<T>(candidates: impl IntoIterator<Item = T>) -> Option<T> {
    let mut candidates = candidates.into_iter();
    candidates.next().filter(|_| candidates.next().is_none())
}

/// The queue of this name, or else the only queue that the client may describe whose name differs just
/// in case.
pub async fn find_queue(core: &dyn Messaging, client: &Client, name: &str) -> Result<Arc<Queue>> {
    match core.queue(client, name).await {
        // An ACL names the queue as it is spelled, so another spelling may be forbidden.
        Err(error @ (Error::NotFound { .. } | Error::Forbidden { .. })) => {
            let similar = core.queues_named(client, &|other| other.eq_ignore_ascii_case(name));
            let found = only_match(similar).ok_or(error)?;
            core.queue(client, &found.definition.name).await
        }
        found => found,
    }
}

//! The names of the queues that store an entity. Service Bus ignores the case of a name, and the
//! catalog does not.

use std::sync::Arc;
use tidelog_messaging::catalog::{NAME_BYTES_MAX, Queue};
use tidelog_messaging::{Client, Error, Messaging, Result};

/// The text that separates the topic from the subscription in the name of a subscription's queue.
pub const SUBSCRIPTION_INFIX: &str = ".subscriptions.";
/// The path segments that mark an address as a part of an event hub.
const HUB_WORDS: [&str; 2] = ["/partitions/", "/consumergroups/"];

pub fn subscription_queue(topic: &str, subscription: &str) -> String {
    format!("{topic}{SUBSCRIPTION_INFIX}{subscription}")
}

pub use tidelog_messaging::catalog::dead_letter_queue;

/// Checks the name of a new entity, whose queue has the name `queue`.
///
/// # Errors
///
/// Fails if no address could reach the entity, or if its queues would be those of another entity.
pub fn check_name(name: &str, queue: &str) -> std::result::Result<(), String> {
    let bytes_max = NAME_BYTES_MAX - dead_letter_queue("").len();
    let is_reserved = |c: char| c.is_control() || "@?#*$\\".contains(c);
    let lower_case = name.to_ascii_lowercase();
    let reason = if name.is_empty() || name.contains(is_reserved) || name.contains("//") {
        "it must not be empty, or contain control characters, '//' or any of @ ? # * $ \\"
            .to_owned()
    } else if queue.len() > bytes_max {
        format!("the name of its queue may have at most {bytes_max} bytes")
    } else if lower_case.contains(SUBSCRIPTION_INFIX) {
        format!("'{SUBSCRIPTION_INFIX}' is reserved for the queues of subscriptions")
    } else if let Some(word) = HUB_WORDS.iter().find(|word| lower_case.contains(**word)) {
        format!("'{word}' is reserved for the addresses of Event Hubs")
    } else {
        return Ok(());
    };
    Err(format!("The name '{name:.300}' is invalid: {reason}."))
}

/// Returns the candidate if there is exactly one. Other protocols can create names that differ only
/// in case, and no guess among those is safe.
pub fn only_match<T>(candidates: impl IntoIterator<Item = T>) -> Option<T> {
    let mut candidates = candidates.into_iter();
    candidates.next().filter(|_| candidates.next().is_none())
}

/// Returns the queue of this name. If there is none, returns the only queue that the client may
/// describe whose name differs just in case.
pub async fn find_queue(core: &dyn Messaging, client: &Client, name: &str) -> Result<Arc<Queue>> {
    match core.queue(client, name).await {
        // `Forbidden` also leads to the search, because an ACL names the queue in its exact
        // spelling, and does not allow another one.
        Err(error @ (Error::NotFound { .. } | Error::Forbidden { .. })) => {
            let similar = core.queues_named(client, &|other| other.eq_ignore_ascii_case(name));
            let found = only_match(similar).ok_or(error)?;
            core.queue(client, &found.definition.name).await
        }
        found => found,
    }
}

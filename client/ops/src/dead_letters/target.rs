//! Finds the problems with the targets of declared queues' dead letters.

use tidelog_client::DeclaredQueue;

/// Whether one of a queue's `obstacles` says that its target leads nowhere.
#[must_use]
pub fn is_missing(obstacle: &str) -> bool {
    obstacle.starts_with("the dead-letter target is missing:")
}

/// Whether one of a queue's `obstacles` says why existing dead letters wait.
#[must_use]
pub fn is_stuck(obstacle: &str) -> bool {
    obstacle.starts_with("dead letters wait:")
}

/// The names of those `queues` that send their dead letters to `target`, and would miss it. The
/// broker creates a default dead-letter queue again.
#[must_use]
pub fn sources<'a>(queues: &'a [DeclaredQueue], target: &str) -> Vec<&'a str> {
    queues
        .iter()
        .filter(|queue| queue.default_dead_letter_queue.is_none())
        .filter(|queue| queue.dead_letter_topics.iter().any(|topic| topic == target))
        .map(|queue| queue.name.as_str())
        .collect()
}

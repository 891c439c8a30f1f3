//! Finds the problems with the targets of declared queues' dead letters.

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

//! The current counts of a queue, as text.

use crate::console::format::at_least;
use crate::console::pages::groups::since;
use tidelog_client::QueueStatus;
use tidelog_ops::queue::QueueDescription;

/// Shown in place of a count that no broker has reported.
pub const UNKNOWN: &str = "unknown";

pub struct Counts {
    /// All unfinished records.
    pub depth: String,
    /// Available to workers now, or after their retry backoff.
    pub waiting: String,
    pub in_flight: String,
    /// The waiting records that were released or redriven.
    pub retries: String,
    /// The age of the oldest unfinished record.
    pub oldest: String,
}

impl Counts {
    pub fn of(state: &QueueDescription) -> Counts {
        let is_partial = !state.partition_errors.is_empty();
        let oldest = match state.oldest_ms() {
            Some(ms) if is_partial => format!("at least {}", since(ms)),
            Some(ms) => since(ms),
            None if is_partial || state.depth() > Some(0) => UNKNOWN.to_owned(),
            None => "–".to_owned(),
        };
        Counts {
            depth: text(state, state.depth()),
            waiting: text(state, state.waiting()),
            in_flight: text(state, state.in_flight().map(|sum| sum as i64)),
            retries: sum(state, |queue| queue.tried.into()),
            oldest,
        }
    }
}

/// The sum over the partitions that have reported.
pub fn sum(state: &QueueDescription, of: impl Fn(&QueueStatus) -> u64) -> String {
    text(state, state.sum(of).map(|sum| sum as i64))
}

fn text(state: &QueueDescription, sum: Option<i64>) -> String {
    let is_partial = !state.partition_errors.is_empty();
    match sum {
        Some(sum) => at_least(sum, is_partial),
        None if is_partial => UNKNOWN.to_owned(),
        // The queue has not started in any partition.
        None => "–".to_owned(),
    }
}

//! The current counts of a queue, as text.

use crate::console::amounts::at_least;
use crate::console::pages::groups::since;
use tidelog_client::QueueStatus;
use tidelog_ops::queue::Known;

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
    pub fn of(known: &Known) -> Counts {
        let is_partial = !known.silent.is_empty();
        let oldest = match known.oldest_ms() {
            Some(ms) if is_partial => format!("at least {}", since(ms)),
            Some(ms) => since(ms),
            None if is_partial || known.depth() > Some(0) => UNKNOWN.to_owned(),
            None => "–".to_owned(),
        };
        Counts {
            depth: text(known, known.depth()),
            waiting: text(known, known.waiting()),
            in_flight: sum(known, |queue| queue.in_flight.into()),
            retries: sum(known, |queue| queue.tried.into()),
            oldest,
        }
    }
}

/// The sum over the partitions that have reported.
pub fn sum(known: &Known, of: impl Fn(&QueueStatus) -> u64) -> String {
    text(known, known.sum(of).map(|sum| sum as i64))
}

fn text(known: &Known, sum: Option<i64>) -> String {
    let is_partial = !known.silent.is_empty();
    match sum {
        Some(sum) => at_least(sum, is_partial),
        None if is_partial => UNKNOWN.to_owned(),
        // The queue has not started in any partition.
        None => "–".to_owned(),
    }
}

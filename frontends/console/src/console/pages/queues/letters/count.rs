//! Counts the dead letters that a queue's tab lists: those that were not redriven.

use super::choice::fits;
use crate::console::Visit;
use crate::console::amounts::at_least;
use crate::console::pages::queues::counts::UNKNOWN;
use crate::console::pages::queues::reach;
use tidelog_ops::letters::{Choice, Error, Letters};
use tidelog_ops::queue::letters_topic;
use tokio::time::{Instant, timeout_at};

/// Counting reads the dead letters, so it stops here.
const COUNT_MAX: u64 = 1_000;

/// The count as text: a lower bound if there are too many, or time runs out.
pub async fn pending(visit: &Visit, queue: &str, deadline: Instant) -> String {
    let mut count = 0;
    match timeout_at(deadline, scan(visit, queue, &mut count)).await {
        Ok(Some(is_complete)) => at_least(count, !is_complete),
        _ if count > 0 => at_least(count, true),
        _ => UNKNOWN.to_owned(),
    }
}

/// Returns whether all dead letters were read; `None` after an error.
async fn scan(visit: &Visit, queue: &str, count: &mut usize) -> Option<bool> {
    let admin = visit.admin().await.ok()?;
    let Some(topic) = letters_topic(&admin, queue).await.ok()? else {
        return Some(true);
    };
    let is_of_queue = fits(Some(queue.to_owned()), "");
    let choice = Choice {
        fits: Box::new(move |_, _, letter| is_of_queue(letter)),
        since: None,
        until: None,
        within: None,
        max: Some(COUNT_MAX),
    };
    let letters = match Letters::find(&admin, reach(visit), &topic, choice).await {
        Err(Error::Cluster(tidelog_client::Error::UnknownTopic { .. })) => return Some(true),
        found => found.ok()?,
    };
    let mut scan = letters.scan().await.ok()?;
    while let Some(portion) = scan.next().await.ok()? {
        *count += portion.letters.len();
    }
    Some(scan.rest().is_none())
}

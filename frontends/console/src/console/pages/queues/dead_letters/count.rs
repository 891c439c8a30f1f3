//! Counts the dead letters that a queue's tab lists: those that were not redriven.

use super::filter::matcher;
use crate::console::PageRequest;
use crate::console::format::at_least;
use crate::console::pages::queues::client_configs;
use crate::console::pages::queues::counts::UNKNOWN;
use tidelog_ops::dead_letters::{DeadLetterFilter, DeadLetterSet, Error, topics_of};
use tokio::time::{Instant, timeout_at};

/// Counting reads the dead letters, so it stops here.
const COUNT_MAX: u64 = 1_000;

/// The count as text: a lower bound if there are too many, or time runs out.
pub async fn pending(request: &PageRequest, queue: &str, deadline: Instant) -> String {
    let mut count = 0;
    match timeout_at(deadline, scan(request, queue, &mut count)).await {
        Ok(Some(is_complete)) => at_least(count, !is_complete),
        _ if count > 0 => at_least(count, true),
        _ => UNKNOWN.to_owned(),
    }
}

/// Returns whether all dead letters were read; `None` after an error.
async fn scan(request: &PageRequest, queue: &str, count: &mut usize) -> Option<bool> {
    let admin = request.admin().await.ok()?;
    let topics = topics_of(&admin, queue).await.ok()?;
    // An exchange may copy a dead letter to several topics, so only the first is counted.
    let Some(topic) = topics.first() else {
        return Some(true);
    };
    let is_of_queue = matcher(Some(queue.to_owned()), "");
    let filter = DeadLetterFilter {
        predicate: Box::new(move |_, _, dead_letter| is_of_queue(dead_letter)),
        since: None,
        until: None,
        within: None,
        max: Some(COUNT_MAX),
    };
    let dead_letters =
        match DeadLetterSet::find(&admin, client_configs(request), topic, filter).await {
            Err(Error::Cluster(tidelog_client::Error::UnknownTopic { .. })) => return Some(true),
            found => found.ok()?,
        };
    let mut scan = dead_letters.scan().await.ok()?;
    while let Some(portion) = scan.next().await.ok()? {
        *count += portion.letters.len();
    }
    Some(scan.resume_position().is_none() && topics.len() == 1)
}

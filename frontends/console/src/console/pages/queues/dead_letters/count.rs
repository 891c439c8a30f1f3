//! Counts the dead letters that a queue's tab lists: those that were not redriven.

use super::filter::matcher;
use crate::console::PageRequest;
use crate::console::format::at_least;
use crate::console::pages::queues::client_configs;
use crate::console::pages::queues::counts::UNKNOWN;
use std::sync::Arc;
use tidelog_client::{Operation, ResourceType};
use tidelog_messaging::catalog::{Queue, resource_name};
use tidelog_ops::dead_letters::{DeadLetterFilter, DeadLetterSet, Error, topics_of};
use tokio::time::{Instant, timeout_at};

/// Counting reads the dead letters, so it stops here.
const COUNT_MAX: u64 = 1_000;

/// The count as text: a lower bound if there are too many, or time runs out.
pub async fn pending(
    request: &PageRequest,
    queue: (&str, Option<&Arc<Queue>>),
    deadline: Instant,
) -> String {
    let mut count = 0;
    match timeout_at(deadline, scan(request, queue, &mut count)).await {
        Ok(Some(is_complete)) => at_least(count, !is_complete),
        _ if count > 0 => at_least(count, true),
        _ => UNKNOWN.to_owned(),
    }
}

/// Whether the queue may have a dead-letter target that the user cannot see.
fn may_be_hidden(request: &PageRequest, queue: Option<&Arc<Queue>>) -> bool {
    let Some(queue) = queue.filter(|it| it.settings.has_dead_letter_target()) else {
        return false;
    };
    let (settings, namespace) = (&queue.settings, queue.dead_letter_namespace());
    let named = settings
        .dead_letter_routing_key
        .clone()
        .filter(|_| settings.dead_letter_exchange.as_deref() == Some(""));
    // An exchange can lead to any queue, and no usual ACL names `~`.
    let target = queue
        .default_dead_letter_queue()
        .or(named)
        .map_or("~".to_owned(), |it| resource_name(namespace, &it));
    !request.may(Operation::Describe, (ResourceType::Topic, &target))
}

/// Returns whether all dead letters were read; `None` after an error.
async fn scan(
    request: &PageRequest,
    (queue, declared): (&str, Option<&Arc<Queue>>),
    count: &mut usize,
) -> Option<bool> {
    let admin = request.admin().await.ok()?;
    let topics = topics_of(&admin, queue).await.ok()?;
    // An exchange may copy a dead letter to several topics, so only the first is counted.
    let Some(topic) = topics.first() else {
        return (!may_be_hidden(request, declared)).then_some(true);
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

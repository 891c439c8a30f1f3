//! Resumes the subscriptions of a session on a new connection, and after a change of the routes.

use super::link::Link;
use super::outbound::Outbound;
use super::subscriptions::{Logs, attach, join, remove_unused, store};
use crate::codec::Reason;
use crate::failure::{Result, unless_refused};
use crate::layout::history::offsets_of;
use crate::routes::Address;
use crate::session::rewind::{rewind, surviving};
use crate::session::state::{Offsets, Part};
use std::collections::HashMap;
use tidelog_messaging::{Topic, TopicAccess};

/// A topic that a subscription does not read yet.
struct Addition {
    filter: String,
    topic: Topic,
    /// The generation that first routed the filter to the topic, with its start offsets. It is
    /// `None` if the user has only gained a permission, in which case the subscription begins at
    /// the end of the topic.
    start: Option<(u64, Offsets)>,
}

/// Resumes the stored subscriptions. If the session cannot continue without skipping messages,
/// because they were deleted or the user may no longer read them, returns the topic or the filter
/// of those messages.
pub async fn resume(link: &mut Link, outbound: &mut Outbound) -> Result<Option<String>> {
    let (server, mut logs) = (link.server.clone(), Logs::default());
    for part in rewind(&mut link.session.state, &*server.core) {
        link.session.touch(part);
    }
    release_former_topics(link, outbound);
    let progress = &link.session.state.progress;
    for cursors in &progress.cursors {
        let topic = unless_refused(
            server
                .open(&link.client, &cursors.topic, TopicAccess::Read)
                .await,
        )?;
        let Some(topic) = topic.filter(|topic| cursors.topic_id == topic.id) else {
            return Ok(Some(cursors.topic.clone()));
        };
        let offsets = logs.offsets(&*server.core, &topic).await?;
        let is_deleted = |(partition, offset): (usize, i64)| {
            offsets.get(partition).is_some_and(|log| offset < log.start)
        };
        let needed = progress
            .in_flight
            .iter()
            .filter(|it| it.topic_id == topic.id && !it.is_released && it.retained_name.is_none());
        let needed = needed.map(|flight| (flight.partition as usize, flight.offset));
        // A partition that was added later has the cursor 0, so it is checked too.
        let positions = (0..offsets.len()).map(|partition| (partition, cursors.of(partition)));
        if positions.chain(needed).any(is_deleted) {
            return Ok(Some(topic.name));
        }
    }
    outbound.window.unsent = progress.in_flight.iter().map(|flight| flight.id).collect();
    attach_all(link, outbound, &mut logs, false).await
}

/// Moves a connected session to the current layout.
pub async fn follow_layout(link: &mut Link, outbound: &mut Outbound) -> Result<()> {
    let current = link.server.layouts.current();
    let previous = std::mem::replace(&mut link.layout, current);
    link.store_user();
    outbound.is_past_cuts = false;
    if link.layout.generation() == previous.generation() {
        return Ok(());
    }
    outbound.discard_catch_up_read();
    let failure = match attach_all(link, outbound, &mut Logs::default(), true).await {
        Ok(None) => return Ok(()),
        Ok(Some(source)) => link.lose_session(&source),
        Err(failure) => failure,
    };
    // The session keeps the previous layout, so that the feeds do not move its cursors over the
    // records of filters that were not attached.
    link.layout = previous;
    Err(failure)
}

/// Attaches every subscription to its topics under the session's layout. With `is_connected`, the
/// subscriptions are already attached to the topics of an earlier layout. Returns the filter or the
/// topic that the user may no longer read, if there is one.
async fn attach_all(
    link: &mut Link,
    outbound: &mut Outbound,
    logs: &mut Logs,
    is_connected: bool,
) -> Result<Option<String>> {
    let (server, layout) = (link.server.clone(), link.layout.clone());
    let mut additions = Vec::new();
    for (filter, subscription) in HashMap::clone(&link.session.state.subscriptions) {
        let address = Address::of(&filter);
        let mut topics = match server.sources(&link.client, &layout, address).await {
            // No current route matches the filter, but it may still have a backlog under earlier
            // routes.
            Err(failure) if failure.reason == Reason::INVALID_FILTER && layout.has_former() => {
                Vec::new()
            }
            Err(failure) if failure.is_refusal() => return Ok(Some(filter)),
            topics => topics?,
        };
        let current = topics.len();
        server.add_former_sources(&link.client, (&layout, address), &mut topics);
        if address.group.is_some() {
            let joined = join(link, outbound, (&filter, &subscription), topics).await;
            match unless_refused(joined)? {
                Some(()) => continue,
                None => return Ok(Some(filter)),
            }
        }
        for starts in &subscription.starts {
            let Some(topic) = topics.iter().find(|topic| starts.topic_id == topic.id) else {
                return Ok(Some(starts.topic.clone()));
            };
            if !is_connected {
                let ends = logs.end(&*server.core, topic).await?;
                attach(link, outbound, (topic, &ends), address.keys, starts);
            }
        }
        for (index, topic) in topics.into_iter().enumerate() {
            let generation =
                layout.first_reaching(subscription.generation, address.keys, &topic.name);
            let start = generation.map(|generation| {
                let starts = match offsets_of(&generation.starts, &topic.id) {
                    Some(starts) => surviving(starts, &*server.core),
                    None => Offsets::new(&topic, Vec::new()),
                };
                (generation.number, starts)
            });
            if !subscription.reads(&topic.id) && (start.is_some() || index < current) {
                let filter = filter.clone();
                additions.push(Addition {
                    filter,
                    topic,
                    start,
                });
            }
        }
    }
    // The first subscription of a topic sets the session's cursors, so the earliest must be first.
    additions.sort_by_key(|it| it.start.as_ref().map_or(u64::MAX, |(number, _)| *number));
    for addition in additions {
        add_topic(link, outbound, logs, (addition, is_connected)).await?;
    }
    for (filter, mut subscription) in HashMap::clone(&link.session.state.subscriptions) {
        if subscription.generation != layout.generation() {
            subscription.generation = layout.generation();
            store(link, &filter, subscription);
        }
    }
    Ok(None)
}

async fn add_topic(
    link: &mut Link,
    outbound: &mut Outbound,
    logs: &mut Logs,
    (
        Addition {
            filter,
            topic,
            start,
        },
        is_connected,
    ): (Addition, bool),
) -> Result<()> {
    let ends = logs.end(&*link.server.core, &topic).await?;
    let starts = start.map_or_else(|| ends.clone(), |(_, starts)| starts);
    let live_from = if is_connected { &starts } else { &ends };
    attach(
        link,
        outbound,
        (&topic, live_from),
        Address::of(&filter).keys,
        &starts,
    );
    let mut subscription = link.session.state.subscriptions[&filter].clone();
    subscription.starts.push(starts);
    store(link, &filter, subscription);
    Ok(())
}

/// Detaches each subscription from the topics of earlier routes that have no more records for it,
/// so that the retention or the deletion of those topics does not end the session.
pub fn release_former_topics(link: &mut Link, outbound: &mut Outbound) {
    let (layout, state) = (&link.layout, &mut link.session.state);
    if !layout.has_former() {
        return;
    }
    let (progress, mut changed) = (&state.progress, Vec::new());
    state.subscriptions.change_all(|filter, subscription| {
        let address = Address::of(filter);
        let is_finished = |starts: &mut Offsets| {
            let mut replays = progress.replays.iter();
            address.direct.is_none()
                && !replays.any(|it| it.filter == *filter && it.ends.topic_id == starts.topic_id)
                && offsets_of(&progress.cursors, &starts.topic_id)
                    .is_some_and(|cursors| layout.has_finished(address.keys, cursors))
        };
        for starts in subscription.starts.extract_if(.., is_finished) {
            if let Some(source) = outbound.source(&starts.topic_id) {
                source.tap.remove_filter(address.keys);
            }
            changed.push(Part::Subscription(filter.to_owned()));
        }
    });
    if !changed.is_empty() {
        changed
            .into_iter()
            .for_each(|part| link.session.touch(part));
        remove_unused(link, outbound);
    }
}

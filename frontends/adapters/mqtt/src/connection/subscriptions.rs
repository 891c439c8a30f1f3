//! Adds and removes the subscriptions of a session.

use super::link::Link;
use super::outbound::{Outbound, Source};
use super::resumption::follow_layout;
use crate::codec::{Options, Reason, Version};
use crate::failure::{Failure, Result};
use crate::routes::Address;
use crate::server::Core;
use crate::session::discards::Backlog;
use crate::session::state::{Offsets, Part, Replay, Subscription, Subscriptions};
use crate::session::{groups, key};
use crate::topic::is_filter;
use futures_util::future::try_join_all;
use std::collections::HashMap;
use std::collections::hash_map::Entry;
use std::ops::Range;
use tidelog_messaging::{MqttDiscard, Topic};

/// The maximum number of shared subscriptions of a session. It is limited because each of them is a
/// queue in the catalog, with a consumer.
const SHARED_MAX: usize = 1000;
/// The maximum total size of a session's filters, which keeps its state within one request to the
/// keyed store.
const FILTER_BYTES_MAX: usize = 2 << 20;
/// The size to which a session may grow without a check of the user's limit in the keyed store.
const UNCHECKED_BYTES: usize = 4 << 10;

/// A cache of the offset ranges of partitions by topic id, so that they are requested only once for
/// each packet.
#[derive(Default)]
pub struct Logs(HashMap<[u8; 16], Vec<Range<i64>>>);

impl Logs {
    pub async fn offsets(&mut self, core: &dyn Core, topic: &Topic) -> Result<&[Range<i64>]> {
        if let Entry::Vacant(entry) = self.0.entry(topic.id) {
            entry.insert(
                try_join_all(
                    (0..topic.partitions).map(|partition| core.offsets((topic, partition))),
                )
                .await?,
            );
        }
        Ok(&self.0[&topic.id])
    }

    pub async fn end(&mut self, core: &dyn Core, topic: &Topic) -> Result<Offsets> {
        let logs = self.offsets(core, topic).await?;
        Ok(Offsets::new(
            topic,
            logs.iter().map(|log| log.end).collect(),
        ))
    }

    /// Pairs each topic with the end offsets of its partitions.
    async fn ends(&mut self, core: &dyn Core, topics: Vec<Topic>) -> Result<Vec<(Topic, Offsets)>> {
        let mut all = Vec::new();
        for topic in topics {
            let ends = self.end(core, &topic).await?;
            all.push((topic, ends));
        }
        Ok(all)
    }
}

/// Whether the user may store more session state. The keyed store is asked at most once for each
/// packet.
enum Growth {
    Unchecked,
    Allowed,
    Refused,
}

impl Growth {
    async fn check(&mut self, link: &mut Link) -> Result<()> {
        let session = &link.session;
        if matches!(self, Growth::Unchecked)
            && session.is_persistent()
            && link.memory.bytes() > UNCHECKED_BYTES
        {
            let is_full = link.server.core.is_full(key(&session.client_id)).await?;
            *self = if is_full {
                Growth::Refused
            } else {
                Growth::Allowed
            };
        }
        match self {
            Growth::Refused => Err(Failure::sessions_full()),
            _ => Ok(()),
        }
    }
}

/// Adds the subscriptions of a SUBSCRIBE packet, and returns the reason codes for the SUBACK.
pub async fn subscribe(
    link: &mut Link,
    outbound: &mut Outbound,
    filters: Vec<(String, Options)>,
    identifier: Option<u32>,
) -> Result<Vec<Reason>> {
    if !link.has_current_layout() {
        follow_layout(link, outbound).await?;
    }
    outbound.discard_catch_up_read();
    outbound.skip_unselected(link);
    let (mut logs, mut reasons) = (Logs::default(), Vec::new());
    let mut growth = Growth::Unchecked;
    for (filter, mut options) in filters {
        if Address::of(&filter).group.is_some() {
            if options.is_no_local() {
                return Err(Failure::new(
                    Reason::PROTOCOL_ERROR,
                    "a shared subscription cannot have No Local",
                ));
            }
            options.0 -= u8::from(options.qos() == 2);
        } else if link.is_bridge {
            options = options.for_bridge();
        }
        let requested = Subscription {
            options: options.0.into(),
            identifier,
            ..Subscription::default()
        };
        reasons.push(
            match add(
                link,
                outbound,
                (&mut logs, &mut growth),
                (&filter, requested),
            )
            .await
            {
                Ok(()) => Reason(options.qos()),
                Err(failure) if !failure.is_refusal() => return Err(failure),
                Err(_) if link.socket.version != Version::V5 => Reason::UNSPECIFIED,
                Err(failure) => failure.reason,
            },
        );
    }
    Ok(reasons)
}

async fn add(
    link: &mut Link,
    outbound: &mut Outbound,
    (logs, growth): (&mut Logs, &mut Growth),
    (filter, mut subscription): (&str, Subscription),
) -> Result<()> {
    let address = Address::of(filter);
    if !is_filter(filter) || !address.is_valid() {
        return Err(Failure::new(
            Reason::INVALID_FILTER,
            "the filter is invalid",
        ));
    }
    let all = &link.session.state.subscriptions;
    let previous = all.get(filter).cloned();
    let is_new = previous.is_none();
    let subscriptions_max = link.server.settings.subscriptions_max;
    if is_new
        && (all.len() >= subscriptions_max
            || all.filter_bytes() + filter.len() > FILTER_BYTES_MAX
            || address.group.is_some() && all.shared() >= SHARED_MAX)
    {
        return Err(Failure::new(
            Reason::QUOTA_EXCEEDED,
            format!(
                "a session may have {subscriptions_max} subscriptions (mqtt.subscriptions.max), of which {SHARED_MAX} are shared"
            ),
        ));
    }
    let (server, layout) = (link.server.clone(), link.layout.clone());
    let mut topics = server.sources(&link.client, &layout, address).await?;
    server.add_former_sources(&link.client, (&layout, address), &mut topics);
    if is_new {
        growth.check(link).await?;
        let bytes = link.memory.bytes() + subscription.memory_bytes(filter);
        link.memory.try_resize(bytes)?;
    }
    subscription.generation = layout.generation();
    subscription.is_transient = address.group.is_some() && !link.session.is_persistent();
    if let Some(previous) = previous {
        (subscription.starts, subscription.is_transient) = (previous.starts, previous.is_transient);
    }
    if address.group.is_none() {
        let replays =
            address.direct.is_none() && Options(subscription.options as u8).wants_retained(is_new);
        for (topic, ends) in logs.ends(&*server.core, topics).await? {
            if !subscription.reads(&topic.id) {
                attach(link, outbound, (&topic, &ends), address.keys, &ends);
                subscription.starts.reserve_exact(1);
                subscription.starts.push(ends.clone());
            }
            if replays {
                let all = &mut link.session.state.progress.replays;
                if !is_new {
                    all.retain(|replay| {
                        replay.filter != filter || replay.ends.topic_id != topic.id
                    });
                }
                all.push(Replay {
                    filter: filter.to_owned(),
                    ends,
                    after: String::new(),
                });
            }
        }
    } else if is_new
        && let Err(failure) = join(link, outbound, (filter, &subscription), topics).await
    {
        // The session may already have become a member on some of the topics, so it must either
        // leave them or keep the subscription.
        if failure.is_refusal() {
            let member = link.session.member(&subscription);
            groups::leave(&server, &link.client.user.name, filter, member).await?;
        } else {
            store(link, filter, subscription);
        }
        return Err(failure);
    }
    store(link, filter, subscription);
    Ok(())
}

pub fn store(link: &mut Link, filter: &str, subscription: Subscription) {
    let session = &mut link.session;
    session.touch(Part::Subscription(filter.to_owned()));
    session.state.subscriptions.insert(filter, subscription);
    session.touch(Part::Progress);
}

pub async fn join(
    link: &mut Link,
    outbound: &mut Outbound,
    subscription: (&str, &Subscription),
    topics: Vec<Topic>,
) -> Result<()> {
    let prefetch = outbound.window.size();
    outbound
        .memberships
        .get_or_insert_default()
        .join(link, subscription, topics, prefetch)
        .await
}

/// Adds a filter to the topic's feed. A topic that the session has not read yet begins at `starts`,
/// and its records count as live from `ends` on.
pub fn attach(
    link: &mut Link,
    outbound: &mut Outbound,
    (topic, ends): (&Topic, &Offsets),
    keys: &str,
    starts: &Offsets,
) {
    let cursors = &mut link.session.state.progress.cursors;
    if cursors.iter().all(|cursors| cursors.topic_id != topic.id) {
        // Only one element is reserved, because most sessions read one topic, and idle sessions
        // should be small.
        cursors.reserve_exact(1);
        cursors.push(starts.clone());
        link.session.touch(Part::Progress);
        outbound.is_past_cuts = false;
    }
    match outbound.source(&topic.id) {
        Some(source) => source.tap.add_filter(keys, &starts.offsets),
        None => {
            let tap = link
                .server
                .feeds
                .tap(topic, &ends.offsets, link.status.wake.clone());
            tap.add_filter(keys, &starts.offsets);
            outbound.sources.reserve_exact(1);
            outbound.sources.push(Source {
                tap,
                connected_at: ends.offsets.clone(),
            });
        }
    }
}

/// Removes the subscriptions of an UNSUBSCRIBE packet, and returns the reason codes for the
/// UNSUBACK.
pub async fn unsubscribe(
    link: &mut Link,
    outbound: &mut Outbound,
    filters: Vec<String>,
) -> Result<Vec<Reason>> {
    let mut lagging = outbound.lagging_cursors(link);
    let (mut ended, mut reasons) = (Subscriptions::default(), Vec::new());
    for filter in filters {
        let Some(subscription) = link.session.state.subscriptions.get(&filter).cloned() else {
            reasons.push(Reason::NO_SUBSCRIPTION);
            continue;
        };
        let address = Address::of(&filter);
        if address.group.is_some() {
            if let Some(memberships) = &outbound.memberships {
                memberships.leave(&filter);
            }
            let member = link.session.member(&subscription);
            let user = &link.client.user.name;
            if let Err(failure) = groups::leave(&link.server, user, &filter, member).await {
                // The session will be saved without the subscriptions that have ended so far, so
                // their cursors must be removed too.
                remove_unused(link, outbound);
                return Err(failure);
            }
        }
        for starts in &subscription.starts {
            if let Some(source) = outbound.source(&starts.topic_id) {
                source.tap.remove_filter(address.keys);
            }
        }
        link.session.state.subscriptions.remove(&filter);
        link.session.touch(Part::Subscription(filter.clone()));
        ended.insert(&filter, subscription);
        reasons.push(Reason::SUCCESS);
    }
    if !ended.is_empty() {
        remove_unused(link, outbound);
    }
    lagging.retain(|cursors| ended.values().any(|it| it.reads(&cursors.topic_id)));
    if !lagging.is_empty() {
        let backlog = Backlog {
            reason: MqttDiscard::Unsubscribed,
            client_id: link.session.client_id.clone(),
            user: link.client.user.name.clone(),
            cursors: lagging,
            ended,
            kept: link.session.state.subscriptions.clone(),
        };
        tokio::spawn(backlog.count(link.server.clone()));
    }
    Ok(reasons)
}

/// Removes the cursors, sources and replays that no subscription needs.
pub fn remove_unused(link: &mut Link, outbound: &mut Outbound) {
    let (subscriptions, progress) = (
        &link.session.state.subscriptions,
        &mut link.session.state.progress,
    );
    let is_used = |id: &[u8]| {
        subscriptions
            .values()
            .any(|subscription| subscription.reads(id))
    };
    progress
        .cursors
        .retain(|cursors| is_used(&cursors.topic_id));
    progress.replays.retain(|replay| {
        subscriptions
            .get(&replay.filter)
            .is_some_and(|it| it.reads(&replay.ends.topic_id))
    });
    outbound
        .sources
        .retain(|source| is_used(&source.tap.topic().id));
    outbound.discard_catch_up_read();
    link.session.touch(Part::Progress);
}

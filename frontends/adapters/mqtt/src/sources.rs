//! Decides which Kafka topics a subscription reads, and which of their records it gets.

use crate::codec::{Options, Reason};
use crate::envelope::Envelope;
use crate::failure::{Failure, Result};
use crate::layout::Layout;
use crate::routes::Address;
use crate::server::{Server, confined};
use crate::session::state::Subscription;
use crate::topic::literal_path;
use std::collections::BTreeSet;
use tidelog_messaging::{Client, Selection, Topic, TopicAccess, User};

/// The maximum number of filters in the selection of a scan. With more filters, sending them with
/// each scan costs more than reading the records that they exclude.
const SELECTED_PATHS_MAX: usize = 1000;

/// The session for which records are selected.
#[derive(Clone, Copy)]
pub struct Subscriber<'a> {
    pub user: &'a User,
    pub client_id: &'a str,
    pub layout: &'a Layout,
}

/// Returns the selection with which a scan of the log finds every record whose key one of the
/// filters may match.
pub fn selection<'a>(filters: impl Iterator<Item = &'a str>) -> Selection {
    let paths = filters
        .take(SELECTED_PATHS_MAX + 1)
        .map(|filter| literal_path(filter).map(str::to_owned));
    let paths = paths.collect::<Option<Vec<_>>>();
    paths
        .filter(|paths| paths.len() <= SELECTED_PATHS_MAX)
        .map_or(Selection::All, Selection::KeyPaths)
}

impl Server {
    /// Returns the Kafka topics that a subscription reads under the current routes, and that the
    /// user may read. The result is empty only for a subscription to the broker's own values under
    /// `$SYS`.
    pub(crate) async fn sources(
        &self,
        client: &Client,
        layout: &Layout,
        address: Address<'_>,
    ) -> Result<Vec<Topic>> {
        let names: BTreeSet<&str> = match address.direct {
            Some(topic) => self
                .is_unconfined(layout, &client.user, topic)
                .then_some(topic)
                .into_iter()
                .collect(),
            None => {
                let mut reached = layout.routes().reached_by(address.keys);
                if reached.is_empty() && address.is_system() {
                    return Ok(Vec::new());
                }
                if reached.is_empty() {
                    return Err(Failure::new(
                        Reason::INVALID_FILTER,
                        "no route in mqtt.routes matches the filter",
                    ));
                }
                reached.retain(|route| self.admits(&client.user, route, address.keys));
                reached.iter().map(|route| &*route.topic).collect()
            }
        };
        let (mut topics, mut refusal) = (Vec::new(), confined());
        for name in names {
            match self.open(client, name, TopicAccess::Read).await {
                Err(failure) if failure.is_refusal() => refusal = failure,
                opened => topics.push(opened?),
            }
        }
        if topics.is_empty() {
            Err(refusal)
        } else {
            Ok(topics)
        }
    }

    /// Adds the topics that only earlier routes lead to, if they exist and the user may read them.
    pub(crate) fn add_former_sources(
        &self,
        client: &Client,
        (layout, address): (&Layout, Address<'_>),
        topics: &mut Vec<Topic>,
    ) {
        if address.direct.is_some() {
            return;
        }
        let reached = layout
            .former()
            .flat_map(|(_, routes)| routes.reached_by(address.keys));
        let admitted = reached.filter(|route| self.admits(&client.user, route, address.keys));
        let names: BTreeSet<&str> = admitted.map(|route| route.topic.as_str()).collect();
        for name in names {
            if topics.iter().all(|topic| topic.name != name)
                && let Some(topic) = self.core.find_topic(name)
                && self
                    .core
                    .authorize_topic(client, name, TopicAccess::Read)
                    .is_ok()
            {
                topics.push(topic);
            }
        }
    }

    /// Returns whether a subscription gets a record of one of its Kafka topics.
    pub(crate) fn selects(
        &self,
        Subscriber {
            user,
            client_id,
            layout,
        }: Subscriber<'_>,
        (filter, subscription): (&str, &Subscription),
        topic: &Topic,
        envelope: &Envelope,
    ) -> bool {
        let (address, key) = (Address::of(filter), envelope.key.as_str());
        let is_own =
            Options(subscription.options as u8).is_no_local() && envelope.publisher == client_id;
        !is_own
            && address.matches(key)
            && match address.direct {
                Some(_) => self.is_unconfined(layout, user, &topic.name),
                None => layout
                    .route_of(key, (topic, envelope.partition()), envelope.offset())
                    .is_some_and(|route| self.admits(user, route, key)),
            }
    }
}

//! The state that all MQTT connections of one broker share, and the routing and authorization of
//! publishes.

use crate::codec::{Property, Publish, Reason, id};
use crate::envelope::message_of;
use crate::failure::{Failure, Result};
use crate::feed::Feeds;
use crate::layout::{Layout, Layouts, Placement};
use crate::retained::{self, Retained};
use crate::routes::{self, Route, Routes};
use crate::session::discards::Counting;
use crate::system::{Statistics, is_bridge_state};
use crate::topic::is_name;
use bytes::Bytes;
use futures_util::future::BoxFuture;
use std::sync::Arc;
use std::time::Duration;
use tidelog_messaging::{
    Client, Documents, KeyedStore, Message, Messaging, Topic, TopicAccess, User,
};
use tokio::time::sleep;

/// How often the broker advances the views of retained messages. This bounds how much of the log a
/// new subscription has to search for them.
const RETAINED_INTERVAL: Duration = Duration::from_secs(15);
const ROUTES_INTERVAL: Duration = Duration::from_secs(1);

/// The traits of the broker that this adapter uses.
pub trait Core: Messaging + KeyedStore + Documents {}

impl<T: Messaging + KeyedStore + Documents> Core for T {}

#[derive(Debug, Clone, Copy)]
pub struct Settings {
    pub session_expiry_seconds_max: u32,
    /// Whether a user needs a permission for each client id.
    pub has_client_id_acls: bool,
    /// The size of the largest packet that a client may send.
    pub packet_bytes_max: usize,
    /// The maximum number of subscriptions of one session.
    pub subscriptions_max: usize,
}

pub struct Server {
    pub(crate) core: Arc<dyn Core>,
    pub(crate) layouts: Arc<Layouts>,
    pub(crate) settings: Settings,
    pub(crate) statistics: Arc<Statistics>,
    pub(crate) feeds: Arc<Feeds>,
    pub(crate) retained: Arc<Retained>,
    pub(crate) counting: Counting,
}

/// The Kafka topic and the partition key under which the messages of a topic name are stored.
pub struct Location<'a> {
    topic: &'a str,
    pub partition_key: &'a str,
}

/// The partition that a write goes to.
pub struct Target {
    pub topic: Topic,
    pub partition: usize,
    /// The inputs that determined the partition, or `None` if the cluster's routes did not choose
    /// it.
    pub placement: Option<Placement>,
    /// The version of the layout when the partition was chosen.
    pub layout: Option<u64>,
}

impl Target {
    pub fn unrouted(topic: Topic, partition: usize) -> Target {
        Target {
            topic,
            partition,
            placement: None,
            layout: None,
        }
    }
}

/// A publish that has been authorized, with the partition that it goes to.
pub struct Routed {
    pub target: Target,
    pub message: Message,
    pub is_retained: bool,
}

pub fn confined() -> Failure {
    Failure::new(
        Reason::NOT_AUTHORIZED,
        "the topic is outside the user's subtree",
    )
}

impl Server {
    pub fn new(core: Arc<dyn Core>, routes: Routes, settings: Settings) -> Arc<Server> {
        let layouts = Layouts::new(core.clone(), routes);
        Arc::new(Server {
            feeds: Feeds::new(core.clone()),
            retained: Retained::new(core.clone(), layouts.clone()),
            core,
            layouts,
            settings,
            statistics: Statistics::new(),
            counting: Counting::default(),
        })
    }

    /// Runs the periodic work of a broker with MQTT listeners. The future never resolves.
    pub fn maintain(self: Arc<Server>) -> BoxFuture<'static, ()> {
        Box::pin(async move {
            tokio::join!(self.record_routes(), self.follow_retained());
        })
    }

    /// Makes this broker's routes those of the cluster, and closes the earlier generations when
    /// that is due.
    async fn record_routes(&self) {
        loop {
            let recorded = match self.layouts.adopt().await {
                Ok(()) => self.layouts.close_generations().await,
                failed => failed,
            };
            if let Err(failure) = recorded {
                tracing::debug!("{}; will retry", failure.text);
            }
            sleep(ROUTES_INTERVAL).await;
        }
    }

    /// Keeps the views of retained messages close to the ends of the routed topics.
    async fn follow_retained(&self) {
        loop {
            sleep(RETAINED_INTERVAL).await;
            let layout = self.layouts.current();
            for name in layout.open_topics() {
                if let Some(topic) = self.core.find_topic(name)
                    && let Err(failure) = self.retained.refresh(&topic).await
                {
                    tracing::debug!(
                        "cannot update retained messages; will retry: {}",
                        failure.text
                    );
                }
            }
        }
    }

    /// Returns whether the user sees the whole Kafka topic, and not only a subtree.
    pub(crate) fn is_unconfined(&self, layout: &Layout, user: &User, topic: &str) -> bool {
        !layout.has_confined(topic) || self.core.administers_topic(user, topic)
    }

    pub(crate) fn admits(&self, user: &User, route: &Route, name_or_filter: &str) -> bool {
        route.admits(name_or_filter, &user.name) || self.core.administers_topic(user, &route.topic)
    }

    pub(crate) async fn open(
        &self,
        client: &Client,
        name: &str,
        access: TopicAccess,
    ) -> Result<Topic> {
        let is_configured = self
            .layouts
            .current()
            .routes()
            .topics()
            .any(|topic| topic == name);
        Ok(self
            .core
            .open_topic(client, name, access, is_configured)
            .await?)
    }

    pub(crate) fn locate<'a>(
        &self,
        routes: &'a Routes,
        (user, client_id): (&User, &'a str),
        name: &'a str,
    ) -> Result<Location<'a>> {
        let (topic, partition_key) = match (routes::direct(name), routes.of(name)) {
            (Some((topic, key)), _) if self.is_unconfined(&self.layouts.current(), user, topic) => {
                (topic, key.unwrap_or(client_id))
            }
            (None, Some(route)) if self.admits(user, route, name) => {
                (&*route.topic, route.hashed(name))
            }
            (None, None) => {
                return Err(Failure::new(
                    Reason::INVALID_TOPIC,
                    "no route in mqtt.routes matches the name",
                ));
            }
            _ => return Err(confined()),
        };
        Ok(Location {
            topic,
            partition_key,
        })
    }

    /// Authorizes a write of the name, and chooses its partition. The caller must call
    /// [`Server::complete`] after the commit.
    pub(crate) async fn place(
        &self,
        client: &Client,
        client_id: &str,
        name: &str,
    ) -> Result<Target> {
        let is_routed = routes::direct(name).is_none();
        loop {
            let layout = self.layouts.current();
            let location = self.locate(layout.routes(), (&client.user, client_id), name)?;
            let topic = self
                .open(client, location.topic, TopicAccess::Write)
                .await?;
            if is_routed && !self.layouts.admits(&layout, &topic) {
                Box::pin(self.layouts.prepare(topic)).await?;
                continue;
            }
            let placement = Placement {
                generation: layout.generation(),
                partitions: topic.partitions,
            };
            return Ok(Target {
                partition: self
                    .core
                    .partition_of(&topic, location.partition_key.as_bytes()),
                topic,
                placement: (is_routed && layout.is_recorded()).then_some(placement),
                layout: layout.version,
            });
        }
    }

    /// Confirms the placement of the committed records before `end`, and advances the view if they
    /// are retained. The caller must not acknowledge the records before this method returns.
    pub(crate) async fn complete(
        &self,
        target: &Target,
        is_retained: bool,
        end: i64,
    ) -> Result<()> {
        let (topic, partition) = (&target.topic, target.partition);
        if let Some(placement) = target.placement {
            self.layouts
                .confirm((topic, partition), placement, end)
                .await?;
        }
        if is_retained {
            self.retained.advance(topic, partition, end).await?;
        }
        Ok(())
    }

    /// Returns whether the name is a bridge's report of its state, and has no route. A bridge could
    /// not connect if such a message or will were rejected, so the broker accepts and discards it.
    pub(crate) fn discards(&self, name: &str) -> bool {
        is_bridge_state(name) && is_name(name) && self.layouts.current().routes().of(name).is_none()
    }

    pub(crate) async fn route(
        &self,
        client: &Client,
        client_id: &str,
        publish: Publish,
    ) -> Result<Routed> {
        let invalid = |text| Failure::new(Reason::INVALID_TOPIC, text);
        let (name, is_retained) = (&*publish.topic, publish.is_retained);
        let response_topic = publish.properties.get(id::RESPONSE_TOPIC);
        if !is_name(name) || matches!(response_topic, Some(Property::Text(name)) if !is_name(name))
        {
            return Err(invalid("a topic name is empty, too long or has a wildcard"));
        }
        if is_retained && routes::direct(name).is_some() {
            return Err(invalid("messages under $kafka/ cannot be retained"));
        }
        let target = self.place(client, client_id, name).await?;
        if is_retained && !publish.payload.is_empty() {
            self.retained.check_capacity(&target.topic)?;
        }
        let key = routes::direct(name).map_or(Some(name), |(_, key)| key);
        let key = key.map(|key| Bytes::copy_from_slice(key.as_bytes()));
        let message = message_of(publish, key, client_id);
        if is_retained {
            retained::check_size(&message)?;
        }
        Ok(Routed {
            target,
            message,
            is_retained,
        })
    }
}

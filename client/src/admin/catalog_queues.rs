//! Declared queues: share groups with delays, priorities, expiry and ordered groups. Only Tidelog
//! brokers support them.

use super::{Admin, text};
use crate::attempt::{
    ALTER_QUEUE, CREATE_QUEUE, CREATE_SUBSCRIPTION, DELETE_QUEUE, DESCRIBE_QUEUE,
};
use crate::boxed;
use crate::connection::Connection;
use crate::error::{Error, ErrorCode, Result};
use bytes::Bytes;
use kafka_protocol::messages::{DescribeConfigsRequest, IncrementalAlterConfigsRequest};
use kafka_protocol::protocol::{Decodable as _, Encodable as _};
use std::collections::BTreeMap;
use std::time::Duration;
use tidelog_proto_kafka::catalog_queues::{
    ALTER, CREATE, DELETE, DELETE_MQTT_SESSION, DESCRIBE, DescribedQueue, EARLIEST, LATEST, LIST,
    LIST_PAUSED, PURGE, PURGE_WITH_DEAD_LETTERS, QueueRequest, QueueResponse, QueueSetting, SEEK,
    TAG,
};
use tidelog_values::cold::CollectMap as _;
use tidelog_values::problems::ObstacleCode;

/// Settings to give a new queue, or to change on an existing one.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct QueueSettings {
    /// `None` turns a setting off.
    changes: BTreeMap<String, Option<String>>,
}

impl QueueSettings {
    /// Sets `delay.ms`: the time before the first delivery of a record without a delay of its own.
    #[must_use]
    pub fn with_delay(self, delay: Duration) -> QueueSettings {
        self.with("delay.ms", delay.as_millis().to_string())
    }

    /// Sets `max.priority`, which turns priorities on. The queue must have one partition.
    #[must_use]
    pub fn with_max_priority(self, priority: u8) -> QueueSettings {
        self.with("max.priority", priority.to_string())
    }

    /// Sets `message.ttl.ms`: the time after which a record is no longer delivered.
    #[must_use]
    pub fn with_ttl(self, ttl: Duration) -> QueueSettings {
        self.with("message.ttl.ms", ttl.as_millis().to_string())
    }

    /// Sets `ordered`: whether records with the same key are delivered one at a time, in order.
    #[must_use]
    pub fn with_ordered(self, is_ordered: bool) -> QueueSettings {
        self.with("ordered", is_ordered.to_string())
    }

    /// Sets any setting by its name.
    #[must_use]
    pub fn with(mut self, name: impl Into<String>, value: impl Into<String>) -> QueueSettings {
        self.changes.insert(name.into(), Some(value.into()));
        self
    }

    /// Turns a setting off.
    #[must_use]
    pub fn without(mut self, name: impl Into<String>) -> QueueSettings {
        self.changes.insert(name.into(), None);
        self
    }

    #[doc(hidden)]
    pub fn encoded(&self) -> Vec<QueueSetting> {
        let setting = |(name, value): (&String, &Option<String>)| QueueSetting {
            name: text(name),
            value: value.as_deref().map(text),
        };
        self.changes.iter().map(setting).collect()
    }
}

/// A queue that was created with [`Admin::create_queue`], or through another protocol.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct DeclaredQueue {
    /// The name of the queue's share group.
    pub name: String,
    /// The topic that the queue reads. Only a subscription's differs from `name`.
    pub topic: String,
    /// The SQL selector of a subscription.
    pub filter: Option<String>,
    /// The namespace, which AMQP calls a virtual host. The default is `/`.
    pub namespace: String,
    /// The name within the namespace.
    pub declared_name: String,
    /// Whether the queue has no topic of its own, so that Kafka clients cannot use it.
    pub is_temporary: bool,
    /// The queue that gets the rejected and undeliverable records because no target is set. The
    /// broker creates it for the first such record.
    pub default_dead_letter_queue: Option<String>,
    /// The policy that contributes settings.
    pub policy: Option<String>,
    /// The settings that are on. Only [`Admin::describe_queue`] returns them.
    pub settings: BTreeMap<String, String>,
    /// Only from [`Admin::describe_queue`], and only if the queue's leaders respond.
    pub counts: Option<QueueCounts>,
    /// The records that the queue has discarded, by reason, such as `expired` or `purged`. Comes with
    /// `counts`, and has only the reasons that have occurred.
    pub discarded: BTreeMap<String, u64>,
    /// The topics that the queue's dead letters can reach. [`Admin::list_queues`] returns only a
    /// target that the settings name, and none behind an exchange.
    pub dead_letter_topics: Vec<String>,
    /// The stored settings of the queue's share group that have no effect on a declared queue.
    pub ignored_settings: BTreeMap<String, String>,
    /// What another protocol has created the queue as, such as `Service Bus topic`.
    pub role: Option<String>,
    /// The exchange, topic or queue of the same namespace that the queue belongs to.
    pub parent: Option<String>,
    /// The reasons for which the queue's forwarder or its dead letters are held up, such as a
    /// missing permission. Only [`Admin::describe_queue`] returns them.
    pub obstacles: Vec<String>,
    /// The code of each of the `obstacles`, in the same order.
    pub obstacle_codes: Vec<ObstacleCode>,
}

impl DeclaredQueue {
    /// The text of the first obstacle with this code.
    pub fn obstacle(&self, code: ObstacleCode) -> Option<&str> {
        let position = self.obstacle_codes.iter().position(|it| *it == code)?;
        self.obstacles.get(position).map(String::as_str)
    }
}

/// The records and consumers of a declared queue.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct QueueCounts {
    /// The records that are due and not in flight.
    pub ready: u64,
    /// The records that were delivered and are not settled yet.
    pub in_flight: u64,
    /// The records that are not due yet, or wait to be retried.
    pub delayed: u64,
    /// The attached consumers.
    pub consumers: u64,
    /// The dead letters that have not reached all their targets.
    pub waiting_dead_letters: u64,
    /// The dead letters that have reached them, since the queue was created.
    pub dead_lettered: u64,
}

/// When [`Admin::delete_queue`] must fail instead.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct QueueDeletion {
    /// Fail if records are waiting.
    pub if_empty: bool,
    /// Fail if the queue has consumers.
    pub if_unused: bool,
}

/// Where [`Admin::seek_queue`] moves a queue.
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub enum QueuePosition {
    /// The oldest record that the topic still has.
    Earliest,
    /// The end of the topic.
    Latest,
    /// The first record at or after this time, in milliseconds since the Unix epoch.
    Timestamp(i64),
    /// The unfinished records of a snapshot, or of any other queue on the same topic.
    Queue(String),
}

fn count(number: i64) -> u64 {
    number.try_into().unwrap_or(0)
}

fn declared(queue: &DescribedQueue) -> DeclaredQueue {
    let pair = |s: &QueueSetting| Some((s.name.to_string(), s.value.as_ref()?.to_string()));
    DeclaredQueue {
        name: queue.name.to_string(),
        topic: queue.topic.as_ref().unwrap_or(&queue.name).to_string(),
        filter: queue.filter.as_ref().map(ToString::to_string),
        namespace: queue.namespace.to_string(),
        declared_name: queue.declared_name.to_string(),
        is_temporary: queue.is_temporary,
        role: Some(queue.role.to_string()).filter(|role| !role.is_empty()),
        parent: Some(queue.parent.to_string()).filter(|name| !name.is_empty()),
        default_dead_letter_queue: Some(queue.default_dead_letter_queue.to_string())
            .filter(|name| !name.is_empty()),
        obstacles: queue.obstacles.iter().map(ToString::to_string).collect(),
        obstacle_codes: (0..queue.obstacles.len())
            .map(|at| ObstacleCode::of(queue.obstacle_codes.get(at).copied().unwrap_or(0)))
            .collect(),
        policy: queue.policy.as_ref().map(ToString::to_string),
        settings: queue.settings.iter().filter_map(pair).collect_map(),
        ignored_settings: queue.ignored_settings.iter().filter_map(pair).collect_map(),
        dead_letter_topics: Vec::from_iter(queue.dead_letter_topics.iter().map(|t| t.to_string())),
        counts: queue.has_counts.then(|| QueueCounts {
            ready: count(queue.ready),
            in_flight: count(queue.in_flight),
            delayed: count(queue.delayed),
            consumers: count(queue.consumers),
            waiting_dead_letters: count(queue.waiting_dead_letters),
            dead_lettered: count(queue.dead_lettered),
        }),
        discarded: (queue.discards.iter())
            .map(|each| (each.reason.to_string(), count(each.messages)))
            .collect_map(),
    }
}

fn request(action: i8, name: &str) -> QueueRequest {
    QueueRequest {
        action,
        name: text(name),
        ..QueueRequest::default()
    }
}

impl Admin {
    /// Creates a queue: a share group and a topic of this name, with `partitions` partitions. If the
    /// topic exists, the queue starts at its oldest record and never deletes from it. Returns the
    /// queue, and whether it is new.
    ///
    /// # Errors
    /// [`ErrorCode::TOPIC_ALREADY_EXISTS`] if the queue exists with other settings, and
    /// [`ErrorCode::UNSUPPORTED_VERSION`] if the cluster has no declared queues.
    ///
    /// # Cancel safety
    /// If the call is cancelled, some or all of its changes may still take effect, as after a
    /// timeout.
    #[boxed]
    pub async fn create_queue(
        &self,
        name: &str,
        partitions: i32,
        settings: &QueueSettings,
    ) -> Result<(DeclaredQueue, bool)> {
        let request = QueueRequest {
            partitions,
            settings: settings.encoded(),
            ..request(CREATE, name)
        };
        let response = self.call_catalog(CREATE_QUEUE, &request).await?;
        let queue = response.queues.first().map(declared);
        Ok((queue.unwrap_or_default(), response.is_new))
    }

    /// Creates a subscription: a queue that gets the records which are produced to `topic` from now
    /// on, and which match `filter`, an SQL selector such as `region = 'eu'`. Nothing is copied.
    /// Returns the queue, and whether it is new.
    ///
    /// # Errors
    /// As for [`Admin::create_queue`], and [`ErrorCode::INVALID_REQUEST`] if the topic does not
    /// exist or the filter is malformed.
    ///
    /// # Cancel safety
    /// If the call is cancelled, some or all of its changes may still take effect, as after a
    /// timeout.
    #[boxed]
    pub async fn create_subscription(
        &self,
        name: &str,
        topic: &str,
        filter: Option<&str>,
        settings: &QueueSettings,
    ) -> Result<(DeclaredQueue, bool)> {
        let request = QueueRequest {
            topic: Some(text(topic)),
            filter: filter.map(text),
            settings: settings.encoded(),
            ..request(CREATE, name)
        };
        let response = self.call_catalog(CREATE_SUBSCRIPTION, &request).await?;
        let queue = response.queues.first().map(declared);
        Ok((queue.unwrap_or_default(), response.is_new))
    }

    /// Finishes a queue's records before `position`, and delivers all others as new ones, as far as
    /// the topic still has them. Consumers stay attached.
    ///
    /// # Errors
    /// [`ErrorCode::GROUP_ID_NOT_FOUND`] if there is no such declared queue.
    ///
    /// # Cancel safety
    /// If the call is cancelled, some or all of its changes may still take effect, as after a
    /// timeout.
    #[boxed]
    pub async fn seek_queue(&self, name: &str, position: &QueuePosition) -> Result<()> {
        let mut request = request(SEEK, name);
        match position {
            QueuePosition::Earliest => request.seek_ms = EARLIEST,
            QueuePosition::Latest => request.seek_ms = LATEST,
            QueuePosition::Timestamp(ms) => request.seek_ms = (*ms).max(0),
            QueuePosition::Queue(other) => request.seek_queue = Some(text(other)),
        }
        self.call_catalog("move queue", &request).await.map(drop)
    }

    /// Records which messages a queue has finished, in a new subscription called `snapshot`. The
    /// topic keeps the others, and all later ones, until [`Admin::delete_queue`] deletes it.
    ///
    /// # Errors
    /// [`ErrorCode::GROUP_ID_NOT_FOUND`] if there is no such declared queue, and
    /// [`ErrorCode::TOPIC_ALREADY_EXISTS`] if a queue has the snapshot's name.
    ///
    /// # Cancel safety
    /// If the call is cancelled, an incomplete snapshot may remain, and a seek to it would skip
    /// messages. Delete it before repeating the call.
    #[boxed]
    pub async fn snapshot_queue(&self, name: &str, snapshot: &str) -> Result<()> {
        let failure = |code, message: String| Error::Broker {
            what: format!("snapshot queue {name:?}"),
            code,
            message: Some(message),
        };
        let missing = || {
            failure(
                ErrorCode::GROUP_ID_NOT_FOUND,
                "it is not declared".to_owned(),
            )
        };
        let topic = self.describe_queue(name).await?.ok_or_else(missing)?.topic;
        if self.describe_queue(snapshot).await?.is_some() {
            let message = format!("queue {snapshot:?} exists already");
            return Err(failure(ErrorCode::TOPIC_ALREADY_EXISTS, message));
        }
        let creation = QueueRequest {
            topic: Some(text(&topic)),
            seek_queue: Some(text(name)),
            ..request(CREATE, snapshot)
        };
        let response = self.call_catalog("create snapshot", &creation).await?;
        let created = response.queues.first().map(declared).unwrap_or_default();
        let position = QueuePosition::Queue(name.to_owned());
        let moved = self.seek_queue(&created.name, &position).await;
        if moved.is_err() {
            // A seek to an incomplete snapshot would skip messages.
            let _ = (self.delete_queue(&created.name, QueueDeletion::default())).await;
        }
        moved
    }

    /// Changes the given settings of a queue, and keeps the others.
    ///
    /// # Errors
    /// [`ErrorCode::GROUP_ID_NOT_FOUND`] if there is no such declared queue.
    ///
    /// # Cancel safety
    /// If the call is cancelled, some or all of its changes may still take effect, as after a
    /// timeout.
    #[boxed]
    pub async fn alter_queue(&self, name: &str, changes: &QueueSettings) -> Result<()> {
        let request = QueueRequest {
            settings: changes.encoded(),
            ..request(ALTER, name)
        };
        self.call_catalog(ALTER_QUEUE, &request).await.map(drop)
    }

    /// Removes the records that are not in flight from a queue, and returns their number. The dead
    /// letters that wait for their target stay.
    ///
    /// # Errors
    /// [`ErrorCode::GROUP_ID_NOT_FOUND`] if there is no such declared queue.
    ///
    /// # Cancel safety
    /// If the call is cancelled, some or all of its changes may still take effect, as after a
    /// timeout.
    #[boxed]
    pub async fn purge_queue(&self, name: &str) -> Result<u64> {
        let request = request(PURGE, name);
        let response = self.call_catalog("purge queue", &request).await?;
        Ok(count(response.removed))
    }

    /// Like [`Admin::purge_queue`], but also discards the dead letters that wait for their target.
    ///
    /// # Errors
    /// [`ErrorCode::GROUP_ID_NOT_FOUND`] if there is no such declared queue.
    ///
    /// # Cancel safety
    /// If the call is cancelled, some or all of its changes may still take effect, as after a
    /// timeout.
    #[boxed]
    pub async fn purge_queue_with_dead_letters(&self, name: &str) -> Result<u64> {
        let request = request(PURGE_WITH_DEAD_LETTERS, name);
        let response = self.call_catalog("purge queue", &request).await?;
        Ok(count(response.removed))
    }

    /// Deletes a queue with its bindings, its share group and its progress, and its topic if that
    /// was created with the queue. Returns the number of ready records that it had.
    ///
    /// # Errors
    /// [`ErrorCode::GROUP_ID_NOT_FOUND`] if there is no such declared queue,
    /// [`ErrorCode::NON_EMPTY_GROUP`] if a condition is not met, and [`ErrorCode::INVALID_REQUEST`]
    /// if dead letters wait for their target.
    ///
    /// # Cancel safety
    /// If the call is cancelled, some or all of its changes may still take effect, as after a
    /// timeout.
    #[boxed]
    pub async fn delete_queue(&self, name: &str, conditions: QueueDeletion) -> Result<u64> {
        let request = QueueRequest {
            if_empty: conditions.if_empty,
            if_unused: conditions.if_unused,
            ..request(DELETE, name)
        };
        let response = self.call_catalog(DELETE_QUEUE, &request).await?;
        Ok(count(response.removed))
    }

    /// Returns a queue's settings and counts. `None` if no such queue was declared, or the user may
    /// not describe it.
    ///
    /// # Errors
    /// [`ErrorCode::UNSUPPORTED_VERSION`] if the cluster has no declared queues.
    ///
    /// # Cancel safety
    /// This method is cancel safe. It changes nothing.
    #[boxed]
    pub async fn describe_queue(&self, name: &str) -> Result<Option<DeclaredQueue>> {
        let request = request(DESCRIBE, name);
        let response = self.call_catalog(DESCRIBE_QUEUE, &request).await?;
        Ok(response.queues.first().map(declared))
    }

    /// Lists the declared queues that the user may describe, without settings and counts.
    ///
    /// # Errors
    /// [`ErrorCode::UNSUPPORTED_VERSION`] if the cluster has no declared queues.
    ///
    /// # Cancel safety
    /// This method is cancel safe. It changes nothing.
    #[boxed]
    pub async fn list_queues(&self) -> Result<Vec<DeclaredQueue>> {
        let request = request(LIST, "");
        let response = self.call_catalog("list queues", &request).await?;
        Ok(response.queues.iter().map(declared).collect())
    }

    /// Lists the webhooks, push subscriptions and other forwarders that are paused, and that the user
    /// may describe. The setting `pause` has the reason.
    ///
    /// # Errors
    /// [`ErrorCode::INVALID_REQUEST`] or [`ErrorCode::UNSUPPORTED_VERSION`] if the broker is too old.
    ///
    /// # Cancel safety
    /// This method is cancel safe. It changes nothing.
    #[boxed]
    pub async fn list_paused_forwarders(&self) -> Result<Vec<DeclaredQueue>> {
        let request = request(LIST_PAUSED, "");
        let response = self
            .call_catalog("list paused forwarders", &request)
            .await?;
        Ok(response.queues.iter().map(declared).collect())
    }

    /// Deletes the session of an MQTT client with its will, and closes its connection. Returns whether
    /// the session existed. The user needs Alter on the cluster.
    ///
    /// # Errors
    /// [`ErrorCode::INVALID_REQUEST`] or [`ErrorCode::UNSUPPORTED_VERSION`] if the broker is too old.
    ///
    /// # Cancel safety
    /// If the call is cancelled, some or all of its changes may still take effect, as after a
    /// timeout.
    #[boxed]
    pub async fn delete_mqtt_session(&self, client_id: &str) -> Result<bool> {
        let request = request(DELETE_MQTT_SESSION, client_id);
        let response = self.call_catalog("delete MQTT session", &request).await?;
        Ok(response.removed > 0)
    }

    async fn call_catalog(
        &self,
        operation: &'static str,
        request: &QueueRequest,
    ) -> Result<QueueResponse> {
        let mut encoded = Vec::new();
        let written = request.encode(&mut encoded, 0);
        written.map_err(|error| Error::Config {
            setting: "queue",
            reason: error.to_string(),
        })?;
        let fields = BTreeMap::from([(TAG, Bytes::from(encoded))]);
        let what = match request.action {
            LIST | LIST_PAUSED => operation.to_owned(),
            _ => format!("{operation} {:?}", request.name.as_str()),
        };
        if matches!(request.action, DESCRIBE | LIST | LIST_PAUSED) {
            let carrier = DescribeConfigsRequest::default().with_unknown_tagged_fields(fields);
            self.call_controller(operation, &carrier, |connection, response| {
                read(connection, &what, &response.unknown_tagged_fields)
            })
            .await
        } else {
            let carrier = IncrementalAlterConfigsRequest::default();
            let carrier = carrier.with_unknown_tagged_fields(fields);
            self.call_controller(operation, &carrier, |connection, response| {
                read(connection, &what, &response.unknown_tagged_fields)
            })
            .await
        }
    }
}

fn read(
    connection: &Connection,
    what: &str,
    fields: &BTreeMap<i32, Bytes>,
) -> Result<QueueResponse> {
    let field = fields.get(&TAG).ok_or_else(|| Error::Broker {
        what: what.to_owned(),
        code: ErrorCode::UNSUPPORTED_VERSION,
        message: Some("declared queues need Tidelog with metadata.version 7".to_owned()),
    })?;
    let response = QueueResponse::decode(&mut field.clone(), 0);
    let response = response.map_err(|error| Error::Malformed {
        address: connection.address().clone(),
        reason: format!("the queue response: {error}"),
    })?;
    Error::check(what, response.error_code, response.error_message.as_deref())?;
    Ok(response)
}

//! Plain topics, for protocols whose consumers are cursors and need no queue.
//!
//! [`Topics::open_topic`] authorizes the user, and the other operations take its result. They
//! follow changes of the leader, and fail with `NotFound` once the topic is deleted.

use crate::catalog::{ConnectionId, Queue};
use crate::{Client, Delivery, Filter, Message, MqttDiscard, MqttSkip, Result, Table, User};
use bytes::Bytes;
use futures_util::future::BoxFuture;
use std::ops::Range;
use std::sync::Arc;
use std::time::Duration;
use tidelog_budget::Charge;

#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Topic {
    pub name: String,
    pub id: [u8; 16],
    /// The number of partitions at the time of the look-up.
    pub partitions: usize,
    /// The latest forced recovery that may have lost records of the topic, at the time of the
    /// look-up. A reader keeps it with its offsets, and calls [`Topics::surviving_offset`] when it
    /// has risen.
    pub recovery: u64,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum TopicAccess {
    Read,
    Write,
}

/// A message that has been queued.
pub struct Produced {
    /// How long the client's quota asks the adapter to stop reading.
    pub throttle: Duration,
    /// Resolves with the offset after the commit. Dropping it does not cancel the append.
    pub committed: BoxFuture<'static, Result<i64>>,
}

/// Messages that must be appended once, although several brokers may try.
pub struct UniqueMessages<'a> {
    /// The name of the writer, which is the same in all attempts. The attempts of one writer run
    /// one at a time.
    pub writer: &'a str,
    /// An offset that the partition had reached before the first attempt for any of the messages.
    pub since: i64,
    /// The messages, each of which has a `dedup_id` of its own.
    pub messages: &'a [Message],
}

/// Selects the records that the leader returns from a scan.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Selection {
    All,
    /// The key is one of these paths, or begins with one of them and a slash.
    KeyPaths(Vec<String>),
    /// The encoded record contains these bytes.
    Containing(Bytes),
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub struct LogRecord {
    pub offset: i64,
    pub timestamp_ms: i64,
    /// The encoded message, for [`crate::record::decode`]. It may share the memory of the whole
    /// scan.
    pub fields: Bytes,
}

#[derive(Debug, Clone, Default)]
pub struct Scanned {
    pub records: Vec<LogRecord>,
    /// The offsets that were examined. They start later than requested if retention has deleted
    /// some.
    pub offsets: Range<i64>,
}

/// A subscription that its consumers create by joining it, like a consumer group.
pub struct SharedSubscription {
    pub name: String,
    pub filter: Option<Filter>,
    /// The least time for which the subscription lasts without consumers.
    pub idle_expiry_ms: u64,
    pub member: SharingMember,
    /// The start of the subscription if it has to be created. `None` joins the subscription only if
    /// it exists.
    pub creation: Option<SharingStart>,
}

/// A session that belongs to a [`SharedSubscription`], with or without a consumer.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct SharingMember {
    /// Identifies the session. A member replaces an earlier one of the same session.
    pub session: u64,
    /// The connection with which the session ends, if there is one. Such a session also ends with
    /// that connection's broker session.
    pub connection: Option<ConnectionId>,
}

/// The start of a new [`SharedSubscription`].
#[derive(Debug, Clone, Default)]
pub struct SharingStart {
    /// The time of the first record, in milliseconds since the Unix epoch. `None` is the end of the
    /// log.
    pub since_ms: Option<i64>,
    pub attributes: Table,
}

pub trait Topics: Send + Sync + 'static {
    /// Looks a topic up, and authorizes the access. With `is_configured`, the broker's settings
    /// name the topic, and the broker creates it if necessary. Internal topics are refused.
    fn open_topic<'a>(
        &'a self,
        client: &'a Client,
        name: &'a str,
        access: TopicAccess,
        is_configured: bool,
    ) -> BoxFuture<'a, Result<Topic>>;

    /// Looks a topic up for the adapter's own tasks, in metadata that may be stale.
    fn find_topic(&self, name: &str) -> Option<Topic>;

    /// Returns the offset at which a reader continues if it had reached `offset` while
    /// [`Topic::recovery`] was `since`. New records have the offsets of the lost ones, and the
    /// reader would otherwise skip them.
    fn surviving_offset(&self, of: (&Topic, usize), since: u64, offset: i64) -> i64;

    /// Returns how long the topic keeps a record, or `None` if the topic does not exist or deletes
    /// no records by their age.
    fn retention_ms(&self, name: &str) -> Option<u64>;

    /// Checks that the client has, or still has, the permission.
    fn authorize_topic(&self, client: &Client, name: &str, access: TopicAccess) -> Result<()>;

    /// Returns whether ACLs are enabled and grant the user Alter on the topic.
    fn administers_topic(&self, user: &User, name: &str) -> bool;

    /// Returns the partition that Kafka's producers choose for the key.
    fn partition_of(&self, topic: &Topic, key: &[u8]) -> usize;

    /// Adds the message to the batch that all connections share. Calls that are awaited one after
    /// the other keep their order.
    fn produce<'a>(
        &'a self,
        client: &'a Client,
        to: (&'a Topic, usize),
        message: &'a Message,
    ) -> BoxFuture<'a, Produced>;

    /// Appends, all or none, those messages that the log does not have yet. Returns an offset that
    /// is above all of them, and the quota's delay.
    fn produce_once<'a>(
        &'a self,
        client: &'a Client,
        to: (&'a Topic, usize),
        unique: UniqueMessages<'a>,
    ) -> BoxFuture<'a, Result<(i64, Duration)>>;

    /// Returns the range from the log start offset to the last stable offset.
    fn offsets<'a>(&'a self, of: (&'a Topic, usize)) -> BoxFuture<'a, Result<Range<i64>>>;

    /// Returns the high watermark, which unlike the last stable offset is above every committed
    /// record.
    fn log_end<'a>(&'a self, of: (&'a Topic, usize)) -> BoxFuture<'a, Result<i64>>;

    /// Examines the first part of the range. At the end of the log, the leader waits briefly for
    /// more. Selective scans wait for each other at the leader, so the future must be polled or
    /// dropped.
    fn scan<'a>(
        &'a self,
        of: (&'a Topic, usize),
        offsets: Range<i64>,
        selection: Selection,
    ) -> BoxFuture<'a, Result<Scanned>>;

    /// Like [`Topics::scan`], and waits until the empty `charge` covers the records and their
    /// decoding. `expects_records` is false for a scan that will probably wait at the end of the log.
    fn scan_charged<'a>(
        &'a self,
        part: ((&'a Topic, usize), Range<i64>),
        selection: Selection,
        charge: Charge,
        expects_records: bool,
    ) -> BoxFuture<'a, Result<(Scanned, Charge)>>;

    /// Adds the member to the subscription. Returns `None` if that neither exists nor may be
    /// created. Needs Read on the topic and on the group.
    fn share_topic<'a>(
        &'a self,
        client: &'a Client,
        topic: &'a Topic,
        subscription: SharedSubscription,
    ) -> BoxFuture<'a, Result<Option<Arc<Queue>>>>;

    /// Removes the member from a subscription of the default namespace, and deletes the
    /// subscription with its last member. A subscription whose members are unknown ends only when
    /// it is idle.
    fn leave_topic<'a>(&'a self, name: &'a str, member: SharingMember)
    -> BoxFuture<'a, Result<()>>;

    /// Like [`Connections::record_deliveries`](crate::Connections::record_deliveries), but for a
    /// message that was read from a topic.
    fn record_read(&self, client: &Client, topic: &Topic, delivery: &Delivery) -> Duration;

    /// Counts a session that has ended because records were deleted before it had read them.
    fn record_lost_session(&self);

    fn record_mqtt_discards(&self, reason: MqttDiscard, messages: u64);

    fn record_mqtt_skips(&self, reason: MqttSkip, offsets: u64);
}

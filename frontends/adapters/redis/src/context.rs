//! The context that the commands of one authenticated connection work with.

use crate::clients::{ClientRecord, Clients};
use crate::creations::Creations;
use crate::database::Database;
use crate::error::{Result, failure};
use crate::reply::{self, Reply, Version};
use crate::{entry, request};
use bytes::Bytes;
use std::ops::Range;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, AtomicUsize, Ordering::Relaxed};
use std::time::Duration;
use tidelog_messaging::budget::{BudgetError, Charge, SMALL_BYTES_MAX};
use tidelog_messaging::catalog::{NAME_BYTES_MAX, QueueDefinition, QueueKind, Role};
use tidelog_messaging::{Client, Delivery, DeliveryId, EntryId, Messaging, Stream, StreamAccess};
use tokio::sync::watch;

/// The attribute of a subscription that has the name of its consumer group.
pub const GROUP_ATTRIBUTE: &str = "redis-group";
const REPLY_BYTES_MAX: usize = 64 << 20;
/// The size of a reply at which a command stops, if it may return fewer entries than requested.
const PARTIAL_REPLY_BYTES: usize = 16 << 20;
/// The estimated memory of an element of a reply, without its strings.
const ELEMENT_BYTES: usize = 64;

#[derive(Debug, Clone, Copy)]
pub struct Settings {
    pub allows_flush: bool,
    pub streams_max: usize,
}

/// The state that the Redis connections of one broker share.
pub struct Server {
    pub(crate) core: Arc<dyn Messaging>,
    pub(crate) settings: Settings,
    pub(crate) clients: Clients,
    creations: Creations,
}

impl Server {
    pub fn new(core: Arc<dyn Messaging>, settings: Settings) -> Arc<Server> {
        Arc::new(Server {
            core,
            settings,
            clients: Clients::default(),
            creations: Creations::default(),
        })
    }
}

pub struct Context {
    pub server: Arc<Server>,
    pub client: Arc<Client>,
    pub record: Arc<ClientRecord>,
    /// Whether a command may block. It may not within `EXEC`, or once the client has closed its
    /// socket.
    pub may_block: watch::Sender<bool>,
    reply_bytes: AtomicUsize,
    reply_memory: parking_lot::Mutex<Charge>,
    throttle_ms: AtomicU64,
}

pub fn name(bytes: &[u8]) -> Result<&str> {
    let text = str::from_utf8(bytes)
        .ok()
        .filter(|text| text.len() <= NAME_BYTES_MAX);
    text.ok_or_else(|| {
        failure(format!(
            "a name must be UTF-8, with at most {NAME_BYTES_MAX} bytes"
        ))
    })
}

impl Drop for Context {
    fn drop(&mut self) {
        self.server.clients.remove(&self.record);
    }
}

impl Context {
    pub fn new(server: Arc<Server>, client: Arc<Client>, version: Version) -> Context {
        Context {
            record: server.clients.add(&client, version),
            server,
            reply_memory: client.account.charge().into(),
            client,
            may_block: watch::Sender::new(true),
            reply_bytes: AtomicUsize::new(0),
            throttle_ms: AtomicU64::new(0),
        }
    }

    pub fn core(&self) -> &dyn Messaging {
        &*self.server.core
    }

    pub fn database(&self) -> Database {
        self.record.activity.lock().database
    }

    pub fn select(&self, database: Database) {
        self.record.activity.lock().database = database;
    }

    pub async fn open(&self, key: &[u8], access: StreamAccess) -> Result<Option<Stream>> {
        let (core, client) = (self.core(), &*self.client);
        let name = self.database().stream_name(key)?;
        Ok(core.open_stream(client, &name, access).await?)
    }

    pub async fn existing(&self, key: &[u8], access: StreamAccess) -> Result<Stream> {
        self.open(key, access)
            .await?
            .ok_or_else(|| failure("no such key"))
    }

    pub async fn create(&self, key: &[u8], access: StreamAccess) -> Result<Stream> {
        let (creations, max) = (&self.server.creations, self.server.settings.streams_max);
        let _turn = creations.turn(&self.client).lock_owned().await;
        if let Some(stream) = self.open(key, access).await? {
            return Ok(stream);
        }
        let name = self.database().stream_name(key)?.into_owned();
        let _place = creations.reserve(self.core(), &self.client, &name, max)?;
        let definition = QueueDefinition {
            attributes: Database::of_name(&name).attributes(),
            name,
            kind: QueueKind::Stream {
                max_age_ms: None,
                max_bytes: None,
            },
            role: Role::RedisStream,
            ..QueueDefinition::default()
        };
        self.core().declare_queue(&self.client, definition).await?;
        self.existing(key, access).await
    }

    /// Returns the range of offsets of the entries from the id `first` on.
    pub async fn offsets_from(&self, stream: &Stream, first: EntryId) -> Result<Range<i64>> {
        Ok(self.core().locate(stream, first..EntryId::MAX).await?)
    }

    /// Renders an entry, and charges it to the reply and to the user's quota.
    pub fn entry(&self, stream: &Stream, id: EntryId, record: &Bytes) -> Result<Reply> {
        let (fields, message) = entry::decode(record);
        let mut out = Vec::with_capacity(record.len() + ELEMENT_BYTES);
        reply::header(&mut out, b'*', 2);
        reply::id(&mut out, id);
        request::encode(&fields, &mut out);
        let delivery = Delivery {
            id: DeliveryId {
                partition: stream.partition as i32,
                offset: id.offset(),
                count: 1,
            },
            failures: 0,
            appended_ms: id.time_ms as i64,
            first_delivered_ms: 0,
            message,
            bytes: record.len() as u64,
            memory: Default::default(),
        };
        self.throttle(
            self.core()
                .record_read(&self.client, &stream.topic, &delivery),
        );
        self.spend(out.len()).map(|()| Reply::Encoded(out))
    }

    /// Counts one element towards the size of the reply. Fails if the reply becomes too large.
    pub fn spend(&self, bytes: usize) -> Result<()> {
        let bytes = self.reply_bytes.fetch_add(bytes + ELEMENT_BYTES, Relaxed) + bytes;
        let charged_bytes = bytes.min(REPLY_BYTES_MAX) / SMALL_BYTES_MAX * SMALL_BYTES_MAX;
        if charged_bytes > 0 {
            self.reply_memory.lock().set(charged_bytes);
        }
        match bytes <= REPLY_BYTES_MAX {
            true => Ok(()),
            false => Err(failure(
                "the reply would exceed 64 MiB; use a smaller COUNT",
            )),
        }
    }

    pub fn has_large_reply(&self) -> bool {
        self.reply_bytes.load(Relaxed) >= PARTIAL_REPLY_BYTES || self.check_memory().is_err()
    }

    /// Fails if the reply must not grow, because the user is short of memory.
    pub fn check_memory(&self) -> Result<()> {
        match self.reply_bytes.load(Relaxed) <= SMALL_BYTES_MAX || self.client.account.has_room() {
            true => Ok(()),
            false => Err(BudgetError::Exhausted.into()),
        }
    }

    /// Waits for the throttle that the user's other connections have incurred, if the reply has no
    /// entry yet.
    pub async fn await_quota(&self) {
        if self.reply_bytes.load(Relaxed) == 0 {
            self.core().await_delivery_quota(&self.client).await;
        }
    }

    pub fn throttle(&self, time: Duration) {
        self.throttle_ms.fetch_max(time.as_millis() as u64, Relaxed);
    }

    /// Ends a reply, and returns how long the user's quota delays the next command.
    pub fn end_reply(&self) -> Duration {
        if self.reply_bytes.swap(0, Relaxed) >= SMALL_BYTES_MAX {
            self.reply_memory.lock().set(0);
        }
        Duration::from_millis(self.throttle_ms.swap(0, Relaxed))
    }
}

//! The queues of the catalog, served at the leaders of their partitions.
//!
//! A queue's progress is that of a share group, so it is replicated with the partition's log. One
//! task for each open partition feeds requests to a state machine, replicates its changes, and
//! releases replies and deliveries once those changes are committed. If a change fails, the task
//! ends, and the next request opens the partition again from the replicated state. The other side,
//! at the broker that holds a client's connection, is `broker/messaging-core`.
//!
//! # Modules
//!
//! Requests enter through [`QueueManager`]. Read `actor` first, and then `engine`.
//!
//! - `actor` is the task of one partition, and `open` takes over the partition's progress for it.
//! - `engine` is the state machine. It reads records through `source`, keeps the unfinished
//!   messages in `index`, and keeps the dead letters in `outbox`.
//! - `named` serves the pending entries of Redis consumer groups, [`windows`] limits timed leases,
//!   and `outcomes` converts the totals of discarded messages.
//! - `supervisor` follows changes of the catalog and of leaders, and `inboxes` passes pushes to the
//!   consumers that are connected to this broker.
//! - [`group_settings`] has the settings of share groups that a queue decides itself, and
//!   [`redriven`] hides the copies that were redriven for other groups.
//! - [`copies`] gives the queues of a standby their progress, because those have no actors.
//! - [`topic_logs`] reads ordinary topics for MQTT and Redis Streams, and `streams` tracks the
//!   trims of streams.
//!
//! # Dependencies
//!
//! Of the broker's parts, this crate may use `broker/metadata`, `broker/cluster` and
//! `broker/coordinator`. It also uses the model in `broker/messaging`, and the storage and
//! replication crates.

mod actor;
pub mod copies;
mod engine;
pub mod gaps;
pub mod group_settings;
mod inboxes;
mod index;
mod named;
mod open;
mod outbox;
mod outcomes;
pub mod redriven;
mod source;
mod streams;
mod supervisor;
pub mod windows;

pub use actor::proposal_reply;
pub use engine::{
    Holder, OutboxMessage, Receive, RepublishBatch, RepublishOutcome, RepublishReport,
    TIMED_HOLDER_PREFIX, is_dead_lettered, needs_admission, session_holder_prefix,
};
pub use inboxes::{Inboxes, Notice};
pub use named::named_backlog;
pub use open::is_leftover;
pub use outbox::Obstacle;
pub use outcomes::discards_of;
pub use source::{LogSource, Source, Undeleted, cut};
pub use source::{Record, Unreadable};
pub use supervisor::supervise;

use actor::Command;
use futures_util::future::BoxFuture;
use parking_lot::Mutex;
use std::collections::{BTreeMap, HashMap};
use std::ops::Range;
use std::sync::Arc;
use std::sync::atomic::AtomicUsize;
use tidelog_broker_cluster::cluster::Cluster;
use tidelog_broker_cluster::partitions::find::{LocalReplica, find_leader};
use tidelog_broker_cluster::rpc::{ForwarderStatus, QueueCall, QueueReply, QueueStatus};
use tidelog_broker_metadata::metadata::MetadataImage;
use tidelog_budget::Account;
use tidelog_messaging::Discards;
use tidelog_messaging::catalog::{Queue, QueueId, Storage};
use tokio::sync::{Notify, mpsc, oneshot};
use uuid::Uuid;

/// A queue, and a partition of its topic.
pub type QueuePartition = (QueueId, i32);

pub type Engine = engine::Engine<LogSource>;

/// Messages that the broker must publish to other queues.
pub struct RepublishJob {
    pub queue: Arc<Queue>,
    /// The partition that stores the messages. A queue does not store those that it refuses.
    pub partition: Option<i32>,
    pub batch: RepublishBatch,
    /// Receives the report. If the channel is closed, the job must be abandoned.
    pub done: oneshot::Sender<RepublishReport>,
}

/// Adds committed discards to the broker's metric.
pub type CountDiscards = Box<dyn Fn(Discards) + Send + Sync>;

/// The open queues of the partitions that this broker leads.
pub struct QueueManager {
    pub streams: streams::StreamManager,
    cluster: Arc<Cluster>,
    count_discards: CountDiscards,
    /// The account that pays for the pushes to other brokers.
    account: Account,
    actors: Mutex<BTreeMap<QueuePartition, mpsc::UnboundedSender<Command>>>,
    /// One lock for each partition of the pool. The actor that may write to the partition holds it.
    pool_locks: Mutex<HashMap<i32, Arc<tokio::sync::Mutex<()>>>>,
    republish_jobs: mpsc::UnboundedSender<RepublishJob>,
    /// The number of messages that all engines keep in memory.
    indexed: Arc<AtomicUsize>,
    pub inboxes: Inboxes,
    /// What the running forwarders report. It outlasts an engine, which ends with each change of its
    /// queue's settings.
    pub forwarders: Mutex<BTreeMap<QueuePartition, ForwarderStatus>>,
}

impl QueueManager {
    pub fn new(
        cluster: &Arc<Cluster>,
        count_discards: CountDiscards,
        account: Account,
    ) -> (Arc<QueueManager>, mpsc::UnboundedReceiver<RepublishJob>) {
        let (republish_jobs, jobs) = mpsc::unbounded_channel();
        let queues = QueueManager {
            cluster: cluster.clone(),
            count_discards,
            account,
            actors: Mutex::default(),
            streams: streams::StreamManager::default(),
            pool_locks: Mutex::default(),
            republish_jobs,
            indexed: Arc::default(),
            inboxes: Inboxes::default(),
            forwarders: Mutex::default(),
        };
        (Arc::new(queues), jobs)
    }

    /// Queues a request. Requests take effect in the order of these calls.
    pub fn call(
        self: &Arc<Self>,
        key: QueuePartition,
        call: QueueCall,
    ) -> BoxFuture<'static, QueueReply> {
        let (sender, reply) = oneshot::channel();
        if !self.send(key, Command::Call(call, sender)) {
            return not_leader().ready();
        }
        let lost = |_| QueueReply::of(QueueStatus::Unknown, "the queue's leader has changed");
        Box::pin(async move { reply.await.unwrap_or_else(lost) })
    }

    /// Queues a change of the engine. The result follows its commit, and is `None` if leadership
    /// has moved.
    pub fn change<T: Send + 'static>(
        self: &Arc<Self>,
        key: QueuePartition,
        change: impl FnOnce(&mut Engine) -> T + Send + 'static,
    ) -> BoxFuture<'static, Option<T>> {
        let (sender, result) = oneshot::channel();
        let change = move |engine: &mut Engine| -> actor::Effect {
            let value = change(engine);
            Box::new(move || drop(sender.send(value)))
        };
        self.send(key, Command::Change(Box::new(change)));
        Box::pin(async move { result.await.ok() })
    }

    /// Notifies `waiter` once, when it is the longest-waiting one and a message is ready.
    pub fn notify_when_ready(self: &Arc<Self>, key: QueuePartition, waiter: &Arc<Notify>) {
        self.send(key, Command::Wait(Arc::downgrade(waiter)));
    }

    /// Opens the partition, so that its timers and limits apply without any request.
    pub fn activate(self: &Arc<Self>, key: QueuePartition) {
        self.send(key, Command::Check);
    }

    /// Makes an open partition read its replicated state again, after another writer has changed
    /// it.
    pub fn reopen(&self, key: QueuePartition) {
        if let Some(actor) = self.actors.lock().get(&key) {
            let _ = actor.send(Command::Reopen);
        }
    }

    /// Sends a command to the actor of a partition. Returns false if this broker does not lead the
    /// partition, or does not know the queue.
    fn send(self: &Arc<Self>, key: QueuePartition, command: Command) -> bool {
        let mut actors = self.actors.lock();
        if let Some(actor) = actors.get(&key) {
            let is_sent = actor.send(command).is_ok();
            if !is_sent {
                actors.remove(&key);
            }
            return is_sent;
        }
        let image = self.cluster.metadata.load();
        let Some(queue) = image.catalog.queue_by_id(key.0) else {
            return false;
        };
        let Some(replica) = served_replica(&self.cluster, &image, queue, key.1) else {
            return false;
        };
        let (sender, commands) = mpsc::unbounded_channel();
        let _ = sender.send(command);
        actors.insert(key, sender);
        let actor = actor::run(self.clone(), queue.clone(), replica, commands);
        self.cluster.tasks.on_demand("queue", actor);
        true
    }
}

fn not_leader() -> QueueReply {
    QueueReply::of(QueueStatus::Retry, "the broker does not lead the queue")
}

/// Returns the partitions of its topic that a queue uses.
pub fn partitions_of(image: &MetadataImage, queue: &Queue) -> Range<i32> {
    if let Storage::Pooled { partition } = queue.storage {
        return partition..partition + 1;
    }
    let topic = image.topic_by_id(Uuid::from_bytes(queue.topic_id));
    0..topic.map_or(0, |topic| topic.partitions.len() as i32)
}

/// Returns this broker's replica of a queue's partition, if it is ready to lead.
pub fn led_replica(
    cluster: &Cluster,
    image: &MetadataImage,
    queue: &Queue,
    partition: i32,
) -> Option<LocalReplica> {
    let topic = image.topic_by_id(Uuid::from_bytes(queue.topic_id))?;
    let found = find_leader(cluster, topic, partition, -1).ok();
    found.filter(|_| partitions_of(image, queue).contains(&partition))
}

/// Like [`led_replica`], but returns `None` if another cluster serves the queue.
pub fn served_replica(
    cluster: &Cluster,
    image: &MetadataImage,
    queue: &Queue,
    partition: i32,
) -> Option<LocalReplica> {
    led_replica(cluster, image, queue, partition).filter(|_| !is_passive(image, queue))
}

fn is_passive(image: &MetadataImage, queue: &Queue) -> bool {
    image.passive_mirror(queue.topic()).is_some()
}

pub mod topic_logs;

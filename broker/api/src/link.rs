//! The interface between a broker and the link service of the same process.

use bytes::Bytes;
use futures_util::future::BoxFuture;
use std::collections::BTreeMap;
use std::io;
use std::sync::Arc;
use std::time::Duration;
use tidelog_proto_link::{
    Coverage, Definition, KeyedPage, KeyedPosition, KeyedRecord, Link, LinkRequest, LinkResponse,
    Mirror, QueueProgress, Seal,
};
use tokio::io::DuplexStream;
use tokio::sync::watch;

/// One of Kafka's error codes, and a message.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct HostError(pub i16, pub String);

/// A change in progress.
pub type Change<'a> = BoxFuture<'a, Result<(), HostError>>;
/// The kind, the name and the content of an entry of the catalog.
pub type CatalogContent = (&'static str, String, Vec<u8>);
pub type Settings = BTreeMap<String, String>;

/// The links in one version of the metadata.
pub struct LinkView {
    pub version: u64,
    pub cluster_id: String,
    pub links: Vec<Arc<Link>>,
    /// With their numbers of partitions, sorted by topic name.
    pub mirrors: Vec<(Arc<Mirror>, u32)>,
    /// The latest seal of the whole cluster.
    pub seal: Option<Seal>,
    /// The cluster was restored from copies, and must not contact any source until it is released.
    pub is_held: bool,
}

pub struct LocalTopic {
    pub id: Vec<u8>,
    pub partitions: u32,
    /// Only the overrides.
    pub settings: Settings,
    /// The topic may have objects in remote storage.
    pub is_tiered: bool,
}

/// The properties that a mirror takes from its source.
pub struct TopicShape {
    pub partitions: u32,
    /// Only for a new topic.
    pub replication_factor: u32,
    pub settings: Settings,
}

/// The broker, as the link service sees it. A change that names an outdated version fails with a
/// retriable error.
pub trait LinkHost: StandbyHost + Send + Sync + 'static {
    /// Reports that a task of a link has panicked.
    fn record_panic(&self);

    fn broker_id(&self) -> i32;
    fn live_brokers(&self) -> Vec<i32>;
    fn broker_count(&self) -> usize;
    fn is_controller(&self) -> bool;
    fn view(&self) -> LinkView;
    fn link(&self, name: &str) -> Option<Arc<Link>>;
    fn watch_metadata(&self) -> watch::Receiver<u64>;
    /// Waits until the view has all committed changes.
    fn catch_up(&self) -> Change<'_>;
    /// `None` also for an internal topic.
    fn topic(&self, name: &str) -> Option<LocalTopic>;
    /// # Errors
    /// Returns the reason why no topic can have this setting.
    fn check_setting(&self, name: &str, value: &str) -> Result<(), String>;
    fn has_password(&self, user: &str) -> bool;

    /// Stores all of the records, or none. Only a link that has ended replaces its coverage.
    fn update(&self, link: Option<Link>, mirrors: Vec<Mirror>) -> Change<'_>;
    fn delete_link(&self, link: Link) -> Change<'_>;
    /// Creates the topic. If `mirror` has a topic id, that topic is deleted in the same step.
    fn create_mirror(&self, mirror: Mirror, shape: TopicShape) -> Change<'_>;
    /// Adds partitions, and replaces the copied settings.
    fn reshape_mirror(&self, mirror: Mirror, shape: TopicShape) -> Change<'_>;
    /// Deletes the topic.
    fn delete_mirror(&self, mirror: Mirror) -> Change<'_>;
    /// Stores the record, and replaces these partitions with empty ones.
    fn reset_partitions(&self, mirror: Mirror, partitions: Vec<u32>) -> Change<'_>;
    fn store_coverage(&self, link: String, coverage: Coverage) -> Change<'_>;
    /// Sets or lifts the seal of the whole cluster.
    fn seal_cluster(&self, seal: Seal) -> Change<'_>;

    /// The replica, if this broker leads the partition and has applied all earlier epochs.
    fn led_replica(&self, mirror: &Mirror, index: i32) -> Option<Box<dyn LedReplica>>;

    /// The bootstrap address for [`LinkHost::connect_as_broker`].
    fn own_address(&self) -> String;
    /// Opens a Kafka connection to a broker of this cluster, to which no ACLs apply.
    ///
    /// # Errors
    /// Fails if no broker has the address.
    fn connect_as_broker(&self, address: &str) -> io::Result<DuplexStream>;
}

/// The definitions in one version of the metadata.
pub struct Definitions {
    /// As [`LinkView::version`].
    pub version: u64,
    /// Sorted by [`Definition::key`].
    pub all: Vec<Definition>,
    /// Whether any of them depends on `delegation.token.secret.key`.
    pub uses_secret_key: bool,
    /// The cluster from which a link has copied definitions, and their sorted [marks](Definition::mark).
    pub copied_from: String,
    pub marks: Vec<u64>,
}

/// The state of a whole cluster besides its records, which a source exports and a standby imports.
pub trait StandbyHost {
    /// As [`LinkView::version`].
    fn metadata_version(&self) -> u64;
    /// Takes time in proportion to the size of the metadata.
    fn definitions(&self) -> Definitions;
    /// Applies the changes in their order. Returns for each the reason why it was refused, if it was.
    fn copy_definitions(
        &self,
        link: String,
        changes: Vec<Definition>,
    ) -> BoxFuture<'_, Result<Vec<Option<String>>, HostError>>;
    fn secret_key_mark(&self) -> Vec<u8>;
    /// Whether a topic of this name is known to have been deleted.
    fn was_deleted(&self, topic: &str) -> bool;
    /// Whether the share group is a queue of the catalog that has its progress in the topic.
    fn is_queue(&self, group: &str, topic: &str) -> bool;
    /// Whether two definitions of one name describe different queues.
    fn replaces_queue(&self, stored: &Definition, wanted: &Definition) -> bool;
    /// The entries in one part of any cluster's exported catalog.
    ///
    /// # Errors
    /// Fails if the part is malformed.
    fn catalog_contents(&self, part: &[u8]) -> Result<Vec<CatalogContent>, String>;

    /// All partitions of all queues, and the deleted entries of the partitions that this broker leads,
    /// without their states. Takes time in proportion to those.
    fn list_progress(&self) -> Vec<QueueProgress>;
    /// The listed partition with its state, or without one if this broker does not lead it.
    fn export_progress(&self, listed: QueueProgress) -> QueueProgress;
    /// Replaces the progress at the partition's leader. It has no effect unless the queue is a copy
    /// whose topic is being mirrored.
    fn import_progress(&self, progress: QueueProgress) -> Change<'_>;

    fn read_keyed(&self, from: KeyedPosition) -> BoxFuture<'_, Result<KeyedPage, HostError>>;
    /// Writes records of one partition together. Fails unless the cluster is a standby.
    fn import_keyed(&self, records: Vec<KeyedRecord>) -> Change<'_>;

    /// Stores an order of the source, whose offsets the mirror must have reached.
    fn import_erasure(&self, order: tidelog_proto_link::erasure::Order) -> Change<'_>;
    /// Whether the metadata has an unfinished order with this id.
    fn is_erasing(&self, id: u64) -> bool;
}

/// What the leaders of a mirror partition know of a lag that has lasted.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct StoredLag {
    pub source_end: Option<i64>,
    /// The mirror has all that the source had at this time, in milliseconds since the Unix epoch.
    pub since_ms: i64,
}

/// The applied state of a log.
#[derive(Debug, Clone, Copy, Default)]
pub struct LogSummary {
    pub start: i64,
    pub end: i64,
    /// One past the last batch that came from the source.
    pub copied_end: i64,
    /// `None` if the log is empty.
    pub last_epoch: Option<i32>,
    pub mode_version: u64,
    pub is_mirror: bool,
    pub has_open_transaction: bool,
    pub skipped_offsets: i64,
    /// The disk has no room for more records.
    pub is_full: bool,
    /// The last value of [`LedReplica::record_synced`], or 0.
    pub synced_ms: i64,
    /// The last value of [`LedReplica::record_lag`].
    pub lag: Option<StoredLag>,
}

/// What a standby has copied of the progress of a partition's queues.
#[derive(Debug, Clone, Copy)]
pub struct CopiedProgress {
    /// All queues have finished the records below this offset.
    pub finished: i64,
    /// The progress is at least as new as this time, in milliseconds since the Unix epoch.
    pub synced_ms: i64,
}

/// A replica that led its partition when it was looked up.
pub trait LedReplica: Send + Sync {
    fn epoch(&self) -> i32;
    fn log(&self) -> LogSummary;
    /// `delete.retention.ms`, if the topic is compacted.
    fn tombstone_retention(&self) -> Option<Duration>;
    /// `None` unless this cluster is a standby, and the topic deletes consumed records.
    fn copied_progress(&self) -> Option<CopiedProgress>;
    /// The header of the batch that ends with `offset`, if it is on this replica's disk.
    fn header_at(&self, offset: i64) -> BoxFuture<'static, Option<Bytes>>;
    /// Starts an election for a higher epoch.
    fn raise_epoch(&self, epoch: i32);
    /// Proposes verified batches that continue the log, and then a log start. The order of calls is
    /// the order in the log.
    fn append(&self, batches: Vec<Bytes>, log_start: Option<i64>) -> Change<'static>;
    /// Drops all records, and continues at an offset beyond the end.
    fn restart(&self, offset: i64) -> Change<'static>;
    /// Like [`LedReplica::restart`], but keeps the records. Open transactions are aborted, because their
    /// markers were in the gap. A long gap takes several calls.
    fn skip_to(&self, offset: i64) -> Change<'static>;
    /// Stores the time at which the mirror was last complete.
    fn record_synced(&self, time_ms: i64) -> Change<'static>;
    /// Stores the lag for later leaders.
    fn record_lag(&self, lag: Option<StoredLag>) -> Change<'static>;
    /// Moves the log to the topic's mode. When a mirror ends, its open transactions are aborted.
    fn enter_mode(&self, mirror: &Mirror) -> Change<'static>;
}

/// The metrics of one link on one broker.
#[derive(Debug, Clone, Default)]
pub struct LinkStats {
    pub name: String,
    pub is_paused: bool,
    pub copied_bytes: u64,
    pub stopped_topics: u64,
    /// Those of the stopped topics that the source has deleted.
    pub deleted_topics: u64,
    pub missing: u64,
    /// Only the controller reports it.
    pub state_lag_seconds: u64,
    /// Only the controller counts them.
    pub conflicting_topics: u64,
    pub topics: Vec<MirrorStats>,
}

/// Over the partitions that the broker leads.
#[derive(Debug, Clone, Default)]
pub struct MirrorStats {
    pub name: String,
    pub lag_offsets: u64,
    pub lag_seconds: u64,
    pub skipped_offsets: u64,
}

/// The link service, as its broker sees it.
pub trait LinkService: Send + Sync + 'static {
    /// Handles an authorized request.
    fn respond(&self, request: LinkRequest) -> BoxFuture<'_, LinkResponse>;
    fn stats(&self) -> Vec<LinkStats>;
}

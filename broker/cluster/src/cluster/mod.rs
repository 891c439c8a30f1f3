//! The state that most modules need: the broker's id, settings, replicas and cluster metadata.

pub mod catch_up;
mod erasures;
mod floor;
mod hold;
mod rebuild;
pub(crate) mod recovery;
pub mod shedding;
pub mod tenant_bytes;

pub use crate::remote::hold::Hold;
pub use recovery::RecoveryProgress;
pub use tidelog_broker_metadata::settings::{LiveSettings, Settings};

use crate::data_dir::DataDir;
use crate::remote::RemoteStorage;
use crate::security::oauth::TokenValidator;
use arc_swap::ArcSwap;
use catch_up::StartupCatchUp;
use std::collections::BTreeSet;
use std::path::Path;
use std::sync::atomic::AtomicU64;
use std::sync::{Arc, OnceLock, Weak};
use std::time::Duration;
use tidelog_broker_api::link::LinkService;
use tidelog_broker_api::{RestApi, SchemaRegistry};
use tidelog_broker_metadata::config::BrokerConfig;
use tidelog_broker_metadata::metadata::MetadataImage;
use tidelog_broker_metadata::metadata::downtimes::Downtimes;
use tidelog_messaging::catalog::BrokerSessionId;
use tidelog_replication::tasks::{TaskPanics, Tasks};
use tidelog_replication::{BrokerAction, BrokerId, BrokerStatus, Node};
use tidelog_storage::log::RecentCache;
use tokio::sync::watch;

/// This broker's view of its cluster.
pub struct Cluster {
    pub id: BrokerId,
    /// The configuration that the broker was started with.
    pub config: Arc<BrokerConfig>,
    pub settings: Arc<LiveSettings>,
    pub node: Arc<Node>,
    /// The background tasks of the broker. They stop before those of the node.
    pub tasks: Tasks,
    /// The produced batches that are kept in memory for consumers at the end of the log.
    pub recent_batches: RecentCache,
    /// `None` unless tiered storage is enabled.
    pub remote: Option<RemoteStorage>,
    /// The newest applied metadata; replaced as a whole by the metadata state machine.
    pub metadata: Arc<ArcSwap<MetadataImage>>,
    /// Metadata index up to which this broker's replicas have been opened; 0 until they are first
    /// opened.
    pub opened_index: AtomicU64,
    /// The index of the newest applied metadata.
    pub metadata_changes: watch::Receiver<u64>,
    /// A metadata index that all live brokers are known to have applied.
    pub applied_everywhere: AtomicU64,
    /// The index of the metadata with which this broker has last checked the metadata group's voters.
    pub voters_index: AtomicU64,
    /// On the controller, the downtimes of brokers, of which the metadata has an earlier state.
    pub downtimes: parking_lot::Mutex<Option<Downtimes>>,
    /// The broker session that this process has started, if any. The cluster may have ended it.
    pub broker_session: tokio::sync::Mutex<Option<BrokerSessionId>>,
    /// Why the cluster has not admitted this broker's new data directory. It may name topics.
    pub admission_refusal: parking_lot::Mutex<Option<String>>,
    /// The result of the latest check. Read it with [`Cluster::shedding`].
    pub shedding: watch::Sender<Option<shedding::Shedding>>,
    /// Why `https:` servers in the settings cannot be verified.
    pub trust_problems: parking_lot::Mutex<Vec<String>>,
    /// The name and the validator of each listener that accepts OAuth tokens.
    pub token_validators: Vec<(String, TokenValidator)>,
    pub recovery: RecoveryProgress,
    pub hiding: erasures::Hiding,
    pub tenant_bytes: tenant_bytes::TenantBytes,
    /// Weak, because the registry holds a handle to the broker.
    pub schema_registry: OnceLock<Weak<dyn SchemaRegistry>>,
    pub rest_api: OnceLock<Weak<dyn RestApi>>,
    pub link_service: OnceLock<Weak<dyn LinkService>>,
    pub catch_up: StartupCatchUp,
    pub data_dir: Arc<DataDir>,
}

impl Cluster {
    pub fn status(&self) -> BrokerStatus {
        let image = self.metadata.load();
        let applied_recoveries = image.recoveries.ordered_count();
        (self.node).status(applied_recoveries, self.is_below_floor(&image))
    }

    /// Whether the status of this broker permits the action.
    pub fn permits(&self, action: BrokerAction) -> bool {
        self.status().permits(action)
    }

    /// The tasks of the broker and of its node that have panicked.
    pub fn task_panics(&self) -> Vec<TaskPanics> {
        [self.tasks.panics(), self.node.tasks().panics()].concat()
    }

    /// The current dynamic settings of this broker and of topics. Load them once per request, after
    /// the metadata.
    pub fn settings(&self) -> Arc<Settings> {
        self.settings.load()
    }

    /// The schema registry of this process, once it has started.
    pub fn schema_registry(&self) -> Option<Arc<dyn SchemaRegistry>> {
        self.schema_registry.get()?.upgrade()
    }

    /// The REST API of this process, once it has started.
    pub fn rest_api(&self) -> Option<Arc<dyn RestApi>> {
        self.rest_api.get()?.upgrade()
    }

    /// The link service of this process, once it has started.
    pub fn link_service(&self) -> Option<Arc<dyn LinkService>> {
        self.link_service.get()?.upgrade()
    }

    /// The brokers that have been unreachable for `broker.dead.timeout.ms`.
    pub fn dead_brokers(&self) -> BTreeSet<BrokerId> {
        let (image, alive) = (self.metadata.load(), self.node.alive_brokers());
        let timeout_ms = self.settings().broker.broker_dead_timeout_ms;
        let own = self.downtimes.lock();
        let downtimes = own.as_ref().unwrap_or(&image.downtimes).iter();
        let dead = downtimes.filter(|(_, ms)| **ms >= timeout_ms);
        let dead = dead.map(|(id, _)| *id);
        dead.filter(|id| !alive.contains(id) && image.brokers.contains_key(id))
            .collect()
    }

    pub fn data_dir(&self) -> &Path {
        self.data_dir.path()
    }

    /// Total and free bytes of the data disk.
    pub fn disk_space(&self) -> (u64, u64) {
        let space = self.node.data_volume_space().unwrap_or_default();
        (space.total_bytes, space.free_bytes)
    }

    /// Waits until this broker has registered since its start, and has therefore applied everything
    /// that the metadata group had committed before. Until then, a topic may appear to be missing.
    /// Returns `false` after `limit`; without a quorum, the broker serves the metadata that it has.
    pub async fn wait_for_metadata(&self, limit: Duration) -> bool {
        let registered = self.node.wait_until(|facts| facts.is_registered);
        tokio::time::timeout(limit, registered).await.is_ok()
    }
}

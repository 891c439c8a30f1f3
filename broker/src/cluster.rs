//! What most of a broker needs: who it is, its settings, its replicas, and what it knows of the
//! others.

pub mod catch_up;
mod settings;

pub use settings::{LiveSettings, Settings};

use crate::config::BrokerConfig;
use crate::data_dir::DataDir;
use crate::metadata::MetadataImage;
use arc_swap::ArcSwap;
use catch_up::StartupCatchUp;
use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::AtomicU64;
use std::time::Duration;
use tidelog_replication::{BrokerId, Node};
use tokio::sync::watch;

/// This broker's part in its cluster.
pub struct Cluster {
    pub id: BrokerId,
    /// What the broker was started with.
    pub config: Arc<BrokerConfig>,
    pub(crate) settings: Arc<LiveSettings>,
    pub node: Arc<Node>,
    /// The newest applied metadata; replaced as a whole by the metadata state machine.
    pub metadata: Arc<ArcSwap<MetadataImage>>,
    /// Metadata index up to which this broker's replicas are open; 0 before the first time.
    pub opened_index: AtomicU64,
    pub(crate) registered: watch::Sender<bool>,
    pub(crate) catch_up: StartupCatchUp,
    pub(crate) data_dir: Arc<DataDir>,
}

impl Cluster {
    /// The settings in force now, of this broker and of topics: those that can change while it
    /// runs. Ask once for each request, after the metadata.
    pub fn settings(&self) -> Arc<Settings> {
        self.settings.load()
    }

    pub fn data_dir(&self) -> &Path {
        self.data_dir.path()
    }

    /// Total and free bytes of the data disk.
    pub fn disk_space(&self) -> (u64, u64) {
        rustix::fs::statvfs(self.data_dir()).map_or((0, 0), |s| {
            (s.f_blocks * s.f_frsize, s.f_bavail * s.f_frsize)
        })
    }

    /// Waits until this broker has registered since its start, and so knows all that the metadata
    /// group had committed before: until then a topic may seem to be missing. False after `limit`:
    /// without a majority a broker tells what it knows.
    pub async fn knows_the_metadata(&self, limit: Duration) -> bool {
        let mut registered = self.registered.subscribe();
        let registered = tokio::time::timeout(limit, registered.wait_for(|r| *r)).await;
        matches!(registered, Ok(Ok(_)))
    }
}

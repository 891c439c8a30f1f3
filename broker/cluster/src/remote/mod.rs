//! This broker's access to remote storage.
//!
//! `bucket` names the objects and gives each request a deadline, and `owner` keeps two clusters from
//! sharing them; a `challenge` shows whether the owner is alive. `cache` downloads chunks for readers,
//! `lookup` searches them by timestamp, and `status` counts requests and remembers failures.
//! `guard` keeps a cluster from changing the store during its `hold`. `relay` has the objects that
//! carry replicated batches.
//! `tiering` in `broker/services` decides what is uploaded and deleted.

mod bucket;
mod cache;
pub mod challenge;
mod guard;
pub(crate) mod hold;
pub mod lookup;
mod owner;
pub mod relay;
mod repair;
mod status;

pub use bucket::{Bucket, PartitionKey, RemoteError};
pub use cache::{ChunkCache, Miss, ReaderKind};
pub use status::{Activity, Status};

use arc_swap::ArcSwap;
use guard::GuardedStore;
use hold::Hold;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;
use tidelog_broker_metadata::config::BrokerConfig;
use tidelog_broker_metadata::metadata::MetadataImage;
use tidelog_remote::ObjectStore;
use tidelog_replication::Node;

/// The store and its cache. A broker has one if `remote.log.storage.system.enable` is set.
pub struct RemoteStorage {
    pub bucket: Arc<Bucket>,
    pub cache: Arc<ChunkCache>,
}

impl RemoteStorage {
    /// Sets up the cache in `data_dir`, and lets `node` repair segments from the store and replicate
    /// through it.
    pub fn new(
        store: Arc<dyn ObjectStore>,
        config: &BrokerConfig,
        node: &Arc<Node>,
        metadata: &Arc<ArcSwap<MetadataImage>>,
        data_dir: &Path,
    ) -> RemoteStorage {
        let timeout = Duration::from_millis(config.fixed.remote_storage_request_timeout_ms);
        let hold = Hold::new(node, metadata);
        let is_held = move || hold.is_active();
        let bucket = Arc::new(Bucket::new(
            Arc::new(GuardedStore { store, is_held }),
            timeout,
        ));
        let (host, capacity) = (node.host().clone(), config.fixed.remote_cache_bytes);
        let cache = ChunkCache::new(bucket.clone(), host, data_dir, capacity);
        node.set_remote_reader(Arc::new(repair::RepairSource(cache.clone())));
        relay::start(node, bucket.clone(), config);
        RemoteStorage { bucket, cache }
    }

    pub fn status(&self) -> &Status {
        &self.bucket.status
    }
}

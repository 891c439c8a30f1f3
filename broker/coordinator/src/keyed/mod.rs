//! The coordinator of the [keyed store](tidelog_messaging::KeyedStore), on `__keyed_state`.
//!
//! An entry is one record for its head and one for each field, so a change writes only what it
//! touches.

mod deletions;
mod shard;
#[cfg(test)]
mod tests;

use super::Coordinator;
use async_recursion::async_recursion as boxed;
use deletions::Deletions;
pub use shard::copies::portable;
pub use shard::erase::field_prefix;
use shard::{KeyedShard, Listeners};
use std::sync::Arc;
use tidelog_broker_cluster::cluster::Cluster;
use tidelog_broker_cluster::rpc::keyed::{KeyedCall, KeyedReply, KeyedRequest};
use tidelog_broker_metadata::topic_name::KEYED_STATE;
use tokio::sync::{Semaphore, mpsc};

pub const PARTITIONS: usize = 6;
/// The most names of due entries that wait for a listener. Further names are reported again later.
const DUE_NAMES_MAX: usize = 16_384;
const CALLS_MAX: usize = 1024;

pub struct KeyedCoordinator {
    pub shards: Arc<Coordinator<KeyedShard>>,
    /// Bounds this broker's calls in flight.
    pub calls: Semaphore,
    /// The lock that this broker holds while it creates a topic for an adapter, because all its
    /// clients may need the topic at once.
    pub creating: tokio::sync::Mutex<()>,
    pub deletions: Deletions,
    listeners: Listeners,
}

impl KeyedCoordinator {
    pub fn new(cluster: &Arc<Cluster>) -> KeyedCoordinator {
        let (listeners, deletions) = (Listeners::default(), Deletions::default());
        let shared = (listeners.clone(), deletions.clone());
        let user_bytes_max = cluster.config.fixed.mqtt_session_max_bytes_per_user / PARTITIONS;
        KeyedCoordinator {
            shards: Coordinator::new(KEYED_STATE, cluster, move |_| {
                KeyedShard::new(shared.0.clone(), shared.1.clone(), user_bytes_max)
            }),
            calls: Semaphore::new(CALLS_MAX),
            creating: tokio::sync::Mutex::default(),
            deletions,
            listeners,
        }
    }

    pub fn listen(&self, table: &'static str) -> mpsc::Receiver<String> {
        let (sender, names) = mpsc::channel(DUE_NAMES_MAX);
        self.listeners.lock().insert(table, sender);
        names
    }

    /// Handles a request for a shard. Returns `None` if this broker does not have the shard, or has
    /// lost it meanwhile.
    #[boxed]
    pub async fn handle(&self, request: KeyedRequest) -> Option<KeyedReply> {
        let call = (request.key.clone(), request.call?);
        if let KeyedCall::List(list) = &call.1 {
            let shard = list.shard as i32;
            return self.shards.call_partition(shard, call).await.ok();
        }
        self.shards.call(&request.key, call).await.ok()
    }
}

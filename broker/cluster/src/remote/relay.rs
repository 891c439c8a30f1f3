//! The objects through which leaders send batches to the followers in other racks.

use super::bucket::{Bucket, RemoteError};
use bytes::Bytes;
use futures_util::future::BoxFuture;
use std::ops::Range;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;
use tidelog_broker_metadata::config::BrokerConfig;
use tidelog_replication::{BrokerId, Node, RelayConfig, RelayStore};
use tidelog_values::escape::printable;
use uuid::Uuid;

/// The parent of all these objects.
pub const PREFIX: &str = "relay";

pub fn key(name: &str) -> String {
    format!("{PREFIX}/{name}")
}

/// Whether a broker has chosen this name. A directory store adds a suffix during an upload.
pub fn is_object_name(name: &str) -> bool {
    let stem = name.split('.').next().unwrap_or_default();
    let (broker, random) = stem.split_once('-').unwrap_or_default();
    broker.parse::<u32>().is_ok() && Uuid::try_parse(random).is_ok() && !name.contains('/')
}

pub(super) fn start(node: &Node, bucket: Arc<Bucket>, config: &BrokerConfig) {
    let (broker, fixed) = (config.broker_id(), &config.fixed);
    let config = RelayConfig {
        linger: Duration::from_millis(fixed.remote_replication_linger_ms),
        timeout: Duration::from_millis(fixed.remote_replication_timeout_ms),
        object_bytes_min: fixed.remote_replication_min_bytes,
        buffer_bytes: crate::memory::relay_bytes(config),
    };
    node.start_relay(Arc::new(RelayObjects { bucket, broker }), config);
}

struct RelayObjects {
    bucket: Arc<Bucket>,
    broker: BrokerId,
}

impl RelayObjects {
    fn may_write(&self) -> bool {
        self.bucket.is_owned.load(Ordering::Relaxed)
    }
}

fn reason(error: RemoteError) -> String {
    let hint = match error {
        RemoteError::Missing { .. } => "; check that all brokers have the same remote.storage.url",
        _ => "",
    };
    printable(&format!("{error}{hint}"))
}

impl RelayStore for RelayObjects {
    fn new_name(&self) -> String {
        format!("{}-{}", self.broker, Uuid::new_v4().simple())
    }

    fn put<'a>(&'a self, name: &'a str, content: Vec<Bytes>) -> BoxFuture<'a, Result<(), String>> {
        Box::pin(async move {
            if !self.may_write() {
                return Err("this broker has not found its cluster to own the store".to_owned());
            }
            let key = key(name);
            let request = self.bucket.store.put(&key, content);
            self.bucket.send(&key, 0, request).await.map_err(reason)
        })
    }

    fn get<'a>(&'a self, name: &'a str, range: Range<u64>) -> BoxFuture<'a, Result<Bytes, String>> {
        Box::pin(async move {
            if !is_object_name(name) || range.is_empty() {
                return Err("the name or the range of the object is invalid".to_owned());
            }
            self.bucket
                .get_range(&key(name), range)
                .await
                .map_err(reason)
        })
    }

    fn delete<'a>(&'a self, name: &'a str) -> BoxFuture<'a, ()> {
        Box::pin(async move {
            let (bucket, key) = (&self.bucket, key(name));
            // The sweep reports a store that keeps refusing this.
            if self.may_write()
                && let Err(error) = bucket.send(&key, 0, bucket.store.delete(&key)).await
            {
                tracing::debug!("cannot delete a replicated object: {}", reason(error));
            }
        })
    }
}

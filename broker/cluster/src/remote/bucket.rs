//! The objects of a cluster, and the requests for them.
//!
//! | Key | Contents |
//! |---|---|
//! | `cluster.json` | the owner (`owner`) |
//! | `takeover.json` | a `challenge` to the owner, while another cluster waits for its response |
//! | `relay/BROKER-RANDOM` | batches on their way to followers (`relay`) |
//! | `TOPIC_ID/topic.json` | the topic's name and settings, for recovery |
//! | `TOPIC_ID/PARTITION/BASE-END-EPOCH-RANDOM.seg` | a [`RemoteRange`] |

use super::status::Status;
use async_recursion::async_recursion as boxed;
use bytes::Bytes;
use kafka_protocol::error::ResponseError;
use std::ops::Range;
use std::sync::Arc;
use std::sync::atomic::AtomicBool;
use std::time::Duration;
use tidelog_broker_metadata::api_error::ApiError;
use tidelog_remote::{Listing, ObjectStore, Request, StoreError};
use tidelog_replication::Partition;
use tidelog_storage::log::{CHUNK_BYTES, Footer, ObjectError, RemoteRange};
use uuid::Uuid;

/// Why records could not be read from or written to remote storage.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum RemoteError {
    #[error("the request for {key} failed: {reason}")]
    Unavailable { key: String, reason: String },
    #[error("object {key} is missing")]
    Missing { key: String },
    #[error("object {key} is corrupt: {reason}")]
    Corrupt { key: String, reason: String },
    #[error("no object holds offset {offset} of {prefix}")]
    Unlisted { prefix: String, offset: i64 },
    #[error(
        "the store belongs to cluster {owner}: give this cluster its own remote.storage.url, or \
         take the store over with `tidelog topic recover --take-over`"
    )]
    OtherOwner { owner: String },
    #[error(
        "the store has no cluster.json, so it is not the one that this cluster has used: check \
         remote.storage.url and that its file system is mounted; to use it anyway, create that \
         object with the content {{\"cluster_id\":\"{cluster_id}\"}}"
    )]
    Unclaimed { cluster_id: String },
    #[error(
        "the store belongs to a forced recovery of this cluster that this broker has missed: if it \
         was declared lost, stop it. If that recovery was made on a copy, stop the copy and run \
         `tidelog cluster release --reclaim-store`; see docs/runbooks/conflicting-copies.md"
    )]
    Recovered,
    #[error(
        "brokers of this cluster that have missed its forced recovery are using the store, so \
         nothing in it was changed: if they are the original and this is a copy, stop this broker. \
         Otherwise stop them, or set remote.storage.takeover.wait.ms = 0 to shut them out"
    )]
    StillRunning,
    #[error("the topic has records in remote storage, but remote.log.storage.system.enable is off")]
    Disabled,
    /// A failure on this broker.
    #[error("{0}")]
    Local(String),
}

impl From<RemoteError> for ApiError {
    fn from(error: RemoteError) -> ApiError {
        // Not a retriable code: the operator must see the message.
        let message = format!("cannot recover from remote storage: {error}");
        ApiError::new(ResponseError::InvalidRequest, message)
    }
}

impl RemoteError {
    /// Whether the store has responded, and does not have the records.
    pub fn is_loss(&self) -> bool {
        matches!(self, Self::Missing { .. } | Self::Corrupt { .. })
    }

    pub fn corrupt(key: &str, reason: impl ToString) -> RemoteError {
        RemoteError::Corrupt {
            key: key.to_owned(),
            reason: reason.to_string(),
        }
    }

    pub fn local(error: impl ToString) -> RemoteError {
        RemoteError::Local(error.to_string())
    }
}

/// Identifies a partition's objects.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub struct PartitionKey {
    pub topic: Uuid,
    pub partition: i32,
}

impl PartitionKey {
    pub fn of(partition: &Partition) -> PartitionKey {
        PartitionKey {
            topic: Uuid::from_bytes(partition.spec().topic_id),
            partition: partition.spec().partition,
        }
    }

    pub fn prefix(self) -> String {
        format!("{}/{}", self.topic, self.partition)
    }

    pub fn object(self, range: &RemoteRange) -> String {
        format!("{}/{}", self.prefix(), range.object_name())
    }
}

/// A store whose requests have deadlines.
pub struct Bucket {
    pub store: Arc<dyn ObjectStore>,
    pub status: Status,
    /// Whether the last check that got a response found this cluster to be the owner.
    pub is_owned: AtomicBool,
    /// The time allowed per [`CHUNK_BYTES`] of a request.
    timeout: Duration,
}

impl Bucket {
    pub fn new(store: Arc<dyn ObjectStore>, timeout: Duration) -> Bucket {
        Bucket {
            store,
            status: Status::default(),
            is_owned: AtomicBool::new(false),
            timeout,
        }
    }

    /// Waits for a request that transfers `bytes` of the object `key`.
    ///
    /// # Errors
    /// Fails if the request fails or misses its deadline.
    pub async fn send<T>(
        &self,
        key: &str,
        bytes: u64,
        request: Request<'_, T>,
    ) -> Result<T, RemoteError> {
        let limit = self.timeout * (bytes / CHUNK_BYTES).clamp(1, 1024) as u32;
        let key = || if key.is_empty() { "/" } else { key }.to_owned();
        let reason = match tokio::time::timeout(limit, request).await {
            Ok(Ok(value)) => return Ok(value),
            Ok(Err(StoreError::NotFound)) => return Err(RemoteError::Missing { key: key() }),
            Ok(Err(error)) => error.to_string(),
            Err(_) => format!("no response within {} ms", limit.as_millis()),
        };
        Err(RemoteError::Unavailable { key: key(), reason })
    }

    /// Reads a small object, if it exists.
    pub async fn get_document(&self, key: &str) -> Result<Option<Bytes>, RemoteError> {
        match self.send(key, 0, self.store.get(key, None)).await {
            Err(RemoteError::Missing { .. }) => Ok(None),
            other => other.map(Some),
        }
    }

    pub async fn put_document(&self, key: &str, content: Bytes) -> Result<(), RemoteError> {
        self.send(key, 0, self.store.put(key, vec![content])).await
    }

    pub async fn get_range(&self, key: &str, range: Range<u64>) -> Result<Bytes, RemoteError> {
        let bytes = range.end - range.start;
        self.send(key, bytes, self.store.get(key, Some(range)))
            .await
    }

    #[boxed]
    pub async fn list(&self, prefix: &str) -> Result<Listing, RemoteError> {
        // A long listing takes many requests.
        let allowance = 20 * CHUNK_BYTES;
        self.send(prefix, allowance, self.store.list(prefix)).await
    }

    pub async fn delete(&self, key: &str) -> Result<(), RemoteError> {
        self.send(key, 0, self.store.delete(key)).await?;
        Status::add(&self.status.deleted_objects, 1);
        Ok(())
    }

    /// Downloads and verifies the footer of a listed range.
    pub async fn footer(
        &self,
        partition: PartitionKey,
        range: &RemoteRange,
    ) -> Result<Footer, RemoteError> {
        // The footer was unreadable when the topic was recovered, and may have been restored since.
        if range.footer_bytes == 0 {
            return Ok(self.inspect(partition, *range).await?.1);
        }
        let key = partition.object(range);
        let bytes = range.bytes..range.bytes + range.footer_bytes;
        let bytes = self.get_range(&key, bytes).await?;
        Footer::parse(&bytes, range).map_err(|e| RemoteError::corrupt(&key, e))
    }

    /// Reads the last `count` bytes of an object that is known to have `size` bytes.
    #[boxed]
    async fn get_tail(&self, key: &str, size: u64, count: u64) -> Result<Bytes, RemoteError> {
        let tail = match count {
            0 => Bytes::new(),
            _ => self.get_range(key, size - count..size).await?,
        };
        match tail.len() as u64 == count {
            true => Ok(tail),
            false => Err(RemoteError::Unavailable {
                key: key.to_owned(),
                reason: format!("received {} of {count} bytes", tail.len()),
            }),
        }
    }

    /// Downloads the footer of an object that is known only from a listing, where `range.bytes` is
    /// the size of the whole object. Returns the completed range.
    #[boxed]
    pub async fn inspect(
        &self,
        partition: PartitionKey,
        mut range: RemoteRange,
    ) -> Result<(RemoteRange, Footer), RemoteError> {
        /// Most footers fit into the first request.
        const TAIL_BYTES: u64 = 16 << 10;
        let (key, size) = (partition.object(&range), range.bytes);
        let corrupt = |error: ObjectError| RemoteError::corrupt(&key, error);
        let tail = self.get_tail(&key, size, size.min(TAIL_BYTES)).await?;
        range.footer_bytes = Footer::size_from_trailer(&tail).map_err(corrupt)?;
        let too_long = || RemoteError::corrupt(&key, "the footer is longer than the object");
        range.bytes = size.checked_sub(range.footer_bytes).ok_or_else(too_long)?;
        let bytes = match tail.len().checked_sub(range.footer_bytes as usize) {
            Some(position) => tail.slice(position..),
            None => self.get_tail(&key, size, range.footer_bytes).await?,
        };
        let footer = Footer::parse(&bytes, &range).map_err(corrupt)?;
        Ok((footer.describe(range), footer))
    }
}

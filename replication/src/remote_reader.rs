//! Access to remote storage, which the broker provides for repairs.

use futures_util::future::BoxFuture;
use std::io;
use std::sync::Arc;
use tidelog_storage::log::PartitionLog;

/// Reads the uploaded records of partitions.
pub trait RemoteReader: Send + Sync + 'static {
    /// The first batches that hold the offsets `[from, until)` of `log`, which is the partition with
    /// the given topic id and index.
    fn read(
        &self,
        partition: ([u8; 16], i32),
        log: Arc<PartitionLog>,
        from: i64,
        until: i64,
    ) -> BoxFuture<'static, io::Result<Vec<u8>>>;
}

//! Supplies uploaded records for the repair of a corrupt segment.

use super::bucket::PartitionKey;
use super::cache::{ChunkCache, ReaderKind};
use futures_util::future::BoxFuture;
use std::io;
use std::sync::Arc;
use tidelog_replication::RemoteReader;
use tidelog_storage::log::PartitionLog;
use uuid::Uuid;

pub struct RepairSource(pub Arc<ChunkCache>);

impl RemoteReader for RepairSource {
    fn read(
        &self,
        (topic, partition): ([u8; 16], i32),
        log: Arc<PartitionLog>,
        from: i64,
        until: i64,
    ) -> BoxFuture<'static, io::Result<Vec<u8>>> {
        let cache = self.0.clone();
        let topic = Uuid::from_bytes(topic);
        Box::pin(async move {
            let key = PartitionKey { topic, partition };
            let erasure = log.erasure_from(0);
            let chunk = cache.wait(key, &log, from, ReaderKind::Lookup).await;
            let read = chunk
                .map_err(io::Error::other)?
                .read(from, until, usize::MAX, true);
            let batches = read.map_err(io::Error::other)?.slices.concat();
            let rest = erasure.map(|it| it.apply_to_all(&batches)).transpose();
            Ok(rest.map_err(io::Error::other)?.flatten().unwrap_or(batches))
        })
    }
}

//! Finds offsets by timestamp in a log whose older records are in remote storage.

use super::RemoteStorage;
use super::bucket::{PartitionKey, RemoteError};
use super::cache::{ChunkCache, ReaderKind};
use async_recursion::async_recursion as boxed;
use std::sync::Arc;
use tidelog_replication::Partition;
use tidelog_replication::host::Host;
use tidelog_storage::error::StorageError;
use tidelog_storage::log::{PartitionLog, RemoteChunk, RemoteRange, TimestampedOffset};
use tokio::sync::Semaphore;

/// Bounds the threads and memory that decompress batches.
static SCAN_SLOTS: Semaphore = Semaphore::const_new(4);

/// The record to find.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Target {
    /// The first record whose timestamp is at least this.
    AtOrAfter(i64),
    /// The first record with the largest timestamp.
    MaxTimestamp,
}

impl Target {
    /// Searches the local segments. May read from disk.
    ///
    /// # Errors
    /// Fails if the log cannot be read.
    pub fn find_local(self, log: &PartitionLog) -> Result<Option<TimestampedOffset>, StorageError> {
        match self {
            Target::AtOrAfter(timestamp) => log.offset_for_timestamp(timestamp),
            Target::MaxTimestamp => log.offset_of_max_timestamp(),
        }
    }
}

type Found = Result<Option<TimestampedOffset>, RemoteError>;

/// Searches the whole log. `find_local` runs [`Target::find_local`] on a suitable thread.
///
/// # Errors
/// Fails if records that may hold the result cannot be read. No record is skipped.
pub async fn find<F: Future<Output = Found>>(
    (remote, host): (Option<&RemoteStorage>, &Host),
    partition: &Partition,
    target: Target,
    find_local: impl Fn() -> F,
) -> Found {
    let log = partition.log();
    loop {
        let (start, local_start) = (log.log_start_offset(), log.local_start_offset());
        let search = |ranges| {
            Ok::<_, RemoteError>(Search {
                cache: &remote.ok_or(RemoteError::Disabled)?.cache,
                host,
                key: PartitionKey::of(partition),
                log,
                start,
                ranges,
            })
        };
        let ranges = match start < local_start {
            true => log.remote_ranges(start, local_start),
            false => Vec::new(),
        };
        let newest_remote = ranges.iter().map(|range| range.max_timestamp).max();
        let found = match target {
            _ if newest_remote.is_none() => find_local().await?,
            Target::AtOrAfter(timestamp) => match search(ranges)?.at_or_after(timestamp).await? {
                Some(found) => return Ok(Some(found)),
                None => find_local().await?,
            },
            Target::MaxTimestamp => match find_local().await? {
                Some(local) if Some(local.0) > newest_remote => Some(local),
                local => {
                    let remote = search(ranges)?.with_max_timestamp().await?;
                    let is_newer = |found: &TimestampedOffset| remote.is_none_or(|r| found.0 > r.0);
                    local.filter(is_newer).or(remote)
                }
            },
        };
        // Otherwise segments were dropped that neither search has seen.
        if log.local_start_offset() <= local_start.max(log.log_start_offset()) {
            return Ok(found);
        }
    }
}

/// A search of the remote ranges from the log start offset.
struct Search<'a> {
    cache: &'a Arc<ChunkCache>,
    host: &'a Host,
    key: PartitionKey,
    log: &'a Arc<PartitionLog>,
    start: i64,
    ranges: Vec<RemoteRange>,
}

impl Search<'_> {
    #[boxed]
    async fn at_or_after(&self, timestamp: i64) -> Found {
        // Recovered ranges may overlap.
        let mut start = self.start;
        for range in &self.ranges {
            let from = std::mem::replace(&mut start, range.end);
            if range.max_timestamp < timestamp {
                continue;
            }
            let footer = self.cache.wait_for_footer(self.key, range).await?;
            for info in &footer.chunks {
                if info.end <= from || info.max_timestamp < timestamp {
                    continue;
                }
                let from = from.max(info.base);
                let find = move |chunk: &RemoteChunk| chunk.offset_for_timestamp(timestamp, from);
                if let Some(found) = self.scan(from, find).await? {
                    return Ok(Some(found));
                }
            }
        }
        Ok(None)
    }

    #[boxed]
    async fn with_max_timestamp(&self) -> Found {
        let start = self.start;
        let whole = self.ranges.iter().filter(|range| range.base >= start);
        let mut max = whole.map(|range| range.max_timestamp).max();
        for range in self.ranges.iter().take_while(|range| range.base < start) {
            let footer = self.cache.wait_for_footer(self.key, range).await?;
            for info in footer.chunks.iter().filter(|info| info.end > start) {
                max = max.max(match info.base < start {
                    true => {
                        self.scan(start, move |c| c.max_timestamp_from(start))
                            .await?
                    }
                    false => Some(info.max_timestamp),
                });
            }
        }
        match max {
            Some(max) => self.at_or_after(max).await,
            None => Ok(None),
        }
    }

    /// Runs `work` on the chunk that holds `offset`, on a blocking thread.
    async fn scan<T: Send + 'static>(
        &self,
        offset: i64,
        work: impl FnOnce(&RemoteChunk) -> Result<T, StorageError> + Send + 'static,
    ) -> Result<T, RemoteError> {
        let chunk = self
            .cache
            .wait(self.key, self.log, offset, ReaderKind::Lookup);
        let chunk = chunk.await?;
        let slot = SCAN_SLOTS.acquire().await;
        let done = self.host.spawn_blocking(move || {
            let _slot = slot;
            work(&chunk)
        });
        done.await
            .map_err(RemoteError::local)?
            .map_err(RemoteError::local)
    }
}

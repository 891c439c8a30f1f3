//! Downloads the chunks of remote objects, once for all their readers, and keeps them on disk.
//!
//! A lookup never waits. It returns the chunk, or starts its download and returns a [`Miss`]; the
//! reader registers a waiter first, and looks again when that is notified. The download continues
//! if the reader cancels. `entries` decides which chunks stay, and `state` which chunk gets room next.
//!
//! A chunk stays until its reader has reached its end. With more readers than chunks, they take turns
//! instead of evicting each other's chunks.

mod entries;
mod state;

pub use entries::Miss;

use super::bucket::{Bucket, PartitionKey, RemoteError};
use super::status::{Activity, Status};
use entries::{Entries, Lookup};
use parking_lot::Mutex;
use state::{ChunkKey, Location, State};
use std::collections::BTreeSet;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;
use tidelog_replication::host::Host;
use tidelog_replication::tasks;
use tidelog_replication::{RateLimiter, Waiters};
use tidelog_storage::log::{Footer, PartitionLog, RemoteChunk, RemoteRange};
use tokio::sync::{Notify, Semaphore, watch};
use tokio::time::Instant;

const REQUESTS_MAX: usize = 16;
/// The most bytes of downloads that are in memory at a time.
const BUFFER_BYTES: u32 = 72 << 20;
/// The size of the cache while its chunks are in memory, because the disk cannot take them.
const MEMORY_CAPACITY: u64 = 64 << 20;
const FOOTER_COST_MIN: u64 = 8 << 10;
/// The number of chunks read ahead for a reader that has just started, and for a sequential one.
const READ_AHEAD: (usize, usize) = (1, 4);
/// A waiting reader looks again after this long, because a hold that expires is not announced.
const RECHECK_INTERVAL: Duration = Duration::from_millis(200);

/// Who reads a chunk. Consumers have four fifths of the cache, so the others cannot evict their
/// chunks.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum ReaderKind {
    Consumer,
    /// Reads sequentially, but once: the console.
    Scan,
    /// Needs a single chunk.
    Lookup,
}

pub struct ChunkCache {
    bucket: Arc<Bucket>,
    host: Host,
    dir: PathBuf,
    capacity: u64,
    state: Mutex<State>,
    waiters: Waiters,
    requests: Semaphore,
    buffers: Semaphore,
    /// `remote.log.manager.fetch.max.bytes.per.second`
    pub rate: RateLimiter,
    /// The data disk is nearly full.
    avoids_disk: AtomicBool,
    /// Ends all downloads.
    stop: watch::Sender<bool>,
}

impl ChunkCache {
    /// A cache of up to `capacity` bytes, in files without names in `dir`.
    pub fn new(bucket: Arc<Bucket>, host: Host, dir: &Path, capacity: u64) -> Arc<ChunkCache> {
        let cache = ChunkCache {
            bucket,
            host,
            dir: dir.to_owned(),
            capacity,
            state: Mutex::default(),
            waiters: Waiters::default(),
            requests: Semaphore::new(REQUESTS_MAX),
            buffers: Semaphore::new(BUFFER_BYTES as usize),
            rate: RateLimiter::default(),
            avoids_disk: AtomicBool::new(false),
            stop: watch::Sender::new(false),
        };
        cache.resize(true);
        Arc::new(cache)
    }

    /// The size of the cached chunks and of those being downloaded.
    pub fn bytes(&self) -> u64 {
        self.state.lock().pools.iter().map(Entries::bytes).sum()
    }

    /// `waiter` is notified once, when the next download ends. Register first, then look up.
    pub fn notify_on_change(&self, waiter: &Arc<Notify>) {
        self.waiters.register(waiter);
    }

    /// The chunk that holds `offset` of `log`.
    ///
    /// # Errors
    /// Returns a miss if the chunk is not in the cache.
    pub fn get(
        self: &Arc<Self>,
        partition: PartitionKey,
        log: &Arc<PartitionLog>,
        offset: i64,
        reader: ReaderKind,
    ) -> Result<Arc<RemoteChunk>, Miss> {
        if *self.stop.borrow() {
            return Err(Miss::Failed {
                error: stopping(),
                is_retrying: false,
            });
        }
        let location = self.locate(partition, log, offset)?;
        let key = location.key();
        let (pool, lookup) = {
            let (mut state, now) = (self.state.lock(), Instant::now());
            let pool = state.pool_of(&key, reader);
            if state.pools[pool]
                .peek(&key)
                .is_some_and(|chunk| chunk.has_failed())
            {
                state.pools[pool].remove(&key);
            }
            let lookup = match state.pools[pool].contains(&key) {
                true => Some(state.pools[pool].request(key, location.cost(), now)),
                false => None,
            };
            match &lookup {
                None => state.enqueue(&location, pool, now),
                Some(found) if found.result.is_ok() && reader != ReaderKind::Lookup => {
                    state.pools[pool].set_needed(&key, true, now);
                }
                Some(_) => {}
            }
            (pool, lookup)
        };
        let is_admitted = lookup.is_none() && self.admit_waiting().contains(&key);
        let Lookup {
            result,
            must_load,
            is_first_read,
        } = lookup.unwrap_or(Lookup {
            result: Err(Miss::Pending),
            must_load: false,
            is_first_read: false,
        });
        if reader != ReaderKind::Lookup && (is_first_read || is_admitted) {
            let before = self.peek(partition, log, location.chunk.base - 1);
            let is_sequential = before.is_some() || offset == log.log_start_offset();
            let count = if is_sequential {
                READ_AHEAD.1
            } else {
                READ_AHEAD.0
            };
            let (cache, log, next) = (self.clone(), log.clone(), location.chunk.end);
            self.spawn(async move {
                cache
                    .read_ahead(partition, &log, (next, count), reader)
                    .await
            });
        }
        if must_load {
            self.start_download(location, pool);
        }
        result
    }

    /// Records that a sequential reader continues at `next_offset` after reading from `chunk`.
    pub fn record_read(
        self: &Arc<Self>,
        partition: PartitionKey,
        chunk: &RemoteChunk,
        next_offset: i64,
    ) {
        let key = ((partition, chunk.nonce), chunk.info().base);
        let is_needed = next_offset < chunk.info().end;
        for pool in &mut self.state.lock().pools {
            pool.set_needed(&key, is_needed, Instant::now());
        }
        if !is_needed {
            self.admit_waiting();
        }
    }

    /// Starts the downloads of the waiting chunks that have room now, and returns their keys.
    fn admit_waiting(self: &Arc<Self>) -> Vec<ChunkKey> {
        let admitted = self.state.lock().admit(Instant::now());
        let keys = admitted
            .iter()
            .map(|(location, _)| location.key())
            .collect();
        for (location, pool) in admitted {
            self.start_download(location, pool);
        }
        keys
    }

    /// The chunk that holds `offset`, if it is in the cache. Downloads nothing.
    pub fn peek(
        &self,
        partition: PartitionKey,
        log: &PartitionLog,
        offset: i64,
    ) -> Option<Arc<RemoteChunk>> {
        let object = (partition, log.remote_range_of(offset)?.nonce);
        let state = self.state.lock();
        let key = (object, state.footers.peek(&object)?.chunk_of(offset)?.base);
        state.pools.iter().find_map(|pool| pool.peek(&key))
    }

    /// Waits for the chunk that holds `offset`.
    ///
    /// # Errors
    /// Fails if its download fails.
    pub async fn wait(
        self: &Arc<Self>,
        partition: PartitionKey,
        log: &Arc<PartitionLog>,
        offset: i64,
        reader: ReaderKind,
    ) -> Result<Arc<RemoteChunk>, RemoteError> {
        self.wait_for(|| self.get(partition, log, offset, reader))
            .await
    }

    /// Waits for the footer of a range.
    ///
    /// # Errors
    /// Fails if its download fails.
    pub async fn wait_for_footer(
        self: &Arc<Self>,
        partition: PartitionKey,
        range: &RemoteRange,
    ) -> Result<Arc<Footer>, RemoteError> {
        self.wait_for(|| self.footer(partition, range)).await
    }

    /// Evicts idle chunks, and keeps new ones off a disk that is nearly full. Call it periodically.
    pub fn maintain(self: &Arc<Self>, is_disk_nearly_full: bool) {
        let was_full = self
            .avoids_disk
            .swap(is_disk_nearly_full, Ordering::Relaxed);
        if was_full != is_disk_nearly_full {
            self.resize(!is_disk_nearly_full);
        }
        {
            let (mut state, now) = (self.state.lock(), Instant::now());
            state.footers.trim(now);
            state.pools.iter_mut().for_each(|pool| pool.trim(now));
        }
        self.admit_waiting();
        self.release_evicted();
    }

    /// Evicts the chunks of the partition's objects that are not among the `listed` ones. Returns false
    /// if one of them is still being downloaded.
    pub fn evict_unlisted(&self, partition: PartitionKey, listed: &[RemoteRange]) -> bool {
        let nonces = BTreeSet::from_iter(listed.iter().map(|range| range.nonce));
        let is_unlisted = |((of, nonce), _): &ChunkKey| *of == partition && !nonces.contains(nonce);
        let evicted = (self.state.lock().pools.each_mut()).map(|pool| pool.remove_all(is_unlisted));
        self.release_evicted();
        !evicted.contains(&false)
    }

    /// Ends all downloads and waits.
    pub fn stop(&self) {
        self.stop.send_replace(true);
        self.waiters.wake();
    }

    fn resize(&self, is_on_disk: bool) {
        let capacity = match is_on_disk {
            true => self.capacity,
            false => self.capacity.min(MEMORY_CAPACITY),
        };
        let mut state = self.state.lock();
        state.pools[0].capacity = capacity - capacity / 5;
        state.pools[1].capacity = capacity / 5;
    }

    /// Closes the files of evicted chunks on a blocking thread.
    fn release_evicted(&self) {
        let mut state = self.state.lock();
        state.footers.evicted.clear();
        let evicted = state
            .pools
            .iter_mut()
            .flat_map(|pool| pool.evicted.drain(..));
        let evicted: Vec<_> = evicted.collect();
        if !evicted.is_empty() {
            self.host.spawn_blocking(move || drop(evicted));
        }
    }

    async fn wait_for<T>(&self, look: impl Fn() -> Result<T, Miss>) -> Result<T, RemoteError> {
        while !*self.stop.borrow() {
            let waiter = Arc::new(Notify::new());
            self.notify_on_change(&waiter);
            match look() {
                Ok(value) => return Ok(value),
                Err(Miss::Failed {
                    error,
                    is_retrying: false,
                }) => return Err(error),
                Err(_) => {}
            }
            let _ = tokio::time::timeout(RECHECK_INTERVAL, waiter.notified()).await;
        }
        Err(stopping())
    }

    fn locate(
        self: &Arc<Self>,
        partition: PartitionKey,
        log: &PartitionLog,
        offset: i64,
    ) -> Result<Location, Miss> {
        let unlisted = || Miss::Failed {
            error: RemoteError::Unlisted {
                prefix: partition.prefix(),
                offset,
            },
            is_retrying: false,
        };
        let range = log.remote_range_of(offset).ok_or_else(unlisted)?;
        let footer = self.footer(partition, &range)?;
        let chunk = *footer.chunk_of(offset).ok_or_else(unlisted)?;
        Ok(Location {
            partition,
            range,
            footer,
            chunk,
        })
    }

    fn footer(
        self: &Arc<Self>,
        partition: PartitionKey,
        range: &RemoteRange,
    ) -> Result<Arc<Footer>, Miss> {
        let key = (partition, range.nonce);
        // A decoded footer is larger than its encoding.
        let cost = (2 * range.footer_bytes).max(FOOTER_COST_MIN);
        let lookup = self.state.lock().footers.request(key, cost, Instant::now());
        if lookup.must_load {
            let (cache, range) = (self.clone(), *range);
            self.spawn(async move {
                let _request = cache.requests.acquire().await;
                let footer = cache.bucket.footer(partition, &range).await;
                let footer = cache.recorded(footer.map(Arc::new));
                cache
                    .state
                    .lock()
                    .footers
                    .finish(key, footer, Instant::now());
                cache.waiters.wake();
            });
        }
        lookup.result
    }

    /// Starts the downloads of `count` chunks from `offset`, as far as they are remote.
    async fn read_ahead(
        self: &Arc<Self>,
        partition: PartitionKey,
        log: &PartitionLog,
        (mut offset, count): (i64, usize),
        reader: ReaderKind,
    ) {
        // The footers of the next objects are downloaded together.
        let mut next = offset;
        for _ in 0..=count {
            let Some(range) = log.remote_range_of(next).filter(|_| log.is_remote(next)) else {
                break;
            };
            next = range.end;
            if self
                .footer(partition, &range)
                .is_ok_and(|f| f.chunks.len() > 2 * count)
            {
                break;
            }
        }
        for _ in 0..count {
            if !log.is_remote(offset) {
                return;
            }
            let Ok(location) = self.wait_for(|| self.locate(partition, log, offset)).await else {
                return;
            };
            offset = location.chunk.end;
            let (pool, must_load) = {
                let (mut state, key) = (self.state.lock(), location.key());
                let pool = state.pool_of(&key, reader);
                (
                    pool,
                    state.pools[pool].reserve(key, location.cost(), Instant::now()),
                )
            };
            if must_load {
                self.start_download(location, pool);
            }
        }
    }

    fn start_download(self: &Arc<Self>, location: Location, pool: usize) {
        self.release_evicted();
        let cache = self.clone();
        self.spawn(async move {
            let key = location.key();
            let chunk = cache.recorded(cache.download(location).await);
            cache.state.lock().pools[pool].finish(key, chunk, Instant::now());
            cache.waiters.wake();
        });
    }

    async fn download(&self, location: Location) -> Result<Arc<RemoteChunk>, RemoteError> {
        let Location {
            partition,
            range,
            footer,
            chunk: info,
        } = location;
        let key = partition.object(&range);
        let _buffer = self
            .buffers
            .acquire_many(info.bytes.min(BUFFER_BYTES.into()) as u32)
            .await;
        self.rate.acquire(info.bytes as usize).await;
        let bytes = {
            let _request = self.requests.acquire().await;
            let bytes = info.position..info.position + info.bytes;
            self.bucket.get_range(&key, bytes).await?
        };
        Status::add(&self.bucket.status.downloads, 1);
        Status::add(&self.bucket.status.downloaded_bytes, bytes.len() as u64);
        let dir = (!self.avoids_disk.load(Ordering::Relaxed)).then(|| self.dir.clone());
        let stored = self.host.spawn_blocking(move || {
            let chunk = RemoteChunk::verify(&range, &footer, info, bytes);
            let mut chunk = chunk.map_err(|error| RemoteError::corrupt(&key, error))?;
            let moved = dir.map(|dir| chunk.move_to_disk(&dir));
            if let Some(Err(error)) = &moved {
                tracing::debug!("cannot write a remote chunk to the cache: {error}");
            }
            Ok((chunk, matches!(moved, Some(Ok(())))))
        });
        let (chunk, is_on_disk) = stored.await.map_err(RemoteError::local)??;
        self.resize(is_on_disk);
        Ok(Arc::new(chunk))
    }

    fn recorded<T>(&self, result: Result<T, RemoteError>) -> Result<T, RemoteError> {
        result.inspect_err(|error| self.bucket.status.record_failure(Activity::Read, error))
    }

    /// Runs `work` until it ends or the cache is stopped.
    fn spawn(&self, work: impl Future<Output = ()> + Send + 'static) {
        let mut stop = self.stop.subscribe();
        tasks::spawn(async move {
            tokio::select! {
                biased;
                _ = stop.wait_for(|s| *s) => {}
                () = work => {}
            }
        });
    }
}

fn stopping() -> RemoteError {
    RemoteError::local("the broker is stopping")
}

#[cfg(test)]
mod tests;

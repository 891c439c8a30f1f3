//! Downloads the chunks of remote objects, once for all their readers, and keeps them on disk.
//!
//! A lookup never waits. It returns the chunk, or starts its download and returns a [`Miss`]; the
//! reader registers a waiter first, and looks again when that is notified. The download continues
//! if the reader gives up. `entries` decides what is kept.

mod entries;

pub use entries::Miss;

use super::bucket::{Bucket, PartitionKey, RemoteError};
use super::status::{Activity, Status};
use entries::{Entries, Lookup};
use parking_lot::Mutex;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;
use tidelog_replication::host::Host;
use tidelog_replication::tasks;
use tidelog_replication::{RateLimiter, Waiters};
use tidelog_storage::log::{ChunkInfo, Footer, PartitionLog, RemoteChunk, RemoteRange};
use tokio::sync::{Notify, Semaphore, watch};
use tokio::time::Instant;

const REQUESTS_MAX: usize = 16;
/// The most bytes of downloads that are in memory at a time.
const BUFFER_BYTES: u32 = 72 << 20;
/// The size of the cache while its chunks are in memory, because the disk cannot take them.
const MEMORY_CAPACITY: u64 = 64 << 20;
const FOOTERS_CAPACITY: u64 = 32 << 20;
/// A chunk counts as at least this large, which bounds the number of open files.
const CHUNK_COST_MIN: u64 = 2 << 20;
const FOOTER_COST_MIN: u64 = 8 << 10;
/// The number of chunks read ahead for a reader that has just started, and for a sequential one.
const READ_AHEAD: (usize, usize) = (1, 4);
/// A waiting reader looks again after this long, because space in the cache is not announced.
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

/// An object, by its partition and nonce, and a chunk's base offset in it.
type ObjectKey = (PartitionKey, u64);
type ChunkKey = (ObjectKey, i64);
type Chunks = Entries<ChunkKey, Arc<RemoteChunk>>;

struct State {
    footers: Entries<ObjectKey, Arc<Footer>>,
    /// The chunks of consumers, and those of other readers.
    pools: [Chunks; 2],
}

impl State {
    /// The pool that has the chunk, or else the reader's own.
    fn pool_of(&self, key: &ChunkKey, reader: ReaderKind) -> usize {
        let own = usize::from(reader != ReaderKind::Consumer);
        let existing = self.pools.iter().position(|pool| pool.contains(key));
        existing.unwrap_or(own)
    }
}

/// A chunk and the object that it is part of.
#[derive(Clone)]
struct Location {
    partition: PartitionKey,
    range: RemoteRange,
    footer: Arc<Footer>,
    chunk: ChunkInfo,
}

impl Location {
    fn key(&self) -> ChunkKey {
        ((self.partition, self.range.nonce), self.chunk.base)
    }

    fn cost(&self) -> u64 {
        self.chunk.bytes.max(CHUNK_COST_MIN)
    }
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
            state: Mutex::new(State {
                footers: Entries::new(FOOTERS_CAPACITY),
                pools: [Entries::new(0), Entries::new(0)],
            }),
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
            let mut state = self.state.lock();
            let pool = state.pool_of(&key, reader);
            let lookup = state.pools[pool].request(key, location.cost(), Instant::now());
            (pool, lookup)
        };
        let Lookup {
            result,
            must_load,
            is_first_read,
        } = lookup;
        if reader != ReaderKind::Lookup
            && (is_first_read || must_load && result.as_ref().err() == Some(&Miss::Pending))
        {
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
    pub fn maintain(&self, is_disk_nearly_full: bool) {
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
        self.release_evicted();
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

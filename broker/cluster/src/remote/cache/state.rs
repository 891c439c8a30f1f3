//! The contents of the cache, and the chunks that wait for room in it.
//!
//! A full cache admits chunks in the order in which they were first requested. Otherwise the readers
//! that have a chunk would take its room for their next one, and the others would wait indefinitely.

use super::ReaderKind;
use super::entries::Entries;
use crate::remote::bucket::PartitionKey;
use std::collections::VecDeque;
use std::sync::Arc;
use std::time::Duration;
use tidelog_storage::log::{ChunkInfo, Footer, RemoteChunk, RemoteRange};
use tokio::time::Instant;

const FOOTERS_CAPACITY: u64 = 32 << 20;
/// A chunk counts as at least this large, which bounds the number of open files.
pub const CHUNK_COST_MIN: u64 = 2 << 20;
/// A chunk loses its turn if no reader has asked for it for this long.
const WAIT_TIME: Duration = Duration::from_secs(15);
/// Further chunks get a turn when their readers ask again.
const WAITING_MAX: usize = 1024;

/// An object, by its partition and nonce, and a chunk's base offset in it.
type ObjectKey = (PartitionKey, u64);
pub type ChunkKey = (ObjectKey, i64);

/// A chunk and the object that it is part of.
#[derive(Clone)]
pub struct Location {
    pub partition: PartitionKey,
    pub range: RemoteRange,
    pub footer: Arc<Footer>,
    pub chunk: ChunkInfo,
}

impl Location {
    pub fn key(&self) -> ChunkKey {
        ((self.partition, self.range.nonce), self.chunk.base)
    }

    pub fn cost(&self) -> u64 {
        self.chunk.bytes.max(CHUNK_COST_MIN)
    }
}

pub struct State {
    pub footers: Entries<ObjectKey, Arc<Footer>>,
    /// The chunks of consumers, and those of other readers.
    pub pools: [Entries<ChunkKey, Arc<RemoteChunk>>; 2],
    /// The chunks that wait for room in each pool, with the time of their last request.
    waiting: [VecDeque<(Location, Instant)>; 2],
}

impl Default for State {
    fn default() -> State {
        State {
            footers: Entries::new(FOOTERS_CAPACITY),
            pools: [Entries::new(0), Entries::new(0)],
            waiting: Default::default(),
        }
    }
}

impl State {
    /// The pool that has the chunk, or else the reader's own.
    pub fn pool_of(&self, key: &ChunkKey, reader: ReaderKind) -> usize {
        let own = usize::from(reader != ReaderKind::Consumer);
        let existing = self.pools.iter().position(|pool| pool.contains(key));
        existing.unwrap_or(own)
    }

    /// Lets a chunk wait for room in `pool`, or keep its turn.
    pub fn enqueue(&mut self, location: &Location, pool: usize, now: Instant) {
        let (waiting, key) = (&mut self.waiting[pool], location.key());
        match waiting.iter().position(|(other, _)| other.key() == key) {
            Some(position) => waiting[position].1 = now,
            None if waiting.len() < WAITING_MAX => waiting.push_back((location.clone(), now)),
            None => {}
        }
    }

    /// Adds the waiting chunks that have room now. Returns them with their pools, and the caller must
    /// start their downloads.
    pub fn admit(&mut self, now: Instant) -> Vec<(Location, usize)> {
        let mut admitted = Vec::new();
        for (pool, waiting) in self.waiting.iter_mut().enumerate() {
            while let Some((location, requested)) = waiting.pop_front() {
                let key = location.key();
                if now - requested >= WAIT_TIME || self.pools.iter().any(|p| p.contains(&key)) {
                    continue;
                }
                if !self.pools[pool].admit(key, location.cost(), now) {
                    waiting.push_front((location, requested));
                    break;
                }
                admitted.push((location, pool));
            }
        }
        admitted
    }
}

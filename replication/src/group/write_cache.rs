//! Bounds the entries that a broker has acknowledged and not yet synced.

use parking_lot::Mutex;
use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::AtomicBool;
use std::time::Duration;
use tokio::time::Instant;

/// Beyond either bound, acknowledgements wait for the sync, so that the disk limits the sustained
/// rate and a crash loses little.
const BYTES_MAX: u64 = 64 << 20;
const AGE_MAX: Duration = Duration::from_secs(1);

/// The unsynced entries of all replicas of one broker.
#[derive(Default)]
pub struct WriteCache {
    /// Whether every broker version that may be started on this data supports cached entries.
    pub allowed: AtomicBool,
    state: Mutex<State>,
}

#[derive(Default)]
struct State {
    /// When each flush that is not durable yet got its first entry, in that order.
    flushes: BTreeMap<u64, Instant>,
    next_flush: u64,
    usage: WriteCacheUsage,
}

/// The contents of the [`WriteCache`].
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct WriteCacheUsage {
    pub unsynced_bytes: u64,
    /// The age of the oldest unsynced entry; zero without one.
    pub unsynced_age: Duration,
    /// All bytes that have been acknowledged before their sync.
    pub total_bytes: u64,
}

/// Counts the entries of one flush as unsynced until it is dropped.
pub(super) struct UnsyncedEntries {
    cache: Arc<WriteCache>,
    flush: u64,
    bytes: u64,
}

impl WriteCache {
    pub fn usage(&self, now: Instant) -> WriteCacheUsage {
        let state = self.state.lock();
        let oldest = state.flushes.first_key_value();
        WriteCacheUsage {
            unsynced_age: oldest.map_or(Duration::ZERO, |(_, since)| now - *since),
            ..state.usage
        }
    }

    /// Whether more entries may be acknowledged before their sync.
    pub(super) fn has_capacity(&self, now: Instant) -> bool {
        let usage = self.usage(now);
        usage.unsynced_bytes < BYTES_MAX && usage.unsynced_age < AGE_MAX
    }

    pub(super) fn begin_flush(self: &Arc<Self>, now: Instant) -> UnsyncedEntries {
        let mut state = self.state.lock();
        let flush = state.next_flush;
        state.next_flush += 1;
        state.flushes.insert(flush, now);
        UnsyncedEntries {
            cache: self.clone(),
            flush,
            bytes: 0,
        }
    }
}

impl UnsyncedEntries {
    pub fn add(&mut self, bytes: u64) {
        self.bytes += bytes;
        let usage = &mut self.cache.state.lock().usage;
        usage.unsynced_bytes += bytes;
        usage.total_bytes += bytes;
    }

    pub fn bytes(&self) -> u64 {
        self.bytes
    }
}

impl Drop for UnsyncedEntries {
    fn drop(&mut self) {
        let mut state = self.cache.state.lock();
        state.flushes.remove(&self.flush);
        state.usage.unsynced_bytes -= self.bytes;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_cache_is_full_at_its_size_until_a_flush_is_durable() {
        let (cache, now) = (Arc::<WriteCache>::default(), Instant::now());
        let (mut first, mut second) = (cache.begin_flush(now), cache.begin_flush(now));
        first.add(BYTES_MAX - 1);
        assert!(cache.has_capacity(now));
        second.add(1);
        assert!(!cache.has_capacity(now));
        drop(second);
        assert!(cache.has_capacity(now));
        assert_eq!(cache.usage(now).total_bytes, BYTES_MAX);
    }

    #[test]
    fn the_oldest_unsynced_entry_fills_the_cache_by_its_age() {
        let (cache, start) = (Arc::<WriteCache>::default(), Instant::now());
        let oldest = cache.begin_flush(start);
        let _newer = cache.begin_flush(start + AGE_MAX / 2);
        assert!(cache.has_capacity(start + AGE_MAX / 2));
        assert!(!cache.has_capacity(start + AGE_MAX));
        drop(oldest);
        assert_eq!(cache.usage(start + AGE_MAX).unsynced_age, AGE_MAX / 2);
    }
}

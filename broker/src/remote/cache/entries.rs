//! Decides which downloads are started, kept and evicted. It does no I/O, and the caller supplies
//! the time.

use crate::remote::bucket::RemoteError;
use std::collections::BTreeMap;
use std::time::Duration;
use tokio::time::Instant;

/// A failed download is not repeated sooner.
const RETRY_BACKOFF: Duration = Duration::from_secs(1);
/// A requested download is kept for this long if its reader has not returned for it.
const GRACE_TIME: Duration = Duration::from_secs(5);
const READ_AHEAD_BONUS: Duration = Duration::from_secs(5);
/// An entry that is not used for this long is evicted.
const IDLE_TIME: Duration = Duration::from_secs(300);

/// Why an entry cannot be read now.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Miss {
    /// It is being downloaded, or waits for space in the cache.
    Pending,
    /// The last download failed.
    Failed {
        error: RemoteError,
        is_retrying: bool,
    },
}

struct Entry<T> {
    result: Option<Result<T, RemoteError>>,
    is_loading: bool,
    /// Whether a reader has received the value.
    was_read: bool,
    /// Whether a reader has asked for it, as opposed to read-ahead.
    is_requested: bool,
    bytes: u64,
    used: Instant,
    finished: Instant,
}

/// Downloads within a size limit, evicted in order of their last use.
pub struct Entries<K, T> {
    entries: BTreeMap<K, Entry<T>>,
    /// Includes the downloads in flight.
    bytes: u64,
    pub capacity: u64,
    /// Evicted values, which the caller drops without holding a lock.
    pub evicted: Vec<T>,
}

/// The result of [`Entries::request`].
pub struct Lookup<T> {
    pub result: Result<T, Miss>,
    /// The caller must start the download, and [finish](Entries::finish) it.
    pub must_load: bool,
    /// No reader has received the value before.
    pub is_first_read: bool,
}

impl<K: Ord + Copy, T: Clone> Entries<K, T> {
    pub fn new(capacity: u64) -> Entries<K, T> {
        Entries {
            entries: BTreeMap::new(),
            bytes: 0,
            capacity,
            evicted: Vec::new(),
        }
    }

    pub fn bytes(&self) -> u64 {
        self.bytes
    }

    pub fn contains(&self, key: &K) -> bool {
        self.entries.contains_key(key)
    }

    /// The value, if it is there. Does not count as a use.
    pub fn peek(&self, key: &K) -> Option<T> {
        self.entries
            .get(key)?
            .result
            .as_ref()?
            .as_ref()
            .ok()
            .cloned()
    }

    /// Looks up an entry of `bytes` for a reader.
    pub fn request(&mut self, key: K, bytes: u64, now: Instant) -> Lookup<T> {
        let is_new = !self.contains(&key) && self.insert(key, bytes, now);
        let mut lookup = Lookup {
            result: Err(Miss::Pending),
            must_load: is_new,
            is_first_read: false,
        };
        let Some(entry) = self.entries.get_mut(&key) else {
            return lookup;
        };
        entry.used = now;
        entry.is_requested = true;
        match &entry.result {
            None => {}
            Some(Ok(value)) => {
                lookup.result = Ok(value.clone());
                lookup.is_first_read = !std::mem::replace(&mut entry.was_read, true);
            }
            // The error stands until a retry succeeds, so a reader sees it whenever it asks.
            Some(Err(error)) => {
                lookup.must_load = !entry.is_loading && now - entry.finished >= RETRY_BACKOFF;
                entry.is_loading |= lookup.must_load;
                lookup.result = Err(Miss::Failed {
                    error: error.clone(),
                    is_retrying: entry.is_loading,
                });
            }
        }
        lookup
    }

    /// Reserves an entry for read-ahead. Returns true if the caller must start its download.
    /// Entries that no reader has asked for take at most half of the capacity.
    pub fn reserve(&mut self, key: K, bytes: u64, now: Instant) -> bool {
        if let Some(entry) = self.entries.get_mut(&key) {
            // It must outlast the chunks that its reader has finished.
            entry.used = now;
            return false;
        }
        let ahead = self.entries.values().filter(|entry| !entry.is_requested);
        let fits = ahead.map(|entry| entry.bytes).sum::<u64>() + bytes <= self.capacity / 2;
        fits && self.insert(key, bytes, now)
    }

    /// Ends a download. A failed read-ahead is forgotten, and so does not fail a later reader.
    pub fn finish(&mut self, key: K, result: Result<T, RemoteError>, now: Instant) {
        let Some(entry) = self.entries.get_mut(&key) else {
            return;
        };
        if result.is_err() && !entry.is_requested {
            return self.remove(&key);
        }
        entry.result = Some(result);
        entry.is_loading = false;
        entry.finished = now;
    }

    /// Evicts idle entries, and any that exceed a capacity that was lowered.
    pub fn trim(&mut self, now: Instant) {
        let is_idle = |entry: &Entry<T>| !entry.is_loading && now - entry.used >= IDLE_TIME;
        let idle = self.entries.iter().filter(|(_, entry)| is_idle(entry));
        for key in idle.map(|(key, _)| *key).collect::<Vec<_>>() {
            self.remove(&key);
        }
        self.make_room(0, now);
    }

    /// Adds an entry if there is room. One entry always fits, however large it is.
    fn insert(&mut self, key: K, bytes: u64, now: Instant) -> bool {
        if !self.make_room(bytes, now) && !self.entries.is_empty() {
            return false;
        }
        let entry = Entry {
            result: None,
            is_loading: true,
            was_read: false,
            is_requested: false,
            bytes,
            used: now,
            finished: now,
        };
        self.entries.insert(key, entry);
        self.bytes += bytes;
        true
    }

    /// Evicts entries until `bytes` more fit. It spares those whose reader has yet to return, or a
    /// full cache would let no reader make progress.
    fn make_room(&mut self, bytes: u64, now: Instant) -> bool {
        let is_awaited = |entry: &Entry<T>| {
            let is_new = entry.is_requested && !entry.was_read && now - entry.finished < GRACE_TIME;
            entry.is_loading || is_new
        };
        while self.bytes + bytes > self.capacity {
            let evictable = self.entries.iter().filter(|(_, entry)| !is_awaited(entry));
            // An entry that was read ahead counts as used later, because its reader is coming.
            let rank =
                |entry: &Entry<T>| entry.used + READ_AHEAD_BONUS * u32::from(!entry.is_requested);
            let Some((&oldest, _)) = evictable.min_by_key(|(_, entry)| rank(entry)) else {
                return false;
            };
            self.remove(&oldest);
        }
        true
    }

    fn remove(&mut self, key: &K) {
        if let Some(entry) = self.entries.remove(key) {
            self.bytes -= entry.bytes;
            self.evicted.extend(entry.result.and_then(Result::ok));
        }
    }
}

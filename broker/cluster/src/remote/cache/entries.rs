//! Decides which downloads are started, kept and evicted. It does no I/O, and the caller supplies
//! the time.

use crate::remote::bucket::RemoteError;
use std::collections::BTreeMap;
use std::time::Duration;
use tokio::time::Instant;

/// A failed download is not repeated sooner.
const RETRY_BACKOFF: Duration = Duration::from_secs(1);
/// A needed entry is not evicted until its reader has been away for this long.
const HOLD_TIME: Duration = Duration::from_secs(5);
/// The same for an entry that was evicted before, and whose slow reader then returned for it. An entry
/// that is unused for this long counts as abandoned.
const LONG_HOLD_TIME: Duration = Duration::from_secs(60);
/// A reader that makes no progress holds an entry for at most this long after its download.
const HOLD_TIME_MAX: Duration = Duration::from_secs(120);
/// Nothing is read ahead for this long after the cache was too small for its readers.
const CONTENTION_TIME: Duration = Duration::from_secs(60);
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
    /// Whether a reader has yet to receive the result, or to reach the end of the value.
    is_needed: bool,
    hold_time: Duration,
    bytes: u64,
    used: Instant,
    finished: Instant,
}

impl<T> Entry<T> {
    fn is_needed_within(&self, time: Duration, now: Instant) -> bool {
        self.is_needed && now - self.used.max(self.finished) < time
    }

    /// Whether an eviction would probably cause the same download again at once.
    fn is_held(&self, now: Instant) -> bool {
        let is_in_use = self.is_needed_within(self.hold_time, now);
        self.is_loading || is_in_use && now - self.finished < HOLD_TIME_MAX
    }
}

/// Downloads within a size limit, evicted in order of their last use, and last those that a reader
/// still needs.
pub struct Entries<K, T> {
    entries: BTreeMap<K, Entry<T>>,
    /// Includes the downloads in flight.
    bytes: u64,
    pub capacity: u64,
    /// Evicted values, which the caller drops without holding a lock.
    pub evicted: Vec<T>,
    /// The entries that were evicted although they were needed, with the time.
    displaced: BTreeMap<K, Instant>,
    /// When a reader last found no room, or displaced another's entry.
    contended: Option<Instant>,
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
            displaced: BTreeMap::new(),
            contended: None,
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
        let is_new = !self.contains(&key) && self.admit(key, bytes, now);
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
                entry.is_needed &= !lookup.is_first_read;
            }
            // The error stands until a retry succeeds, so a reader sees it whenever it asks.
            Some(Err(error)) => {
                lookup.must_load = !entry.is_loading && now - entry.finished >= RETRY_BACKOFF;
                entry.is_loading |= lookup.must_load;
                entry.is_needed = false;
                lookup.result = Err(Miss::Failed {
                    error: error.clone(),
                    is_retrying: entry.is_loading,
                });
            }
        }
        lookup
    }

    /// Adds an entry for a reader, if there is room. The caller must then start its download. One entry
    /// always fits, however large it is.
    pub fn admit(&mut self, key: K, bytes: u64, now: Instant) -> bool {
        if !self.make_room(bytes, true, now) && !self.entries.is_empty() {
            self.contended = Some(now);
            return false;
        }
        self.insert(key, bytes, true, now);
        true
    }

    /// Records whether the latest reader of an entry will return for more of it.
    pub fn set_needed(&mut self, key: &K, is_needed: bool, now: Instant) {
        if let Some(entry) = self.entries.get_mut(key) {
            entry.is_needed = is_needed;
            entry.used = now;
        }
    }

    /// Reserves an entry for read-ahead. Returns true if the caller must start its download.
    /// Entries that no reader has asked for take at most half of the capacity, and displace none that
    /// a reader needs.
    pub fn reserve(&mut self, key: K, bytes: u64, now: Instant) -> bool {
        if let Some(entry) = self.entries.get_mut(&key) {
            // It must outlast the chunks that its reader has finished.
            entry.used = now;
            return false;
        }
        let ahead = self.entries.values().filter(|entry| !entry.is_requested);
        let fits = ahead.map(|entry| entry.bytes).sum::<u64>() + bytes <= self.capacity / 2;
        let is_contended = self.contended.is_some_and(|at| now - at < CONTENTION_TIME);
        let has_room = fits && !is_contended && self.make_room(bytes, false, now);
        if has_room {
            self.insert(key, bytes, false, now);
        }
        has_room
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
        entry.is_needed = true;
        entry.finished = now;
    }

    /// Evicts idle entries, and any that exceed a capacity that was lowered.
    pub fn trim(&mut self, now: Instant) {
        let is_idle = |entry: &Entry<T>| !entry.is_loading && now - entry.used >= IDLE_TIME;
        let idle = self.entries.iter().filter(|(_, entry)| is_idle(entry));
        for key in idle.map(|(key, _)| *key).collect::<Vec<_>>() {
            self.remove(&key);
        }
        self.displaced.retain(|_, at| now - *at < IDLE_TIME);
        self.make_room(0, true, now);
    }

    fn insert(&mut self, key: K, bytes: u64, is_requested: bool, now: Instant) {
        let was_displaced = self.displaced.remove(&key).is_some();
        let entry = Entry {
            result: None,
            is_loading: true,
            was_read: false,
            is_requested,
            is_needed: true,
            hold_time: if was_displaced {
                LONG_HOLD_TIME
            } else {
                HOLD_TIME
            },
            bytes,
            used: now,
            finished: now,
        };
        self.entries.insert(key, entry);
        self.bytes += bytes;
    }

    /// Evicts entries until `bytes` more fit. With `may_displace`, these include needed entries whose
    /// readers are late.
    fn make_room(&mut self, bytes: u64, may_displace: bool, now: Instant) -> bool {
        while self.bytes + bytes > self.capacity {
            let evictable = self.entries.iter().filter(|(_, entry)| !entry.is_held(now));
            let ranked = evictable.map(|(key, entry)| {
                (
                    entry.is_needed_within(LONG_HOLD_TIME, now),
                    entry.used,
                    *key,
                )
            });
            let first = ranked
                .min()
                .filter(|(is_needed, ..)| may_displace || !is_needed);
            let Some((is_needed, _, key)) = first else {
                return false;
            };
            if is_needed {
                self.displaced.insert(key, now);
                self.contended = Some(now);
            }
            self.remove(&key);
        }
        true
    }

    /// Removes the entries whose keys match, and returns false if one of them is still loading.
    pub fn remove_all(&mut self, matches: impl Fn(&K) -> bool) -> bool {
        let found = self.entries.iter().filter(|(key, _)| matches(key));
        let found = Vec::from_iter(found.map(|(key, entry)| (*key, entry.is_loading)));
        let loaded = found.iter().filter(|(_, is_loading)| !is_loading);
        loaded.for_each(|(key, _)| self.remove(key));
        found.iter().all(|(_, is_loading)| !is_loading)
    }

    pub fn remove(&mut self, key: &K) {
        if let Some(entry) = self.entries.remove(key) {
            self.bytes -= entry.bytes;
            self.evicted.extend(entry.result.and_then(Result::ok));
        }
    }
}

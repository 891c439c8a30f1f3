//! Defers the journal records of cached entries, so that one sync covers many batches.
//!
//! The journal and its recovery know nothing of caching: a flush submits the records as an ordinary
//! append would have, and a crash before that loses them. Every other write of the group flushes
//! first, which keeps the records in order.

use super::{Entries, GroupLog, batch_bytes};
use crate::group::write_cache::{UnsyncedEntries, WriteCache};
use crate::raft::CacheState;
use crate::raft::types::RaftEntry;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use tidelog_storage::journal::{Completion, Record, ReferencedFile};
use tokio::sync::oneshot;
use tokio::time::Instant;

/// A flush starts early at this size. Larger ones would not make the disk faster, and would delay the
/// journal's own writes.
const FLUSH_BYTES: u64 = 1 << 20;

/// The cached entries that the journal has not been given yet.
pub(super) struct Deferred {
    records: Vec<Record>,
    /// The segment that the records reference, if any does.
    file: Option<Arc<dyn ReferencedFile>>,
    unsynced: UnsyncedEntries,
    /// Notified once the records are durable.
    waiters: Vec<oneshot::Sender<()>>,
}

impl GroupLog {
    /// Appends entries that follow the last one, and leaves their sync to the next flush. Returns true
    /// if the caller must schedule a call of [`GroupLog::flush_on_timer`].
    pub fn append_cached(
        &self,
        new: Vec<RaftEntry>,
        cache: &Arc<WriteCache>,
        now: Instant,
    ) -> bool {
        let new_bytes: usize = new.iter().map(batch_bytes).sum();
        let deferred_bytes = self.entries.lock().deferred_bytes() as usize;
        // The size of the last flush predicts that of the next one.
        let is_worthwhile = self.prefers_segment.load(Ordering::Relaxed)
            || (self.write_speculatively).fills_a_sync(deferred_bytes + new_bytes);
        let written = is_worthwhile.then(|| self.write_speculatively(&new));
        let (file, references) = written.flatten().map(|w| (w.file, w.references)).unzip();
        let mut entries = self.entries.lock();
        if entries.closed {
            return false;
        }
        let earlier = entries.deferred.as_ref().and_then(|d| d.file.as_ref());
        if (earlier.zip(file.as_ref())).is_some_and(|(earlier, file)| earlier.id() != file.id()) {
            self.flush(&mut entries);
        }
        let mut records = self.add_entries(&mut entries, new, references.unwrap_or_default());
        entries.cached_at = Some(now);
        let deferred = entries.deferred.get_or_insert_with(|| {
            Box::new(Deferred {
                records: Vec::new(),
                file: None,
                unsynced: cache.begin_flush(now),
                waiters: Vec::new(),
            })
        });
        deferred.records.append(&mut records);
        deferred.file = file.or(deferred.file.take());
        deferred.unsynced.add(new_bytes as u64);
        self.unsynced_bytes.fetch_add(new_bytes, Ordering::Relaxed);
        if deferred.unsynced.bytes() >= FLUSH_BYTES {
            self.flush(&mut entries);
        }
        entries.deferred.is_some() && !std::mem::replace(&mut entries.is_flush_scheduled, true)
    }

    /// Starts the sync of the cached entries.
    pub fn flush_on_timer(&self) {
        let mut entries = self.entries.lock();
        entries.is_flush_scheduled = false;
        self.flush(&mut entries);
    }

    /// Gives the deferred records to the journal.
    pub(super) fn flush(&self, entries: &mut Entries) {
        let Some(deferred) = entries.deferred.take() else {
            return;
        };
        let Deferred {
            records,
            file,
            unsynced,
            waiters,
        } = *deferred;
        let bytes = unsynced.bytes() as usize;
        let is_large = self.write_speculatively.fills_a_sync(bytes);
        self.prefers_segment.store(is_large, Ordering::Relaxed);
        let unsynced_bytes = self.unsynced_bytes.clone();
        let done: Completion = Box::new(move || {
            unsynced_bytes.fetch_sub(bytes, Ordering::Relaxed);
            drop(unsynced);
            for waiter in waiters {
                let _ = waiter.send(());
            }
        });
        self.submit_after(file, records, done);
    }

    /// Resolves once this replica has synced every cached entry that it has now. It is cancelled if the
    /// replica is closed first. `None` if there is nothing to wait for.
    pub fn cached_entries_synced(&self) -> Option<oneshot::Receiver<()>> {
        let mut entries = self.entries.lock();
        if !entries.has_cached || self.unsynced_bytes.load(Ordering::Relaxed) == 0 {
            return None;
        }
        let (waiter, synced) = oneshot::channel();
        if let Some(deferred) = &mut entries.deferred {
            deferred.waiters.push(waiter);
        } else if let Some(vote) = entries.vote.filter(|_| !entries.closed) {
            // Only a record of the group waits for its segment syncs, so the vote is written again.
            let done = Box::new(move || {
                let _ = waiter.send(());
            });
            self.submit_vote(&mut entries, vote, done);
        }
        Some(synced)
    }

    /// When an entry was last appended without its sync.
    pub fn last_cached_at(&self) -> Option<Instant> {
        self.entries.lock().cached_at
    }

    /// The state whose flag was last saved, even if it is not yet synced.
    pub fn cache_state(&self) -> CacheState {
        self.entries.lock().cache
    }
}

impl Entries {
    fn deferred_bytes(&self) -> u64 {
        self.deferred.as_ref().map_or(0, |d| d.unsynced.bytes())
    }
}

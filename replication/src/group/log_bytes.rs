//! Counts the bytes of Raft log entries in memory, and bounds those that wait for the disk.

use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use tidelog_storage::journal::Journal;
use tokio::sync::Notify;

/// Bytes of entries that all groups of a broker may keep for followers that lag slightly.
pub const TARGET_BYTES: u64 = 24 * 1024 * 1024;
/// While this many bytes wait for the disk, for whatever reason, partitions take no more records.
pub const WAITING_BYTES_MAX: u64 = 96 * 1024 * 1024;

/// Bytes of the Raft log entries that all groups of a broker hold in memory.
#[derive(Default)]
pub struct LogBytes {
    total_bytes: AtomicU64,
    /// The entries that are committed and not applied.
    committed_bytes: AtomicU64,
    /// While a sync is overdue, the total that the logs would have without that. Otherwise 0.
    usual_bytes: AtomicU64,
    /// Notified when the total exceeds [`TARGET_BYTES`].
    pub over_target: Notify,
    /// The disk is full, hangs or keeps failing.
    pub has_disk_fault: AtomicBool,
}

impl LogBytes {
    pub fn get(&self) -> u64 {
        self.total_bytes.load(Ordering::Relaxed)
    }

    pub fn add(&self, bytes: usize) {
        let bytes = bytes as u64;
        let before = self.total_bytes.fetch_add(bytes, Ordering::Relaxed);
        if before <= TARGET_BYTES && before + bytes > TARGET_BYTES {
            self.over_target.notify_one();
        }
    }

    pub fn sub(&self, bytes: usize) {
        self.total_bytes.fetch_sub(bytes as u64, Ordering::Relaxed);
    }

    pub fn add_committed(&self, bytes: usize) {
        (self.committed_bytes).fetch_add(bytes as u64, Ordering::Relaxed);
    }

    pub fn sub_committed(&self, bytes: usize) {
        (self.committed_bytes).fetch_sub(bytes as u64, Ordering::Relaxed);
    }

    /// `usual_bytes` is `None` unless a sync is overdue.
    pub fn set_overdue(&self, usual_bytes: Option<u64>) {
        (self.usual_bytes).store(usual_bytes.unwrap_or(0), Ordering::Relaxed);
    }

    /// The bytes that wait for this broker's disk: committed entries, and those that an overdue write or
    /// checkpoint keeps. Entries that wait for a majority do not count, because refusing more of them
    /// could prevent their commit. The budget of the leader's clients bounds them.
    pub fn waiting(&self, journal: &Journal) -> u64 {
        let committed_bytes = self.committed_bytes.load(Ordering::Relaxed);
        match self.usual_bytes.load(Ordering::Relaxed) {
            0 => committed_bytes,
            usual_bytes => committed_bytes
                .max(journal.waiting_bytes())
                .max(self.get().saturating_sub(usual_bytes)),
        }
    }
}

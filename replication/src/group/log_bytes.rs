//! Counts the bytes of Raft log entries in memory.

use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use tokio::sync::Notify;

/// Bytes of entries that all groups of a broker may keep for followers that lag slightly.
pub const TARGET_BYTES: u64 = 24 * 1024 * 1024;

/// Bytes of the Raft log entries that all groups of a broker hold in memory.
#[derive(Default)]
pub struct LogBytes {
    total_bytes: AtomicU64,
    /// Notified when the total exceeds [`TARGET_BYTES`].
    pub over_target: Notify,
    /// Partitions accept no entries, because too many wait for syncs that hang.
    pub is_full: AtomicBool,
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
}

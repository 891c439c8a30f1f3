//! Counters of the journal.

use crate::volume::VolumeMetrics;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

/// Upper bounds of the sync latency buckets, in microseconds; one more bucket holds the rest.
pub const SYNC_BUCKETS_US: [u64; 9] = [100, 250, 500, 1_000, 2_500, 5_000, 10_000, 50_000, 250_000];

/// A snapshot of the counters.
#[derive(Debug, Clone, Default)]
pub struct JournalMetrics {
    pub syncs: u64,
    pub records: u64,
    /// Bytes written, padding included.
    pub bytes: u64,
    /// Bytes of records that were written to segments only.
    pub referenced_bytes: u64,
    /// Sync counts by latency: one bucket for each of [`JournalMetrics::bucket_bounds_us`], then
    /// the rest.
    pub sync_buckets: [u64; SYNC_BUCKETS_US.len() + 1],
    /// Sum of all sync latencies.
    pub sync_total_us: u64,
    /// Bytes that are not durable yet, including those in segments.
    pub queued_bytes: u64,
    pub files: u64,
    /// The volume of the segments, which also holds the journal unless that has its own.
    pub data_volume: VolumeMetrics,
    pub own_volume: Option<VolumeMetrics>,
}

impl JournalMetrics {
    /// The volume that holds the journal.
    pub fn journal_volume(&self) -> &VolumeMetrics {
        self.own_volume.as_ref().unwrap_or(&self.data_volume)
    }

    /// Bytes written to the journal's files and to segments.
    pub fn written_bytes(&self) -> u64 {
        let own = self.own_volume.as_ref();
        self.data_volume.written_bytes + own.map_or(0, |volume| volume.written_bytes)
    }

    /// Upper bounds of the latency buckets.
    pub fn bucket_bounds_us() -> &'static [u64] {
        &SYNC_BUCKETS_US
    }
}

/// How long the oldest disk operations that have not returned yet have been running.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct SyncDelays {
    /// Of the writes, reads and syncs that clients wait for.
    pub commit: Duration,
    /// Of the syncs of checkpoints.
    pub checkpoint: Duration,
}

#[derive(Default)]
pub struct Counters {
    pub failed_writes: AtomicU64,
    syncs: AtomicU64,
    records: AtomicU64,
    bytes: AtomicU64,
    referenced_bytes: AtomicU64,
    sync_total_us: AtomicU64,
    buckets: [AtomicU64; SYNC_BUCKETS_US.len() + 1],
}

impl Counters {
    pub fn record_sync(&self, records: u64, bytes: u64, latency: Duration) {
        let us = latency.as_micros() as u64;
        let bucket = SYNC_BUCKETS_US.partition_point(|bound| *bound < us);
        self.buckets[bucket].fetch_add(1, Ordering::Relaxed);
        self.syncs.fetch_add(1, Ordering::Relaxed);
        self.records.fetch_add(records, Ordering::Relaxed);
        self.bytes.fetch_add(bytes, Ordering::Relaxed);
        self.sync_total_us.fetch_add(us, Ordering::Relaxed);
    }

    pub fn add_referenced(&self, bytes: u64) {
        self.referenced_bytes.fetch_add(bytes, Ordering::Relaxed);
    }

    pub fn read(&self) -> JournalMetrics {
        let mut metrics = JournalMetrics {
            syncs: self.syncs.load(Ordering::Relaxed),
            records: self.records.load(Ordering::Relaxed),
            bytes: self.bytes.load(Ordering::Relaxed),
            referenced_bytes: self.referenced_bytes.load(Ordering::Relaxed),
            sync_total_us: self.sync_total_us.load(Ordering::Relaxed),
            ..JournalMetrics::default()
        };
        for (out, bucket) in metrics.sync_buckets.iter_mut().zip(&self.buckets) {
            *out = bucket.load(Ordering::Relaxed);
        }
        metrics
    }
}

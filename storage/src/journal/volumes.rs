//! Reports the journal's writes to its volumes, and publishes the [`Placement`] that follows.

use super::placement::{Durable, Observation, Placement, SegmentVolume};
use crate::error::StorageError;
use crate::volume::{Transfer, Volume};
use parking_lot::Mutex;
use std::path::Path;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::Instant;

/// Zeros are a third copy of every record. They are written only while the journal's records take
/// less than this share of the bandwidth.
const ZEROS_LOAD_MAX: f64 = 0.17;

/// The volumes of the journal and of the segments, which may be the same.
pub struct Volumes {
    pub journal: &'static Volume,
    pub data: &'static Volume,
    /// `None` in the simulation, whose decisions must not depend on the real clock.
    placement: Option<Mutex<Placement>>,
    /// A copy of [`Placement::backlog_bytes`] that appends can read without a lock; 0 for `None`.
    backlog_bytes: AtomicU64,
    has_room_for_zeros: AtomicBool,
}

impl Volumes {
    /// Unless `is_measured`, the journal's writes are only counted.
    pub fn new(journal: &Path, data: &Path, is_measured: bool) -> Result<Volumes, StorageError> {
        let journal = Volume::of(journal)?;
        let placement = || Placement::new(Instant::now(), journal.transferred_bytes());
        Ok(Volumes {
            journal,
            data: Volume::of(data)?,
            placement: is_measured.then(|| Mutex::new(placement())),
            backlog_bytes: AtomicU64::new(0),
            has_room_for_zeros: AtomicBool::new(true),
        })
    }

    pub fn are_separate(&self) -> bool {
        !std::ptr::eq(self.journal, self.data)
    }

    /// See [`Placement::backlog_bytes`].
    pub fn backlog_bytes(&self) -> Option<u64> {
        Some(self.backlog_bytes.load(Ordering::Relaxed)).filter(|bytes| *bytes > 0)
    }

    /// Whether the volume has the bandwidth to initialize the journal's fresh blocks.
    pub fn has_room_for_zeros(&self) -> bool {
        self.has_room_for_zeros.load(Ordering::Relaxed)
    }

    pub fn record_write(&self, write: Transfer, durable: Durable) {
        self.journal.count_written(write.bytes);
        let Some(placement) = &self.placement else {
            return;
        };
        let took = write.ended - write.began;
        self.journal.record_latency(took);
        self.journal.record_commit(write);
        if self.are_separate() {
            // The data volume gets no small synchronous writes that could be timed.
            self.data.record_latency(took);
        }
        let mut placement = placement.lock();
        if placement.record(durable, write.ended, || self.observe(write.ended)) {
            let backlog_bytes = placement.backlog_bytes();
            self.backlog_bytes
                .store(backlog_bytes.unwrap_or(0), Ordering::Relaxed);
            let share = placement.journal_load() / self.journal.likely_bandwidth();
            self.has_room_for_zeros
                .store(share < ZEROS_LOAD_MAX, Ordering::Relaxed);
            self.journal
                .record_journal_load(placement.journal_load(), backlog_bytes.is_some());
        }
    }

    fn observe(&self, now: Instant) -> Observation {
        Observation {
            bandwidth: self.journal.bandwidth(now),
            transferred_bytes: self.journal.transferred_bytes(),
            segments: match self.are_separate() {
                true => SegmentVolume::Separate(self.data.bandwidth(now)),
                false => SegmentVolume::Shared,
            },
        }
    }
}

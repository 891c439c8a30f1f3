//! Reports the journal's writes to its volumes, and publishes the [`Placement`] that follows.

use super::placement::{Observation, Placement, SegmentVolume};
use crate::error::StorageError;
use crate::volume::{Transfer, Volume};
use parking_lot::Mutex;
use std::path::Path;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Instant;

/// The volumes of the journal and of the segments, which may be the same.
pub struct Volumes {
    pub journal: &'static Volume,
    pub data: &'static Volume,
    /// `None` in the simulation, whose decisions must not depend on the real clock.
    placement: Option<Mutex<Placement>>,
    /// A copy of [`Placement::backlog_bytes`] that appends can read without a lock; 0 for `None`.
    backlog_bytes: AtomicU64,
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
        })
    }

    pub fn are_separate(&self) -> bool {
        !std::ptr::eq(self.journal, self.data)
    }

    /// See [`Placement::backlog_bytes`].
    pub fn backlog_bytes(&self) -> Option<u64> {
        Some(self.backlog_bytes.load(Ordering::Relaxed)).filter(|bytes| *bytes > 0)
    }

    /// Records a journal write that made `durable_bytes` of records and referenced batches durable.
    pub fn record_write(&self, write: Transfer, durable_bytes: u64) {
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
        if placement.record(durable_bytes, write.ended, || self.observe(write.ended)) {
            let backlog_bytes = placement.backlog_bytes();
            self.backlog_bytes
                .store(backlog_bytes.unwrap_or(0), Ordering::Relaxed);
            self.journal.set_short_of_bandwidth(backlog_bytes.is_some());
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

//! Tracks the syncs that are in progress, so that another thread can notice those that hang.

use parking_lot::Mutex;
use std::time::{Duration, Instant};

/// The start times of the syncs of one kind that have not returned yet.
#[derive(Default)]
pub struct PendingSyncs(Mutex<Vec<Instant>>);

/// Counts as a sync in progress until it is dropped.
#[must_use]
pub struct PendingSync<'a> {
    all: &'a PendingSyncs,
    began: Instant,
}

impl PendingSyncs {
    pub fn begin(&self) -> PendingSync<'_> {
        let began = Instant::now();
        self.0.lock().push(began);
        PendingSync { all: self, began }
    }

    /// How long the oldest sync has been running at `now`.
    pub fn longest(&self, now: Instant) -> Duration {
        let oldest = self.0.lock().iter().copied().min();
        oldest.map_or(Duration::ZERO, |began| now.saturating_duration_since(began))
    }
}

impl Drop for PendingSync<'_> {
    fn drop(&mut self) {
        let mut all = self.all.0.lock();
        if let Some(index) = all.iter().position(|began| *began == self.began) {
            all.swap_remove(index);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_sync_that_hangs_is_not_hidden_by_later_ones() {
        const HOUR: Duration = Duration::from_secs(3_600);
        let syncs = PendingSyncs::default();
        let hanging = syncs.begin();
        let later = hanging.began + HOUR;
        drop(syncs.begin());
        assert_eq!(syncs.longest(later), HOUR);
        drop(hanging);
        assert_eq!(syncs.longest(later), Duration::ZERO);
    }
}

//! Tracks the disk operations in progress, so that another thread can notice those that hang.

use parking_lot::Mutex;
use std::time::{Duration, Instant};

/// The start times of the operations of one kind that have not returned yet.
#[derive(Default)]
pub struct PendingOperations(Mutex<Vec<Instant>>);

/// Counts as a disk operation in progress until it is dropped.
#[must_use]
pub struct PendingOperation<'a> {
    all: &'a PendingOperations,
    began: Instant,
}

impl PendingOperations {
    pub fn begin(&self) -> PendingOperation<'_> {
        let began = Instant::now();
        self.0.lock().push(began);
        PendingOperation { all: self, began }
    }

    /// How long the oldest operation has been running at `now`.
    pub fn longest(&self, now: Instant) -> Duration {
        let oldest = self.0.lock().iter().copied().min();
        oldest.map_or(Duration::ZERO, |began| now.saturating_duration_since(began))
    }
}

impl Drop for PendingOperation<'_> {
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
        let syncs = PendingOperations::default();
        let hanging = syncs.begin();
        let later = hanging.began + HOUR;
        drop(syncs.begin());
        assert_eq!(syncs.longest(later), HOUR);
        drop(hanging);
        assert_eq!(syncs.longest(later), Duration::ZERO);
    }
}

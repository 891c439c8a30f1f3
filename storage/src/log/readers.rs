//! Tracks whether consumers read a replica. A leader always counts as read, and a follower after a
//! recent fetch.
//!
//! A follower without readers need not keep its writes in the page cache, nor learn of commits
//! immediately.

use super::PartitionLog;
use std::sync::atomic::{AtomicU8, Ordering};

/// The replica is the leader.
const ALWAYS: u8 = u8::MAX;
/// Number of [`ReadActivity::tick`] calls for which a fetch keeps the replica marked as read.
const LATELY: u8 = 2;

pub struct Readers(AtomicU8);

impl Default for Readers {
    fn default() -> Readers {
        Readers(AtomicU8::new(ALWAYS))
    }
}

impl Readers {
    fn are_there(&self) -> bool {
        self.0.load(Ordering::Relaxed) > 0
    }

    fn come(&self) {
        // Every fetch calls this, so skip the store if nothing would change.
        if self.0.load(Ordering::Relaxed) < LATELY {
            // The replica may have just become the leader.
            self.0.fetch_max(LATELY, Ordering::Relaxed);
        }
    }

    pub fn pass(&self) {
        let fewer = |passes| (1..=LATELY).contains(&passes).then(|| passes - 1);
        let _ = self
            .0
            .fetch_update(Ordering::Relaxed, Ordering::Relaxed, fewer);
    }
}

impl PartitionLog {
    /// Sets whether this replica is the leader, which always counts as read.
    pub fn set_leads(&self, leads: bool) {
        let passes = if leads { ALWAYS } else { 0 };
        self.readers.0.store(passes, Ordering::Relaxed);
    }

    /// Records that a consumer fetched from this follower.
    pub fn note_reader(&self) {
        self.readers.come();
    }

    pub fn is_read(&self) -> bool {
        self.readers.are_there()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn readers_are_forgotten_when_they_do_not_come_again() {
        let readers = Readers(AtomicU8::new(0));
        for _ in 0..2 {
            readers.come();
            readers.pass();
            readers.come();
            readers.pass();
            assert!(
                readers.are_there(),
                "the last fetch was less than two ticks ago"
            );
            readers.pass();
            assert!(!readers.are_there());
            readers.pass();
        }
        let leads = Readers::default();
        leads.come();
        (0..3).for_each(|_| leads.pass());
        assert!(leads.are_there());
    }
}

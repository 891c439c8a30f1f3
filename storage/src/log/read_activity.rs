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
const RECENT_TICKS: u8 = 2;

pub struct ReadActivity(AtomicU8);

impl Default for ReadActivity {
    fn default() -> ReadActivity {
        ReadActivity(AtomicU8::new(ALWAYS))
    }
}

impl ReadActivity {
    pub fn inactive() -> ReadActivity {
        ReadActivity(AtomicU8::new(0))
    }

    pub fn is_active(&self) -> bool {
        self.0.load(Ordering::Relaxed) > 0
    }

    pub fn record_fetch(&self) {
        // Every fetch calls this, so skip the store if nothing would change.
        if self.0.load(Ordering::Relaxed) < RECENT_TICKS {
            // The replica may have just become the leader.
            self.0.fetch_max(RECENT_TICKS, Ordering::Relaxed);
        }
    }

    pub fn tick(&self) {
        let decrement = |ticks| (1..=RECENT_TICKS).contains(&ticks).then(|| ticks - 1);
        let _ = self
            .0
            .try_update(Ordering::Relaxed, Ordering::Relaxed, decrement);
    }
}

impl PartitionLog {
    /// Sets whether this replica is the leader, which always counts as read.
    pub fn set_leader(&self, is_leader: bool) {
        let ticks = if is_leader { ALWAYS } else { 0 };
        self.read_activity.0.store(ticks, Ordering::Relaxed);
    }

    /// Records that a consumer fetched from this follower.
    pub fn record_follower_fetch(&self) {
        self.read_activity.record_fetch();
    }

    pub fn has_readers(&self) -> bool {
        self.read_activity.is_active()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn read_activity_expires_without_fetches() {
        let activity = ReadActivity::inactive();
        for _ in 0..2 {
            activity.record_fetch();
            activity.tick();
            activity.record_fetch();
            activity.tick();
            assert!(
                activity.is_active(),
                "the last fetch was less than two ticks ago"
            );
            activity.tick();
            assert!(!activity.is_active());
            activity.tick();
        }
        let is_leader = ReadActivity::default();
        is_leader.record_fetch();
        (0..3).for_each(|_| is_leader.tick());
        assert!(is_leader.is_active());
    }
}

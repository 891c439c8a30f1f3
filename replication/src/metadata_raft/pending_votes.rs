//! Counts the votes that a replica is waiting for: its own write, and its requests to other voters.
//!
//! openraft abandons an election when it is told to campaign again. With a slow disk that would happen
//! to every election, so the adapter does not campaign while a vote is pending.

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

#[derive(Clone, Default)]
pub struct PendingVotes(Arc<AtomicUsize>);

/// Counts as one pending vote until it is dropped.
pub struct PendingVote(Arc<AtomicUsize>);

impl PendingVotes {
    pub fn begin(&self) -> PendingVote {
        self.0.fetch_add(1, Ordering::Relaxed);
        PendingVote(self.0.clone())
    }

    pub fn any(&self) -> bool {
        self.0.load(Ordering::Relaxed) > 0
    }
}

impl Drop for PendingVote {
    fn drop(&mut self) {
        self.0.fetch_sub(1, Ordering::Relaxed);
    }
}

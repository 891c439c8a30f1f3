//! The rebalance listener.

use super::Committer;
use crate::TopicPartition;
use futures_util::future::BoxFuture;
use std::fmt;

/// Receives assignment changes. Called from within [`Consumer::next`](crate::Consumer::next).
/// Closing the consumer, unsubscribing and replacing the subscription also call it, with all partitions
/// that the group has assigned. Dropping the consumer does not.
pub trait RebalanceHook: Send {
    /// Called when these partitions have been assigned.
    fn assigned(&mut self, partitions: &[TopicPartition]) {
        let _ = partitions;
    }

    /// Called before these partitions are revoked, after any auto-commit. This is the last chance
    /// to commit their offsets; they are released when the future completes.
    ///
    /// If the call of [`Consumer::next`](crate::Consumer::next) is cancelled meanwhile, the future is
    /// dropped, and the next call invokes this method again with the same partitions.
    fn revoked<'a>(
        &'a mut self,
        partitions: &'a [TopicPartition],
        committer: &'a Committer,
    ) -> BoxFuture<'a, ()> {
        let _ = (partitions, committer);
        Box::pin(async {})
    }

    /// Called when these partitions already belong to other members. Their offsets can no longer be
    /// committed, and other members may have read their records.
    fn lost(&mut self, partitions: &[TopicPartition]) {
        let _ = partitions;
    }
}

#[derive(Default)]
pub(super) struct Hook(pub Option<Box<dyn RebalanceHook>>);

impl fmt::Debug for Hook {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(if self.0.is_some() { "Hook" } else { "None" })
    }
}

//! Committing offsets for a group.

use crate::TopicPartition;
use crate::boxed;
use crate::error::Result;
use crate::group::{CommittedOffset, Group};
use std::collections::BTreeMap;

/// A handle that commits offsets for a [`Consumer`](crate::Consumer)'s group from any task. All
/// clones commit as the same member.
#[derive(Debug, Clone)]
pub struct Committer {
    pub(crate) group: Group,
}

impl Committer {
    /// Returns the member's generation (its member epoch under KIP-848), or `None` while it is not
    /// in the group.
    pub fn generation(&self) -> Option<i32> {
        let generation = self.group.identity.lock().generation;
        // Under KIP-848, a member that is still joining has epoch 0.
        generation.filter(|&generation| generation > 0)
    }

    /// Commits, for each partition, the offset of the next record to read.
    ///
    /// # Errors
    /// [`Error::Rebalanced`](crate::Error::Rebalanced) if a partition now belongs to another
    /// member; [`Error::Timeout`](crate::Error::Timeout) if the coordinator was unreachable for the
    /// call timeout.
    #[boxed]
    pub async fn commit(&self, offsets: &BTreeMap<TopicPartition, i64>) -> Result<()> {
        self.group.commit(offsets).await
    }

    /// Returns the group's committed offsets for these partitions, omitting partitions without one.
    ///
    /// # Errors
    /// Fails if the coordinator cannot be reached before the call's deadline.
    #[boxed]
    pub async fn committed(
        &self,
        partitions: &[TopicPartition],
    ) -> Result<BTreeMap<TopicPartition, CommittedOffset>> {
        self.group.committed(Some(partitions)).await
    }
}

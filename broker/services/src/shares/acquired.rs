//! Tracks the partitions in which a member may have acquired records, across its sessions.
//!
//! Acquiring and releasing take the same lock, which each session of a member inherits from the
//! previous one. So a closed session never acquires records, and never releases records that a
//! later session acquired.

use std::collections::BTreeSet;
use std::sync::Arc;
use tokio::sync::{Mutex, MutexGuard};
use uuid::Uuid;

/// A topic id and a partition index.
pub type TopicIdPartition = (Uuid, i32);

/// The lock around one member's acquired partitions.
#[derive(Default)]
pub struct MemberLock(Mutex<AcquiredPartitions>);

#[derive(Default)]
pub struct AcquiredPartitions {
    /// The number of the latest session that took ownership.
    pub session: u64,
    /// Partitions in which the member may have acquired records.
    pub partitions: BTreeSet<TopicIdPartition>,
}

impl MemberLock {
    pub async fn lock(&self) -> MutexGuard<'_, AcquiredPartitions> {
        self.0.lock().await
    }
}

impl AcquiredPartitions {
    /// Notes that records of `partition` are about to be acquired. Returns whether the partition is
    /// new to this session.
    pub fn track(&mut self, partition: TopicIdPartition) -> bool {
        self.partitions.insert(partition)
    }
}

/// Lets share partitions acquire records on behalf of a session's member while it waits.
#[derive(Clone)]
pub struct SessionHandle {
    pub member_lock: Arc<MemberLock>,
    /// The session's number.
    pub session: u64,
}

impl SessionHandle {
    /// Records acquired while the guard is held are released when the session ends. Returns `None`
    /// if the session has ended, has not [tracked](AcquiredPartitions::track) `partition` yet, or the lock
    /// is busy.
    pub fn try_lock(
        &self,
        partition: TopicIdPartition,
    ) -> Option<MutexGuard<'_, AcquiredPartitions>> {
        let acquired = self.member_lock.0.try_lock().ok()?;
        let is_open = acquired.session <= self.session && acquired.partitions.contains(&partition);
        is_open.then_some(acquired)
    }
}

//! The partitions whose in-sync replicas have to be checked.

use parking_lot::Mutex;
use std::collections::BTreeSet;
use tidelog_storage::ids::GroupId;
use tokio::sync::Notify;

/// Requests for checks since the last round.
#[derive(Default)]
pub struct PendingChecks {
    pub groups: BTreeSet<GroupId>,
    /// Every partition that this broker leads.
    pub all: bool,
}

/// Collects requests for checks. It holds each group at most once.
#[derive(Default)]
pub struct CheckQueue {
    due: Mutex<PendingChecks>,
    filled: Notify,
}

impl CheckQueue {
    pub fn add(&self, group: GroupId) {
        self.due.lock().groups.insert(group);
        self.filled.notify_one();
    }

    pub fn add_all(&self) {
        self.due.lock().all = true;
        self.filled.notify_one();
    }

    /// Waits until a check has been requested since the last call.
    pub async fn filled(&self) {
        self.filled.notified().await;
    }

    pub fn take(&self) -> PendingChecks {
        std::mem::take(&mut self.due.lock())
    }
}

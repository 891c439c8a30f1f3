//! The records that this node's replicas must hide and remove.

use super::Node;
use crate::GroupId;
use std::collections::BTreeMap;
use std::sync::Arc;
use tidelog_storage::log::Erasure;

impl Node {
    /// Replaces the erasures of all replicas, including those that are opened later.
    pub fn set_erasures(&self, erasures: BTreeMap<GroupId, Arc<Erasure>>) {
        let mut current = self.shared.erasures.lock();
        let former = std::mem::replace(&mut *current, erasures);
        let ended = former.keys().filter(|group| !current.contains_key(group));
        for group in current.keys().chain(ended) {
            if let Some(partition) = self.partition(*group) {
                partition.log().set_erasure(current.get(group).cloned());
                partition.group.machine.waiters.wake();
            }
        }
    }

    /// Removes the entries that are applied now from all files of the journal.
    ///
    /// # Errors
    /// Returns the reason why the files may still have some.
    pub async fn purge_journal(&self) -> Result<(), String> {
        let (done, result) = tokio::sync::oneshot::channel();
        (self.shared.journal).request_purge(Box::new(|result| drop(done.send(result))));
        let stopping = |_| Err("the broker is stopping".to_owned());
        result.await.unwrap_or_else(stopping)
    }
}

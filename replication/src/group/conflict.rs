//! Stops a replica whose history differs from its leader's, and keeps its data.

use super::RaftGroup;
use super::checkpoint::checkpoint_durably;
use super::state_machine::Manifest;
use crate::ids::BrokerId;
use std::sync::Arc;

impl RaftGroup {
    /// Stops the replica, and checkpoints what it has applied. A restart would otherwise forget that
    /// those entries are committed, and let the leader replace them.
    pub(super) fn stop_for_conflict(&self, reason: &str) {
        self.diverge(reason);
        let (log, machine) = (Arc::clone(&self.log), Arc::clone(&self.machine));
        let host = self.context.transport.host.clone();
        self.context.workers.spawn(async move {
            // This fails only if the replica has been stopped or removed.
            let _ = host
                .spawn_blocking(move || checkpoint_durably(&log, &machine))
                .await;
        });
    }

    /// Describes how the records of a partition differ from those in a snapshot from `leader`. The
    /// entries that would show it are purged, but the leader epochs of the records are their terms.
    pub(super) fn conflict_with(&self, leader: BrokerId, manifest: &Manifest) -> Option<String> {
        // The installation reports a manifest that cannot be decoded.
        let offset = self
            .machine
            .log()?
            .divergence_from(&manifest.bytes)
            .ok()??;
        Some(format!(
            "this replica's record at offset {offset} is not in the log of its leader, broker {leader}"
        ))
    }
}

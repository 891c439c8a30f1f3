//! Decides which followers of a partition get its batches through the relay.

use super::RaftGroup;
use crate::ids::BrokerId;
use std::sync::atomic::Ordering;
use tokio::time::Instant;

impl RaftGroup {
    pub(crate) fn set_relayed(&self, is_relayed: bool) {
        self.is_relayed.store(is_relayed, Ordering::Relaxed);
    }

    /// A follower that is not in sync gets its batches directly, because the relay's delay could keep
    /// it from joining. The lock order rules out the leader's tracker here, so its last report counts.
    pub(super) fn relays_to(&self, follower: BrokerId) -> bool {
        let (transport, leaders) = (&self.context.transport, &self.context.leaders);
        self.is_relayed.load(Ordering::Relaxed)
            && transport.relay.get().is_some()
            && transport.is_in_other_rack(follower)
            && (leaders.in_sync(self.id)).is_some_and(|in_sync| in_sync.contains(&follower))
    }

    /// Whether the entries that a follower lacks are only delayed by the relay. A leader transfer
    /// sends them at once.
    pub(crate) fn waits_only_for_relay(&self, follower: BrokerId) -> bool {
        let relay = self.context.transport.relay.get();
        let Some(relay) = relay.filter(|_| self.relays_to(follower)) else {
            return false;
        };
        self.inspect_partition(|raft| {
            let progress = raft.followers().iter().find(|f| f.id == follower);
            let since = progress.and_then(|progress| progress.relayed_since());
            since.is_some_and(|since| Instant::now() - since < relay.delay_max())
        })
    }
}

//! The time for which a voter leaves the election to the candidate that it has voted for.

use super::LEASE;
use std::time::Duration;
use tokio::time::Instant;

/// A sync that took longer probably included a pause of this process.
const SYNC_ALLOWANCE_MAX: Duration = Duration::from_secs(5);

/// The candidate needs the syncs of the other voters and its own, and they may end later than this
/// voter's. So the grace period lasts one more sync, and a lease, beyond the sync of the vote.
/// Without that, replicas with slow disks would interrupt each other's elections for ever.
#[derive(Debug, Clone, Copy, Default)]
pub enum GracePeriod {
    #[default]
    None,
    /// The vote was requested at this time, and is not durable yet.
    Syncing(Instant),
    Until(Instant),
}

impl GracePeriod {
    /// Records that the vote is durable.
    pub fn on_synced(&mut self, now: Instant) {
        if let GracePeriod::Syncing(since) = *self {
            *self = GracePeriod::Until(now + (now - since).min(SYNC_ALLOWANCE_MAX) + LEASE);
        }
    }

    pub fn end(self) -> Option<Instant> {
        match self {
            GracePeriod::None => None,
            GracePeriod::Syncing(since) => Some(since + LEASE),
            GracePeriod::Until(end) => Some(end),
        }
    }
}

//! A replica's Raft state, as the rest of the broker reads it from either engine.

use super::Raft;
use super::configuration::{GroupMembership, Membership, Memberships};
use super::types::{LogId, end_of};
use crate::ids::BrokerId;
use tokio::time::Instant;

/// What a leader knows about another member.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct FollowerStatus {
    pub id: BrokerId,
    /// The follower's log matches the leader's up to this end.
    pub matched: u64,
    /// Send time of the last message that the follower responded to.
    pub acked_at: Option<Instant>,
}

/// The state of one replica. The term and the log are never behind what the replica has told
/// another one.
pub trait RaftView {
    /// The highest term seen.
    fn term(&self) -> u64;
    /// The leader of that term, if known.
    fn leader(&self) -> Option<BrokerId>;
    fn is_leader(&self) -> bool;
    /// The last entry of the log, even if it is purged or not yet synced.
    fn last(&self) -> Option<LogId>;
    /// One past the last index that is known to be committed.
    fn committed(&self) -> u64;
    fn memberships(&self) -> &Memberships;
    /// The other members; empty unless this replica leads.
    fn follower_statuses(&self) -> Vec<FollowerStatus>;
    /// End of the leader's own durable log; `None` on other replicas.
    fn durable_end(&self) -> Option<u64>;
    /// The latest time at which a majority is known to have followed this leader; `None` on other
    /// replicas and during a leader transfer.
    fn quorum_ack_time(&self, now: Instant) -> Option<Instant>;
    /// Whether this leader has begun a leader transfer.
    fn is_transferring(&self) -> bool;
    /// The time before which this replica should not campaign: its leader holds a lease, or the
    /// candidate that it voted for may be about to win.
    fn campaign_blocked_until(&self) -> Option<Instant>;
    /// Whether a follower that has applied the entries before `applied` has everything that it
    /// missed while it was down, followed another leader or had none.
    fn is_caught_up(&self, applied: u64) -> bool;

    /// One past the last index of the log.
    fn end(&self) -> u64 {
        end_of(self.last())
    }

    /// The newest configuration, which is in effect whether it is committed or not.
    fn membership(&self) -> &GroupMembership {
        self.memberships().newest()
    }

    fn members(&self) -> &Membership {
        self.memberships().members()
    }

    /// Whether the newest configuration is known to be committed.
    fn members_are_committed(&self) -> bool {
        self.memberships().are_before(self.committed())
    }

    /// The latest membership that is known to be committed, and the one after it.
    fn committed_and_pending_members(&self) -> (&GroupMembership, Option<&GroupMembership>) {
        self.memberships().committed_and_pending(self.committed())
    }
}

impl<A> RaftView for Raft<A> {
    fn term(&self) -> u64 {
        Raft::term(self)
    }

    fn leader(&self) -> Option<BrokerId> {
        Raft::leader(self)
    }

    fn is_leader(&self) -> bool {
        Raft::is_leader(self)
    }

    fn last(&self) -> Option<LogId> {
        Raft::last(self)
    }

    fn committed(&self) -> u64 {
        self.committed
    }

    fn memberships(&self) -> &Memberships {
        &self.memberships
    }

    fn follower_statuses(&self) -> Vec<FollowerStatus> {
        let statuses = self.followers().iter().map(|progress| FollowerStatus {
            id: progress.id,
            matched: progress.matched,
            acked_at: progress.acked_at,
        });
        statuses.collect()
    }

    fn durable_end(&self) -> Option<u64> {
        Raft::durable_end(self)
    }

    fn quorum_ack_time(&self, now: Instant) -> Option<Instant> {
        Raft::quorum_ack_time(self, now)
    }

    fn is_transferring(&self) -> bool {
        Raft::is_transferring(self)
    }

    fn campaign_blocked_until(&self) -> Option<Instant> {
        Raft::campaign_blocked_until(self)
    }

    fn is_caught_up(&self, applied: u64) -> bool {
        Raft::is_caught_up(self, applied)
    }
}

//! The Raft implementation behind a replica, and the read-only view that both implementations offer.
//!
//! Partitions run on the compact core in [`crate::raft`], the metadata group on openraft
//! ([`crate::metadata_raft`]). Both use the same messages and journal records, so the replicas of one
//! group may run on different engines.

use crate::group::State;
use crate::ids::BrokerId;
use crate::metadata_raft::MetadataRaft;
use crate::raft::members::{GroupMembership, Membership};
use crate::raft::{Follower, Raft};
use crate::types::{LogId, end_of};
use parking_lot::Mutex;
use tokio::time::Instant;

/// The Raft implementation of one replica.
#[expect(
    clippy::large_enum_variant,
    reason = "all groups but one hold the large variant"
)]
pub enum Engine {
    Core(Mutex<State>),
    Openraft(Box<MetadataRaft>),
}

/// The Raft state of a replica. The methods mean what those of [`Raft`] with the same names mean.
pub trait RaftView {
    fn term(&self) -> u64;
    fn leader(&self) -> Option<BrokerId>;
    fn leads(&self) -> bool;
    fn last(&self) -> Option<LogId>;
    fn committed(&self) -> u64;
    fn membership(&self) -> &GroupMembership;
    fn members_are_committed(&self) -> bool;
    fn committed_and_pending_members(&self) -> (&GroupMembership, Option<&GroupMembership>);
    fn followers(&self) -> &[Follower];
    fn reaches(&self) -> Option<u64>;
    fn followed(&self, now: Instant) -> Option<Instant>;
    fn gives_up(&self) -> bool;
    fn holds_back_until(&self) -> Option<Instant>;
    fn awaits_votes(&self) -> bool;

    /// Whether the membership allows this replica, which is on broker `me`, to campaign.
    fn may_campaign(&self, me: BrokerId) -> bool {
        self.members().is_voter(me)
    }

    fn end(&self) -> u64 {
        end_of(self.last())
    }

    fn members(&self) -> &Membership {
        &self.membership().members
    }
}

impl<A> RaftView for Raft<A> {
    fn term(&self) -> u64 {
        Raft::term(self)
    }

    fn leader(&self) -> Option<BrokerId> {
        Raft::leader(self)
    }

    fn leads(&self) -> bool {
        Raft::leads(self)
    }

    fn last(&self) -> Option<LogId> {
        Raft::last(self)
    }

    fn committed(&self) -> u64 {
        Raft::committed(self)
    }

    fn membership(&self) -> &GroupMembership {
        Raft::membership(self)
    }

    fn members_are_committed(&self) -> bool {
        Raft::members_are_committed(self)
    }

    fn committed_and_pending_members(&self) -> (&GroupMembership, Option<&GroupMembership>) {
        Raft::committed_and_pending_members(self)
    }

    fn followers(&self) -> &[Follower] {
        Raft::followers(self)
    }

    fn reaches(&self) -> Option<u64> {
        Raft::reaches(self)
    }

    fn followed(&self, now: Instant) -> Option<Instant> {
        Raft::followed(self, now)
    }

    fn gives_up(&self) -> bool {
        Raft::gives_up(self)
    }

    fn holds_back_until(&self) -> Option<Instant> {
        Raft::holds_back_until(self)
    }

    fn awaits_votes(&self) -> bool {
        Raft::awaits_votes(self)
    }
}

impl Engine {
    /// Reads the Raft state under the engine's lock.
    pub fn look<T>(&self, look: impl FnOnce(&dyn RaftView) -> T) -> T {
        match self {
            Engine::Core(state) => look(&state.lock().raft),
            Engine::Openraft(raft) => raft.look(look),
        }
    }

    pub fn core(&self) -> Option<&Mutex<State>> {
        match self {
            Engine::Core(state) => Some(state),
            Engine::Openraft(_) => None,
        }
    }

    pub fn openraft(&self) -> Option<&MetadataRaft> {
        match self {
            Engine::Core(_) => None,
            Engine::Openraft(raft) => Some(raft),
        }
    }
}

//! Replaces a live leader, by a transfer or by followers that refuse it, and looks for stale reads.
//!
//! The brokers' reports decide only when a replica refuses, campaigns or transfers. Here any replica may
//! do so at any time, which covers all reports, however wrong or old they are.

use super::action::Action::{SwitchRefusal, Wait};
use super::action::Operation::{Campaign, Propose, Transfer};
use super::action::Set;
use super::script::{Script, with};
use super::world::World;
use super::{allow, bound, explore, in_any_subset, partition};
use crate::group::lease::LEADER_LEASE;
use crate::ids::BrokerId;
use crate::raft::LEASE;
use std::time::Duration;

/// A leader's lease survives one wait, and a follower's promise two.
pub const WAIT: Duration = Duration::from_millis(200);

impl World {
    pub fn switch_refusal(&mut self, id: BrokerId) {
        if self.refusals.remove(&id).is_none() {
            self.refusals
                .extend(self.node(id).raft.leader().map(|leader| (id, leader)));
        }
    }

    /// A leader with a lease serves reads without asking, so no later term may have had a leader.
    pub fn check_leases(&self) {
        for id in self.all().iter() {
            let raft = &self.node(id).raft;
            let is_outdated = raft.term() < self.history.highest_term();
            assert!(
                !(is_outdated && raft.has_recent_quorum(self.now, LEADER_LEASE)),
                "broker {id} could serve a stale read"
            );
        }
    }

    /// The ages of all contacts on which a lease or a promise may still rest.
    pub fn lease_ages(&self) -> Vec<Duration> {
        let contacts = self.all().iter().flat_map(|id| {
            let raft = &self.node(id).raft;
            raft.followers()
                .iter()
                .map(|follower| follower.acked_at)
                .chain([raft.leader_contact])
        });
        contacts
            .map(|at| at.map_or(LEASE, |at| LEASE.min(self.now - at)))
            .collect()
    }
}

/// Broker 1 leads, and has just renewed its lease.
fn with_lease() -> Script {
    let mut script = Script::new(partition(3, &[1, 2, 3]));
    script.world.has_clock = true;
    script.run(1, Propose, with(&[2, 3]));
    script
}

#[test]
fn every_sequence_of_refusals_elections_and_transfers_keeps_reads_fresh() {
    let world = with_lease().world;
    let (complete, broken_off) = ((Set(0), u8::MAX), (Set(0), 3));
    let mut changes = in_any_subset(&world, Campaign, &[complete]);
    changes.extend(in_any_subset(
        &world,
        Transfer(BrokerId(2)),
        &[complete, broken_off],
    ));
    let allowances = [
        allow(changes, bound(2, 3)),
        allow(in_any_subset(&world, Propose, &[complete]), bound(0, 1)),
        allow([SwitchRefusal], bound(2, 3)),
        allow([Wait], bound(3, 6)),
    ];
    explore(&world, &allowances, false);
}

#[test]
fn a_leader_that_keeps_sending_is_replaced_only_by_a_majority_and_after_its_lease() {
    for (refusing, waits, is_replaced) in [
        (&[2, 3][..], 3, true),
        (&[2, 3], 2, false),
        (&[2], 3, false),
    ] {
        let mut script = with_lease();
        refusing
            .iter()
            .for_each(|id| script.act(*id, SwitchRefusal));
        for _ in 0..waits {
            script.act(1, Wait);
            script.run(1, Propose, with(&[2, 3]));
        }
        script.run(2, Campaign, with(&[1, 3]));
        assert_eq!(script.raft(2).is_leader(), is_replaced);
        script.world.refusals.clear();
        script.assert_progress_without(&[]);
    }
}

#[test]
#[should_panic = "stale read"]
fn followers_that_trust_a_report_instead_of_the_lease_are_noticed() {
    let mut script = with_lease();
    for id in [2, 3].map(BrokerId) {
        script.world.replica_mut(id).node.raft.leader_contact = None;
    }
    script.run(2, Campaign, with(&[3]));
}

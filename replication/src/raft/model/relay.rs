//! Appends that wait in the relay while other messages overtake them.

use super::action::{Action, Operation, Scope};
use super::world::World;
use super::{allow, any_message, bound, explore, partition, with_leader};
use crate::ids::BrokerId;
use crate::raft::progress::ProgressState;

const LEADER: BrokerId = BrokerId(1);
const FOLLOWER: BrokerId = BrokerId(2);

impl World {
    /// What must hold while no replica and no connection fails: no message overtakes an append that
    /// it depends on, and a follower learns every commit of its entries without waiting for the relay.
    pub fn check_relay(&self) {
        let (leader, io) = (&self.node(LEADER).raft, &self.node(LEADER).io);
        assert!(!leader.is_transferring() || io.relayed.is_empty());
        for progress in leader.followers() {
            let follower = &self.node(progress.id).raft;
            assert_eq!(progress.state, ProgressState::Replicate);
            let is_informed = progress.commit_unsent_since.is_none()
                && self.link(LEADER, progress.id).requests.is_empty();
            if is_informed && follower.term() == leader.term() {
                assert!(follower.committed() >= leader.committed().min(progress.matched));
            }
        }
    }
}

fn relaying(voters: &[i32]) -> World {
    let mut world = with_leader(partition(voters.len() as i32, voters));
    world.connect(world.all());
    world.deliver_all(Scope::all_of(world.all()));
    world.step((LEADER, Action::SwitchRelay));
    world.is_faultless = true;
    world
}

fn explore_relay(world: &World, limited: &[(Action, Option<u8>)]) {
    let downloads = Vec::from_iter(world.all().iter().map(Action::Download));
    let mut allowances = vec![any_message(world), allow(downloads, None)];
    allowances.extend(limited.iter().map(|(a, times)| allow([*a], *times)));
    explore(world, &allowances, false);
}

#[test]
fn every_order_of_relayed_appends_and_commit_notifications() {
    let limited = [
        (Action::Start(Operation::Propose), bound(1, 2)),
        (Action::NotifyCommit, None),
    ];
    explore_relay(&relaying(&[1, 2, 3]), &limited);
}

#[test]
fn every_order_of_relayed_appends_heartbeats_and_a_change_of_the_setting() {
    let limited = [
        (Action::Start(Operation::Propose), bound(2, 3)),
        (Action::Start(Operation::Replicate), Some(1)),
        (Action::SwitchRelay, bound(1, 2)),
        (Action::NotifyCommit, None),
    ];
    explore_relay(&relaying(&[1, 2]), &limited);
}

#[test]
fn every_order_of_relayed_appends_an_election_and_a_crash() {
    let mut world = relaying(&[1, 2]);
    world.is_faultless = false;
    let limited = [
        (Action::Start(Operation::Propose), bound(1, 2)),
        (Action::Start(Operation::Campaign), Some(1)),
        (Action::Start(Operation::Transfer(FOLLOWER)), Some(1)),
        (Action::Crash, Some(1)),
    ];
    explore_relay(&world, &limited);
}

#[test]
fn neither_the_lease_nor_a_transfer_waits_for_a_hundred_relayed_appends() {
    let mut world = relaying(&[1, 2]);
    for _ in 0..100 {
        world.step((LEADER, Action::Start(Operation::Propose)));
    }
    world.step((LEADER, Action::Start(Operation::Replicate)));
    let sent = world.now;
    world.step((LEADER, Action::Request(FOLLOWER)));
    world.step((LEADER, Action::Response(FOLLOWER)));
    let leader = world.node(LEADER);
    assert_eq!(leader.raft.quorum_ack_time(world.now), Some(sent));
    assert_eq!(leader.io.relayed.len(), 100);

    world.step((LEADER, Action::Start(Operation::Transfer(FOLLOWER))));
    world.deliver_all(Scope::all_of(world.all()));
    assert!(world.node(FOLLOWER).raft.is_leader());
}

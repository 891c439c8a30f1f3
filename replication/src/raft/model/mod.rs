//! A model checker over the real Raft core, the reassignment planner and the rules of `rebuild/`.
//!
//! A `world` executes `action`s and checks `invariants` after each. `search` chooses the actions,
//! and `progress` checks liveness. `recovery` rebuilds replicas, and `directories` replaces data
//! directories. `forced` recovers from the loss of any replicas. `copies` restores older copies of
//! directories, and `fork` checks what follows if one goes unnoticed. The files of scripts have
//! sequences that are too long to be found by chance. `relay` lets messages overtake appends.
//! Only `leases` has a clock, with which it looks for stale reads while a live leader is replaced.
//!
//! `RAFT_MODEL_SCALE` multiplies the number of random walks, and a value above 1 also widens the
//! bounds of the exhaustive searches. `RAFT_SEED` is the seed of the first walk.

mod action;
mod copies;
mod copy_scripts;
mod directories;
mod fingerprint;
mod forced;
mod forced_scripts;
mod fork;
mod invariants;
mod leases;
mod progress;
mod recovery;
mod relay;
mod script;
mod scripts;
mod search;
mod wipe_scripts;
mod world;

use super::tests::env_number;
use crate::group::survey::ReplicaSource;
use crate::ids::BrokerId;
use action::{Action, Operation, Scope, Set};
use copies::Defences;
use search::{Allowance, Exhaustive, Walk};
use world::{Setup, World};

/// Steps of one random walk.
const STEPS: usize = 120;

fn scale() -> u64 {
    env_number("RAFT_MODEL_SCALE", 1)
}

/// `short` by default, `long` in a long run.
fn bound(short: u8, long: u8) -> Option<u8> {
    Some(if scale() > 1 { long } else { short })
}

fn partition(brokers: i32, initial_voters: &[i32]) -> Setup {
    Setup {
        brokers,
        initial_voters: Set::of(initial_voters),
        batch: 1,
        known: ReplicaSource::Replicas,
    }
}

/// A group in which broker 1 leads, and every other broker is ready to follow.
fn with_leader(setup: Setup) -> World {
    let mut world = World::new(setup);
    let scope = Scope::all_of(world.all());
    world.step((BrokerId(1), Action::Run(Operation::Campaign, scope)));
    for id in world.all().minus(setup.initial_voters).iter() {
        let step = (id, Action::Run(Operation::Recover, scope));
        if world.enables(step) {
            world.step(step);
        }
    }
    world
}

fn allow(actions: impl Into<Vec<Action>>, times: Option<u8>) -> Allowance {
    let actions = actions.into();
    Allowance { actions, times }
}

/// The delivery of any message, and any sync.
fn any_message(world: &World) -> Allowance {
    let both = |id| [Action::Request(id), Action::Response(id)];
    let messages = world.all().iter().flat_map(both);
    allow(Vec::from_iter(messages.chain([Action::Sync])), None)
}

/// The operation in every subset of the replicas, with each of `variants` of the scope.
fn in_any_subset(world: &World, operation: Operation, variants: &[(Set, u8)]) -> Vec<Action> {
    let mut actions = Vec::new();
    for reachable in world.all().subsets() {
        actions.extend(variants.iter().map(|&(unsynced, hops)| {
            let scope = Scope {
                reachable,
                unsynced,
                hops,
            };
            Action::Run(operation, scope)
        }));
    }
    actions
}

fn explore(world: &World, allowances: &[Allowance], checks_progress: bool) {
    let states = Exhaustive::run(world, allowances, checks_progress);
    println!("{states} states");
    assert!(states > 100, "the search explores almost nothing");
}

#[test]
fn every_order_of_the_messages_of_an_election() {
    let world = World::new(partition(3, &[1, 2, 3]));
    let allowances = [
        any_message(&world),
        allow([Action::Start(Operation::Campaign)], Some(1)),
        allow([Action::Start(Operation::Propose)], bound(0, 1)),
        allow([Action::Crash], Some(1)),
    ];
    explore(&world, &allowances, false);
}

#[test]
fn every_order_of_the_messages_of_a_write_and_a_crash() {
    let mut world = with_leader(partition(3, &[1, 2, 3]));
    world.connect(world.all());
    world.deliver_all(Scope::all_of(world.all()));
    let allowances = [
        any_message(&world),
        allow([Action::Start(Operation::Propose)], bound(2, 3)),
        allow([Action::Crash], bound(1, 2)),
    ];
    explore(&world, &allowances, false);
}

#[test]
fn every_sequence_of_partial_elections_writes_and_crashes() {
    let world = with_leader(partition(3, &[1, 2, 3]));
    let elected = [(Set(0), 4), (Set(0), 8), (Set(0), u8::MAX)];
    let written = [(Set(0), u8::MAX), (Set::of(&[2, 3]), u8::MAX)];
    let allowances = [
        allow(
            in_any_subset(&world, Operation::Campaign, &elected),
            bound(2, 3),
        ),
        allow(
            in_any_subset(&world, Operation::Propose, &written),
            bound(1, 2),
        ),
        allow([Action::Crash], Some(1)),
    ];
    explore(&world, &allowances, false);
}

#[test]
fn every_sequence_of_a_reassignment_with_crashes_and_snapshots() {
    let mut world = with_leader(partition(3, &[1, 2]));
    let reassign = Operation::Reassign(Set::of(&[1, 3]));
    world.step((
        BrokerId(1),
        Action::Run(reassign, Scope::all_of(world.all())),
    ));
    let complete = (Set(0), u8::MAX);
    let written = [complete, (Set::of(&[1]), u8::MAX), (Set(0), 3)];
    let allowances = [
        allow(in_any_subset(&world, reassign, &written), Some(2)),
        allow(
            in_any_subset(&world, Operation::Campaign, &[complete]),
            bound(1, 2),
        ),
        allow([Action::Crash], bound(1, 2)),
        allow([Action::Checkpoint, Action::Purge], bound(1, 2)),
        allow([Action::FinishSnapshot], None),
    ];
    explore(&world, &allowances, true);
}

#[test]
fn every_sequence_of_the_move_of_a_single_replica() {
    let world = with_leader(partition(2, &[1]));
    let unsynced = world.all().subsets().map(|unsynced| (unsynced, u8::MAX));
    let written: Vec<_> = unsynced.collect();
    let reassign = Operation::Reassign(Set::of(&[2]));
    let allowances = [
        allow(in_any_subset(&world, reassign, &written), bound(6, 8)),
        allow(
            in_any_subset(&world, Operation::Campaign, &written[..1]),
            bound(0, 2),
        ),
        allow([Action::Crash], bound(1, 2)),
    ];
    explore(&world, &allowances, true);
}

#[test]
fn every_sequence_of_the_removal_of_a_replica_with_a_corrupt_journal() {
    let world = with_leader(partition(3, &[1, 2, 3]));
    let written = [(Set(0), u8::MAX), (Set(0), 3)];
    let reassign = Operation::Reassign(Set::of(&[1, 2]));
    let allowances = [
        allow(in_any_subset(&world, reassign, &written), Some(2)),
        allow(
            in_any_subset(&world, Operation::Recover, &written[..1]),
            bound(2, 4),
        ),
        allow([Action::Crash], Some(1)),
        allow([Action::CorruptJournal], Some(1)),
    ];
    explore(&world, &allowances, true);
}

#[test]
fn every_sequence_of_a_rebuild_beside_the_replaced_process() {
    let complete = [(Set(0), u8::MAX)];
    for wiped in [1, 3] {
        let mut world = with_leader(partition(3, &[1, 2, 3]));
        world.step((BrokerId(wiped), Action::Wipe));
        let in_any_subset = |operation| in_any_subset(&world, operation, &complete);
        let allowances = [
            allow(in_any_subset(Operation::Recover), bound(2, 3)),
            allow(in_any_subset(Operation::Propose), Some(1)),
            allow(in_any_subset(Operation::Campaign), bound(1, 2)),
            allow([Action::SwitchProcess], Some(2)),
            allow([Action::Crash], bound(0, 1)),
        ];
        explore(&world, &allowances, false);
    }
}

#[test]
fn every_sequence_of_writes_and_elections_around_an_older_copy() {
    let complete = [(Set(0), u8::MAX)];
    for (copied, defences) in [
        (1, Defences::All),
        (3, Defences::All),
        (3, Defences::TermsOnly),
    ] {
        let mut world = with_leader(partition(3, &[1, 2, 3]));
        world.defences = defences;
        world.step((BrokerId(copied), Action::TakeCopy));
        let in_any_subset = |operation| in_any_subset(&world, operation, &complete);
        let allowances = [
            allow(in_any_subset(Operation::Propose), Some(2)),
            allow(in_any_subset(Operation::Campaign), bound(1, 2)),
            allow([Action::RestoreCopy], Some(1)),
            allow([Action::Purge], bound(0, 1)),
            allow([Action::FinishSnapshot], None),
        ];
        explore(&world, &allowances, false);
    }
}

fn walk(setup: Setup, sizes: &[usize]) {
    let all = Set::first(setup.brokers).subsets();
    let targets: Vec<Set> = all.filter(|s| sizes.contains(&s.iter().count())).collect();
    let (first, walks) = (env_number("RAFT_SEED", 1), 100 * scale());
    let mut reassigned = 0;
    for seed in first..first + walks {
        let _seed = FailedSeed(seed);
        let batch = 1 + seed as usize % 3;
        let world = Walk::run(with_leader(Setup { batch, ..setup }), &targets, seed, STEPS);
        let voters = world.history.members.members.configs.iter().flatten();
        reassigned += u64::from(voters.copied().collect::<Set>() != setup.initial_voters);
    }
    assert!(reassigned * 4 > walks, "{reassigned} walks changed voters");
}

/// Prints the seed of a walk that fails.
struct FailedSeed(u64);

impl Drop for FailedSeed {
    fn drop(&mut self) {
        if std::thread::panicking() {
            eprintln!("RAFT_SEED={}", self.0);
        }
    }
}

#[test]
fn random_walks_of_a_partition() {
    walk(partition(5, &[1, 2, 3]), &[2, 3]);
}

#[test]
fn random_walks_of_a_partition_with_one_or_two_replicas() {
    walk(partition(3, &[1]), &[1, 2]);
}

#[test]
fn random_walks_of_the_metadata_group() {
    let setup = Setup {
        known: ReplicaSource::Seeds,
        ..partition(5, &[1, 2, 3])
    };
    walk(setup, &[2, 3, 4, 5]);
}

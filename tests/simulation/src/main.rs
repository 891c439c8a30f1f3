//! Deterministic simulation: several brokers in one thread, with the network, the disks and the
//! clock controlled by a seed. docs/internals/testing.md explains how to run many seeds and how to replay
//! one.
//!
//! `replication` simulates the replication layer alone; `broker` simulates whole brokers, with the
//! clients and checkers of `tidelog-jepsen`. Both use `run` (the steps of a run), `world` (the
//! hosts), `faults` (the fault schedule) and `history` (the replica invariants). `machine` and
//! `network` model a broker's machine, and `entropy` derives all randomness and time from the seed.
//! `processes` runs each seed in its own process. `link` simulates a promotion between two clusters,
//! `cancellation` drops the calls of the Rust client, and `metadata` runs the metadata group on both
//! Raft engines at once.
//!
//! `shape` draws a cluster from the seed. `formation`, `recovery`, `liveness` and `storage_faults` are each a
//! `script`, which starts and kills whole brokers as a cluster test does, and can read their `logs`.
//!
//! It is only a test, and may depend on any crate. It needs Linux, where `entropy` can replace functions
//! of the C library.

#![cfg(target_os = "linux")]

mod broker;
mod cancellation;
mod entropy;
mod faults;
mod flow;
mod formation;
mod history;
mod link;
mod liveness;
mod logs;
mod machine;
mod metadata;
mod network;
mod processes;
mod recovery;
mod replication;
mod run;
mod script;
mod shape;
mod storage_faults;
mod world;

use processes::{Environment, RunOutcome, SimulationKind, env_number, run_in_process, run_many};

/// Runs `SIMULATION_SEEDS` seeds, starting at `SIMULATION_SEED`.
#[test]
fn seeds_hold() {
    assert_seeds_pass(SimulationKind::Replication, 4);
}

/// Like [`seeds_hold`], with the metadata group alone, on both Raft engines.
#[test]
#[ignore = "run by .ci/full simulation"]
fn seeds_of_mixed_engines_hold() {
    assert_seeds_pass(SimulationKind::MixedEngines, 4);
}

/// Like [`seeds_hold`], with whole brokers.
#[test]
#[ignore = "run by .ci/run slow"]
fn seeds_of_brokers_hold() {
    assert_seeds_pass(SimulationKind::Brokers, 2);
}

/// Like [`seeds_hold`], with whole brokers and the `amqp` workload.
#[test]
#[ignore = "run by .ci/full simulation"]
fn seeds_of_queues_hold() {
    assert_seeds_pass(SimulationKind::Queues, 1);
}

/// Like [`seeds_hold`], with a promotion between two clusters.
#[test]
#[ignore = "run by .ci/full simulation"]
fn seeds_of_links_hold() {
    assert_seeds_pass(SimulationKind::Links, 2);
}

/// Like [`seeds_hold`], with programs whose calls of the client are cancelled.
#[test]
#[ignore = "run by .ci/full simulation"]
fn seeds_of_cancelled_calls_hold() {
    assert_seeds_pass(SimulationKind::Cancellation, 2);
}

/// Like [`seeds_hold`], with clusters of any shape that form and lose a broker.
#[test]
#[ignore = "run by .ci/run slow"]
fn seeds_of_shapes_hold() {
    assert_seeds_pass(SimulationKind::Shapes, 2);
}

/// Like [`seeds_hold`], with the special cases of a forced recovery in turn.
#[test]
#[ignore = "run by .ci/run slow"]
fn seeds_of_recoveries_hold() {
    assert_seeds_pass(SimulationKind::Recoveries, recovery::CASES.len() as u64);
}

/// Like [`seeds_hold`], with a forced recovery after any loss under load.
#[test]
#[ignore = "run by .ci/full simulation"]
fn seeds_of_lost_majorities_hold() {
    assert_seeds_pass(SimulationKind::LostMajorities, 2);
}

/// Like [`seeds_hold`], with a cluster that is restored from snapshots, held and released.
#[test]
#[ignore = "run by .ci/run slow"]
fn seeds_of_restores_hold() {
    assert_seeds_pass(SimulationKind::Restores, 2);
}

/// Like [`seeds_hold`], with each fault that stays in place in turn.
#[test]
#[ignore = "run by .ci/full simulation"]
fn seeds_of_lasting_faults_hold() {
    assert_seeds_pass(SimulationKind::Liveness, liveness::FAULTS.len() as u64);
}

/// Like [`seeds_hold`], with each case of faulty disks in turn.
#[test]
#[ignore = "run by .ci/full simulation"]
fn seeds_of_storage_faults_hold() {
    if storage_faults::is_available() {
        assert_seeds_pass(
            SimulationKind::StorageFaults,
            storage_faults::CASES.len() as u64,
        );
    }
}

fn assert_seeds_pass(kind: SimulationKind, default_seeds: u64) {
    let first = env_number("SIMULATION_SEED").unwrap_or(1);
    let seeds = env_number("SIMULATION_SEEDS").unwrap_or(default_seeds);
    let failed = run_many(kind, first, seeds);
    assert!(failed.is_empty(), "failed seeds: {failed:?}");
}

#[test]
#[ignore = "run by .ci/full simulation"]
fn a_seed_replays_exactly() {
    replays_exactly(SimulationKind::Replication);
}

#[test]
#[ignore = "run by .ci/full simulation"]
fn a_seed_of_brokers_replays_exactly() {
    replays_exactly(SimulationKind::Brokers);
}

#[test]
#[ignore = "run by .ci/full simulation"]
fn a_seed_of_recoveries_replays_exactly() {
    replays_exactly(SimulationKind::Recoveries);
}

#[test]
#[ignore = "run by .ci/full simulation"]
fn a_seed_of_storage_faults_replays_exactly() {
    if storage_faults::is_available() {
        replays_exactly(SimulationKind::StorageFaults);
    }
}

fn replays_exactly(kind: SimulationKind) {
    let run = |seed| match run_in_process(kind, seed, &Environment::default()) {
        RunOutcome::Passed(report) => report,
        RunOutcome::Failed(output) => panic!("seed {seed}: {output}"),
    };
    let first = run(1);
    assert_eq!(first, run(1));
    // Any other seed would do. This one is short.
    assert_ne!(first.fingerprint, run(7).fingerprint);
}

/// The simulation must detect the kind of data loss that it exists to find.
#[test]
#[ignore = "run by .ci/full simulation"]
fn disks_that_lie_about_their_syncs_are_noticed() {
    let lying = Environment { lying_disks: true };
    // Violations that report the loss of an observed or acknowledged record.
    let markers = ["was seen", "was acknowledged at", "Acknowledged"];
    let detected = |seed| match run_in_process(SimulationKind::Replication, seed, &lying) {
        RunOutcome::Passed(_) => false,
        RunOutcome::Failed(output) => markers.iter().any(|markers| output.contains(markers)),
    };
    assert!((1..=20).any(detected), "no data loss detected in 20 seeds");
}

/// Clients that read back acknowledged records must detect the loss too.
#[test]
#[ignore = "run by .ci/full simulation"]
fn clients_notice_disks_that_lie_about_their_syncs() {
    let lying = Environment { lying_disks: true };
    let markers = ["was seen", "LostWrite", "Unseen", "InconsistentOffsets"];
    let detected = |seed| match run_in_process(SimulationKind::Brokers, seed, &lying) {
        RunOutcome::Passed(_) => false,
        RunOutcome::Failed(output) => markers.iter().any(|markers| output.contains(markers)),
    };
    // Few seeds lose a record that a client has seen, so the search begins at one that is known to.
    assert!((16..=35).any(detected), "no data loss detected in 20 seeds");
}

/// The entry point of one run's process, started by [`processes`].
#[test]
#[ignore = "one seed; run by the other simulation tests"]
fn one_run() {
    processes::run_here();
}

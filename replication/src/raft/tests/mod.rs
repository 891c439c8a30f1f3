//! Randomized tests that run whole groups in one thread, driven by a seed. Messages are delayed
//! arbitrarily, connections break, disks lag, and replicas crash and keep only their durable state.

mod campaigning;
mod caught_up;
pub mod cluster;
mod conflicts;
mod leases;
pub mod node;

use super::types::Vote;
use super::{Append, Response, VoteRequest};
use crate::ids::BrokerId;
use cluster::Cluster;
use node::{Effect, Node};
use std::time::Duration;
use tokio::time::Instant;

/// Steps of a run before all faults are healed.
const STEPS: usize = 2_500;

/// Reads a number from the environment. `RAFT_SEED` and `RAFT_SEEDS` select the seeds; `RAFT_SHOW`
/// prints each step.
pub fn env_number(name: &str, default_value: u64) -> u64 {
    let value = std::env::var(name).ok();
    value.map_or(default_value, |text| text.parse().expect("a number"))
}

#[test]
fn committed_entries_survive_faults_and_healed_groups_make_progress() {
    let first = env_number("RAFT_SEED", 1);
    let mut committed = 0;
    for seed in first..first + env_number("RAFT_SEEDS", 150) {
        println!("seed {seed}");
        let mut cluster = Cluster::new(seed);
        for _ in 0..STEPS {
            cluster.step();
        }
        cluster.heal();
        committed += cluster.committed();
    }
    assert!(committed > 0);
    println!("{committed} entries committed");
}

/// The leader relies on the follower's last response, even if the follower learns of a higher term.
#[test]
fn a_follower_honours_the_lease_after_seeing_a_higher_term() {
    let now = Instant::now();
    let (leader, other) = (BrokerId(1), BrokerId(3));
    let mut node = Node::new(BrokerId(2), now, true);
    let (raft, io) = (&mut node.raft, &mut node.io);
    let vote = |term, node, committed| Vote {
        term,
        node,
        committed,
    };
    let append = Append {
        vote: vote(4, leader, true),
        prev: None,
        commit: None,
        entries: Vec::new(),
    };
    raft.append(now, append, (leader, 1), io);
    let denied = Response::Voted {
        vote: vote(7, other, false),
        last: None,
        granted: false,
    };
    raft.handle_response(now, other, 1, denied, io);
    assert_eq!(raft.term(), 7);
    for (later, expected) in [(100, false), (600, true)] {
        let request = VoteRequest {
            vote: vote(8, other, false),
            last: None,
            is_transfer: false,
            is_pre_vote: true,
        };
        let now = now + Duration::from_millis(later);
        io.effects.clear();
        raft.handle_vote_request(now, &request, (other, 3), io);
        raft.written(now, u64::MAX, io);
        let granted = io.effects.iter().any(|effect| {
            matches!(
                effect,
                Effect::Response(_, Response::Voted { granted: true, .. })
            )
        });
        assert_eq!(granted, expected, "after {later} ms");
    }
}

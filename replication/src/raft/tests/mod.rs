//! Randomized tests that run whole groups in one thread, driven by a seed. Messages are delayed
//! arbitrarily, connections break, disks lag, and replicas crash and keep only their durable state.

mod abreast;
pub mod cluster;
mod leases;
pub mod node;
mod standing;

use super::types::Vote;
use super::{Answer, Append, Ballot};
use crate::ids::BrokerId;
use cluster::Cluster;
use node::{Effect, Node};
use std::time::Duration;
use tokio::time::Instant;

/// Steps of a run before all faults are healed.
const STEPS: usize = 2_500;

/// Reads a number from the environment. `RAFT_SEED` and `RAFT_SEEDS` select the seeds; `RAFT_SHOW`
/// prints each step.
pub fn number(name: &str, otherwise: u64) -> u64 {
    let given = std::env::var(name).ok();
    given.map_or(otherwise, |text| text.parse().expect("a number"))
}

#[test]
fn what_is_committed_stays_and_mended_groups_go_on() {
    let first = number("RAFT_SEED", 1);
    let mut committed = 0;
    for seed in first..first + number("RAFT_SEEDS", 150) {
        println!("seed {seed}");
        let mut cluster = Cluster::new(seed);
        for _ in 0..STEPS {
            cluster.step();
        }
        cluster.mend();
        committed += cluster.committed();
    }
    assert!(committed > 0);
    println!("{committed} entries committed");
}

/// The leader relies on the follower's last response, even if the follower learns of a higher term.
#[test]
fn a_follower_keeps_its_promise_when_it_hears_of_a_later_term() {
    let now = Instant::now();
    let (leader, other) = (BrokerId(1), BrokerId(3));
    let mut node = Node::new(BrokerId(2), now, true);
    let (raft, hands) = (&mut node.raft, &mut node.hands);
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
    raft.append(now, append, (leader, 1), hands);
    let refused = Answer::Voted {
        vote: vote(7, other, false),
        last: None,
        granted: false,
    };
    raft.answered(now, other, 1, refused, hands);
    assert_eq!(raft.term(), 7);
    for (later, expected) in [(100, false), (600, true)] {
        let ballot = Ballot {
            vote: vote(8, other, false),
            last: None,
            as_heir: false,
            as_question: true,
        };
        let now = now + Duration::from_millis(later);
        hands.effects.clear();
        raft.asked_to_vote(now, &ballot, (other, 3), hands);
        raft.written(now, u64::MAX, hands);
        let granted = hands.effects.iter().any(|effect| {
            matches!(
                effect,
                Effect::Answer(_, Answer::Voted { granted: true, .. })
            )
        });
        assert_eq!(granted, expected, "after {later} ms");
    }
}

//! The follower's side of the broker lease.

use super::super::{Answer, Append, Ballot, LEASE};
use super::node::{Effect, Node};
use crate::ids::BrokerId;
use crate::raft::types::Vote;
use crate::transport::broker_lease::BrokerLeases;
use std::sync::Arc;
use tokio::time::Instant;

const LEADER: BrokerId = BrokerId(1);
const CANDIDATE: BrokerId = BrokerId(3);

fn grants_vote(node: &mut Node, now: Instant) -> bool {
    let ballot = Ballot {
        vote: Vote {
            term: 2,
            node: CANDIDATE,
            committed: false,
        },
        last: None,
        as_heir: false,
        as_question: true,
    };
    let hands = &mut node.hands;
    hands.effects.clear();
    node.raft.asked_to_vote(now, &ballot, (CANDIDATE, 3), hands);
    let granted = |e: &Effect| matches!(e, Effect::Answer(_, Answer::Voted { granted: true, .. }));
    hands.effects.iter().any(granted)
}

#[test]
fn a_broker_lease_delays_an_election_once_however_often_it_is_renewed() {
    let start = Instant::now();
    let leases = Arc::new(BrokerLeases::new(0));
    let mut node = Node::new(BrokerId(2), start, true);
    node.hands.leases = Some(leases.clone());
    let append = Append {
        vote: Vote {
            term: 1,
            node: LEADER,
            committed: true,
        },
        prev: None,
        commit: None,
        entries: Vec::new(),
    };
    node.raft
        .append(start, append, (LEADER, 1), &mut node.hands);
    node.sync(start, usize::MAX);
    let idle = start + 10 * LEASE;
    let generation = leases.grant(LEADER, idle);
    assert!(!grants_vote(&mut node, idle));
    assert_ne!(leases.grant(LEADER, idle + LEASE / 2), generation);
    assert!(!grants_vote(&mut node, idle + LEASE / 2));
    assert!(grants_vote(&mut node, idle + LEASE));
}

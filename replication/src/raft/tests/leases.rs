//! The follower's side of the broker lease.

use super::super::{Append, LEASE, Response, VoteRequest};
use super::node::{Effect, Node};
use crate::ids::BrokerId;
use crate::raft::types::Vote;
use crate::transport::broker_lease::BrokerLeases;
use std::sync::Arc;
use tokio::time::Instant;

const LEADER: BrokerId = BrokerId(1);
const CANDIDATE: BrokerId = BrokerId(3);

fn grants_vote(node: &mut Node, now: Instant) -> bool {
    let request = VoteRequest {
        vote: Vote {
            term: 2,
            node: CANDIDATE,
            committed: false,
        },
        last: None,
        is_transfer: false,
        is_pre_vote: true,
    };
    let io = &mut node.io;
    io.effects.clear();
    node.raft
        .handle_vote_request(now, &request, (CANDIDATE, 3), io);
    let granted = |e: &Effect| {
        matches!(
            e,
            Effect::Response(_, Response::Voted { granted: true, .. })
        )
    };
    io.effects.iter().any(granted)
}

#[test]
fn a_broker_lease_delays_an_election_once_however_often_it_is_renewed() {
    let start = Instant::now();
    let leases = Arc::new(BrokerLeases::new(0));
    let mut node = Node::new(BrokerId(2), start, true);
    node.io.leases = Some(leases.clone());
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
    node.raft.append(start, append, (LEADER, 1), &mut node.io);
    node.sync(start, usize::MAX);
    let idle = start + 10 * LEASE;
    let generation = leases.grant(LEADER, idle);
    assert!(!grants_vote(&mut node, idle));
    assert_ne!(leases.grant(LEADER, idle + LEASE / 2), generation);
    assert!(!grants_vote(&mut node, idle + LEASE / 2));
    assert!(grants_vote(&mut node, idle + LEASE));
}

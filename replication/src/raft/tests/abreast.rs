//! When a follower considers itself caught up with its leader.

use super::super::{Append, CopyOf, LEASE};
use super::node::Node;
use crate::ids::BrokerId;
use crate::raft::types::{LogId, Payload, RaftEntry, Vote};
use std::ops::Range;
use tokio::time::Instant;

const LEADER: BrokerId = BrokerId(1);

fn vote(term: u64) -> Vote {
    Vote {
        term,
        node: LEADER,
        committed: true,
    }
}

/// The leader of `term` sends `entries` of term 1, with the commit end `committed`.
fn hear(node: &mut Node, now: Instant, term: u64, entries: Range<u64>, committed: u64) {
    let id = |index| LogId { term: 1, index };
    let entry = |index| RaftEntry {
        log_id: id(index),
        payload: Payload::Blank,
    };
    let append = Append {
        vote: vote(term),
        prev: entries.start.checked_sub(1).map(id),
        commit: committed.checked_sub(1).map(id),
        entries: entries.map(entry).collect(),
    };
    node.raft.append(now, append, (LEADER, 1), &mut node.hands);
}

/// A follower that is caught up with three entries.
fn follower(now: Instant) -> Node {
    let mut node = Node::new(BrokerId(2), now, true);
    hear(&mut node, now, 1, 0..3, 3);
    assert!(!node.raft.is_abreast(2) && node.raft.is_abreast(3));
    node
}

/// Otherwise consumers would be redirected whenever their follower is the slowest of three.
#[test]
fn what_is_on_its_way_is_not_missed() {
    let now = Instant::now();
    let mut node = follower(now);
    hear(&mut node, now, 1, 3..4, 9);
    assert!(node.raft.is_abreast(3));
    let mut node = follower(now);
    hear(&mut node, now + 2 * LEASE, 1, 3..4, 3);
    assert!(node.raft.is_abreast(3), "nothing was written for a while");
}

#[test]
fn what_was_committed_while_it_heard_nothing_is_missed() {
    let now = Instant::now();
    let mut node = follower(now);
    hear(&mut node, now + LEASE, 1, 3..4, 9);
    assert!(!node.raft.is_abreast(8) && node.raft.is_abreast(9));
}

#[test]
fn a_new_leader_does_not_know_at_first_what_is_committed() {
    let now = Instant::now();
    let mut node = follower(now);
    hear(&mut node, now, 2, 3..3, 3);
    assert!(!node.raft.is_abreast(3));
}

/// If nothing more is written, the snapshot is the only message that the follower receives.
#[test]
fn a_copy_tells_what_was_missed() {
    let now = Instant::now();
    for mut node in [follower(now), Node::new(BrokerId(2), now, true)] {
        let copy = CopyOf {
            last: LogId { term: 1, index: 8 },
            members: node.raft.membership().clone(),
        };
        let (raft, hands) = (&mut node.raft, &mut node.hands);
        assert!(raft.offered(now, vote(1), &copy, (LEADER, 3), hands));
        assert!(!raft.is_abreast(8) && raft.is_abreast(9));
    }
}

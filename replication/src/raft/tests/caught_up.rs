//! When a follower considers itself caught up with its leader.

use super::super::{Append, LEASE, SnapshotMeta};
use super::node::Node;
use crate::ids::BrokerId;
use crate::raft::RaftView as _;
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
fn receive(node: &mut Node, now: Instant, term: u64, entries: Range<u64>, committed: u64) {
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
    node.raft.append(now, append, (LEADER, 1), &mut node.io);
}

/// A follower that is caught up with three entries.
fn follower(now: Instant) -> Node {
    let mut node = Node::new(BrokerId(2), now, true);
    receive(&mut node, now, 1, 0..3, 3);
    assert!(!node.raft.is_caught_up(2) && node.raft.is_caught_up(3));
    node
}

/// Otherwise consumers would be redirected whenever their follower is the slowest of three.
#[test]
fn in_flight_entries_do_not_count_as_lag() {
    let now = Instant::now();
    let mut node = follower(now);
    receive(&mut node, now, 1, 3..4, 9);
    assert!(node.raft.is_caught_up(3));
    let mut node = follower(now);
    receive(&mut node, now + 2 * LEASE, 1, 3..4, 3);
    assert!(node.raft.is_caught_up(3), "nothing was written for a while");
}

#[test]
fn entries_committed_while_out_of_contact_count_as_lag() {
    let now = Instant::now();
    let mut node = follower(now);
    receive(&mut node, now + LEASE, 1, 3..4, 9);
    assert!(!node.raft.is_caught_up(8) && node.raft.is_caught_up(9));
}

#[test]
fn a_follower_is_not_caught_up_until_its_new_leader_commits() {
    let now = Instant::now();
    let mut node = follower(now);
    receive(&mut node, now, 2, 3..3, 3);
    assert!(!node.raft.is_caught_up(3));
}

/// If nothing more is written, the snapshot is the only message that the follower receives.
#[test]
fn a_snapshot_sets_the_catch_up_target() {
    let now = Instant::now();
    for mut node in [follower(now), Node::new(BrokerId(2), now, true)] {
        let snapshot = SnapshotMeta {
            last: LogId { term: 1, index: 8 },
            members: node.raft.membership().clone(),
        };
        let (raft, io) = (&mut node.raft, &mut node.io);
        assert!(raft.handle_snapshot(now, vote(1), &snapshot, (LEADER, 3), io));
        assert!(!raft.is_caught_up(8) && raft.is_caught_up(9));
    }
}

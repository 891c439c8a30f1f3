//! A follower that meets a leader with another history.

use super::super::conflict::Conflict;
use super::super::{Append, SnapshotMeta};
use super::node::Node;
use crate::ids::BrokerId;
use crate::raft::types::{LogId, Payload, RaftEntry, Vote, log_id};
use proptest::prelude::*;
use tokio::time::Instant;

const ME: BrokerId = BrokerId(2);

fn leader(node: i32, term: u64) -> Vote {
    Vote {
        term,
        node: BrokerId(node),
        committed: true,
    }
}

fn ids(terms: &[u64]) -> Vec<LogId> {
    let ids = terms.iter().zip(0..);
    ids.map(|(term, index)| log_id(*term, index)).collect()
}

/// The leader with `vote` sends the entries of `log` from `from` on, and commits all but `pending`.
fn receive(node: &mut Node, vote: Vote, log: &[LogId], from: usize, pending: usize) {
    let entry = |id: &LogId| RaftEntry {
        log_id: *id,
        payload: Payload::Blank,
    };
    let append = Append {
        vote,
        prev: log[..from].last().copied(),
        commit: log[..log.len() - pending].last().copied(),
        entries: log[from..].iter().map(entry).collect(),
    };
    let (now, from) = (Instant::now(), (vote.node, 1));
    node.raft.append(now, append, from, &mut node.io);
    while node.next_to_apply().is_some() {}
}

/// A follower of broker 1 that has committed and purged all entries but `pending`.
fn follower(terms: &[u64], pending: usize) -> Node {
    let mut node = Node::new(ME, Instant::now(), true);
    let vote = leader(1, terms[terms.len() - 1]);
    receive(&mut node, vote, &ids(terms), 0, pending);
    node.purge(0);
    node
}

proptest! {
    /// The two logs share a prefix, and each continues with terms of its own.
    #[test]
    fn a_conflict_is_reported_exactly_if_the_leader_lacks_a_committed_entry(
        shared in 1..4_usize,
        mut own in prop::collection::vec(1..5_u64, 0..5),
        mut theirs in prop::collection::vec(1..5_u64, 0..5),
        pending in 0..5_usize,
        has_committed: bool,
    ) {
        own.sort_unstable();
        theirs.sort_unstable();
        let pending = pending.min(own.len());
        let prefix = || std::iter::repeat_n(1, shared);
        let own: Vec<u64> = prefix().chain(own.iter().map(|term| 2 * term)).collect();
        let theirs = prefix().chain(theirs.iter().map(|term| 2 * term + 1));
        let theirs = ids(&Vec::from_iter(theirs.chain([11])));
        let mut node = follower(&own, pending);
        let before = node.raft.last();
        let uncommitted = if has_committed { 0 } else { theirs.len() };
        // The leader probes backwards until the follower accepts or reports a conflict.
        for from in (0..=theirs.len()).rev() {
            if node.io.conflict.is_none() {
                receive(&mut node, leader(3, 11), &theirs, from, uncommitted);
            }
        }
        let is_lacking = own.len() - pending > shared;
        prop_assert_eq!(node.io.conflict.is_some(), is_lacking);
        let expected = if is_lacking { before } else { theirs.last().copied() };
        prop_assert_eq!(node.raft.last(), expected);
    }
}

#[test]
fn the_commit_of_a_heartbeat_reveals_a_conflict() {
    let mut node = follower(&[1, 1, 1], 0);
    let append = Append {
        vote: leader(3, 2),
        prev: None,
        commit: Some(log_id(2, 1)),
        entries: Vec::new(),
    };
    let from = (BrokerId(3), 1);
    node.raft.append(Instant::now(), append, from, &mut node.io);
    assert!(matches!(node.io.conflict, Some(Conflict::Entries { .. })));
    assert_eq!(node.raft.vote, leader(1, 1));
}

#[test]
fn a_stale_leader_is_no_conflict() {
    let mut node = follower(&[1, 3, 3], 0);
    receive(&mut node, leader(3, 2), &ids(&[1, 2, 2, 2]), 1, 3);
    assert_eq!(node.io.conflict, None);
}

#[test]
fn a_snapshot_of_another_history_is_not_installed() {
    let cases = [
        (log_id(4, 1), None, true),
        (log_id(4, 2), None, true),
        (log_id(2, 9), None, true),
        (log_id(4, 9), Some(log_id(2, 5)), true),
        (log_id(4, 9), Some(log_id(3, 5)), false),
    ];
    for (last, membership, is_conflict) in cases {
        let mut node = follower(&[1, 3, 3], 0);
        let mut members = node.io.members.clone();
        members.log_id = membership;
        let (raft, io) = (&mut node.raft, &mut node.io);
        let (snapshot, from) = (SnapshotMeta { last, members }, (BrokerId(3), 1));
        let installs = raft.handle_snapshot(Instant::now(), leader(3, 4), &snapshot, from, io);
        let outcome = (io.conflict.is_some(), installs);
        assert_eq!(outcome, (is_conflict, !is_conflict), "{snapshot:?}");
    }
}

#[test]
fn a_second_leader_of_a_term_is_a_conflict_also_for_the_first_after_its_restart() {
    let log = ids(&[1, 2]);
    let mut former_leader = follower(&[1, 2], 2);
    former_leader.sync(Instant::now(), usize::MAX);
    former_leader.io.durable.vote = Some(leader(ME.0, 2));
    let former_leader = former_leader.crash(Instant::now(), |_| 0);
    for (mut node, known) in [(follower(&[1, 2], 0), BrokerId(1)), (former_leader, ME)] {
        receive(&mut node, leader(3, 2), &log, 2, 0);
        let (leader, term) = (BrokerId(3), 2);
        assert_eq!(
            node.io.conflict,
            Some(Conflict::Leaders {
                leader,
                known,
                term
            })
        );
    }
}

//! Sequences of faults that each need a particular rule of the core.

use super::action::Action::{Checkpoint, CorruptJournal, Crash, FinishSnapshot, Purge, Recreate};
use super::action::Operation::{Campaign, Propose, Recover, Replicate, Transfer};
use super::action::Set;
use super::partition;
use super::script::{ELECTED, Script, with};
use super::world::Setup;
use crate::group::guard::Phase;
use crate::group::survey::ReplicaSource;
use crate::ids::BrokerId;
use crate::raft::configuration::Change;
use crate::raft::leader::ProposalRejection;
use crate::raft::types::log_id;

/// Figure 8 of the Raft paper.
#[test]
fn an_entry_of_an_earlier_term_is_not_committed_by_counting_replicas() {
    let mut s = Script::new(partition(3, &[1, 2, 3]));
    s.run(1, Propose, with(&[]));
    s.act(1, Crash);
    s.elect(3, with(&[2]).hops(ELECTED));
    s.run(1, Campaign, with(&[2]));
    s.run(1, Campaign, with(&[2]).hops(ELECTED + 4));
    assert_eq!(
        s.raft(1).followers()[0].matched,
        3,
        "two of three replicas have the entry"
    );
    assert!(s.raft(1).committed() < 3);
    s.assert_progress_without(&[1]);
}

#[test]
fn a_longer_log_of_an_earlier_term_wins_no_vote() {
    let mut s = Script::new(partition(3, &[1, 2, 3]));
    for _ in 0..3 {
        s.run(1, Propose, with(&[]));
    }
    s.act(1, Crash);
    s.elect(2, with(&[3]));
    assert!(s.raft(1).end() > s.raft(3).end());
    for _ in 0..2 {
        s.run(1, Campaign, with(&[3]));
    }
    assert!(!s.raft(1).is_leader());
}

#[test]
fn a_joint_membership_needs_the_votes_of_both_majorities() {
    let mut s = Script::new(partition(5, &[1, 2, 3]));
    s.reassign(1, &[1, 4, 5], 1, with(&[2, 3, 4, 5]));
    s.reassign(1, &[1, 4, 5], 1, with(&[4, 5]));
    assert_eq!(s.voters(4).len(), 2);
    s.act(1, Crash);
    s.run(4, Campaign, with(&[1, 5]));
    s.run(1, Campaign, with(&[2, 3]));
    assert!(!s.raft(4).is_leader() && !s.raft(1).is_leader());
    s.assert_progress_without(&[]);
}

#[test]
fn a_truncated_membership_is_discarded() {
    let mut s = Script::new(partition(4, &[1, 2, 3]));
    s.reassign(1, &[1, 2, 4], 1, with(&[]));
    assert_eq!(s.raft(1).members().nodes.len(), 4);
    s.elect(2, with(&[3]));
    s.run(2, Replicate, with(&[1]));
    assert_eq!(s.raft(1).members().nodes.len(), 3);
}

#[test]
fn a_leader_that_crashes_before_the_final_membership_is_durable_is_elected_again() {
    let mut s = Script::new(partition(2, &[1]));
    s.reassign(1, &[2], 4, with(&[2]));
    assert!(s.raft(2).is_leader());
    s.reassign(2, &[2], 1, with(&[1]));
    s.reassign(2, &[2], 1, with(&[1]).unsynced(&[2]));
    assert_eq!(s.voters(2), [Set::of(&[2])]);
    s.act(2, Crash);
    assert_eq!(s.voters(2).len(), 2);
    s.assert_progress_without(&[]);
}

#[test]
fn removed_voters_do_not_block_the_election_after_a_crash() {
    let mut s = Script::new(partition(5, &[1, 2, 3]));
    let all = with(&[2, 3, 4, 5]);
    s.reassign(1, &[1, 4, 5], 2, all);
    s.reassign(1, &[1, 4, 5], 1, all.unsynced(&[1, 4, 5]));
    assert_eq!(s.voters(1), [Set::of(&[1, 4, 5])]);
    for id in [1, 4, 5] {
        s.act(id, Crash);
    }
    s.assert_progress_without(&[]);
}

#[test]
fn a_leader_does_not_remove_itself() {
    let mut s = Script::new(partition(2, &[1, 2]));
    let change = Change::Voters([BrokerId(2)].into());
    s.world.change_members(BrokerId(1), &change);
    s.run(1, Replicate, with(&[2]));
    s.world.with(BrokerId(1), |node, now| {
        let changed = node.raft.change_members(now, &change, &mut node.io);
        assert_eq!(changed, Err(ProposalRejection::RemovesLeader));
    });
}

#[test]
fn a_membership_waits_for_the_previous_one_and_for_an_entry_of_the_leader() {
    let mut s = Script::new(partition(5, &[1, 2, 3]));
    s.reassign(1, &[1, 2, 4], 1, with(&[]));
    s.reassign(1, &[1, 2, 5], 1, with(&[]));
    assert_eq!(s.raft(1).members().nodes.len(), 4);
    s.elect(2, with(&[3]).hops(ELECTED));
    s.reassign(2, &[1, 2, 5], 1, with(&[]));
    assert_eq!(s.raft(2).members().nodes.len(), 3);
}

#[test]
fn a_learner_that_missed_its_promotion_votes_while_the_old_leader_is_dead() {
    let mut s = Script::new(partition(4, &[1, 2, 3]));
    s.reassign(1, &[1, 2, 4], 1, with(&[2, 3, 4]));
    s.reassign(1, &[1, 2, 4], 1, with(&[2, 3, 4]).unsynced(&[4]));
    s.act(4, Crash);
    assert_eq!((s.voters(2).len(), s.voters(4).len()), (2, 1));
    s.assert_progress_without(&[1]);
}

#[test]
fn a_conflicting_snapshot_keeps_the_entries_before_the_conflict() {
    let mut s = Script::new(partition(4, &[1, 2, 3]));
    s.reassign(1, &[1, 3, 4], 3, with(&[3, 4]));
    s.run(1, Transfer(BrokerId(3)), with(&[3, 4]));
    s.run(3, Propose, with(&[]));
    s.act(3, Crash);
    s.elect(1, with(&[4]));
    s.act(1, Purge);
    s.run(1, Replicate, with(&[3]));
    assert!(s.has_snapshot(3));
    assert_eq!(s.voters(3), [Set::of(&[1, 3, 4])]);
    s.run(2, Campaign, with(&[3]));
    assert!(!s.raft(2).is_leader());
}

#[test]
fn a_snapshot_keeps_every_membership_after_it() {
    let mut s = Script::new(partition(5, &[1, 2, 3]));
    let all = with(&[2, 3, 4, 5]);
    s.reassign(1, &[1, 3, 4], 1, all);
    s.act(4, Checkpoint);
    s.reassign(1, &[1, 3, 4], 1, all);
    s.reassign(1, &[1, 3, 4], 1, with(&[3, 4]).unsynced(&[4]));
    assert_eq!(s.voters(3), [Set::of(&[1, 3, 4])]);
    s.act(3, Crash);
    let older = s.world.node(BrokerId(4)).io.durable.checkpoint.clone();
    let older = older.expect("a checkpoint");
    s.world.with(BrokerId(3), |node, now| {
        let (vote, io) = (node.raft.vote, &mut node.io);
        assert!(
            node.raft
                .handle_snapshot(now, vote, &older, (BrokerId(1), 0), io)
        );
        node.install_snapshot(now, older);
        // The final membership was never committed.
        let end = node.raft.end() - 1;
        node.raft.truncate(end, &mut node.io);
    });
    assert_eq!(s.voters(3), [Set::of(&[1, 2, 3]), Set::of(&[1, 3, 4])]);
}

#[test]
fn a_restarted_replica_applies_only_a_committed_entry_that_it_has() {
    let mut s = Script::new(partition(2, &[1, 2]));
    s.run(1, Propose, with(&[2]));
    let committed = s.raft(1).last().expect("an entry");
    s.run(1, Propose, with(&[]));
    s.act(1, Crash);
    let mut applied_after = |id, term| {
        s.world
            .with(BrokerId(1), |node, _| node.raft.learn_commit(id, term));
        s.world.node(BrokerId(1)).io.applied
    };
    let of_another_term = log_id(committed.term + 1, committed.index + 1);
    assert_eq!(applied_after(of_another_term, committed.term), None);
    assert_eq!(applied_after(committed, committed.term + 1), None);
    assert_eq!(applied_after(committed, committed.term), Some(committed));
}

#[test]
fn a_short_conflict_needs_no_snapshot() {
    let mut s = Script::new(partition(3, &[1, 2, 3]));
    for _ in 0..20 {
        s.run(1, Propose, with(&[2, 3]));
    }
    for _ in 0..5 {
        s.run(1, Propose, with(&[]));
    }
    s.act(2, Purge);
    s.elect(2, with(&[3]));
    s.run(2, Propose, with(&[3]));
    s.act(2, Crash);
    s.elect(2, with(&[3]));
    s.act(3, Purge);
    s.run(2, Propose, with(&[3]));
    // A leader whose log starts shortly before the conflict, and that knows nothing of broker 1.
    s.world.with(BrokerId(2), |node, _| node.purge(5));
    s.run(2, Replicate, with(&[1]));
    assert!(!s.has_snapshot(1));
    assert_eq!(s.raft(1).last(), s.raft(2).last());
}

/// Broker 3 is removed and added again while broker 2 keeps the first membership.
fn with_broker_3_added_again(mut s: Script, leader: i32) -> Script {
    s.reassign(leader, &[1, 4, 5], 3, with(&[1, 3, 4, 5]));
    s.act(3, Recreate);
    s.reassign(leader, &[1, 3, 4], 1, with(&[1, 4, 5]));
    s
}

#[test]
fn a_replica_that_is_added_again_does_not_vote_by_an_old_membership() {
    let mut s = with_broker_3_added_again(Script::new(partition(5, &[1, 2, 3])), 1);
    s.run(3, Recover, with(&[1, 4, 5]).hops(0));
    s.replicate_first_entry(1, 3);
    assert_eq!(s.voters(3), [Set::of(&[1, 2, 3])]);
    s.act(3, Crash);
    s.run(2, Campaign, with(&[3]));
    assert!(!s.raft(2).is_leader());
    s.assert_progress_without(&[2]);
}

#[test]
fn a_replica_that_is_added_again_does_not_follow_a_stale_leader() {
    let mut s = Script::new(partition(5, &[1, 2, 3]));
    s.run(1, Transfer(BrokerId(2)), with(&[2, 3]));
    s.elect(1, with(&[3]));
    let mut s = with_broker_3_added_again(s, 1);
    let committed = s.raft(2).committed();
    s.run(2, Propose, with(&[3]));
    s.run(3, Recover, with(&[1, 4, 5]).hops(0));
    s.run(2, Propose, with(&[3]));
    assert_eq!((s.raft(2).committed(), s.raft(3).end()), (committed, 0));
}

#[test]
fn a_lost_seed_waits_for_the_voters_that_joined_later() {
    let mut s = Script::new(Setup {
        known: ReplicaSource::Seeds,
        ..partition(5, &[1, 2, 3])
    });
    s.reassign(1, &[1, 2, 3, 4, 5], 3, with(&[2, 3, 4, 5]));
    s.run(1, Propose, with(&[4, 5]));
    s.act(1, CorruptJournal);
    for _ in 0..4 {
        s.run(1, Recover, with(&[2, 3]));
    }
    assert_eq!(s.phase(1), Phase::Lost);
    s.assert_progress_without(&[]);
}

/// Found by jepsen, seed 48101.
#[test]
fn a_rebuild_does_not_wait_for_a_replica_whose_removal_is_committed() {
    for known in [ReplicaSource::Replicas, ReplicaSource::Seeds] {
        let mut s = Script::new(Setup {
            known,
            ..partition(3, &[1, 2, 3])
        });
        s.reassign(1, &[1, 2], 2, with(&[2, 3]));
        assert!(s.raft(1).members_are_committed());
        s.act(2, Crash);
        assert_eq!(s.voters(2), [Set::of(&[1, 2])]);
        assert!(!s.raft(2).members_are_committed());
        s.act(1, CorruptJournal);
        s.assert_progress_without(&[3]);
    }
}

#[test]
fn a_candidate_passes_a_term_that_only_a_learner_has_reported() {
    let mut s = Script::new(partition(3, &[1, 2]));
    s.reassign(1, &[1, 2, 3], 1, with(&[2, 3]));
    s.act(1, Crash);
    s.world.with(BrokerId(3), |node, _| {
        node.raft.advance_term(3, &mut node.io);
    });
    s.act(2, CorruptJournal);
    s.assert_progress_without(&[]);
}

#[test]
fn a_rebuilt_replica_with_the_longest_log_and_an_earlier_term_is_elected() {
    let mut s = Script::new(partition(2, &[1, 2]));
    s.run(1, Propose, with(&[]));
    s.world.with(BrokerId(2), |node, _| {
        node.raft.advance_term(2, &mut node.io);
    });
    s.act(1, Crash);
    let replica = s.world.replica_mut(BrokerId(1));
    replica.recovery.restart_with_marker(&replica.node);
    s.assert_progress_without(&[]);
}

#[test]
fn a_lost_replica_votes_although_an_entry_that_it_heard_of_was_never_durable() {
    let mut s = Script::new(partition(2, &[1, 2]));
    s.run(1, Propose, with(&[]).unsynced(&[1]));
    s.act(2, CorruptJournal);
    while s.phase(2) == Phase::Lost {
        s.run(2, Recover, with(&[1]).unsynced(&[1]).hops(0));
    }
    s.act(1, Crash);
    s.assert_progress_without(&[]);
}

#[test]
fn a_rebuild_ends_although_its_leader_is_transferring_to_it() {
    let mut s = Script::new(partition(2, &[1, 2]));
    s.act(1, Purge);
    s.act(2, CorruptJournal);
    s.run(1, Transfer(BrokerId(2)), with(&[2]));
    while !s.has_snapshot(2) {
        s.run(2, Recover, with(&[1]));
    }
    s.act(2, FinishSnapshot);
    s.assert_progress_without(&[]);
}

/// Found by jepsen, seed 1.
#[test]
fn a_lost_replica_elects_no_stale_log_while_its_snapshot_becomes_durable() {
    let mut s = Script::new(partition(3, &[1, 2, 3]));
    s.run(1, Propose, with(&[2]));
    s.act(1, Purge);
    s.act(2, CorruptJournal);
    while s.phase(2) == Phase::Lost {
        s.run(2, Recover, with(&[1, 3]).hops(0));
    }
    s.run(2, Recover, with(&[1]));
    assert!(s.has_snapshot(2) && s.raft(3).end() < s.raft(1).committed());
    s.run(3, Campaign, with(&[2]));
    assert!(!s.raft(3).is_leader() && s.phase(2).is_lost());
    s.act(2, FinishSnapshot);
    assert_eq!(s.phase(2), Phase::Member);
    s.assert_progress_without(&[]);
}

#[test]
fn a_rebuild_ends_although_the_entries_that_its_first_leader_named_are_truncated() {
    let mut s = Script::new(partition(3, &[1, 2, 3]));
    s.act(3, CorruptJournal);
    while s.phase(3) == Phase::Lost {
        s.run(3, Recover, with(&[1, 2]).hops(0));
    }
    for _ in 0..5 {
        s.run(1, Propose, with(&[]));
    }
    s.run(3, Recover, with(&[1, 2]).hops(2).unsynced(&[2]));
    s.act(2, Crash);
    s.elect(2, with(&[3]));
    s.run(2, Replicate, with(&[1, 3]));
    assert!(s.phase(3).is_lost());
    s.run(3, Recover, with(&[1, 2]));
    assert_eq!(s.phase(3), Phase::Member);
}

#[test]
fn a_replica_that_replaces_a_voter_does_not_vote_after_an_interrupted_rebuild() {
    let mut s = Script::new(partition(3, &[1, 2, 3]));
    for _ in 0..5 {
        s.run(1, Propose, with(&[3]));
    }
    let now = s.world.now;
    s.world.replica_mut(BrokerId(3)).recreate(now);
    while s.phase(3).needs_survey() {
        s.run(3, Recover, with(&[1, 2]).hops(0));
    }
    s.replicate_first_entry(1, 3);
    s.act(3, Crash);
    s.run(2, Campaign, with(&[3]));
    assert!(!s.raft(2).is_leader());
    s.assert_progress_without(&[]);
}

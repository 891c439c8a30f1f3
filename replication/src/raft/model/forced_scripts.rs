//! States from which a forced recovery must choose the right log. Every recovery also checks the
//! claims of its choice; see `forced`.

use super::action::Action::{CorruptJournal, Crash, Purge};
use super::action::Operation::{Propose, Recover, Replicate};
use super::action::Set;
use super::forced::Stop;
use super::partition;
use super::script::{ELECTED, Script, with};
use crate::group::guard::Phase;
use crate::raft::forced::Choice;

impl Script {
    fn force(&self, lost: &[i32]) -> Choice {
        self.world.check_forced_recovery(Set::of(lost), Stop::Crash);
        self.world.check_forced_recovery(Set::of(lost), Stop::Close)
    }

    fn chosen(&self, lost: &[i32]) -> Option<i32> {
        self.force(lost).best.map(|(broker, _)| broker.0)
    }
}

/// Broker 5 has the greatest log, and lacks an entry that broker 2 has applied.
#[test]
fn the_survivors_of_figure_8() {
    let mut s = Script::new(partition(5, &[1, 2, 3, 4, 5]));
    s.run(1, Propose, with(&[]));
    let end = s.raft(1).end();
    s.elect(5, with(&[3, 4]).hops(ELECTED));
    s.act(1, Crash);
    s.elect(1, with(&[3, 4]));
    // Broker 2 receives the entry of the first term as committed, and not the one that commits it.
    let before = s.world.clone();
    for hops in 1..10 {
        if s.raft(2).committed() < end {
            s.world = before.clone();
            s.run(1, Replicate, with(&[2]).hops(hops));
        }
    }
    assert_eq!((s.raft(2).committed(), s.raft(2).end()), (end, end));
    assert!(s.raft(5).last() > s.raft(2).last());
    assert_eq!(s.chosen(&[1, 3, 4]), Some(2));
}

#[test]
fn a_learner_with_the_best_log_is_chosen() {
    let mut s = Script::new(partition(4, &[1, 2, 3]));
    s.reassign(1, &[1, 2, 3, 4], 1, with(&[2, 4]));
    s.run(1, Propose, with(&[2, 4]));
    assert!(!s.raft(4).members().is_voter(crate::ids::BrokerId(4)));
    assert_eq!(s.chosen(&[1, 2]), Some(4));
}

#[test]
fn a_rebuilding_survivor_counts_for_no_majority_but_its_log_may_be_the_best() {
    let mut s = Script::new(partition(3, &[1, 2, 3]));
    s.run(1, Propose, with(&[2]));
    s.act(2, CorruptJournal);
    let choice = s.force(&[1]);
    assert!(!choice.has_majority && !choice.is_lossless);
    while s.phase(2) == Phase::Lost {
        s.run(2, Recover, with(&[1, 3]).hops(0));
    }
    s.run(1, Replicate, with(&[2]));
    assert_eq!(s.chosen(&[1]), Some(2));
}

#[test]
fn a_survivor_that_is_installing_a_snapshot_continues_from_its_earlier_state() {
    let mut s = Script::new(partition(3, &[1, 2, 3]));
    s.run(1, Propose, with(&[2]));
    s.run(1, Propose, with(&[2]));
    s.act(1, Purge);
    s.run(1, Replicate, with(&[3]));
    assert!(s.has_snapshot(3));
    assert_eq!(
        s.force(&[1, 2]).best.map(|(_, end)| end),
        Some(s.raft(3).end())
    );
}

#[test]
fn a_joint_membership_is_forced_if_one_of_its_sets_is_lost() {
    let mut s = Script::new(partition(5, &[1, 2, 3]));
    s.reassign(1, &[1, 4, 5], 2, with(&[2, 3, 4, 5]));
    assert_eq!(s.voters(2).len(), 2);
    for lost in [[4, 5], [2, 3]] {
        assert!(!s.force(&lost).has_majority);
    }
    assert!(s.force(&[3, 5]).has_majority);
}

/// Brokers 2 and 3 are a majority of the only membership that they know.
#[test]
fn survivors_with_a_stale_membership_elect_no_leader() {
    let mut s = Script::new(partition(5, &[1, 2, 3]));
    s.reassign(1, &[1, 4, 5], 1, with(&[2, 3, 4, 5]));
    s.reassign(1, &[1, 4, 5], 1, with(&[4, 5]));
    assert_eq!((s.voters(2).len(), s.voters(4).len()), (1, 2));
    assert!(!s.force(&[1, 5]).has_majority);
    assert_eq!(s.chosen(&[1, 5]), Some(4));
}

#[test]
fn the_new_term_is_above_those_that_only_the_lost_brokers_know() {
    let mut s = Script::new(partition(3, &[1, 2, 3]));
    for (leader, next) in [(1, 2), (2, 1), (1, 2)] {
        s.act(leader, Crash);
        s.elect(next, with(&[1, 2]));
    }
    assert!(s.raft(2).term() > s.raft(3).term() + 1);
    assert_eq!(s.chosen(&[1, 2]), Some(3));
}

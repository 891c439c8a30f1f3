//! Sequences in which a broker returns with an empty data directory.

use super::action::Action::{CorruptJournal, Crash, SwitchProcess, Wipe};
use super::action::Operation::{Campaign, Propose, Recover};
use super::action::{Scope, Set};
use super::partition;
use super::script::{Script, with};
use super::world::Setup;
use crate::group::guard::Phase;
use crate::group::survey::ReplicaSource;
use crate::ids::BrokerId;

impl Script {
    /// Completes the survey of a lost replica, which receives no entries meanwhile.
    fn survey(&mut self, id: i32, scope: Scope) {
        while self.phase(id) == Phase::Lost {
            self.run(id, Recover, scope.hops(0));
        }
    }

    fn assert_survey_waits(&mut self, id: i32, scope: Scope) {
        for _ in 0..4 {
            self.run(id, Recover, scope);
        }
        assert_eq!(self.phase(id), Phase::Lost);
    }

    /// Whether `leader` commits a new entry in `scope`.
    fn commits(&mut self, leader: i32, scope: Scope) -> bool {
        self.run(leader, Propose, scope);
        self.raft(leader).committed() == self.raft(leader).end()
    }
}

fn metadata_group(brokers: i32, seeds: &[i32]) -> Setup {
    Setup {
        known: ReplicaSource::Seeds,
        ..partition(brokers, seeds)
    }
}

/// Without the fence, brokers 2 and 3 would elect a log that lacks the entry.
#[test]
fn the_old_process_acknowledges_nothing_after_the_survey() {
    for restarts in [false, true] {
        let mut s = Script::new(partition(3, &[1, 2, 3]));
        s.act(3, Wipe);
        s.survey(3, with(&[1, 2]));
        s.act(3, SwitchProcess);
        if restarts {
            s.act(1, Crash);
            s.elect(1, with(&[2]));
        }
        assert!(!s.commits(1, with(&[3])));
        s.act(3, SwitchProcess);
        s.act(1, Crash);
        s.elect(2, with(&[3]));
        s.assert_progress_without(&[]);
    }
}

#[test]
fn an_entry_that_the_old_process_acknowledged_during_the_survey_is_kept() {
    let mut s = Script::new(partition(3, &[1, 2, 3]));
    s.act(3, Wipe);
    s.assert_survey_waits(3, with(&[2]));
    s.act(3, SwitchProcess);
    assert!(s.commits(1, with(&[3])));
    s.act(3, SwitchProcess);
    s.survey(3, with(&[1, 2]));
    s.act(1, Crash);
    for _ in 0..2 {
        s.run(2, Campaign, with(&[3]));
    }
    assert!(!s.raft(2).is_leader());
    s.assert_progress_without(&[]);
}

#[test]
fn an_old_process_that_leads_commits_nothing_after_the_survey() {
    let mut s = Script::new(partition(3, &[1, 2, 3]));
    s.act(1, Wipe);
    s.survey(1, with(&[2, 3]));
    s.act(1, SwitchProcess);
    assert!(!s.commits(1, with(&[2, 3])));
    s.assert_progress_without(&[]);
}

/// If the new broker 3 asked only 1, 2 and 4, it could vote for 2 in the term in which the old one
/// has voted for 5.
#[test]
fn a_majority_of_responses_does_not_end_the_survey() {
    let mut s = Script::new(partition(5, &[1, 2, 3, 4, 5]));
    s.act(1, Crash);
    s.act(3, Wipe);
    s.act(3, SwitchProcess);
    // The pre-vote succeeds, and the vote requests are in flight.
    s.run(5, Campaign, with(&[3, 4]).hops(2));
    let term = s.raft(5).term();
    assert!(term > s.raft(4).term());
    s.act(3, SwitchProcess);
    s.assert_survey_waits(3, with(&[1, 2, 4]));
    s.survey(3, with(&[1, 2, 4, 5]));
    assert!(matches!(s.phase(3), Phase::CatchingUp(bounds) if bounds.term == term));
    s.assert_progress_without(&[]);
}

#[test]
fn a_second_new_directory_fences_the_first_during_its_rebuild() {
    let mut s = Script::new(partition(3, &[1, 2, 3]));
    s.act(3, Wipe);
    s.survey(3, with(&[1, 2]));
    assert!(s.commits(1, with(&[3])));
    s.act(3, Wipe);
    s.survey(3, with(&[1, 2]));
    s.act(3, SwitchProcess);
    assert!(!s.commits(1, with(&[3])));
    s.assert_progress_without(&[]);
}

#[test]
fn either_of_two_voters_is_rebuilt_from_the_other() {
    for wiped in [1, 2] {
        let mut s = Script::new(metadata_group(2, &[1, 2]));
        assert!(s.commits(1, with(&[2])));
        s.act(wiped, Wipe);
        s.act(3 - wiped, Crash);
        s.assert_progress_without(&[]);
    }
}

#[test]
fn a_second_of_three_is_not_admitted_so_that_its_disk_can_return() {
    let mut s = Script::new(partition(3, &[1, 2, 3]));
    assert!(s.commits(1, with(&[2])));
    s.act(1, Wipe);
    assert!(!s.world.enables((BrokerId(2), Wipe)));
    s.assert_survey_waits(1, with(&[3]));
    s.act(2, Crash);
    s.assert_progress_without(&[]);
}

#[test]
fn two_lost_replicas_of_three_elect_no_log_that_lacks_their_entry() {
    let mut s = Script::new(partition(3, &[1, 2, 3]));
    assert!(s.commits(1, with(&[2])));
    s.act(1, Wipe);
    s.survey(1, with(&[2, 3]));
    s.act(2, CorruptJournal);
    s.assert_survey_waits(2, with(&[1, 3]));
    s.run(3, Campaign, with(&[1, 2]));
    assert!(!s.raft(3).is_leader());
}

#[test]
fn the_survey_ends_once_a_dead_voter_of_five_is_removed() {
    for setup in [partition, metadata_group] {
        let mut s = Script::new(setup(5, &[1, 2, 3, 4, 5]));
        let alive = with(&[1, 2, 3, 4]);
        s.act(4, Wipe);
        s.assert_survey_waits(4, alive);
        s.reassign(1, &[1, 2, 3, 4], 3, alive);
        s.survey(4, alive);
        s.assert_progress_without(&[5]);
    }
}

#[test]
fn a_former_seed_is_rebuilt_from_the_voters_at_its_admission() {
    let mut s = Script::new(metadata_group(5, &[1, 2, 3]));
    s.reassign(1, &[1, 4, 5], 3, with(&[2, 3, 4, 5]));
    assert_eq!(s.voters(1), [Set::of(&[1, 4, 5])]);
    s.act(1, Wipe);
    s.survey(1, with(&[4, 5]));
    s.assert_progress_without(&[2, 3]);
}

#[test]
fn any_member_of_a_joint_membership_is_rebuilt() {
    for wiped in 1..=5 {
        let mut s = Script::new(partition(5, &[1, 2, 3]));
        s.reassign(1, &[1, 4, 5], 2, with(&[2, 3, 4, 5]));
        assert_eq!(s.voters(1).len(), 2);
        s.act(wiped, Wipe);
        s.assert_progress_without(&[]);
    }
}

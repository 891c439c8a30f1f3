//! Sequences in which a broker is restarted on an older copy of its data directory.

use super::action::Action::{
    CorruptJournal, Crash, FinishSnapshot, Purge, RestoreCopy, TakeCopy, Wipe,
};
use super::action::Operation::{Campaign, Propose, Replicate};
use super::action::Set;
use super::copies::Defences;
use super::partition;
use super::script::{Script, with};
use crate::ids::BrokerId;

impl Script {
    fn reported(&self) -> Set {
        self.world.fork().expect("a fork").reported
    }
}

/// Brokers 1 and 3 commit two records while broker 2 is down. Then broker 3 gets its older copy.
fn restored(defences: Defences) -> Script {
    let mut s = Script::new(partition(3, &[1, 2, 3]));
    s.world.defences = defences;
    s.act(3, TakeCopy);
    s.run(1, Propose, with(&[3]));
    s.run(1, Propose, with(&[3]));
    s.act(3, RestoreCopy);
    s
}

/// Then brokers 2 and 3 commit other records while broker 1 is unreachable.
fn split(defences: Defences) -> Script {
    let mut s = restored(defences);
    s.elect(2, with(&[3]));
    for _ in 0..3 {
        s.run(2, Propose, with(&[3]));
    }
    assert!(!s.world.agree(BrokerId(1), BrokerId(2)));
    s
}

#[test]
fn without_detection_the_split_lasts() {
    assert!(
        !split(Defences::None)
            .world
            .reaches_one_history_or_a_report()
    );
}

#[test]
fn the_returning_witness_reports_the_split() {
    for defences in [Defences::All, Defences::TermsOnly] {
        let mut s = split(defences);
        s.run(2, Replicate, with(&[1, 3]));
        assert_eq!(s.reported(), Set::of(&[1]));
    }
}

#[test]
fn the_leader_epochs_of_a_snapshot_reveal_the_split() {
    let mut s = split(Defences::TermsOnly);
    s.act(2, Crash);
    s.elect(2, with(&[3]));
    s.act(2, Purge);
    s.run(2, Replicate, with(&[1, 3]));
    assert_eq!(s.reported(), Set(0));
    s.act(1, FinishSnapshot);
    assert_eq!(s.reported(), Set::of(&[1]));
}

#[test]
fn only_the_timelines_reveal_that_the_copy_has_led_a_term_twice() {
    for (defences, is_revealed) in [(Defences::All, true), (Defences::TermsOnly, false)] {
        let mut s = Script::new(partition(3, &[1, 2, 3]));
        s.world.defences = defences;
        s.act(3, TakeCopy);
        s.act(1, Crash);
        s.elect(3, with(&[1]));
        s.run(3, Propose, with(&[1]));
        s.act(3, RestoreCopy);
        s.elect(3, with(&[2]));
        s.run(3, Propose, with(&[2]));
        assert_eq!(s.world.reaches_one_history_or_a_report(), is_revealed);
    }
}

#[test]
fn a_copy_that_reaches_a_witness_elects_no_leader_and_is_rebuilt() {
    let mut s = restored(Defences::All);
    s.act(1, Crash);
    s.run(2, Campaign, with(&[1, 3]));
    assert!(s.world.is_halted(BrokerId(3)));
    s.run(2, Campaign, with(&[3]));
    assert!(!s.raft(2).is_leader());
    s.act(3, Wipe);
    s.assert_progress_without(&[]);
}

#[test]
fn a_copy_keeps_its_data_unless_the_others_are_an_intact_majority() {
    let mut s = Script::new(partition(3, &[1, 2, 3]));
    s.act(3, TakeCopy);
    s.run(1, Propose, with(&[2, 3]));
    s.act(2, CorruptJournal);
    s.act(3, RestoreCopy);
    s.run(1, Replicate, with(&[2, 3]));
    assert!(s.world.is_halted(BrokerId(3)));
    assert!(!s.world.enables((BrokerId(3), Wipe)));
}

#[test]
fn a_copy_whose_later_state_no_peer_has_seen_is_like_a_crash() {
    let mut s = Script::new(partition(3, &[1, 2, 3]));
    s.act(1, TakeCopy);
    s.run(1, Propose, with(&[]));
    s.act(1, RestoreCopy);
    s.elect(2, with(&[1, 3]));
    assert!(!s.world.has_restored_copy());
    s.assert_progress_without(&[3]);
}

//! Membership changes.

use super::harness::{Member, seeds, until, write};

/// The new voter set is in the leader's log but not in those of the added replicas, whose votes the
/// leader needs after a crash. Found by the broker simulation, seed 2115.
#[cfg(debug_assertions)]
#[test]
fn learners_that_missed_their_promotion_still_vote() {
    let dir = tempfile::tempdir().expect("a temp dir");
    let seeds = seeds(3);
    let first = Member::start_with(dir.path(), 1, &seeds, &[1]);
    let start_learners = || [2, 3].map(|id| Member::start_as_added(dir.path(), id, &seeds));
    until("broker 1 leads", || first.leads());
    first.set_replicas(&[1, 2, 3]);
    let learners = start_learners();
    first.move_to(&[1], &[2, 3]);
    assert_eq!(first.write(9), Some(0));
    // A learner that copies the log has the record before its snapshot is durable.
    until("both learners have acknowledged the record", || {
        first.is_fully_replicated()
    });
    for member in learners {
        member.crash();
    }
    first.begin_change(&[1, 2, 3]);
    first.crash();
    let [second, third] = start_learners();
    let first = Member::start_with(dir.path(), 1, &seeds, &[1]);
    first.set_replicas(&[1, 2, 3]);
    let members = [first, second, third];
    assert_eq!(write(&members), 1);
    until("all replicas have both records", || {
        members.iter().all(|m| m.end() == 2)
    });
    for member in members {
        member.stop();
    }
}

//! A replica whose Raft core has failed.

use super::room::{Member, leader, seeds, until, write};

/// The replica's broker stays alive and responsive, so the failure detector does not suspect it.
#[cfg(debug_assertions)]
#[test]
fn the_others_go_on_without_a_leader_whose_core_has_ended() {
    let dir = tempfile::tempdir().expect("a temp dir");
    let seeds = seeds(3);
    let members: Vec<Member> = (1..=3)
        .map(|id| Member::start(dir.path(), id, &seeds))
        .collect();
    assert_eq!(write(&members), 0);
    let ended = leader(&members);
    ended.end_core();
    until("the failed replica reports that it no longer leads", || {
        !ended.leads()
    });
    assert_eq!(write(&members), 1);
    assert!(!ended.leads(), "another replica leads");
    for member in members {
        member.stop();
    }
}

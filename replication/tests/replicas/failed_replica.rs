//! A replica whose Raft core has failed.

use super::harness::{Member, leader, seeds, until, write};

/// The replica's broker stays alive and responsive, so the failure detector does not suspect it.
#[cfg(debug_assertions)]
#[test]
fn a_leader_whose_core_has_failed_is_replaced() {
    let dir = tempfile::tempdir().expect("a temp dir");
    let seeds = seeds(3);
    let members: Vec<Member> = (1..=3)
        .map(|id| Member::start(dir.path(), id, &seeds))
        .collect();
    assert_eq!(write(&members), 0);
    let failed = leader(&members);
    failed.inject_panic();
    until("the failed replica reports that it no longer leads", || {
        !failed.leads()
    });
    assert_eq!(write(&members), 1);
    assert!(!failed.leads(), "another replica leads");
    for member in members {
        member.stop();
    }
}

//! Bootstrapping a group whose preferred leader is unavailable.

use super::harness::{Member, leader, mark_rebuilding, seeds, until, vote_only, write};
use tidelog_replication::Role;

#[test]
fn a_group_bootstraps_without_its_preferred_leader() {
    let dir = tempfile::tempdir().expect("a temp dir");
    let seeds = seeds(3);
    let mut members: Vec<Member> = [2, 3]
        .into_iter()
        .map(|id| Member::start(dir.path(), id, &seeds))
        .collect();
    assert_eq!(write(&members), 0);
    // The preferred leader starts late, and joins the group instead of bootstrapping it.
    members.push(Member::start(dir.path(), 1, &seeds));
    until("the late replica follows", || {
        let late = members[2].replica.role();
        let epochs = (leader(&members).replica.role(), late);
        match epochs {
            (
                Role::Leader { epoch, .. },
                Role::Follower {
                    leader,
                    epoch: known,
                },
            ) => leader.is_some() && known == epoch,
            // Leadership has already moved to the late replica, which is the preferred one.
            (_, Role::Leader { ready, .. }) => ready,
            (Role::Follower { .. }, _) => false,
        }
    });
    assert_eq!(write(&members), 1);
    until("all replicas have both records", || {
        members.iter().all(|m| m.end() == 2)
    });
    for member in members {
        member.stop();
    }
}

/// A reassignment changed the preference order while the replicas were being opened, so each
/// expects another to bootstrap the group. Found by `tidelog-jepsen run --minutes 30` with the
/// seeds 205, 207 and 208.
#[test]
fn a_group_bootstraps_if_its_replica_order_changed_during_creation() {
    let dir = tempfile::tempdir().expect("a temp dir");
    let seeds = seeds(3);
    let before = [3, 1, 2];
    let now = [1, 2, 3];
    let members: Vec<Member> = [(1, before), (2, before), (3, now)]
        .into_iter()
        .map(|(id, order)| Member::start_with(dir.path(), id, &seeds, &order))
        .collect();
    members.iter().for_each(|m| m.set_replicas(&now));
    assert_eq!(write(&members), 0);
    until("all replicas have the record", || {
        members.iter().all(|m| m.end() == 1)
    });
    for member in members {
        member.stop();
    }
}

/// The first initial voter cannot bootstrap the group: its journal was corrupted after the others
/// voted for it and before they received anything else. Found by jepsen, seed 208.
#[test]
fn a_group_bootstraps_if_its_first_voter_lost_its_journal() {
    let dir = tempfile::tempdir().expect("a temp dir");
    let seeds = seeds(3);
    for id in [2, 3] {
        vote_only(dir.path(), id);
    }
    mark_rebuilding(dir.path(), 1);
    let members: Vec<Member> = [1, 2, 3]
        .into_iter()
        .map(|id| Member::start(dir.path(), id, &seeds))
        .collect();
    assert_eq!(write(&members), 0);
    until("all replicas have the record", || {
        members.iter().all(|m| m.end() == 1)
    });
    for member in members {
        member.stop();
    }
}

/// The first initial voter is alive but never opens its replica.
#[test]
fn a_group_bootstraps_if_its_first_voter_never_opens_it() {
    let dir = tempfile::tempdir().expect("a temp dir");
    let seeds = seeds(3);
    let first = Member::start_with_other_partition(dir.path(), 1, &seeds);
    let members: Vec<Member> = [2, 3]
        .into_iter()
        .map(|id| Member::start(dir.path(), id, &seeds))
        .collect();
    assert_eq!(write(&members), 0);
    for member in members.into_iter().chain([first]) {
        member.stop();
    }
}

/// The first initial voter dies before the others have an entry, and after `before` has run on each
/// of them.
#[cfg(debug_assertions)]
fn assert_bootstraps_after(before: impl Fn(&Member)) {
    let dir = tempfile::tempdir().expect("a temp dir");
    let seeds = seeds(3);
    let members: Vec<Member> = [2, 3]
        .into_iter()
        .map(|id| Member::start(dir.path(), id, &seeds))
        .collect();
    members.iter().for_each(before);
    assert_eq!(write(&members), 0);
    for member in members {
        member.stop();
    }
}

#[cfg(debug_assertions)]
#[test]
fn a_group_bootstraps_if_its_first_leader_dies_immediately() {
    assert_bootstraps_after(|member| member.vote_for(1));
}

/// A leader's first message is only a probe, which shows that the others lack the group's first
/// entry.
#[cfg(debug_assertions)]
#[test]
fn a_group_bootstraps_if_its_first_leader_dies_after_one_message() {
    assert_bootstraps_after(|member| member.receive_probe_from(1));
}

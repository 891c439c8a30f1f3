//! Idle replicas.

use super::harness::{Member, seeds, until, write};
use std::path::Path;
use tidelog_replication::{PeerAddress, Role};

fn start(dir: &Path, seeds: &[PeerAddress]) -> Vec<Member> {
    let ids = 1..=seeds.len() as i32;
    ids.map(|id| Member::start(dir, id, seeds)).collect()
}

fn epoch(member: &Member) -> i32 {
    match member.replica.role() {
        Role::Leader { epoch, .. } | Role::Follower { epoch, .. } => epoch,
    }
}

fn until_all_idle(members: &[Member]) {
    until("all replicas are idle", || {
        members.iter().all(Member::is_idle)
    });
}

#[test]
fn an_idle_leader_keeps_its_leadership() {
    let dir = tempfile::tempdir().expect("a temp dir");
    let members = start(dir.path(), &seeds(3));
    assert_eq!(write(&members), 0);
    // Any other leader would soon transfer leadership to the preferred replica.
    let current_leader = &members[0];
    until("the preferred replica leads", || current_leader.leads());
    let leader_epoch = epoch(current_leader);
    for round in 1..4 {
        // In this test the commit notification delay equals the idle timeout.
        until("the followers have the record", || {
            members.iter().all(|m| m.end() == round)
        });
        until_all_idle(&members);
        // The followers' reported progress is still valid.
        assert!(current_leader.leads());
        assert_eq!(current_leader.replica.in_sync_replicas().len(), 3);
        assert!(
            members
                .iter()
                .all(|m| m.end() == round && epoch(m) == leader_epoch)
        );
        assert_eq!(current_leader.write(9), Some(round));
        assert_eq!(current_leader.replica.in_sync_replicas().len(), 3);
    }
    until("the followers have all records", || {
        members.iter().all(|m| m.end() == 4)
    });
    assert_eq!(
        epoch(current_leader),
        leader_epoch,
        "no election was needed"
    );
    for member in members {
        member.stop();
    }
}

#[test]
fn an_idle_group_elects_a_new_leader_when_its_leader_dies() {
    let dir = tempfile::tempdir().expect("a temp dir");
    let seeds = seeds(3);
    let mut members = start(dir.path(), &seeds);
    assert_eq!(write(&members), 0);
    until_all_idle(&members);
    let current_leader = members.iter().position(Member::leads).expect("a leader");
    let id = current_leader as i32 + 1;
    members.remove(current_leader).crash();
    assert_eq!(write(&members), 1);
    members.push(Member::start(dir.path(), id, &seeds));
    until("all replicas have both records", || {
        members.iter().all(|m| m.end() == 2)
    });
    until_all_idle(&members);
    assert_eq!(write(&members), 2);
    for member in members {
        member.stop();
    }
}

#[test]
fn leadership_can_be_transferred_to_an_idle_replica() {
    let dir = tempfile::tempdir().expect("a temp dir");
    let members = start(dir.path(), &seeds(3));
    assert_eq!(write(&members), 0);
    // Any other leader would soon transfer leadership to the preferred replica.
    until("the preferred replica leads", || members[0].leads());
    until_all_idle(&members);
    let current_leader = &members[0];
    let transferee = members.iter().position(|m| !m.leads()).expect("a follower");
    let leader_epoch = epoch(current_leader);
    current_leader.transfer_to(transferee as i32 + 1);
    // Leadership soon returns to the preferred replica.
    until("a new leader was elected", || {
        epoch(&members[transferee]) > leader_epoch
    });
    assert_eq!(write(&members), 1);
    for member in members {
        member.stop();
    }
}

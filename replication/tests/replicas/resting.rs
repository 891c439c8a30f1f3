//! Idle replicas.

use super::room::{Member, leader, seeds, until, write};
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

fn until_all_rest(members: &[Member]) {
    until("all replicas are idle", || {
        members.iter().all(Member::rests)
    });
}

#[test]
fn a_leader_leads_on_after_a_rest() {
    let dir = tempfile::tempdir().expect("a temp dir");
    let members = start(dir.path(), &seeds(3));
    assert_eq!(write(&members), 0);
    // Any other leader would soon transfer leadership to the preferred replica.
    let leads = &members[0];
    until("the preferred replica leads", || leads.leads());
    let led = epoch(leads);
    for round in 1..4 {
        // In this test the commit notification delay equals the idle timeout.
        until("the followers have the record", || {
            members.iter().all(|m| m.end() == round)
        });
        until_all_rest(&members);
        // The followers' reported progress is still valid.
        assert!(leads.leads());
        assert_eq!(leads.replica.in_sync_replicas().len(), 3);
        assert!(members.iter().all(|m| m.end() == round && epoch(m) == led));
        assert_eq!(leads.write(9), Some(round));
        assert_eq!(leads.replica.in_sync_replicas().len(), 3);
    }
    until("the followers have all records", || {
        members.iter().all(|m| m.end() == 4)
    });
    assert_eq!(epoch(leads), led, "no election was needed");
    for member in members {
        member.stop();
    }
}

#[test]
fn the_others_elect_a_leader_when_theirs_dies_at_rest() {
    let dir = tempfile::tempdir().expect("a temp dir");
    let seeds = seeds(3);
    let mut members = start(dir.path(), &seeds);
    assert_eq!(write(&members), 0);
    until_all_rest(&members);
    let leads = members.iter().position(Member::leads).expect("a leader");
    let id = leads as i32 + 1;
    members.remove(leads).crash();
    assert_eq!(write(&members), 1);
    members.push(Member::start(dir.path(), id, &seeds));
    until("all replicas have both records", || {
        members.iter().all(|m| m.end() == 2)
    });
    until_all_rest(&members);
    assert_eq!(write(&members), 2);
    for member in members {
        member.stop();
    }
}

#[test]
fn leadership_goes_to_another_that_rests() {
    let dir = tempfile::tempdir().expect("a temp dir");
    let members = start(dir.path(), &seeds(3));
    assert_eq!(write(&members), 0);
    until_all_rest(&members);
    let leads = leader(&members);
    let heir = members.iter().position(|m| !m.leads()).expect("a follower");
    let led = epoch(leads);
    leads.hand_to(heir as i32 + 1);
    // Leadership soon returns to the preferred replica.
    until("a new leader was elected", || epoch(&members[heir]) > led);
    assert_eq!(write(&members), 1);
    for member in members {
        member.stop();
    }
}

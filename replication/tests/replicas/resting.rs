//! Replicas that nothing is asked of for a while.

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
    until("all rest", || members.iter().all(Member::rests));
}

#[test]
fn a_leader_leads_on_after_a_rest() {
    let dir = tempfile::tempdir().expect("a folder");
    let members = start(dir.path(), &seeds(3));
    assert_eq!(write(&members), 0);
    // Another one would hand leadership to it in a while.
    let leads = &members[0];
    until("the preferred one leads", || leads.leads());
    let led = epoch(leads);
    for round in 1..4 {
        // Followers hear of a commit as late as they go to rest here.
        until("the followers have it", || {
            members.iter().all(|m| m.end() == round)
        });
        until_all_rest(&members);
        // What they told is still so.
        assert!(leads.leads());
        assert_eq!(leads.replica.in_sync_replicas().len(), 3);
        assert!(members.iter().all(|m| m.end() == round && epoch(m) == led));
        assert_eq!(leads.write(9), Some(round));
        assert_eq!(leads.replica.in_sync_replicas().len(), 3);
    }
    until("the followers have all", || {
        members.iter().all(|m| m.end() == 4)
    });
    assert_eq!(epoch(leads), led, "nobody had to be elected");
    for member in members {
        member.stop();
    }
}

#[test]
fn the_others_elect_a_leader_when_theirs_dies_at_rest() {
    let dir = tempfile::tempdir().expect("a folder");
    let seeds = seeds(3);
    let mut members = start(dir.path(), &seeds);
    assert_eq!(write(&members), 0);
    until_all_rest(&members);
    let leads = members.iter().position(Member::leads).expect("one leads");
    let id = leads as i32 + 1;
    members.remove(leads).crash();
    assert_eq!(write(&members), 1);
    members.push(Member::start(dir.path(), id, &seeds));
    until("it has both records", || {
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
    let dir = tempfile::tempdir().expect("a folder");
    let members = start(dir.path(), &seeds(3));
    assert_eq!(write(&members), 0);
    until_all_rest(&members);
    let leads = leader(&members);
    let heir = members
        .iter()
        .position(|m| !m.leads())
        .expect("one follows");
    let led = epoch(leads);
    leads.hand_to(heir as i32 + 1);
    // Leadership goes back to the preferred one in a while.
    until("another was elected", || epoch(&members[heir]) > led);
    assert_eq!(write(&members), 1);
    for member in members {
        member.stop();
    }
}

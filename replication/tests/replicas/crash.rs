//! Nodes that crash and recover from their journals.

use super::harness::{
    Member, leader, mark_rebuilding, remove_timelines, seeds, take_copy, until, write,
};
use tidelog_replication::Role;

fn start(dir: &tempfile::TempDir, seeds: &[tidelog_replication::PeerAddress]) -> Vec<Member> {
    (1..=3)
        .map(|id| Member::start(dir.path(), id, seeds))
        .collect()
}

/// Nothing is written after the crash, but the follower must still learn the commit index.
#[test]
fn a_restarted_follower_applies_committed_entries_without_a_new_write() {
    let dir = tempfile::tempdir().expect("a temp dir");
    let seeds = seeds(3);
    let mut members = start(&dir, &seeds);
    for offset in 0..20 {
        assert_eq!(write(&members), offset);
    }
    until("all replicas have all records", || {
        members.iter().all(|m| m.end() == 20)
    });
    leader(&members);
    let at = members.iter().position(|m| !m.leads()).expect("a follower");
    members.remove(at).crash();
    let restarted = Member::start(dir.path(), at as i32 + 1, &seeds);
    until("the restarted follower has all records", || {
        restarted.end() == 20
    });
    members.push(restarted);
    assert_eq!(write(&members), 20);
    for member in members {
        member.stop();
    }
}

#[test]
fn a_full_cluster_crash_loses_and_duplicates_nothing() {
    let dir = tempfile::tempdir().expect("a temp dir");
    let seeds = seeds(3);
    let mut next = 0;
    for _ in 0..3 {
        let members = start(&dir, &seeds);
        for _ in 0..10 {
            assert_eq!(write(&members), next);
            next += 1;
        }
        for member in members {
            member.crash();
        }
    }
    let members = start(&dir, &seeds);
    until("all replicas have all records", || {
        members.iter().all(|m| m.end() == next)
    });
    for member in members {
        member.stop();
    }
    // A clean stop writes a checkpoint; the entries after it must not be applied twice either.
    let members = start(&dir, &seeds);
    assert_eq!(write(&members), next);
    until("all replicas have all records", || {
        members.iter().all(|m| m.end() == next + 1)
    });
    for member in members {
        member.stop();
    }
}

/// Records copied before the stop must not be applied again from another replica's Raft log.
#[test]
fn an_interrupted_snapshot_transfer_duplicates_nothing() {
    const LARGE: usize = 140 << 10;
    let dir = tempfile::tempdir().expect("a temp dir");
    let seeds = seeds(3);
    let start_broker = |id: i32| Member::start(dir.path(), id, &seeds);
    let (first, second, third) = (start_broker(1), start_broker(2), start_broker(3));
    // Leadership returns to the preferred replica whenever it loses it.
    let write_first = |bytes: usize, offset: i64| {
        let mut written = None;
        until("a write", || {
            written = first.write(bytes);
            written.is_some()
        });
        assert_eq!(written, Some(offset));
    };
    for offset in 0..20 {
        write_first(9, offset);
    }
    until("broker 3 has all records", || third.end() == 20);
    third.crash();
    for offset in 20..170 {
        write_first(LARGE, offset);
    }
    until("idle logs are purged", || first.log_bytes() == 0);
    let third = start_broker(3);
    until("the snapshot transfer is in progress", || third.end() > 25);
    third.stop();
    // Broker 2 recovers its whole Raft log from the journal, and becomes the leader.
    second.crash();
    let second = start_broker(2);
    until("broker 2 has all records", || second.end() == 170);
    first.crash();
    let members = [second, start_broker(3)];
    assert_eq!(write(&members), 170);
    until("both replicas have all records", || {
        members.iter().all(|m| m.end() >= 171)
    });
    assert_eq!(members[0].end(), 171);
    assert_eq!(members[1].end(), 171);
    for member in members {
        member.stop();
    }
}

/// Followers may commit a leader's last entries before they are durable on the leader. After all
/// crash, the old leader cannot win an election, and the others must not wait for it.
#[test]
fn a_leader_that_restarts_without_its_last_entries_is_replaced() {
    let dir = tempfile::tempdir().expect("a temp dir");
    let seeds = seeds(3);
    let members = start(&dir, &seeds);
    until("the preferred replica leads", || members[0].leads());
    for offset in 0..5 {
        assert_eq!(write(&members), offset);
    }
    let mut members = members.into_iter();
    members.next().expect("the leader").crash();
    let restore = take_copy(dir.path(), 1);
    let others: Vec<Member> = members.collect();
    let restarted = Member::start(dir.path(), 1, &seeds);
    until("leadership returns to broker 1", || restarted.leads());
    for offset in 5..10 {
        until("a write", || restarted.write(9) == Some(offset));
    }
    // Broker 1 is about to lose these entries, so the followers alone must be their majority.
    until("both followers have all records", || {
        others.iter().all(|m| m.end() == 10)
    });
    restarted.crash();
    for member in others {
        member.crash();
    }
    // The copy stands for writes that were never synced, of which no timeline would know.
    restore();
    (1..=3).for_each(|id| remove_timelines(dir.path(), id));
    let members = start(&dir, &seeds);
    assert_eq!(write(&members), 10);
    until("all replicas have all records", || {
        members.iter().all(|m| m.end() == 11)
    });
    for member in members {
        member.stop();
    }
}

/// Found by the simulation, seed 119. Restarted followers did not acknowledge entries that were
/// already on their disks, and a leader that is transferring appends no new entry for them to
/// acknowledge.
#[cfg(debug_assertions)]
#[test]
fn a_lost_leader_transfer_completes_with_restarted_followers() {
    let dir = tempfile::tempdir().expect("a temp dir");
    let seeds = seeds(3);
    let start_broker = |id: i32| Member::start(dir.path(), id, &seeds);
    let (first, second, third) = (start_broker(1), start_broker(2), start_broker(3));
    until("the preferred replica leads", || first.leads());
    until("a write", || first.write(9) == Some(0));
    let followers = [second, third];
    until("both followers have the record", || {
        followers.iter().all(|f| f.end() == 1)
    });
    for follower in followers {
        follower.stop();
    }
    first.begin_lost_transfer(2);
    let (second, third) = (start_broker(2), start_broker(3));
    until("broker 2 leads", || {
        // Broker 3 may have won first, and leadership may have returned to broker 1 since.
        first.try_transfer_to(2);
        second.leads()
    });
    for member in [first, second, third] {
        member.stop();
    }
}

/// Found by jepsen, seed 202: a rebuild could not finish, because the group had been bootstrapped
/// only on this replica.
#[test]
fn a_bootstrap_interrupted_by_a_rebuild_is_repeated() {
    let dir = tempfile::tempdir().expect("a temp dir");
    let seeds = seeds(3);
    let first = Member::start(dir.path(), 1, &seeds);
    // The replica bootstraps the group when it is opened.
    first.crash();
    mark_rebuilding(dir.path(), 1);
    let members = start(&dir, &seeds);
    until("the preferred replica leads", || members[0].leads());
    assert_eq!(write(&members), 0);
    for member in members {
        member.stop();
    }
}

/// Found by jepsen, seed 48101. After its crash, the second replica does not know that the removal
/// of the third is committed.
#[test]
fn a_rebuild_of_one_of_two_replicas_does_not_wait_for_a_removed_third() {
    let dir = tempfile::tempdir().expect("a temp dir");
    let seeds = seeds(3);
    let members = start(&dir, &seeds);
    until("the preferred replica leads", || members[0].leads());
    let acknowledged = write(&members);
    members[0].move_to(&[1, 2], &[]);
    for member in members {
        member.crash();
    }
    mark_rebuilding(dir.path(), 1);
    let members = [1, 2].map(|id| Member::start_with(dir.path(), id, &seeds, &[1, 2]));
    assert!(write(&members) > acknowledged);
    for member in members {
        member.stop();
    }
}

/// A leader with outdated metadata adds a learner on a broker that has deleted its replica. Only a
/// leader can remove that learner, and the second replica cannot elect one alone.
#[test]
fn a_rebuild_does_not_wait_for_a_learner_whose_broker_has_no_replica() {
    let dir = tempfile::tempdir().expect("a temp dir");
    let seeds = seeds(3);
    let start = || [1, 2].map(|id| Member::start_with(dir.path(), id, &seeds, &[1, 2]));
    let members = start();
    let third = Member::start_with_other_partition(dir.path(), 3, &seeds);
    until("the preferred replica leads", || members[0].leads());
    let acknowledged = write(&members);
    members[0].move_to(&[1, 2], &[3]);
    for member in members {
        member.crash();
    }
    mark_rebuilding(dir.path(), 1);
    let members = start();
    assert!(write(&members) > acknowledged);
    for member in members.into_iter().chain([third]) {
        member.stop();
    }
}

/// Found by jepsen, seed 202. Of two replicas, the rebuilt leader has entries that the other lacks,
/// and a restart repeats its rebuild because another partition's is still in progress. It cannot
/// vote for the other replica, so it must campaign.
#[test]
fn a_rebuilt_replica_with_the_longest_log_leads_after_a_crash() {
    let dir = tempfile::tempdir().expect("a temp dir");
    let seeds = seeds(2);
    let start_broker = |id: i32| Member::start(dir.path(), id, &seeds);
    let (first, second) = (start_broker(1), start_broker(2));
    until("the preferred replica leads", || first.leads());
    until("a write", || first.write(9) == Some(0));
    until("the follower has the record", || second.end() == 1);
    // Refresh the lease: a leader that has lost contact with its majority appends nothing.
    let Role::Leader { epoch, .. } = first.replica.role() else {
        panic!("expected the leader");
    };
    assert!(first.confirm_leader(epoch));
    second.crash();
    let before = (first.log_bytes(), first.journaled());
    first.send(9);
    until("the leader has journaled another entry", || {
        first.log_bytes() > before.0 && first.journaled() > before.1
    });
    first.crash();
    mark_rebuilding(dir.path(), 1);
    let members = [start_broker(1), start_broker(2)];
    let next = write(&members);
    assert!((1..=2).contains(&next), "{next}");
    for member in members {
        member.stop();
    }
}

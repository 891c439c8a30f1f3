//! The leader lease: for a short time after a follower's response, no other leader can be elected.

use super::fencing::batch;
use super::harness::{Member, seeds, until};
use std::time::{Duration, Instant};
use tidelog_replication::Role;

/// A leader may have received a response just before the responding process ended.
#[test]
fn a_restarted_replica_does_not_vote_until_the_lease_expires() {
    let dir = tempfile::tempdir().expect("a temp dir");
    let seeds = seeds(2);
    let start_broker = |id: i32| Member::start(dir.path(), id, &seeds);
    let members = [start_broker(1), start_broker(2)];
    until("the preferred replica leads", || members[0].leads());
    for member in members {
        member.crash();
    }
    let first = start_broker(1);
    let began = Instant::now();
    let members = [first, start_broker(2)];
    until("a replica leads again", || {
        members.iter().any(Member::leads)
    });
    let took = began.elapsed();
    assert!(took > Duration::from_millis(250), "after {took:?}");
    for member in members {
        member.stop();
    }
}

/// Under CPU starvation, followers respond later than the leader's lease allows.
#[test]
fn a_leader_keeps_writes_in_order_while_its_followers_stall() {
    let dir = tempfile::tempdir().expect("a temp dir");
    let seeds = seeds(3);
    let members = [1, 2, 3].map(|id| Member::start(dir.path(), id, &seeds));
    until("the preferred replica leads", || members[0].leads());
    until("a write", || members[0].write(9) == Some(0));
    let Role::Leader { epoch, .. } = members[0].replica.role() else {
        panic!("expected the leader");
    };
    for follower in &members[1..] {
        follower.stall(Duration::from_millis(1_300));
    }
    std::thread::sleep(Duration::from_millis(600));
    // Each batch takes effect only directly after the previous one.
    let proposals = (1..40).map(|offset| batch(offset, epoch)).collect();
    let written = members[0].propose_fenced(proposals);
    assert!(written.iter().all(Result::is_ok), "{written:?}");
    assert!(members[0].confirm_leader(epoch));
    for member in members {
        member.stop();
    }
}

/// Found by the test of a paused coordinator: it had just transferred leadership, and the new
/// leader's first commits were acknowledged while the old lease was still valid.
#[cfg(debug_assertions)]
#[test]
fn a_leader_transfer_ends_the_lease() {
    let dir = tempfile::tempdir().expect("a temp dir");
    let seeds = seeds(3);
    let members = [1, 2, 3].map(|id| Member::start(dir.path(), id, &seeds));
    until("the preferred replica leads", || members[0].leads());
    until("a write", || members[0].write(9) == Some(0));
    // A transferee with a lagging disk rejects the transfer, and this test does not retry with
    // another.
    until("the transferee has the record", || members[1].end() == 1);
    let Role::Leader { epoch, .. } = members[0].replica.role() else {
        panic!("expected the leader");
    };
    assert!(members[0].confirm_leader(epoch));
    members[0].begin_lost_transfer(2);
    // The transfer is only queued if another thread runs the Raft core. The core rejects this write
    // after it has started the transfer.
    members[0].write(9);
    assert!(!members[0].confirm_leader(epoch));
    // The transferee need not keep leadership: it returns to the preferred replica at any moment.
    let leads_later = |m: &Member| matches!(m.replica.role(), Role::Leader { epoch: later, ready: true } if later > epoch);
    until("a leader of a later epoch", || {
        members.iter().any(leads_later)
    });
    assert!(!members[0].confirm_leader(epoch));
    for member in members {
        member.stop();
    }
}

#[test]
fn a_consumer_that_polls_an_idle_partition_does_not_wake_its_replicas() {
    let dir = tempfile::tempdir().expect("a temp dir");
    let seeds = seeds(3);
    let [first, second, third] = [1, 2, 3].map(|id| Member::start(dir.path(), id, &seeds));
    until("a write", || first.write(9).is_some());
    let Role::Leader { epoch, .. } = first.replica.role() else {
        panic!("expected the leader");
    };
    until("the followers are idle under a valid lease", || {
        first.confirm_end(epoch) && second.is_idle() && third.is_idle()
    });
    second.crash();
    third.crash();
    until("the lease expires", || !first.confirm_end(epoch));
    first.stop();
}

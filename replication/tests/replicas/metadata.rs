//! How a node catches up with the metadata group.

use super::harness::{Member, seeds, until};
use tidelog_replication::ProposeError;

/// Such a node would reject the heartbeat of its own barrier, and then wait for the commit index until
/// its time limit.
#[test]
fn a_node_requests_no_barrier_before_its_directory_is_checked() {
    let (dir, seeds) = (tempfile::tempdir().expect("a temp dir"), seeds(3));
    let members = [1, 2, 3].map(|id| Member::start(dir.path(), id, &seeds));
    let [other, _, starting] = &members;
    let catches_up = || starting.catch_up_with_metadata().is_ok();
    until("the node follows a leader", catches_up);
    starting.set_checked(false);
    until("a write", || other.write_metadata().is_ok());
    let result = starting.catch_up_with_metadata();
    assert!(
        matches!(result, Err(ProposeError::NotLeader { .. })),
        "{result:?}"
    );
    starting.set_checked(true);
    until("the node has the write", catches_up);
    members.into_iter().for_each(Member::crash);
}

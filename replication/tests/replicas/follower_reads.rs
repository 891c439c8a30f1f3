//! Followers that consumers fetch from.

use super::harness::{Member, seeds, until};
use std::time::{Duration, Instant};

/// A commit notification normally waits to be piggybacked on the next message, but not if consumers
/// are waiting for it.
#[test]
fn a_follower_with_consumers_is_notified_of_commits_immediately() {
    let dir = tempfile::tempdir().expect("a temp dir");
    let seeds = seeds(3);
    let members = [1, 2, 3].map(|id| Member::start(dir.path(), id, &seeds));
    until("the preferred replica leads", || members[0].leads());
    // Without the optimization both followers learn of a commit together. A busy machine can only
    // hide the difference, so writes are repeated until it shows.
    until("the follower with a reader is ahead of the other", || {
        // As every fetch does.
        members[1].replica.log().record_follower_fetch();
        until("a write", || members[0].write(9).is_some());
        let end = members[0].end();
        until("the follower with a reader", || members[1].end() == end);
        let known_at = Instant::now();
        until("the other follower", || members[2].end() == end);
        known_at.elapsed() > Duration::from_millis(200)
    });
    for member in members {
        member.stop();
    }
}

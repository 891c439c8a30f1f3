//! Deferred records, which are not worth their own sync.

use super::*;
use crate::journal::WAITING_BYTES_MAX;

#[test]
fn they_share_the_sync_of_what_comes_next() {
    let dir = scratch();
    let (journal, _) = open(dir.path());
    for group in 0..200 {
        journal.submit_with_next(vec![vote(group, b"later")], None);
        // Give the writer thread time to sync each one separately.
        std::thread::sleep(Duration::from_micros(100));
    }
    write(&journal, vec![vote(0, b"at once")]);
    let metrics = journal.metrics();
    assert_eq!((metrics.syncs, metrics.records), (1, 201));
    journal.close();
    let (journal, found) = open(dir.path());
    let first = &found.groups[&GroupId(0)];
    assert_eq!(first.vote.as_deref(), Some(&b"at once"[..]));
    journal.close();
}

#[test]
fn they_are_written_for_a_barrier_and_at_the_end() {
    let dir = scratch();
    let (journal, _) = open(dir.path());
    journal.submit_with_next(vec![vote(1, b"one")], None);
    assert!(journal.sync_barrier());
    assert_eq!(journal.metrics().records, 1);
    journal.submit_with_next(vec![vote(2, b"two")], None);
    journal.close();
    let (journal, found) = open(dir.path());
    assert_eq!(found.groups.len(), 2);
    journal.close();
}

#[test]
fn not_much_of_them_waits() {
    let dir = scratch();
    let (journal, _) = open(dir.path());
    let (done, durable) = std::sync::mpsc::channel();
    let done = Box::new(move || done.send(()).expect("the receiver is alive"));
    journal.submit_with_next(vec![vote(1, b"first")], Some(done));
    for index in 0..WAITING_BYTES_MAX / 1024 {
        journal.submit_with_next(vec![entry(2, index, vec![7; 1024])], None);
    }
    let written = durable.recv_timeout(Duration::from_secs(20));
    assert_eq!(written, Ok(()));
    journal.close();
}

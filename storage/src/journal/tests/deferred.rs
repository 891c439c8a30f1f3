//! Deferred records, which are not worth their own sync.

use super::*;
use crate::journal::DEFERRED_BYTES_MAX;

#[test]
fn deferred_records_share_the_next_sync() {
    let dir = scratch();
    let (journal, _) = open(dir.path());
    for group in 0..200 {
        journal.submit_deferred(vec![vote(group, b"later")], None);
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
fn deferred_records_are_written_by_a_barrier_and_on_close() {
    let dir = scratch();
    let (journal, _) = open(dir.path());
    journal.submit_deferred(vec![vote(1, b"one")], None);
    assert!(journal.sync_barrier());
    assert_eq!(journal.metrics().records, 1);
    journal.submit_deferred(vec![vote(2, b"two")], None);
    journal.close();
    let (journal, found) = open(dir.path());
    assert_eq!(found.groups.len(), 2);
    journal.close();
}

#[test]
fn deferred_records_are_written_at_the_size_limit() {
    let dir = scratch();
    let (journal, _) = open(dir.path());
    let (done, durable) = std::sync::mpsc::channel();
    let done = Box::new(move || done.send(()).expect("the receiver is alive"));
    journal.submit_deferred(vec![vote(1, b"first")], Some(done));
    for index in 0..DEFERRED_BYTES_MAX / 1024 {
        journal.submit_deferred(vec![entry(2, index, vec![7; 1024])], None);
    }
    let written = durable.recv_timeout(Duration::from_secs(20));
    assert_eq!(written, Ok(()));
    journal.close();
}

//! A failed write can be repeated, and leaves nothing behind that stops later work.

use super::compaction::{compact_at, open_compacted, update};
use super::*;
use crate::error::Shortage;
use crate::log::{CompactionRun, Throttle};

/// A directory in place of a file makes its removal fail.
#[test]
fn a_swap_that_a_failed_write_interrupts_is_resumed() {
    let dir = scratch();
    let log = open_compacted(dir.path(), None);
    for i in 0..100 {
        append(&log, &update(i % 7, Some(i.into()), 1_000), 1);
    }
    let (checkpoint, before) = (flush(&log), log.size_bytes());
    let obstacle = dir.path().join(format!("{:020}.timeindex", 0));
    std::fs::remove_file(&obstacle).expect("an index");
    std::fs::create_dir(&obstacle).expect("a directory");
    let compacted = log.compact(&CompactionRun {
        now_ms: 5_000,
        closed_before: log.active_base_offset(),
        memory_bytes: 1 << 20,
        throttle: &Throttle::new(0),
        should_continue: &|| true,
    });
    for result in [compacted.map(drop), log.resume_swap()] {
        let Err(StorageError::DiskFull { cause, .. }) = result else {
            panic!("{result:?}");
        };
        assert!(matches!(cause, Shortage::WriteError(_)));
    }
    std::fs::remove_dir(&obstacle).expect("removed");
    log.resume_swap().expect("resumed");
    compact_at(&log, 5_000, 1 << 20);
    assert!(log.size_bytes() < before / 2);
    let bytes = log.size_bytes();
    drop(log);
    assert_eq!(
        open_compacted(dir.path(), Some(&checkpoint)).size_bytes(),
        bytes
    );
}

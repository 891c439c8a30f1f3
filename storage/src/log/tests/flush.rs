//! Tests which files a checkpoint writes.

use super::*;
use std::os::unix::fs::MetadataExt;

/// The file's inode number, which changes whenever the file is replaced.
fn inode(path: &Path) -> u64 {
    std::fs::metadata(path).expect("the file").ino()
}

#[test]
fn a_checkpoint_writes_only_changed_files() {
    let dir = scratch();
    let path = |name: &str| dir.path().join(name);
    let (index, times) = (
        "00000000000000000000.index",
        "00000000000000000000.timeindex",
    );
    let config = LogConfig::default();
    let log = open_with(dir.path(), config.clone(), None).expect("the log opens");
    append(&log, &Sample::of(2, 700, 1), 4);
    flush(&log);
    assert!(
        !path(index).exists() && !path(times).exists(),
        "a segment shorter than the index interval has no index files"
    );
    append(&log, &Sample::of(2, 700, 3), 5);
    let checkpoint = flush(&log);

    for at in 4..12 {
        append(&log, &Sample::of(2, 700, at), 5);
    }
    drop(log);
    let log = open_with(dir.path(), config, Some(&checkpoint)).expect("the log opens");
    for at in 4..100 {
        append(&log, &Sample::of(2, 700, at), 5);
    }
    flush(&log);
    assert!(
        !path(index).exists() && !path(times).exists(),
        "a segment that is cheap to scan needs no index files"
    );
    for at in 100..180 {
        append(&log, &Sample::of(20, 700, at), 5);
    }
    flush(&log);
    let length = |name| path(name).metadata().map_or(0, |m| m.len());
    let written = (length(index), length(times));
    assert!(written.0 > 0 && written.1 > 0);
    append(&log, &Sample::of(20, 700, 180), 5);
    let checkpoint = flush(&log);
    assert_eq!((length(index), length(times)), written);
    let sought = |log: &PartitionLog| {
        let read = log.read(log.log_end_offset() - 1, i64::MAX, 1, true);
        read.expect("a batch").slices[0].to_vec()
    };
    let last = sought(&log);
    drop(log);
    let log = open_with(dir.path(), LogConfig::default(), Some(&checkpoint));
    assert_eq!(sought(&log.expect("the log opens")), last);
}

#[test]
fn a_new_epoch_is_written_unless_the_log_is_small() {
    let dir = scratch();
    let path = dir.path().join("leader-epoch-checkpoint");
    let log = open(dir.path(), None);
    append(&log, &Sample::of(2, 700, 1), 4);
    flush(&log);
    assert!(!path.exists(), "a small log needs no epoch file");
    append(&log, &Sample::of(2, 700, 2), 4);
    append(&log, &Sample::of(2, 700, 3), 4);
    flush(&log);
    let first = inode(&path);
    append(&log, &Sample::of(2, 700, 4), 4);
    flush(&log);
    assert_eq!(inode(&path), first);
    append(&log, &Sample::of(2, 700, 5), 5);
    flush(&log);
    assert_ne!(inode(&path), first);

    // An existing file is kept up to date, even if the log has become small.
    log.set_log_start_offset(log.log_end_offset())
        .expect("moved");
    append(&log, &Sample::of(2, 700, 6), 6);
    flush(&log);
    let text = std::fs::read_to_string(&path).expect("the file");
    assert_eq!(text, "0\n1\n6 10\n");
}

#[test]
fn partition_metadata_is_skipped_for_small_logs_and_corrected_on_open() {
    let dir = scratch();
    let path = dir.path().join("partition.metadata");
    let log = open(dir.path(), None);
    append(&log, &Sample::of(2, 700, 1), 4);
    let checkpoint = flush(&log);
    assert!(!path.exists());
    append(&log, &Sample::of(2, 700, 2), 4);
    append(&log, &Sample::of(2, 700, 3), 4);
    flush(&log);
    drop(log);
    let text = std::fs::read_to_string(&path).expect("the file");
    assert_eq!(text, "version: 0\ntopic_id: BwcHBwcHBwcHBwcHBwcHBw");

    std::fs::write(&path, "of an earlier topic").expect("written");
    drop(open(dir.path(), Some(&checkpoint)));
    assert_eq!(std::fs::read_to_string(&path).expect("the file"), text);
}

/// The file is not synced, so a power failure may have lost it.
#[test]
fn a_reopened_log_rewrites_its_epoch_file() {
    let dir = scratch();
    let path = dir.path().join("leader-epoch-checkpoint");
    let log = open(dir.path(), None);
    for at in 1..5 {
        append(&log, &Sample::of(2, 700, at), 4);
    }
    let checkpoint = flush(&log);
    drop(log);
    let text = std::fs::read(&path).expect("the file");
    std::fs::remove_file(&path).expect("removed");
    flush(&open(dir.path(), Some(&checkpoint)));
    assert_eq!(std::fs::read(&path).expect("the file"), text);
}

/// A new segment does not inherit the index of one that had the same base offset before a crash.
#[test]
fn a_new_segment_removes_stale_index_files() {
    let dir = scratch();
    let log = open_with(dir.path(), LogConfig::default(), None).expect("the log opens");
    let index = dir.path().join("00000000000000000000.index");
    std::fs::write(&index, [0, 0, 0, 0, 0, 0, 0, 5]).expect("written");
    append(&log, &Sample::of(2, 700, 1), 4);
    assert!(!index.exists());
}

/// Stale index files must not survive the first sync, even if the segment is too short to have
/// entries of its own.
#[test]
fn the_files_of_a_discarded_index_are_emptied() {
    let dir = scratch();
    let config = LogConfig::default();
    let log = open_with(dir.path(), config.clone(), None).expect("the log opens");
    append(&log, &Sample::of(2, 700, 1), 4);
    let checkpoint = flush(&log);
    drop(log);
    let index = dir.path().join("00000000000000000000.index");
    std::fs::write(&index, [0, 0, 0, 9, 0, 0, 0, 5, 0, 0, 0, 1, 0, 0, 0, 4]).expect("written");
    let log = open_with(dir.path(), config, Some(&checkpoint)).expect("the log opens");
    append(&log, &Sample::of(2, 700, 2), 4);
    flush(&log);
    assert_eq!(std::fs::read(&index).expect("the file"), []);
}

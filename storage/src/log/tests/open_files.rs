//! Open files and mappings do not grow with the number of segments.

use super::super::roll::UNSYNCED_SPANS_MAX;
use super::super::segment_file::OPEN_SEGMENTS_MAX;
use super::*;

/// The descriptors and mappings that this process has of files in `dir`.
fn in_use(dir: &Path) -> (usize, usize) {
    let descriptors = std::fs::read_dir("/proc/self/fd").expect("the descriptors");
    let targets = descriptors.filter_map(|entry| std::fs::read_link(entry.ok()?.path()).ok());
    let maps = std::fs::read_to_string("/proc/self/maps").expect("the mappings");
    let name = dir.to_str().expect("a name");
    (
        targets.filter(|target| target.starts_with(dir)).count(),
        maps.matches(name).count(),
    )
}

/// Appends one batch to each of `count` new segments.
fn append_segments(log: &PartitionLog, count: usize) {
    for _ in 0..count {
        append(log, &Sample::of(1, 10, 1_000), 1);
        log.close_segment_of(log.log_end_offset() - 1);
    }
}

#[test]
fn opening_and_replaying_a_log_keeps_few_segments_open() {
    let dir = scratch();
    let log = open(dir.path(), None);
    for _ in 0..OPEN_SEGMENTS_MAX / 8 {
        append_segments(&log, 12);
        assert!(log.has_many_unsynced_segments());
        log.sync_and_close_old_files().expect("synced");
        assert_eq!(in_use(dir.path()), (0, 0));
    }
    let (checkpoint, written) = (flush(&log), bytes_from(&log, 0));
    drop(log);

    let log = open(dir.path(), Some(&checkpoint));
    assert_eq!(in_use(dir.path()), (0, 0));
    assert_eq!(bytes_from(&log, 0), written);
    let (files, mappings) = in_use(dir.path());
    assert!(
        files.max(mappings) <= OPEN_SEGMENTS_MAX,
        "{files}, {mappings}"
    );
    (0..2).for_each(|_| log.release_idle());
    assert_eq!(in_use(dir.path()), (0, 0));
}

#[test]
fn old_records_do_not_begin_a_segment_with_every_batch() {
    let dir = scratch();
    let config = LogConfig {
        segment_ms: 10,
        ..LogConfig::default()
    };
    let log = open_with(dir.path(), config, None).expect("a log");
    for step in 0..UNSYNCED_SPANS_MAX as i64 + 20 {
        append(&log, &Sample::of(1, 10, 1_000 + step * 100), 1);
    }
    assert!(log.segments().len() <= UNSYNCED_SPANS_MAX + 1);
    // Even without a descriptor for the indexes, the files can be closed.
    let segments = log.segments.read().clone();
    for segment in &segments {
        let released = segment.sync_batches_and_release(log.caching_for_full_sync());
        released.expect("synced");
        assert!(segment.needs_sync());
    }
    assert_eq!(in_use(dir.path()).0, 1, "only the active segment is open");
}

/// Dropping a second descriptor of a deleted file would free the blocks that the reader has mapped.
#[test]
fn a_reader_shares_the_descriptor_of_a_segment_that_is_closed_and_opened_again() {
    let dir = scratch();
    let log = open(dir.path(), None);
    append_segments(&log, 1);
    flush(&log);
    let read = log.read(0, Offset::MAX, 1_000, true).expect("a read");
    let segment = log.segments_from(0).remove(0);
    segment.release();
    segment.pin().expect("pinned");
    assert_eq!(in_use(dir.path()).0, 1);
    drop(read);
}

use super::*;
use crate::log::index::SegmentIndex;
use std::io::Write;
use std::time::{Duration, UNIX_EPOCH};

/// Twelve segments, each with one batch of two records that are one millisecond apart.
fn filled(dir: &Path) -> PartitionLog {
    let log = open(dir, None);
    for i in 0..12 {
        append(&log, &Sample::of(2, 600, 1_000 + i * 2), 1 + i as i32 / 4);
    }
    assert_eq!(log.segments().len(), 12);
    log
}

fn files(dir: &Path, suffix: &str) -> usize {
    let names = std::fs::read_dir(dir).expect("list the directory");
    let names = names.map(|e| e.expect("an entry").file_name());
    names
        .filter(|n| n.to_string_lossy().ends_with(suffix))
        .count()
}

#[test]
fn segments_below_the_log_start_are_removed_with_all_their_files() {
    let dir = scratch();
    let log = filled(dir.path());
    flush(&log);
    assert_eq!(
        (files(dir.path(), ".log"), files(dir.path(), ".timeindex")),
        (12, 11),
        "the last one is too short for index entries"
    );
    log.set_log_start_offset(9).expect("moved");
    assert_eq!(log.log_start_offset(), 9);
    // Offset 9 is the second record of its segment.
    assert_eq!(log.segments()[0].base_offset, 8);
    for (suffix, count) in [(".log", 8), (".index", 7), (".timeindex", 7)] {
        assert_eq!(files(dir.path(), suffix), count, "{suffix}");
    }
    // The log start offset never moves back or past the end.
    for offset in [8, 0, -5, 25, i64::MAX] {
        log.set_log_start_offset(offset).expect("ignored");
        assert_eq!(log.log_start_offset(), 9);
    }
    log.set_log_start_offset(24).expect("moved to the end");
    assert_eq!((log.log_start_offset(), log.segments().len()), (24, 1));
    assert_eq!(append(&log, &Sample::default(), 9), appended(24, 24));
    assert_eq!(
        log.read(24, 25, 1 << 20, true).expect("a read").next_offset,
        25
    );
}

#[test]
fn retention_deletes_only_whole_old_segments() {
    let dir = scratch();
    let log = filled(dir.path());
    let size = log.segments()[0].bytes as i64;
    assert_eq!(log.retention_candidate(2_000, -1, -1), None);
    // By time: segment i ends at 1,001 + 2 i.
    assert_eq!(log.retention_candidate(1_101, 100, -1), None);
    assert_eq!(log.retention_candidate(1_102, 100, -1), Some(2));
    assert_eq!(log.retention_candidate(1_110, 100, -1), Some(10));
    assert_eq!(
        log.retention_candidate(i64::MAX, 0, -1),
        Some(24),
        "the active segment is deleted too if it is the only one left"
    );
    // By size: the remaining log is never smaller than the limit.
    assert_eq!(log.retention_candidate(0, -1, 12 * size), None);
    assert_eq!(log.retention_candidate(0, -1, 11 * size), Some(2));
    assert_eq!(log.retention_candidate(0, -1, 11 * size - 1), Some(2));
    assert_eq!(log.retention_candidate(0, -1, 10 * size), Some(4));
    assert_eq!(log.retention_candidate(0, -1, 0), Some(24));
    log.set_log_start_offset(5).expect("moved");
    assert_eq!(
        log.retention_candidate(1_102, 100, -1),
        None,
        "the start never moves back"
    );
    assert_eq!(log.retention_candidate(1_110, 100, -1), Some(10));
}

#[test]
fn retention_by_time_is_the_same_after_a_restart() {
    let dir = scratch();
    let log = filled(dir.path());
    let checkpoint = flush(&log);
    drop(log);
    let log = open(dir.path(), Some(&checkpoint));
    assert_eq!(log.retention_candidate(1_101, 100, -1), None);
    assert_eq!(log.retention_candidate(1_110, 100, -1), Some(10));
}

#[test]
fn records_without_a_timestamp_are_as_old_as_the_last_write_to_their_segment() {
    let dir = scratch();
    let log = open(dir.path(), None);
    let untimestamped = Sample {
        records: vec![(-1, None, Some(vec![1; 500]))],
        ..Sample::default()
    };
    append(&log, &untimestamped, 1);
    let first = super::super::segment::now_ms();
    std::thread::sleep(Duration::from_millis(100));
    append(&log, &untimestamped, 1);
    assert_eq!(log.segments().len(), 1);
    let expired = |log: &PartitionLog, now: i64| log.retention_candidate(now, 60_000, -1);
    assert_eq!(
        expired(&log, first + 60_050),
        None,
        "the age is that of the last write"
    );
    assert_eq!(expired(&log, first + 90_000), Some(2));

    // After a restart, the age comes from the file's modification time.
    let checkpoint = flush(&log);
    let path = log.segments()[0].path.clone();
    drop(log);
    let file = std::fs::File::options().write(true).open(path);
    let written = UNIX_EPOCH + Duration::from_secs(1_000);
    let set = file.and_then(|f| f.set_modified(written));
    set.expect("backdate the file");
    let log = open(dir.path(), Some(&checkpoint));
    assert_eq!(expired(&log, 1_060_000), None);
    assert_eq!(expired(&log, 1_060_001), Some(2));
}

/// Such batches were stored by builds that did not inspect batches without a maximum timestamp.
#[test]
fn records_without_a_timestamp_keep_their_age_across_restarts() {
    let dir = scratch();
    let log = open(dir.path(), None);
    let untimestamped = Sample {
        records: vec![(-1, None, Some(vec![1; 500]))],
        ..Sample::default()
    };
    for _ in 0..8 {
        append(&log, &untimestamped, 1);
    }
    let checkpoint = flush(&log);
    let segments = log.segments();
    assert_eq!(segments.len(), 3);
    drop(log);
    for (second, segment) in (1_000..).zip(&segments) {
        let file = std::fs::File::options().append(true).open(&segment.path);
        let mut file = file.expect("a segment");
        if segment.base_offset == segments[2].base_offset {
            // Trailing bytes that a crash may leave.
            file.write_all(&[0; 100]).expect("written");
        } else {
            // The index is valid, so the segment needs no scan.
            let (base, bytes) = (segment.base_offset, segment.bytes);
            let index = SegmentIndex::load(dir.path(), base, bytes, true).expect("read");
            assert_eq!(index.map(|i| i.last_timestamp()), Some(-1));
        }
        let written = UNIX_EPOCH + Duration::from_secs(second);
        file.set_modified(written).expect("backdate the file");
    }
    for _ in 0..3 {
        let log = open(dir.path(), Some(&checkpoint));
        let mut before = None;
        for (second, end) in (1_000..).zip([segments[1].base_offset, segments[2].base_offset, 8]) {
            let due = second * 1_000 + 60_000;
            assert_eq!(log.retention_candidate(due, 60_000, -1), before);
            before = Some(end);
            assert_eq!(log.retention_candidate(due + 1, 60_000, -1), before);
        }
    }
}

/// The journal's last checkpoint may predate the log start offset and describe deleted segments.
#[test]
fn a_crash_after_the_log_start_moved_is_recoverable() {
    for (at_checkpoint, moved) in [
        (12, 9),
        (12, 24),
        (4, 3),
        (4, 7),
        (4, 8),
        (4, 9),
        (4, 24),
        (0, 10),
    ] {
        let dir = scratch();
        let log = open(dir.path(), None);
        let batches: Vec<_> = (0..12)
            .map(|i| {
                (
                    Sample::of(2, 600, i * 2)
                        .by_producer(1, 0, i as i32 * 2)
                        .build(),
                    1 + i as i32,
                )
            })
            .collect();
        append_all(&log, &batches[..at_checkpoint]);
        let checkpoint = flush(&log);
        append_all(&log, &batches[at_checkpoint..]);
        log.set_log_start_offset(moved).expect("moved");
        let before = state_of(&log);
        drop(log);

        let log = open(dir.path(), Some(&checkpoint));
        assert_eq!(log.log_end_offset(), at_checkpoint as i64 * 2);
        assert!(log.log_start_offset() <= moved);
        // Replay.
        append_all(&log, &batches[at_checkpoint..]);
        log.set_log_start_offset(moved).expect("moved");
        assert_eq!(state_of(&log), before, "{at_checkpoint} {moved}");
        // Reopen from a checkpoint taken after the replay.
        let checkpoint = flush(&log);
        drop(log);
        let log = open(dir.path(), Some(&checkpoint));
        assert_eq!(state_of(&log), before, "{at_checkpoint} {moved}");
    }
}

/// A new log in the same directory does not inherit the old log start offset.
#[test]
fn a_log_without_a_checkpoint_starts_empty() {
    let dir = scratch();
    let log = filled(dir.path());
    log.set_log_start_offset(9).expect("moved");
    let _ = flush(&log);
    drop(log);
    let log = open(dir.path(), None);
    assert_eq!((log.log_start_offset(), log.log_end_offset()), (0, 0));
    assert_eq!(files(dir.path(), ".log"), 0);
    for _ in 0..12 {
        append(&log, &Sample::of(2, 600, 1), 1);
    }
    let checkpoint = flush(&log);
    drop(log);
    let log = open(dir.path(), Some(&checkpoint));
    assert_eq!((log.log_start_offset(), log.log_end_offset()), (0, 24));
}

/// Segments roll after `segment.ms` minus a jitter, and in compacted logs also after
/// `max.compaction.lag.ms`.
#[test]
fn segments_roll_at_the_configured_age() {
    let dir = scratch();
    let log = open(dir.path(), None);
    let now = super::super::segment::now_ms();
    let ends_after = |config: LogConfig| {
        log.update_config(config);
        append(&log, &Sample::of(1, 10, now), 1);
        let count = log.segments().len();
        (0..200).find(|seconds| {
            log.maybe_roll(now + seconds * 1_000);
            log.segments().len() > count
        })
    };
    let config = LogConfig {
        segment_ms: 100_000,
        ..small()
    };
    assert!(ends_after(config.clone()).is_some_and(|s| (100..=102).contains(&s)));
    let jitter = LogConfig {
        segment_jitter_ms: 50_000,
        ..config.clone()
    };
    assert!(ends_after(jitter).is_some_and(|s| (50..=102).contains(&s)));
    let lag = LogConfig {
        max_compaction_lag_ms: 20_000,
        ..config
    };
    assert!(
        ends_after(lag.clone()).is_some_and(|s| s >= 100),
        "not compacted"
    );
    let compacted = LogConfig {
        compact: true,
        ..lag
    };
    assert!(ends_after(compacted).is_some_and(|s| (20..=22).contains(&s)));
}

/// The state after DeleteRecords up to the high watermark.
#[test]
fn deleting_up_to_the_log_end_empties_the_log_durably() {
    for checkpoint_after in [false, true] {
        let dir = scratch();
        let log = filled(dir.path());
        let before = flush(&log);
        log.set_log_start_offset(24).expect("moved");
        assert_eq!((log.size_bytes(), files(dir.path(), ".log")), (0, 0));
        let checkpoint = if checkpoint_after {
            flush(&log)
        } else {
            before
        };
        drop(log);
        let log = open(dir.path(), Some(&checkpoint));
        assert_eq!((log.log_start_offset(), log.log_end_offset()), (24, 24));
        assert_eq!(append(&log, &Sample::default(), 9), appended(24, 24));
    }
}

#[test]
#[cfg_attr(not(target_os = "linux"), ignore = "needs /proc")]
fn a_large_segment_that_is_removed_is_not_held_open() {
    let dir = scratch();
    let config = LogConfig {
        segment_bytes: 18 << 20,
        ..LogConfig::default()
    };
    let log = open_with(dir.path(), config, None).expect("the log opens");
    for _ in 0..20 {
        append(&log, &Sample::of(1, 1 << 20, 1_000), 1);
    }
    assert_eq!(log.segments().len(), 2);
    let removed = log.segments().remove(0);
    assert!(removed.bytes > 16 << 20);
    flush(&log);
    let is_open = || {
        let files = std::fs::read_dir("/proc/self/fd").expect("open files");
        let mut files = files.filter_map(|file| std::fs::read_link(file.ok()?.path()).ok());
        files.any(|file| {
            file.to_string_lossy()
                .starts_with(&*removed.path.to_string_lossy())
        })
    };
    log.set_log_start_offset(19).expect("moved");
    assert!(!removed.path.exists());
    // The segment's blocks are freed when its last handle is closed.
    let deadline = std::time::Instant::now() + Duration::from_secs(20);
    while is_open() {
        assert!(std::time::Instant::now() < deadline, "still open");
        std::thread::yield_now();
    }
}

#[test]
fn a_checkpoint_succeeds_although_retention_removes_its_segments_meanwhile() {
    let dir = scratch();
    let config = LogConfig {
        segment_bytes: 1 << 24,
        ..small()
    };
    let log = open_with(dir.path(), config, None).expect("the log opens");
    let fill = || {
        for _ in 0..200 {
            append(&log, &Sample::of(2, 600, 1_000), 1);
        }
    };
    fill();
    flush(&log);
    fill();
    let ticket = log.begin_flush().expect("a ticket");
    let end = log.log_end_offset();
    log.set_log_start_offset(end).expect("moved to the end");
    let checkpoint = ticket.finish().expect("removed segments need no sync");
    assert_eq!(files(dir.path(), "index"), 0);
    drop(log);
    let log = open(dir.path(), Some(&checkpoint));
    assert_eq!((log.log_start_offset(), log.log_end_offset()), (end, end));
}

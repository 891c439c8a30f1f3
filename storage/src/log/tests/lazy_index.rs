//! Tests indexes that are loaded on demand.

use super::compaction::{compact_at, update};
use super::index::{first_read, opened};
use super::*;
use crate::log::lazy_index::IDLE_CHECKS_MAX;
use proptest::prelude::*;
use proptest::test_runner::RngSeed;
use std::path::PathBuf;

/// Appends batches that each get an index entry. A record's timestamp equals its offset.
fn extend(log: &PartitionLog, batches: i64) {
    for _ in 0..batches {
        append(log, &Sample::of(1, 4_100, log.log_end_offset()), 1);
    }
}

/// Writes one segment, and returns the log's checkpoint.
fn written(dir: &Path, batches: i64, is_closed: bool) -> Vec<u8> {
    let log = opened(dir, None);
    extend(&log, batches);
    if is_closed {
        log.roll_if_written_before(i64::MAX);
    }
    flush(&log)
}

fn file_of(dir: &Path, suffix: &str) -> PathBuf {
    dir.join(crate::log::segment::file_name(0, suffix))
}

fn idle(log: &PartitionLog) {
    (0..=IDLE_CHECKS_MAX).for_each(|_| log.release_idle());
}

fn assert_finds(log: &PartitionLog, offset: Offset) {
    assert_eq!(first_read(log, offset), Some(offset));
    let found = log.offset_for_timestamp(offset).expect("a lookup");
    assert_eq!(found, Some((offset, offset, 1)));
}

#[test]
#[cfg_attr(not(target_os = "linux"), ignore = "needs /proc")]
fn a_start_reads_only_the_end_of_an_index_and_the_first_lookup_reads_the_rest() {
    for is_closed in [false, true] {
        let dir = scratch();
        let state = written(dir.path(), 1_000, is_closed);
        let (log, bytes) = counting_reads(|| opened(dir.path(), Some(&state)));
        // The ends of both indexes, and the last batches.
        assert!(
            bytes < 3_000 + 3 * log.size_bytes() / 1_000,
            "{bytes} bytes"
        );
        assert_eq!(first_read(&log, 999), Some(999));
        let segment = log.segments_from(0).remove(0);
        assert!(segment.has_index_for(999) && !segment.has_index_for(500));
        // Async workers call these two.
        assert!(log.must_open_file(500, 1, false));
        assert!(log.bytes_behind(500).abs_diff(log.size_bytes() / 2) < 10_000);

        let loaded = [500, 100].map(|offset| counting_reads(|| log.load_index(offset)).1 / 1_000);
        assert_eq!(loaded, [8, 0], "the offset index is read once");
        assert_finds(&log, 500);
        assert!(!segment.needs_sync(), "the index was not rebuilt");
    }
}

#[test]
fn the_index_of_a_closed_segment_is_freed_once_it_is_durable_and_idle() {
    let dir = scratch();
    let log = opened(dir.path(), None);
    extend(&log, 300);
    log.roll_if_written_before(i64::MAX);
    let segment = log.segments_from(0).remove(0);
    idle(&log);
    assert!(segment.has_index_for(50));
    flush(&log);
    for _ in 0..2 {
        idle(&log);
        assert!(segment.index.read().memory_bytes() < 32);
        assert_finds(&log, 50);
        log.release_idle();
        assert!(segment.has_index_for(50) && !segment.needs_sync());
    }
}

#[test]
fn an_index_that_is_found_corrupt_after_the_start_is_rebuilt() {
    for is_closed in [false, true] {
        let dir = scratch();
        let state = written(dir.path(), 300, is_closed);
        for suffix in ["index", "timeindex"] {
            let path = file_of(dir.path(), suffix);
            let intact = std::fs::read(&path).expect("the index");
            let mut zeroed = intact.clone();
            zeroed[240..480].fill(0);
            for corrupt in [Some(&zeroed[..]), Some(&intact[..240]), None] {
                let log = opened(dir.path(), Some(&state));
                match corrupt {
                    Some(bytes) => std::fs::write(&path, bytes).expect("written"),
                    None => std::fs::remove_file(&path).expect("removed"),
                }
                assert_finds(&log, 35);
                assert_eq!(std::fs::read(&path).expect("the index"), intact);
            }
        }
    }
}

#[test]
fn a_rebuild_that_stops_at_a_corrupt_batch_keeps_the_age_of_the_segment() {
    let dir = scratch();
    let state = written(dir.path(), 300, true);
    let path = file_of(dir.path(), "log");
    let mut bytes = std::fs::read(&path).expect("the segment");
    let middle = bytes.len() / 2;
    bytes[middle + 1_000] ^= 1;
    std::fs::write(&path, bytes).expect("written");
    let log = opened(dir.path(), Some(&state));
    std::fs::remove_file(file_of(dir.path(), "index")).expect("removed");
    assert_finds(&log, 35);
    let log = opened(dir.path(), Some(&flush(&log)));
    assert_eq!(log.segments_from(0)[0].max_timestamp(), 299);
}

#[test]
fn a_reader_of_a_replaced_segment_leaves_the_new_index_alone() {
    let dir = scratch();
    let config = LogConfig {
        index_interval_bytes: 1,
        ..LogConfig::default()
    };
    let log = open_with(dir.path(), config, None).expect("the log opens");
    for key in (0..200).chain(0..100) {
        append(&log, &update(key, Some(1), 1_000), 1);
    }
    log.roll_if_written_before(i64::MAX);
    let log = opened(dir.path(), Some(&flush(&log)));
    let old = log.segments_from(0).remove(0);
    assert_eq!(compact_at(&log, 5_000, 1 << 20).records_removed, 100);
    let index = || std::fs::read(file_of(dir.path(), "index")).expect("the index");
    let before = index();
    let position = old.position_of(30).expect("a lookup");
    assert_eq!(position, Some(old.bytes() / 10));
    assert_eq!(index(), before);
}

proptest! {
    #![proptest_config(ProptestConfig {
        cases: 4,
        failure_persistence: None,
        rng_seed: RngSeed::Fixed(111),
        ..ProptestConfig::default()
    })]

    #[test]
    fn lookups_stay_correct_through_appends_rolls_crashes_and_idle_periods(
        steps in prop::collection::vec((1..300_i64, 0..5_u8), 8..12),
    ) {
        let dir = scratch();
        let mut state = written(dir.path(), 300, false);
        let mut log = opened(dir.path(), Some(&state));
        for (batches, action) in steps {
            extend(&log, batches);
            match action {
                0 => log.roll_if_written_before(i64::MAX),
                1 | 2 => {
                    // The files are ahead of the checkpoint that the journal has kept.
                    flush(&log);
                    drop(log);
                    log = opened(dir.path(), Some(&state));
                }
                _ => {}
            }
            state = flush(&log);
            if action != 4 {
                idle(&log);
            }
            for offset in (0..log.log_end_offset()).rev().step_by(61) {
                assert_finds(&log, offset);
            }
            let is_rebuilt = log.segments.read().iter().any(|s| s.needs_sync());
            prop_assert!(!is_rebuilt);
        }
    }
}

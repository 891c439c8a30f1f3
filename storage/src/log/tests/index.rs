//! Tests indexes that keep only a sample of their entries in memory.

use super::*;
use proptest::prelude::*;
use std::os::unix::fs::FileExt;

pub(super) fn opened(dir: &Path, state: Option<&[u8]>) -> PartitionLog {
    open_with(dir, LogConfig::default(), state).expect("the log opens")
}

/// A log in which every batch has an index entry.
fn filled(dir: &Path, batches: i64) -> PartitionLog {
    let log = opened(dir, None);
    for at in 0..batches {
        append(&log, &Sample::of(1, 4_100, at), 1);
    }
    log
}

pub(super) fn first_read(log: &PartitionLog, from: Offset) -> Option<Offset> {
    let read = log.read(from, Offset::MAX, 1, true).ok()?;
    Some(headers(&read.slices[0])[0].base_offset)
}

#[test]
fn index_memory_is_below_a_five_thousandth_of_the_log_size() {
    let dir = scratch();
    let log = filled(dir.path(), 2_000);
    let state = flush(&log);
    for log in [log, opened(dir.path(), Some(&state))] {
        let kept = log.segments.read()[0].index.read().memory_bytes() as u64;
        assert!(kept < log.size_bytes() / 5_000, "{kept} bytes");
    }
}

#[test]
fn a_corrupt_batch_does_not_affect_its_neighbours() {
    let dir = scratch();
    let log = filled(dir.path(), 300);
    flush(&log);
    let size = log.size_bytes() / 300;
    let file = std::fs::File::options()
        .write(true)
        .open(&log.segments()[0].path);
    let file = file.expect("the segment");
    for batch in [3, 100] {
        file.write_all_at(&[0xff; 30], batch * size)
            .expect("corrupt the batch");
    }
    let unread = (0..300).filter(|at| first_read(&log, *at) != Some(*at));
    assert_eq!(unread.collect::<Vec<_>>(), [3, 100]);
    let repair = log.begin_repair(100).expect("a scan").expect("a repair");
    assert_eq!(repair.missing(), 100..101);
}

proptest! {
    #![proptest_config(ProptestConfig { cases: 8, failure_persistence: None, ..ProptestConfig::default() })]

    /// Compares with a log that has had no checkpoint and therefore has all entries in memory.
    #[test]
    fn a_sampled_index_matches_the_full_index(
        steps in prop::collection::vec((100..20_000_usize, 0..50_i64, 0..40), 300..500),
    ) {
        let dirs = [scratch(), scratch()];
        let [mut log, reference] = dirs.each_ref().map(|dir| opened(dir.path(), None));
        for (at, (bytes, late, flush_roll)) in (0..).zip(steps) {
            let sample = Sample::of(1, bytes, 1 + at + late);
            append(&log, &sample, 1);
            append(&reference, &sample, 1);
            if flush_roll == 0 {
                flush(&log);
            }
        }
        for log in [&log, &reference] {
            log.maybe_roll(i64::MAX);
        }
        for kind in ["index", "timeindex"] {
            let file = |log: &PartitionLog| std::fs::read(log.segments()[0].path.with_extension(kind));
            prop_assert_eq!(file(&log)?, file(&reference)?);
        }
        for _ in 0..2 {
            for at in 0..log.log_end_offset() {
                prop_assert_eq!(first_read(&log, at), Some(at));
                prop_assert_eq!(log.offset_for_timestamp(at)?, reference.offset_for_timestamp(at)?);
            }
            prop_assert_eq!(log.offset_of_max_timestamp()?, reference.offset_of_max_timestamp()?);
            log = opened(dirs[0].path(), Some(&flush(&log)));
        }
    }
}

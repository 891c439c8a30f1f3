//! Removing the batches that share groups have finished.

use super::super::{ShareChange, ShareState, ShareStep, StateBatch};
use super::*;
use crate::batch::for_each_record;
use crate::log::{CompactionReport, CompactionRun, OffsetSet, Throttle};
use proptest::prelude::*;
use std::collections::BTreeSet;

fn begin(log: &PartitionLog, group: &str, start: Offset) {
    let change = ShareChange::Begin {
        group: group.to_owned(),
        follows: log.share_version(group).unwrap_or_default(),
        start,
    };
    assert!(log.apply_share(1, &change).is_some());
}

/// Finishes all records except `unfinished`.
fn finish(log: &PartitionLog, group: &str, unfinished: &BTreeSet<Offset>) {
    let start = log.share_progress(group).expect("a started group").start;
    let offsets = (start..log.log_end_offset()).filter(|offset| !unfinished.contains(offset));
    let state_batches = offsets.map(|offset| StateBatch {
        first: offset,
        last: offset,
        state: ShareState::Done,
    });
    let change = ShareChange::Advance {
        group: group.to_owned(),
        follows: log.share_version(group).expect("a started group"),
        step: ShareStep {
            state_batches: state_batches.collect(),
            ..ShareStep::default()
        },
    };
    assert!(log.apply_share(0, &change).is_some());
}

fn remove(log: &PartitionLog, finished: &OffsetSet) -> CompactionReport {
    let run = CompactionRun {
        now_ms: 0,
        closed_before: log.active_base_offset(),
        memory_bytes: 0,
        throttle: &Throttle::new(0),
        should_continue: &|| true,
    };
    log.remove_finished(finished, &run).expect("removed")
}

fn offsets(log: &PartitionLog) -> BTreeSet<Offset> {
    let (bytes, mut found) = (bytes_from(log, log.log_start_offset()), BTreeSet::new());
    let mut rest = &bytes[..];
    for header in headers(&bytes) {
        let (batch, tail) = rest.split_at(header.size_in_bytes());
        for_each_record(batch, |record| found.insert(record.offset)).expect("records");
        rest = tail;
    }
    found
}

/// A log with one record in each batch, and a group that has finished all but `unfinished`.
fn queue(dir: &Path, records: usize, unfinished: &[Offset]) -> PartitionLog {
    let log = open(dir, None);
    for _ in 0..records {
        append(&log, &Sample::of(1, 100, 1), 1);
    }
    begin(&log, "jobs", 0);
    finish(&log, "jobs", &unfinished.iter().copied().collect());
    log
}

#[test]
fn the_rest_of_a_segment_that_has_lost_its_first_batches_may_be_uploaded() {
    let dir = scratch();
    let log = queue(dir.path(), 300, &[]);
    let kept = log.segments.read()[1].base_offset - 1;
    let report = remove(&log, &OffsetSet::new(std::iter::once(0..kept)));
    assert_eq!(report.records_removed, kept as u64);
    let checkpoint = flush(&log);
    drop(log);
    let log = open(dir.path(), Some(&checkpoint));
    assert!(log.has_compacted_records(kept - 1) && !log.has_compacted_records(kept));
}

#[test]
fn unfinished_records_do_not_keep_the_others() {
    let dir = scratch();
    let log = queue(dir.path(), 300, &[0, 20]);
    let (finished, active) = (log.finished_offsets(), log.active_base_offset());
    let segments = log.segments().len();
    assert!(log.may_remove_finished() && log.is_removal_due(&finished));
    let report = remove(&log, &finished);
    let expected: BTreeSet<Offset> = [0, 20].into_iter().chain(active..300).collect();
    assert_eq!(offsets(&log), expected);
    assert_eq!(
        (report.records_read, report.records_retained),
        (active as u64, 2)
    );
    assert_eq!((log.log_start_offset(), log.gone_below()), (0, 0));
    assert!(!log.is_removal_due(&finished));

    // The next removal merges the remains of the segments.
    for _ in 0..30 {
        append(&log, &Sample::of(1, 100, 1), 1);
    }
    finish(&log, "jobs", &[0, 20].into());
    remove(&log, &log.finished_offsets());
    assert!(log.segments().len() < segments / 2);
    let (before, checkpoint) = (offsets(&log), flush(&log));
    drop(log);
    assert_eq!(offsets(&open(dir.path(), Some(&checkpoint))), before);
}

#[test]
fn a_group_that_has_gone_back_keeps_its_records() {
    let dir = scratch();
    let log = queue(dir.path(), 100, &[0]);
    let finished = log.finished_offsets();
    begin(&log, "jobs", 40);
    remove(&log, &finished);
    let left = offsets(&log);
    assert!((40..100).all(|offset| left.contains(&offset)) && !left.contains(&20));
}

#[test]
fn a_segment_is_not_rewritten_for_a_small_gain() {
    let dir = scratch();
    let unfinished: Vec<Offset> = (0..100).filter(|offset| offset % 4 != 0).collect();
    let log = queue(dir.path(), 100, &unfinished);
    assert!(!log.is_removal_due(&log.finished_offsets()));
    assert_eq!(remove(&log, &log.finished_offsets()).bytes_read, 0);
}

#[test]
fn a_mostly_finished_active_segment_is_closed() {
    for (unfinished, active) in [(&[0][..], 10), (&[0, 1, 2, 3, 4, 5], 0)] {
        let dir = scratch();
        let log = queue(dir.path(), 10, unfinished);
        log.roll_if_finished(&log.finished_offsets());
        assert_eq!(log.active_base_offset(), active);
    }
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(24))]

    #[test]
    fn every_record_that_a_group_needs_stays(
        rounds in prop::collection::vec(
            (prop::collection::vec(1..4_usize, 0..40), prop::collection::vec(any::<u16>(), 0..4)),
            1..5,
        ),
    ) {
        let dir = scratch();
        let log = open(dir.path(), None);
        let mut needed = [("a", BTreeSet::new()), ("b", BTreeSet::new())];
        needed.iter().for_each(|(group, _)| begin(&log, group, 0));
        for (batches, picks) in rounds {
            let first = log.log_end_offset();
            for records in batches {
                append(&log, &Sample::of(records, 80, 1), 1);
            }
            let count = log.log_end_offset() - first;
            for pick in picks.into_iter().filter(|_| count > 0) {
                let unfinished = &mut needed[usize::from(pick % 2)].1;
                if pick % 5 == 0 {
                    unfinished.pop_first();
                }
                unfinished.insert(first + i64::from(pick) % count);
            }
            needed.iter().for_each(|(group, unfinished)| finish(&log, group, unfinished));
            let finished = log.finished_offsets();
            log.roll_if_finished(&finished);
            remove(&log, &finished);
            prop_assert!(!log.is_removal_due(&finished));
            let left = offsets(&log);
            prop_assert!(needed.iter().all(|(_, unfinished)| unfinished.is_subset(&left)));
            prop_assert_eq!(log.log_end_offset(), first + count);
        }
    }
}

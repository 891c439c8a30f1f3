//! Tests that the records of an unfinished copy outlive the opening of their log.

use super::*;
use crate::log::{former, inspect};
use proptest::prelude::*;

fn fill(log: &PartitionLog, batches: i64) {
    for i in 0..batches {
        append(log, &Sample::of(3, 150, i), 1);
    }
}

/// Copies the batches below `until`, and never finishes.
fn copy_partly(from: &PartitionLog, to: &PartitionLog, until: Offset) {
    to.begin_catch_up(&from.manifest()).expect("begun");
    while to.log_end_offset() < until {
        let read = from.read(to.log_end_offset(), until, 1, true);
        (to.append_copied(&read.expect("read").slices.concat())).expect("copied");
    }
}

/// The base offsets of the valid batches in the segments of `dir`.
fn saved_offsets(dir: &Path) -> Vec<Offset> {
    let mut offsets = std::collections::BTreeSet::new();
    for (_, path) in inspect::segments(dir).expect("listed") {
        let mut reader = inspect::SegmentReader::open(&path).expect("opened");
        while let Some(part) = reader.next_part().expect("read") {
            let inspect::SegmentPart::Batch(batch) = part else {
                panic!("{part:?}");
            };
            offsets.insert(batch.header.base_offset);
        }
    }
    offsets.into_iter().collect()
}

#[test]
fn a_full_disk_costs_only_the_records_in_the_shared_segment() {
    let Some(disk) = crate::test_disk::SmallDisk::new(512 << 10) else {
        return;
    };
    let (source, dir) = (scratch(), disk.path().join("t-0"));
    let (from, to) = (open(source.path(), None), open(&dir, None));
    fill(&from, 20);
    fill(&to, 1);
    let checkpoint = flush(&to);
    copy_partly(&from, &to, 60);
    let first_whole = to.segments()[1].base_offset;
    drop(to);
    super::disk_full::fill(&disk.path().join("ballast"));
    drop(open(&dir, Some(&checkpoint)));
    let kept = former::extent(&dir, Some(3)).expect("read");
    assert_eq!(kept, Some(first_whole..60));
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(48))]

    #[test]
    fn every_copied_batch_is_announced_and_set_aside(
        own in 0..8_i64,
        source_start in prop_oneof![Just(0_i64), 0..20_i64],
        attempts in prop::collection::vec(21..40_i64, 1..4),
        reopens_last: bool,
    ) {
        let (dirs, lost) = ((scratch(), scratch()), scratch());
        let (from, dir) = (open(dirs.0.path(), None), dirs.1.path());
        fill(&from, 40);
        from.set_log_start_offset(3 * source_start).expect("moved");
        let mut to = open(dir, None);
        fill(&to, own);
        let checkpoint = flush(&to);
        for (attempt, batches) in attempts.iter().enumerate() {
            copy_partly(&from, &to, 3 * batches);
            if reopens_last || attempt + 1 < attempts.len() {
                drop(to);
                to = open(dir, Some(&checkpoint));
                prop_assert_eq!(to.log_end_offset(), 3 * own);
            }
        }
        let preview = inspect::LogSummary::read(dir, Some(&to.checkpoint_preview())).expect("read");
        // A recovery closes the replica with a checkpoint.
        let checkpoint = flush(&to);
        drop(to);

        let (end, target) = (Some(3 * own), lost.path().join("lost/recovery-1/t-0"));
        let expected = 3 * own.max(source_start)..3 * attempts.iter().max().expect("one");
        prop_assert_eq!(former::extent(dir, end).expect("read"), Some(expected.clone()));
        for _ in 0..2 {
            let moved = former::set_aside(dir, end, &target).expect("moved");
            prop_assert_eq!(moved, Some(expected.clone()));
        }
        prop_assert_eq!(saved_offsets(&target), Vec::from_iter(expected.step_by(3)));
        let to = open(dir, Some(&checkpoint));
        let bounds = (to.log_start_offset(), to.log_end_offset());
        prop_assert_eq!(bounds, (preview.start_offset, preview.end_offset));
        prop_assert_eq!(former::extent(dir, end).expect("read"), None);
    }
}

#[test]
fn former_segments_are_freed_as_the_log_passes_them() {
    let dirs = (scratch(), scratch());
    let (from, dir) = (open(dirs.0.path(), None), dirs.1.path());
    fill(&from, 40);
    copy_partly(&from, &open(dir, None), 90);
    let to = open(dir, None);
    let kept = former::segments(dir).expect("listed").len();
    copy_partly(&from, &to, 45);
    assert!((1..kept).contains(&former::segments(dir).expect("listed").len()));
    catch_up::copy(&from, &to, 1_000).expect("copied");
    let checkpoint = flush(&to);
    to.settle_copy().expect("settled");
    assert!(!dir.join("former").exists());

    // Later records are in the journal, so the next start keeps none of them.
    fill(&to, 5);
    drop(to);
    drop(open(dir, Some(&checkpoint)));
    assert!(!dir.join("former").exists());
}

//! Tests erasures against a model that keeps every record.

use super::compaction::{compact_at, compacted, copy, records};
use super::crash::copy_dir;
use super::*;
use crate::compression::Compression;
use crate::log::compaction::crash_point;
use crate::log::{CompactionRun, EraseError, Erasure, OffsetSet, Throttle};
use proptest::prelude::*;
use std::cell::RefCell;
use std::collections::BTreeSet;
use std::os::unix::fs::MetadataExt as _;
use std::rc::Rc;
use std::sync::Arc;

fn mark(offset: Offset) -> Vec<u8> {
    format!("<value {offset}>").into_bytes()
}

/// Appends one record for each key, whose value has the mark of its offset.
fn write(log: &PartitionLog, keys: &[u8], codec: Compression) -> Sample {
    let first = log.log_end_offset();
    let record = |(at, key): (Offset, &u8)| {
        (
            at,
            Some(vec![*key]),
            Some([mark(at), vec![0; 150]].concat()),
        )
    };
    let sample = Sample {
        records: (first..).zip(keys).map(record).collect(),
        codec,
        ..Sample::default()
    };
    let sample = sample.by_producer(7, 0, first as i32);
    append(log, &sample, 1);
    sample
}

fn erasure(offsets: &BTreeSet<Offset>, (key, keys_end): (u8, Offset)) -> Option<Arc<Erasure>> {
    Some(Arc::new(Erasure {
        offsets: OffsetSet::new(offsets.iter().map(|at| *at..at + 1)),
        keys: Box::new(move |found, _| found == [key]),
        keys_end,
    }))
}

/// `stored` gets the checkpoint that a crash would find.
fn erase(log: &PartitionLog, stored: &RefCell<Vec<u8>>) -> Result<u64, EraseError> {
    let run = CompactionRun {
        now_ms: 0,
        closed_before: 0,
        memory_bytes: 0,
        throttle: &Throttle::default(),
        should_continue: &|| true,
    };
    let checkpoint = || {
        stored.replace(flush(log));
        Ok(())
    };
    Ok(log.erase(&run, checkpoint)?.bytes_read)
}

fn is_in_a_file(dir: &Path, offset: Offset) -> bool {
    let (files, mark) = (std::fs::read_dir(dir).expect("a directory"), mark(offset));
    let mut contents =
        files.map(|file| std::fs::read(file.expect("an entry").path()).expect("a file"));
    contents.any(|bytes| bytes.windows(mark.len()).any(|part| part == mark))
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(24))]

    #[test]
    fn only_the_erased_records_are_gone_for_readers_and_copies_and_after_any_crash(
        batches in prop::collection::vec((prop::collection::vec(0..4_u8, 1..4), any::<bool>()), 1..16),
        chosen in prop::collection::vec(any::<prop::sample::Index>(), 0..6),
        (key, keys_end) in (0..5_u8, any::<prop::sample::Index>()),
        is_compacted in any::<bool>(),
    ) {
        let dir = scratch();
        let config = if is_compacted { compacted() } else { small() };
        let open = |dir: &Path, checkpoint: Option<&[u8]>| open_with(dir, config.clone(), checkpoint).expect("a log");
        let log = open(dir.path(), None);
        let codec = |is_compressed| if is_compressed { Compression::Lz4 } else { Compression::None };
        let written = Vec::from_iter(batches.iter().map(|(keys, is)| write(&log, keys, codec(*is))));
        let stored = Rc::new(RefCell::new(flush(&log)));
        if is_compacted {
            compact_at(&log, 0, 1 << 20);
        }
        let end = log.log_end_offset();
        let offsets = BTreeSet::from_iter(chosen.iter().map(|it| it.index(end as usize) as Offset));
        let keys_end = keys_end.index(end as usize + 1) as Offset;
        let (before, erasure) = (records(&log), erasure(&offsets, (key, keys_end)));
        let mut expected = before.clone();
        expected.retain(|at, it| !(offsets.contains(at) || *at < keys_end && it.1 == [key]));
        let has_no_file = |dir: &Path| before.keys().all(|at| expected.contains_key(at) || !is_in_a_file(dir, *at));

        log.set_erasure(erasure.clone());
        prop_assert_eq!(&records(&log), &expected);
        let other = scratch();
        let copied = open(other.path(), None);
        copy(&log, &copied, 400);
        prop_assert_eq!(&records(&copied), &expected);

        let images = Rc::new(RefCell::new(Vec::new()));
        let (path, taken, checkpoint) = (dir.path().to_owned(), images.clone(), stored.clone());
        let hook = move || taken.borrow_mut().push((copy_dir(&path), checkpoint.borrow().clone()));
        crash_point::watch(hook, || erase(&log, &stored)).expect("erased");
        log.set_erasure(None);
        prop_assert_eq!(&records(&log), &expected);
        prop_assert!(has_no_file(dir.path()));
        prop_assert!(is_compacted || !log.has_compacted_records(0), "the log can still be uploaded");
        let repeated = append(&log, written.last().expect("a batch"), 1);
        prop_assert!(matches!(repeated, AppendOutcome::Duplicate { .. }), "{:?}", repeated);

        for (image, checkpoint) in images.take().into_iter().rev().step_by(4) {
            let log = open(image.path(), Some(&checkpoint));
            log.set_erasure(erasure.clone());
            erase(&log, &RefCell::default()).expect("erased again");
            log.set_erasure(None);
            prop_assert_eq!(&records(&log), &expected);
            prop_assert!(has_no_file(image.path()));
        }
    }
}

#[test]
fn only_the_affected_segment_is_read_and_rewritten() {
    let dir = scratch();
    let log = open(dir.path(), None);
    for _ in 0..100 {
        write(&log, &[1], Compression::None);
    }
    let inodes = || {
        Vec::from_iter(
            log.segments()
                .iter()
                .map(|it| it.path.metadata().expect("a file").ino()),
        )
    };
    let before = inodes();
    log.set_erasure(erasure(&[50].into(), (0, 0)));
    let read_bytes = erase(&log, &RefCell::default()).expect("erased");
    assert!(read_bytes <= 2 * small().segment_bytes, "{read_bytes}");
    let changed = before.iter().zip(inodes()).filter(|(old, new)| *old != new);
    assert_eq!((changed.count(), inodes().len()), (1, before.len()));
    assert!(!is_in_a_file(dir.path(), 50) && is_in_a_file(dir.path(), 51));
}

#[test]
fn a_replica_that_lacks_the_records_waits_and_hides_them_when_they_arrive() {
    let dir = scratch();
    let log = open(dir.path(), None);
    log.set_erasure(erasure(&[1].into(), (0, 0)));
    assert!(matches!(
        erase(&log, &RefCell::default()),
        Err(EraseError::Behind)
    ));
    write(&log, &[1, 2, 3], Compression::None);
    // The batch begins before the offset of this read.
    let read = log.read(2, 3, 1_000, true).expect("a read");
    assert_eq!(headers(&read.slices.concat())[0].record_count, 2);
}

#[test]
fn a_speculative_duplicate_leaves_the_file_too() {
    let dir = scratch();
    let log = open(dir.path(), None);
    let first = write(&log, &[1], Compression::None);
    log.close_segment_of(0);
    write(&log, &[2], Compression::None);
    sync_speculative(&log, 5, 0, &first.by_producer(8, 0, 0).build());
    log.set_erasure(erasure(&[0].into(), (0, 0)));
    erase(&log, &RefCell::default()).expect("erased");
    assert!(!is_in_a_file(dir.path(), 0));
    assert_eq!(Vec::from_iter(records(&log).into_keys()), [1]);
}

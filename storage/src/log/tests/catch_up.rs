//! Tests a replica that copies its missing batches from another one.

use super::*;

/// A log that starts at `start` and has producers, epochs and several segments.
fn source(dir: &Path, start: Offset) -> PartitionLog {
    let log = open(dir, None);
    for i in 0..30 {
        let sample = Sample::of(3, 150, i * 10).by_producer(i % 4, 0, (i / 4 * 3) as i32);
        append(&log, &sample, 1 + i as i32 / 8);
    }
    log.set_log_start_offset(start).expect("moved");
    log
}

/// Copies like a peer, `chunk_bytes` at a time.
pub(super) fn copy(
    from: &PartitionLog,
    to: &PartitionLog,
    chunk_bytes: usize,
) -> Result<(), StorageError> {
    let manifest = from.manifest();
    assert_eq!(to.divergence_from(&manifest)?, None);
    let (mut next, end) = to.begin_catch_up(&manifest)?;
    while next < end {
        let read = from.read(next, end, chunk_bytes, true)?;
        to.append_copied(&read.slices.concat())?;
        next = to.log_end_offset();
    }
    to.finish_catch_up(&manifest)?;
    to.end_catch_up();
    Ok(())
}

/// Compares the readable batches. A copy need not have those before the batch that holds the log
/// start offset.
fn assert_same(one: &PartitionLog, two: &PartitionLog) {
    assert_eq!(state_of(one), state_of(two));
    let (start, end) = (one.log_start_offset(), one.log_end_offset());
    for offset in start..end {
        assert_eq!(one.epoch_at(offset), two.epoch_at(offset), "{offset}");
    }
    for timestamp in 0..310 {
        let found = |log: &PartitionLog| {
            log.offset_for_timestamp(timestamp)
                .expect("timestamp lookup")
        };
        assert_eq!(found(one), found(two), "{timestamp}");
    }
}

#[test]
fn an_empty_replica_catches_up() {
    for (start, chunk_bytes) in [(0, 1), (0, 1_000), (30, 1), (31, 5_000), (88, 1), (90, 1)] {
        let dirs = (scratch(), scratch());
        let from = source(dirs.0.path(), start);
        let to = open(dirs.1.path(), None);
        copy(&from, &to, chunk_bytes).expect("copied");
        assert_same(&from, &to);
        // Both logs handle further appends alike, including duplicates.
        for (producer, sequence) in [(1, 21), (1, 18), (0, 24), (9, 0)] {
            let sample = Sample::of(3, 10, 300).by_producer(producer, 0, sequence);
            assert_eq!(append(&from, &sample, 9), append(&to, &sample, 9));
        }
        assert_same(&from, &to);
        let checkpoint = flush(&to);
        drop(to);
        assert_same(&from, &open(dirs.1.path(), Some(&checkpoint)));
    }
}

#[test]
fn a_copy_frees_the_deleted_records_before_it_writes() {
    let dirs = (scratch(), scratch());
    let (from, to) = (source(dirs.0.path(), 80), source(dirs.1.path(), 0));
    let before = to.size_bytes();
    to.begin_catch_up(&from.manifest()).expect("begun");
    assert!(to.size_bytes() == from.size_bytes() && to.size_bytes() < before);
}

#[test]
fn a_lagging_replica_copies_only_missing_batches() {
    for start in [0, 10, 40] {
        let dirs = (scratch(), scratch());
        let from = source(dirs.0.path(), 0);
        let to = open(dirs.1.path(), None);
        to.append_copied(&bytes_from(&from, 0)[..0])
            .expect("nothing");
        let half = from.read(0, 45, 1 << 20, true).expect("a read");
        to.append_copied(&half.slices.concat()).expect("copied");
        let had = to.log_end_offset();
        assert!(had > 10 && had < 90);
        from.set_log_start_offset(start).expect("moved");
        let (first, end) = to.begin_catch_up(&from.manifest()).expect("begun");
        assert_eq!((first, end), (had.max(start), 90));
        copy(&from, &to, 700).expect("copied");
        assert_same(&from, &to);
    }
}

#[test]
fn a_log_with_other_epochs_or_a_later_end_has_diverged() {
    // The epoch of each record and the start offset of two logs, and where the first has diverged.
    type Records = (&'static [LeaderEpoch], Offset);
    let cases: [(Records, Records, Option<Offset>); 8] = [
        ((&[1, 2], 0), (&[1, 2, 2, 3], 0), None),
        ((&[1, 2], 2), (&[1, 2, 3], 1), None),
        ((&[1, 1, 1], 0), (&[1, 2, 2, 2], 0), Some(1)),
        ((&[1, 2, 2], 0), (&[1, 1, 2, 2], 0), Some(1)),
        ((&[1, 1, 1], 0), (&[1, 2, 2, 2], 2), Some(2)),
        ((&[1, 1, 1], 2), (&[1, 2, 2, 2], 0), Some(2)),
        ((&[1, 1, 1], 0), (&[1, 2, 2, 2], 3), None),
        ((&[1, 1, 1], 0), (&[1, 1], 0), Some(2)),
    ];
    for (own, theirs, expected) in cases {
        let dirs = (scratch(), scratch());
        let log_of = |dir: &TempDir, (epochs, start): Records| {
            let log = open(dir.path(), None);
            for epoch in epochs {
                append(&log, &Sample::of(1, 10, 0), *epoch);
            }
            log.set_log_start_offset(start).expect("moved");
            log
        };
        let manifest = log_of(&dirs.1, theirs).manifest();
        let found = log_of(&dirs.0, own).divergence_from(&manifest);
        assert_eq!(found.expect("a manifest"), expected, "{own:?} {theirs:?}");
    }
}

#[test]
fn known_batches_are_skipped_and_invalid_ones_rejected() {
    let dirs = (scratch(), scratch());
    let from = source(dirs.0.path(), 0);
    let to = open(dirs.1.path(), None);
    let all = bytes_from(&from, 0);
    let sizes: Vec<usize> = headers(&all)
        .iter()
        .map(BatchHeader::size_in_bytes)
        .collect();
    let five: usize = sizes[..5].iter().sum();
    to.append_copied(&all[..five]).expect("copied");
    to.append_copied(&all[..five + sizes[5]])
        .expect("overlapping");
    assert_eq!(to.log_end_offset(), 18);
    let assert_rejected = |bytes: &[u8]| {
        let before = (to.log_end_offset(), to.size_bytes());
        assert!(to.append_copied(bytes).is_err());
        assert_eq!((to.log_end_offset(), to.size_bytes()), before);
    };
    let next = &all[five + sizes[5]..];
    // Truncated, corrupt and with a gap.
    assert_rejected(&next[..sizes[6] - 1]);
    assert_rejected(&next[..10]);
    let mut corrupted = next.to_vec();
    corrupted[sizes[6] + 70] ^= 1;
    assert_rejected(&corrupted);
    assert_rejected(&next[sizes[6]..]);
    let hole = [&next[..sizes[6]], &next[sizes[6] + sizes[7]..]].concat();
    assert_rejected(&hole);
    to.append_copied(next).expect("copied");
    assert!(to.finish_catch_up(b"\xff").is_err());
    to.finish_catch_up(&from.manifest()).expect("the same end");
    append(&from, &Sample::default(), 9);
    let late = to.finish_catch_up(&from.manifest());
    assert!(matches!(late, Err(StorageError::Corrupt { .. })));
}

/// The journal's checkpoint still describes the log from before the catch-up.
#[test]
fn a_crash_at_any_batch_of_a_copy_leaves_a_log_that_opens() {
    let dir = scratch();
    let from = source(dir.path(), 50);
    let all = headers(&bytes_from(&from, 50)).len();
    for copied in 0..=all {
        let dir = scratch();
        let to = open(dir.path(), None);
        for i in 0..10 {
            append(&to, &Sample::of(2, 400, i), 1);
        }
        let (checkpoint, before) = (flush(&to), to.log_end_offset());
        assert!(before < 50);
        let (mut next, end) = to.begin_catch_up(&from.manifest()).expect("begun");
        assert_eq!((next, end), (50, 90));
        for _ in 0..copied {
            let read = from.read(next, end, 1, true).expect("a read");
            to.append_copied(&read.slices.concat()).expect("copied");
            next = to.log_end_offset();
        }
        // The journal may take a checkpoint at any time. It records the state from before the
        // catch-up.
        let checkpoint = if copied % 2 == 0 {
            checkpoint
        } else {
            flush(&to)
        };
        drop(to);
        let to = open(dir.path(), Some(&checkpoint));
        assert_eq!(to.log_end_offset(), before, "after {copied} batches");
        assert_eq!(append(&to, &Sample::default(), 1), appended(before, before));
        let again = flush(&to);
        let start = to.log_start_offset();
        drop(to);
        let to = open(dir.path(), Some(&again));
        assert_eq!(to.log_start_offset(), start);
        let before = to.log_end_offset();
        assert_eq!(append(&to, &Sample::default(), 1), appended(before, before));
        copy(&from, &to, 600).expect("copied");
        assert_same(&from, &to);
        let checkpoint = flush(&to);
        drop(to);
        assert_same(&from, &open(dir.path(), Some(&checkpoint)));
    }
}

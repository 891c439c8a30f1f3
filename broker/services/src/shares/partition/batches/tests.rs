use super::*;
use bytes::Bytes;
use tidelog_storage::batch::{BatchBuilder, EndTxnMarker, TransactionMark};
use tidelog_storage::log::{AppendBatch, BatchOrigin, LogConfig, PartitionLog};

fn batch(count: usize, producer_id: Option<i64>) -> Bytes {
    let mark = producer_id.map(|producer_id| TransactionMark {
        producer_id,
        producer_epoch: 0,
        control: false,
    });
    let mut batch = BatchBuilder::new(0, 0, 1, mark);
    (0..count).for_each(|_| batch.push(b"", Some(b"job")));
    batch.finish()
}

fn marker(producer_id: i64, commit: bool) -> Bytes {
    let marker = EndTxnMarker {
        commit,
        coordinator_epoch: 0,
    };
    marker.batch(producer_id, 0, 1)
}

fn append(log: &PartitionLog, bytes: Bytes, origin: BatchOrigin) {
    let batch = AppendBatch {
        bytes,
        index: 0,
        leader_epoch: 0,
        origin,
    };
    log.append(&[batch]).expect("appended");
}

/// Offsets 0 to 2 are non-transactional, 3 to 4 aborted with marker 5, 6 to 7 committed with marker
/// 8, 9 is in an open transaction, and 10 is non-transactional.
fn log(dir: &tempfile::TempDir) -> PartitionLog {
    let config = LogConfig::default();
    let log = PartitionLog::open(dir.path(), [7; 16], config, None).expect("a log");
    let begins = BatchOrigin::Verified {
        last_marker: None,
        keeps_sequence: false,
    };
    let ends = BatchOrigin::Coordinator { bumped: false };
    append(&log, batch(3, None), BatchOrigin::Client);
    append(&log, batch(2, Some(5)), begins);
    append(&log, marker(5, false), ends);
    append(&log, batch(2, Some(6)), begins);
    append(&log, marker(6, true), ends);
    append(&log, batch(1, Some(7)), begins);
    append(&log, batch(1, None), BatchOrigin::Client);
    log
}

const OPTIONS: ReadOptions<'_> = ReadOptions {
    group: "jobs",
    read_committed: false,
    max_bytes: usize::MAX,
    at_least_one: true,
};

fn read(log: &PartitionLog, selection: &[(i64, i64)], options: ReadOptions<'_>) -> Batches {
    Batches::read(LogReader::local(log), selection, options).expect("a read")
}

/// The offset ranges that were found, and whether each is deliverable.
fn found(batches: &Batches) -> Vec<(i64, i64, bool)> {
    let found = batches.found.iter();
    found
        .map(|part| (part.first, part.last, part.batch.is_some()))
        .collect()
}

#[test]
fn markers_and_aborted_batches_are_not_deliverable() {
    let dir = tempfile::tempdir().expect("a temporary directory");
    let log = log(&dir);
    let all = read(&log, &[(0, 99)], OPTIONS);
    let with = |aborted, open: &[(i64, i64, bool)]| {
        let closed = [
            (0, 2, true),
            (3, 4, aborted),
            (5, 5, false),
            (6, 7, true),
            (8, 8, false),
        ];
        [&closed, open].concat()
    };
    assert_eq!(found(&all), with(true, &[(9, 9, true), (10, 10, true)]));
    let committed = ReadOptions {
        read_committed: true,
        ..OPTIONS
    };
    assert_eq!(found(&read(&log, &[(0, 99)], committed)), with(false, &[]));
}

#[test]
fn reads_only_the_requested_batches_and_each_once() {
    let dir = tempfile::tempdir().expect("a temporary directory");
    let log = log(&dir);
    let selection = [(0, 0), (2, 2), (7, 7), (10, 12)];
    let some = read(&log, &selection, OPTIONS);
    assert_eq!(found(&some), [(0, 2, true), (6, 7, true), (10, 10, true)]);

    // Adjacent batches share a slice, and unselected batches between them are left out.
    let all = read(&log, &[(0, 99)], OPTIONS);
    let firsts = |selection: &[usize]| {
        let slices = all.take(selection).into_iter();
        let slices = slices.map(|slice| {
            let (mut at, mut firsts) = (0, Vec::new());
            while let Ok(header) = BatchHeader::parse(&slice[at..]) {
                firsts.push(header.base_offset);
                at += header.size_in_bytes();
            }
            assert_eq!(at, slice.len());
            firsts
        });
        slices.collect::<Vec<_>>()
    };
    assert_eq!(firsts(&[0, 1, 3, 5, 6]), [vec![0, 3], vec![6], vec![9, 10]]);
    assert!(firsts(&[]).is_empty());
}

#[test]
fn a_read_stops_at_the_byte_limit() {
    let dir = tempfile::tempdir().expect("a temporary directory");
    let log = log(&dir);
    let limited = |bytes_max, at_least_one| ReadOptions {
        max_bytes: bytes_max,
        at_least_one,
        ..OPTIONS
    };
    assert_eq!(
        found(&read(&log, &[(0, 99)], limited(1, true))),
        [(0, 2, true)]
    );
    assert_eq!(found(&read(&log, &[(0, 99)], limited(1, false))), []);
    let first = batch(3, None).len();
    let selection = [(0, 0), (10, 10)];
    assert_eq!(
        found(&read(&log, &selection, limited(first, true))),
        [(0, 2, true)]
    );
}

#[test]
fn deleted_offsets_are_not_reported_as_existing() {
    let dir = tempfile::tempdir().expect("a temporary directory");
    let log = log(&dir);
    log.set_log_start_offset(2).expect("moved");
    let existing = existing_offsets(LogReader::local(&log), &[0, 1, 2, 4, 5, 10, 11, 50]);
    assert_eq!(existing.expect("a read"), [2, 4, 10]);
}

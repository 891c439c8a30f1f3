//! Tests that compaction makes progress, and reports it correctly.

use super::compaction::{compact_at, compacted, update};
use super::*;

fn record_count(log: &PartitionLog) -> u64 {
    let batches = headers(&bytes_from(log, 0));
    batches.iter().map(|batch| batch.record_count as u64).sum()
}

#[test]
fn a_record_that_several_rounds_read_is_not_counted_as_removed() {
    let dir = scratch();
    let log = open_with(dir.path(), compacted(), None).expect("the log opens");
    for key in (0..20).chain(0..20) {
        append(&log, &update(key, Some(1), 1_000), 1);
    }
    let report = compact_at(&log, 5_000, 128);
    assert!(
        report.rounds > 1 && report.records_removed > 0,
        "{report:?}"
    );
    assert_eq!(report.records_removed, 40 - record_count(&log));
}

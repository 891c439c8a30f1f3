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

#[test]
fn a_rewrite_releases_the_segments_that_unapplied_entries_reference() {
    for fate in ["none", "truncated", "pending"] {
        let dir = scratch();
        let log = open(dir.path(), None);
        log.update_config(compacted());
        let batch = update(1, Some(1), 1_000).build();
        apply_entry(&log, 1, &batch);
        sync_speculative(&log, 2, 0, &batch);
        apply_entry(&log, 2, &batch);
        if fate != "none" {
            sync_speculative(&log, 3, 0, &batch);
        }
        if fate == "truncated" {
            log.truncate_speculative(Some(2));
        }
        log.roll_if_written_before(i64::MAX);
        assert!(log.compaction_need(5_000).is_some_and(|need| need.is_due));
        assert_eq!(compact_at(&log, 5_000, 1 << 20).bytes_read, 0);

        let mut checkpoints = Vec::new();
        let released = log.release_closed_segments(|| {
            checkpoints.push(flush(&log));
            log.mark_checkpointed(2);
            Ok(())
        });
        released.expect("released");
        assert_eq!(checkpoints.len(), 1 + usize::from(fate != "none"));
        if fate == "pending" {
            apply_entry(&log, 3, &batch);
            assert_eq!(record_count(&log), 3);
        }
        assert_eq!(compact_at(&log, 5_000, 1 << 20).records_removed, 1);
        drop(log);
        let log = open(dir.path(), checkpoints.last().map(Vec::as_slice));
        assert_eq!(record_count(&log), 1, "{fate}");
    }
}

//! Tests which pages a replica leaves in the page cache.

use super::*;
use crate::log::in_turn_to_sync;
use crate::test_disk::{cached, on_disk};
use std::fs::File;
use std::ops::Range;

/// Returns a log with one batch, and that batch.
fn begun(dir: &Path, leads: bool, compact: bool) -> (PartitionLog, Bytes) {
    let config = LogConfig {
        compact,
        ..LogConfig::default()
    };
    let log = open_with(dir, config, None).expect("the log opens");
    log.set_leads(leads);
    let batch = Sample::of(1, 100_000, 1).build();
    apply_entry(&log, 1, &batch);
    flush(&log);
    (log, batch)
}

fn pages(log: &PartitionLog, part: Range<u64>) -> Option<u64> {
    let file = File::open(&log.segments()[0].path).expect("the segment");
    cached(&file, part).map(|pages| pages.all)
}

#[test]
fn a_checkpoint_lets_go_of_pages_that_nobody_reads() {
    for (leads, compact) in [(false, false), (true, false), (false, true)] {
        let Some(dir) = on_disk() else { return };
        let (log, batch) = begun(dir.path(), leads, compact);
        (2..=4).for_each(|index| apply_entry(&log, index, &batch));
        flush(&log);
        let Some(left) = pages(&log, 200_000..300_000) else {
            return;
        };
        assert_eq!(left > 0, leads || compact, "{leads}, {compact}");
        assert_eq!(log.may_have_left_cache(2), left == 0);
        assert_eq!(
            pages(&log, 0..1),
            Some(1),
            "the first page of a small log stays cached"
        );
    }
}

#[test]
fn a_page_that_the_next_write_begins_in_is_not_forgotten() {
    let Some(dir) = on_disk() else { return };
    let (log, batch) = begun(dir.path(), false, false);
    let size = batch.len() as u64;
    for index in 2..=4 {
        sync_ahead(&log, index, index - 2, &batch);
        let Some(left) = pages(&log, size..index * size) else {
            return;
        };
        assert_eq!(left, 1, "the last page");
    }
}

#[test]
fn a_page_that_an_earlier_batch_will_end_in_is_not_forgotten() {
    let Some(dir) = on_disk() else { return };
    let (log, batch) = begun(dir.path(), false, false);
    sync_ahead(&log, 3, 1, &batch);
    let from = 2 * batch.len() as u64;
    assert_ne!(pages(&log, from..from + 1), Some(0));
}

/// Creates `logs` logs with one batch of `bytes` each. At each log's turn to sync, counts the logs
/// whose data has been written back.
fn sent_in_turn(logs: usize, bytes: usize) -> Option<Vec<usize>> {
    let dir = on_disk()?;
    let batch = Sample::of(1, bytes, 1).build();
    let written = |number: usize| {
        let dir = dir.path().join(number.to_string());
        let log = open_with(&dir, LogConfig::default(), None).expect("the log opens");
        apply_entry(&log, 1, &batch);
        let file = File::open(&log.segments()[0].path).expect("the segment");
        (log, file)
    };
    let all: Vec<(PartitionLog, File)> = (0..logs).map(written).collect();
    let sent = |_| {
        let is_sent = |(_, file): &(_, File)| Some(usize::from(cached(file, 0..0)?.dirty == 0));
        all.iter().map(is_sent).sum()
    };
    let in_turn = in_turn_to_sync(&all, |(log, _)| Some(log));
    in_turn.map(sent).collect()
}

#[test]
fn logs_that_are_synced_in_turn_send_their_pages_some_at_a_time() {
    let many = [[64; 64].as_slice(), &[70; 6]].concat();
    for (bytes, expected) in [(1_000, many), (450_000, vec![5, 5, 5, 5, 5, 7, 7])] {
        // The kernel may write back everything at any time if other processes write a lot.
        let mut tries = (0..20).map(|_| sent_in_turn(expected.len(), bytes));
        assert!(tries.any(|sent| sent.is_none_or(|sent| sent == expected)));
    }
}

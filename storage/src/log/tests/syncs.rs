//! Tests when a log syncs, and that syncs do not block other threads.

use super::transactions::{mark, send};
use super::*;
use crate::test_disk::at_each_sync;
use std::cell::Cell;
use std::rc::Rc;
use std::sync::{Arc, mpsc};
use std::time::Duration;

/// Runs `work`, calling `on_sync` with the number of each sync. Returns the number of syncs.
fn count_syncs(
    work: impl FnOnce(),
    on_sync: impl Fn(usize) -> std::io::Result<()> + 'static,
) -> usize {
    let count = Rc::new(Cell::new(0));
    let counted = count.clone();
    at_each_sync(move || on_sync(counted.replace(counted.get() + 1)), work);
    count.get()
}

/// Counts the syncs of `work`. During each one, another thread appends to the log and reads all of
/// it.
fn count_syncs_with_concurrent_io(log: &Arc<PartitionLog>, work: impl FnOnce()) -> usize {
    let log = log.clone();
    count_syncs(work, move |number| {
        let (log, (done, is_done)) = (log.clone(), mpsc::channel());
        std::thread::spawn(move || {
            abort_one(&log, 100 + number as i64);
            bytes_from(&log, log.log_start_offset());
            done.send(())
        });
        let ended = is_done.recv_timeout(Duration::from_secs(20));
        assert!(ended.is_ok(), "sync {number} blocks other threads");
        Ok(())
    })
}

fn abort_one(log: &PartitionLog, producer: i64) {
    send(log, 1, (producer, 0, 0));
    mark(log, (producer, 0), false, 0, false);
}

/// A log whose next checkpoint syncs a segment, three indexes and the directory.
fn with_all_files_due(dir: &Path) -> PartitionLog {
    let log = open_with(dir, LogConfig::default(), None).expect("the log opens");
    for at in 0..12 {
        append(&log, &Sample::of(1, 100_000, at), 1);
    }
    abort_one(&log, 1);
    log
}

fn aborted_after_restart(dir: &Path, state: &[u8]) -> usize {
    let log = open_with(dir, LogConfig::default(), Some(state)).expect("the log opens");
    let aborted = log.aborted_transactions(0, log.log_end_offset());
    aborted.expect("listed").len()
}

fn of_several_segments(dir: &Path, config: LogConfig) -> Arc<PartitionLog> {
    let log = open_with(dir, config, None).expect("the log opens");
    for at in 0..10 {
        append(&log, &Sample::of(1, 600, at), 1);
    }
    Arc::new(log)
}

#[test]
fn a_checkpoint_does_not_block_reads_or_writes() {
    let dir = scratch();
    let log = Arc::new(with_all_files_due(dir.path()));
    assert_eq!(
        count_syncs_with_concurrent_io(&log, || drop(flush(&log))),
        5
    );
    assert_eq!(aborted_after_restart(dir.path(), &flush(&log)), 1 + 5);
}

#[test]
fn compaction_does_not_block_reads_or_writes() {
    let dir = scratch();
    let log = of_several_segments(dir.path(), super::compaction::compacted());
    flush(&log);
    let compact = || {
        let report = super::compaction::compact_at(&log, 5_000, 1 << 20);
        assert!(report.segments_before > 0);
    };
    assert!(count_syncs_with_concurrent_io(&log, compact) > 0);
}

#[test]
fn advancing_the_log_start_does_not_block_reads_or_writes() {
    let dir = scratch();
    let log = of_several_segments(dir.path(), small());
    let state = flush(&log);
    let first = log.segments()[0].path.clone();
    assert!(!log.start_waits_for_disk(1), "no segment is removed");
    assert!(log.start_waits_for_disk(7));
    let prepare = || log.prepare_start(7).expect("prepared");
    assert_eq!(count_syncs_with_concurrent_io(&log, prepare), 1);
    let crashed = super::crash::copy_dir(dir.path());
    let moved = || log.set_log_start_offset(7).expect("moved");
    assert_eq!(count_syncs(moved, |_| Ok(())), 0);
    assert!(!first.exists());
    for dir in [crashed, dir] {
        let log = open(dir.path(), Some(&state));
        assert_eq!(log.log_start_offset(), 7);
        assert_eq!(headers(&bytes_from(&log, 7)).len(), 3);
    }
}

#[test]
fn a_sync_that_failed_on_a_full_disk_is_retried() {
    // The offset index and the time index are synced together.
    for (failing, left) in [5, 4, 4, 2, 1].into_iter().enumerate() {
        let dir = scratch();
        let log = with_all_files_due(dir.path());
        let failing_flush = || {
            let flushed = log.begin_flush().and_then(FlushTicket::finish);
            assert!(matches!(flushed, Err(StorageError::DiskFull { .. })));
        };
        count_syncs(failing_flush, move |number| match number == failing {
            true => Err(rustix::io::Errno::NOSPC.into()),
            false => Ok(()),
        });
        assert_eq!(count_syncs(|| drop(flush(&log)), |_| Ok(())), left);
        assert_eq!(aborted_after_restart(dir.path(), &flush(&log)), 1);
    }
}

#[test]
fn data_synced_for_the_journal_is_not_synced_again() {
    let dir = scratch();
    let log = open(dir.path(), None);
    let batch = Sample::default().build();
    let checkpoint = || count_syncs(|| drop(flush(&log)), |_| Ok(()));
    apply_entry(&log, 1, &batch);
    checkpoint();
    for index in 2..=3 {
        sync_speculative(&log, index, 0, &batch);
        apply_entry(&log, index, &batch);
    }
    assert_eq!(checkpoint(), 0);
    apply_entry(&log, 4, &batch);
    assert_eq!(checkpoint(), 1);
}

#[test]
fn a_dir_sync_is_retried_when_out_of_file_descriptors() {
    let dir = scratch();
    let log = open(dir.path(), None);
    let batch = Sample::default().build();
    apply_entry(&log, 1, &batch);
    let once = |number| match number {
        1 => Err(rustix::io::Errno::MFILE.into()),
        _ => Ok(()),
    };
    assert_eq!(
        count_syncs(|| sync_speculative(&log, 2, 0, &batch), once),
        3
    );
}

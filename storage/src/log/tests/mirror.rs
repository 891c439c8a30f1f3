//! Mirrored batches and the modes of a linked log.

use super::*;
use crate::batch::{ATTRIBUTE_TRANSACTIONAL, EndTxnMarker, rebuild};
use crate::log::{LogMode, MirrorChange, ModeChange, ProducerRejection};
use crate::test_disk::SmallDisk;
use proptest::prelude::*;

const TERM: LeaderEpoch = 1000;

fn placed(bytes: &[u8], offset: Offset, epoch: LeaderEpoch) -> Bytes {
    [
        &offset.to_be_bytes(),
        &bytes[8..12],
        &epoch.to_be_bytes(),
        &bytes[16..],
    ]
    .concat()
    .into()
}

fn entry(bytes: Bytes, origin: BatchOrigin) -> AppendBatch {
    AppendBatch {
        bytes,
        index: 0,
        leader_epoch: TERM,
        origin,
    }
}

fn offer(log: &PartitionLog, bytes: Bytes, origin: BatchOrigin) -> AppendOutcome {
    log.append(&[entry(bytes, origin)]).expect("applied")[0]
}

fn mode(mode: LogMode, version: u64) -> MirrorChange {
    MirrorChange::Mode(ModeChange {
        mode: mode.into(),
        version,
    })
}

fn open_mirror(dir: &Path, checkpoint: Option<&[u8]>) -> PartitionLog {
    let log = open(dir, checkpoint);
    log.begin_as_mirror();
    log
}

fn in_transaction(producer: i64) -> Bytes {
    Sample {
        attributes: ATTRIBUTE_TRANSACTIONAL,
        ..Sample::of(1, 5, 1).by_producer(producer, 0, 0)
    }
    .build()
}

fn abort(producer: i64) -> Bytes {
    EndTxnMarker {
        commit: false,
        coordinator_epoch: 0,
    }
    .batch(producer, 0, 1)
}

#[test]
fn a_sealed_log_ends_its_transactions_and_then_stays_as_it_is() {
    let dir = scratch();
    let log = open(dir.path(), None);
    let (verified, marker) = (
        BatchOrigin::Verified {
            last_marker: None,
            keeps_sequence: false,
        },
        BatchOrigin::Coordinator { bumped: false },
    );
    offer(&log, in_transaction(1), verified);
    for change in [
        mode(LogMode::Sealed, 5),
        mode(LogMode::Writable, 4),
        mode(LogMode::Mirror, 6),
    ] {
        log.apply_mirror(change).expect("applied");
        assert_eq!(log.mirror_status().mode(), LogMode::Sealed);
    }
    assert_eq!(
        offer(&log, in_transaction(2), verified),
        AppendOutcome::Rejected(ProducerRejection::Sealed)
    );
    assert!(matches!(
        offer(&log, in_transaction(1), verified),
        AppendOutcome::Duplicate { base_offset: 0, .. }
    ));
    assert!(matches!(
        offer(&log, abort(2), marker),
        AppendOutcome::Duplicate { .. }
    ));
    assert_eq!(offer(&log, abort(1), marker), appended(1, 1));
    log.apply_mirror(mode(LogMode::Mirror, 6)).expect("applied");
    assert_eq!(
        (log.mirror_status().mode(), log.producer_count()),
        (LogMode::Mirror, 0)
    );
}

#[test]
fn no_copied_batch_follows_the_markers_of_a_failover() {
    let dir = scratch();
    let log = open_mirror(dir.path(), None);
    let copy = |offset, epoch| {
        offer(
            &log,
            placed(&in_transaction(1), offset, epoch),
            BatchOrigin::Mirrored,
        )
    };
    assert_eq!(copy(0, TERM), AppendOutcome::Fenced);
    assert_eq!(copy(0, 3), appended(0, 0));
    log.apply_mirror(mode(LogMode::Writable, 1))
        .expect("applied");
    assert_eq!(
        append(&log, &Sample::of(1, 1, 1), TERM),
        AppendOutcome::Rejected(ProducerRejection::Mirror)
    );
    assert_eq!(
        offer(&log, placed(&abort(1), 1, TERM), BatchOrigin::Fenced),
        appended(1, 1)
    );
    assert_eq!(copy(2, 3), AppendOutcome::Fenced);
    log.apply_mirror(mode(LogMode::Writable, 1))
        .expect("applied");
    assert_eq!(
        append(&log, &Sample::of(1, 1, 1).by_producer(1, 0, 0), TERM),
        appended(2, 2)
    );
    assert_eq!(log.mirror_status().copied_end, 1);
    assert_eq!(log.epoch_end_offset(3, TERM), Some((3, 1)));
    assert_eq!(log.aborted_transactions(0, 3).expect("an index").len(), 1);
}

#[test]
fn a_log_opens_after_a_restart_that_left_a_referenced_segment() {
    let dir = scratch();
    let log = open_mirror(dir.path(), None);
    let bytes = Sample::of(1, 5, 1).build();
    offer(&log, placed(&bytes, 0, 1), BatchOrigin::Mirrored);
    sync_speculative(&log, 2, 0, &bytes);
    log.apply_mirror(MirrorChange::Restart(50))
        .expect("applied");
    let log = open_mirror(dir.path(), Some(&flush(&log)));
    assert_eq!((log.log_start_offset(), log.log_end_offset()), (50, 50));
}

#[test]
fn a_copied_batch_changes_nothing_on_a_full_disk() {
    let Some(disk) = SmallDisk::new(256 << 10) else {
        return;
    };
    let log = open_mirror(&disk.path().join("t-0"), None);
    let ballast = disk.path().join("ballast");
    std::fs::write(&ballast, [1; 200 << 10]).expect("written");
    let batch = [entry(
        placed(
            &Sample::of(1, 100 << 10, 1).by_producer(1, 0, 9).build(),
            0,
            1,
        ),
        BatchOrigin::Mirrored,
    )];
    let before = state_of(&log);
    assert!(matches!(
        log.append(&batch),
        Err(StorageError::DiskFull { .. })
    ));
    assert_eq!(state_of(&log), before);
    std::fs::remove_file(ballast).expect("removed");
    assert_eq!(log.append(&batch).expect("applied"), [appended(0, 0)]);
}

#[derive(Debug, Clone)]
enum Entry {
    Batch(AppendBatch),
    Change(MirrorChange),
    Start(Offset),
}

fn apply(log: &PartitionLog, entry: &Entry) {
    let applied = match entry {
        Entry::Batch(batch) => log.append(std::slice::from_ref(batch)).map(drop),
        Entry::Change(change) => {
            log.apply_mirror(MirrorChange::from_bytes(&change.to_bytes()).expect("decoded"))
        }
        Entry::Start(offset) => log.set_log_start_offset(*offset),
    };
    applied.expect("applied");
}

/// The expected log.
#[derive(Default)]
struct Model {
    bytes: Vec<u8>,
    start: Offset,
    end: Offset,
    is_writable: bool,
}

impl Model {
    fn next_entry(&mut self, index: usize, kind: u8, count: i64) -> Entry {
        let (end, epoch) = (self.end, index as i32 / 4);
        let batch = Sample::of(count as usize, 300, 1).build();
        let (bytes, origin, is_accepted) = match kind {
            0..5 => (
                placed(&batch, end, epoch),
                BatchOrigin::Mirrored,
                !self.is_writable,
            ),
            5 => (
                rebuild::filler(end, end + (count << 29), epoch).into(),
                BatchOrigin::Mirrored,
                !self.is_writable,
            ),
            6 => (
                placed(&batch, end + 2 * count - 3, epoch),
                BatchOrigin::Mirrored,
                false,
            ),
            7 => (
                placed(&batch, end, TERM),
                BatchOrigin::Client,
                self.is_writable,
            ),
            8 => {
                self.is_writable = count == 1;
                let next = if self.is_writable {
                    LogMode::Writable
                } else {
                    LogMode::Mirror
                };
                return Entry::Change(mode(next, index as u64 + 1));
            }
            9 => {
                (self.start, self.bytes) = (end, Vec::new());
                return Entry::Start(end);
            }
            _ => {
                let offset = end + (count << 32);
                if !self.is_writable {
                    (self.start, self.end, self.bytes) = (offset, offset, Vec::new());
                }
                return Entry::Change(MirrorChange::Restart(offset));
            }
        };
        if is_accepted {
            self.end = headers(&bytes)[0].last_offset() + 1;
            self.bytes.extend(&bytes);
        }
        Entry::Batch(entry(bytes, origin))
    }
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(100))]

    #[test]
    fn replicas_match_the_model_through_crashes_and_snapshots(
        steps in prop::collection::vec((0..11_u8, 1..4_i64, 0..6_u8), 1..30),
    ) {
        let dirs = [scratch(), scratch(), scratch()];
        let [steady, mut crashing, late] = dirs.each_ref().map(|dir| open_mirror(dir.path(), None));
        let (mut model, mut checkpoint, mut journal) = (Model::default(), None, Vec::new());
        for (index, (kind, count, event)) in steps.into_iter().enumerate() {
            let entry = model.next_entry(index, kind, count);
            apply(&steady, &entry);
            apply(&crashing, &entry);
            journal.push(entry);
            if event == 0 {
                checkpoint = Some(flush(&crashing));
                journal.clear();
            } else if event == 1 {
                drop(crashing);
                crashing = open_mirror(dirs[1].path(), checkpoint.as_deref());
                journal.iter().for_each(|entry| apply(&crashing, entry));
            }
            prop_assert_eq!((steady.log_start_offset(), steady.log_end_offset()), (model.start, model.end));
            prop_assert_eq!(&bytes_from(&steady, model.start), &model.bytes);
            prop_assert_eq!(state_of(&crashing), state_of(&steady));
        }
        let manifest = steady.manifest();
        late.begin_catch_up(&manifest).expect("begun");
        late.append_copied(&model.bytes).expect("copied");
        late.finish_catch_up(&manifest).expect("finished");
        prop_assert_eq!(state_of(&late), state_of(&steady));
    }
}

//! Tests transactions against a simple model: a list of all batches.

use super::super::ProducerRejection::{
    CoordinatorFenced, InvalidTxnState, OutOfOrderSequence, StaleEpoch,
};
use super::super::{AbortedTransaction, ProducerExpiry, ProducerRejection, TxnStatus};
use super::*;
use crate::batch::EndTxnMarker;
use proptest::prelude::*;
use std::collections::HashMap;

const TRANSACTIONAL: i16 = 0x10;

fn append_one(log: &PartitionLog, bytes: Bytes, origin: BatchOrigin) -> AppendOutcome {
    let batch = AppendBatch {
        bytes,
        index: 0,
        leader_epoch: 1,
        origin,
    };
    log.append(&[batch]).expect("appended")[0]
}

pub(super) fn records(count: usize, (id, epoch, sequence): (i64, i16, i32)) -> Bytes {
    let mut sample = Sample::of(count, 5, 1).by_producer(id, epoch, sequence);
    sample.attributes = TRANSACTIONAL;
    sample.build()
}

/// Sends like a broker. If no transaction is open, it assumes that the coordinator verified the
/// producer.
pub(super) fn send(log: &PartitionLog, count: usize, producer: (i64, i16, i32)) -> AppendOutcome {
    send_batch(log, records(count, producer), (producer.0, producer.1))
}

pub(super) fn send_batch(
    log: &PartitionLog,
    batch: Bytes,
    (id, epoch): (i64, i16),
) -> AppendOutcome {
    let origin = match log.transaction_status(id, epoch) {
        TxnStatus::Open => BatchOrigin::Client,
        TxnStatus::Unverified { last_marker } => BatchOrigin::Verified {
            last_marker,
            keeps_sequence: false,
        },
    };
    append_one(log, batch, origin)
}

pub(super) fn mark(
    log: &PartitionLog,
    (id, epoch): (i64, i16),
    commit: bool,
    coordinator_epoch: i32,
    bumped: bool,
) -> AppendOutcome {
    let marker = EndTxnMarker {
        commit,
        coordinator_epoch,
    };
    append_one(
        log,
        marker.batch(id, epoch, 1),
        BatchOrigin::Coordinator { bumped },
    )
}

fn rejected(reason: ProducerRejection) -> AppendOutcome {
    AppendOutcome::Rejected(reason)
}

fn duplicate(base_offset: Offset, last_offset: Offset) -> AppendOutcome {
    AppendOutcome::Duplicate {
        base_offset,
        last_offset,
    }
}

fn aborted(log: &PartitionLog, from: Offset) -> Vec<(i64, Offset, Offset)> {
    let found = log
        .aborted_transactions(from, log.last_stable_offset())
        .expect("an index");
    found
        .into_iter()
        .map(|a| (a.producer_id, a.first_offset, a.last_offset))
        .collect()
}

#[test]
fn the_last_stable_offset_is_the_first_record_of_the_earliest_open_transaction() {
    let dir = scratch();
    let log = open(dir.path(), None);
    append(&log, &Sample::of(3, 5, 1), 1);
    assert_eq!(log.last_stable_offset(), 3);
    assert_eq!(send(&log, 2, (1, 0, 0)), appended(3, 4));
    assert_eq!(log.last_stable_offset(), 3);
    assert_eq!(send(&log, 1, (2, 0, 0)), appended(5, 5));
    append(&log, &Sample::of(1, 5, 1), 1);
    assert_eq!((log.last_stable_offset(), log.log_end_offset()), (3, 7));
    assert_eq!(mark(&log, (1, 0), true, 1, false), appended(7, 7));
    assert_eq!(log.last_stable_offset(), 5);
    // The same after a restart.
    let checkpoint = flush(&log);
    drop(log);
    let log = open(dir.path(), Some(&checkpoint));
    assert_eq!(log.last_stable_offset(), 5);
    assert_eq!(mark(&log, (2, 0), false, 1, false), appended(8, 8));
    assert_eq!((log.last_stable_offset(), log.log_end_offset()), (9, 9));
    assert_eq!(aborted(&log, 0), [(2, 5, 8)]);
    // The aborted transaction lies entirely below the fetch offset.
    assert_eq!(aborted(&log, 9), []);
    let below = log.aborted_transactions(0, 5).expect("an index");
    assert_eq!(below, []);
}

#[test]
fn the_earliest_open_transaction_is_as_old_as_its_first_batch() {
    let dir = scratch();
    let log = open(dir.path(), None);
    send(&log, 1, (1, 0, 0));
    let first = log.transaction_open_since().expect("an open transaction");
    send(&log, 1, (2, 0, 0));
    send(&log, 1, (1, 0, 1));
    assert_eq!(log.transaction_open_since(), Some(first));
    mark(&log, (1, 0), true, 1, false);
    assert!(log.transaction_open_since() > Some(first));
    let log = open(dir.path(), Some(&flush(&log)));
    assert!(log.transaction_open_since().is_some());
    mark(&log, (2, 0), false, 1, false);
    assert_eq!(log.transaction_open_since(), None);
}

#[test]
fn a_marker_without_a_transaction_fences_and_hides_nothing() {
    let dir = scratch();
    let log = open(dir.path(), None);
    assert_eq!(mark(&log, (1, 5), false, 1, true), appended(0, 0));
    assert_eq!(aborted(&log, 0), []);
    assert_eq!(log.last_stable_offset(), 1);
    // A batch that was in flight when its transaction was aborted.
    let stale = StaleEpoch { current: 5, got: 4 };
    assert_eq!(send(&log, 1, (1, 4, 0)), rejected(stale));
    // The next epoch starts at sequence 0.
    let gap = OutOfOrderSequence {
        expected: 0,
        got: 3,
    };
    assert_eq!(send(&log, 1, (1, 5, 3)), rejected(gap));
    assert_eq!(send(&log, 1, (1, 5, 0)), appended(1, 1));
}

#[test]
fn records_outside_a_verified_transaction_are_rejected() {
    let dir = scratch();
    let log = open(dir.path(), None);
    let invalid_state = rejected(InvalidTxnState);
    assert_eq!(
        append_one(&log, records(1, (1, 0, 0)), BatchOrigin::Client),
        invalid_state
    );
    assert_eq!(send(&log, 1, (1, 0, 0)), appended(0, 0));
    // An open transaction needs no further verification.
    let plain = append_one(&log, records(1, (1, 0, 1)), BatchOrigin::Client);
    assert_eq!(plain, appended(1, 1));
    let not_transactional = Sample::of(1, 5, 1).by_producer(1, 0, 2);
    assert_eq!(append(&log, &not_transactional, 1), invalid_state);
    assert_eq!(mark(&log, (1, 0), true, 1, false), appended(2, 2));
    assert_eq!(
        append_one(&log, records(1, (1, 0, 2)), BatchOrigin::Client),
        invalid_state
    );
    // Verified before the marker arrived, so that transaction has ended.
    let late = BatchOrigin::Verified {
        last_marker: None,
        keeps_sequence: false,
    };
    assert_eq!(append_one(&log, records(1, (1, 0, 2)), late), invalid_state);
    // A duplicate gets its original offset even after its transaction has ended.
    let again = append_one(&log, records(1, (1, 0, 1)), BatchOrigin::Client);
    assert_eq!(again, duplicate(1, 1));
    assert_eq!(send(&log, 1, (1, 0, 2)), appended(3, 3));
}

/// The topic was recreated during a transaction, whose marker is the first that the new partition
/// learns of the producer.
#[test]
fn a_producer_known_only_from_a_marker_continues_its_sequence() {
    let send = |log: &PartitionLog, last_marker, keeps_sequence, producer| {
        let origin = BatchOrigin::Verified {
            last_marker: Some(last_marker),
            keeps_sequence,
        };
        append_one(log, records(1, producer), origin)
    };
    let gap = |expected, got| rejected(OutOfOrderSequence { expected, got });
    let dir = scratch();
    let log = open(dir.path(), None);
    assert_eq!(mark(&log, (1, 0), true, 1, false), appended(0, 0));
    assert_eq!(send(&log, 0, false, (1, 0, 7)), gap(0, 7));
    assert_eq!(send(&log, 0, true, (1, 1, 7)), gap(0, 7), "a new epoch");
    assert_eq!(send(&log, 0, true, (1, 0, 7)), appended(1, 1));
    assert_eq!(send(&log, 0, true, (1, 0, 7)), duplicate(1, 1));
    assert_eq!(mark(&log, (1, 0), true, 1, false), appended(2, 2));
    assert_eq!(send(&log, 2, true, (1, 0, 9)), gap(8, 9));

    // In a topic whose name is new, the producer cannot have written before.
    let dir = scratch();
    let log = open(dir.path(), None);
    log.require_first_sequences();
    assert_eq!(mark(&log, (1, 0), true, 1, false), appended(0, 0));
    assert_eq!(send(&log, 0, true, (1, 0, 7)), gap(0, 7));
}

#[test]
fn a_late_marker_does_not_end_the_next_transaction() {
    let dir = scratch();
    let log = open(dir.path(), None);
    assert_eq!(send(&log, 1, (1, 0, 0)), appended(0, 0));
    assert_eq!(mark(&log, (1, 1), true, 3, true), appended(1, 1));
    // The marker is resent because its response was lost.
    assert_eq!(mark(&log, (1, 1), true, 3, true), duplicate(1, 1));
    assert_eq!(send(&log, 1, (1, 1, 0)), appended(2, 2));
    let stale = StaleEpoch { current: 1, got: 1 };
    assert_eq!(mark(&log, (1, 1), true, 3, true), rejected(stale));
    assert_eq!(log.last_stable_offset(), 2);
    let fenced = CoordinatorFenced { current: 3, got: 2 };
    assert_eq!(mark(&log, (1, 2), true, 2, true), rejected(fenced));
    assert_eq!(mark(&log, (1, 2), false, 4, true), appended(3, 3));
    assert_eq!(aborted(&log, 0), [(1, 2, 3)]);
}

#[test]
fn the_highest_epoch_can_be_ended() {
    let dir = scratch();
    let log = open(dir.path(), None);
    assert_eq!(send(&log, 1, (1, i16::MAX - 1, 0)), appended(0, 0));
    assert_eq!(mark(&log, (1, i16::MAX), true, 1, true), appended(1, 1));
    let stale = StaleEpoch {
        current: i16::MAX,
        got: i16::MAX - 1,
    };
    assert_eq!(send(&log, 1, (1, i16::MAX - 1, 1)), rejected(stale));
}

#[test]
fn producers_expire_only_by_replicated_commands() {
    let dir = scratch();
    let log = open(dir.path(), None);
    let at = |now_ms: i64, keep_max: u64| ProducerExpiry {
        now_ms,
        expiration_ms: 100,
        keep_max,
        corrects_future: true,
    };
    let ids = |log: &PartitionLog| -> Vec<i64> {
        log.producers().iter().map(|p| p.producer_id).collect()
    };
    append(&log, &Sample::of(1, 5, 1).by_producer(1, 0, 0), 1);
    send(&log, 1, (2, 0, 0));
    assert!(log.needs_expiry(&at(1_000, 9)));
    log.expire_producers(&at(1_000, 9));
    assert!(!log.needs_expiry(&at(1_099, 9)));
    append(&log, &Sample::of(1, 5, 1).by_producer(3, 0, 0), 1);
    log.expire_producers(&at(1_099, 9));
    assert_eq!(ids(&log), [1, 2, 3]);
    // The idle times are checkpointed, so a restarted replica makes the same decisions.
    let checkpoint = flush(&log);
    drop(log);
    let log = open(dir.path(), Some(&checkpoint));
    assert!(log.needs_expiry(&at(1_100, 9)));
    log.expire_producers(&at(1_100, 9));
    // Producer 2 has an open transaction, and producer 3 wrote later.
    assert_eq!(ids(&log), [2, 3]);
    for id in 10..20 {
        append(&log, &Sample::of(1, 5, 1).by_producer(id, 0, 0), 1);
    }
    log.expire_producers(&at(1_150, 4));
    assert_eq!(ids(&log), [2, 17, 18, 19]);
    // An expired producer may use any sequence.
    let outcome = append(&log, &Sample::of(1, 5, 1).by_producer(3, 0, 50), 1);
    assert!(matches!(outcome, AppendOutcome::Appended { .. }));
}

#[test]
fn a_corrupt_txn_index_is_rebuilt() {
    let dir = scratch();
    let log = open(dir.path(), None);
    let mut sequence = 0;
    for round in 0..40 {
        send(&log, 2, (1, 0, sequence));
        sequence += 2;
        send(&log, 1, (2, 0, round));
        mark(&log, (1, 0), round % 3 == 0, 1, false);
        if round % 4 == 3 {
            mark(&log, (2, 0), false, 1, false);
        }
    }
    let expected = aborted(&log, 0);
    let checkpoint = flush(&log);
    assert!(log.segments().len() > 3);
    // The second segment, into which transactions extend from the first.
    let path = log.segments()[1].path.with_extension("txnindex");
    drop(log);
    let bytes = std::fs::read(&path).expect("an index");
    assert_eq!(bytes.len() % 34, 0);
    std::fs::write(&path, &bytes[..bytes.len() - 1]).expect("cut");
    let log = open(dir.path(), Some(&checkpoint));
    assert_eq!(aborted(&log, 0), expected);
    assert_eq!(std::fs::read(&path).expect("an index"), bytes);
}

#[test]
fn a_segment_and_its_txn_index_are_both_restored() {
    for is_missing in [false, true] {
        let dirs = [scratch(), scratch()];
        let [log, peer] = dirs.each_ref().map(|dir| open(dir.path(), None));
        for (log, round) in (0..40).flat_map(|round| [(&log, round), (&peer, round)]) {
            send(log, 1, (1, 0, round));
            mark(log, (1, 0), round % 3 == 0, 1, false);
        }
        let (checkpoint, second) = (flush(&log), log.segments().remove(1));
        super::repair::corrupt(&log, second.base_offset + 2, 65);
        drop(log);
        let index = second.path.with_extension("txnindex");
        match is_missing {
            true => [&index, &second.path]
                .into_iter()
                .try_for_each(std::fs::remove_file),
            false => std::fs::write(&index, "garbage"),
        }
        .expect("damaged");
        // A checkpoint must not make the loss look like an empty index.
        let log = open(
            dirs[0].path(),
            Some(&flush(&open(dirs[0].path(), Some(&checkpoint)))),
        );
        assert!(log.aborted_transactions(0, 80).is_err());
        super::repair::repair_all(&log, &[&peer]);
        assert_eq!(aborted(&log, 0), aborted(&peer, 0));
        assert_eq!(
            aborted(&open(dirs[0].path(), Some(&flush(&log))), 0),
            aborted(&peer, 0)
        );
    }
}

/// Every batch ever appended, with its offsets, for a naive reader.
#[derive(Debug, Clone, Default)]
struct Model {
    /// `(producer, offset, transactional)` of each record. Markers are in `ended`.
    written: Vec<(i64, Offset, bool)>,
    /// `(producer, offset of the marker, commit)`
    ended: Vec<(i64, Offset, bool)>,
}

impl Model {
    fn is_committed(&self, producer: i64, offset: Offset) -> Option<bool> {
        let marker = self
            .ended
            .iter()
            .find(|(id, at, _)| *id == producer && *at > offset);
        marker.map(|m| m.2)
    }

    fn last_stable_offset(&self, end: Offset) -> Offset {
        self.written
            .iter()
            .filter(|(id, offset, transactional)| {
                *transactional && self.is_committed(*id, *offset).is_none()
            })
            .map(|w| w.1)
            .min()
            .unwrap_or(end)
    }

    /// The offsets that a `read_committed` consumer receives, starting at `from`.
    fn visible(&self, from: Offset, until: Offset) -> Vec<Offset> {
        self.written
            .iter()
            .filter(|(id, offset, transactional)| {
                let committed = !*transactional || self.is_committed(*id, *offset) == Some(true);
                committed && (from..until).contains(offset)
            })
            .map(|w| w.1)
            .collect()
    }
}

/// Reads as the Java client does, from `from` up to the last stable offset, in fetches of about
/// `max_bytes`.
fn consume(log: &PartitionLog, from: Offset, max_bytes: usize) -> Vec<Offset> {
    let mut seen = Vec::new();
    let mut next = from;
    loop {
        let until = log.last_stable_offset();
        if next >= until {
            return seen;
        }
        let read = log.read(next, until, max_bytes, true).expect("read");
        let mut pending: Vec<AbortedTransaction> = log
            .aborted_transactions(next, read.next_offset)
            .expect("an index");
        pending.sort_by_key(|a| std::cmp::Reverse(a.first_offset));
        let mut hidden: HashMap<i64, ()> = HashMap::new();
        for header in headers(&read.slices.concat()) {
            while pending
                .last()
                .is_some_and(|a| a.first_offset <= header.last_offset())
            {
                hidden.extend(pending.pop().map(|a| (a.producer_id, ())));
            }
            if header.is_control() {
                // An abort marker ends the hidden range. A commit marker for a hidden producer
                // would be a bug.
                hidden.remove(&header.producer_id);
                continue;
            }
            if header.is_transactional() && hidden.contains_key(&header.producer_id) {
                continue;
            }
            seen.extend((header.base_offset..=header.last_offset()).filter(|o| *o >= next));
        }
        next = read.next_offset;
    }
}

#[derive(Debug, Clone)]
enum Op {
    Plain,
    Send(i64, usize),
    Mark(i64, bool),
    Restart,
    Crash,
    Retain(u8),
    CatchUp,
}

fn ops() -> impl Strategy<Value = Vec<Op>> {
    let op = prop_oneof![
        2 => Just(Op::Plain),
        8 => (0..4_i64, 1..4_usize).prop_map(|(id, count)| Op::Send(id, count)),
        5 => (0..4_i64, any::<bool>()).prop_map(|(id, commit)| Op::Mark(id, commit)),
        1 => Just(Op::Restart),
        1 => Just(Op::Crash),
        1 => any::<u8>().prop_map(Op::Retain),
        1 => Just(Op::CatchUp),
    ];
    prop::collection::vec(op, 1..120)
}

proptest! {
    #![proptest_config(ProptestConfig { cases: 40, failure_persistence: None, ..ProptestConfig::default() })]

    #[test]
    fn readers_see_committed_transactions_only(ops in ops(), bumped: bool) {
        let (dir, other) = (scratch(), scratch());
        let mut log = open(dir.path(), None);
        // A replica that is mostly offline and catches up by copying.
        let replica = open(other.path(), None);
        let mut model = Model::default();
        let mut saved = (flush(&log), model.clone(), HashMap::<i64, (i16, i32)>::new());
        let mut producers: HashMap<i64, (i16, i32)> = HashMap::new();
        for op in ops {
            match op {
                Op::Plain => {
                    if let AppendOutcome::Appended { base_offset, .. } = append(&log, &Sample::of(1, 5, 1), 1) {
                        model.written.push((-1, base_offset, false));
                    }
                }
                Op::Send(id, count) => {
                    let (epoch, sequence) = producers.entry(id).or_default();
                    let outcome = send(&log, count, (id, *epoch, *sequence));
                    *sequence += count as i32;
                    let AppendOutcome::Appended { base_offset, last_offset } = outcome else {
                        panic!("{outcome:?}");
                    };
                    model.written.extend((base_offset..=last_offset).map(|o| (id, o, true)));
                    let again = send(&log, count, (id, *epoch, *sequence - count as i32));
                    prop_assert_eq!(again, duplicate(base_offset, last_offset));
                }
                Op::Mark(id, commit) => {
                    let (epoch, sequence) = producers.entry(id).or_default();
                    if bumped {
                        (*epoch, *sequence) = (*epoch + 1, 0);
                    }
                    let outcome = mark(&log, (id, *epoch), commit, 1, bumped);
                    let AppendOutcome::Appended { base_offset, .. } = outcome else {
                        panic!("{outcome:?}");
                    };
                    model.ended.push((id, base_offset, commit));
                }
                Op::Restart => {
                    saved = (flush(&log), model.clone(), producers.clone());
                    drop(log);
                    log = open(dir.path(), Some(&saved.0));
                }
                Op::Crash => {
                    // Everything after the last checkpoint is truncated.
                    drop(log);
                    log = open(dir.path(), Some(&saved.0));
                    (model, producers) = (saved.1.clone(), saved.2.clone());
                }
                Op::Retain(share) => {
                    let (start, end) = (log.log_start_offset(), log.log_end_offset());
                    log.set_log_start_offset(start + (end - start) * i64::from(share) / 512).expect("moved");
                    saved = (flush(&log), model.clone(), producers.clone());
                }
                Op::CatchUp if replica.log_end_offset() <= log.log_end_offset() => {
                    let manifest = log.manifest();
                    let (from, end) = replica.begin_catch_up(&manifest).expect("begun");
                    let mut next = from;
                    while next < end {
                        let read = log.read(next, end, 700, true).expect("read");
                        replica.append_copied(&read.slices.concat()).expect("copied");
                        next = read.next_offset;
                    }
                    replica.finish_catch_up(&manifest).expect("finished");
                    replica.end_catch_up();
                    prop_assert_eq!(state_of(&replica), state_of(&log));
                    let from = log.log_start_offset();
                    prop_assert_eq!(consume(&replica, from, 300), consume(&log, from, 300));
                    // Checkpoint, so that a later crash does not truncate data that the replica
                    // already has.
                    saved = (flush(&log), model.clone(), producers.clone());
                }
                Op::CatchUp => {}
            }
            let (start, end) = (log.log_start_offset(), log.log_end_offset());
            let stable = log.last_stable_offset();
            prop_assert_eq!(stable, model.last_stable_offset(end).max(start));
            for (from, bytes) in [(start, 10_000), (start, 200), ((start + stable) / 2, 400)] {
                prop_assert_eq!(consume(&log, from, bytes), model.visible(from, stable));
            }
        }
    }
}

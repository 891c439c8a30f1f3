use super::*;
use proptest::prelude::*;
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;
use tidelog_remote::memory::MemoryStore;
use tidelog_storage::batch::{BatchBuilder, TransactionMark};
use tidelog_storage::log::{AbortedTransaction, ObjectWriter};

const KEY: PartitionKey = PartitionKey {
    topic: uuid::Uuid::nil(),
    partition: 0,
};

/// The batch of one offset, with its producer.
#[derive(Debug, Clone, Copy)]
enum Step {
    Record(i64),
    Commit(i64),
    Abort(i64),
}
use Step::{Abort, Commit, Record};

/// Each transaction of `history`, as an entry of the aborted index and whether it was committed.
fn transactions(history: &[Step]) -> Vec<(AbortedTransaction, bool)> {
    let (mut open, mut ended) = (BTreeMap::new(), Vec::new());
    for (step, offset) in history.iter().zip(0..) {
        match *step {
            Record(producer) => drop(open.entry(producer).or_insert(offset)),
            Commit(producer_id) | Abort(producer_id) => {
                let entry = open
                    .remove(&producer_id)
                    .map(|first_offset| AbortedTransaction {
                        producer_id,
                        first_offset,
                        last_offset: offset,
                        last_stable_offset: offset,
                    });
                ended.extend(entry.map(|entry| (entry, matches!(step, Commit(_)))));
            }
        }
    }
    ended
}

fn batch(step: Step, offset: i64) -> Bytes {
    let (Record(producer_id) | Commit(producer_id) | Abort(producer_id)) = step;
    let mark = TransactionMark {
        producer_id,
        producer_epoch: 3,
        control: !matches!(step, Record(_)),
    };
    let mut batch = BatchBuilder::new(offset, 0, 1, Some(mark));
    batch.push(b"", Some(b"value"));
    batch.finish()
}

/// Uploads the offsets below `end` in objects of three chunks, each as early as a leader would. The
/// first `old_count` objects have the format of version 7.
fn upload(history: &[Step], end: i64, old_count: usize) -> (MemoryStore, Vec<RemoteRange>) {
    let (store, all) = (MemoryStore::default(), transactions(history));
    let object = |(index, base): (usize, i64)| {
        let end = end.min(base + 3);
        let mut writer = ObjectWriter::new(1);
        let begun = all.iter().filter(|(entry, _)| entry.first_offset < end);
        if index >= old_count {
            let markers_end = begun.clone().map(|(entry, _)| entry.last_offset + 1);
            writer.trace_transactions(markers_end.fold(end, i64::max), Vec::new());
        }
        let batches = (base..end).flat_map(|offset| batch(history[offset as usize], offset));
        let mut bytes: Vec<u8> = batches.collect();
        writer.push(&bytes).expect("whole batches");
        let aborted =
            begun.filter(|(entry, is_committed)| !is_committed && entry.last_offset >= base);
        let aborted: Vec<_> = aborted.map(|(entry, _)| *entry).collect();
        let (range, footer) = writer.finish((1, 0), &aborted, 0, 0).expect("an object");
        bytes.extend(footer);
        store.insert(&KEY.object(&range), bytes.into());
        range
    };
    let ranges = (0..end).step_by(3).enumerate().map(object).collect();
    (store, ranges)
}

/// Each cut transaction as its producer, its first offset, and whether it was and is committed.
async fn find(
    store: &MemoryStore,
    ranges: &[RemoteRange],
    limits: Limits,
) -> (Vec<(i64, i64, bool, bool)>, bool) {
    let searcher = Searcher {
        bucket: &Bucket::new(Arc::new(store.clone()), Duration::from_secs(3600)),
        host: &Host::System,
        partition: KEY,
        limits,
    };
    let found = searcher
        .find(ranges, true)
        .await
        .expect("an available store");
    let cut = found.transactions.iter();
    let cut = cut.map(|c| {
        (
            c.producer_id,
            c.first_offset,
            c.was_committed,
            c.is_committed,
        )
    });
    (cut.collect(), found.is_partial)
}

/// The store ends at offset 9. Producer 1 has no batch in the last two objects.
const HISTORY: [Step; 13] = [
    Record(1),
    Record(2),
    Record(3),
    Record(3),
    Record(4),
    Commit(4),
    Record(4),
    Record(3),
    Record(4),
    Commit(1),
    Abort(2),
    Commit(3),
    Commit(4),
];

#[tokio::test]
async fn a_limited_search_finds_all_aborted_transactions_and_hides_none_in_part() {
    let (store, ranges) = upload(&HISTORY, 9, usize::MAX);
    let limits = Limits {
        footers: 10,
        bytes: ranges[1].bytes + ranges[2].bytes,
    };
    let expected = vec![
        (2, 1, false, false),
        (3, 3, true, true),
        (4, 6, true, false),
    ];
    assert_eq!(find(&store, &ranges, limits).await, (expected, true));
}

#[tokio::test]
async fn a_transaction_that_may_have_ended_in_a_lost_object_is_left_alone() {
    let (store, ranges) = upload(&HISTORY, 9, 0);
    let expected = (
        vec![(2, 1, false, false), (3, 7, true, true), (4, 6, true, true)],
        false,
    );
    let with_gap = [ranges[0], ranges[2]];
    assert_eq!(find(&store, &with_gap, Limits::THOROUGH).await, expected);
    store.take(&KEY.object(&ranges[1]));
    assert_eq!(find(&store, &ranges, Limits::THOROUGH).await, expected);
}

#[tokio::test]
async fn new_footers_make_downloads_and_earlier_footers_unnecessary() {
    let mut history = [Record(9), Record(9), Commit(9)].repeat(10);
    history.extend(HISTORY);
    let (store, ranges) = upload(&history, 39, 0);
    let limits = Limits {
        footers: 4,
        bytes: 0,
    };
    let (cut, is_partial) = find(&store, &ranges, limits).await;
    assert_eq!((cut.len(), is_partial), (4, false));
}

proptest! {
    #[test]
    fn exactly_the_transactions_that_cross_the_end_are_found(
        steps in prop::collection::vec((0..4_i64, 0..6), 1..30),
        end in any::<prop::sample::Index>(),
        old_count in 0..10_usize,
    ) {
        let step = |&(producer, kind): &(i64, i32)| match kind {
            0 => Commit(producer),
            1 => Abort(producer),
            _ => Record(producer),
        };
        let mut history: Vec<Step> = steps.iter().map(step).collect();
        history.extend([Commit(0), Commit(1), Abort(2), Abort(3)]);
        let end = end.index(history.len()) as i64 + 1;
        let crossing = transactions(&history).into_iter();
        let mut expected: Vec<_> = crossing
            .filter(|(entry, _)| entry.first_offset < end && end <= entry.last_offset)
            .map(|(entry, is_committed)| (entry.producer_id, entry.first_offset, is_committed, false))
            .collect();
        expected.sort_unstable();
        let (store, ranges) = upload(&history, end, old_count);
        let runtime = tokio::runtime::Builder::new_current_thread().enable_time().build();
        let found = runtime.expect("a runtime").block_on(find(&store, &ranges, Limits::THOROUGH));
        prop_assert_eq!(found, (expected, false));
    }
}

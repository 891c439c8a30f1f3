//! Tests that the cost of listing aborted transactions depends on the fetched range.

use super::compaction::{compact_at, update};
use super::index::opened;
use super::transactions::{mark, send};
use super::*;
use proptest::prelude::*;
use proptest::test_runner::RngSeed;

/// The first offset and the marker's offset of each transaction.
fn listed(log: &PartitionLog, from: Offset, until: Offset) -> Vec<(Offset, Offset)> {
    let found = log.aborted_transactions(from, until).expect("an index");
    found
        .iter()
        .map(|a| (a.first_offset, a.last_offset))
        .collect()
}

#[test]
#[cfg_attr(not(target_os = "linux"), ignore = "needs /proc")]
fn a_fetch_reads_only_its_blocks_of_the_aborted_transactions() {
    let dir = scratch();
    let log = opened(dir.path(), None);
    // This transaction holds the last stable offset back during all others.
    send(&log, 1, (2, 0, 0));
    for sequence in 0..2_000 {
        send(&log, 1, (1, 0, sequence));
        mark(&log, (1, 0), false, 1, false);
    }
    mark(&log, (2, 0), false, 1, false);
    log.roll_if_written_before(i64::MAX);
    flush(&log);
    let (found, bytes) = counting_reads(|| listed(&log, 1_001, 1_003));
    assert_eq!(found, [(1_001, 1_002), (0, 4_001)]);
    assert!(bytes < 10_000, "{bytes} bytes");
}

#[test]
fn a_fetch_visits_later_segments_only_for_a_transaction_that_reaches_them() {
    let dir = scratch();
    let log = opened(dir.path(), None);
    for offset in 0..12 {
        match offset {
            2 => send(&log, 1, (1, 0, 0)),
            8 => mark(&log, (1, 0), false, 1, false),
            _ => append(&log, &Sample::of(1, 5, 1), 1),
        };
        log.roll_if_written_before(i64::MAX);
    }
    let state = flush(&log);
    for log in [log, opened(dir.path(), Some(&state))] {
        let visited = [0, 2, 7, 9].map(|from| log.segments_with_markers(from, from + 1).len());
        assert_eq!(visited, [1, 7, 2, 1]);
        assert_eq!(listed(&log, 2, 3), [(2, 8)]);
        assert!(log.must_open_file(2, 0, true));
    }
}

#[test]
fn a_rewritten_segment_still_finds_the_markers_in_later_segments() {
    let dir = scratch();
    let log = opened(dir.path(), None);
    send(&log, 1, (1, 0, 0));
    for _ in 0..2 {
        append(&log, &update(1, Some(1), 1), 1);
        log.roll_if_written_before(i64::MAX);
    }
    mark(&log, (1, 0), false, 1, false);
    assert_eq!(compact_at(&log, 1_000, 1 << 10).segments_before, 2);
    assert_eq!(listed(&log, 0, 1), [(0, 3)]);
}

#[test]
fn a_repair_writes_the_file_without_waiting_for_a_checkpoint() {
    let dir = scratch();
    let log = opened(dir.path(), None);
    send(&log, 1, (1, 0, 0));
    mark(&log, (1, 0), false, 1, false);
    log.roll_if_written_before(i64::MAX);
    flush(&log);
    let path = log.segments()[0].path.with_extension("txnindex");
    let intact = std::fs::read(&path).expect("the index");
    std::fs::write(&path, vec![1; intact.len()]).expect("written");
    log.rebuild_indexes(0).expect("rebuilt");
    assert_eq!(std::fs::read(&path).expect("the index"), intact);
}

#[test]
fn an_index_that_is_plausible_but_wrong_is_rebuilt() {
    let dir = scratch();
    let log = opened(dir.path(), None);
    for sequence in 0..4 {
        send(&log, 1, (1, 0, sequence));
        mark(&log, (1, 0), false, 1, false);
        if sequence == 1 {
            log.roll_if_written_before(i64::MAX);
        }
    }
    let all = |log: &PartitionLog| log.aborted_transactions(0, 8).expect("an index");
    let (state, expected) = (flush(&log), all(&log));
    drop(log);
    for base in [0, 4] {
        let path = dir.path().join(format!("{base:020}.txnindex"));
        let intact = std::fs::read(&path).expect("the index");
        let mut other_producer = intact.clone();
        other_producer[9] ^= 2;
        for bytes in [Some(&intact[..34]), Some(&other_producer[..]), None] {
            bytes
                .map_or_else(|| std::fs::remove_file(&path), |b| std::fs::write(&path, b))
                .expect("changed");
            assert_eq!(all(&opened(dir.path(), Some(&state))), expected);
        }
    }
}

proptest! {
    #![proptest_config(ProptestConfig {
        cases: 4,
        failure_persistence: None,
        rng_seed: RngSeed::Fixed(111),
        ..ProptestConfig::default()
    })]

    #[test]
    fn every_range_lists_the_aborted_transactions_that_overlap_it(
        steps in prop::collection::vec((1..512_u32, 0..400_u32), 1_200..1_500),
        length in 1..300_i64,
    ) {
        let dir = scratch();
        let log = opened(dir.path(), None);
        let mut model: Vec<(Offset, Offset)> = Vec::new();
        let mut producers: [(Option<Offset>, i32); 9] = [(None, 0); 9];
        for (choice, action) in steps {
            // The producers with low ids act rarely, so their transactions are long.
            let (id, offset) = (i64::from(choice.ilog2()), log.log_end_offset());
            let (first, sequence) = &mut producers[id as usize];
            if let Some(began) = first.take() {
                let commit = action > 350;
                mark(&log, (id, 0), commit, 1, false);
                model.extend((!commit).then_some((began, offset)));
            } else {
                prop_assert_eq!(send(&log, 1, (id, 0, *sequence)), appended(offset, offset));
                *first = Some(offset);
                *sequence += 1;
            }
            if action == 0 {
                log.roll_if_written_before(i64::MAX);
            }
        }
        for id in 0..9 {
            mark(&log, (id, 0), true, 1, false);
        }
        let (state, end) = (flush(&log), log.last_stable_offset());
        for log in [log, opened(dir.path(), Some(&state))] {
            for from in (0..end).step_by(7) {
                let until = end.min(from + length);
                let mut expected = model.clone();
                expected.retain(|(first, last)| *first < until && *last >= from);
                prop_assert_eq!(listed(&log, from, until), expected);
            }
        }
    }
}

//! Tests of the batches that are served from memory.

use super::*;
use crate::log::recent::BATCHES_MAX;
use crate::log::recent_cache::BATCH_OVERHEAD_BYTES;
use crate::log::{LogRead, RecentCache};
use proptest::prelude::*;
use proptest::test_runner::RngSeed;
use std::os::unix::fs::FileExt;

const CACHE_BYTES: usize = 1 << 20;

/// A log with large segments, at whose end a consumer waits.
fn followed_log(dir: &TempDir) -> PartitionLog {
    let log = open_with(dir.path(), LogConfig::default(), None).expect("the log opens");
    assert!(read_all(&log, 0).is_none());
    log
}

/// Offers and applies a batch of one record from a request of `request_bytes`.
fn produce(log: &PartitionLog, cache: &RecentCache, request_bytes: usize) {
    let batch = Sample::default().build();
    log.offer_verified(&batch, &mut cache.request(request_bytes));
    append_all(log, &[(batch, 3)]);
}

fn read_all(log: &PartitionLog, from: Offset) -> Option<LogRead> {
    log.read_recent(from, Offset::MAX, usize::MAX, true)
}

fn contents(read: &LogRead) -> impl PartialEq + std::fmt::Debug + use<> {
    let flags = (read.sparse, read.is_behind);
    (read.slices.concat(), read.bytes, read.next_offset, flags)
}

#[test]
fn recent_batches_do_not_come_from_the_segment() {
    let (dir, cache) = (scratch(), RecentCache::new(CACHE_BYTES));
    let log = followed_log(&dir);
    (0..3).for_each(|_| produce(&log, &cache, 100));
    let intact = bytes_from(&log, 1);
    let segment = log.segments().remove(0);
    let file = std::fs::File::options().write(true).open(segment.path);
    let written = file.and_then(|file| file.write_all_at(b"bad", segment.bytes - 3));
    written.expect("written");

    let read = read_all(&log, 1).expect("a read from memory");
    assert_eq!(read.slices.concat(), intact);
    let from_segment = log.read(2, Offset::MAX, usize::MAX, true);
    assert!(matches!(from_segment, Err(StorageError::Corrupt { .. })));
}

#[test]
fn transactions_are_served_with_their_markers() {
    let (dir, cache) = (scratch(), RecentCache::new(CACHE_BYTES));
    let log = followed_log(&dir);
    for (producer, commit) in [(1, true), (2, false)] {
        let batch = transactions::records(3, (producer, 0, 0));
        log.offer_verified(&batch, &mut cache.request(batch.len()));
        transactions::send_batch(&log, batch, (producer, 0));
        transactions::mark(&log, (producer, 0), commit, 0, false);
    }
    assert_eq!(log.log_end_offset(), 8);
    for from in [0, 3, 7] {
        let read = read_all(&log, from).expect("a read from memory");
        assert_eq!(read.slices.concat(), bytes_from(&log, from));
    }

    (0..2).for_each(|_| cache.expire());
    log.release_idle();
    assert!(read_all(&log, 7).is_none(), "the markers go too");
}

#[test]
fn a_batch_that_was_not_offered_is_not_served() {
    let (dir, cache) = (scratch(), RecentCache::new(CACHE_BYTES));
    let log = followed_log(&dir);
    let offered = Sample::default().build();
    log.offer_verified(&offered, &mut cache.request(100));
    append_all(&log, &[(Bytes::copy_from_slice(&offered), 1)]);
    assert!(read_all(&log, 0).is_none());
}

#[test]
fn batches_are_kept_only_while_consumers_read_the_end() {
    let (dir, cache) = (scratch(), RecentCache::new(CACHE_BYTES));
    let log = open_with(dir.path(), LogConfig::default(), None).expect("the log opens");
    produce(&log, &cache, 100);
    append(&log, &Sample::of(1, 9 << 20, 1_000), 3);
    assert!(read_all(&log, 0).is_none());
    produce(&log, &cache, 100);
    assert_eq!(cache.used_bytes(), 0, "the only consumer is far behind");

    assert!(read_all(&log, 3).is_none());
    produce(&log, &cache, 100);
    cache.expire();
    assert!(read_all(&log, 3).is_some());
    cache.expire();
    assert_eq!(cache.used_bytes(), 0);
    assert!(read_all(&log, 3).is_none());

    (0..2).for_each(|_| log.release_idle());
    produce(&log, &cache, 100);
    assert_eq!(cache.used_bytes(), 0, "the consumer has left");
}

#[test]
fn a_request_counts_once_and_in_full() {
    let (dir, cache) = (scratch(), RecentCache::new(CACHE_BYTES));
    let log = followed_log(&dir);
    let mut request = cache.request(50_000);
    (0..3).for_each(|_| log.offer_verified(&Sample::default().build(), &mut request));
    let used = 50_000 + 3 * BATCH_OVERHEAD_BYTES;
    assert_eq!(cache.used_bytes(), used);
    produce(&log, &cache, CACHE_BYTES / 2);
    assert_eq!(cache.used_bytes(), used, "the request is too large");
}

#[test]
fn the_oldest_batches_are_evicted_and_responses_stay_counted() {
    let (dir, cache) = (scratch(), RecentCache::new(CACHE_BYTES));
    let log = followed_log(&dir);
    (0..6).for_each(|_| produce(&log, &cache, CACHE_BYTES / 5));
    assert!(read_all(&log, 1).is_none());
    let response = read_all(&log, 2).expect("four requests fit");

    produce(&log, &cache, CACHE_BYTES / 5);
    assert!(read_all(&log, 6).is_none(), "the response holds the memory");
    assert!((CACHE_BYTES / 2..=CACHE_BYTES).contains(&cache.used_bytes()));
    drop(response);
    assert_eq!(cache.used_bytes(), 0);
}

#[test]
fn a_log_lists_a_bounded_number_of_batches() {
    let (dir, cache) = (scratch(), RecentCache::new(CACHE_BYTES));
    let log = followed_log(&dir);
    (0..=BATCHES_MAX).for_each(|_| produce(&log, &cache, 100));
    assert!(read_all(&log, 0).is_none());
    assert!(read_all(&log, 1).is_some());
    log.close();
    assert!(read_all(&log, 1).is_none());
}

#[derive(Debug, Clone)]
enum Step {
    /// Batches that are applied together: their record counts, and whether they are offered.
    Append(Vec<(usize, bool)>),
    /// A producer sends its first batch, which is a duplicate from the second time on.
    Resend,
    /// A batch is offered but never committed.
    Lose,
    NewEpoch,
    Expire,
    /// The log start moves to this many offsets before the end.
    Delete(Offset),
    /// A catch-up restarts the log this many offsets after its end.
    Skip(Offset),
}

fn step() -> impl Strategy<Value = Step> {
    let batch = (1..5_usize, prop::bool::weighted(0.9));
    prop_oneof![
        12 => prop::collection::vec(batch, 1..4).prop_map(Step::Append),
        2 => Just(Step::Resend),
        1 => Just(Step::Lose),
        1 => Just(Step::NewEpoch),
        1 => Just(Step::Expire),
        1 => (0..6_i64).prop_map(Step::Delete),
        1 => (1..3_i64).prop_map(Step::Skip),
    ]
}

proptest! {
    #![proptest_config(ProptestConfig {
        cases: 32,
        rng_seed: RngSeed::Fixed(79),
        ..ProptestConfig::default()
    })]

    #[test]
    fn memory_and_segments_return_the_same(
        steps in prop::collection::vec(step(), 1..30),
        reads in prop::collection::vec((-1..16_i64, -1..16_i64, 0..700_usize, any::<bool>()), 12),
    ) {
        let (dir, cache) = (scratch(), RecentCache::new(8_000));
        let log = open(dir.path(), None);
        let offered = |sample: Sample, is_offered: bool| {
            let batch = sample.build();
            if is_offered {
                log.offer_verified(&batch, &mut cache.request(batch.len()));
            }
            batch
        };
        let mut epoch = 1;
        for step in steps {
            let end = log.log_end_offset();
            prop_assert!(read_all(&log, end).is_none());
            match step {
                Step::Append(batches) => {
                    // Concurrent producers may propose in another order than they offered.
                    let batches = batches.iter().rev().map(|(records, is_offered)| {
                        (offered(Sample::of(*records, 20, end), *is_offered), epoch)
                    });
                    let mut batches: Vec<_> = batches.collect();
                    batches.reverse();
                    append_all(&log, &batches);
                }
                Step::Resend => {
                    let batch = offered(Sample::default().by_producer(1, 0, 0), true);
                    append_all(&log, &[(batch, epoch)]);
                }
                Step::Lose => drop(offered(Sample::default(), true)),
                Step::NewEpoch => epoch += 1,
                Step::Expire => cache.expire(),
                Step::Delete(kept) => {
                    let start = log.log_start_offset().max(end - kept);
                    log.set_log_start_offset(start).expect("deleted");
                }
                Step::Skip(gap) => {
                    log.skip_deleted(end + gap).expect("restarted");
                }
            }
            prop_assert!(cache.used_bytes() <= 8_000);
            for &(lag, span, max_bytes, min_one) in &reads {
                let from = log.log_end_offset() - lag;
                if let Some(recent) = log.read_recent(from, from + span, max_bytes, min_one) {
                    let stored = log.read(from, from + span, max_bytes, min_one);
                    prop_assert_eq!(contents(&recent), contents(&stored.expect("a read")));
                }
            }
        }
    }
}

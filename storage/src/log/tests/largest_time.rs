//! A damaged time index never makes retention delete records early.

use super::*;
use crate::log::scrub::Scrub;
use proptest::prelude::*;
use std::cmp::Ordering;
use std::sync::Arc;

const NEWEST: i64 = 1 << 40;

/// A closed segment whose batch at `newest` has the largest timestamp, and the segment after it.
fn reopened(dir: &Path, newest: i64, damage: impl FnOnce(&mut Vec<u8>)) -> PartitionLog {
    let config = LogConfig {
        segment_bytes: 1 << 20,
        segment_ms: 2 * NEWEST,
        ..small()
    };
    let log = open_with(dir, config.clone(), None).expect("opened");
    for i in 0..12 {
        let timestamp = match i.cmp(&newest) {
            Ordering::Less => 1_000 + i,
            Ordering::Equal => NEWEST,
            Ordering::Greater => 500,
        };
        append(&log, &Sample::of(1, 150, timestamp), 1);
    }
    log.close_segment_of(0);
    append(&log, &Sample::of(1, 150, NEWEST), 1);
    let (checkpoint, path) = (
        flush(&log),
        log.segments()[0].path.with_extension("timeindex"),
    );
    drop(log);
    let mut bytes = std::fs::read(&path).expect("the index");
    damage(&mut bytes);
    std::fs::write(path, bytes).expect("written");
    open_with(dir, config, Some(&checkpoint)).expect("opened")
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(48))]

    #[test]
    fn retention_follows_the_batches(newest in 0..12_i64, entries in 0..12_usize, flips: bool) {
        let dir = scratch();
        let log = reopened(dir.path(), newest, |bytes| match bytes.len() {
            // The entry gets a timestamp that still follows the others.
            length if flips => bytes[length - 12..][..8].copy_from_slice(&5_000_i64.to_be_bytes()),
            _ => bytes.truncate(12 * entries),
        });
        prop_assert_eq!(log.retention_candidate(NEWEST + 10, 100, -1), None);
        prop_assert_eq!(log.retention_candidate(NEWEST + 200, 100, -1), Some(13));
    }
}

#[test]
fn a_lookup_finds_the_last_batch_although_the_index_was_cut() {
    let dir = scratch();
    let log = reopened(dir.path(), 11, |bytes| bytes.truncate(12));
    let found = log.offset_for_timestamp(2_000).expect("a lookup");
    assert_eq!(found.map(|(_, offset, _)| offset), Some(11));
}

#[test]
fn a_scrub_finds_a_missing_entry_that_the_start_cannot_see() {
    let dir = scratch();
    let without_last = |bytes: &mut Vec<u8>| bytes.truncate(bytes.len() - 12);
    // The last batches are older than the entry that remains.
    let log = reopened(dir.path(), 5, without_last);
    let mut scrub = Scrub::new(Arc::new(log), 0);
    let step = scrub.step(1 << 20).expect("a step");
    assert_eq!(step.damage, Some(crate::log::scrub::Damage::Index(0)));
}

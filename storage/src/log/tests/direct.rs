//! Tests the writes of busy partitions, which bypass the page cache.

use super::*;
use crate::log::inspect::{SegmentPart, SegmentReader};
use crate::test_disk::{cached, on_disk};
use crate::test_evictions;
use crate::volume::{Transfer, Volume};
use proptest::prelude::*;
use proptest::test_runner::RngSeed;
use std::fs::File;
use std::path::PathBuf;
use std::time::{Duration, Instant};

const LARGE_BYTES: usize = 300_001;

/// A leader, and a log that gets the same batches without speculative writes.
struct Pair {
    log: PartitionLog,
    model: PartitionLog,
    dirs: [TempDir; 2],
    /// The entries after `applied`.
    pending: Vec<Bytes>,
    applied: u64,
}

impl Pair {
    /// Returns `None` if the file system has no direct writes.
    fn new() -> Option<Pair> {
        let dirs = [on_disk()?, scratch()];
        let probe = tempfile::tempfile_in(&dirs[0]).expect("a file");
        crate::platform::reopen_direct(&probe)?;
        let open = |dir: &TempDir| open_with(dir.path(), LogConfig::default(), None).unwrap();
        let (mut log, model) = (open(&dirs[0]), open(&dirs[1]));
        // Other tests must not make the volume seem slow.
        log.volume = Box::leak(Box::default());
        // Neither must the delays of this one.
        log.volume.set_lacks_processors(true);
        log.allow_direct_writes();
        let mut pair = Pair {
            log,
            model,
            dirs,
            pending: Vec::new(),
            applied: 0,
        };
        pair.propose(100, false);
        pair.apply();
        Some(pair)
    }

    fn propose(&mut self, bytes: usize, write: bool) {
        let index = self.applied + self.pending.len() as u64 + 1;
        let mut sample = Sample::of(1, bytes, index as i64);
        let value = sample.records[0].2.as_mut().expect("a value");
        value.fill(index as u8 | 1);
        let batch = SpeculativeBatch {
            index,
            leader_epoch: 1,
            bytes: sample.build(),
            write,
        };
        let pending = (self.applied + 1..).zip(&self.pending);
        let pending = Vec::from_iter(pending.filter_map(|(at, bytes)| PendingBatch::of(at, bytes)));
        if let Some(written) = (self.log).write_speculative(&pending, std::slice::from_ref(&batch))
        {
            let from = written.positions[0].expect("a position");
            let synced = written.file.sync(from..from + batch.bytes.len() as u64);
            synced.expect("synced");
        }
        self.pending.push(batch.bytes);
    }

    fn apply(&mut self) {
        for batch in self.pending.drain(..) {
            self.applied += 1;
            apply_entry(&self.log, self.applied, &batch);
            apply_entry(&self.model, self.applied, &batch);
        }
    }

    /// Writes enough for direct writes to begin, unless something prevents them.
    fn flood(&mut self) {
        (0..5).for_each(|_| self.propose(LARGE_BYTES, true));
        self.apply();
    }

    fn active(&self) -> (PathBuf, u64) {
        let active = self.log.segments().pop().expect("a segment");
        (active.path, active.bytes)
    }

    fn is_padded(&self) -> bool {
        let (path, bytes) = self.active();
        std::fs::metadata(path).expect("the file").len() > bytes
    }

    fn assert_same_batches(&self) {
        assert!(bytes_from(&self.log, 0) == bytes_from(&self.model, 0));
    }
}

#[test]
fn a_busy_leader_bypasses_the_page_cache_until_it_is_idle() {
    let Some(mut pair) = Pair::new() else { return };
    pair.propose(LARGE_BYTES, true);
    pair.apply();
    assert!(!pair.is_padded(), "one large batch is not enough");
    pair.flood();
    assert!(pair.is_padded());
    let (path, bytes) = pair.active();
    let last = bytes - LARGE_BYTES as u64..bytes;
    assert!(cached(&File::open(&path).unwrap(), last).is_none_or(|pages| pages.all == 0));

    let mut reader = SegmentReader::open(&path).unwrap();
    let last = std::iter::from_fn(|| reader.next_part().unwrap()).last();
    assert!(matches!(last, Some(SegmentPart::Reserved { from, .. }) if from == bytes));

    assert!(!pair.log.check_direct_writes() && pair.log.check_direct_writes());
    pair.log.end_direct_writes().unwrap();
    assert!(!pair.is_padded() && !pair.log.check_direct_writes());
    pair.assert_same_batches();
}

#[test]
fn the_volume_measures_direct_writes() {
    let Some(mut pair) = Pair::new() else { return };
    pair.flood();
    let before = pair.log.volume.transferred_bytes();
    pair.propose(LARGE_BYTES, true);
    let measured = pair.log.volume.transferred_bytes() - before;
    assert_eq!(measured, pair.pending[0].len() as u64);
}

#[test]
fn a_reader_of_the_segments_keeps_as_much_cached_as_it_reads() {
    let Some(mut pair) = Pair::new() else { return };
    pair.flood();
    pair.assert_same_batches();
    let (path, from) = pair.active();
    let file = File::open(path).unwrap();
    let next = from + 8192..from + 4 * LARGE_BYTES as u64;
    test_evictions::complete_within(&file, next.clone(), || pair.flood());
    assert!(cached(&file, next).is_none_or(|pages| pages.all > 0));
    assert!(!pair.is_padded());

    (0..2).for_each(|_| pair.flood());
    assert!(pair.is_padded(), "the reader has gone");
}

#[test]
fn slow_volumes_and_compacted_logs_keep_the_page_cache() {
    for is_compacted in [false, true] {
        let Some(mut pair) = Pair::new() else { return };
        match is_compacted {
            true => pair.log.update_config(LogConfig {
                compact: true,
                ..LogConfig::default()
            }),
            false => make_slow(pair.log.volume),
        }
        pair.flood();
        assert!(!pair.is_padded() && !pair.log.may_have_left_cache(0));
    }
}

fn make_slow(volume: &Volume) {
    volume.record_latency(Duration::from_millis(4));
    let began = Instant::now();
    volume.record_commit(Transfer {
        bytes: 4096,
        began,
        ended: began + Duration::from_secs(1),
        round_trips: None,
    });
    assert!(volume.is_slow());
}

#[test]
fn a_start_ignores_padding_that_a_crash_has_left() {
    for is_closed in [false, true] {
        let Some(mut pair) = Pair::new() else { return };
        pair.flood();
        let (path, bytes) = pair.active();
        let padded = std::fs::read(&path).unwrap();
        if is_closed {
            pair.log.roll_if_written_before(i64::MAX);
            assert_eq!(std::fs::metadata(&path).unwrap().len(), bytes);
            pair.propose(100, false);
            pair.apply();
        }
        let state = flush(&pair.log);
        std::fs::write(&path, padded).unwrap();
        pair.log = open_with(pair.dirs[0].path(), LogConfig::default(), Some(&state)).unwrap();
        assert_eq!(std::fs::metadata(&path).unwrap().len(), bytes);
        pair.assert_same_batches();
    }
}

#[derive(Debug, Clone)]
enum Step {
    /// A batch of this size, and whether it is written speculatively.
    Propose(usize, bool),
    Apply,
    Flood,
    /// Raft truncates the last pending entry.
    Truncate,
    Idle,
    Roll,
    /// Loads the last block into the page cache, where it must not become stale.
    Peek,
}

fn step() -> impl Strategy<Value = Step> {
    let bytes = prop_oneof![4 => 1..9_000_usize, 4 => 60_000..200_000_usize, 1 => Just(2_200_000)];
    prop_oneof![
        12 => (bytes, prop::bool::weighted(0.85)).prop_map(|(b, write)| Step::Propose(b, write)),
        4 => Just(Step::Apply),
        2 => Just(Step::Flood),
        2 => Just(Step::Peek),
        1 => prop_oneof![Just(Step::Truncate), Just(Step::Idle), Just(Step::Roll)],
    ]
}

proptest! {
    #![proptest_config(ProptestConfig {
        cases: 12,
        rng_seed: RngSeed::Fixed(131),
        ..ProptestConfig::default()
    })]

    #[test]
    fn any_mix_of_writes_leaves_the_same_batches(steps in prop::collection::vec(step(), 10..30)) {
        let Some(mut pair) = Pair::new() else { return Ok(()) };
        pair.flood();
        for step in steps {
            match step {
                Step::Propose(bytes, write) => pair.propose(bytes, write),
                Step::Apply => pair.apply(),
                Step::Flood => pair.flood(),
                Step::Truncate => {
                    pair.pending.pop();
                    let last = pair.applied + pair.pending.len() as u64;
                    pair.log.truncate_speculative(Some(last));
                }
                Step::Idle => pair.log.end_direct_writes().unwrap(),
                Step::Roll => pair.log.roll_if_written_before(i64::MAX),
                Step::Peek => drop(std::fs::read(pair.active().0)),
            }
        }
        pair.apply();
        pair.assert_same_batches();
        pair.log.roll_if_written_before(i64::MAX);
        pair.log.release_closed_segments(|| Ok(())).unwrap();
        let files = |log: &PartitionLog| {
            let contents = log.segments().into_iter().filter_map(|s| std::fs::read(s.path).ok());
            contents.collect::<Vec<_>>().concat()
        };
        prop_assert!(files(&pair.log) == files(&pair.model), "the files have nothing else");
    }
}

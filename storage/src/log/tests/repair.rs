use super::*;
use crate::bad_block::BLOCK_BYTES;
use crate::log::RemoteBatches;
use parking_lot::Mutex;
use proptest::prelude::*;
use std::collections::BTreeSet;
use std::sync::Arc;

/// Flips one bit on disk, `at` bytes into the first batch that contains or follows `offset`.
pub(super) fn corrupt(log: &PartitionLog, offset: Offset, at: u64) {
    use std::os::unix::fs::FileExt;
    let segment = log
        .segments()
        .into_iter()
        .rev()
        .find(|s| s.base_offset <= offset)
        .expect("a segment");
    let bytes = std::fs::read(&segment.path).expect("readable");
    let mut position = 0;
    for header in headers(&bytes) {
        if header.last_offset() >= offset {
            break;
        }
        position += header.size_in_bytes() as u64;
    }
    let file = std::fs::OpenOptions::new()
        .write(true)
        .open(&segment.path)
        .expect("writable");
    let at = position + at;
    file.write_all_at(&[bytes[at as usize] ^ 4], at)
        .expect("corrupt the batch");
}

fn filled(dir: &Path) -> PartitionLog {
    let log = open(dir, None);
    for count in 1..16 {
        append(&log, &Sample::of(count, 100, 1), 1);
    }
    log
}

/// Makes one attempt as a broker does. Returns whether `offset` is intact afterwards.
pub(super) fn repair(log: &PartitionLog, offset: Offset, sources: &[&PartitionLog]) -> bool {
    let supply = |from, until, source: &PartitionLog| {
        let read = source.read(from, until, 700, true).ok()?;
        Some(RemoteBatches {
            bytes: read.slices.concat(),
            until: read.next_offset,
            is_sparse: read.sparse,
            gone_below: source.gone_below(),
        })
    };
    let fetch = |from, until| {
        sources
            .iter()
            .find_map(|source| supply(from, until, source))
    };
    for suspects in log.suspects(offset).expect("a scan") {
        let (from, until) = (
            suspects.offsets().start.max(log.log_start_offset()),
            suspects.offsets().end,
        );
        match fetch(from, until).filter(|_| from < until) {
            Some(batches) => log
                .compare_suspects(&suspects, from, batches)
                .expect("compared"),
            None => log.trust(&suspects),
        }
    }
    let mut last = None;
    while let Some(repair) = log.begin_repair(offset).expect("a scan") {
        if last.replace(repair.missing()) == Some(repair.missing()) {
            return false;
        }
        let mut next = Some(repair);
        while let Some(repair) = next.take() {
            let missing = repair.missing();
            let from = missing.start.max(log.log_start_offset());
            let batches = match from < missing.end {
                true => fetch(from, missing.end),
                false => Some(RemoteBatches {
                    until: missing.end,
                    ..RemoteBatches::default()
                }),
            };
            let Some(batches) = batches else { break };
            let checkpoint = || log.begin_flush()?.finish().map(drop);
            next = log
                .continue_repair(repair, batches, checkpoint)
                .expect("a step");
        }
    }
    log.restore_batch(offset, false).is_ok() && log.restore_indexes(offset).is_ok()
}

/// Does what a broker without a source does for the batches before the corrupt one at `offset`.
pub(super) fn trust_suspects(log: &PartitionLog, offset: Offset) {
    let suspects = log.suspects(offset).expect("a scan");
    suspects.iter().for_each(|suspects| log.trust(suspects));
}

/// Reads the whole log, and attempts a repair of all that is reported. Returns whether nothing was.
pub(super) fn read_and_repair(log: &PartitionLog, sources: &[&PartitionLog]) -> bool {
    let reported = Arc::new(Mutex::new(BTreeSet::new()));
    let listed = reported.clone();
    log.on_corruption(move |offset| _ = listed.lock().insert(offset));
    let (mut next, end) = (log.log_start_offset(), log.log_end_offset());
    let _ = log.aborted_transactions(next, end);
    while next < end {
        let read = log.read(next, end, 1 << 20, true);
        assert!(
            read.as_ref().map_or(true, |read| read.next_offset > next),
            "no error at {next}"
        );
        next = read.map_or(next + 1, |read| read.next_offset);
    }
    let offsets = reported.lock().clone();
    offsets
        .iter()
        .for_each(|offset| _ = repair(log, *offset, sources));
    offsets.is_empty()
}

#[track_caller]
pub(super) fn repair_all(log: &PartitionLog, sources: &[&PartitionLog]) {
    assert!(!read_and_repair(log, sources), "nothing is reported");
    assert!(
        (0..5).any(|_| read_and_repair(log, sources)),
        "the log stays corrupt"
    );
}

#[test]
fn corrupt_records_are_never_served_and_can_be_repaired() {
    // Bytes of the base offset, the length, the epoch, the magic, the CRC, the count and a record.
    for at in [7, 11, 15, 16, 18, 60, 90] {
        for offset in [0, 1, 17, 40, 100, 119] {
            let (dir, other) = (scratch(), scratch());
            let (log, peer) = (filled(dir.path()), filled(other.path()));
            corrupt(&log, offset, at);
            let error = log.read(offset, Offset::MAX, 1 << 20, true);
            assert!(
                matches!(error, Err(StorageError::Corrupt { .. })),
                "byte {at} of the batch of {offset}: {error:?}"
            );
            // Earlier batches are still readable, even without a source.
            trust_suspects(&log, offset);
            let read = log.read(0, Offset::MAX, 1 << 20, true);
            assert!(offset == 0 || read.is_ok_and(|r| r.next_offset <= offset));
            assert!(repair(&log, offset, &[&peer]));
            assert_eq!(bytes_from(&log, 0), bytes_from(&peer, 0));
        }
    }
}

#[test]
fn a_corrupt_replacement_is_rejected() {
    let dir = scratch();
    let log = filled(dir.path());
    let read = log.read(40, 41, 0, true).expect("a read");
    let mut bytes = read.slices.concat();
    bytes[90] ^= 1;
    corrupt(&log, 40, 70);
    let repair = log.begin_repair(40).expect("a scan").expect("a repair");
    let batches = RemoteBatches {
        bytes,
        until: read.next_offset,
        ..RemoteBatches::default()
    };
    assert!(log.continue_repair(repair, batches, || Ok(())).is_err());
}

#[test]
fn corruption_below_the_log_start_needs_no_source() {
    let dir = scratch();
    let log = filled(dir.path());
    corrupt(&log, 1, 70);
    log.set_log_start_offset(4).expect("deleted");
    let rest = bytes_from(&log, 4);
    assert!(repair(&log, 1, &[]));
    assert_eq!(bytes_from(&log, 4), rest);
    assert!(!log.has_compacted_records(0));
}

/// One segment with the default index interval, whose batches hold one record of `bytes`.
fn uniform(dir: &Path, bytes: usize, fill: u8) -> PartitionLog {
    uniform_of(dir, bytes, fill, 100)
}

fn uniform_of(dir: &Path, bytes: usize, fill: u8, count: usize) -> PartitionLog {
    let log = open_with(dir, LogConfig::default(), None).expect("the log opens");
    for _ in 0..count {
        let mut sample = Sample::of(1, 0, 1);
        sample.records[0].2 = Some(vec![fill; bytes]);
        append(&log, &sample, 1);
    }
    log
}

#[test]
fn the_batches_in_a_block_of_another_log_are_not_kept() {
    let dirs = [scratch(), scratch(), scratch()];
    let [log, peer, other] = [0, 1, 2].map(|n| uniform(dirs[n].path(), 300, 1 + n as u8 / 2));
    let file = |log: &PartitionLog| log.segments().remove(0).path;
    let mut bytes = std::fs::read(file(&log)).expect("the segment");
    let block = 3 * BLOCK_BYTES as usize..4 * BLOCK_BYTES as usize;
    let foreign = std::fs::read(file(&other)).expect("the segment");
    bytes[block.clone()].copy_from_slice(&foreign[block]);
    std::fs::write(file(&log), bytes).expect("written");
    repair_all(&log, &[&peer]);
    assert!(bytes_from(&log, 0) == bytes_from(&peer, 0));
}

#[test]
fn a_block_of_another_log_is_noticed_after_further_appends() {
    let dirs = [scratch(), scratch(), scratch()];
    let [log, peer] = [0, 1].map(|n| uniform_of(dirs[n].path(), 300, 1, 9));
    let other = uniform_of(dirs[2].path(), 299, 2, 7);
    let file = |log: &PartitionLog| log.segments().remove(0).path;
    let mut bytes = std::fs::read(file(&log)).expect("the segment");
    let mut foreign = std::fs::read(file(&other)).expect("the segment");
    foreign.resize(bytes.len() / 9 * 7, 0);
    bytes[..foreign.len()].copy_from_slice(&foreign);
    std::fs::write(file(&log), bytes).expect("written");
    let read = log.read(0, Offset::MAX, 1 << 20, true);
    assert!(matches!(read, Err(StorageError::Corrupt { .. })));
    assert!(repair(&log, 7, &[&peer]));
    repair_all(&log, &[&peer]);
    assert!(bytes_from(&log, 0) == bytes_from(&peer, 0));
}

#[test]
fn the_last_block_of_another_log_is_not_kept() {
    let dirs = [scratch(), scratch(), scratch()];
    let [log, peer, other] =
        [0, 1, 2].map(|n| uniform_of(dirs[n].path(), 300, 1 + n as u8 / 2, 16));
    let file = |log: &PartitionLog| log.segments().remove(0).path;
    let mut bytes = std::fs::read(file(&log)).expect("the segment");
    let block = BLOCK_BYTES as usize..;
    bytes[block.clone()].copy_from_slice(&std::fs::read(file(&other)).expect("the segment")[block]);
    std::fs::write(file(&log), bytes).expect("written");
    repair_all(&log, &[&peer]);
    assert!(bytes_from(&log, 0) == bytes_from(&peer, 0));
}

#[test]
fn the_first_block_of_another_log_is_never_served() {
    // The other log has smaller, equal or larger batches, or more in that block than this one has at all.
    for (own, foreign, count) in [
        (300, 100, 100),
        (300, 300, 100),
        (300, 900, 100),
        (900, 10, 10),
    ] {
        let dirs = [scratch(), scratch(), scratch()];
        let [log, peer] = [0, 1].map(|n| uniform_of(dirs[n].path(), own, 1, count));
        let other = uniform(dirs[2].path(), foreign, 2);
        let file = |log: &PartitionLog| log.segments().remove(0).path;
        let mut bytes = std::fs::read(file(&log)).expect("the segment");
        let block = ..BLOCK_BYTES as usize;
        bytes[block].copy_from_slice(&std::fs::read(file(&other)).expect("the segment")[block]);
        std::fs::write(file(&log), bytes).expect("written");
        for from in 0..4 {
            let read = log.read(from, Offset::MAX, 1 << 20, true);
            assert!(
                matches!(read, Err(StorageError::Corrupt { .. })),
                "{foreign}, {from}"
            );
        }
        repair_all(&log, &[&peer]);
        assert!(bytes_from(&log, 0) == bytes_from(&peer, 0));
    }
}

#[test]
fn a_closed_segment_that_is_deleted_while_its_log_is_open_is_repaired() {
    let (dir, other) = (scratch(), scratch());
    let (log, peer) = (filled(dir.path()), filled(other.path()));
    flush(&log);
    (0..2).for_each(|_| log.release_idle());
    std::fs::remove_file(&log.segments()[0].path).expect("deleted");
    let read = log.read(0, Offset::MAX, 1 << 20, true);
    assert!(matches!(read, Err(StorageError::Corrupt { .. })));
    repair_all(&log, &[&peer]);
    assert!(bytes_from(&log, 0) == bytes_from(&peer, 0));
}

#[test]
fn a_file_that_is_cut_short_while_it_is_open_is_repaired() {
    let (dir, other) = (scratch(), scratch());
    let (log, peer) = (uniform(dir.path(), 300, 1), uniform(other.path(), 300, 1));
    let whole = log.read(0, Offset::MAX, 1 << 20, true).expect("a read");
    let file = std::fs::File::options()
        .write(true)
        .open(&log.segments()[0].path);
    file.and_then(|file| file.set_len(5_000)).expect("cut");
    assert!(whole.slices.concat() == bytes_from(&peer, 0));
    assert!(log.offset_for_timestamp(0).is_ok() && log.read(90, 91, 1, true).is_err());
    repair_all(&log, &[&peer]);
    assert!(bytes_from(&log, 0) == bytes_from(&peer, 0));
}

proptest! {
    #![proptest_config(ProptestConfig { cases: 48, failure_persistence: None, ..ProptestConfig::default() })]

    /// Neighbouring batches are damaged on up to two replicas each, in any field.
    #[test]
    fn replicas_repair_each_other_while_each_batch_is_intact_on_one(
        bytes in 100..1_500_usize,
        first in 0..88_u64,
        damage in prop::collection::vec((0..7_u8, prop::sample::select(&[7_u64, 10, 15, 16, 26, 70, 90][..])), 12),
    ) {
        use std::os::unix::fs::FileExt;
        let dirs = [scratch(), scratch(), scratch()];
        let logs = [0, 1, 2].map(|n| uniform(dirs[n].path(), bytes, 1));
        let whole = bytes_from(&logs[0], 0);
        for ((replicas, at), batch) in damage.into_iter().zip(first..) {
            let position = batch * (whole.len() as u64 / 100) + at;
            for log in (0..3).filter(|n| replicas >> n & 1 == 1).map(|n| &logs[n]) {
                let file = log.segments_from(0)[0].file().expect("its file");
                file.write_all_at(&[whole[position as usize] ^ 4], position).expect("written");
            }
        }
        let round = |_| {
            let intact = [0, 1, 2].map(|n| read_and_repair(&logs[n], &[&logs[(n + 1) % 3], &logs[(n + 2) % 3]]));
            intact == [true; 3]
        };
        prop_assert!((0..12).any(round));
        prop_assert!(logs.iter().all(|log| bytes_from(log, 0) == whole));
    }
}

//! Tests a tiered log against a plain one that gets the same entries.

use super::super::{
    Adoption, Footer, ObjectWriter, RemoteChange, RemoteChunk, RemoteRange, inspect,
};
use super::catch_up::copy;
use super::*;
use crate::batch::EndTxnMarker;
use crate::test_disk::at_each_sync;
use proptest::prelude::*;
use std::collections::BTreeMap;

/// An entry of the Raft log.
#[derive(Clone)]
enum Entry {
    Batch(Bytes, BatchOrigin),
    LogStart(Offset),
    Remote(RemoteChange),
}

fn apply(log: &PartitionLog, entry: &Entry) {
    match entry {
        Entry::Batch(bytes, origin) => {
            let batch = AppendBatch {
                bytes: bytes.clone(),
                index: 0,
                leader_epoch: 1,
                origin: *origin,
            };
            log.append(&[batch]).expect("appended");
        }
        Entry::LogStart(offset) => log.set_log_start_offset(*offset).expect("moved"),
        Entry::Remote(change) => assert!(log.apply_remote(change), "{change:?}"),
    }
}

/// The object for the offsets `[from, until)`, with chunks of a few batches.
fn object(log: &PartitionLog, from: Offset, until: Offset, nonce: u64) -> (RemoteRange, Bytes) {
    let mut writer = ObjectWriter::new(700);
    let (mut bytes, mut next) = (Vec::new(), from);
    while next < until {
        let read = log.read(next, until, 500, true).expect("a read");
        writer.push(&read.slices.concat()).expect("whole batches");
        bytes.extend(read.slices.concat());
        next = read.next_offset;
    }
    let aborted = log.aborted_transactions(from, until).expect("an index");
    let finished = writer.finish((1, nonce), &aborted, log.log_start_offset(), 0);
    let (range, footer) = finished.expect("an object");
    bytes.extend(footer);
    (range, bytes.into())
}

fn chunk_of(range: &RemoteRange, object: &Bytes, offset: Offset) -> RemoteChunk {
    let footer = Footer::parse(&object[range.bytes as usize..], range).expect("a footer");
    let info = *footer.chunk_of(offset).expect("a chunk");
    let bytes = object.slice(info.position as usize..(info.position + info.bytes) as usize);
    RemoteChunk::verify(range, &footer, info, bytes).expect("an intact chunk")
}

/// One replica, with what its journal would hold.
struct Replica {
    dir: TempDir,
    log: PartitionLog,
    /// The number of applied entries.
    applied: usize,
    checkpoint: Option<(Vec<u8>, usize)>,
}

impl Replica {
    fn new() -> Replica {
        let dir = scratch();
        Replica {
            log: open(dir.path(), None),
            dir,
            applied: 0,
            checkpoint: None,
        }
    }

    fn apply_all(&mut self, entries: &[Entry]) {
        entries[self.applied..]
            .iter()
            .for_each(|entry| apply(&self.log, entry));
        self.applied = entries.len();
    }

    fn checkpoint(&mut self) {
        self.checkpoint = Some((flush(&self.log), self.applied));
    }

    fn crash(&mut self) {
        let checkpoint = self.checkpoint.as_ref();
        self.log = open(self.dir.path(), checkpoint.map(|c| &c.0[..]));
        self.applied = checkpoint.map_or(0, |c| c.1);
    }

    /// Drops all uploaded segments. If `fails`, the process dies at the first sync.
    fn drop_local(&mut self, fails: bool) {
        let offset = self.log.droppable_offset();
        self.checkpoint();
        let sync = move || match fails {
            true => Err(std::io::Error::other("crash")),
            false => Ok(()),
        };
        if at_each_sync(sync, || self.log.drop_local(offset)).is_err() {
            self.crash();
        }
    }
}

#[derive(Debug, Clone)]
enum Step {
    Append(usize, i64),
    Transactional(i64),
    End(i64, bool),
    Roll(usize),
    /// This replica uploads its closed segments.
    Upload(usize),
    Drop(usize, bool),
    DeleteRecords(i64),
    Checkpoint(usize),
    Crash(usize),
    /// The second replica applies the entries that it has missed.
    Follow,
    /// It takes a snapshot instead, and may crash before the end.
    Snapshot(bool),
    /// It lags behind, and frees what the first one has deleted or uploaded.
    Free,
}

fn step() -> impl Strategy<Value = Step> {
    prop_oneof![
        8 => (1..5_usize, 0..1000_i64).prop_map(|(count, time)| Step::Append(count, time)),
        4 => (1..3_i64).prop_map(Step::Transactional),
        4 => (1..3_i64, any::<bool>()).prop_map(|(id, commit)| Step::End(id, commit)),
        2 => (0..2_usize).prop_map(Step::Roll),
        4 => (0..2_usize).prop_map(Step::Upload),
        4 => (0..2_usize, prop::bool::weighted(0.2)).prop_map(|(i, fails)| Step::Drop(i, fails)),
        1 => (1..8_i64).prop_map(Step::DeleteRecords),
        1 => (0..2_usize).prop_map(Step::Checkpoint),
        2 => (0..2_usize).prop_map(Step::Crash),
        1 => Just(Step::Follow),
        2 => Just(Step::Free),
        2 => any::<bool>().prop_map(Step::Snapshot),
    ]
}

struct World {
    /// Gets no remote changes, and never crashes.
    plain: Replica,
    replicas: [Replica; 2],
    entries: Vec<Entry>,
    objects: BTreeMap<u64, Bytes>,
    sequences: BTreeMap<i64, i32>,
}

impl World {
    fn commit(&mut self, entry: Entry) {
        if !matches!(entry, Entry::Remote(_)) {
            apply(&self.plain.log, &entry);
        }
        self.entries.push(entry);
    }

    fn run(&mut self, step: Step) {
        match step {
            Step::Append(count, time) => {
                self.commit(Entry::Batch(
                    Sample::of(count, 100, time).build(),
                    BatchOrigin::Client,
                ));
            }
            Step::Transactional(id) => {
                let sequence = self.sequences.entry(id).or_default();
                let mut sample = Sample::of(1, 200, 5).by_producer(id, 0, *sequence);
                sample.attributes = 0x10;
                *sequence += 1;
                let origin = match self.plain.log.transaction_status(id, 0) {
                    super::super::TxnStatus::Open => BatchOrigin::Client,
                    super::super::TxnStatus::Unverified { last_marker } => BatchOrigin::Verified {
                        last_marker,
                        keeps_sequence: false,
                    },
                };
                self.commit(Entry::Batch(sample.build(), origin));
            }
            Step::End(id, commit) => {
                let marker = EndTxnMarker {
                    commit,
                    coordinator_epoch: 1,
                };
                let origin = BatchOrigin::Coordinator { bumped: false };
                self.commit(Entry::Batch(marker.batch(id, 0, 5), origin));
            }
            Step::Roll(i) => self.replicas[i].log.roll_if_written_before(i64::MAX),
            Step::Upload(i) => self.upload(i),
            Step::Drop(i, fails) => self.replicas[i].drop_local(fails),
            Step::DeleteRecords(count) => {
                let log = &self.plain.log;
                let start = log.log_end_offset().min(log.log_start_offset() + count);
                self.commit(Entry::LogStart(start));
                self.commit(Entry::Remote(RemoteChange::Forgotten(start)));
            }
            Step::Checkpoint(i) => self.replicas[i].checkpoint(),
            Step::Crash(i) => self.replicas[i].crash(),
            Step::Follow => self.replicas[1].apply_all(&self.entries),
            Step::Free => {
                let [leader, follower] = self.replicas.each_ref().map(|replica| &replica.log);
                let (start, uploaded) = (leader.log_start_offset(), leader.uploaded_offset());
                follower.delete_below(start).expect("deleted");
                follower.drop_uploaded(uploaded).expect("dropped");
                let left = follower.local_segments();
                assert!(left.iter().all(|segment| segment.end > start.max(uploaded)));
            }
            Step::Snapshot(false) => {
                let [leader, follower] = &mut self.replicas;
                copy(&leader.log, &follower.log, 600).expect("copied");
                follower.applied = leader.applied;
                follower.checkpoint();
            }
            Step::Snapshot(true) => {
                let [leader, follower] = &mut self.replicas;
                let missing = follower.log.begin_catch_up(&leader.log.manifest());
                let (first, end) = missing.expect("a manifest");
                let read = leader.log.read(first, end, 600, true).expect("a read");
                follower
                    .log
                    .append_copied(&read.slices.concat())
                    .expect("copied");
                if first % 2 == 0 {
                    follower.checkpoint();
                }
                follower.crash();
            }
        }
        self.replicas[0].apply_all(&self.entries);
    }

    fn upload(&mut self, i: usize) {
        self.replicas[i].apply_all(&self.entries);
        let log = &self.replicas[i].log;
        let from = log.pending_upload_offset();
        let closed = log.local_segments().into_iter().filter(|s| s.is_closed);
        let until = closed
            .map(|s| s.end)
            .filter(|end| *end <= log.last_stable_offset())
            .max();
        if let Some(until) = until.filter(|until| *until > from) {
            let (range, bytes) = object(log, from, until, self.entries.len() as u64);
            self.objects.insert(range.nonce, bytes);
            self.commit(Entry::Remote(RemoteChange::Added(range)));
        }
    }

    /// Compares each offset's batch, whether it is aborted, and a search from it.
    fn check(&self, log: &PartitionLog) {
        let plain = &self.plain.log;
        assert_eq!(log.watermarks(), plain.watermarks());
        assert_eq!(log.log_start_offset(), plain.log_start_offset());
        for offset in plain.log_start_offset()..plain.log_end_offset() {
            let expected = plain.read(offset, offset + 1, 0, true).expect("a read");
            let until = expected.next_offset;
            let (read, aborted) = match log.read(offset, offset + 1, 0, true) {
                Err(StorageError::Remote { .. }) => {
                    let range = log.remote_range_of(offset).expect("a listed range");
                    let chunk = chunk_of(&range, &self.objects[&range.nonce], offset);
                    let read = chunk.read(offset, offset + 1, 0, true).expect("a read");
                    (read, chunk.aborted_transactions(offset, until))
                }
                read => (
                    read.expect("a local read"),
                    log.aborted_transactions(offset, until).expect("an index"),
                ),
            };
            assert_eq!((&read.slices, read.next_offset), (&expected.slices, until));
            let header = headers(&read.slices.concat())[0];
            if until <= plain.last_stable_offset() && !header.is_control() {
                let expected = plain.aborted_transactions(offset, until).expect("an index");
                let [found, expected] = [aborted, expected]
                    .map(|all| all.iter().any(|a| a.producer_id == header.producer_id));
                assert_eq!(found, expected, "whether offset {offset} is aborted");
            }
        }
    }
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(96))]

    #[test]
    fn tiered_replicas_read_like_a_plain_log(steps in prop::collection::vec(step(), 1..90)) {
        let mut world = World {
            plain: Replica::new(),
            replicas: [Replica::new(), Replica::new()],
            entries: Vec::new(),
            objects: BTreeMap::new(),
            sequences: BTreeMap::new(),
        };
        steps.into_iter().for_each(|step| world.run(step));
        world.run(Step::Follow);
        let ranges = |i: usize| world.replicas[i].log.remote_ranges(0, Offset::MAX);
        prop_assert_eq!(ranges(0), ranges(1));
        world.replicas.iter().for_each(|replica| world.check(&replica.log));
    }

    #[test]
    fn a_chunk_reads_and_searches_like_a_segment(
        batches in prop::collection::vec((1..5_usize, 1..9_000_usize, 0..100_i64), 1..20),
        (from, length, max_bytes) in (0..60_i64, 0..60_i64, 0..100_000_usize),
        (min_one, on_disk, timestamp) in (any::<bool>(), any::<bool>(), 0..110_i64),
    ) {
        let dir = scratch();
        let log = open_with(dir.path(), LogConfig::default(), None).expect("a log");
        for (count, bytes, time) in batches {
            append(&log, &Sample::of(count, bytes, time), 1);
        }
        let end = log.log_end_offset();
        let (from, upper) = (from % end, from % end + length);
        let batches = bytes_from(&log, 0);
        let mut writer = ObjectWriter::new(u64::MAX);
        writer.push(&batches).expect("whole batches");
        let (range, footer) = writer.finish((1, 1), &[], 0, 0).expect("an object");
        let mut chunk = chunk_of(&range, &[&batches[..], &footer].concat().into(), 0);
        if on_disk {
            chunk.move_to_disk(dir.path()).expect("written");
        }
        let read = chunk.read(from, upper, max_bytes, min_one).expect("a read");
        let expected = log.read(from, upper, max_bytes, min_one).expect("a read");
        prop_assert_eq!(read.slices.concat(), expected.slices.concat());
        prop_assert_eq!((read.bytes, read.next_offset), (expected.bytes, expected.next_offset));
        log.set_log_start_offset(from).expect("moved");
        prop_assert_eq!(
            chunk.offset_for_timestamp(timestamp, from).expect("a search"),
            log.offset_for_timestamp(timestamp).expect("a search")
        );
        prop_assert_eq!(
            chunk.max_timestamp_from(from).expect("a search"),
            log.offset_of_max_timestamp().expect("a search").map(|found| found.0)
        );
    }
}

/// A log with 30 offsets in closed segments of three, and three more in the active one.
fn filled(dir: &Path) -> PartitionLog {
    let log = open(dir, None);
    for i in 0..11 {
        append(&log, &Sample::of(3, 500, i * 10), 4);
    }
    log
}

fn add(log: &PartitionLog, from: Offset, until: Offset) -> bool {
    log.apply_remote(&RemoteChange::Added(object(log, from, until, 1).0))
}

#[test]
fn every_changed_byte_of_an_object_is_detected() {
    let dir = scratch();
    let (range, object) = object(&filled(dir.path()), 0, 6, 1);
    assert_eq!(
        RemoteRange::from_object_name(&range.object_name()).map(|r| (r.base, r.end, r.nonce)),
        Some((0, 6, 1))
    );
    for position in 0..object.len() {
        let mut changed = object.to_vec();
        changed[position] ^= 1;
        let Ok(footer) = Footer::parse(&changed[range.bytes as usize..], &range) else {
            continue;
        };
        let is_detected = footer.chunks.iter().any(|info| {
            let bytes = changed[info.position as usize..][..info.bytes as usize].to_vec();
            RemoteChunk::verify(&range, &footer, *info, bytes.into()).is_err()
        });
        assert!(is_detected, "byte {position}");
    }
    let endless = RemoteRange {
        end: Offset::MAX,
        ..range
    };
    assert_eq!(RemoteRange::from_object_name(&endless.object_name()), None);
    let other = RemoteRange { end: 9, ..range };
    assert!(Footer::parse(&object[range.bytes as usize..], &other).is_err());
}

#[test]
fn a_range_continues_the_list_or_replaces_one_exactly() {
    let dir = scratch();
    let log = filled(dir.path());
    assert!(!add(&log, 3, 6), "a gap");
    assert!(add(&log, 0, 6) && add(&log, 6, 12));
    assert!(!add(&log, 0, 3) && !add(&log, 0, 12) && !add(&log, 9, 12) && !add(&log, 6, 15));
    assert!(add(&log, 6, 12), "a replacement");
    assert!(
        !log.apply_remote(&RemoteChange::Forgotten(6)),
        "not expired"
    );
    log.set_log_start_offset(19).expect("moved");
    assert!(add(&log, 19, 24), "the gap is deleted");
    assert!(log.apply_remote(&RemoteChange::Forgotten(19)));
    let ranges = log.remote_ranges(0, Offset::MAX);
    assert_eq!(
        ranges.iter().map(|r| (r.base, r.end)).collect::<Vec<_>>(),
        [(18, 24)]
    );
}

#[test]
fn only_listed_segments_are_dropped_and_none_once_tiering_is_disabled() {
    let dir = scratch();
    let log = filled(dir.path());
    log.drop_local(Offset::MAX).expect("nothing to drop");
    assert_eq!(log.local_start_offset(), 0);
    assert!(add(&log, 0, 6));
    log.drop_local(Offset::MAX).expect("dropped");
    assert_eq!((log.log_start_offset(), log.local_start_offset()), (0, 6));
    assert!(matches!(
        log.aborted_transactions(5, 9),
        Err(StorageError::Remote { .. })
    ));
    assert_eq!(inspect::local_start(dir.path()).expect("a mark"), Some(6));
    assert!(add(&log, 6, 12));
    assert!(!log.apply_remote(&RemoteChange::Cleared(())));
    assert_eq!(log.final_local_start(), None);
    assert!(log.apply_remote(&RemoteChange::Disabled(())));
    log.drop_local(Offset::MAX).expect("nothing to drop");
    assert_eq!(log.final_local_start(), Some(6));
    assert!(!add(&log, 12, 15));
}

#[test]
fn adopted_records_keep_their_offsets_and_get_epoch_0() {
    let dirs = (scratch(), scratch());
    let old = filled(dirs.0.path());
    let (range, bytes) = object(&old, 3, 12, 1);
    let range = RemoteRange {
        is_adopted: true,
        ..range
    };
    let adoption = RemoteChange::Adopted(Adoption {
        start_offset: 4,
        ranges: vec![range],
        ..Adoption::default()
    });
    assert!(!old.apply_remote(&adoption), "the log is not empty");
    let log = open(dirs.1.path(), None);
    assert!(log.apply_remote(&adoption) && !log.apply_remote(&adoption));
    let log = open(dirs.1.path(), Some(&flush(&log)));
    assert_eq!(append(&log, &Sample::of(1, 5, 1), 1), appended(12, 12));
    assert_eq!((log.log_start_offset(), log.local_start_offset()), (4, 12));
    assert_eq!(log.epoch_end_offset(0, 1), Some((0, 12)));
    let read = chunk_of(&range, &bytes, 4).read(4, 12, usize::MAX, true);
    assert_eq!(
        headers(&read.expect("a read").slices.concat())[0].leader_epoch,
        0
    );
}

#[test]
fn the_file_of_ranges_is_verified_and_does_not_grow_forever() {
    let dir = scratch();
    let log = filled(dir.path());
    (0..1000).for_each(|_| assert!(add(&log, 0, 3)));
    let (first, ranges) = (flush(&log), log.remote_ranges(0, 3));
    assert_eq!(inspect::remote_ranges(dir.path()).expect("a list"), ranges);
    // The rewritten file is not durable before a checkpoint, so the old one must remain.
    drop(open(dir.path(), Some(&first)));
    let second = flush(&open(dir.path(), Some(&first)));
    assert_eq!(open(dir.path(), Some(&second)).remote_ranges(0, 3), ranges);
    let files = super::super::files::named_by_offset(dir.path(), "remote").expect("listed");
    let [(_, path)] = &files[..] else {
        panic!("{files:?}");
    };
    let mut bytes = std::fs::read(path).expect("read");
    assert!(bytes.len() < 100, "{} bytes", bytes.len());
    bytes[12] ^= 1;
    std::fs::write(path, &bytes).expect("written");
    assert!(inspect::remote_ranges(dir.path()).is_err());
    assert_eq!(open(dir.path(), Some(&second)).remote_ranges(0, 3), ranges);
    assert_eq!(inspect::remote_ranges(dir.path()).expect("a list"), ranges);
    for file in [path.clone(), path.with_extension("remotecopy")] {
        std::fs::write(file, &bytes).expect("written");
    }
    let opened = open_with(dir.path(), small(), Some(&second));
    assert!(matches!(opened, Err(StorageError::Corrupt { .. })));
}

#[test]
fn a_copy_continues_where_its_source_has_dropped_segments_meanwhile() {
    let dirs = (scratch(), scratch());
    let (from, to) = (filled(dirs.0.path()), open(dirs.1.path(), None));
    let manifest = from.manifest();
    assert_eq!(to.begin_catch_up(&manifest).expect("a manifest"), (0, 33));
    let first = from.read(0, 3, usize::MAX, true).expect("a read");
    to.append_copied(&first.slices.concat()).expect("copied");
    let added = RemoteChange::Added(object(&from, 0, 12, 1).0);
    assert!(from.apply_remote(&added));
    from.drop_local(12).expect("dropped");
    assert_eq!(to.skip_uploaded(12).expect("skipped"), 12);
    to.append_copied(&bytes_from(&from, 12)).expect("copied");
    to.finish_catch_up(&manifest).expect("complete");
    to.end_catch_up();
    // Until the entry is applied, the records are neither readable nor reported as deleted.
    let to = open(dirs.1.path(), Some(&flush(&to)));
    assert!(matches!(
        to.read(0, 33, 1, true),
        Err(StorageError::Remote { .. })
    ));
    assert!(to.remote_range_of(0).is_none() && to.apply_remote(&added));
    assert_eq!(to.manifest(), from.manifest());
}

#[test]
fn a_log_with_remote_ranges_is_not_compacted() {
    let dir = scratch();
    let log = filled(dir.path());
    log.update_config(LogConfig {
        compact: true,
        ..small()
    });
    assert!(log.compaction_need(1_000).is_some());
    assert!(add(&log, 0, 3));
    assert!(log.compaction_need(1_000).is_none());
}

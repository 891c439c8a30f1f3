//! Entries whose bodies are stored in segments.

use super::*;
use crate::batch::samples::Sample;
use crate::error::StorageError;
use crate::journal::{EntryReference, ReferencedFile};
use crate::test_disk::SmallDisk;
use std::ops::Range;
use std::sync::atomic::{AtomicUsize, Ordering};

/// A segment that is already written. Counts its syncs.
struct File(AtomicUsize);

impl ReferencedFile for File {
    fn id(&self) -> usize {
        std::ptr::from_ref(self) as usize
    }

    fn sync(&self, _range: Range<u64>) -> Result<(), StorageError> {
        self.0.fetch_add(1, Ordering::Release);
        Ok(())
    }
}

/// `count` entries from index 0 on, with their batches stored consecutively in a file `segment`
/// under the data directory.
fn written(data_dir: &Path, count: u64) -> (Vec<Record>, Vec<Bytes>) {
    let mut bytes = Vec::new();
    let mut records = Vec::new();
    let mut bodies = Vec::new();
    for index in 0..count {
        let batch = Sample::of(1, 500 + index as usize, 9).build();
        let reference = EntryReference {
            index,
            term: 1,
            kind: 2,
            segment: "topic-0/segment".into(),
            position: bytes.len() as u64,
            head: batch[..21].try_into().expect("a header"),
        };
        assert_eq!(reference.body_bytes(), batch.len() as u64);
        records.push(Record::Reference {
            group: GroupId(1),
            entry: reference,
        });
        // As stored in a segment: with a different offset and epoch.
        let mut placed = batch.to_vec();
        placed[..8].copy_from_slice(&(77 + index).to_be_bytes());
        placed[12..16].copy_from_slice(&5_u32.to_be_bytes());
        bytes.extend(placed);
        bodies.push(batch);
    }
    std::fs::create_dir_all(data_dir.join("topic-0")).expect("a directory");
    std::fs::write(data_dir.join("topic-0/segment"), bytes).expect("a segment");
    (records, bodies)
}

#[test]
fn recovery_copies_bodies_from_segments_into_the_journal() {
    let dir = scratch();
    let journal_dir = dir.path().join("journal");
    let (journal, _) = open(&journal_dir);
    let (mut records, bodies) = written(dir.path(), 5);
    let last = records.pop().expect("a record");
    let file = Arc::new(File(AtomicUsize::new(0)));
    let (done, durable) = std::sync::mpsc::channel();
    for (n, records) in [records, vec![last]].into_iter().enumerate() {
        let (done, file_then) = (done.clone(), file.clone());
        let completion = move || {
            done.send((n, file_then.0.load(Ordering::Acquire)))
                .expect("the receiver is alive")
        };
        journal.submit_after(file.clone(), records, Some(Box::new(completion)));
    }
    // A later submission of the group waits for them.
    journal.submit(
        vec![vote(1, b"later")],
        Some(Box::new(move || {
            done.send((2, 1)).expect("the receiver is alive")
        })),
    );
    let order: Vec<(usize, usize)> = durable.iter().collect();
    assert_eq!(order.iter().map(|o| o.0).collect::<Vec<_>>(), [0, 1, 2]);
    assert!(order.iter().all(|(_, syncs)| *syncs > 0), "{order:?}");
    assert_eq!(
        journal.metrics().referenced_bytes,
        bodies.iter().map(|b| b.len() as u64).sum::<u64>()
    );
    journal.close();

    let state = crate::journal::inspect::state(&journal_dir, dir.path()).expect("readable");
    let referenced: Vec<(&str, u64)> = state.referenced.iter().map(|(s, at)| (&**s, *at)).collect();
    assert_eq!(referenced, [("topic-0/segment", 0)]);
    assert_eq!(
        state.recovered.groups[&GroupId(1)].entries[4].body,
        bodies[4]
    );

    for needs_segment in [true, false] {
        let (journal, recovered) = open(&journal_dir);
        assert_eq!(recovered.corruption, None);
        let group = &recovered.groups[&GroupId(1)];
        let found: Vec<&Bytes> = group.entries.iter().map(|e| &e.body).collect();
        assert_eq!(found, bodies.iter().collect::<Vec<_>>());
        assert_eq!(group.vote.as_deref(), Some(&b"later"[..]));
        assert_eq!(
            recovered.groups_with_references.len(),
            usize::from(needs_segment)
        );
        journal.close();
        // Opening the partition may truncate the segment.
        let _ = std::fs::remove_file(dir.path().join("topic-0/segment"));
    }
}

#[test]
fn a_changed_or_missing_body_is_corruption() {
    let dir = scratch();
    let journal_dir = dir.path().join("journal");
    let (journal, _) = open(&journal_dir);
    let (records, bodies) = written(dir.path(), 3);
    let file = Arc::new(File(AtomicUsize::new(0)));
    journal.submit_after(file, records, None);
    assert!(journal.sync_barrier());
    journal.close();
    let segment = dir.path().join("topic-0/segment");
    let whole = std::fs::read(&segment).expect("read");
    let second = bodies[0].len();
    let corruption_with = |bytes: Option<Vec<u8>>| {
        match bytes {
            Some(bytes) => std::fs::write(&segment, bytes).expect("written"),
            None => std::fs::remove_file(&segment).expect("removed"),
        }
        let (recovered, _) = recover(&journal_dir).expect("the journal is readable");
        recovered.corruption.map(|d| (d.file, d.position, d.reason))
    };
    assert_eq!(corruption_with(Some(whole.clone())), None);
    let mut flipped = whole.clone();
    flipped[second + 200] ^= 4;
    let (file, position, reason) = corruption_with(Some(flipped)).expect("corruption is detected");
    assert_eq!((file, position), (segment.clone(), second as u64));
    assert!(
        reason.contains("entry 1 of group 1") && reason.contains("checksum"),
        "{reason}"
    );
    let (.., reason) =
        corruption_with(Some(whole[..second + 30].to_vec())).expect("corruption is detected");
    assert!(reason.contains("entry 1 of group 1"), "{reason}");
    let (.., reason) = corruption_with(None).expect("corruption is detected");
    assert!(reason.contains("entry 0 of group 1"), "{reason}");
    // A later checkpoint supersedes all the references.
    std::fs::write(&segment, b"another").expect("written");
    let (journal, _) = Journal::open(config(&journal_dir)).expect("it opens");
    let checkpoint = Record::Checkpoint {
        group: GroupId(1),
        vote: None,
        applied: Some((2, 1)),
        state: Bytes::from_static(b"state"),
    };
    write(&journal, vec![checkpoint]);
    journal.close();
    let state = crate::journal::inspect::state(&journal_dir, dir.path()).expect("readable");
    assert_eq!(state.recovered.corruption, None);
    assert_eq!(
        state.referenced.len(),
        0,
        "the checkpoint supersedes all references"
    );
}

#[test]
fn a_start_on_a_full_disk_loses_nothing() {
    const DISK: usize = 1024 * 1024;
    let Some(disk) = SmallDisk::new(DISK) else {
        return;
    };
    let journal_dir = disk.path().join("journal");
    let (journal, _) = open(&journal_dir);
    // More than fits into a journal file.
    let (records, bodies) = written(disk.path(), 150);
    journal.submit_after(Arc::new(File(AtomicUsize::new(0))), records, None);
    assert!(journal.sync_barrier());
    journal.close();
    let used: u64 = [&journal_dir, &disk.path().join("topic-0")]
        .iter()
        .flat_map(|dir| std::fs::read_dir(dir).expect("a directory"))
        .map(|f| f.expect("an entry").metadata().expect("a size").len())
        .sum();
    let ballast = disk.path().join("ballast");
    std::fs::write(&ballast, vec![1; DISK - used as usize - 80 * 1024]).expect("ballast");
    let (journal, recovered) = open(&journal_dir);
    assert_eq!(recovered.groups[&GroupId(1)].entries.len(), bodies.len());
    journal.close();
    std::fs::remove_file(&ballast).expect("removed");
    let (journal, recovered) = open(&journal_dir);
    assert_eq!(recovered.corruption, None);
    assert_eq!(recovered.groups[&GroupId(1)].entries.len(), bodies.len());
    journal.close();
}

/// Tracks the bytes being synced across files.
#[derive(Default)]
struct SyncStats {
    bytes: AtomicUsize,
    peak_bytes: AtomicUsize,
    /// The largest single sync.
    largest_sync: AtomicUsize,
}

struct Large(usize, Arc<SyncStats>);

impl ReferencedFile for Large {
    fn id(&self) -> usize {
        self.0
    }

    fn sync(&self, range: Range<u64>) -> Result<(), StorageError> {
        let bytes = (range.end - range.start) as usize;
        let now = self.1.bytes.fetch_add(bytes, Ordering::AcqRel) + bytes;
        self.1.peak_bytes.fetch_max(now, Ordering::AcqRel);
        self.1.largest_sync.fetch_max(bytes, Ordering::AcqRel);
        std::thread::sleep(std::time::Duration::from_millis(1));
        self.1.bytes.fetch_sub(bytes, Ordering::AcqRel);
        Ok(())
    }
}

#[test]
fn in_flight_sync_bytes_are_bounded() {
    const MIB: u64 = 1 << 20;
    let dir = scratch();
    let (journal, _) = open(&dir.path().join("journal"));
    let in_flight = Arc::new(SyncStats::default());
    let (done, durable) = std::sync::mpsc::channel();
    for index in 0..6 {
        for group in 1..=5 {
            let mut head = [0; 21];
            head[8..12].copy_from_slice(&(MIB as u32 - 12).to_be_bytes());
            let entry = EntryReference {
                index,
                term: 1,
                kind: 2,
                segment: "topic-0/segment".into(),
                position: index * MIB,
                head,
            };
            assert_eq!(entry.body_bytes(), MIB);
            let group = GroupId(group);
            let file = Arc::new(Large(group.0 as usize, in_flight.clone()));
            let done = done.clone();
            let completion = move || done.send((group, index)).expect("the receiver is alive");
            let records = vec![Record::Reference { group, entry }];
            journal.submit_after(file, records, Some(Box::new(completion)));
        }
    }
    drop(done);
    let order: Vec<(GroupId, u64)> = durable.iter().collect();
    for group in (1..=5).map(GroupId) {
        let of_group = order.iter().filter(|(g, _)| *g == group);
        assert!(of_group.map(|(_, index)| *index).eq(0..6));
    }
    let most = |counter: &AtomicUsize| counter.load(Ordering::Acquire) as u64 / MIB;
    assert!((1..=2).contains(&most(&in_flight.largest_sync)));
    assert!((1..=4).contains(&most(&in_flight.peak_bytes)));
    journal.close();
}

/// A file whose sync blocks until the gate opens.
struct Gated {
    begun: std::sync::mpsc::Sender<()>,
    gate: Arc<parking_lot::RwLock<()>>,
}

impl ReferencedFile for Gated {
    fn id(&self) -> usize {
        std::ptr::from_ref(self) as usize
    }

    fn sync(&self, _range: Range<u64>) -> Result<(), StorageError> {
        let _ = self.begun.send(());
        drop(self.gate.read());
        Ok(())
    }
}

#[test]
fn small_ranges_of_many_segments_are_synced_concurrently() {
    let dir = scratch();
    let (journal, _) = open(&dir.path().join("journal"));
    let (records, _) = written(dir.path(), 1);
    let [Record::Reference { entry, .. }] = &records[..] else {
        panic!("one reference");
    };
    let [first_gate, gate] = [(); 2].map(|()| Arc::new(parking_lot::RwLock::new(())));
    let (first_closed, closed) = (first_gate.write(), gate.write());
    let (begun, in_flight) = std::sync::mpsc::channel();
    let submit = |group: u64, gate: &Arc<parking_lot::RwLock<()>>| {
        let (begun, gate, entry) = (begun.clone(), gate.clone(), entry.clone());
        let group = GroupId(group);
        let records = vec![Record::Reference { group, entry }];
        journal.submit_after(Arc::new(Gated { begun, gate }), records, None);
    };
    let has_begun = || {
        in_flight
            .recv_timeout(std::time::Duration::from_secs(20))
            .is_ok()
    };
    // The other ranges gather during the round of the first one.
    submit(1, &first_gate);
    assert!(has_begun());
    (2..=100).for_each(|group| submit(group, &gate));
    assert_eq!(journal.metrics().referenced_bytes, 0, "none is synced");
    drop(first_closed);
    for count in 0..32 {
        assert!(has_begun(), "only {count} at once");
    }
    assert!(!journal.is_sync_queue_full());
    assert!(journal.metrics().referenced_bytes <= entry.body_bytes());
    drop(closed);
    assert!(journal.sync_barrier());
    assert_eq!(journal.metrics().referenced_bytes, 100 * entry.body_bytes());
    journal.close();
}

#[test]
fn a_journal_on_another_volume_finds_its_segments_in_the_data_directory() {
    let (data_dir, volume) = (scratch(), scratch());
    let config = JournalConfig {
        data_dir: Some(data_dir.path().to_owned()),
        ..config(&volume.path().join("journal"))
    };
    let (journal, _) = Journal::open(config.clone()).expect("a new journal");
    assert_eq!(journal.data_dir(), data_dir.path());
    let (records, bodies) = written(data_dir.path(), 3);
    write(&journal, records);
    journal.close();

    let (journal, recovered) = Journal::open(config).expect("the journal");
    journal.close();
    assert_eq!(recovered.corruption, None);
    let entries = recovered.groups.values().flat_map(|group| &group.entries);
    assert_eq!(Vec::from_iter(entries.map(|e| e.body.clone())), bodies);
}

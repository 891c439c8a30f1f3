//! Tests speculative writes that the journal references. Despite truncations and power failures,
//! the log must end up as it would without them.

use super::crash::copy_dir;
use super::*;
use crate::ids::GroupId;
use crate::journal::{
    EntryRecord, EntryReference, Journal, JournalConfig, Record, Recovered, ReferencedFile,
};
use crate::log::{PendingBatch, SpeculativeBatch};
use crate::test_disk::DiskCopy;
use parking_lot::Mutex;
use proptest::prelude::*;
use std::collections::{BTreeMap, HashSet};
use std::ops::Range;
use std::sync::Arc;

const GROUP: GroupId = GroupId(5);
const BATCH: u8 = 2;
const LOG_START: u8 = 3;
const PARTITION_DIR: &str = "topic-3";

#[derive(Debug, Clone)]
enum Step {
    /// Appends entries. Each batch has a producer, a record count and whether it may be written
    /// speculatively.
    Append {
        batches: Vec<(i64, usize, bool)>,
        speculative: bool,
    },
    /// A producer resends its last batch.
    Repeat {
        producer: i64,
    },
    /// Advances the log start offset by this fraction (in 256ths) of the log.
    LogStart(u8),
    /// Applies this fraction (in 256ths) of the unapplied entries.
    Apply(u8),
    Truncate(u8),
    Checkpoint,
    Roll,
    Crash {
        waits: bool,
        power_lost: bool,
    },
}

fn step() -> impl Strategy<Value = Step> {
    let batch = (0..3_i64, 1..4_usize, prop::bool::weighted(0.9));
    prop_oneof![
        10 => (prop::collection::vec(batch, 1..5), prop::bool::weighted(0.8))
            .prop_map(|(batches, speculative)| Step::Append { batches, speculative }),
        1 => (0..3_i64).prop_map(|producer| Step::Repeat { producer }),
        1 => any::<u8>().prop_map(Step::LogStart),
        6 => any::<u8>().prop_map(Step::Apply),
        1 => any::<u8>().prop_map(Step::Truncate),
        2 => Just(Step::Checkpoint),
        1 => Just(Step::Roll),
        1 => (any::<bool>(), any::<bool>())
            .prop_map(|(waits, power_lost)| Step::Crash { waits, power_lost }),
    ]
}

#[derive(Debug, Clone, PartialEq)]
struct Entry {
    index: u64,
    term: u64,
    kind: u8,
    body: Bytes,
}

/// A file that syncs slowly, and only while the power is on.
struct SlowFile {
    file: Arc<dyn ReferencedFile>,
    /// Held while the test copies the disk.
    power: Arc<Mutex<()>>,
}

impl ReferencedFile for SlowFile {
    fn id(&self) -> usize {
        self.file.id()
    }

    fn sync(&self, range: Range<u64>) -> Result<(), StorageError> {
        // Give the journal time to write too early, if it has that bug.
        std::thread::sleep(std::time::Duration::from_micros(300));
        let _on = self.power.lock();
        self.file.sync(range)
    }
}

struct Replica {
    root: TempDir,
    /// The durable contents of the segments.
    synced: DiskCopy,
    journal: Journal,
    log: Arc<PartitionLog>,
    entries: Vec<Entry>,
    applied: usize,
    references: BTreeMap<u64, EntryReference>,
    /// Index and term of the entries that the journal has reported durable.
    acknowledged: Arc<Mutex<HashSet<(u64, u64)>>>,
    speculative_writes: usize,
    config: LogConfig,
    power: Arc<Mutex<()>>,
}

fn open_journal(root: &Path) -> (Journal, Recovered) {
    let config = JournalConfig {
        dir: root.join("journal"),
        data_dir: None,
        file_bytes: 64 * 1024,
        direct_io: false,
        max_batch_bytes: 8 * 1024,
        ..JournalConfig::default()
    };
    Journal::open(config).expect("the journal opens")
}

impl Replica {
    fn new(config: LogConfig) -> Replica {
        let root = scratch();
        let (journal, _) = open_journal(root.path());
        let log = open_with(&root.path().join(PARTITION_DIR), config.clone(), None);
        let mut replica = Replica {
            log: Arc::new(log.expect("the log opens")),
            config,
            synced: DiskCopy::of(&root.path().join(PARTITION_DIR)),
            root,
            journal,
            entries: Vec::new(),
            applied: 0,
            references: BTreeMap::new(),
            acknowledged: Arc::default(),
            speculative_writes: 0,
            power: Arc::default(),
        };
        // The Raft log starts at index 0 with an entry that is not a batch.
        let first = Entry {
            index: 0,
            term: 0,
            kind: LOG_START,
            body: Bytes::from_static(&[0; 8]),
        };
        replica.append(vec![first], &[false]);
        replica
    }

    fn record(&self, entry: &Entry) -> Record {
        match self.references.get(&entry.index) {
            Some(reference) => Record::Reference {
                group: GROUP,
                entry: reference.clone(),
            },
            None => Record::Entry {
                group: GROUP,
                entry: EntryRecord {
                    index: entry.index,
                    term: entry.term,
                    kind: entry.kind,
                    body: entry.body.clone(),
                },
            },
        }
    }

    /// Appends like the log store. `may_write` selects the entries to write speculatively.
    fn append(&mut self, new: Vec<Entry>, may_write: &[bool]) {
        let unapplied = self.entries[self.applied..].iter();
        let pending: Vec<PendingBatch> = unapplied
            .filter(|entry| entry.kind == BATCH)
            .map(|entry| PendingBatch::of(entry.index, &entry.body).expect("a header"))
            .collect();
        let batches: Vec<SpeculativeBatch> = new
            .iter()
            .zip(may_write)
            .filter(|(entry, _)| entry.kind == BATCH)
            .map(|(entry, write)| SpeculativeBatch {
                index: entry.index,
                leader_epoch: entry.term as i32,
                bytes: entry.body.clone(),
                write: *write,
            })
            .collect();
        let mut file: Option<Arc<dyn ReferencedFile>> = None;
        if may_write.iter().any(|may| *may)
            && let Some(written) = self.log.write_speculative(&pending, &batches)
        {
            let path = written.path().strip_prefix(self.root.path());
            let segment: Arc<str> = path
                .expect("a path under the root")
                .to_str()
                .expect("text")
                .into();
            for (batch, position) in batches.iter().zip(&written.positions) {
                let Some(position) = *position else { continue };
                self.speculative_writes += 1;
                let reference = EntryReference {
                    index: batch.index,
                    term: batch.leader_epoch as u64,
                    kind: BATCH,
                    segment: segment.clone(),
                    position,
                    head: batch.bytes[..21].try_into().expect("a head"),
                };
                self.references.insert(batch.index, reference);
            }
            file = Some(Arc::new(SlowFile {
                file: written.file,
                power: self.power.clone(),
            }));
        }
        let records = new.iter().map(|entry| self.record(entry)).collect();
        let ids: Vec<(u64, u64)> = new.iter().map(|e| (e.index, e.term)).collect();
        let acknowledged = self.acknowledged.clone();
        let done = Some(Box::new(move || acknowledged.lock().extend(ids)) as _);
        match file {
            Some(file) => self.journal.submit_after(file, records, done),
            None => self.journal.submit(records, done),
        }
        self.entries.extend(new);
    }

    fn apply(&mut self, count: usize) {
        let until = self.applied + count;
        while self.applied < until {
            let rest = &self.entries[self.applied..until];
            let run: Vec<AppendBatch> = rest
                .iter()
                .take_while(|entry| entry.kind == BATCH)
                .map(to_append)
                .collect();
            if run.is_empty() {
                start_at(&self.log, &rest[0]);
                self.applied += 1;
            } else {
                self.applied += self.log.append(&run).expect("appended").len();
            }
        }
    }

    /// Mirrors `GroupMachine::checkpoint`.
    fn checkpoint(&mut self) {
        self.log
            .remove_unreferenced()
            .expect("remove unreferenced segments");
        let state = flush(&self.log);
        let last = self.applied.checked_sub(1).map(|at| &self.entries[at]);
        let applied = last.map(|entry| (entry.index, entry.term));
        let mut records = vec![Record::Checkpoint {
            group: GROUP,
            vote: None,
            applied,
            state: state.into(),
        }];
        let unapplied = self.entries[self.applied..].iter();
        records.extend(unapplied.map(|entry| self.record(entry)));
        let log = self.log.clone();
        let settle = applied.map(|(index, _)| Box::new(move || log.mark_checkpointed(index)) as _);
        self.journal.submit(records, settle);
    }

    fn truncate(&mut self, kept: usize) {
        self.entries.truncate(kept);
        let after = self.entries.last().map(|entry| entry.index);
        self.references
            .retain(|index, _| after.is_some_and(|after| *index <= after));
        self.log.truncate_speculative(after);
        let truncate = Record::Truncate {
            group: GROUP,
            after,
        };
        self.journal.submit(vec![truncate], None);
    }

    /// Restarts in another directory from the contents of the disk.
    fn crash(&mut self, waits: bool, power_lost: bool) {
        if waits {
            assert!(self.journal.sync_barrier());
        }
        // Block further syncs, so that the journal receives no more records.
        let power = self.power.clone();
        let off = power.lock();
        let mut still = 0;
        while still < 2 {
            std::thread::sleep(std::time::Duration::from_millis(1));
            still = if self.journal.queued_bytes() == 0 {
                still + 1
            } else {
                0
            };
        }
        let required = self.acknowledged.lock().clone();
        let root = scratch();
        let journal = copy_dir(&self.root.path().join("journal"));
        let partition_dir = copy_dir(&self.root.path().join(PARTITION_DIR));
        if power_lost {
            self.synced.restore(partition_dir.path(), "log");
        }
        std::fs::rename(journal.keep(), root.path().join("journal")).expect("moved");
        std::fs::rename(partition_dir.keep(), root.path().join(PARTITION_DIR)).expect("moved");
        drop(off);
        self.journal.close();
        let (journal, recovered) = open_journal(root.path());
        assert_eq!(recovered.corruption, None);
        let group = recovered.groups.get(&GROUP).cloned().unwrap_or_default();
        let state = group.state.as_deref().filter(|state| !state.is_empty());
        let log = open_with(&root.path().join(PARTITION_DIR), self.config.clone(), state);
        self.log = Arc::new(log.expect("the log opens"));
        (self.journal, self.root) = (journal, root);
        self.synced = DiskCopy::of(&self.root.path().join(PARTITION_DIR));
        self.references.clear();
        self.acknowledged = Arc::default();
        self.applied = group.applied.map_or(0, |(index, _)| index as usize + 1);
        let found: Vec<Entry> = group
            .entries
            .into_iter()
            .map(|e| Entry {
                index: e.index,
                term: e.term,
                kind: e.kind,
                body: e.body,
            })
            .collect();
        let unapplied = &self.entries[self.applied..];
        let same = found
            .iter()
            .zip(unapplied)
            .take_while(|(a, b)| a == b)
            .count();
        for entry in &unapplied[same..] {
            let lost = required.contains(&(entry.index, entry.term));
            assert!(!lost, "entry {} was acknowledged", entry.index);
        }
        // The leader resends missing entries and truncates those that are not in its log.
        let missing = self.entries.split_off(self.applied + same);
        if found.len() > same {
            self.truncate(self.entries.len());
        }
        let may_write = vec![false; missing.len()];
        self.append(missing, &may_write);
    }
}

fn to_append(entry: &Entry) -> AppendBatch {
    AppendBatch {
        bytes: entry.body.clone(),
        index: entry.index,
        leader_epoch: entry.term as i32,
        origin: BatchOrigin::Client,
    }
}

fn start_at(log: &PartitionLog, entry: &Entry) {
    let offset = i64::from_le_bytes(entry.body[..].try_into().expect("an offset"));
    let offset = offset.min(log.log_end_offset());
    log.set_log_start_offset(offset).expect("moved");
}

fn check(segment_bytes: u64, steps: &[Step]) -> usize {
    let config = LogConfig {
        segment_bytes,
        ..small()
    };
    let mut replica = Replica::new(config.clone());
    let mut longest = 0;
    // An applied entry is committed. This replica may forget that in a crash, but the others do
    // not.
    let mut committed = 0;
    let mut term = 1;
    let mut sequences = [0; 3];
    let mut last_batches: [Option<Bytes>; 3] = Default::default();
    for (number, step) in steps.iter().enumerate() {
        let next = replica.entries.len() as u64;
        let entry = |offset: usize, kind, body| Entry {
            index: next + offset as u64,
            term,
            kind,
            body,
        };
        let part = |of: usize, share: u8| of * usize::from(share) / 255;
        let unapplied = replica.entries.len() - replica.applied;
        match step {
            Step::Append {
                batches,
                speculative,
            } => {
                let mut new = Vec::new();
                for (at, (producer, records, _)) in batches.iter().enumerate() {
                    let sequence = &mut sequences[*producer as usize];
                    let sample = Sample::of(*records, 60 + number % 90, 1_000 + number as i64);
                    let batch = sample.by_producer(*producer, 0, *sequence).build();
                    *sequence += *records as i32;
                    last_batches[*producer as usize] = Some(batch.clone());
                    new.push(entry(at, BATCH, batch));
                }
                let may_write: Vec<bool> = batches.iter().map(|b| b.2 && *speculative).collect();
                replica.append(new, &may_write);
            }
            Step::Repeat { producer } => {
                if let Some(batch) = &last_batches[*producer as usize] {
                    replica.append(vec![entry(0, BATCH, batch.clone())], &[true]);
                }
            }
            Step::LogStart(share) => {
                let (start, end) = (replica.log.log_start_offset(), replica.log.log_end_offset());
                let offset = start + (end - start) * i64::from(*share) / 255;
                let body = Bytes::copy_from_slice(&offset.to_le_bytes());
                replica.append(vec![entry(0, LOG_START, body)], &[false]);
            }
            Step::Apply(share) => replica.apply(part(unapplied, *share)),
            Step::Truncate(share) => {
                term += 1;
                let uncommitted = replica.entries.len() - committed;
                replica.truncate(committed + part(uncommitted, *share));
            }
            Step::Checkpoint => replica.checkpoint(),
            Step::Roll => replica.log.maybe_roll(i64::MAX),
            Step::Crash { waits, power_lost } => replica.crash(*waits, *power_lost),
        }
        longest = longest.max(replica.entries.len());
        committed = committed.max(replica.applied);
    }
    // The journal may reference truncated entries until their replacements are applied.
    while replica.entries.len() < longest {
        let next = Entry {
            index: replica.entries.len() as u64,
            term,
            kind: LOG_START,
            body: Bytes::from_static(&[0; 8]),
        };
        replica.append(vec![next], &[false]);
    }
    replica.apply(replica.entries.len() - replica.applied);
    let plain = scratch();
    let plain = open_with(plain.path(), config, None).expect("the log opens");
    for entry in &replica.entries {
        match entry.kind {
            BATCH => drop(plain.append(&[to_append(entry)]).expect("appended")),
            _ => start_at(&plain, entry),
        }
    }
    assert!(
        state_of(&replica.log) == state_of(&plain),
        "[{}, {}) instead of [{}, {})",
        replica.log.log_start_offset(),
        replica.log.log_end_offset(),
        plain.log_start_offset(),
        plain.log_end_offset()
    );
    // After two checkpoints, no speculative data remains.
    for _ in 0..2 {
        replica.checkpoint();
        assert!(replica.journal.sync_barrier());
    }
    assert!(!replica.log.is_referenced());
    assert!(!replica.log.has_removable_segments(u64::MAX));
    let mut segments = replica.log.segments();
    segments.pop();
    for segment in &segments {
        let file = std::fs::metadata(&segment.path).expect("a file");
        assert_eq!(file.len(), segment.bytes, "{}", segment.path.display());
    }
    let files =
        std::fs::read_dir(replica.root.path().join(PARTITION_DIR)).expect("list the directory");
    let logs = files.filter(|f| {
        let path = f.as_ref().expect("an entry").path();
        path.extension().is_some_and(|e| e == "log")
    });
    assert!(
        logs.count() <= segments.len() + 1,
        "stale segment files remain"
    );
    replica.journal.close();
    replica.speculative_writes
}

proptest! {
    #![proptest_config(ProptestConfig { cases: 96, failure_persistence: None, ..ProptestConfig::default() })]

    #[test]
    fn speculative_writes_produce_the_same_log(
        segment_bytes in prop_oneof![Just(2_000), Just(20_000)],
        steps in prop::collection::vec(step(), 1..80),
    ) {
        check(segment_bytes, &steps);
    }
}

/// Checks that the property test is meaningful: without faults, almost every batch is written
/// speculatively.
#[test]
fn most_batches_are_written_once() {
    let append = |i: i64| Step::Append {
        batches: vec![(i % 3, 2, true); 2],
        speculative: true,
    };
    let mut steps = vec![append(0), Step::Apply(255)];
    for i in 0..60 {
        steps.extend([append(i), append(i + 1), Step::Apply(120)]);
    }
    let written = check(1 << 20, &steps);
    assert!(written > 180, "{written} of 240");
}

/// Space reserved between batches is filled when its batch is applied, after its neighbours were
/// synced.
#[test]
fn a_gap_between_synced_batches_is_synced_too() {
    let dir = scratch();
    let log = open(dir.path(), None);
    let bytes = Sample::of(2, 60, 1_000).build();
    let apply = |index| apply_entry(&log, index, &bytes);
    apply(1);
    flush(&log);
    let disk = DiskCopy::of(dir.path());
    let speculative = |index| SpeculativeBatch {
        index,
        leader_epoch: 1,
        bytes: bytes.clone(),
        write: index != 3,
    };
    let written = log.write_speculative(&[], &[speculative(2), speculative(3), speculative(4)]);
    let written = written.expect("written");
    let positions = written.positions.iter().flatten();
    let positions: Vec<u64> = positions.copied().collect();
    let [first, last] = positions[..] else {
        panic!("written to {positions:?}");
    };
    let range = first..last + bytes.len() as u64;
    written.file.sync(range).expect("synced");
    (2..=4).for_each(apply);
    let state = flush(&log);
    let after = copy_dir(dir.path());
    disk.restore(after.path(), "log");
    let after = open(after.path(), Some(&state));
    assert!(state_of(&after) == state_of(&log));
}

#[test]
fn referenced_segments_are_not_compacted() {
    let dir = scratch();
    let log = open(dir.path(), None);
    let batch = |index: u64| SpeculativeBatch {
        index,
        leader_epoch: 1,
        bytes: Sample::of(2, 250, 1_000).build(),
        write: true,
    };
    let apply = |indexes: std::ops::RangeInclusive<u64>| {
        let batches = indexes.map(|index| AppendBatch {
            bytes: batch(index).bytes,
            index,
            leader_epoch: 1,
            origin: BatchOrigin::Client,
        });
        let applied = log.append(&batches.collect::<Vec<_>>());
        assert!(applied.is_ok(), "{applied:?}");
    };
    let write = |indexes: std::ops::RangeInclusive<u64>| {
        let batches: Vec<SpeculativeBatch> = indexes.map(batch).collect();
        let written = log.write_speculative(&[], &batches);
        written.map_or(0, |w| w.positions.iter().flatten().count())
    };
    apply(1..=1);
    assert_eq!(write(2..=3), 2, "three batches fill a segment");
    apply(2..=3);
    apply(4..=4);
    log.update_config(super::compaction::compacted());
    assert_eq!(write(5..=5), 1, "a compacted log writes its batches once");
    let compact = || super::compaction::compact_at(&log, 5_000, 1 << 20).segments_before;
    assert_eq!(compact(), 0);
    log.mark_checkpointed(4);
    assert_eq!(compact(), 1);
}

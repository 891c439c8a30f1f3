//! Entries that a start leaves in the journal's files.

use super::*;
use crate::batch::samples::Sample;
use crate::journal::{EntryReference, inspect, maintenance};
use crate::test_disk::SmallDisk;
use proptest::prelude::*;

const GROUP: GroupId = GroupId(1);

fn limited(dir: &Path, bytes: u64) -> JournalConfig {
    let batch_kinds = &[1];
    JournalConfig {
        load_limit: LoadLimit { bytes, batch_kinds },
        ..config(dir)
    }
}

fn batch(index: u64) -> Bytes {
    Sample::of(1, 3_000 + index as usize, 9).build()
}

/// Checkpoints one group, like a broker that has not opened it.
struct CarryOver<'a>(&'a RecoveredGroup);

impl Checkpointer for CarryOver<'_> {
    fn checkpoint(&self, journal: &Journal) -> bool {
        journal.submit(self.0.records(GROUP), None);
        true
    }

    fn checkpoint_interval_bytes(&self) -> u64 {
        0
    }
}

fn bodies(journal: &Journal, group: &RecoveredGroup) -> Vec<Bytes> {
    let mut kept = journal.read_kept(&group.kept).unwrap().into_iter();
    let body = |entry: &EntryRecord| match entry.body.is_empty() {
        true => kept.next().unwrap(),
        false => entry.body.clone(),
    };
    group.entries.iter().map(body).collect()
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(12))]

    /// Each run has its own limit, appends entries, and may checkpoint and apply some.
    #[test]
    fn every_start_finds_all_entries_and_loads_only_its_limit(
        runs in prop::collection::vec((0..80_000_u64, 0..40_u64, prop::option::of(0..30_usize)), 2..6),
    ) {
        let root = scratch();
        let (dir, mut indices) = (root.path().join("journal"), 0..0);
        for (limit, appended, applied) in runs {
            let (journal, mut recovered) = Journal::open(limited(&dir, limit)).unwrap();
            prop_assert_eq!(recovered.corruption, None);
            let mut group = recovered.groups.remove(&GROUP).unwrap_or_default();
            prop_assert!(group.loaded_bytes() <= limit);
            prop_assert_eq!(bodies(&journal, &group), Vec::from_iter(indices.clone().map(batch)));
            if let Some(count) = applied {
                let last = group.entries.drain(..count.min(group.entries.len())).next_back();
                group.applied = last.map(|e| (e.index, e.term)).or(group.applied);
                indices.start = group.applied.map_or(0, |(index, _)| index + 1);
                group.kept.retain(|kept| kept.index >= indices.start);
                maintenance::checkpoint(&journal, &CarryOver(&group), 4);
                let are_needed = !group.kept.is_empty();
                prop_assert_eq!(!inspect::kept_files(&dir).unwrap().is_empty(), are_needed);
            }
            for index in indices.end..indices.end + appended {
                write(&journal, vec![entry(1, index, batch(index).to_vec())]);
            }
            indices.end += appended;
            journal.close();
        }
    }
}

/// Most of what the start must write is in the journal already, and the rest in a segment.
#[test]
fn a_start_on_a_full_disk_writes_only_the_batches_from_segments_again() {
    const FILE: u64 = 1 << 20;
    let Some(disk) = SmallDisk::new(8 << 20) else {
        return;
    };
    let config = JournalConfig {
        file_bytes: FILE,
        ..limited(&disk.path().join("journal"), u64::MAX)
    };
    let (journal, _) = Journal::open(config.clone()).unwrap();
    for index in 0..500 {
        write(&journal, vec![entry(1, index, batch(index).to_vec())]);
    }
    let mut segment = Vec::new();
    for index in 500..600 {
        let entry = EntryReference {
            index,
            term: 99,
            kind: 1,
            segment: "segment".into(),
            position: segment.len() as u64,
            head: *batch(index).first_chunk().unwrap(),
        };
        segment.extend(batch(index));
        journal.submit(
            vec![Record::Reference {
                group: GROUP,
                entry,
            }],
            None,
        );
    }
    std::fs::write(disk.path().join("segment"), segment).unwrap();
    journal.close();
    std::fs::write(disk.path().join("ballast"), vec![1; 8 << 20]).unwrap_err();
    for _ in 0..2 {
        let (journal, recovered) = Journal::open(config.clone()).unwrap();
        let found = bodies(&journal, &recovered.groups[&GROUP]);
        assert!(found.into_iter().eq((0..600).map(batch)));
        journal.close();
        std::fs::write(disk.path().join("segment"), []).unwrap();
    }
}

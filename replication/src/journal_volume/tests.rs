//! Real journals in temporary directories, with a crash before every step of each procedure.

use super::stamp::{self, SLOT_BYTES, Stamp, StampFile};
use super::{DataDirIdentity, JournalDirError, JournalId, JournalVolume, Layout, Moved};
use crate::ids::BrokerId;
use crate::registry::rebuild_marker;
use bytes::Bytes;
use proptest::prelude::*;
use std::cell::Cell;
use std::collections::BTreeMap;
use std::fs;
use std::panic::{AssertUnwindSafe, catch_unwind, resume_unwind};
use std::path::{Path, PathBuf};
use tempfile::TempDir;
use tidelog_storage::ids::GroupId;
use tidelog_storage::journal::{EntryRecord, Journal, JournalConfig, Record};

const FILE_BYTES: u64 = 64 * 1024;
const GROUP: GroupId = GroupId(7);

thread_local! {
    /// How many more steps this thread takes before it crashes.
    static STEPS_LEFT: Cell<Option<u32>> = const { Cell::new(None) };
}

struct Crash;

pub fn crash_if_due() {
    let left = STEPS_LEFT.get();
    STEPS_LEFT.set(left.and_then(|left| left.checked_sub(1)));
    if left == Some(0) {
        resume_unwind(Box::new(Crash));
    }
}

/// Runs `procedure` on fresh disks once for each of its steps, with a crash before that step, and
/// once to its end. Calls `check` after each.
fn crash_everywhere(prepare: impl Fn(&Disks), procedure: impl Fn(&Disks), check: impl Fn(&Disks)) {
    for steps in 0.. {
        let disks = Disks::new();
        prepare(&disks);
        STEPS_LEFT.set(Some(steps));
        let outcome = catch_unwind(AssertUnwindSafe(|| procedure(&disks)));
        STEPS_LEFT.set(None);
        let has_finished = match outcome {
            Err(panic) if !panic.is::<Crash>() => resume_unwind(panic),
            outcome => outcome.is_ok(),
        };
        check(&disks);
        if has_finished {
            assert!(steps >= 3, "only {steps} steps were interrupted");
            return;
        }
    }
}

/// A data directory `data`, and volumes beside it.
struct Disks(TempDir);

impl Disks {
    fn new() -> Disks {
        // These tests make thousands of syncs, whose effect they cannot observe.
        let root = tempfile::tempdir_in("/dev/shm").or_else(|_| tempfile::tempdir());
        let disks = Disks(root.expect("a directory"));
        fs::create_dir(disks.path("data")).expect("created");
        disks
    }

    fn path(&self, name: &str) -> PathBuf {
        self.0.path().join(name)
    }

    fn layout(&self, volume: Option<&str>) -> Layout {
        Layout {
            broker: BrokerId(1),
            data_dir: self.path("data"),
            journal_dir: volume.map(|name| self.path(name)),
            file_bytes: FILE_BYTES,
            identity: Some(DataDirIdentity {
                incarnation: 11,
                cluster_id: String::new(),
            }),
        }
    }

    /// Starts, appends `count` entries and stops. Returns how many the start has found.
    fn run(&self, volume: Option<&str>, count: u64) -> u64 {
        let mut running = Running::start(&self.layout(volume)).expect("accepted");
        let found = running.entries;
        running.append(count);
        running.record();
        found
    }

    fn copy(&self, from: &str, to: &str) {
        let _ = fs::remove_dir_all(self.path(to));
        for (name, bytes) in contents(&self.path(from)) {
            let path = self.path(to).join(name);
            fs::create_dir_all(path.parent().expect("a parent")).expect("created");
            fs::write(path, bytes).expect("written");
        }
    }

    /// The refusal of a start, which must change nothing.
    fn refusal(&self, layout: &Layout) -> JournalDirError {
        let before = contents(self.0.path());
        let refusal = layout.open().expect_err("refused");
        assert!(before == contents(self.0.path()), "{refusal}");
        refusal
    }

    /// The directories that have journal files.
    fn journals(&self) -> Vec<PathBuf> {
        let files = contents(self.0.path()).into_keys();
        let files = files.filter(|file| file.extension().is_some_and(|e| e == "journal"));
        let mut dirs = Vec::from_iter(files.filter_map(|file| Some(file.parent()?.to_owned())));
        dirs.dedup();
        dirs
    }
}

/// The regular files below `dir`, by their relative paths.
fn contents(dir: &Path) -> BTreeMap<PathBuf, Vec<u8>> {
    let mut found = BTreeMap::new();
    for entry in fs::read_dir(dir).expect("a directory").flatten() {
        let (name, kind) = (PathBuf::from(entry.file_name()), entry.file_type());
        match kind.expect("a type") {
            kind if kind.is_dir() => {
                let inner = contents(&entry.path()).into_iter();
                found.extend(inner.map(|(path, bytes)| (name.join(path), bytes)));
            }
            kind if kind.is_file() => {
                found.insert(name, fs::read(entry.path()).expect("readable"));
            }
            _ => {}
        }
    }
    found
}

/// What a broker does with its journal. Dropping it records nothing, as in a crash.
struct Running {
    journal: Journal,
    volume: Option<JournalVolume>,
    entries: u64,
}

impl Running {
    fn start(layout: &Layout) -> Result<Running, JournalDirError> {
        let volume = layout.open()?;
        let (journal, recovered) = Journal::open(JournalConfig {
            dir: layout.check()?,
            data_dir: Some(layout.data_dir.clone()),
            file_bytes: FILE_BYTES,
            direct_io: false,
            ..JournalConfig::default()
        })?;
        assert_eq!(recovered.corruption, None);
        let group = recovered.groups.get(&GROUP);
        let running = Running {
            journal,
            volume,
            entries: group.map_or(0, |group| group.entries.len() as u64),
        };
        if let Some(volume) = &running.volume {
            volume.begin_run(&running.journal)?;
        }
        Ok(running)
    }

    fn append(&mut self, count: u64) {
        for _ in 0..count {
            let entry = EntryRecord {
                index: self.entries,
                term: 1,
                kind: 0,
                body: Bytes::from_static(b"record"),
            };
            let group = GROUP;
            (self.journal).submit(vec![Record::Entry { group, entry }], None);
            assert!(self.journal.sync_barrier());
            self.entries += 1;
        }
    }

    fn record(&self) {
        if let Some(volume) = &self.volume {
            volume.record(&self.journal, "cluster").expect("recorded");
        }
    }
}

impl Drop for Running {
    fn drop(&mut self) {
        self.journal.close();
    }
}

#[test]
fn no_crash_of_the_first_or_a_later_run_is_refused() {
    for earlier in [0, 3] {
        crash_everywhere(
            |disks| {
                if earlier > 0 {
                    disks.run(Some("mount/a"), earlier);
                }
            },
            |disks| {
                disks.run(Some("mount/a"), 2);
            },
            |disks| assert!([earlier, earlier + 2].contains(&disks.run(Some("mount/a"), 1))),
        );
    }
}

#[test]
fn a_corrupt_or_misdirected_slot_of_either_stamp_is_not_refused() {
    for (name, slot, is_copied) in ["data/journal", "a/owner"]
        .into_iter()
        .flat_map(|name| [0, 1].map(|slot| [(name, slot, false), (name, slot, true)]))
        .flatten()
    {
        let disks = Disks::new();
        disks.run(Some("a"), 3);
        let mut bytes = fs::read(disks.path(name)).expect("a stamp");
        let (size, other) = (stamp::SLOT_BYTES, 1 - slot);
        match is_copied {
            true => bytes.copy_within(other * size..(other + 1) * size, slot * size),
            false => bytes[slot * size + 20] ^= 1,
        }
        fs::write(disks.path(name), bytes).expect("written");
        assert_eq!(disks.run(Some("a"), 1), 3, "slot {slot} of {name}");
        assert_eq!(disks.run(Some("a"), 0), 4);
    }
}

#[test]
fn a_missing_or_empty_volume_is_refused_until_it_is_mounted() {
    let disks = Disks::new();
    let layout = disks.layout(Some("a"));
    // Even a run that has recorded nothing after its start may have acknowledged a vote.
    Running::start(&layout).expect("new").append(3);
    fs::rename(disks.path("a"), disks.path("unmounted")).expect("renamed");
    let missing = disks.refusal(&layout);
    assert!(matches!(missing, JournalDirError::Empty { .. }));
    assert!(!disks.path("a").exists());
    fs::create_dir_all(disks.path("a/lost+found")).expect("created");
    let empty = disks.refusal(&layout);
    assert!(matches!(empty, JournalDirError::Empty { .. }));
    // The path of the volume does not matter.
    assert_eq!(disks.run(Some("unmounted"), 0), 3);
    let changed = disks.refusal(&layout);
    assert!(matches!(changed, JournalDirError::Elsewhere { .. }));
    let removed = disks.refusal(&disks.layout(None));
    assert!(matches!(removed, JournalDirError::NotConfigured { .. }));
}

#[test]
fn a_copy_of_the_data_directory_cannot_take_the_journal_of_its_original() {
    let disks = Disks::new();
    disks.run(Some("a"), 3);
    disks.copy("data", "copy");
    let of_copy = Layout {
        data_dir: disks.path("copy"),
        ..disks.layout(None)
    };
    let before = contents(disks.0.path());
    let refusal = of_copy.move_journal().expect_err("refused").to_string();
    assert!(refusal.contains("is a copy of"), "{refusal}");
    assert!(before == contents(disks.0.path()));
    fs::remove_dir_all(disks.path("data")).expect("removed");
    assert!(matches!(of_copy.move_journal(), Ok(Moved::Done { .. })));
}

#[test]
fn a_copy_of_either_directory_is_refused_once_later_progress_is_recorded() {
    let check = |disks: &Disks| {
        for dir in ["a", "data"] {
            disks.copy(dir, "current");
            disks.copy(&format!("{dir}.old"), dir);
            match (dir, disks.refusal(&disks.layout(Some("a")))) {
                ("a", JournalDirError::Older { .. }) => {}
                ("data", JournalDirError::OlderDataDir { .. }) => {}
                (_, other) => panic!("{dir}: {other}"),
            }
            disks.copy("current", dir);
        }
    };
    let snapshot = |disks: &Disks| {
        disks.copy("a", "a.old");
        disks.copy("data", "data.old");
    };
    let disks = Disks::new();
    let mut running = Running::start(&disks.layout(Some("a"))).expect("new");
    running.append(2);
    running.record();
    snapshot(&disks);
    running.append(1);
    running.record();
    drop(running);
    check(&disks);

    // A start suffices, even without a batch.
    snapshot(&disks);
    drop(Running::start(&disks.layout(Some("a"))).expect("current"));
    check(&disks);
    assert_eq!(disks.run(Some("a"), 0), 3);
}

#[test]
fn a_restore_accepts_volumes_from_different_moments_whenever_it_crashes() {
    for (older, entries) in [("a", 2), ("data", 3)] {
        for steps in 0..3 {
            let disks = Disks::new();
            disks.run(Some("a"), 2);
            disks.copy(older, "snapshot");
            disks.run(Some("a"), 1);
            disks.copy("snapshot", older);
            let layout = disks.layout(Some("a"));
            disks.refusal(&layout);
            assert!(layout.check_restored().is_ok());
            assert!(disks.layout(Some("b")).check_restored().is_err());
            STEPS_LEFT.set(Some(steps));
            drop(catch_unwind(AssertUnwindSafe(|| layout.accept_restored())));
            STEPS_LEFT.set(None);
            layout.accept_restored().expect("accepted");
            assert_eq!(disks.run(Some("a"), 1), entries);
            assert_eq!(disks.run(Some("a"), 0), entries + 1);
        }
    }
}

#[test]
fn older_files_are_refused_beside_a_current_stamp() {
    let disks = Disks::new();
    let mut running = Running::start(&disks.layout(Some("a"))).expect("new");
    running.append(2);
    disks.copy("a/journal", "old");
    running.append(1);
    running.record();
    drop(running);
    disks.copy("old", "a/journal");
    let refusal = disks.refusal(&disks.layout(Some("a")));
    assert!(matches!(refusal, JournalDirError::Older { .. }));
}

#[test]
fn an_idle_journal_causes_no_write() {
    let disks = Disks::new();
    let mut running = Running::start(&disks.layout(Some("a"))).expect("new");
    let is_behind = |r: &Running| r.volume.as_ref().expect("a volume").is_behind(&r.journal);
    running.append(1);
    assert!(is_behind(&running));
    running.record();
    let before = contents(disks.0.path());
    assert!(!is_behind(&running));
    running.record();
    assert!(before == contents(disks.0.path()));
}

#[test]
fn the_journal_of_another_data_directory_is_neither_used_nor_changed() {
    let (disks, others) = (Disks::new(), Disks::new());
    disks.run(Some("a"), 1);
    disks.run(Some("a"), 1);
    let lost = stamp_of(&disks).journal_id;
    for broker in [1, 2] {
        let mut other = others.layout(Some("a"));
        other.broker = BrokerId(broker);
        other.journal_dir = Some(disks.path("b"));
        other.identity.as_mut().expect("an identity").incarnation = 12;
        drop(Running::start(&other).expect("new"));

        let before = contents(disks.0.path());
        let layout = disks.layout(Some("b"));
        for refusal in [
            disks.refusal(&layout),
            layout.move_journal().expect_err("foreign"),
            layout.order_rebuild(lost, true).expect_err("foreign"),
        ] {
            let message = refusal.to_string();
            assert!(message.contains(&format!("broker {broker}")), "{message}");
        }
        assert!(before == contents(disks.0.path()));
        fs::remove_dir_all(disks.path("b")).expect("removed");
        fs::remove_file(others.path("data/journal")).expect("removed");
    }
    fs::remove_file(disks.path("a/owner")).expect("removed");
    let refusal = disks.refusal(&disks.layout(Some("a")));
    assert!(matches!(refusal, JournalDirError::Foreign { .. }));
}

#[test]
fn a_volume_must_be_unshared_separate_and_large_enough() {
    let disks = Disks::new();
    let running = Running::start(&disks.layout(Some("a"))).expect("new");
    let locked = disks.refusal(&disks.layout(Some("a")));
    assert!(matches!(locked, JournalDirError::Locked(_)));
    drop(running);

    std::os::unix::fs::symlink(disks.path("data"), disks.path("link")).expect("linked");
    for overlapping in ["link", "link/inside", ""] {
        let refusal = disks.refusal(&disks.layout(Some(overlapping)));
        assert!(matches!(refusal, JournalDirError::Overlap { .. }));
    }
    let mut layout = disks.layout(Some("a"));
    layout.file_bytes = 1 << 55;
    let refusal = disks.refusal(&layout);
    assert!(matches!(refusal, JournalDirError::TooSmall { .. }));
}

fn stamp_of(disks: &Disks) -> Stamp {
    let stamp = stamp::read(&disks.path("data/journal")).expect("readable");
    stamp.expect("intact")
}

#[test]
fn a_move_keeps_one_whole_journal_whenever_it_crashes() {
    // The directory that `DATA/journal` links to, the first `journal.dir`, and the second.
    for (linked, from, to) in [
        (None, None, Some("a")),
        (None, Some("a"), Some("b")),
        (None, Some("a"), None),
        (Some("elsewhere"), None, Some("a")),
        (Some("a"), None, Some("a")),
        (Some("a/journal"), None, Some("a")),
    ] {
        let prepare = |disks: &Disks| {
            if let Some(target) = linked.map(|name| disks.path(name)) {
                fs::create_dir_all(&target).expect("created");
                std::os::unix::fs::symlink(target, disks.path("data/journal")).expect("linked");
            }
            disks.run(from, 2);
            disks.run(from, 3);
        };
        let move_journal = |disks: &Disks| {
            let moved = disks.layout(to).move_journal().expect("moved");
            assert_ne!(moved, Moved::NoJournal);
        };
        let finish = |disks: &Disks, entries| {
            move_journal(disks);
            assert_eq!(disks.run(to, 1), entries);
            let expected = Path::new(to.unwrap_or("data")).join("journal");
            assert_eq!(disks.journals(), [expected]);
            assert!(disks.layout(from).check().is_err());
        };
        crash_everywhere(prepare, move_journal, |disks| finish(disks, 5));
        // The operator may also start the broker before repeating the move.
        crash_everywhere(prepare, move_journal, |disks| {
            let mut accepted = vec![from, to];
            accepted.retain(|volume| disks.layout(*volume).check().is_ok());
            assert_eq!(accepted.len(), 1, "{from:?} to {to:?}");
            assert_eq!(disks.run(accepted[0], 1), 5);
            finish(disks, 6);
        });
    }
}

#[test]
fn a_move_takes_neither_an_older_journal_nor_the_place_of_a_newer_one() {
    let disks = Disks::new();
    disks.run(None, 1);
    disks.copy("data", "data.old");
    disks.layout(Some("a")).move_journal().expect("moved");
    disks.copy("a", "a.old");
    disks.run(Some("a"), 1);

    disks.copy("data", "data.new");
    disks.copy("data.old", "data");
    let refusal = disks.layout(Some("a")).move_journal().expect_err("newer");
    assert!(matches!(refusal, JournalDirError::Foreign { .. }));
    disks.copy("data.new", "data");
    disks.copy("a.old", "a");
    let refusal = disks.layout(None).move_journal().expect_err("older");
    assert!(matches!(refusal, JournalDirError::Older { .. }));
}

#[test]
fn an_order_survives_crashes_and_applies_once() {
    let damages: [fn(&Disks); 3] = [
        |disks| fs::remove_dir_all(disks.path("a")).expect("removed"),
        |disks| disks.copy("a.old", "a"),
        |disks| fs::write(disks.path("data/journal"), "corrupt").expect("written"),
    ];
    for damage in damages {
        let lost = Cell::new(JournalId(0));
        let order = |disks: &Disks| disks.layout(Some("a")).order_rebuild(lost.get(), true);
        let prepare = |disks: &Disks| {
            disks.run(Some("a"), 1);
            disks.copy("a", "a.old");
            disks.run(Some("a"), 1);
            damage(disks);
            let layout = disks.layout(Some("a"));
            lost.set(disks.refusal(&layout).lost_journal().expect("an id"));
            let before = contents(disks.0.path());
            assert!(layout.order_rebuild(lost.get(), false).is_err(), "alone");
            assert!(layout.order_rebuild(JournalId(1), true).is_err());
            assert!(before == contents(disks.0.path()));
        };
        let procedure = |disks: &Disks| drop(order(disks).expect("ordered"));
        crash_everywhere(prepare, procedure, |disks| {
            if disks.layout(Some("a")).check().is_err() {
                procedure(disks);
            }
            assert_eq!(disks.run(Some("a"), 1), 0);
            assert!(order(disks).is_err(), "the journal is intact");
            fs::remove_dir_all(disks.path("a")).expect("removed");
            assert!(order(disks).is_err(), "the order is for the old journal");
            disks.copy("a.old", "a");
            let refusal = disks.refusal(&disks.layout(Some("a")));
            assert!(matches!(refusal, JournalDirError::Foreign { .. }));
        });
    }
}

#[test]
fn only_a_lost_volume_can_be_given_up_for_the_data_directory() {
    let disks = Disks::new();
    disks.run(Some("a"), 1);
    let (layout, lost) = (disks.layout(None), stamp_of(&disks).journal_id);
    let refusal = layout.order_rebuild(lost, true).expect_err("intact");
    assert!(refusal.to_string().contains("journal move"), "{refusal}");
    fs::remove_dir_all(disks.path("a")).expect("removed");
    layout.order_rebuild(lost, true).expect("ordered");
    assert_eq!(disks.run(None, 1), 0);
}

#[test]
fn a_corrupt_journal_is_set_aside_within_its_volume_whenever_that_crashes() {
    let set_aside = |disks: &Disks| {
        let volume = disks.layout(Some("a")).open().expect("accepted");
        let begun = rebuild_marker::begin(&disks.path("data"), volume.as_ref(), "a test");
        begun.expect("set aside");
    };
    let prepare = |disks: &Disks| {
        disks.run(Some("a"), 2);
        disks.run(Some("a"), 2);
        disks.copy("a", "a.old");
    };
    crash_everywhere(prepare, set_aside, |disks| {
        if disks.path("a/journal").exists() {
            set_aside(disks);
        }
        assert_eq!(disks.run(Some("a"), 1), 0);
        let kept = disks.journals().into_iter();
        let kept = kept.filter(|dir| dir.to_string_lossy().starts_with("a/journal.damaged-"));
        assert_eq!(kept.count(), 1);
        // The old journal has higher numbers than the new one.
        disks.copy("a.old", "a");
        let refusal = disks.refusal(&disks.layout(Some("a")));
        assert!(matches!(refusal, JournalDirError::Older { .. }));
    });
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(32))]

    #[test]
    fn a_torn_update_leaves_the_old_stamp_or_the_new_one(
        (id, broker_id, file, batch) in any::<(u64, i32, u64, u64)>(),
        (cluster_id, dir) in (".{0,40}", "/.{0,200}"),
        updates in 1..4_u64,
        kept in prop::collection::vec(any::<bool>(), SLOT_BYTES * 2 / 32),
    ) {
        let disks = Disks::new();
        let path = disks.path("stamp");
        let stamp = |sequence: u64| Stamp {
            journal_id: JournalId(id),
            broker_id,
            incarnation: "0b".to_owned(),
            cluster_id: cluster_id.clone(),
            data_dir: disks.path("data"),
            journal_dir: dir.clone().into(),
            sequence,
            volume_sequence: sequence.saturating_sub(1),
            file,
            batch: batch.rotate_left(sequence as u32),
        };
        stamp::create(&path, &stamp(0)).expect("created");
        let mut old = Vec::new();
        for sequence in 1..=updates {
            old = fs::read(&path).expect("read");
            StampFile::open(&path).expect("opened").write(&stamp(sequence)).expect("written");
            prop_assert_eq!(stamp::read(&path).expect("read"), Some(stamp(sequence)));
        }
        let new = fs::read(&path).expect("read");
        let parts = old.chunks(32).zip(new.chunks(32)).zip(kept);
        let torn = parts.flat_map(|((old, new), is_kept)| if is_kept { new } else { old });
        fs::write(&path, Vec::from_iter(torn.copied())).expect("written");
        let found = stamp::read(&path).expect("read").expect("one intact slot");
        prop_assert!([stamp(updates - 1), stamp(updates)].contains(&found));
    }
}

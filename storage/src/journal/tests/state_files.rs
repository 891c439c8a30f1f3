//! Large state is written once, its changes cost little, and a crash at any step loses neither.

use super::*;
use crate::journal::{CHECKPOINTS_DIR, JournalStepper, StateReference};
use crate::test_disk::{DiskCopy, at_each_sync};
use proptest::prelude::*;

const GROUP: GroupId = GroupId(7);

struct NoCheckpoints;

impl Checkpointer for NoCheckpoints {
    fn checkpoint(&self, _: &Journal) -> bool {
        false
    }

    fn checkpoint_interval_bytes(&self) -> u64 {
        0
    }
}

/// A journal with one group, whose state is always in a file.
struct Owner {
    journal: Journal,
    stepper: JournalStepper,
    group: RecoveredGroup,
}

impl Owner {
    fn open(root: &Path) -> Owner {
        let (journal, stepper, mut recovered) =
            Journal::open_without_threads(config(&root.join("journal")), || {}).expect("a journal");
        assert_eq!(recovered.corruption, None);
        let group = recovered.groups.remove(&GROUP).unwrap_or_default();
        Owner {
            journal,
            stepper,
            group,
        }
    }

    /// Submits a checkpoint, which is not durable yet.
    fn submit(&mut self, state: &[u8]) -> StateReference {
        let next = self
            .journal
            .write_state(GROUP, self.group.state_file, state)
            .expect("the state is written");
        let replaced = self
            .group
            .state_file
            .replace(next)
            .filter(|previous| previous.file != next.file);
        self.journal.submit(
            self.group.records(GROUP),
            replaced.map(|file| self.journal.discarding(GROUP, file)),
        );
        next
    }

    fn delete_obsolete_files(&self) {
        let checkpointer = Arc::new(NoCheckpoints);
        self.journal.start_checkpoints(checkpointer.clone());
        self.stepper.maintain_files(&self.journal);
    }
}

/// Resembles the states of many producers: similar records with different ids.
fn records(ids: std::ops::Range<usize>) -> Vec<u8> {
    ids.flat_map(|id| format!("producer {id}, epoch 0, offset {id};").into_bytes())
        .collect()
}

fn file_count(root: &Path) -> usize {
    std::fs::read_dir(root.join(CHECKPOINTS_DIR)).map_or(0, Iterator::count)
}

#[test]
fn a_change_costs_the_same_in_a_state_of_ten_times_the_size() {
    for count in [2_500, 25_000] {
        let root = scratch();
        let mut owner = Owner::open(root.path());
        let first = owner.submit(&records(0..count));
        assert_eq!(owner.submit(&records(0..count)), first);
        let changed = [records(10..1_000), records(1_001..count + 10)].concat();
        let second = owner.submit(&changed);
        assert_eq!(second.file, first.file);
        assert!(
            second.end - first.end < 3 * BLOCK as u64,
            "{first:?} {second:?}"
        );
        owner.journal.close();
        assert_eq!(Owner::open(root.path()).group.state, Some(changed.into()));
    }
}

#[test]
fn a_corrupt_file_is_reported_at_a_start_and_replaced_by_a_checkpoint() {
    let (root, state) = (scratch(), records(0..10));
    let mut owner = Owner::open(root.path());
    let path = root.path().join(owner.submit(&state).path(GROUP));
    owner.journal.sync_barrier();
    let intact = std::fs::read(&path).expect("the file");
    for at in 0..intact.len() {
        let mut flipped = intact.clone();
        flipped[at] ^= 1;
        for corrupt in [&flipped[..], &intact[..at]] {
            std::fs::write(&path, corrupt).expect("written");
            let (recovered, _) = recover(&root.path().join("journal")).expect("readable");
            assert_eq!(recovered.corruption.expect("corruption").file, path);
        }
    }
    owner.submit(&state);
    owner.journal.close();
    assert_eq!(Owner::open(root.path()).group.state, Some(state.into()));
}

#[test]
fn a_start_without_the_journal_keeps_the_state_files() {
    let root = scratch();
    Owner::open(root.path()).submit(b"state");
    std::fs::remove_dir_all(root.path().join("journal")).expect("removed");
    Owner::open(root.path()).journal.close();
    assert_eq!(file_count(root.path()), 1);
}

/// The step of a checkpoint at which the power fails.
#[derive(Debug, Clone, Copy, PartialEq)]
enum Crash {
    Never,
    AtSync(usize),
    BeforeRecord,
    BeforeDeletion,
    AfterDeletion,
}

fn crashes() -> impl Strategy<Value = Crash> {
    prop_oneof![
        Just(Crash::Never),
        (0..3_usize).prop_map(Crash::AtSync),
        Just(Crash::BeforeRecord),
        Just(Crash::BeforeDeletion),
        Just(Crash::AfterDeletion)
    ]
}

/// Checkpoints `state` up to the crash, and returns whether that is durable.
fn checkpoint_until(crash: Crash, owner: &mut Owner, state: &[u8]) -> bool {
    if let Crash::AtSync(allowed) = crash {
        let mut allowed = 0..allowed;
        let sync = move || {
            allowed
                .next()
                .map(drop)
                .ok_or_else(|| std::io::Error::other("the power has failed"))
        };
        let _ = at_each_sync(sync, || {
            owner
                .journal
                .write_state(GROUP, owner.group.state_file, state)
        });
        return false;
    }
    owner.submit(state);
    let is_durable = crash != Crash::BeforeRecord && owner.journal.sync_barrier();
    if is_durable && crash != Crash::BeforeDeletion {
        owner.delete_obsolete_files();
    }
    is_durable
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(24))]

    #[test]
    fn a_power_loss_at_any_step_leaves_the_last_durable_state(
        edits in prop::collection::vec((0..9_000_usize, 0..9_000_usize, 0..300_usize, crashes()), 1..40),
    ) {
        let root = scratch();
        let dir = root.path().join(CHECKPOINTS_DIR);
        std::fs::create_dir(&dir).expect("created");
        let disk = DiskCopy::of(&dir);
        let (mut owner, mut durable) = (Owner::open(root.path()), Vec::new());
        for (at, removed, added, crash) in edits {
            let mut state = durable.clone();
            state.splice(at.min(durable.len())..(at + removed).min(durable.len()), records(at..at + added));
            if checkpoint_until(crash, &mut owner, &state) {
                durable = state;
            }
            if crash != Crash::Never {
                disk.restore(&dir, "state");
                owner = Owner::open(root.path());
                prop_assert_eq!(owner.group.state.clone().unwrap_or_default(), &durable[..]);
                owner.delete_obsolete_files();
            }
            let file = owner.group.state_file;
            prop_assert_eq!(file_count(root.path()), usize::from(file.is_some()));
            prop_assert!(file.is_none_or(|file| file.end as usize <= 2 * durable.len() + 32 * 1024));
        }
    }
}

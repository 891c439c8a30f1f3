//! A journal volume of the documented size suffices, whatever a checkpoint or a start must write.

use super::recycling::{Broker, ends};
use super::*;
use crate::journal::CHECKPOINTS_DIR;
use crate::journal::overflow::Overflow;
use crate::test_disk::{DiskCopy, SmallDisk, at_each_sync};
use std::sync::atomic::Ordering;

const VOLUME_BYTES: usize = 8 * FILE_BYTES as usize;

fn open_on(volume: &SmallDisk, data_dir: &Path) -> (Journal, Groups) {
    let config = JournalConfig {
        data_dir: Some(data_dir.to_owned()),
        ..config(volume.path())
    };
    let (journal, recovered) = Journal::open(config).expect("the journal opens");
    assert_eq!(recovered.corruption, None);
    (journal, recovered.groups)
}

fn moved_files(data_dir: &Path) -> usize {
    std::fs::read_dir(data_dir.join(CHECKPOINTS_DIR)).map_or(0, Iterator::count)
}

fn append(broker: &Broker, journal: &Journal, count: u64) {
    for i in 0..count {
        broker.append(journal, i % 20, 100);
        until("the journal has space", || journal.queued_bytes() == 0);
    }
}

#[test]
fn a_full_volume_recovers_although_the_state_exceeds_it() {
    let Some(volume) = SmallDisk::new(VOLUME_BYTES) else {
        return;
    };
    let (data, broker) = (scratch(), Arc::new(Broker::default()));
    let (journal, _) = open_on(&volume, data.path());
    let mut count = 0;
    while !journal.is_out_of_space() {
        broker.append(&journal, count % 20, 100);
        until("the entry is written or waits", || {
            journal.queued_bytes() == 0 || journal.is_out_of_space()
        });
        count += 1;
    }
    journal.close();
    assert_eq!(
        moved_files(data.path()),
        0,
        "a backlog waits for its checkpoint"
    );

    let (journal, groups) = open_on(&volume, data.path());
    assert_eq!(
        groups.values().map(|g| g.entries.len() as u64).sum::<u64>(),
        count - 1
    );
    *broker.groups.lock() = groups;
    broker.state_bytes.store(FILE_BYTES / 2, Ordering::Release);
    journal.start_checkpoints(broker.clone());
    append(&broker, &journal, 200);
    journal.close();
    assert!(moved_files(data.path()) > 0);

    let renamed = scratch();
    std::fs::rename(data.path(), renamed.path()).expect("renamed");
    let (journal, groups) = open_on(&volume, renamed.path());
    assert_eq!(ends(&groups), ends(&broker.expected()));
    broker.state_bytes.store(0, Ordering::Release);
    journal.start_checkpoints(broker.clone());
    until("the moved files are released", || {
        moved_files(renamed.path()) == 0
    });
    journal.close();
}

#[test]
fn a_power_loss_at_any_step_of_a_move_loses_nothing() {
    for syncs in 0.. {
        let Some(volume) = SmallDisk::new(VOLUME_BYTES) else {
            return;
        };
        let (data, broker) = (scratch(), Broker::default());
        let (journal, _) = open_on(&volume, data.path());
        append(&broker, &journal, 20);
        journal.close();
        let dir = data.path().join(CHECKPOINTS_DIR);
        let disk = DiskCopy::of(&dir);
        let mut allowed = 0..syncs;
        let sync = move || {
            allowed
                .next()
                .map(drop)
                .ok_or_else(|| std::io::Error::other("the power has failed"))
        };
        let (_, oldest) = list(volume.path()).expect("the files").remove(0);
        let is_moved = at_each_sync(sync, || {
            Overflow::new(volume.path(), data.path()).take(&oldest)
        });
        disk.restore(&dir, "journal");
        let (journal, groups) = open_on(&volume, data.path());
        journal.close();
        assert_eq!(without_hints(&groups), broker.expected());
        if is_moved {
            return assert!(oldest.is_symlink() && syncs > 0);
        }
    }
}

//! On a full disk the journal waits, loses nothing, and resumes when there is space.

use super::*;
use crate::test_disk::SmallDisk;
use std::sync::atomic::{AtomicU64, Ordering};

#[test]
fn a_full_disk_delays_submissions_and_loses_nothing() {
    const DISK: usize = 1024 * 1024;
    let Some(disk) = SmallDisk::new(DISK) else {
        return;
    };
    let dir = disk.path().join("journal");
    let ballast = disk.path().join("ballast");
    let (journal, _) = open(&dir);
    // Leave space for the first file and less than one more.
    std::fs::write(&ballast, vec![1; DISK - 2 * 64 * 1024]).expect("ballast");
    let durable = Arc::new(AtomicU64::new(0));
    for i in 0..100 {
        let durable = durable.clone();
        journal.submit(
            vec![entry(1, i, vec![i as u8; 3500])],
            Some(Box::new(move || {
                durable.fetch_add(1, Ordering::Release);
            })),
        );
    }
    // The last quarter of the file is reserved for checkpoints.
    until("the first file is full", || {
        journal.metrics().bytes >= 40 * 1024
    });
    // Only the records that fit are acknowledged, and all of those are on disk.
    let acknowledged = durable.load(Ordering::Acquire) as usize;
    let copy = copy_dir(&dir);
    let (recovered, _) = recover(copy.path()).expect("the files are readable");
    assert_eq!(recovered.corruption, None);
    let entries = recovered
        .groups
        .get(&GroupId(1))
        .map_or(0, |g| g.entries.len());
    assert!(
        acknowledged <= entries && entries < 100,
        "{acknowledged} of {entries}"
    );
    assert!(journal.queued_bytes() > 0);

    // Opening a new journal on the full disk reports the cause.
    let full = dir.with_file_name("full");
    match Journal::open(config(&full)) {
        Err(crate::error::StorageError::DiskFull { .. }) => {}
        Err(other) => panic!("{other}"),
        Ok(_) => panic!("opened on a full disk"),
    }

    std::fs::remove_file(&ballast).expect("removed");
    journal.sync_barrier();
    assert_eq!(durable.load(Ordering::Acquire), 100);
    journal.close();
    let (recovered, _) = recover(&dir).expect("the files are readable");
    assert_eq!(recovered.corruption, None);
    let entries = &recovered.groups[&GroupId(1)].entries;
    assert!(entries.iter().map(|e| e.index).eq(0..100));
}

/// Shutdown does not wait for disk space, and may drop unacknowledged records.
#[test]
fn closing_on_a_full_disk_returns_and_keeps_durable_records() {
    const DISK: usize = 1024 * 1024;
    for stop_waiting_first in [false, true] {
        let Some(disk) = SmallDisk::new(DISK) else {
            return;
        };
        let dir = disk.path().join("journal");
        let (journal, _) = open(&dir);
        std::fs::write(disk.path().join("ballast"), vec![1; DISK - 2 * 64 * 1024])
            .expect("ballast");
        let durable = Arc::new(AtomicU64::new(0));
        for i in 0..100 {
            let durable = durable.clone();
            journal.submit(
                vec![entry(1, i, vec![i as u8; 3500])],
                Some(Box::new(move || {
                    durable.fetch_add(1, Ordering::Release);
                })),
            );
        }
        until("the first file is full", || {
            journal.metrics().bytes >= 40 * 1024
        });
        if stop_waiting_first {
            journal.close_when_full();
            assert!(
                !journal.sync_barrier(),
                "the remaining records are not known to be durable"
            );
        }
        let (ended, end) = std::sync::mpsc::channel();
        let closing = journal.clone();
        std::thread::spawn(move || {
            closing.close();
            let _ = ended.send(());
        });
        end.recv_timeout(std::time::Duration::from_secs(10))
            .expect("closed on a full disk");
        // The closed journal accepts nothing and does not block.
        assert!(!journal.sync_barrier());
        let copy = copy_dir(&dir);
        let (recovered, _) = recover(copy.path()).expect("the files are readable");
        assert_eq!(recovered.corruption, None);
        let entries = &recovered.groups[&GroupId(1)].entries;
        assert!(entries.iter().map(|e| e.index).eq(0..entries.len() as u64));
        assert_eq!(durable.load(Ordering::Acquire), entries.len() as u64);
        assert!(entries.len() < 100);
    }
}

#[test]
fn a_start_without_space_for_a_whole_file_uses_a_smaller_one() {
    const FILE: usize = 1024 * 1024;
    for free in [FILE * 3 / 4, 0] {
        let Some(disk) = SmallDisk::new(2 * FILE) else {
            return;
        };
        let dir = disk.path().join("journal");
        let config = JournalConfig {
            file_bytes: FILE as u64,
            ..config(&dir)
        };
        // Every start creates a file, so repeated starts must work as well.
        for start in 0..3 {
            let (journal, recovered) = Journal::open(config.clone()).expect("the journal opens");
            if start == 0 {
                std::fs::write(disk.path().join("ballast"), vec![1; FILE - free]).expect("ballast");
            }
            assert_eq!(recovered.corruption, None);
            let entries = recovered.groups.get(&GroupId(1)).map(|g| g.entries.len());
            assert_eq!(entries.unwrap_or(0) as u64, start * 50);
            for index in start * 50..(start + 1) * 50 {
                write(&journal, vec![entry(1, index, vec![7; 3500])]);
            }
            journal.close();
        }
    }
}

#[test]
#[cfg_attr(
    any(not(target_os = "linux"), feature = "portable"),
    ignore = "needs the file flags of Linux"
)]
fn journal_files_on_btrfs_are_overwritten_in_place() {
    use crate::platform::copies_on_write;
    let Some(disk) = SmallDisk::btrfs() else {
        return;
    };
    let spare = disk.path().join("0.spare");
    std::fs::write(&spare, vec![1; FILE_BYTES as usize]).expect("written");
    assert!(copies_on_write(&spare));
    open(disk.path()).0.close();
    let (_, active) = list(disk.path()).expect("the files").remove(0);
    assert!(!copies_on_write(&active) && !spare.exists());
}

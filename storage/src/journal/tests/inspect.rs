//! Inspecting the journal gives the same result as recovery, and changes nothing.

use super::super::inspect::{files, progress, read_file, state};
use super::*;

#[test]
fn inspection_matches_recovery_and_changes_nothing() {
    let dir = scratch();
    let (journal, _) = open(dir.path());
    for index in 0..5 {
        write(&journal, vec![vote(1, b"v"), entry(1, index, vec![7; 100])]);
    }
    journal.close();
    drop(journal);
    let copy = copy_dir(dir.path());
    let file = files(copy.path()).expect("the directory").remove(0);
    let inspected = read_file(&file).expect("a journal file");
    let records: usize = inspected.batches.iter().map(|b| b.records.len()).sum();
    assert!(records >= 10, "{records}");
    // Tear the last batch.
    let last = inspected.batches.last().expect("a batch");
    let mut bytes = std::fs::read(&file).expect("read");
    bytes[last.position as usize + 60] ^= 1;
    std::fs::write(&file, &bytes).expect("written");

    let seen = state(copy.path(), copy.path()).expect("readable");
    assert_eq!(seen.recovered.corruption, None);
    assert_eq!(seen.unfinished.len(), 1);
    assert_eq!(seen.unfinished[0].position, last.position);
    assert_eq!(
        std::fs::read(&file).expect("read"),
        bytes,
        "inspection changed the file"
    );
    let (recovered, _) = recover(copy.path()).expect("readable");
    assert_eq!(recovered.groups, seen.recovered.groups);
    assert_ne!(
        std::fs::read(&file).expect("read"),
        bytes,
        "recovery truncated nothing"
    );
}

#[test]
fn the_files_have_the_progress_that_the_journal_reports() {
    let dir = scratch();
    let mut reached = crate::journal::Progress::default();
    // A run without a batch leaves the last one in an earlier file.
    for votes in [0, 3, 0, 40] {
        let (journal, _) = open(dir.path());
        assert_eq!(journal.progress().batch, reached.batch);
        assert!(!reached.includes(journal.progress()), "a start is progress");
        for _ in 0..votes {
            let before = journal.progress();
            write(&journal, vec![vote(1, b"v")]);
            assert!(journal.progress().batch > before.batch);
        }
        journal.close();
        reached = progress(dir.path()).expect("readable");
        assert!(reached.includes(journal.progress()));
        assert_eq!(reached.batch, journal.progress().batch);
    }
    // Corruption before the last batch does not make the journal look older.
    let file = files(dir.path()).expect("the directory").pop();
    let file = file.expect("a file");
    let mut bytes = std::fs::read(&file).expect("read");
    assert!(read_file(&file).expect("a journal file").batches.len() > 1);
    for at in [BLOCK + 10, 10] {
        bytes[at] ^= 1;
        std::fs::write(&file, &bytes).expect("written");
        assert_eq!(progress(dir.path()).expect("readable"), reached);
    }
}

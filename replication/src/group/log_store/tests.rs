use super::*;
use tidelog_storage::journal::JournalConfig;

fn journal(dir: &std::path::Path) -> (Journal, Option<RecoveredGroup>) {
    let config = JournalConfig {
        dir: dir.to_owned(),
        file_bytes: 1 << 20,
        direct_io: false,
        ..JournalConfig::default()
    };
    let (journal, mut recovered) = Journal::open(config).expect("a journal");
    (journal, recovered.groups.remove(&GroupId(9)))
}

fn log_of(journal: &Journal, recovered: Option<RecoveredGroup>) -> Arc<GroupLog> {
    let (journal, bytes) = (journal.clone(), Arc::default());
    GroupLog::new(GroupId(9), journal, bytes, recovered, None, Arc::default()).expect("a log")
}

fn entry(index: u64) -> RaftEntry {
    let payload = Payload::Normal(Command::LogStart(0));
    RaftEntry {
        log_id: log_id(1, index),
        payload,
    }
}

fn indices(log: &GroupLog, from: u64) -> Option<Vec<u64>> {
    let read = log.read(from, 6, usize::MAX)?;
    Some(read.iter().map(|e| e.log_id.index).collect())
}

#[test]
fn entries_are_read_until_they_are_purged() {
    let dir = tempfile::tempdir().expect("a temp dir");
    let (opened, _) = journal(dir.path());
    let log = log_of(&opened, None);
    log.append((0..6).map(entry).collect(), Box::new(|| {}));
    assert_eq!(indices(&log, 0), Some((0..6).collect()));
    assert_eq!(log.read(0, 6, 1).map(|read| read.len()), Some(1));
    log.set_applied(2);
    log.purge(log_id(1, 2));
    assert_eq!(indices(&log, 2), None);
    assert_eq!(indices(&log, 3), Some(vec![3, 4, 5]));
    assert_eq!(indices(&log, 6), Some(Vec::new()));
    log.truncate(4);
    assert_eq!(indices(&log, 3), Some(vec![3]));
    log.remove();
    assert_eq!(indices(&log, 3), None);
    opened.close();
}

/// After a crash during snapshot installation, previously acknowledged entries must still be
/// there.
#[test]
fn entries_are_journaled_until_a_snapshot_replaces_them() {
    let dir = tempfile::tempdir().expect("a temp dir");
    let (opened, _) = journal(dir.path());
    let log = log_of(&opened, None);
    log.append((0..6).map(entry).collect(), Box::new(|| {}));
    log.set_applied(3);
    assert!(log.checkpoint(Some(log_id(1, 3)), bytes::Bytes::from_static(b"old")));
    assert!(log.sync());
    opened.close();
    let (opened, recovered) = journal(dir.path());
    let recovered = recovered.expect("the group");
    assert_eq!(recovered.applied, Some((3, 1)));
    let kept: Vec<u64> = recovered.entries.iter().map(|e| e.index).collect();
    assert_eq!(kept, [4, 5]);

    let log = log_of(&opened, Some(recovered));
    log.set_applied(20);
    assert!(log.checkpoint(Some(log_id(1, 20)), bytes::Bytes::from_static(b"new")));
    log.purge(log_id(1, 20));
    // A state from before the snapshot is rejected.
    assert!(!log.checkpoint(Some(log_id(1, 3)), bytes::Bytes::from_static(b"old")));
    assert!(log.sync());
    opened.close();
    let (_, recovered) = journal(dir.path());
    let recovered = recovered.expect("the group");
    assert_eq!(
        (recovered.applied, recovered.entries.len()),
        (Some((20, 1)), 0)
    );
}

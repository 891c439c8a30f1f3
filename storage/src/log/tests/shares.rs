//! Share group progress is part of the log's state, like producer state.

use super::super::{ShareChange, ShareProgress, ShareState, ShareStep, ShareVersion, StateBatch};
use super::*;
use std::sync::Arc;

const GROUP: &str = "jobs";

fn begin(log: &PartitionLog, index: u64, start: Offset) {
    let change = ShareChange::Begin {
        group: GROUP.to_owned(),
        follows: ShareVersion::default(),
        start,
    };
    assert_eq!(log.apply_share(index, &change), Some(index));
}

/// Marks `[first, last]` as acquired by `member`, or as finished if it is `None`.
fn set(log: &PartitionLog, first: Offset, last: Offset, member: Option<&str>) {
    let acquired = |member| ShareState::Acquired {
        delivery_count: 2,
        member: Arc::from(member),
    };
    let state = member.map_or(ShareState::Done, acquired);
    let change = ShareChange::Advance {
        group: GROUP.to_owned(),
        follows: progress(log).version,
        step: ShareStep {
            state_batches: vec![StateBatch { first, last, state }],
            ..ShareStep::default()
        },
    };
    assert!(log.apply_share(0, &change).is_some());
}

fn progress(log: &PartitionLog) -> ShareProgress {
    log.share_progress(GROUP).expect("the group has started")
}

/// A log with ten records, of which the first two are finished and three are acquired.
fn with_group(dir: &Path) -> PartitionLog {
    let log = open(dir, None);
    append(&log, &Sample::of(10, 5, 1), 1);
    begin(&log, 7, 0);
    set(&log, 0, 1, None);
    set(&log, 4, 6, Some("ann"));
    log
}

#[test]
fn progress_is_restored_from_the_checkpoint() {
    let dir = scratch();
    let log = with_group(dir.path());
    let before = progress(&log);
    assert_eq!((before.start, before.counts().acquired), (2, 3));
    let checkpoint = flush(&log);
    set(&log, 2, 6, None);
    assert_eq!(progress(&log).start, 7);
    drop(log);

    // Later changes are in the journal and are replayed on top of the checkpoint.
    let log = open(dir.path(), Some(&checkpoint));
    assert_eq!(progress(&log), before);
    set(&log, 2, 6, None);
    assert_eq!(progress(&log).start, 7);
}

#[test]
fn catch_up_copies_share_progress() {
    let (dir, copied) = (scratch(), scratch());
    let log = with_group(dir.path());
    let copy = open(copied.path(), None);
    // Stale progress from an earlier incarnation of the group.
    begin(&copy, 3, 0);
    catch_up::copy(&log, &copy, 1_000).expect("copied");
    assert_eq!(progress(&copy), progress(&log));

    let delete = ShareChange::Delete {
        group: GROUP.to_owned(),
        follows: progress(&log).version,
    };
    assert_eq!(log.apply_share(9, &delete), Some(0));
    append(&log, &Sample::of(1, 5, 1), 1);
    catch_up::copy(&log, &copy, 1_000).expect("copied");
    assert_eq!(copy.share_progress(GROUP), None);
    assert!(copy.share_groups().is_empty());
}

/// Only the leader decides the fate of deleted records. Until it does, no replica changes the
/// progress.
#[test]
fn advancing_the_log_start_does_not_change_progress() {
    let dir = scratch();
    let log = with_group(dir.path());
    let before = progress(&log);
    log.set_log_start_offset(5).expect("moved");
    assert_eq!(progress(&log), before);
    let checkpoint = flush(&log);
    drop(log);
    let log = open(dir.path(), Some(&checkpoint));
    assert_eq!((progress(&log), log.log_start_offset()), (before, 5));
}

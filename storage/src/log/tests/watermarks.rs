//! Reads the watermarks while the log changes at the worst moment.

use super::super::Watermarks;
use super::transactions::{mark, send};
use super::*;

fn ends(high_watermark: Offset, last_stable_offset: Offset) -> Watermarks {
    Watermarks {
        high_watermark,
        last_stable_offset,
    }
}

/// Reads the watermarks, running `change` after the first load of the log end offset.
fn watermarks_during(log: &PartitionLog, change: impl FnOnce()) -> Watermarks {
    let mut change = Some(change);
    log.watermarks_with_hook(|| {
        if let Some(change) = change.take() {
            change();
        }
    })
}

#[test]
fn the_high_watermark_and_last_stable_offset_are_consistent() {
    let dir = scratch();
    let log = open(dir.path(), None);
    // The first end offset loaded lies within a transaction, which then continues and commits.
    send(&log, 1, (1, 0, 0));
    let seen = watermarks_during(&log, || {
        send(&log, 1, (1, 0, 1));
        mark(&log, (1, 0), true, 1, false);
    });
    assert_eq!(seen, ends(3, 3));
    // Another transaction opens right where the first one ended.
    send(&log, 1, (1, 0, 2));
    let seen = watermarks_during(&log, || {
        send(&log, 1, (2, 0, 0));
        send(&log, 1, (1, 0, 3));
        mark(&log, (1, 0), true, 1, false);
    });
    assert_eq!(seen, ends(7, 4));
    // The transaction that is still open aborts.
    let seen = watermarks_during(&log, || {
        mark(&log, (2, 0), false, 1, false);
    });
    assert_eq!(seen, ends(8, 8));
}

#[test]
#[should_panic = "never decrease"]
fn an_apply_that_lowers_the_end_is_caught() {
    let dir = scratch();
    let log = open(dir.path(), None);
    log.advancing(|| send(&log, 1, (1, 0, 0)));
    log.advancing(|| log.end.store(0, std::sync::atomic::Ordering::Release));
}

#[test]
#[should_panic = "begin before their end"]
fn a_checkpoint_that_starts_beyond_its_end_is_caught() {
    let dir = scratch();
    let log = open(dir.path(), None);
    log.start.store(1, std::sync::atomic::Ordering::Release);
    drop(log.begin_flush());
}

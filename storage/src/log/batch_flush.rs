//! Syncs many logs in sequence.
//!
//! On its own, each sync would wait for its pages and then for the file system's journal commit
//! before the next sync could start. Instead, several logs are written back first. Their
//! pages are written in parallel, and one file system commit covers them all.

use super::PartitionLog;
use super::write_back::WriteBackStep;
use crate::volume::Priority;

/// Yields `all` in order, for the caller to sync their logs. The data of each log has been written
/// back by the time it is yielded. Blocks on disk I/O.
pub fn with_batched_writeback<'a, T>(
    all: &'a [T],
    log_of: impl Fn(&T) -> Option<&PartitionLog> + 'a,
) -> impl Iterator<Item = &'a T> {
    in_steps_of(all, log_of, |log| log.volume.step_bytes())
}

/// `step_bytes` limits the data that is written back together, because journal writes queue behind
/// it on the disk.
pub(super) fn in_steps_of<'a, T>(
    all: &'a [T],
    log_of: impl Fn(&T) -> Option<&PartitionLog> + 'a,
    step_bytes: impl Fn(&PartitionLog) -> u64 + 'a,
) -> impl Iterator<Item = &'a T> {
    let mut started = 0;
    all.iter().enumerate().map(move |(index, item)| {
        if index >= started
            && let Some(first) = log_of(item)
        {
            let mut step = WriteBackStep::new(step_bytes(first));
            started = index;
            while started < all.len() && !step.is_full() {
                if let Some(log) = log_of(&all[started]) {
                    log.add_unsent(&mut step);
                }
                started += 1;
            }
            step.run(first.volume, Priority::WriteBack);
        }
        item
    })
}

impl PartitionLog {
    /// Adds the data that a sync would write.
    fn add_unsent(&self, step: &mut WriteBackStep) {
        let segments = self.segments.read();
        let unsynced = segments.iter().rev().take_while(|s| s.needs_sync());
        for (file, dirty) in unsynced.filter_map(|segment| segment.unsent()) {
            step.add(file, dirty);
        }
    }
}

//! Checkpoints of one group, and of all groups so that the journal can release its older files.

use super::NodeShared;
use crate::log_store::GroupLog;
use crate::state_machine::{GroupMachine, stopped};
use std::io;
use std::time::Duration;
use tidelog_storage::error::StorageError;
use tidelog_storage::journal::{Checkpointer, Journal};
use tidelog_storage::log::in_turn_to_sync;

/// Target journal bytes per group between two checkpoints, since each checkpoint syncs one file per
/// group.
const BYTES_APART: u64 = 128 * 1024;

impl Checkpointer for NodeShared {
    fn bytes_apart(&self) -> u64 {
        BYTES_APART * self.logs.read().len() as u64
    }

    fn checkpoint(&self, journal: &Journal) -> bool {
        // Groups that are not open yet are carried over unchanged. The lock prevents a group from
        // being opened between the two steps, which would leave it out.
        let mut logs: Vec<_> = {
            let recovered = self.recovered.lock();
            for (group, state) in recovered.iter() {
                journal.submit(state.records(*group), None);
            }
            let logs = self.logs.read();
            logs.iter().map(|(id, open)| (*id, open.clone())).collect()
        };
        // Files created together are adjacent in the file system's tables, so sync them in that
        // order.
        logs.sort_unstable_by_key(|(id, _)| *id);
        let mut complete = true;
        for (_, (log, machine)) in in_turn_to_sync(&logs, |(_, (_, machine))| machine.log()) {
            complete &= checkpoint_group(log, machine).is_ok();
        }
        complete
    }
}

/// Checkpoints a group and waits until the checkpoint is durable. Blocks on the disk.
///
/// # Errors
/// Fails only if the group is stopped or removed, in which case no checkpoint was taken.
pub(crate) fn checkpoint_durably(log: &GroupLog, machine: &GroupMachine) -> io::Result<()> {
    checkpoint_group(log, machine)?;
    if log.sync() { Ok(()) } else { Err(stopped()) }
}

/// Checkpoints a group. Blocks on the disk, and waits for free space if it is full.
///
/// # Errors
/// Fails if the group was stopped in the meantime; the journal must then keep its records.
fn checkpoint_group(log: &GroupLog, machine: &GroupMachine) -> io::Result<()> {
    loop {
        match machine.checkpoint(log) {
            Ok(()) => return Ok(()),
            Err(_) if log.is_closed() => return Ok(()),
            Err(StorageError::DiskFull { .. }) if machine.is_stopping() => return Err(stopped()),
            // The journal keeps its files until there is free space again.
            Err(StorageError::DiskFull { .. }) => std::thread::sleep(Duration::from_millis(500)),
            Err(error) => end_after_failed_sync(&error),
        }
    }
}

/// Aborts the process. After a failed sync the segment cannot be trusted, and retrying is unsafe.
pub(crate) fn end_after_failed_sync(error: &StorageError) -> ! {
    tracing::error!("checkpoint failed: {error}");
    std::process::abort();
}

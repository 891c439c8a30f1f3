//! Checkpoints of one group, and of all for the journal, which gives up its older files then.

use super::NodeShared;
use crate::log_store::GroupLog;
use crate::state_machine::{GroupMachine, stopped};
use std::io;
use std::time::Duration;
use tidelog_storage::error::StorageError;
use tidelog_storage::journal::{Checkpointer, Journal};
use tidelog_storage::log::in_turn_to_sync;

/// What should be written a group between two checkpoints, each of which syncs a file a group.
const BYTES_APART: u64 = 128 * 1024;

impl Checkpointer for NodeShared {
    fn bytes_apart(&self) -> u64 {
        BYTES_APART * self.logs.read().len() as u64
    }

    fn checkpoint(&self, journal: &Journal) -> bool {
        // Groups not open yet are carried over as they are. The lock keeps a group from moving from
        // one kind to the other in between, which would leave it out.
        let mut logs: Vec<_> = {
            let recovered = self.recovered.lock();
            for (group, state) in recovered.iter() {
                journal.submit(state.records(*group), None);
            }
            let logs = self.logs.read();
            logs.iter().map(|(id, open)| (*id, open.clone())).collect()
        };
        // What was made together lies together in the file system's tables.
        logs.sort_unstable_by_key(|(id, _)| *id);
        let mut complete = true;
        for (_, (log, machine)) in in_turn_to_sync(&logs, |(_, (_, machine))| machine.log()) {
            complete &= checkpoint_group(log, machine).is_ok();
        }
        complete
    }
}

/// Checkpoints a group, and waits until that is durable. Blocks on the disk.
///
/// # Errors
/// Only of a group that is stopped or removed: there is no checkpoint.
pub(crate) fn checkpoint_durably(log: &GroupLog, machine: &GroupMachine) -> io::Result<()> {
    checkpoint_group(log, machine)?;
    if log.sync() { Ok(()) } else { Err(stopped()) }
}

/// Checkpoints a group; blocks on the disk, and waits for room on a full one.
///
/// # Errors
/// When the group was stopped meanwhile: the journal still needs what it has of it.
fn checkpoint_group(log: &GroupLog, machine: &GroupMachine) -> io::Result<()> {
    loop {
        match machine.checkpoint(log) {
            Ok(()) => return Ok(()),
            Err(_) if log.is_closed() => return Ok(()),
            Err(StorageError::DiskFull { .. }) if machine.is_stopping() => return Err(stopped()),
            // The journal keeps its files until there is room again.
            Err(StorageError::DiskFull { .. }) => std::thread::sleep(Duration::from_millis(500)),
            Err(error) => end_after_failed_sync(&error),
        }
    }
}

/// A segment that cannot be synced must not be relied on, nor tried again.
pub(crate) fn end_after_failed_sync(error: &StorageError) -> ! {
    tracing::error!("checkpoint failed: {error}");
    std::process::abort();
}

//! Checkpoints one group, so that the journal no longer needs its entries.

use super::log_store::GroupLog;
use super::state_machine::{GroupMachine, stopped};
use std::io;
use std::time::Duration;
use tidelog_storage::error::StorageError;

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
pub(crate) fn checkpoint_group(log: &GroupLog, machine: &GroupMachine) -> io::Result<()> {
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

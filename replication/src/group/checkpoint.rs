//! Checkpoints one group, so that the journal no longer needs its entries.

use super::log_store::GroupLog;
use super::state_machine::{GroupMachine, stopped};
use std::io;
use std::time::Duration;
use tidelog_storage::error::StorageError;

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
pub(crate) fn checkpoint_group(log: &GroupLog, machine: &GroupMachine) -> io::Result<()> {
    loop {
        match machine.checkpoint(log) {
            Ok(()) => return Ok(()),
            Err(_) if log.is_closed() => return Ok(()),
            Err(StorageError::DiskFull { .. }) if machine.is_stopping() => return Err(stopped()),
            // The journal keeps its files until there is free space again.
            Err(StorageError::DiskFull { .. }) => std::thread::sleep(Duration::from_millis(500)),
            Err(error) => abort_after_failed_sync(&error),
        }
    }
}

/// Aborts the process. After a failed sync the segment cannot be trusted, and retrying is unsafe.
pub(crate) fn abort_after_failed_sync(error: &StorageError) -> ! {
    tracing::error!("checkpoint failed: {error}");
    std::process::abort();
}

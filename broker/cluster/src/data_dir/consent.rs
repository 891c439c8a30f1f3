//! `admit`: an operator's consent that this broker replaces its earlier data directory.
//!
//! A consent applies to the process that is waiting for it. A start removes the file, so that one
//! which was left behind never admits a later empty directory.

use super::{DataDir, DataDirError, inspect, io_error};
use std::io;
use std::path::Path;
use tidelog_replication::BrokerId;

const FILE_NAME: &str = "admit";

impl DataDir {
    pub fn has_consent(&self) -> bool {
        self.path.join(FILE_NAME).exists()
    }
}

/// Gives the consent. Returns false, and changes nothing, unless the broker is running.
///
/// # Errors
/// Fails if the directory belongs to another broker, or cannot be written.
pub fn give(path: &Path, broker: BrokerId) -> Result<bool, DataDirError> {
    if !inspect(path, broker)?.is_some_and(|found| found.is_locked) {
        return Ok(false);
    }
    let file = path.join(FILE_NAME);
    std::fs::write(&file, "").map_err(|e| io_error(&file, e))?;
    Ok(true)
}

pub(super) fn withdraw(path: &Path) -> Result<(), DataDirError> {
    let file = path.join(FILE_NAME);
    match std::fs::remove_file(&file) {
        Err(error) if error.kind() != io::ErrorKind::NotFound => Err(io_error(&file, error)),
        _ => Ok(()),
    }
}

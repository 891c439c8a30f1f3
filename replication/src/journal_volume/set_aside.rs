//! Makes room on a journal volume for the successor of an older copy.

use super::error::JournalDirError;
use super::layout::Contents;
use super::{JOURNAL, OWNER, files};
use std::path::Path;

/// Moves the journal on the volume `dir` into its subdirectory `name`, which is then a valid
/// `journal.dir`. It changes nothing unless the journal belongs to the data directory with this
/// `incarnation`, and can be repeated after a crash.
///
/// # Errors
/// Fails if the volume is in use or cannot be written.
pub fn set_aside(dir: &Path, incarnation: u128, name: &str) -> Result<(), JournalDirError> {
    let _lock = files::lock(dir)?;
    let incarnation = format!("{incarnation:032x}");
    if !matches!(Contents::read(dir)?, Contents::Stamped(found) if found.incarnation == incarnation)
    {
        return Ok(());
    }
    let kept = dir.join(name);
    files::create_dir(&kept, dir)?;
    files::remove_spares(&dir.join(JOURNAL))?;
    for entry in [JOURNAL, OWNER] {
        let from = dir.join(entry);
        if from.exists() {
            files::step(&from, || std::fs::rename(&from, kept.join(entry)))?;
            files::sync_dir(&kept)?;
            files::sync_dir(dir)?;
        }
    }
    Ok(())
}

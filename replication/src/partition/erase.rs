//! Removes erased records from one replica: from its segments, and from the entries in its memory.

use super::Partition;
use crate::group::checkpoint::checkpoint_for_rewrite;
use tidelog_storage::log::{CompactionReport, CompactionRun, EraseError};

impl Partition {
    /// Completes the erasure of the replica's log. Afterwards, a purge of the journal removes the last
    /// copies. Blocks on the disk for a long time.
    ///
    /// # Errors
    /// After any error, the call can be repeated.
    pub fn erase(&self, run: &CompactionRun<'_>) -> Result<CompactionReport, EraseError> {
        if !self.log.has_reached_erasure() {
            return Err(EraseError::Behind);
        }
        let applied = self.group.machine.settled_log_id();
        let report = (self.log).erase(run, || checkpoint_for_rewrite(&self.group, &self.log))?;
        // A replica that is added later would otherwise get the records as entries.
        applied.inspect(|applied| self.group.purge_through(applied.index));
        Ok(report)
    }
}

//! Continues a copy with a [former](super::former) batch of this replica, which no source has intact.

use super::checkpoint::LogState;
use super::inspect::{SegmentPart, SegmentReader};
use super::{PartitionLog, former};
use crate::error::StorageError;

impl PartitionLog {
    /// Appends the next batch of the log that `manifest` describes, if a former segment has it. Returns
    /// whether one has. Blocks on the disk.
    ///
    /// # Errors
    /// See [`PartitionLog::append_copied`].
    pub fn append_former(&self, manifest: &[u8]) -> Result<bool, StorageError> {
        let (state, next) = (LogState::read(manifest, &self.dir)?, self.log_end_offset());
        let files = former::segments(&self.dir)?;
        // An earlier file may end with speculative batches for the same offsets.
        let Some((_, path)) = files.iter().rfind(|(base, _)| *base <= next) else {
            return Ok(false);
        };
        let mut reader = SegmentReader::open(path)?;
        while let Some(part) = reader.next_part()? {
            let SegmentPart::Batch(batch) = part else {
                continue;
            };
            let last = batch.header.last_offset();
            if last < next {
                continue;
            }
            // The epoch tells a committed batch from one that a deposed leader has written.
            let is_same = batch.header.base_offset <= next
                && last < state.end_offset
                && state.epochs().at(last) == Some(batch.header.leader_epoch);
            if is_same {
                self.append_copied(&batch.bytes)?;
                tracing::warn!(
                    "offset {next} is corrupt on all other replicas, and is taken from {}",
                    path.display()
                );
            }
            return Ok(is_same);
        }
        Ok(false)
    }
}

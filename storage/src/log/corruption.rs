//! Reports the corruption that any reader of a log finds, so that none of them has to ask for a repair.

use super::PartitionLog;
use super::scan::Boundary;
use super::segment::Segment;
use crate::bad_block::BLOCK_BYTES;
use crate::error::StorageError;
use crate::ids::Offset;
use std::collections::BTreeSet;

pub enum Reports {
    /// The log has no listener yet.
    Kept(BTreeSet<Offset>),
    Passed(Box<dyn Fn(Offset) + Send>),
}

impl PartitionLog {
    /// Calls `listener` with an offset for [`PartitionLog::begin_repair`] whenever a corrupt batch or
    /// index is found, and at once for those found so far. It must neither block nor use the log.
    pub fn on_corruption(&self, listener: impl Fn(Offset) + Send + 'static) {
        let mut reports = self.reports.lock();
        if let Reports::Kept(offsets) = &*reports {
            offsets.iter().copied().for_each(&listener);
        }
        *reports = Reports::Passed(Box::new(listener));
    }

    /// Has `offset` checked, and repaired if it is corrupt.
    pub fn report(&self, offset: Offset) {
        match &mut *self.reports.lock() {
            Reports::Kept(offsets) => _ = offsets.insert(offset),
            Reports::Passed(listener) => listener(offset),
        }
    }

    /// Reports `offset` if `result` is corruption.
    pub(super) fn reporting<T>(
        &self,
        offset: Offset,
        result: Result<T, StorageError>,
    ) -> Result<T, StorageError> {
        if matches!(result, Err(StorageError::Corrupt { .. })) {
            self.report(offset);
        }
        result
    }

    /// Reports the corrupt range that a scan has found at `start`, and returns its error.
    pub(super) fn report_range(&self, segment: &Segment, start: Boundary) -> StorageError {
        self.report(start.offset);
        // The first block may be another log's, and its offsets would then lead the repair astray.
        if start.position < BLOCK_BYTES {
            self.report(segment.base_offset);
        }
        segment.corrupt_batch(
            start.position,
            "the batch is corrupt, unreadable or missing",
        )
    }
}

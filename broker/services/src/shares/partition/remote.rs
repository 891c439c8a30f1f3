//! Waits for records that are in remote storage. Records are acquired only after they have been
//! read, so a slow store uses up neither lock time nor delivery attempts.

use super::SharePartition;
use super::batches::existing_offsets;
use crate::shares::ShareError;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use tidelog_broker_cluster::partitions::reader::LogReader;
use tidelog_broker_cluster::remote::{Miss, ReaderKind};
use tidelog_broker_metadata::blocking::blocking;
use tidelog_replication::tasks;

impl SharePartition {
    /// A reader of the partition. Without a `kind`, it starts no download.
    pub(super) fn reader(&self, kind: Option<ReaderKind>) -> LogReader<'_> {
        LogReader::new(&self.context.cluster, &self.context.partition, kind)
    }

    /// Wakes the waiting members when the download of `offset` ends.
    ///
    /// # Errors
    /// Fails if the last download has failed.
    pub(super) fn await_download(
        self: &Arc<Self>,
        offset: i64,
        miss: &Miss,
    ) -> Result<(), ShareError> {
        let is_loading = !matches!(
            miss,
            Miss::Failed {
                is_retrying: false,
                ..
            }
        );
        if is_loading && !self.is_downloading.swap(true, Ordering::AcqRel) {
            let queue = self.clone();
            // The wait ends with the download, which has a deadline, or when the broker stops.
            tasks::spawn(async move {
                let _ = queue
                    .reader(Some(ReaderKind::Consumer))
                    .wait_for(offset)
                    .await;
                queue.is_downloading.store(false, Ordering::Release);
                queue.waiters.wake();
                queue.wake_if_available();
            });
        }
        match miss {
            Miss::Pending => Ok(()),
            Miss::Failed { .. } => Err(ShareError::Storage),
        }
    }

    /// Returns those of the sorted `offsets` that have a record in the log.
    pub(super) async fn find_existing(&self, offsets: &[i64]) -> Result<Vec<i64>, ShareError> {
        let reader = self.reader(Some(ReaderKind::Lookup));
        let start = reader.log.log_start_offset();
        let mut left = &offsets[offsets.partition_point(|offset| *offset < start)..];
        let mut existing = Vec::new();
        while let Some(first) = left.first() {
            let end = reader
                .wait_for(*first)
                .await
                .map_err(|_| ShareError::Storage)?;
            let count = left.partition_point(|offset| end.is_none_or(|end| *offset < end));
            let (readable, rest) = left.split_at(count);
            let found = blocking(|| existing_offsets(reader, readable));
            existing.extend(found.map_err(|error| Self::read_error(&error))?);
            left = rest;
        }
        Ok(existing)
    }
}

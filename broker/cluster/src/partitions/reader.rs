//! Reads the batches of one replica, from memory, its segments or the cache of remote storage.

use super::segments;
use crate::cluster::Cluster;
use crate::remote::{ChunkCache, Miss, PartitionKey, ReaderKind, RemoteError};
use std::sync::Arc;
use std::time::Duration;
use tidelog_replication::Partition;
use tidelog_storage::error::StorageError;
use tidelog_storage::log::{
    AbortedTransaction, LogRead, Outgoing, PartitionLog, RemoteChunk, Slice,
};

/// Why a read returned no batches.
#[derive(Debug, thiserror::Error)]
pub enum ReadFailure {
    #[error(transparent)]
    Storage(#[from] StorageError),
    /// The records exist, but are not in the cache. They must not be skipped.
    #[error("offset {offset} is in remote storage and has not been downloaded")]
    Remote { offset: i64, miss: Miss },
}

/// The offsets and limits of a read, as for [`PartitionLog::read`].
#[derive(Debug, Clone, Copy)]
pub struct ReadRange {
    pub from: i64,
    pub upper: i64,
    pub bytes_max: usize,
    pub at_least_one: bool,
    /// Whether to list the aborted transactions. `upper` must then not exceed the last stable
    /// offset.
    pub committed: bool,
}

impl ReadRange {
    /// The batch that holds `offset`.
    pub fn one_batch(offset: i64) -> ReadRange {
        ReadRange {
            from: offset,
            upper: offset.saturating_add(1),
            bytes_max: 0,
            at_least_one: true,
            committed: false,
        }
    }
}

/// The result of a read.
#[derive(Debug)]
pub struct Records<S = Slice> {
    pub batches: LogRead<S>,
    /// From the same source as the batches.
    pub aborted: Vec<AbortedTransaction>,
    /// The time that the read took, if the consumer is far behind and competes with producers.
    pub cold_time: Duration,
}

impl Records {
    pub(super) fn into_outgoing(self) -> Records<Outgoing> {
        Records {
            batches: self.batches.into_form(),
            aborted: self.aborted,
            cold_time: self.cold_time,
        }
    }
}

/// A log, and the way to its remote records.
#[derive(Clone, Copy)]
pub struct LogReader<'a> {
    pub log: &'a PartitionLog,
    remote: Option<(&'a Arc<ChunkCache>, &'a Partition)>,
    /// `None` reads only chunks that are cached already.
    kind: Option<ReaderKind>,
    /// See [`Cluster::may_serve_records`].
    may_serve: bool,
}

impl<'a> LogReader<'a> {
    /// A reader that starts the downloads that it needs, unless `kind` is `None`.
    pub fn new(
        cluster: &'a Cluster,
        partition: &'a Partition,
        kind: Option<ReaderKind>,
    ) -> LogReader<'a> {
        LogReader {
            log: partition.log(),
            remote: cluster.remote.as_ref().map(|r| (&r.cache, partition)),
            kind,
            may_serve: cluster.may_serve_records(),
        }
    }

    /// A reader of a log that is not tiered.
    pub fn local(log: &'a PartitionLog) -> LogReader<'a> {
        LogReader {
            log,
            remote: None,
            kind: None,
            may_serve: true,
        }
    }

    /// Reads without waiting for remote storage. A remote read ends with its chunk.
    ///
    /// # Errors
    /// Fails if the log cannot be read, or the records have yet to be downloaded.
    pub fn read(&self, range: ReadRange) -> Result<Records, ReadFailure> {
        let offset = range.from;
        if !self.may_serve {
            let path = self.log.dir().to_owned();
            return Err(StorageError::Closed { path }.into());
        }
        if !self.log.is_remote(offset) {
            match segments::read(self.log, range) {
                // The segments were dropped a moment ago.
                Err(StorageError::Remote { .. }) => {}
                result => return Ok(result?),
            }
        }
        let erasure = self.log.erasure_from(0);
        let chunk = self.chunk(offset).map_err(|miss| {
            let (start, end) = (self.log.log_start_offset(), self.log.log_end_offset());
            match offset < start {
                true => StorageError::OffsetOutOfRange { offset, start, end }.into(),
                false => ReadFailure::Remote { offset, miss },
            }
        })?;
        let mut batches = chunk.read(offset, range.upper, range.bytes_max, range.at_least_one)?;
        if let Some(erasure) = erasure {
            batches = erasure.hide(batches).map_err(StorageError::from)?;
        }
        let until = batches.next_offset;
        if let Some((cache, partition)) = self.remote
            && self.kind != Some(ReaderKind::Lookup)
        {
            cache.record_read(PartitionKey::of(partition), &chunk, until);
        }
        Ok(Records {
            aborted: match range.committed {
                true => {
                    let mut aborted = chunk.aborted_transactions(offset, until);
                    aborted.extend(self.log.aborted_by_recovery(offset, until));
                    aborted
                }
                false => Vec::new(),
            },
            batches,
            cold_time: Duration::ZERO,
        })
    }

    /// Like [`LogReader::read`], from the batches that the broker keeps in memory. Each batch takes
    /// two slices. Returns `None` if the range has to be read in the usual way.
    pub fn read_recent(&self, range: ReadRange) -> Option<Records> {
        let ReadRange { from, upper, .. } = range;
        let batches = (self.log).read_recent(from, upper, range.bytes_max, range.at_least_one)?;
        with_aborted(self.log, range, (batches, Duration::ZERO)).ok()
    }

    /// Waits until `offset` can be read. Returns the end of its chunk, or `None` if it is not
    /// remote.
    ///
    /// # Errors
    /// Fails if the chunk cannot be downloaded.
    pub async fn wait_for(&self, offset: i64) -> Result<Option<i64>, RemoteError> {
        if !self.log.is_remote(offset) {
            return Ok(None);
        }
        let (cache, partition) = self.remote.ok_or(RemoteError::Disabled)?;
        let kind = self.kind.unwrap_or(ReaderKind::Lookup);
        let chunk = cache.wait(PartitionKey::of(partition), partition.log(), offset, kind);
        Ok(Some(chunk.await?.info().end))
    }

    fn chunk(&self, offset: i64) -> Result<Arc<RemoteChunk>, Miss> {
        let (cache, partition) = self.remote.ok_or(Miss::Failed {
            error: RemoteError::Disabled,
            is_retrying: false,
        })?;
        let key = PartitionKey::of(partition);
        match self.kind {
            Some(kind) => cache.get(key, partition.log(), offset, kind),
            None => cache.peek(key, self.log, offset).ok_or(Miss::Pending),
        }
    }
}

/// Adds the aborted transactions of the batches, if `range` asks for them.
pub(super) fn with_aborted<S>(
    log: &PartitionLog,
    range: ReadRange,
    (batches, cold_time): (LogRead<S>, Duration),
) -> Result<Records<S>, StorageError> {
    let ReadRange { from, upper, .. } = range;
    let aborted = match range.committed {
        true => log.aborted_transactions(from, batches.next_offset.min(upper.max(from)))?,
        false => Vec::new(),
    };
    Ok(Records {
        batches,
        aborted,
        cold_time,
    })
}

//! Brings one log to the state of a snapshot. The batches are committed, so any replica may send them.

use super::disk::{blocking, retry_while_disk_full};
use super::reader::{Reader, Recipient};
use super::request::{Absent, CorruptSource};
use super::scheduler::Urgency;
use crate::host::Host;
use crate::ids::BrokerId;
use bytes::Bytes;
use std::collections::BTreeMap;
use std::io;
use std::sync::Arc;
use std::time::Duration;
use tidelog_proto_peer::peer as wire;
use tidelog_storage::error::StorageError;
use tidelog_storage::log::PartitionLog;
use tokio::time::{Instant, sleep};

/// The pause after a failure grows by this much with each further one, up to ten times as much.
const RETRY_BACKOFF: Duration = Duration::from_millis(200);

/// A source, and the offset below which its compaction has removed tombstones.
#[derive(Clone, Copy, PartialEq, Eq)]
struct SourceState {
    source: BrokerId,
    gone_below: i64,
}

/// Why a source is left. Another source may succeed, unlike after an error of this broker.
type SourceResult<T> = io::Result<T>;

pub struct Transfer<'a> {
    recipient: &'a Recipient,
    host: Host,
    log: Arc<PartitionLog>,
    /// The first is used until it fails.
    sources: Vec<BrokerId>,
    /// The failures since the last reply.
    failures: u32,
    /// The state that the local data is consistent with.
    consistent_with: Option<SourceState>,
    needs_refresh: bool,
}

impl<'a> Transfer<'a> {
    /// `sources` must not be empty.
    pub fn new(
        recipient: &'a Recipient,
        host: Host,
        log: Arc<PartitionLog>,
        sources: Vec<BrokerId>,
    ) -> Transfer<'a> {
        Transfer {
            recipient,
            host,
            log,
            sources,
            failures: 0,
            consistent_with: None,
            needs_refresh: false,
        }
    }

    /// Returns only when the log matches `manifest`, when it cannot be written, or when this broker stops.
    /// The data of a compacted log ends up in closed segments.
    pub async fn run(mut self, manifest: Bytes) -> io::Result<()> {
        if self
            .log
            .needs_refresh(&manifest)
            .map_err(io::Error::other)?
        {
            self.consistent_with = Some(self.refresh().await?);
        }
        let begun = manifest.clone();
        let (first, end) = self.on_disk(move |log| log.begin_catch_up(&begun)).await?;
        tracing::info!(
            group = self.recipient.group.0,
            from = first,
            to = end,
            "copying from peers"
        );
        let replicas = self.sources.len();
        // The offset at which each source has last been corrupt.
        let mut corrupt = BTreeMap::new();
        while self.log.log_end_offset() < end {
            if let Err(error) = self.copy(end).await? {
                let offset = self.log.log_end_offset();
                if CorruptSource::is_cause_of(&error) {
                    corrupt.insert(self.sources[0], offset);
                }
                if corrupt.values().filter(|at| **at == offset).count() >= replicas {
                    let manifest = manifest.clone();
                    if self
                        .on_disk(move |log| log.append_former(&manifest))
                        .await?
                    {
                        continue;
                    }
                }
                match Absent::of(&error) {
                    // The deletion or upload is committed, so the copy does not need those records.
                    Some(absent) => self.skip(absent, end).await?,
                    None => self.change_source(error).await?,
                }
            }
        }
        if self.needs_refresh {
            let close = move |log: &PartitionLog| {
                log.close_segment_of(end - 1);
                Ok(())
            };
            self.on_disk(close).await?;
            self.refresh().await?;
        }
        // The last batch counts too, however large it is.
        if first < end && (self.recipient.urgency)() == Urgency::Learner {
            self.recipient.scheduler.receive_throttle.acquire(0).await;
        }
        self.on_disk(move |log| log.finish_catch_up(&manifest))
            .await
    }

    /// Appends the batches up to `end` from the current source.
    async fn copy(&mut self, end: i64) -> io::Result<SourceResult<()>> {
        let source = self.sources[0];
        let mut reader = Reader::new(self.recipient, source, self.log.log_end_offset()..end);
        loop {
            let (reply, permit) = match reader.next().await {
                Ok(Some(next)) => next,
                ended => return Ok(ended.map(drop)),
            };
            let (offset, gone_below) = (self.log.log_end_offset(), reply.gone_below);
            let state = Some(SourceState { source, gone_below });
            // Local records may be superseded by tombstones that the source has already removed.
            self.needs_refresh |= self.consistent_with != state
                && gone_below > offset
                && offset > self.log.log_start_offset();
            self.consistent_with = state;
            if !permit.is_throttled {
                self.log.prioritize_copies();
            }
            let appended = self.try_on_disk(move |log| append(log, &reply, end));
            match reader.while_requesting(appended).await? {
                Ok(()) => self.failures = 0,
                Err(error @ (StorageError::Corrupt { .. } | StorageError::Batch(_))) => {
                    return Ok(Err(io::Error::other(error)));
                }
                Err(error) => return Err(io::Error::other(error)),
            }
        }
    }

    /// An error would stop the group permanently, so the sources are tried in turn until one responds.
    /// When all have failed, the other brokers are tried too: a reassignment may have replaced all replicas
    /// since the snapshot was taken.
    async fn change_source(&mut self, error: io::Error) -> io::Result<()> {
        let Some(transport) = self.recipient.transport.upgrade() else {
            return Err(error);
        };
        self.failures += 1;
        if self.failures.is_power_of_two() {
            tracing::warn!(
                group = self.recipient.group.0,
                "cannot copy from broker {}: {error}",
                self.sources[0]
            );
        }
        self.sources.rotate_left(1);
        if self.failures as usize >= self.sources.len() {
            let mut others: Vec<BrokerId> = transport.peers().iter().map(|peer| peer.id).collect();
            others.retain(|id| transport.is_alive(*id) && !self.sources.contains(id));
            others.sort_unstable();
            self.sources.extend(others);
        }
        drop(transport);
        let rounds = self.failures.div_ceil(self.sources.len() as u32);
        sleep(RETRY_BACKOFF * rounds.min(10)).await;
        Ok(())
    }

    /// Skips the records that the source lacks, but none from `limit` on.
    async fn skip(&self, absent: Absent, limit: i64) -> io::Result<()> {
        let (Absent::Deleted(start) | Absent::Uploaded(start)) = absent;
        let start = start.min(limit);
        tracing::info!(
            group = self.recipient.group.0,
            "retention has overtaken the snapshot transfer; continuing at offset {start}"
        );
        let skip = move |log: &PartitionLog| match absent {
            Absent::Deleted(_) => log.skip_deleted(start),
            Absent::Uploaded(_) => log.skip_uploaded(start),
        };
        self.on_disk(skip).await.map(drop)
    }

    /// Rewrites all closed segments to match one source at a single compaction state, because the source
    /// may have removed tombstones that this replica never saw.
    async fn refresh(&mut self) -> io::Result<SourceState> {
        loop {
            let source = self.sources[0];
            match self.refresh_from(source).await {
                Ok(Some(gone_below)) => return Ok(SourceState { source, gone_below }),
                // The source removed more tombstones during the refresh, so the first segments may be stale.
                Ok(None) => {}
                Err(error) => match Absent::of(&error) {
                    Some(deleted @ Absent::Deleted(_)) => {
                        self.skip(deleted, self.log.log_end_offset()).await?
                    }
                    // A log is tiered only after its compacted records are deleted, so the copy will delete
                    // the stale ones here too.
                    Some(Absent::Uploaded(_)) => {
                        return Ok(SourceState {
                            source,
                            gone_below: 0,
                        });
                    }
                    None => self.change_source(error).await?,
                },
            }
        }
    }

    async fn refresh_from(&self, source: BrokerId) -> SourceResult<Option<i64>> {
        let mut states = Vec::new();
        for range in self.log.closed_segments(i64::MAX) {
            let (from, to, log) = (range.start, range.end, self.log.clone());
            tracing::info!(
                group = self.recipient.group.0,
                from,
                to,
                "comparing with broker {source}"
            );
            let offsets = from.max(log.log_start_offset())..to;
            let Some(mut refresh) =
                blocking(&self.host, move || log.refresh(from, i64::MAX)).await?
            else {
                continue;
            };
            let mut reader = Reader::new(self.recipient, source, offsets);
            reader.needs_space = false;
            while let Some((reply, _permit)) = reader.next().await? {
                states.push(reply.gone_below);
                let add = move || refresh.add(&reply.batches).map(|()| refresh);
                refresh = reader.while_requesting(blocking(&self.host, add)).await?;
            }
            drop(reader);
            let log = self.log.clone();
            blocking(&self.host, move || log.finish_refresh(refresh)).await?;
        }
        let last = states.last().copied().unwrap_or(0);
        Ok(states.iter().all(|state| *state == last).then_some(last))
    }

    /// Waits while the disk is full or rejects the write.
    async fn try_on_disk<T: Send + 'static>(
        &self,
        work: impl Fn(&PartitionLog) -> Result<T, StorageError> + Send + Sync + 'static,
    ) -> io::Result<Result<T, StorageError>> {
        let (recipient, log) = (self.recipient, self.log.clone());
        let keep_waiting = |error: &StorageError| {
            recipient.journal.record_error(error);
            recipient.scheduler.backlogs.lock().disk_full_at = Some(Instant::now());
            recipient.transport.strong_count() > 0
        };
        retry_while_disk_full(&self.host, recipient.group, keep_waiting, move || {
            work(&log)
        })
        .await
    }

    async fn on_disk<T: Send + 'static>(
        &self,
        work: impl Fn(&PartitionLog) -> Result<T, StorageError> + Send + Sync + 'static,
    ) -> io::Result<T> {
        self.try_on_disk(work).await?.map_err(io::Error::other)
    }
}

fn append(log: &PartitionLog, reply: &wire::ReadLogReply, end: i64) -> Result<(), StorageError> {
    match reply.sparse {
        true => {
            log.append_copied_sparse(&reply.batches, reply.next_offset.min(end), reply.gone_below)
        }
        false => log.append_copied(&reply.batches),
    }
}

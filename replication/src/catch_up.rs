//! Copies the committed batches that a replica is missing from another replica, reading them as a
//! consumer would.

use crate::host::Host;
use crate::ids::BrokerId;
use crate::raft::types::{LogId, log_id_to_proto};
use crate::transport::Transport;
use bytes::Bytes;
use futures_util::future::BoxFuture;
use std::io;
use std::sync::{Arc, Weak};
use std::time::Duration;
use tidelog_proto_peer::peer::{self as wire, message::Body};
use tidelog_storage::batch::BatchHeader;
use tidelog_storage::error::StorageError;
use tidelog_storage::ids::GroupId;
use tidelog_storage::log::PartitionLog;

/// Bytes per read request, which bounds the memory that one transfer uses on each side.
const READ_BYTES: u32 = 1024 * 1024;
const READ_TIMEOUT: Duration = Duration::from_secs(30);
const RETRY_BACKOFF: Duration = Duration::from_millis(200);

/// The last entry of a snapshot, and a term in or before which it was committed.
#[derive(Clone, Copy)]
pub struct Committed {
    pub entry: LogId,
    pub term: u64,
}

/// Source of missing batches for a state machine. A trait so that tests can run without a network.
pub trait CatchUp: Send + Sync + 'static {
    /// Brings `log` to the state after the entry `last`, which `manifest` describes. The batches are
    /// committed, so any of `sources` may be read. Returns only when the transfer is complete or
    /// this broker stops. The data of a compacted log ends up in closed segments.
    fn copy(
        &self,
        group: GroupId,
        log: Arc<PartitionLog>,
        sources: Vec<BrokerId>,
        last: Committed,
        manifest: Bytes,
    ) -> BoxFuture<'static, io::Result<()>>;
}

/// Reads from peers.
pub struct PeerCatchUp(pub Weak<Transport>);

impl CatchUp for PeerCatchUp {
    fn copy(
        &self,
        group: GroupId,
        log: Arc<PartitionLog>,
        sources: Vec<BrokerId>,
        last: Committed,
        manifest: Bytes,
    ) -> BoxFuture<'static, io::Result<()>> {
        let transport = self.0.clone();
        Box::pin(async move {
            // Throttle only a replica that is not yet a voter, because no commit waits for it.
            let me = transport.upgrade().map(|t| t.identity.broker);
            let is_learner = me.is_some_and(|me| !sources.contains(&me));
            let mut sources = Sources::new(sources);
            // The source, and its compaction state, that the local data is consistent with.
            let mut source_state = None;
            if log.needs_refresh(&manifest).map_err(io::Error::other)? {
                source_state = Some(refresh(&transport, group, &log, &mut sources, last).await?);
            }
            let (first, end) = {
                let (log, manifest) = (log.clone(), manifest.clone());
                on_disk(&transport, group, move || log.begin_catch_up(&manifest)).await?
            };
            tracing::info!(
                group = group.0,
                from = first,
                to = end,
                "copying from peers"
            );
            let mut offset = first;
            let mut needs_refresh = false;
            while offset < end {
                let from = sources.current()?;
                let copied = match read(&transport, from, group, (offset, end), Some(last)).await {
                    Ok(reply) => {
                        let state = Some((from, reply.gone_below));
                        // Local records may be superseded by tombstones that the source has already
                        // removed.
                        needs_refresh |= source_state != state
                            && reply.gone_below > offset
                            && offset > log.log_start_offset();
                        source_state = state;
                        if is_learner && let Some(transport) = transport.upgrade() {
                            transport.throttle.acquire(reply.batches.len()).await;
                        }
                        append(&transport, group, &log, reply, end).await?
                    }
                    Err(error) => match Absent::of(&error) {
                        // The deletion or upload is committed, so the copy does not need those
                        // records.
                        Some(absent) => Ok(skip(&transport, group, &log, absent, end).await?),
                        None => Err(error.to_string()),
                    },
                };
                match copied {
                    Ok(next) => offset = next,
                    // An error would stop the group permanently, and a partial copy is useless, so
                    // try the other replicas until one responds.
                    Err(reason) if transport.strong_count() > 0 => {
                        tracing::warn!(group = group.0, "cannot copy from broker {from}: {reason}");
                        tokio::time::sleep(RETRY_BACKOFF).await;
                        sources.next(&transport);
                    }
                    Err(reason) => return Err(io::Error::other(reason)),
                }
            }
            if needs_refresh {
                let closing = log.clone();
                let close = move || {
                    closing.close_segment_of(end - 1);
                    Ok(())
                };
                on_disk(&transport, group, close).await?;
                refresh(&transport, group, &log, &mut sources, last).await?;
            }
            on_disk(&transport, group, move || log.finish_catch_up(&manifest)).await
        })
    }
}

/// Replicas to copy from. The current one is used until it fails.
struct Sources {
    all: Vec<BrokerId>,
    index: usize,
}

impl Sources {
    fn new(all: Vec<BrokerId>) -> Sources {
        Sources { all, index: 0 }
    }

    fn current(&self) -> io::Result<BrokerId> {
        let source = self.all.get(self.index).copied();
        source.ok_or_else(|| io::Error::other("no replica to copy from"))
    }

    /// When every source has failed, the other brokers are tried too: a reassignment may have
    /// replaced all replicas since the snapshot was taken.
    fn next(&mut self, transport: &Weak<Transport>) {
        self.index += 1;
        if self.index >= self.all.len()
            && let Some(transport) = transport.upgrade()
        {
            let mut others: Vec<BrokerId> = transport.peers().iter().map(|p| p.id).collect();
            others.retain(|id| transport.is_alive(*id) && !self.all.contains(id));
            others.sort_unstable();
            self.all.extend(others);
        }
        self.index %= self.all.len().max(1);
    }
}

/// The source does not have the records below an offset any more.
#[derive(Debug, Clone, Copy, thiserror::Error)]
enum Absent {
    #[error("the records below offset {0} are deleted")]
    Deleted(i64),
    #[error("the records below offset {0} are only in remote storage")]
    Uploaded(i64),
}

impl Absent {
    fn of(error: &io::Error) -> Option<Absent> {
        error.get_ref()?.downcast_ref().copied()
    }
}

/// Skips the records that the source lacks, but none from `limit` on. Returns the end of the log.
async fn skip(
    transport: &Weak<Transport>,
    group: GroupId,
    log: &Arc<PartitionLog>,
    absent: Absent,
    limit: i64,
) -> io::Result<i64> {
    let (Absent::Deleted(start) | Absent::Uploaded(start)) = absent;
    let start = start.min(limit);
    tracing::info!(
        group = group.0,
        "retention has overtaken the snapshot transfer; continuing at offset {start}"
    );
    let log = log.clone();
    let skip = move || match absent {
        Absent::Deleted(_) => log.skip_deleted(start),
        Absent::Uploaded(_) => log.skip_uploaded(start),
    };
    on_disk(transport, group, skip).await
}

/// Appends the batches of `reply` and returns the new log end offset. Waits for free space if the
/// disk is full. Invalid data from the source is returned as the inner error, because another
/// source may have a valid copy.
async fn append(
    transport: &Weak<Transport>,
    group: GroupId,
    log: &Arc<PartitionLog>,
    reply: wire::ReadLogReply,
    end: i64,
) -> io::Result<Result<i64, String>> {
    let (host, log) = (host_of(transport)?, log.clone());
    let appended = retry_while_disk_full(
        &host,
        group,
        || transport.strong_count() > 0,
        move || {
            if reply.sparse {
                let until = reply.next_offset.min(end);
                log.append_copied_sparse(&reply.batches, until, reply.gone_below)?;
            } else {
                log.append_copied(&reply.batches)?;
            }
            Ok(log.log_end_offset())
        },
    );
    match appended.await? {
        Ok(end) => Ok(Ok(end)),
        Err(error @ (StorageError::Corrupt { .. } | StorageError::Batch(_))) => {
            Ok(Err(error.to_string()))
        }
        Err(error) => Err(io::Error::other(error)),
    }
}

/// Runs `work`, and retries while the disk is full and `keep_waiting` returns true. Passing the
/// error on would stop the Raft core permanently.
pub(crate) async fn retry_while_disk_full<T: Send + 'static>(
    host: &Host,
    group: GroupId,
    keep_waiting: impl Fn() -> bool,
    work: impl Fn() -> Result<T, StorageError> + Send + Sync + 'static,
) -> io::Result<Result<T, StorageError>> {
    let work = Arc::new(work);
    let mut waiting = false;
    loop {
        let attempt = work.clone();
        match host
            .spawn_blocking(move || attempt())
            .await
            .map_err(io::Error::other)?
        {
            Err(StorageError::DiskFull { path, .. }) if keep_waiting() => {
                if !std::mem::replace(&mut waiting, true) {
                    tracing::warn!(
                        group = group.0,
                        "disk full: the copy to {} waits for space",
                        path.display()
                    );
                }
                tokio::time::sleep(RETRY_BACKOFF).await;
            }
            result => return Ok(result),
        }
    }
}

/// Reads batches from another replica, starting at `from_offset`. The response has at least one
/// batch, or states that the range is empty. The source applies the entries up to `committed` if it
/// has not yet.
pub(crate) async fn read(
    transport: &Weak<Transport>,
    source: BrokerId,
    group: GroupId,
    (from_offset, end_offset): (i64, i64),
    committed: Option<Committed>,
) -> io::Result<wire::ReadLogReply> {
    let peer = transport
        .upgrade()
        .and_then(|t| t.peer(source))
        .ok_or_else(|| {
            io::Error::new(
                io::ErrorKind::NotConnected,
                "the source broker is no longer a peer",
            )
        })?;
    let request = Body::ReadLog(wire::ReadLog {
        from_offset,
        end_offset,
        max_bytes: READ_BYTES,
        committed: committed.map(|committed| log_id_to_proto(&committed.entry)),
        term: committed.map_or(0, |committed| committed.term),
    });
    match peer.request(group.0, request, READ_TIMEOUT).await {
        Ok(Body::ReadLogReply(reply))
            if reply.error.is_empty()
                && (!reply.batches.is_empty()
                    || reply.sparse && reply.next_offset > from_offset) =>
        {
            Ok(reply)
        }
        Ok(Body::ReadLogReply(reply)) if reply.error.is_empty() => Err(io::Error::other(
            "the source has not reached the requested offset",
        )),
        Ok(Body::ReadLogReply(reply)) if reply.log_start_offset > from_offset => {
            Err(io::Error::other(Absent::Deleted(reply.log_start_offset)))
        }
        Ok(Body::ReadLogReply(reply)) if reply.local_start_offset > from_offset => {
            Err(io::Error::other(Absent::Uploaded(reply.local_start_offset)))
        }
        Ok(Body::ReadLogReply(reply)) => Err(io::Error::other(reply.error)),
        Ok(_) => Err(io::Error::other("unexpected response to a ReadLog request")),
        Err(error) => Err(io::Error::other(error)),
    }
}

/// One replica's batches for an offset range, possibly including some outside the range.
pub(crate) struct RangeCopy {
    pub batches: Vec<u8>,
    pub sparse: bool,
    pub gone_below: i64,
}

/// Reads from `source` until offset `until` is reached or `target_bytes` have been read.
pub(crate) async fn read_range(
    transport: &Weak<Transport>,
    source: BrokerId,
    group: GroupId,
    (mut from, until): (i64, i64),
    target_bytes: usize,
) -> io::Result<RangeCopy> {
    let mut copy = RangeCopy {
        batches: Vec::new(),
        sparse: false,
        gone_below: 0,
    };
    while from < until && (copy.sparse || copy.batches.len() < target_bytes) {
        let reply = read(transport, source, group, (from, until), None).await?;
        from = reply.next_offset.max(end_of(&reply.batches, from));
        copy.batches.extend_from_slice(&reply.batches);
        copy.sparse |= reply.sparse;
        copy.gone_below = copy.gone_below.max(reply.gone_below);
    }
    Ok(copy)
}

/// The offset after the last of `batches`, or `from` if there are none.
fn end_of(batches: &[u8], from: i64) -> i64 {
    let (mut rest, mut end) = (batches, from);
    while let Ok(header) = BatchHeader::parse(rest) {
        end = header.last_offset() + 1;
        rest = rest.get(header.size_in_bytes()..).unwrap_or_default();
    }
    end
}

/// Rewrites all closed segments to match one source at a single compaction state, and returns that
/// source and state. Needed because the source may have removed tombstones that this replica never
/// saw.
async fn refresh(
    transport: &Weak<Transport>,
    group: GroupId,
    log: &Arc<PartitionLog>,
    sources: &mut Sources,
    committed: Committed,
) -> io::Result<(BrokerId, i64)> {
    loop {
        let from = sources.current()?;
        let refreshed = refresh_from(transport, group, log, from, committed).await;
        match refreshed.as_ref().err().and_then(Absent::of) {
            Some(deleted @ Absent::Deleted(_)) => {
                skip(transport, group, log, deleted, log.log_end_offset()).await?;
                continue;
            }
            // A log is tiered only after its compacted records are deleted, so the copy will delete
            // the stale ones here too.
            Some(Absent::Uploaded(_)) => return Ok((from, 0)),
            None => {}
        }
        match refreshed {
            Ok(Some(gone_below)) => return Ok((from, gone_below)),
            // The source removed more tombstones during the refresh, so the first segments may be
            // stale.
            Ok(None) => {}
            Err(error) if transport.strong_count() > 0 => {
                tracing::warn!(
                    group = group.0,
                    "cannot compare segments with broker {from}: {error}"
                );
                tokio::time::sleep(RETRY_BACKOFF).await;
                sources.next(transport);
            }
            Err(error) => return Err(error),
        }
    }
}

async fn refresh_from(
    transport: &Weak<Transport>,
    group: GroupId,
    log: &Arc<PartitionLog>,
    from: BrokerId,
    committed: Committed,
) -> io::Result<Option<i64>> {
    let mut states = Vec::new();
    for range in log.closed_segments(i64::MAX) {
        tracing::info!(
            group = group.0,
            from = range.start,
            to = range.end,
            "comparing with broker {from}"
        );
        let (base, bounds) = (
            range.start,
            (range.start.max(log.log_start_offset()), range.end),
        );
        let opened = with_log(transport, log, move |log| log.refresh(base, i64::MAX)).await?;
        let Some(mut refresh) = opened else {
            continue;
        };
        let (mut next, until) = bounds;
        while next < until {
            let reply = read(transport, from, group, (next, until), Some(committed)).await?;
            states.push(reply.gone_below);
            next = reply.next_offset.max(end_of(&reply.batches, next));
            let add = move |_: &PartitionLog| refresh.add(&reply.batches).map(|()| refresh);
            refresh = with_log(transport, log, add).await?;
        }
        with_log(transport, log, move |log| log.finish_refresh(refresh)).await?;
    }
    let last = states.last().copied().unwrap_or(0);
    Ok(states.iter().all(|state| *state == last).then_some(last))
}

async fn with_log<T: Send + 'static>(
    transport: &Weak<Transport>,
    log: &Arc<PartitionLog>,
    work: impl FnOnce(&PartitionLog) -> Result<T, StorageError> + Send + 'static,
) -> io::Result<T> {
    let log = log.clone();
    blocking(&host_of(transport)?, move || work(&log)).await
}

fn host_of(transport: &Weak<Transport>) -> io::Result<Host> {
    let transport = transport.upgrade();
    let stopped = || io::Error::other("the broker is shutting down");
    transport.map(|t| t.host.clone()).ok_or_else(stopped)
}

async fn on_disk<T: Send + 'static>(
    transport: &Weak<Transport>,
    group: GroupId,
    work: impl Fn() -> Result<T, StorageError> + Send + Sync + 'static,
) -> io::Result<T> {
    let keep_waiting = || transport.strong_count() > 0;
    retry_while_disk_full(&host_of(transport)?, group, keep_waiting, work)
        .await?
        .map_err(io::Error::other)
}

pub(crate) async fn blocking<T: Send + 'static>(
    host: &Host,
    work: impl FnOnce() -> Result<T, StorageError> + Send + 'static,
) -> io::Result<T> {
    host.spawn_blocking(work)
        .await
        .map_err(io::Error::other)?
        .map_err(io::Error::other)
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::path::PathBuf;
    use std::sync::atomic::{AtomicUsize, Ordering};

    /// Work that fails three times with a full disk, then succeeds.
    fn disk_full_three_times(
        attempts: &Arc<AtomicUsize>,
    ) -> impl Fn() -> Result<usize, StorageError> + use<> {
        let attempts = attempts.clone();
        move || match attempts.fetch_add(1, Ordering::AcqRel) {
            before @ 0..3 => Err(StorageError::DiskFull {
                path: PathBuf::from(before.to_string()),
                cause: tidelog_storage::error::Shortage::DiskSpace,
            }),
            before => Ok(before),
        }
    }

    #[tokio::test]
    async fn work_is_retried_until_the_disk_has_space() {
        let attempts = Arc::default();
        let work = disk_full_three_times(&attempts);
        let result = retry_while_disk_full(&Host::System, GroupId(1), || true, work).await;
        assert_eq!(
            result
                .expect("the disk task completes")
                .expect("the work succeeds"),
            3
        );
    }

    #[tokio::test]
    async fn work_is_not_retried_during_shutdown() {
        let attempts = Arc::default();
        let work = disk_full_three_times(&attempts);
        let result = retry_while_disk_full(&Host::System, GroupId(1), || false, work).await;
        let full = matches!(
            result.expect("the disk task completes"),
            Err(StorageError::DiskFull { .. })
        );
        assert!(full && attempts.load(Ordering::Acquire) == 1);
    }
}

//! Repairs corrupt records with data from another replica, or from remote storage.

use crate::boxed;
use crate::catch_up::{RangeCopy, blocking, read_range};
use crate::group::checkpoint::checkpoint_durably;
use crate::partition::Partition;
use std::io;
use std::sync::Arc;
use tidelog_storage::error::StorageError;
use tidelog_storage::log::{ByteRange, RemoteBatches};

/// Replaces the corrupt range at `offset` of a partition with another replica's copy.
#[boxed]
pub async fn repair(partition: &Arc<Partition>, offset: i64) {
    let (group, log) = (partition.spec.group, partition.log.clone());
    // The files of a replica that is closed or removed may be gone, which is no corruption.
    let is_closed = || partition.group.is_stopping();
    let (host, searched) = (&partition.transport.host, log.clone());
    let found = host.spawn_blocking(move || searched.byte_range_of(offset));
    let Some(range) = found.await.ok().flatten().filter(|_| !is_closed()) else {
        return;
    };
    let transport = Arc::downgrade(&partition.transport);
    let me = partition.transport.identity.broker;
    let replicas = partition.group.replicas();
    let others = replicas.iter().filter(|r| **r != me);
    let name = format!("{}-{}", partition.spec.topic, partition.spec.partition);
    for other in others.clone() {
        let repaired = async {
            let bounds = (range.from.max(log.log_start_offset()), range.until);
            let copy = read_range(&transport, *other, group, bounds, range.bytes).await?;
            replace(partition, offset, range.clone(), copy).await
        };
        match repaired.await {
            Ok(()) => {
                tracing::warn!(
                    "{name}: corrupt records at offset {offset} repaired from broker {other}"
                );
                return;
            }
            Err(error) => {
                tracing::warn!("{name}: cannot repair corrupt records from broker {other}: {error}")
            }
        }
    }
    if range.from < log.remote_summary().end {
        let repaired = async {
            let copy = read_remote(partition, &range).await?;
            replace(partition, offset, range.clone(), copy).await
        };
        match repaired.await {
            Ok(()) => {
                tracing::warn!(
                    "{name}: corrupt records at offset {offset} repaired from remote storage"
                );
                return;
            }
            Err(error) => {
                tracing::warn!("{name}: cannot repair corrupt records from remote storage: {error}")
            }
        }
    }
    if is_closed() {
        return;
    }
    tracing::error!(
        "{name}: the records at offset {offset} are corrupt on this disk and no other replica \
         could provide them; the repair is retried on the next read"
    );
}

/// Reads the uploaded part of `range` from remote storage, and the rest from another replica.
async fn read_remote(partition: &Partition, range: &ByteRange) -> io::Result<RangeCopy> {
    let reader = partition.transport.remote_reader.get();
    let reader = reader.ok_or_else(|| io::Error::other("this broker has no remote storage"))?;
    let (spec, log) = (&partition.spec, partition.log.clone());
    let uploaded = range.until.min(log.remote_summary().end);
    let id = (spec.topic_id, spec.partition);
    let mut batches = reader.read(id, log, range.from, uploaded).await?;
    let transport = Arc::downgrade(&partition.transport);
    for &other in partition.group.replicas().iter() {
        let missing = range.bytes.saturating_sub(batches.len());
        if missing == 0 || other == partition.transport.identity.broker {
            continue;
        }
        let rest = (uploaded, range.until);
        if let Ok(copy) = read_range(&transport, other, spec.group, rest, missing).await {
            batches.extend(copy.batches);
        }
    }
    Ok(RangeCopy {
        batches,
        sparse: false,
        gone_below: 0,
    })
}

/// Repairs in place if both replicas store identical bytes; otherwise rewrites the segment.
async fn replace(
    partition: &Arc<Partition>,
    offset: i64,
    range: ByteRange,
    mut copy: RangeCopy,
) -> io::Result<()> {
    let log = partition.log.clone();
    let host = partition.transport.host.clone();
    if !copy.sparse && !range.sparse {
        // The last response may extend beyond the corrupt range, up to the range's last offset.
        copy.batches.truncate(range.bytes);
        return blocking(&host, move || log.repair(&range, &copy.batches)).await;
    }
    let partition = partition.clone();
    blocking(&host, move || {
        log.close_segment_of(offset);
        let closed_before = log.active_base_offset();
        log.release_closed_segments(|| {
            checkpoint_durably(&partition.group.log, &partition.group.machine)
                .map_err(|e| StorageError::from_io(log.dir(), e))
        })?;
        let batches = RemoteBatches {
            bytes: &copy.batches,
            gone_below: copy.gone_below,
        };
        log.splice(&range, closed_before, batches)
    })
    .await
}

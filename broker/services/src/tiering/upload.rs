//! Uploads a range of offsets as one object, and lists it.

use super::replica::{Replica, TaskError};
use super::{ownership, policy};
use bytes::Bytes;
use std::ops::Range;
use std::sync::Arc;
use tidelog_broker_cluster::remote::{Bucket, RemoteError, Status};
use tidelog_remote::Upload;
use tidelog_replication::{Partition, RateLimiter};
use tidelog_storage::batch::{BatchHeader, rebuild};
use tidelog_storage::error::StorageError;
use tidelog_storage::log::{CHUNK_BYTES, ObjectWriter, RemoteChange, RemoteRange};
use tidelog_values::clock::now_ms;
use uuid::Uuid;

/// The size of every part but the last. Some stores require them to be equal.
pub const PART_BYTES: usize = 32 << 20;
/// The size of one read. Its pages are still in the processor's cache for the chunk's checksum.
const READ_BYTES: usize = 512 << 10;

/// Uploads `offsets`, which must be stable and end with a batch. Of new records, it uploads only as
/// many segments as span `segment.ms`, or `join_ms` if that is longer.
///
/// # Errors
/// Fails if the object is not listed. It may then remain in the store until it is swept.
pub async fn upload(
    replica: &Replica,
    mut offsets: Range<i64>,
    join_ms: i64,
    rate: &RateLimiter,
) -> Result<(), TaskError> {
    let _uploading = replica.partition.uploading.lock().await;
    let epoch = replica.check_leader()?;
    if replica.log().has_compacted_records(offsets.start) {
        return Err(RemoteError::Local(format!(
            "{}: Remote log storage is unsupported for the compacted topics; uploads begin when \
             the compacted records have expired or are deleted",
            replica.name()
        ))
        .into());
    }
    ownership::check(&replica.cluster, &replica.bucket).await?;
    let log = replica.log();
    // The replacement of a lost object must end where that object ends.
    if offsets.start >= log.remote_summary().end {
        let start = offsets.start;
        let first_ms = replica
            .blocking(move |partition| timestamp_at(partition, start))
            .await?;
        let span_ms = replica.config.log.segment_ms.max(join_ms);
        offsets.end =
            policy::end_within_span(&log.local_segments(), offsets.clone(), first_ms, span_ms);
    }
    let range = store(replica, offsets, epoch, rate).await?;
    replica.propose(RemoteChange::Added(range)).await?;
    Status::add(&replica.bucket.status.uploads, 1);
    Status::add(&replica.bucket.status.uploaded_bytes, range.bytes);
    tracing::debug!("{}: uploaded {}", replica.name(), range.object_name());
    Ok(())
}

/// A leader's upload ends with its leadership. That of a follower is checked when the leader lists it.
fn check_role(replica: &Replica) -> Result<(), TaskError> {
    match replica.leader_epoch {
        Some(_) => replica.check_leader().map(drop),
        None => Ok(()),
    }
}

/// Writes the object without listing it. The caller must have checked the store's owner.
pub async fn store(
    replica: &Replica,
    offsets: Range<i64>,
    epoch: i32,
    rate: &RateLimiter,
) -> Result<RemoteRange, TaskError> {
    let log = replica.log();
    let mut writer = ObjectWriter::new(CHUNK_BYTES);
    let mut cut = log.cut_transactions();
    cut.retain(|cut| offsets.contains(&cut.marker_offset));
    writer.trace_transactions(log.log_end_offset(), cut);
    let source = Source {
        next: offsets.start,
        offsets,
        name: (epoch, Uuid::new_v4().as_u64_pair().1),
        writer: Some(writer),
        unsent: Vec::new(),
        range: RemoteRange::default(),
    };
    let mut started = Started::default();
    let sent = send(replica, source, rate, &mut started).await;
    let sent = sent.and_then(|range| check_role(replica).map(|()| range));
    if sent.is_err() {
        started.discard(&replica.bucket).await;
    }
    sent
}

/// The largest timestamp of the batch at `offset`, or −1. The upload reports a batch that cannot be
/// read. Blocks on the disk.
fn timestamp_at(partition: &Partition, offset: i64) -> i64 {
    let read = partition.log().read(offset, offset + 1, 0, true).ok();
    let header = read.and_then(|read| BatchHeader::parse(read.slices.first()?.bytes()).ok());
    header.map_or(-1, |header| header.max_timestamp)
}

/// What an upload may have written to the store.
#[derive(Default)]
pub struct Started {
    key: Option<String>,
    parts: Option<Box<dyn Upload>>,
}

impl Started {
    /// Sends the next part of the object `key`. An object with one part takes one request.
    pub async fn put(
        &mut self,
        bucket: &Bucket,
        key: &str,
        part: Vec<Bytes>,
        is_last: bool,
    ) -> Result<(), RemoteError> {
        self.key = Some(key.to_owned());
        if self.parts.is_none() && is_last {
            let bytes: usize = part.iter().map(Bytes::len).sum();
            return bucket
                .send(key, bytes as u64, bucket.store.put(key, part))
                .await;
        }
        let upload = match &mut self.parts {
            Some(upload) => upload,
            none => none.insert(bucket.send(key, 0, bucket.store.begin_upload(key)).await?),
        };
        // A short last part needs as much time for its retries as the others.
        bucket
            .send(key, PART_BYTES as u64, upload.put_part(part))
            .await?;
        if is_last {
            bucket
                .send(key, PART_BYTES as u64, upload.complete())
                .await?;
        }
        Ok(())
    }

    /// Tries to remove an object that was never proposed. A failed request may have taken effect.
    pub async fn discard(self, bucket: &Bucket) {
        let Some(key) = self.key else {
            return;
        };
        if let Some(mut parts) = self.parts {
            let _ = bucket.send(&key, 0, parts.abort()).await;
        }
        let _ = bucket.send(&key, 0, bucket.store.delete(&key)).await;
    }
}

/// Sends the object in one request, or in parts.
async fn send(
    replica: &Replica,
    mut source: Source,
    rate: &RateLimiter,
    started: &mut Started,
) -> Result<RemoteRange, TaskError> {
    let bucket = &replica.bucket;
    loop {
        check_role(replica)?;
        let read = replica.blocking(move |partition| (source.next_part(partition), source));
        let (part, returned) = read.await?;
        source = returned;
        let part = part?;
        let bytes: usize = part.iter().map(Bytes::len).sum();
        rate.acquire(bytes).await;
        let key = replica.key().object(&source.range);
        started
            .put(bucket, &key, part, source.is_finished())
            .await?;
        if source.is_finished() {
            return Ok(source.range);
        }
    }
}

/// Produces the bytes of an object from the log, which verifies their checksums.
struct Source {
    offsets: Range<i64>,
    /// The next offset to read.
    next: i64,
    /// The leader epoch and the nonce.
    name: (i32, u64),
    /// `None` once the footer is written.
    writer: Option<ObjectWriter>,
    unsent: Vec<Bytes>,
    /// Has the object's name after the first part, and is complete after the last.
    range: RemoteRange,
}

impl Source {
    fn is_finished(&self) -> bool {
        self.writer.is_none() && self.unsent.is_empty()
    }

    /// Blocks on the disk.
    fn next_part(&mut self, partition: &Arc<Partition>) -> Result<Vec<Bytes>, StorageError> {
        let mut part = Vec::new();
        let mut room = PART_BYTES;
        while room > 0 && !self.is_finished() {
            if self.unsent.is_empty() {
                self.unsent = self.read(partition)?;
            }
            for mut bytes in std::mem::take(&mut self.unsent) {
                let taken = bytes.split_to(bytes.len().min(room));
                room -= taken.len();
                part.extend((!taken.is_empty()).then_some(taken));
                self.unsent.extend((!bytes.is_empty()).then_some(bytes));
            }
        }
        Ok(part)
    }

    /// The next batches, or the footer after the last.
    fn read(&mut self, partition: &Partition) -> Result<Vec<Bytes>, StorageError> {
        let log = partition.log();
        let invalid = |reason: String| StorageError::Io {
            path: log.dir().to_owned(),
            source: std::io::Error::other(reason),
        };
        let Some(mut writer) = self.writer.take() else {
            return Ok(Vec::new());
        };
        let Range { start, end } = self.offsets;
        if self.next >= end {
            // Retention may have removed the markers of some transactions, but only of deleted ones.
            let aborted = log.aborted_transactions(start, end)?;
            let log_start = log.log_start_offset();
            let finished = writer.finish(self.name, &aborted, log_start, now_ms());
            let (range, footer) = finished.map_err(|error| invalid(error.to_string()))?;
            if range.object_name() != self.range.object_name() {
                return Err(invalid(format!("no batch ends at offset {end}")));
            }
            self.range = range;
            return Ok(vec![footer]);
        }
        let bytes = log.prefetch_evicted(self.next, READ_BYTES);
        let read = log.read(self.next, end, bytes, true)?;
        if read.bytes == 0 {
            return Err(invalid(format!("offset {} is missing", self.next)));
        }
        let mut batches: Vec<Bytes> = read.slices.iter().map(|s| s.bytes().clone()).collect();
        if writer.base().is_none() {
            trim_filler(&mut batches, start);
        }
        let pushed = batches.iter().try_for_each(|bytes| writer.push(bytes));
        pushed.map_err(|error| invalid(error.to_string()))?;
        self.range = RemoteRange {
            base: writer.base().unwrap_or(start),
            end,
            leader_epoch: self.name.0,
            nonce: self.name.1,
            ..RemoteRange::default()
        };
        self.next = read.next_offset;
        self.writer = Some(writer);
        Ok(batches)
    }
}

/// Cuts a leading empty batch at `start`. Such batches stand for compacted records, and their bounds
/// differ between replicas.
fn trim_filler(batches: &mut Vec<Bytes>, start: i64) {
    let header = batches
        .first()
        .and_then(|first| BatchHeader::parse(first).ok());
    if let Some(header) = header.filter(|h| h.is_filler() && h.base_offset < start) {
        let filler = rebuild::filler(start, header.last_offset(), header.leader_epoch);
        batches[0] = batches[0].slice(header.size_in_bytes()..);
        batches.insert(0, filler.into());
    }
}

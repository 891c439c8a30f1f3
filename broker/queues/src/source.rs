//! Reads single records from a partition's log.

use crate::redriven::is_for_other_group;
use bytes::Bytes;
use std::collections::VecDeque;
use std::ops::Range;
use std::sync::Arc;
use tidelog_broker_cluster::cluster::Cluster;
use tidelog_broker_cluster::partitions::reader::{LogReader, ReadFailure, ReadRange};
use tidelog_broker_cluster::remote::ReaderKind;
use tidelog_broker_metadata::blocking::blocking;
use tidelog_budget::{Account, Charge};
use tidelog_replication::Partition;
use tidelog_storage::batch::{BatchHeader, for_each_record};
use tidelog_storage::error::StorageError;
use tidelog_storage::log::{AbortedTransaction, Erasure};

const CHUNK_BYTES: usize = 64 << 10;
/// The most chunks in the cache. A priority queue reads at one position for each priority in use.
const CACHED_CHUNKS: usize = 16;
/// The size limit of the cache. The newest chunk is kept even if it is larger.
const CACHED_BYTES: usize = 2 << 20;

#[derive(Debug, Clone)]
pub struct Record {
    pub offset: i64,
    pub timestamp_ms: i64,
    /// The key, value and headers, as they are stored.
    pub fields: Bytes,
}

/// The log cannot be read now. No record may be skipped because of that.
#[derive(Debug)]
pub struct Unreadable;

/// The deliverable records of a log. Tests implement it in memory.
pub trait Source {
    /// Returns the log start offset, and the last stable offset.
    fn bounds(&self) -> (i64, i64);

    /// Returns the end of the log while a transaction is open, and otherwise 0.
    fn unstable_end(&self) -> i64 {
        0
    }

    /// Returns one past the last marker of a transaction, or 0.
    fn markers_end(&self) -> i64 {
        0
    }

    /// Returns the range of singly deleted records that contains `offset`, or else the first one
    /// after it. Only [`Undeleted`] skips such records.
    fn deleted_from(&self, _offset: i64) -> Option<Range<i64>> {
        None
    }

    /// Returns an erasure once, when it has begun.
    fn new_erasure(&mut self) -> Option<Arc<Erasure>> {
        None
    }

    /// Reads some records from `from` on. Returns them with the offset up to which the log has no
    /// others. `from` must be within the bounds.
    fn read(&mut self, from: i64) -> Result<(&[Record], i64), Unreadable>;

    /// Reads the record at `offset`. Returns `None` if compaction has removed it.
    fn record(&mut self, offset: i64) -> Result<Option<Record>, Unreadable> {
        let first = self.read(offset)?.0.first();
        Ok(first.filter(|record| record.offset == offset).cloned())
    }
}

/// A log without the records that clients have deleted singly.
pub struct Undeleted<'a>(pub &'a mut dyn Source);

impl Source for Undeleted<'_> {
    fn bounds(&self) -> (i64, i64) {
        self.0.bounds()
    }

    fn deleted_from(&self, offset: i64) -> Option<Range<i64>> {
        self.0.deleted_from(offset)
    }

    fn read(&mut self, mut from: i64) -> Result<(&[Record], i64), Unreadable> {
        let mut deleted = self.0.deleted_from(from);
        if let Some(skipped) = deleted.take_if(|range| range.start <= from) {
            from = skipped.end;
            if from >= self.0.bounds().1 {
                return Ok((&[], from));
            }
            deleted = self.0.deleted_from(from);
        }
        let until = deleted.map_or(i64::MAX, |range| range.start.max(from));
        let (records, next) = self.0.read(from)?;
        let kept = records.partition_point(|record| record.offset < until);
        Ok((&records[..kept], next.min(until)))
    }
}

/// The records from `first` to before `next`.
struct Chunk {
    first: i64,
    next: i64,
    bytes: usize,
    records: Vec<Record>,
    charge: Option<Charge>,
}

pub struct LogSource {
    cluster: Arc<Cluster>,
    partition: Arc<Partition>,
    /// The cached chunks, the most recently used first.
    chunks: VecDeque<Chunk>,
    /// The log's erasure epoch when the cache was last emptied, and when an erasure was last returned.
    cached_epoch: u64,
    reported_epoch: u64,
    is_failing: bool,
    /// The share group that reads, if it must skip the copies that were redriven for others.
    pub(crate) group: Option<String>,
}

impl LogSource {
    pub fn new(cluster: Arc<Cluster>, partition: Arc<Partition>) -> LogSource {
        LogSource {
            cluster,
            partition,
            chunks: VecDeque::new(),
            cached_epoch: 0,
            reported_epoch: 0,
            is_failing: false,
            group: None,
        }
    }

    /// Releases the cached records, and the segments that they keep mapped.
    pub fn clear(&mut self) {
        self.chunks = VecDeque::new();
    }

    /// Releases the records of a batch that is larger than the cache, unless `account` has room for
    /// them. A queue calls this between its iterations.
    pub fn charge_or_clear(&mut self, account: &Account) {
        let Some(chunk) = self.chunks.front_mut().filter(|c| c.bytes > CACHED_BYTES) else {
            return;
        };
        let charge = chunk.charge.get_or_insert_with(|| account.charge());
        if !charge.resize_if_free(chunk.bytes) {
            self.clear();
        }
    }

    fn load(&self, from: i64) -> Result<Chunk, ReadFailure> {
        let reader = LogReader::new(&self.cluster, &self.partition, Some(ReaderKind::Consumer));
        let read = reader.read(ReadRange {
            from,
            upper: self.bounds().1,
            bytes_max: CHUNK_BYTES,
            at_least_one: true,
            committed: true,
        })?;
        let mut records = Vec::new();
        let mut first = from;
        for slice in &read.batches.slices {
            let mut rest = slice.bytes().clone();
            while let Ok(header) = BatchHeader::parse(&rest) {
                let batch = rest.split_to(header.size_in_bytes());
                first = first.min(header.base_offset);
                let is_for_other = |group| is_for_other_group(&header, &batch, group);
                if is_deliverable(&header, &read.aborted)
                    && !self.group.as_deref().is_some_and(is_for_other)
                {
                    match header.compression().is_ok_and(|codec| codec.id() == 0) {
                        true => cut(&batch, &mut records),
                        false => blocking(|| cut(&batch, &mut records)),
                    }
                }
            }
        }
        Ok(Chunk {
            first,
            next: read.batches.next_offset,
            bytes: records
                .iter()
                .map(|record| size_of::<Record>() + record.fields.len())
                .sum(),
            records,
            charge: None,
        })
    }

    fn report(&mut self, failure: &ReadFailure) {
        let is_expected = matches!(
            failure,
            ReadFailure::Remote { .. }
                | ReadFailure::Storage(
                    StorageError::OffsetOutOfRange { .. } | StorageError::Closed { .. }
                )
        );
        if !is_expected && !std::mem::replace(&mut self.is_failing, true) {
            let topic = &self.partition.spec().topic;
            tracing::error!("cannot read the messages of a queue in topic {topic}: {failure}");
        }
    }
}

impl Source for LogSource {
    fn bounds(&self) -> (i64, i64) {
        let log = self.partition.log();
        (log.log_start_offset(), log.watermarks().last_stable_offset)
    }

    fn unstable_end(&self) -> i64 {
        let watermarks = self.partition.log().watermarks();
        let is_open = watermarks.last_stable_offset < watermarks.high_watermark;
        if is_open {
            watermarks.high_watermark
        } else {
            0
        }
    }

    fn markers_end(&self) -> i64 {
        self.partition.log().markers_end()
    }

    fn deleted_from(&self, offset: i64) -> Option<Range<i64>> {
        self.partition
            .log()
            .with_deleted(|deleted| deleted.range_from(offset))
    }

    fn new_erasure(&mut self) -> Option<Arc<Erasure>> {
        let log = self.partition.log();
        let epoch = log.erasure_epoch();
        let is_new = std::mem::replace(&mut self.reported_epoch, epoch) != epoch;
        is_new.then(|| log.erasure_from(0))?
    }

    fn read(&mut self, from: i64) -> Result<(&[Record], i64), Unreadable> {
        let epoch = self.partition.log().erasure_epoch();
        if std::mem::replace(&mut self.cached_epoch, epoch) != epoch {
            self.clear();
        }
        let has_offset = |chunk: &Chunk| (chunk.first..chunk.next).contains(&from);
        match self.chunks.iter().position(has_offset) {
            Some(position) => self.chunks.make_contiguous()[..=position].rotate_right(1),
            None => {
                let chunk = self.load(from).map_err(|failure| {
                    self.report(&failure);
                    Unreadable
                })?;
                if !has_offset(&chunk) {
                    return Err(Unreadable);
                }
                self.is_failing = false;
                let mut bytes = 0;
                self.chunks.truncate(CACHED_CHUNKS - 1);
                self.chunks.retain(|older| {
                    bytes += older.bytes;
                    bytes <= CACHED_BYTES
                });
                self.chunks.push_front(chunk);
            }
        }
        let chunk = &self.chunks[0];
        let skipped = chunk.records.partition_point(|record| record.offset < from);
        Ok((&chunk.records[skipped..], chunk.next))
    }
}

fn is_deliverable(header: &BatchHeader, aborted: &[AbortedTransaction]) -> bool {
    let is_aborted = |aborted: &AbortedTransaction| {
        aborted.producer_id == header.producer_id
            && (aborted.first_offset..=aborted.last_offset).contains(&header.base_offset)
    };
    !(header.is_control() || header.is_transactional() && aborted.iter().any(is_aborted))
}

/// Adds the records of `batch`. They share its memory, unless it is compressed.
pub fn cut(batch: &Bytes, records: &mut Vec<Record>) {
    let cut = for_each_record(batch, |record| {
        let fields = record.fields();
        records.push(Record {
            offset: record.offset,
            timestamp_ms: record.timestamp,
            fields: match batch.as_ptr_range().contains(&fields.as_ptr()) {
                true => batch.slice_ref(fields),
                false => Bytes::copy_from_slice(fields),
            },
        });
        true
    });
    // Only releases that did not validate records can have stored such a batch.
    if let Err(error) = cut {
        tracing::warn!("a queue skips the rest of a malformed batch: {error}");
    }
}

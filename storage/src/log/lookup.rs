//! Finds offsets by timestamp (ListOffsets), in the local segments only.

use super::PartitionLog;
use super::index::Lookup;
use super::scan::{Boundary, Found, Scan};
use super::segment::Segment;
use crate::batch::{BatchHeader, batch_crc, for_each_record};
use crate::error::StorageError;
use crate::ids::{LeaderEpoch, Offset};
use std::sync::Arc;

/// `(timestamp, offset, leader epoch)` of a record.
pub type TimestampedOffset = (i64, Offset, LeaderEpoch);

impl PartitionLog {
    /// The first record at or after the log start offset whose timestamp is at least `timestamp`.
    pub fn offset_for_timestamp(
        &self,
        timestamp: i64,
    ) -> Result<Option<TimestampedOffset>, StorageError> {
        self.check_open()?;
        let start = self.log_start_offset();
        let segments: Vec<Arc<Segment>> = self.segments.read().clone();
        for segment in segments {
            if segment.max_timestamp() < timestamp || segment.bytes() == 0 {
                continue;
            }
            let from = {
                let index = segment.loaded_index(Lookup::Timestamp(timestamp), None)?;
                let relative = index.offset_before_timestamp(timestamp);
                start.max(segment.base_offset + i64::from(relative))
            };
            let found = scan(
                self,
                &segment,
                from,
                |batch_max| batch_max >= timestamp,
                |ts, offset| ts >= timestamp && offset >= start,
            )?;
            if found.is_some() {
                return Ok(found);
            }
        }
        Ok(None)
    }

    /// The first record that carries the largest timestamp of the log.
    pub fn offset_of_max_timestamp(&self) -> Result<Option<TimestampedOffset>, StorageError> {
        self.check_open()?;
        let start = self.log_start_offset();
        let segments: Vec<Arc<Segment>> = self.segments.read().clone();
        let mut max = None;
        for segment in segments.iter().filter(|s| s.bytes() > 0) {
            let segment_max = if segment.base_offset < start {
                max_timestamp_from(self, segment, start)?
            } else {
                Some(segment.max_timestamp())
            };
            max = max.max(segment_max);
        }
        match max {
            Some(max) => self.offset_for_timestamp(max),
            None => Ok(None),
        }
    }
}

/// The largest timestamp at or after `start`, which lies within `segment`.
fn max_timestamp_from(
    log: &PartitionLog,
    segment: &Segment,
    start: Offset,
) -> Result<Option<i64>, StorageError> {
    let mut max = None;
    let visit = scan(
        log,
        segment,
        start,
        |_| true,
        |timestamp, offset| {
            if offset >= start {
                max = max.max(Some(timestamp));
            }
            false
        },
    );
    visit.map(|_| max)
}

/// Finds the first record at or after `from` for which `matches(timestamp, offset)` holds. Scans
/// only batches whose maximum timestamp passes `batch_filter`.
fn scan(
    log: &PartitionLog,
    segment: &Segment,
    from: Offset,
    batch_filter: impl Fn(i64) -> bool,
    mut matches: impl FnMut(i64, Offset) -> bool,
) -> Result<Option<TimestampedOffset>, StorageError> {
    let start = segment.position_of(from).and_then(|position| {
        let Some(position) = position else {
            return Ok(Boundary {
                offset: from,
                ..segment.end()
            });
        };
        let offset = segment.header_at(position)?.base_offset;
        Ok(Boundary { position, offset })
    });
    let mut scan = Scan::new(segment, log.reporting(from, start)?)?;
    let (mut batch, mut epochs) = (Vec::new(), log.epoch_check());
    while let Some(found) = scan.step(Some(&mut batch))? {
        let mut header = match found {
            Found::Batch(_, header) => header,
            Found::Corrupt(range) => return Err(log.report_range(segment, range.start)),
        };
        epochs.correct(&mut header, &mut batch);
        if batch_filter(header.max_timestamp)
            && let Some(found) = find_in_batch(&batch, &header, from, &mut matches)?
        {
            return Ok(Some(found));
        }
    }
    Ok(None)
}

/// Finds the first record of a batch for which `matches(timestamp, offset)` holds. If the producer
/// sent undecodable records, the header's timestamp stands for the record at `from`.
pub(super) fn find_in_batch(
    batch: &[u8],
    header: &BatchHeader,
    from: Offset,
    mut matches: impl FnMut(i64, Offset) -> bool,
) -> Result<Option<TimestampedOffset>, StorageError> {
    let mut found = None;
    let mut visit = |timestamp, offset| {
        if matches(timestamp, offset) {
            found = Some((timestamp, offset, header.leader_epoch));
        }
        found.is_none()
    };
    if let Err(error) = for_each_record(batch, |r| visit(r.timestamp, r.offset)) {
        if batch_crc(batch) != header.crc {
            return Err(error.into());
        }
        let first = from.min(header.last_offset()).max(header.base_offset);
        visit(header.max_timestamp, first);
    }
    Ok(found)
}

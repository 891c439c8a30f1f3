//! Checks the batches of a fetch response, and fills the gaps that compaction has left.

use bytes::Bytes;
use tidelog_records::batch::{BatchHeader, EndTxnMarker, HEADER_BYTES, batch_crc, rebuild};

/// A batch's last offset delta has 31 bits.
const FILLER_OFFSETS_MAX: i64 = 1 << 30;
/// Bounds the work for one gap. The next fetch continues it.
const FILLERS_MAX: usize = 16;
/// Leaves room for arithmetic on offsets.
pub const OFFSET_MAX: i64 = 1 << 62;
/// The position of the format version, in all formats.
const MAGIC: usize = 16;

/// The end of a log.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Tail {
    pub end: i64,
    /// The leader epoch of the last batch.
    pub epoch: Option<i32>,
}

/// Batches that continue a log without a gap.
#[derive(Debug, PartialEq, Eq)]
pub struct Continuation {
    pub batches: Vec<Bytes>,
    pub tail: Tail,
    /// The source has removed records in this range.
    pub is_compacted: bool,
}

#[derive(Debug, PartialEq, Eq)]
pub enum Mismatch {
    /// A batch begins at this offset, which the log has, and ends beyond the log.
    Overlap(i64),
    Unreadable(String),
}

/// The offset of the first batch.
pub fn first_offset(records: &[u8]) -> Option<i64> {
    BatchHeader::parse(records)
        .ok()
        .map(|header| header.base_offset)
}

/// The size of the incomplete batch at the end, if there is one.
pub fn truncated_bytes(mut records: &[u8]) -> usize {
    while let Ok(header) = BatchHeader::parse(records)
        && let Some(rest) = records.get(header.size_in_bytes()..)
    {
        records = rest;
    }
    records.len()
}

/// The headers of the complete batches.
///
/// # Errors
/// Fails if a batch is corrupt.
pub fn headers(mut records: Bytes) -> Result<Vec<BatchHeader>, String> {
    let batches = std::iter::from_fn(|| split_batch(&mut records).transpose());
    batches.map(|batch| Ok(batch?.0)).collect()
}

/// Skips the batches that the log has, and an incomplete one at the end. A faulty batch is an error
/// once all before it are copied.
pub fn continue_log(tail: Tail, mut records: Bytes) -> Result<Continuation, Mismatch> {
    let mut next = Continuation {
        batches: Vec::new(),
        tail,
        is_compacted: false,
    };
    loop {
        let (header, batch) = match split_batch(&mut records) {
            Ok(Some(batch)) => batch,
            Err(reason) if next.batches.is_empty() => {
                return Err(Mismatch::Unreadable(format!(
                    "cannot copy offset {}: {reason}",
                    tail.end
                )));
            }
            _ => return Ok(next),
        };
        let end = header.last_offset() + 1;
        if end <= next.tail.end {
            continue;
        }
        // The placeholders of the source's replicas may have different boundaries.
        let gap_end = if header.is_filler() {
            end
        } else {
            header.base_offset
        };
        if gap_end < next.tail.end {
            return Err(Mismatch::Overlap(header.base_offset));
        }
        next.is_compacted |= i64::from(header.record_count) < end - next.tail.end;
        if !next.fill(gap_end, header.leader_epoch) {
            return Ok(next);
        }
        if !header.is_filler() {
            next.batches.push(batch);
            next.tail = Tail {
                end,
                epoch: Some(header.leader_epoch),
            };
        }
    }
}

impl Continuation {
    /// A gap has the preceding epoch, so that no epoch begins earlier than in the source. Returns
    /// whether the gap is closed.
    fn fill(&mut self, until: i64, next_epoch: i32) -> bool {
        let epoch = self.tail.epoch.unwrap_or(next_epoch);
        for _ in 0..FILLERS_MAX {
            let end = until.min(self.tail.end + FILLER_OFFSETS_MAX);
            if end == self.tail.end {
                return true;
            }
            self.batches
                .push(rebuild::filler(self.tail.end, end - 1, epoch).into());
            self.tail.end = end;
        }
        false
    }
}

/// Takes the first batch, if it is complete.
pub fn split_batch(records: &mut Bytes) -> Result<Option<(BatchHeader, Bytes)>, String> {
    if let Some(magic @ (0 | 1)) = records.get(MAGIC) {
        return Err(format!("message format {magic} is not supported"));
    }
    if records.len() < HEADER_BYTES {
        return Ok(None);
    }
    let header = BatchHeader::parse(records).map_err(|error| error.to_string())?;
    if records.len() < header.size_in_bytes() {
        return Ok(None);
    }
    let batch = records.split_to(header.size_in_bytes());
    if batch_crc(&batch) != header.crc {
        return Err("the batch has a wrong checksum".to_owned());
    }
    if !(0..OFFSET_MAX).contains(&header.base_offset) || header.last_offset_delta < 0 {
        return Err("the batch has impossible offsets".to_owned());
    }
    // A marker that cannot be read would stop every replica that applies it.
    if header.is_control() {
        EndTxnMarker::parse(&batch).map_err(|error| error.to_string())?;
    }
    Ok(Some((header, batch)))
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;
    use tidelog_records::batch::samples::Sample;

    const EMPTY: Tail = Tail {
        end: 0,
        epoch: None,
    };

    fn batch(offset: i64, count: usize, epoch: i32) -> Vec<u8> {
        let mut bytes = Sample::of(count, 5, 0).build().to_vec();
        bytes[0..8].copy_from_slice(&offset.to_be_bytes());
        bytes[12..16].copy_from_slice(&epoch.to_be_bytes());
        bytes
    }

    #[test]
    fn a_batch_across_the_end_is_a_mismatch_unless_it_is_a_placeholder() {
        let tail = Tail {
            end: 2,
            epoch: Some(3),
        };
        assert_eq!(
            continue_log(tail, batch(1, 2, 3).into()),
            Err(Mismatch::Overlap(1))
        );
        let next = continue_log(tail, rebuild::filler(0, 9, 0).into()).unwrap();
        assert_eq!(next.batches, [rebuild::filler(2, 9, 3)]);
    }

    #[test]
    fn copying_stops_before_a_corrupt_batch() {
        let mut corrupt = batch(1, 1, 0);
        corrupt[HEADER_BYTES] ^= 1;
        let next = continue_log(EMPTY, [batch(0, 1, 0), corrupt.clone()].concat().into()).unwrap();
        assert_eq!(next.tail.end, 1);
        assert!(matches!(
            continue_log(next.tail, corrupt.into()),
            Err(Mismatch::Unreadable(_))
        ));
    }

    proptest! {
        #[test]
        fn truncated_responses_yield_the_same_batches_without_gaps(
            shapes in prop::collection::vec((prop_oneof![Just(0), 0..5_i64, Just(1 << 35)], 1..4_usize), 1..8),
            response_bytes in 120..500_usize,
        ) {
            let (mut source, mut end) = (Vec::new(), 0);
            for (epoch, (gap, count)) in shapes.iter().enumerate() {
                let bytes = batch(end + gap, *count, epoch as i32);
                end += gap + *count as i64;
                source.push((end, bytes));
            }
            let (mut tail, mut copied, mut is_compacted) = (EMPTY, Vec::new(), false);
            while tail.end < end {
                let unread = source.iter().filter(|(end, _)| *end > tail.end);
                let response = unread.flat_map(|(_, bytes)| bytes.clone()).take(response_bytes);
                let next = continue_log(tail, response.collect()).unwrap();
                prop_assert!(next.tail.end > tail.end);
                for bytes in next.batches {
                    let header = BatchHeader::parse(&bytes).unwrap();
                    prop_assert_eq!(header.base_offset, tail.end);
                    tail.end = header.last_offset() + 1;
                    match header.is_filler() {
                        true => prop_assert_eq!(header.leader_epoch, (copied.len() as i32 - 1).max(0)),
                        false => copied.push((tail.end, bytes.to_vec())),
                    }
                }
                (tail, is_compacted) = (next.tail, is_compacted | next.is_compacted);
            }
            prop_assert_eq!(copied, source);
            prop_assert_eq!(is_compacted, shapes.iter().any(|(gap, _)| *gap > 0));
        }

        #[test]
        fn a_changed_byte_yields_no_gap_and_no_panic(at in 0..HEADER_BYTES, value: u8) {
            let mut bytes = batch(0, 2, 0);
            bytes[at] = value;
            if let Ok(next) = continue_log(EMPTY, bytes.into()) {
                prop_assert!(next.batches.first().is_none_or(|first| first_offset(first) == Some(0)));
            }
        }
    }
}

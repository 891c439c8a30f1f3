//! Restores a batch that is corrupt on every replica, but in different places.
//!
//! A batch may hold thousands of records. Its checksum decides whether a combination of the copies is right.

use crate::batch::{BatchHeader, HEADER_BYTES, batch_crc};
use crate::ids::Offset;
use std::ops::Range;

/// Each combination that is tried has a chance of 2⁻³² to pass the checksum although it is wrong.
const COMBINATIONS_MAX: usize = 256;
/// Differences that are closer than one of these distances count as one fault: a block, or a record.
const FAULT_DISTANCES: [usize; 2] = [4096, 1];

/// The batch at `offset`, from `copies` that begin where it does, and may extend beyond it.
pub fn merge_copies(offset: Offset, copies: &[Vec<u8>]) -> Option<(BatchHeader, Vec<u8>)> {
    let declared = copies
        .iter()
        .filter_map(|copy| BatchHeader::parse(copy).ok());
    let mut lengths = Vec::from_iter(declared.map(|header| header.size_in_bytes()));
    lengths.extend(
        copies
            .iter()
            .map(Vec::len)
            .filter(|length| *length >= HEADER_BYTES),
    );
    lengths.sort_unstable();
    lengths.dedup();
    let verified = |batch: &[u8]| {
        let header = BatchHeader::parse(batch).ok()?;
        let fits = header.base_offset == offset && header.size_in_bytes() == batch.len();
        (fits && batch_crc(batch) == header.crc).then(|| (header, batch.to_vec()))
    };
    lengths.into_iter().find_map(|length| {
        let copies = Vec::from_iter(copies.iter().filter_map(|copy| copy.get(..length)));
        let mut batch = majority(&copies)?;
        verified(&batch).or_else(|| {
            FAULT_DISTANCES.into_iter().find_map(|distance| {
                let faults = differences(&copies, distance);
                let count = copies.len().checked_pow(u32::try_from(faults.len()).ok()?);
                (0..count.filter(|count| *count <= COMBINATIONS_MAX)?).find_map(|mut choice| {
                    for fault in &faults {
                        batch[fault.clone()]
                            .copy_from_slice(&copies[choice % copies.len()][fault.clone()]);
                        choice /= copies.len();
                    }
                    verified(&batch)
                })
            })
        })
    })
}

/// The most frequent byte at each position.
fn majority(copies: &[&[u8]]) -> Option<Vec<u8>> {
    let mut merged = copies.first()?.to_vec();
    for at in differences(copies, 1).into_iter().flatten() {
        let bytes = copies.iter().map(|copy| copy[at]);
        merged[at] = bytes
            .clone()
            .max_by_key(|byte| bytes.clone().filter(|b| b == byte).count())?;
    }
    Some(merged)
}

/// The ranges in which the copies differ. The header is never split, because the offset of one batch and
/// the checksum of another would pass as valid.
fn differences(copies: &[&[u8]], distance: usize) -> Vec<Range<usize>> {
    let differs = |at: &usize| copies.iter().any(|copy| copy[*at] != copies[0][*at]);
    let mut ranges: Vec<Range<usize>> = Vec::new();
    for at in (0..copies[0].len()).filter(differs) {
        match ranges.last_mut() {
            Some(last) if at < HEADER_BYTES || at < last.end + distance => last.end = at + 1,
            _ => ranges.push(at..at + 1),
        }
    }
    ranges
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::batch::samples::Sample;
    use proptest::prelude::*;

    proptest! {
        #![proptest_config(ProptestConfig { cases: 32, failure_persistence: None, ..ProptestConfig::default() })]

        /// Each of three distant places is intact in at least one copy.
        #[test]
        fn a_batch_is_restored_from_its_intact_parts(
            faults in prop::array::uniform3((1..7_u8, 0..80_usize, prop::option::of(1..4096_usize))),
        ) {
            let batch = Sample::of(30, 1_000, 1).build().to_vec();
            let offset = BatchHeader::parse(&batch).expect("a header").base_offset;
            let mut copies = vec![[&batch[..], b"the next batch"].concat(); 3];
            for ((damaged, shift, zeros), place) in faults.into_iter().zip([0, 10_000, 20_000]) {
                for n in (0..3).filter(|n| damaged >> n & 1 == 1) {
                    match zeros {
                        Some(count) => copies[n][place + shift..][..count].fill(0),
                        None => copies[n][place + shift] ^= 4,
                    }
                }
            }
            let merged = merge_copies(offset, &copies).expect("a batch").1;
            // The caller corrects the leader epoch.
            prop_assert!(merged[..12] == batch[..12] && merged[16..] == batch[16..]);
            prop_assert!(merge_copies(offset + 1, &copies).is_none());
        }
    }
}

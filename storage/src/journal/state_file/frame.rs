//! The format of a state file: one frame for each version of a group's state.
//!
//! A frame starts at a block boundary, so a torn one cannot destroy an earlier one. It has the bytes
//! that the previous version lacks, then a [`Table`] of the file's ranges that make up the state, and
//! last the table's length as four bytes. The journal has the frame's end and the state's checksum.

use crate::journal::format::blocks;
use fastcdc::v2020::FastCDC;
use prost::Message;
use std::collections::HashMap;
use std::ops::Range;

/// The sizes of the chunks that are compared. Their boundaries follow from the contents, so an
/// insertion changes only the chunks around it. Readers do not depend on these values.
const CHUNK_BYTES_MIN: usize = 128;
const CHUNK_BYTES_AVERAGE: usize = 512;
const CHUNK_BYTES_MAX: usize = 4096;

#[derive(Message)]
struct Table {
    #[prost(uint64, repeated, tag = "1")]
    positions: Vec<u64>,
    #[prost(uint64, repeated, tag = "2")]
    lengths: Vec<u64>,
}

/// One version of a state, with its file up to the end of its frame.
#[derive(Default)]
pub struct Version {
    file: Vec<u8>,
    ranges: Vec<Range<usize>>,
}

impl Version {
    /// `None` unless `file` ends with a frame whose state has the checksum `crc`.
    pub fn parse(file: Vec<u8>, crc: u32) -> Option<Version> {
        let (rest, length) = file.split_last_chunk::<4>()?;
        let start = rest
            .len()
            .checked_sub(u32::from_le_bytes(*length) as usize)?;
        let table = Table::decode(&rest[start..]).ok()?;
        let mut hasher = crc32fast::Hasher::new();
        let mut ranges = Vec::new();
        for (position, length) in table.positions.into_iter().zip(table.lengths) {
            let range = position as usize..position.checked_add(length)? as usize;
            hasher.update(file.get(range.clone())?);
            ranges.push(range);
        }
        (hasher.finalize() == crc).then_some(Version { file, ranges })
    }

    pub fn state(&self) -> Vec<u8> {
        let parts = self.ranges.iter().map(|range| &self.file[range.clone()]);
        parts.collect::<Vec<_>>().concat()
    }

    /// The position of the next frame.
    pub fn next_position(&self) -> usize {
        blocks(self.file.len())
    }

    /// The frame that makes `state` the next version.
    pub fn next_frame(&self, state: &[u8]) -> Vec<u8> {
        let mut stored = HashMap::new();
        for range in &self.ranges {
            for (offset, chunk) in chunks(&self.file[range.clone()]) {
                stored.entry(chunk).or_insert(range.start + offset);
            }
        }
        let (mut frame, mut table, mut end) = (Vec::new(), Table::default(), 0);
        for (_, chunk) in chunks(state) {
            // Of equal chunks, the one that continues the last range keeps the table short.
            let continues = self.file.get(end..end + chunk.len()) == Some(chunk);
            let found = continues
                .then_some(end)
                .or_else(|| stored.get(chunk).copied());
            let position = found.unwrap_or(self.next_position() + frame.len());
            if found.is_none() {
                frame.extend_from_slice(chunk);
            }
            match table.lengths.last_mut() {
                Some(length) if position == end => *length += chunk.len() as u64,
                _ => {
                    table.positions.push(position as u64);
                    table.lengths.push(chunk.len() as u64);
                }
            }
            end = position + chunk.len();
        }
        let table = table.encode_to_vec();
        frame.extend_from_slice(&table);
        frame.extend_from_slice(&(table.len() as u32).to_le_bytes());
        frame
    }
}

/// The chunks of `bytes`, with their offsets.
fn chunks(bytes: &[u8]) -> impl Iterator<Item = (usize, &[u8])> {
    FastCDC::new(bytes, CHUNK_BYTES_MIN, CHUNK_BYTES_AVERAGE, CHUNK_BYTES_MAX)
        .map(|chunk| (chunk.offset, &bytes[chunk.offset..][..chunk.length]))
}

//! Reads the only LZ4 framing that all Kafka clients read: one complete frame of independent blocks.
//!
//! The frame decoder of `lz4_flex` also accepts legacy, linked and unterminated frames. And for each
//! frame it clears a buffer of the declared block size, which is 4 MiB with Go clients, whatever the
//! size of the batch.

use crate::decoder::invalid;
use lz4_flex::block::{DecompressError, decompress_into};
use std::hash::Hasher as _;
use std::io;
use twox_hash::XxHash32;

const MAGIC: [u8; 4] = 0x184D_2204_u32.to_le_bytes();
const FLAG_BLOCK_CHECKSUMS: u8 = 0x10;
const FLAG_CONTENT_SIZE: u8 = 0x08;
const FLAG_CONTENT_CHECKSUM: u8 = 0x04;
/// The other flags: version 1, independent blocks, and no dictionary.
const REQUIRED_FLAGS: u8 = 0x60;
/// Set in the length of a block that is stored uncompressed.
const UNCOMPRESSED_BIT: u32 = 1 << 31;
/// The factor by which a block is first assumed to expand, and by which its buffer then grows.
const GROWTH: usize = 8;

/// The blocks that are not yet decompressed.
pub struct Frame<'a> {
    rest: &'a [u8],
    flags: u8,
    block_bytes_max: usize,
    declared_bytes: Option<u64>,
    content_bytes: u64,
    content_hash: XxHash32,
    has_ended: bool,
}

fn take<'a>(rest: &mut &'a [u8], count: usize) -> io::Result<&'a [u8]> {
    let taken = rest.split_off(..count);
    taken.ok_or_else(|| invalid("the LZ4 frame is truncated"))
}

/// A little-endian number of `count` bytes.
fn take_number(rest: &mut &[u8], count: usize) -> io::Result<u64> {
    let bytes = take(rest, count)?.iter().rev();
    Ok(bytes.fold(0, |number, byte| number << 8 | u64::from(*byte)))
}

fn require(condition: bool, reason: &str) -> io::Result<()> {
    condition.then_some(()).ok_or_else(|| invalid(reason))
}

impl<'a> Frame<'a> {
    pub fn new(input: &'a [u8]) -> io::Result<Frame<'a>> {
        let descriptor = input.strip_prefix(&MAGIC);
        let descriptor = descriptor.ok_or_else(|| invalid("not an LZ4 frame"))?;
        let mut rest = descriptor;
        let (flags, block_size) = (take(&mut rest, 1)?[0], take(&mut rest, 1)?[0]);
        let optional = FLAG_BLOCK_CHECKSUMS | FLAG_CONTENT_SIZE | FLAG_CONTENT_CHECKSUM;
        let reason = "LZ4 blocks must be independent, without a dictionary";
        require(flags & !optional == REQUIRED_FLAGS, reason)?;
        require(block_size & !0x30 == 0x40, "unknown LZ4 block size")?;
        let declared_bytes = (flags & FLAG_CONTENT_SIZE != 0).then(|| take_number(&mut rest, 8));
        let declared_bytes = declared_bytes.transpose()?;
        let hash = XxHash32::oneshot(0, &descriptor[..descriptor.len() - rest.len()]);
        let is_intact = take(&mut rest, 1)?[0] == (hash >> 8) as u8;
        require(is_intact, "LZ4 header checksum mismatch")?;
        Ok(Frame {
            rest,
            flags,
            block_bytes_max: 1 << (8 + 2 * (block_size >> 4)),
            declared_bytes,
            content_bytes: 0,
            content_hash: XxHash32::with_seed(0),
            has_ended: false,
        })
    }

    /// Replaces `chunk` with the next block, or empties it at the end of the frame.
    pub fn read_block(&mut self, chunk: &mut Vec<u8>) -> io::Result<()> {
        chunk.clear();
        if self.has_ended {
            return Ok(());
        }
        let header = take_number(&mut self.rest, 4)? as u32;
        if header == 0 {
            return self.finish();
        }
        let block = take(&mut self.rest, (header & !UNCOMPRESSED_BIT) as usize)?;
        require(
            block.len() <= self.block_bytes_max,
            "an LZ4 block is too large",
        )?;
        if self.flags & FLAG_BLOCK_CHECKSUMS != 0 {
            let is_intact = take_number(&mut self.rest, 4)? == XxHash32::oneshot(0, block).into();
            require(is_intact, "LZ4 block checksum mismatch")?;
        }
        if header & UNCOMPRESSED_BIT == 0 {
            self.decompress(block, chunk)?;
        } else {
            chunk.extend_from_slice(block);
        }
        self.content_bytes += chunk.len() as u64;
        if self.flags & FLAG_CONTENT_CHECKSUM != 0 {
            self.content_hash.write(chunk);
        }
        require(!chunk.is_empty(), "an LZ4 block is empty")
    }

    fn decompress(&self, block: &[u8], chunk: &mut Vec<u8>) -> io::Result<()> {
        loop {
            let bytes = block.len().max(chunk.len()).max(1) * GROWTH;
            chunk.resize(bytes.min(self.block_bytes_max), 0);
            match decompress_into(block, chunk) {
                Ok(length) => {
                    chunk.truncate(length);
                    return Ok(());
                }
                Err(DecompressError::OutputTooSmall { .. }) if bytes < self.block_bytes_max => {}
                Err(error) => return Err(invalid(&error.to_string())),
            }
        }
    }

    fn finish(&mut self) -> io::Result<()> {
        self.has_ended = true;
        if self.flags & FLAG_CONTENT_CHECKSUM != 0 {
            let is_intact = take_number(&mut self.rest, 4)? == self.content_hash.finish_32().into();
            require(is_intact, "LZ4 content checksum mismatch")?;
        }
        let is_complete = self.declared_bytes.is_none_or(|n| n == self.content_bytes);
        require(is_complete, "LZ4 content size mismatch")?;
        require(self.rest.is_empty(), "trailing bytes after the LZ4 frame")
    }
}

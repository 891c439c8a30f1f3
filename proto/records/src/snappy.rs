//! Snappy as Kafka's clients write it: a Xerial stream (Java), or one raw block (librdkafka).

use crate::decoder::{Framing, invalid};
use crate::too_large;
use std::io;

/// A Xerial stream has this magic, a version and the oldest version that can read it (both 1), then
/// blocks of a big-endian length and a raw Snappy block.
const XERIAL_MAGIC: [u8; 8] = [0x82, b'S', b'N', b'A', b'P', b'P', b'Y', 0];
const XERIAL_VERSIONS: [u8; 8] = [0, 0, 0, 1, 0, 0, 0, 1];
const XERIAL_BLOCK_BYTES: usize = 32 << 10;
/// Snappy's densest element copies 64 bytes and takes 3, so no block expands by more.
const RATIO_MAX: usize = 22;

/// Appends `bytes` to `out` as a Xerial stream.
pub fn compress(bytes: &[u8], mut out: Vec<u8>) -> io::Result<Vec<u8>> {
    out.extend_from_slice(&XERIAL_MAGIC);
    out.extend_from_slice(&XERIAL_VERSIONS);
    let mut encoder = snap::raw::Encoder::new();
    for block in bytes.chunks(XERIAL_BLOCK_BYTES) {
        let length_at = out.len();
        let start = length_at + 4;
        out.resize(start + snap::raw::max_compress_len(block.len()), 0);
        let written = encoder.compress(block, &mut out[start..])?;
        out.truncate(start + written);
        out[length_at..start].copy_from_slice(&(written as u32).to_be_bytes());
    }
    Ok(out)
}

/// Decompresses to at most `max` bytes.
pub fn decompress(bytes: &[u8], max: usize) -> io::Result<Vec<u8>> {
    let mut blocks = Blocks::new(bytes, Framing::Any)?;
    let mut out = Vec::new();
    while blocks.append_next(&mut out, max)? {}
    Ok(out)
}

/// The blocks that are not yet decompressed.
pub enum Blocks<'a> {
    Raw(Option<&'a [u8]>),
    Xerial(&'a [u8]),
}

impl<'a> Blocks<'a> {
    pub fn new(bytes: &'a [u8], framing: Framing) -> io::Result<Blocks<'a>> {
        let Some(rest) = bytes.strip_prefix(&XERIAL_MAGIC) else {
            return Ok(Blocks::Raw(Some(bytes)));
        };
        let (version, _) = rest.split_first_chunk().ok_or_else(truncated)?;
        if framing == Framing::Portable && i32::from_be_bytes(*version) < 1 {
            return Err(invalid("the Snappy stream has an unknown version"));
        }
        let blocks = rest.get(XERIAL_VERSIONS.len()..).ok_or_else(truncated)?;
        Ok(Blocks::Xerial(blocks))
    }

    /// Appends the next block to `out`, which may grow to `max` bytes. Returns false at the end of
    /// the input.
    pub fn append_next(&mut self, out: &mut Vec<u8>, max: usize) -> io::Result<bool> {
        let Some(block) = self.next_block()? else {
            return Ok(false);
        };
        let length = snap::raw::decompress_len(block)?;
        if length > block.len().saturating_mul(RATIO_MAX) {
            let reason = format!(
                "a Snappy block of {} bytes cannot decompress to {length}",
                block.len()
            );
            return Err(invalid(&reason));
        }
        let start = out.len();
        if length > max.saturating_sub(start) {
            return Err(too_large(max));
        }
        out.resize(start + length, 0);
        snap::raw::Decoder::new().decompress(block, &mut out[start..])?;
        Ok(true)
    }

    fn next_block(&mut self) -> io::Result<Option<&'a [u8]>> {
        match self {
            Blocks::Raw(block) => Ok(block.take()),
            Blocks::Xerial([]) => Ok(None),
            Blocks::Xerial(rest) => {
                let (length, tail) = rest.split_first_chunk().ok_or_else(truncated)?;
                let length = u32::from_be_bytes(*length) as usize;
                let (block, tail) = tail.split_at_checked(length).ok_or_else(truncated)?;
                *rest = tail;
                Ok(Some(block))
            }
        }
    }
}

fn truncated() -> io::Error {
    io::Error::new(
        io::ErrorKind::UnexpectedEof,
        "the Snappy stream is truncated",
    )
}

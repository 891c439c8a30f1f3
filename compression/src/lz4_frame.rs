//! The structure of an LZ4 frame, as far as Kafka's clients restrict it.

use crate::decoder::invalid;
use std::io;

const MAGIC: [u8; 4] = 0x184D_2204_u32.to_le_bytes();
const FLAG_INDEPENDENT_BLOCKS: u8 = 0x20;
const FLAG_BLOCK_CHECKSUMS: u8 = 0x10;
const FLAG_CONTENT_SIZE: u8 = 0x08;
const FLAG_CONTENT_CHECKSUM: u8 = 0x04;
/// Set in the length of a block that is stored uncompressed.
const UNCOMPRESSED_BIT: u32 = 1 << 31;

/// Checks that `input` is exactly one complete frame of independent blocks. The Java client reads
/// nothing else, while the decoder also accepts legacy, linked and unterminated frames.
pub fn check_portable(input: &[u8]) -> io::Result<()> {
    let Some(&[flags, ..]) = input.strip_prefix(&MAGIC) else {
        return Err(invalid("not an LZ4 frame"));
    };
    if flags & FLAG_INDEPENDENT_BLOCKS == 0 {
        return Err(invalid("LZ4 blocks must be independent"));
    }
    let optional = |flag: u8, bytes: usize| if flags & flag == 0 { 0 } else { bytes };
    // The flags, the block size and the header's checksum take one byte each.
    let mut position = MAGIC.len() + 3 + optional(FLAG_CONTENT_SIZE, 8);
    loop {
        let length = input.get(position..).and_then(<[u8]>::first_chunk);
        let length = length.ok_or_else(|| invalid("the LZ4 frame is truncated"))?;
        position += length.len();
        match u32::from_le_bytes(*length) {
            0 => break,
            length => position += (length & !UNCOMPRESSED_BIT) as usize,
        }
        position += optional(FLAG_BLOCK_CHECKSUMS, 4);
    }
    if position + optional(FLAG_CONTENT_CHECKSUM, 4) != input.len() {
        return Err(invalid("the LZ4 frame does not end with the batch"));
    }
    Ok(())
}

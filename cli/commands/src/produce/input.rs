//! Reads ahead, in blocks of whole lines.

use super::line_ends::{Content, LineEnds};
use anyhow::{Result, bail};
use bytes::{Bytes, BytesMut};
use std::fmt;
use std::io::{Chain, Cursor, Read, Take};
use tidelog_values::text::TextError;
use tidelog_values::text::encoding::{EXAMINED_BYTES_MAX, Encoding, Utf16, detect};
use tokio::sync::mpsc;

/// A longer line is rejected rather than held in memory.
pub const LINE_BYTES_MAX: usize = 64 << 20;
const BLOCK_BYTES: usize = 256 << 10;

/// The error for a line that is too long to buffer. No part of it was sent.
#[derive(Debug)]
pub struct LongLine;

impl fmt::Display for LongLine {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(
            f,
            "the line is longer than {LINE_BYTES_MAX} bytes and was not sent"
        )
    }
}

impl std::error::Error for LongLine {}

/// A block of complete lines. Only the last line of the input may lack its line feed.
pub struct Block {
    pub text: Bytes,
    /// Input bytes read so far, which may extend slightly past this block.
    pub read_bytes: u64,
}

/// Reads until the end of the input or until the receiver is dropped. Unless it is raw, converts UTF-16
/// to UTF-8, strips a byte-order mark, and ends lines at carriage returns if there is no line feed.
///
/// # Errors
/// Fails if the input cannot be read or a line is invalid. Earlier blocks have been sent by then.
pub fn read_blocks(input: impl Read, content: Content, blocks: &mpsc::Sender<Block>) -> Result<()> {
    let mut decoded = Decoded::open(input, content == Content::Raw)?;
    let mut line_ends = LineEnds::new(content);
    let mut buffer = BytesMut::new();
    loop {
        let filled = buffer.len();
        let has_more = decoded.read(&mut buffer)?;
        let is_final = !has_more || buffer.len() > LINE_BYTES_MAX;
        let changed_from = line_ends.normalize(&mut buffer, filled, is_final);
        if !has_more {
            if !buffer.is_empty() {
                // The receiver may be gone, in which case it reports its own error.
                let _ = blocks.blocking_send(decoded.block(buffer));
            }
            return Ok(());
        }
        let newline = buffer[changed_from..]
            .iter()
            .rposition(|&byte| byte == b'\n');
        match newline {
            Some(at) => {
                let block = buffer.split_to(changed_from + at + 1);
                if blocks.blocking_send(decoded.block(block)).is_err() {
                    return Ok(());
                }
            }
            None if buffer.len() > LINE_BYTES_MAX => return Err(LongLine.into()),
            None => {}
        }
    }
}

/// The input after decoding.
struct Decoded<R> {
    input: Chain<Cursor<Vec<u8>>, Take<R>>,
    /// `None` if the bytes pass through unchanged.
    decoder: Option<Utf16>,
    undecoded: Vec<u8>,
    read_bytes: u64,
}

impl<R: Read> Decoded<R> {
    fn open(mut input: R, raw: bool) -> Result<Decoded<R>> {
        let mut first = Vec::new();
        let mut is_eof = false;
        let decoder = if raw {
            None
        } else {
            find_decoder(&mut input, &mut first, &mut is_eof)?
        };
        // Do not read again after end of file, because a terminal would wait for another Ctrl-D.
        let rest = input.take(if is_eof { 0 } else { u64::MAX });
        Ok(Decoded {
            input: Cursor::new(first).chain(rest),
            decoder,
            undecoded: Vec::new(),
            read_bytes: 0,
        })
    }

    fn block(&self, text: BytesMut) -> Block {
        Block {
            text: text.freeze(),
            read_bytes: self.read_bytes,
        }
    }

    /// Appends the next chunk to `out`. Returns `false` at the end of the input.
    fn read(&mut self, out: &mut BytesMut) -> Result<bool> {
        let Some(decoder) = &mut self.decoder else {
            let filled = out.len();
            out.resize(filled + BLOCK_BYTES, 0);
            let count = self.input.read(&mut out[filled..])?;
            out.truncate(filled + count);
            self.read_bytes += count as u64;
            return Ok(count > 0);
        };
        self.undecoded.clear();
        let count = read_more(&mut self.input, &mut self.undecoded, BLOCK_BYTES)?;
        if count == 0 {
            decoder.finish()?;
        }
        self.read_bytes += count as u64;
        decoder.decode(&self.undecoded, out)?;
        Ok(count > 0)
    }
}

/// Reads enough to detect the encoding, possibly the whole input. Leaves the bytes after the
/// byte-order mark in `first`.
fn find_decoder(
    input: &mut impl Read,
    first: &mut Vec<u8>,
    is_eof: &mut bool,
) -> Result<Option<Utf16>> {
    let start = loop {
        *is_eof = read_more(input, first, EXAMINED_BYTES_MAX)? == 0;
        if let Some(start) = detect(first, *is_eof) {
            break start;
        }
    };
    first.drain(..start.mark_bytes);
    match start.encoding {
        Encoding::Bytes => Ok(None),
        Encoding::Utf32 => bail!(TextError::Utf32),
        Encoding::Utf16 { high_first } => {
            if start.mark_bytes == 0 {
                eprintln!(
                    "tidelog: the input looks like UTF-16 and is decoded as such; use --raw to \
                     keep its bytes unchanged"
                );
            }
            Ok(Some(Utf16::new(high_first)))
        }
    }
}

/// Appends up to `bytes_max` bytes and returns their number; 0 at the end of the input.
fn read_more(input: &mut impl Read, out: &mut Vec<u8>, bytes_max: usize) -> Result<usize> {
    let filled = out.len();
    out.resize(filled + bytes_max, 0);
    let count = input.read(&mut out[filled..])?;
    out.truncate(filled + count);
    Ok(count)
}

#[cfg(test)]
pub mod tests {
    use super::*;

    /// A reader that returns its bytes in small chunks.
    pub struct ChunkedReader(pub Vec<u8>, pub usize);

    impl Read for ChunkedReader {
        fn read(&mut self, out: &mut [u8]) -> std::io::Result<usize> {
            let count = self.1.min(self.0.len()).min(out.len());
            out[..count].copy_from_slice(&self.0[..count]);
            self.0.drain(..count);
            Ok(count)
        }
    }

    #[test]
    fn blocks_end_at_line_boundaries_for_any_chunk_size() {
        for piece in 1..12 {
            let text = b"one\n\ntwo three\nlast without end".to_vec();
            let (sender, mut receiver) = mpsc::channel(64);
            read_blocks(ChunkedReader(text.clone(), piece), Content::Text, &sender).unwrap();
            drop(sender);
            let mut all = Vec::new();
            while let Ok(block) = receiver.try_recv() {
                assert!(all.is_empty() || all.ends_with(b"\n"));
                all.extend_from_slice(&block.text);
                assert!(block.read_bytes >= all.len() as u64);
            }
            assert_eq!(all, text, "in chunks of {piece}");
        }
    }
}

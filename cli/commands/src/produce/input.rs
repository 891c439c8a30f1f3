//! Reads ahead, in blocks of whole lines.

use anyhow::Result;
use bytes::{Bytes, BytesMut};
use encoding_rs::{Decoder, DecoderResult, Encoding, UTF_8};
use std::fmt;
use std::io::{Chain, Cursor, Read, Take};
use tidelog_values::text::{TextError, reject_utf32};
use tokio::sync::mpsc;

/// A longer line is rejected rather than held in memory.
pub const LINE_BYTES_MAX: usize = 64 << 20;
const BLOCK_BYTES: usize = 256 << 10;
const MARK_BYTES_MAX: usize = 4;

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

/// Reads until the end of the input or until the receiver is dropped. Unless the input is raw,
/// strips a byte order mark, and converts UTF-16 that has one to UTF-8.
///
/// # Errors
/// Fails if the input cannot be read or a line is invalid. Earlier blocks have been sent by then.
pub fn read_blocks(input: impl Read, is_raw: bool, blocks: &mpsc::Sender<Block>) -> Result<()> {
    let mut decoded = Decoded::open(input, is_raw)?;
    let mut buffer = BytesMut::new();
    loop {
        let filled = buffer.len();
        if !decoded.read(&mut buffer)? {
            if !buffer.is_empty() {
                // The receiver may be gone, in which case it reports its own error.
                let _ = blocks.blocking_send(decoded.block(buffer));
            }
            return Ok(());
        }
        let newline = buffer[filled..].iter().rposition(|&byte| byte == b'\n');
        match newline {
            Some(at) => {
                let block = buffer.split_to(filled + at + 1);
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
    decoder: Option<Decoder>,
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
        self.read_bytes += count as u64;
        let bytes_max = decoder.max_utf8_buffer_length_without_replacement(count);
        let filled = out.len();
        out.resize(filled + bytes_max.expect("a block is small"), 0);
        // The readers of `encoding_rs_io` would replace an incomplete character without notice.
        let (result, _, written) = decoder.decode_to_utf8_without_replacement(
            &self.undecoded,
            &mut out[filled..],
            count == 0,
        );
        out.truncate(filled + written);
        match result {
            DecoderResult::InputEmpty => Ok(count > 0),
            _ => Err(TextError::IncompleteUtf16.into()),
        }
    }
}

/// Reads the byte order mark, and leaves any other bytes that it has read in `first`.
fn find_decoder(
    input: &mut impl Read,
    first: &mut Vec<u8>,
    is_eof: &mut bool,
) -> Result<Option<Decoder>> {
    // No mark has a line feed, so a short line that is typed need not wait for the next one.
    while !*is_eof && first.len() < MARK_BYTES_MAX && !first.contains(&b'\n') {
        *is_eof = read_more(input, first, BLOCK_BYTES)? == 0;
    }
    reject_utf32(first)?;
    let Some((encoding, mark_bytes)) = Encoding::for_bom(first) else {
        return Ok(None);
    };
    first.drain(..mark_bytes);
    Ok((encoding != UTF_8).then(|| encoding.new_decoder_without_bom_handling()))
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
            read_blocks(ChunkedReader(text.clone(), piece), false, &sender).unwrap();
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

    fn read_all(input: &[u8], chunk_bytes: usize) -> Result<Vec<u8>> {
        let (sender, mut receiver) = mpsc::channel(64);
        read_blocks(ChunkedReader(input.to_vec(), chunk_bytes), false, &sender)?;
        let blocks = std::iter::from_fn(|| receiver.try_recv().ok());
        Ok(blocks.flat_map(|block| block.text).collect())
    }

    #[test]
    fn input_without_a_byte_order_mark_is_unchanged() {
        for input in [&b"a\0b\0\n\0"[..], b"f\xfcr \x80\n", b"a\rb\r", b"\xef\xbb"] {
            for chunk_bytes in [1, 64] {
                assert_eq!(read_all(input, chunk_bytes).unwrap(), input);
            }
        }
    }

    #[test]
    fn no_character_is_replaced() {
        for (input, expected) in [
            (&b"\xff\xfe\0\0a\0\0\0"[..], TextError::Utf32),
            (b"\xff\xfea\0b", TextError::IncompleteUtf16),
            (b"\xff\xfea\0\x34\xd8", TextError::IncompleteUtf16),
            (b"\xfe\xff\xd8\x34\0a\0\n", TextError::IncompleteUtf16),
        ] {
            for chunk_bytes in [1, 64] {
                let error = read_all(input, chunk_bytes).unwrap_err();
                assert_eq!(error.downcast_ref::<TextError>(), Some(&expected));
            }
        }
    }
}

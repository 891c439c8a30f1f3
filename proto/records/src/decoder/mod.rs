//! Streaming decompression: memory use depends on the codec's window, not on the output's size.

use crate::{Compression, lz4_frame, snappy, too_large};
use flate2::bufread::{GzDecoder, MultiGzDecoder};
use std::cell::Cell;
use std::io::{self, Read};
use zstd::zstd_safe::{self, DCtx, DParameter, InBuffer, OutBuffer, ResetDirective};

/// Output that gzip and zstd produce in one step.
const CHUNK_BYTES: usize = 64 << 10;
/// The largest zstd window that decoders accept by default, and that level 22 uses: 128 MiB.
const ZSTD_WINDOW_LOG_MAX: u32 = 27;
/// The window of the levels up to 19: 8 MiB.
const ZSTD_WINDOW_LOG_USUAL: u32 = 23;
/// A thread does not cache a zstd context larger than this.
const ZSTD_CONTEXT_KEPT_BYTES: usize = 4 << 20;

thread_local! {
    /// Creating a context costs more than decompressing a small batch.
    static ZSTD_CONTEXT: Cell<Option<DCtx<'static>>> = const { Cell::new(None) };
}

/// Which variants of a codec's format a [`Decoder`] accepts.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Framing {
    /// Every variant that this crate can read.
    Any,
    /// Only variants that the Java client and librdkafka both read completely: one gzip member, one
    /// LZ4 frame of independent blocks, and no trailing bytes.
    Portable,
}

/// Decompresses the records of a batch, one chunk at a time.
pub struct Decoder<'a> {
    codec: Codec<'a>,
    chunk: Vec<u8>,
    decompressed_bytes: usize,
    max_bytes: usize,
}

enum Codec<'a> {
    None(&'a [u8]),
    GzipMember(Box<GzDecoder<&'a [u8]>>),
    Gzip(Box<MultiGzDecoder<&'a [u8]>>),
    Snappy(snappy::Blocks<'a>),
    Lz4(Box<lz4_flex::frame::FrameDecoder<&'a [u8]>>),
    Lz4Frame(lz4_frame::Frame<'a>),
    Zstd(Zstd<'a>),
}

impl<'a> Decoder<'a> {
    /// Creates a decoder that produces at most `max_bytes`. With a limit of up to 8 MiB, a zstd
    /// frame that needs a larger window also counts as too large.
    ///
    /// # Errors
    /// Fails if the framing is malformed or not accepted.
    pub fn new(
        codec: Compression,
        input: &'a [u8],
        max_bytes: usize,
        framing: Framing,
    ) -> io::Result<Decoder<'a>> {
        let codec = match (codec, framing) {
            (Compression::None, _) => Codec::None(input),
            (Compression::Gzip, Framing::Any) => Codec::Gzip(MultiGzDecoder::new(input).into()),
            (Compression::Gzip, Framing::Portable) => {
                Codec::GzipMember(GzDecoder::new(input).into())
            }
            (Compression::Snappy, _) => Codec::Snappy(snappy::Blocks::new(input, framing)?),
            (Compression::Lz4, Framing::Any) => {
                Codec::Lz4(lz4_flex::frame::FrameDecoder::new(input).into())
            }
            (Compression::Lz4, Framing::Portable) => Codec::Lz4Frame(lz4_frame::Frame::new(input)?),
            (Compression::Zstd, _) => Codec::Zstd(Zstd::new(input, max_bytes)?),
        };
        Ok(Decoder {
            codec,
            chunk: Vec::new(),
            decompressed_bytes: 0,
            max_bytes,
        })
    }

    /// Bytes produced so far.
    pub fn decompressed_bytes(&self) -> usize {
        self.decompressed_bytes
    }

    /// The chunk that [`Decoder::advance`] produced last.
    pub fn chunk(&self) -> &[u8] {
        match self.codec {
            Codec::None(input) => &input[..self.decompressed_bytes],
            _ => &self.chunk,
        }
    }

    /// Replaces the chunk with the next one, which is empty at the end of the input. Uncompressed
    /// input is one chunk, and is neither copied nor limited.
    ///
    /// # Errors
    /// Fails if the input is malformed, or with the kind `FileTooLarge` if it exceeds the limit.
    pub fn advance(&mut self) -> io::Result<()> {
        let chunk = &mut self.chunk;
        let remaining = self.max_bytes.saturating_sub(self.decompressed_bytes);
        match &mut self.codec {
            Codec::None(input) => {
                *input = &input[self.decompressed_bytes..];
                self.decompressed_bytes = input.len();
                return Ok(());
            }
            Codec::Gzip(decoder) => read_chunk(decoder, chunk)?,
            Codec::GzipMember(decoder) => {
                read_chunk(decoder, chunk)?;
                if chunk.is_empty() && !decoder.get_ref().is_empty() {
                    return Err(invalid("trailing bytes after the gzip member"));
                }
            }
            Codec::Snappy(blocks) => {
                chunk.clear();
                while chunk.is_empty() && blocks.append_next(chunk, remaining)? {}
            }
            Codec::Lz4Frame(frame) => frame.read_block(chunk)?,
            Codec::Lz4(decoder) => {
                use std::io::BufRead as _;
                chunk.clear();
                chunk.extend_from_slice(decoder.fill_buf()?);
                decoder.consume(chunk.len());
            }
            Codec::Zstd(decoder) => decoder.read_chunk(chunk)?,
        }
        if chunk.len() > remaining {
            return Err(too_large(self.max_bytes));
        }
        self.decompressed_bytes += chunk.len();
        Ok(())
    }
}

fn read_chunk(reader: &mut impl Read, chunk: &mut Vec<u8>) -> io::Result<()> {
    chunk.resize(CHUNK_BYTES, 0);
    let length = reader.read(chunk)?;
    chunk.truncate(length);
    Ok(())
}

pub(crate) fn invalid(reason: &str) -> io::Error {
    io::Error::new(io::ErrorKind::InvalidData, reason)
}

struct Zstd<'a> {
    /// Present until the decoder is dropped.
    context: Option<DCtx<'static>>,
    input: InBuffer<'a>,
    is_within_frame: bool,
}

impl<'a> Zstd<'a> {
    fn new(input: &'a [u8], max_bytes: usize) -> io::Result<Zstd<'a>> {
        let context = ZSTD_CONTEXT.take().or_else(DCtx::try_create);
        let mut context = context.ok_or(io::ErrorKind::OutOfMemory)?;
        let window_log = if max_bytes > 1 << ZSTD_WINDOW_LOG_USUAL {
            ZSTD_WINDOW_LOG_MAX
        } else {
            ZSTD_WINDOW_LOG_USUAL
        };
        context
            .reset(ResetDirective::SessionOnly)
            .and_then(|_| context.set_parameter(DParameter::WindowLogMax(window_log)))
            .map_err(zstd_error)?;
        Ok(Zstd {
            context: Some(context),
            input: InBuffer::around(input),
            is_within_frame: true,
        })
    }

    fn read_chunk(&mut self, chunk: &mut Vec<u8>) -> io::Result<()> {
        let context = self.context.as_mut().expect("present until the drop");
        chunk.clear();
        chunk.reserve(CHUNK_BYTES);
        while chunk.is_empty() {
            let has_input = self.input.pos() < self.input.src.len();
            if !has_input && !self.is_within_frame {
                break;
            }
            let mut output = OutBuffer::around(&mut *chunk);
            let hint = context.decompress_stream(&mut output, &mut self.input);
            self.is_within_frame = hint.map_err(zstd_error)? != 0;
            if !has_input && self.is_within_frame && chunk.is_empty() {
                return Err(invalid("the zstd frame is truncated"));
            }
        }
        Ok(())
    }
}

impl Drop for Zstd<'_> {
    fn drop(&mut self) {
        let context = self.context.take();
        ZSTD_CONTEXT.set(context.filter(|c| c.sizeof() <= ZSTD_CONTEXT_KEPT_BYTES));
    }
}

fn zstd_error(code: zstd_safe::ErrorCode) -> io::Error {
    use zstd_safe::zstd_sys::ZSTD_ErrorCode::ZSTD_error_frameParameter_windowTooLarge;
    // The library returns negated error numbers.
    let kind = if code.wrapping_neg() == ZSTD_error_frameParameter_windowTooLarge as usize {
        io::ErrorKind::FileTooLarge
    } else {
        io::ErrorKind::InvalidData
    };
    io::Error::new(kind, zstd_safe::get_error_name(code))
}

#[cfg(test)]
mod tests;

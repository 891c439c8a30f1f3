//! Kafka's record batches, for clients and brokers: [`batch`] encodes, parses and validates them,
//! and [`Compression`] has the codecs.
//!
//! This crate may depend only on other crates in `proto`.

pub mod batch;
mod decoder;
mod lz4_frame;
pub mod partitioning;
mod snappy;

pub use decoder::{Decoder, Framing};

use std::fmt;
use std::io::{self, Read, Write};
use std::ops::RangeInclusive;
use std::str::FromStr;

/// The compression codec of a record batch, with Kafka's IDs.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub enum Compression {
    /// No compression.
    #[default]
    None,
    /// Gzip (RFC 1952).
    Gzip,
    /// Snappy in the Xerial stream format, as the Java client writes it.
    Snappy,
    /// The LZ4 frame format.
    Lz4,
    /// Zstandard frames (RFC 8878). Brokers older than Kafka 2.1 do not accept them.
    Zstd,
}

impl Compression {
    /// Every codec, in the order of Kafka's ids, 0 to 4.
    pub const ALL: [Compression; 5] = [
        Compression::None,
        Compression::Gzip,
        Compression::Snappy,
        Compression::Lz4,
        Compression::Zstd,
    ];

    /// Kafka's name, as used in `compression.type` and parsed by `from_str`.
    pub fn name(self) -> &'static str {
        match self {
            Compression::None => "none",
            Compression::Gzip => "gzip",
            Compression::Snappy => "snappy",
            Compression::Lz4 => "lz4",
            Compression::Zstd => "zstd",
        }
    }

    /// Kafka's id, the lowest three attribute bits of a batch.
    pub fn id(self) -> i16 {
        self as i16
    }

    /// The codec of a batch's lowest three attribute bits.
    pub fn from_id(id: i16) -> Option<Compression> {
        Self::ALL.get(usize::try_from(id).ok()?).copied()
    }

    /// Compresses `bytes` and appends the result to `out`.
    ///
    /// # Errors
    /// Fails if the codec reports an error, which is not expected when writing to memory.
    pub fn compress(self, bytes: &[u8], out: Vec<u8>) -> io::Result<Vec<u8>> {
        self.compress_at(None, bytes, out)
    }

    /// The codec's levels, from the fastest to the one with the smallest result, if it has any.
    pub fn levels(self) -> Option<RangeInclusive<i32>> {
        match self {
            Compression::Gzip => Some(0..=9),
            Compression::Zstd => Some(zstd::compression_level_range()),
            Compression::None | Compression::Snappy | Compression::Lz4 => None,
        }
    }

    /// Like [`Compression::compress`], at the nearest of the codec's [levels](Compression::levels).
    ///
    /// # Errors
    /// As [`Compression::compress`].
    pub fn compress_at(
        self,
        level: Option<i32>,
        bytes: &[u8],
        out: Vec<u8>,
    ) -> io::Result<Vec<u8>> {
        let level = level.zip(self.levels());
        let level = level.map(|(level, levels)| level.clamp(*levels.start(), *levels.end()));
        match self {
            Compression::None => {
                let mut out = out;
                out.extend_from_slice(bytes);
                Ok(out)
            }
            Compression::Gzip => {
                let level = level.map(|it| flate2::Compression::new(it.unsigned_abs()));
                let mut encoder = flate2::write::GzEncoder::new(out, level.unwrap_or_default());
                encoder.write_all(bytes)?;
                encoder.finish()
            }
            Compression::Snappy => snappy::compress(bytes, out),
            Compression::Lz4 => {
                use lz4_flex::frame::{BlockMode, BlockSize, FrameEncoder, FrameInfo};
                // The Java client reads only independent blocks.
                let info = FrameInfo::new()
                    .block_mode(BlockMode::Independent)
                    .block_size(BlockSize::Max64KB);
                let mut encoder = FrameEncoder::with_frame_info(info, out);
                encoder.write_all(bytes)?;
                encoder.finish().map_err(io::Error::other)
            }
            Compression::Zstd => {
                let mut encoder = zstd::stream::write::Encoder::new(out, level.unwrap_or(0))?;
                encoder.write_all(bytes)?;
                encoder.finish()
            }
        }
    }

    /// Decompresses to at most `max` bytes.
    ///
    /// # Errors
    /// Fails if the input is malformed, or with the kind `FileTooLarge` if the output would exceed
    /// `max`.
    pub fn decompress(self, bytes: &[u8], max: usize) -> io::Result<Vec<u8>> {
        match self {
            Compression::None => Ok(bytes.to_vec()),
            Compression::Gzip => read_at_most(flate2::read::MultiGzDecoder::new(bytes), max),
            Compression::Snappy => snappy::decompress(bytes, max),
            Compression::Lz4 => read_at_most(lz4_flex::frame::FrameDecoder::new(bytes), max),
            Compression::Zstd => read_at_most(zstd::stream::read::Decoder::new(bytes)?, max),
        }
    }
}

impl fmt::Display for Compression {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.name())
    }
}

impl FromStr for Compression {
    type Err = String;

    fn from_str(name: &str) -> Result<Compression, String> {
        let found = Self::ALL.into_iter().find(|c| c.name() == name);
        found.ok_or_else(|| {
            format!("unknown compression type {name:?}; expected none, gzip, snappy, lz4 or zstd")
        })
    }
}

fn read_at_most(reader: impl Read, max: usize) -> io::Result<Vec<u8>> {
    let mut out = Vec::new();
    reader.take(max as u64 + 1).read_to_end(&mut out)?;
    if out.len() > max {
        return Err(too_large(max));
    }
    Ok(out)
}

fn too_large(max: usize) -> io::Error {
    let reason = format!("decompresses to more than {max} bytes");
    io::Error::new(io::ErrorKind::FileTooLarge, reason)
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    proptest! {
        #![proptest_config(ProptestConfig::with_cases(64))]

        #[test]
        fn compression_round_trips_within_the_limit(
            pattern in proptest::collection::vec(any::<u8>(), 1..50),
            repeats in 0usize..5000,
        ) {
            let bytes = pattern.repeat(repeats);
            for codec in Compression::ALL {
                let packed = codec.compress(&bytes, vec![1, 2]).unwrap();
                prop_assert_eq!(&packed[..2], &[1, 2]);
                let unpacked = codec.decompress(&packed[2..], bytes.len()).unwrap();
                prop_assert_eq!(&unpacked, &bytes, "{}", codec);
                if codec != Compression::None && !bytes.is_empty() {
                    let error = codec.decompress(&packed[2..], bytes.len() - 1).unwrap_err();
                    prop_assert_eq!(error.kind(), io::ErrorKind::FileTooLarge, "{}", codec);
                }
            }
        }

        #[test]
        fn random_input_fails_or_stays_within_the_limit(
            noise in proptest::collection::vec(any::<u8>(), 0..300),
        ) {
            for codec in &Compression::ALL[1..] {
                if let Ok(out) = codec.decompress(&noise, 4096) {
                    prop_assert!(out.len() <= 4096);
                }
            }
        }
    }

    #[test]
    fn raw_snappy_is_read_too() {
        let raw = snap::raw::Encoder::new()
            .compress_vec(b"hello hello hello")
            .unwrap();
        let read = Compression::Snappy.decompress(&raw, 100).unwrap();
        assert_eq!(read, b"hello hello hello");
    }
}

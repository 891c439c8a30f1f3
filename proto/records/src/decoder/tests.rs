use super::*;
use proptest::prelude::*;
use std::io::Write as _;

fn decode(codec: Compression, input: &[u8], max: usize, framing: Framing) -> io::Result<Vec<u8>> {
    let mut decoder = Decoder::new(codec, input, max, framing)?;
    let mut out = Vec::new();
    loop {
        decoder.advance()?;
        if decoder.chunk().is_empty() {
            return Ok(out);
        }
        out.extend_from_slice(decoder.chunk());
    }
}

fn portable(codec: Compression, input: &[u8]) -> io::Result<Vec<u8>> {
    decode(codec, input, 1 << 20, Framing::Portable)
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(32))]

    #[test]
    fn chunks_add_up_to_the_input_within_the_limit(
        pattern in proptest::collection::vec(any::<u8>(), 1..50),
        repeats in 1usize..5000,
    ) {
        let bytes = pattern.repeat(repeats);
        for codec in Compression::ALL {
            let compressed = codec.compress(&bytes, Vec::new()).unwrap();
            for framing in [Framing::Any, Framing::Portable] {
                prop_assert_eq!(&decode(codec, &compressed, bytes.len(), framing).unwrap(), &bytes);
                if codec != Compression::None {
                    let error = decode(codec, &compressed, bytes.len() - 1, framing).unwrap_err();
                    prop_assert_eq!(error.kind(), io::ErrorKind::FileTooLarge, "{}", codec);
                }
            }
        }
    }
}

#[test]
fn truncated_input_and_trailing_bytes_are_not_portable() {
    let bytes = b"records ".repeat(20);
    for codec in &Compression::ALL[1..] {
        let compressed = codec.compress(&bytes, Vec::new()).unwrap();
        for length in 0..compressed.len() {
            let decoded = portable(*codec, &compressed[..length]);
            // A Xerial header alone is an empty stream.
            assert!(!decoded.is_ok_and(|d| !d.is_empty()), "{codec}, {length}");
        }
        assert!(portable(*codec, &[&compressed[..], b"x"].concat()).is_err());
    }
}

#[test]
fn only_zstd_may_have_several_frames() {
    for codec in [Compression::Gzip, Compression::Lz4, Compression::Zstd] {
        let twice = codec.compress(b"half", Vec::new()).unwrap().repeat(2);
        let expected = (codec == Compression::Zstd).then(|| b"halfhalf".to_vec());
        assert_eq!(portable(codec, &twice).ok(), expected, "{codec}");
    }
}

#[test]
fn lz4_blocks_must_be_independent_and_may_have_checksums() {
    use lz4_flex::frame::{BlockMode, FrameEncoder, FrameInfo};
    let frame = |info: FrameInfo| {
        let mut encoder = FrameEncoder::with_frame_info(info, Vec::new());
        encoder.write_all(b"records").unwrap();
        encoder.finish().unwrap()
    };
    let linked = frame(FrameInfo::new().block_mode(BlockMode::Linked));
    assert!(portable(Compression::Lz4, &linked).is_err());
    let stored = decode(Compression::Lz4, &linked, 100, Framing::Any);
    assert_eq!(stored.unwrap(), b"records");
    let info = FrameInfo::new().block_checksums(true);
    let checked = frame(info.content_checksum(true).content_size(Some(7)));
    assert_eq!(portable(Compression::Lz4, &checked).unwrap(), b"records");
}

#[test]
fn a_large_zstd_window_needs_a_large_limit() {
    let mut encoder = zstd::stream::write::Encoder::new(Vec::new(), 1).unwrap();
    encoder.window_log(25).unwrap();
    encoder.write_all(b"records").unwrap();
    let frame = encoder.finish().unwrap();
    let error = portable(Compression::Zstd, &frame).unwrap_err();
    assert_eq!(error.kind(), io::ErrorKind::FileTooLarge);
    let decoded = decode(Compression::Zstd, &frame, 30 << 20, Framing::Portable);
    assert_eq!(decoded.unwrap(), b"records");
}

#[test]
fn lz4_frames_of_every_block_size_are_read_and_their_checksums_verified() {
    use lz4_flex::frame::BlockSize::{Max1MB, Max4MB, Max64KB, Max256KB};
    use lz4_flex::frame::{FrameEncoder, FrameInfo};
    let text: String = (0..40_000).map(|number| format!("{number},")).collect();
    for block_size in [Max64KB, Max256KB, Max1MB, Max4MB] {
        for bytes in [text.as_bytes(), &vec![0; 900_000], b"x"] {
            let info = FrameInfo::new().block_size(block_size);
            let mut encoder =
                FrameEncoder::with_frame_info(info.content_checksum(true), Vec::new());
            encoder.write_all(bytes).unwrap();
            let frame = encoder.finish().unwrap();
            assert!(portable(Compression::Lz4, &frame).unwrap() == bytes);
            for checksum_at in [6, frame.len() - 1] {
                let mut corrupt = frame.clone();
                corrupt[checksum_at] ^= 1;
                assert!(portable(Compression::Lz4, &corrupt).is_err());
            }
        }
    }
}

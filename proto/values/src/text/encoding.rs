//! Detects the encodings that editors and shells write: UTF-8 with a byte order mark, and UTF-16.
//! Other input is passed through unchanged.

use super::TextError;
use bytes::BytesMut;

/// The encoding of the input.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Encoding {
    /// UTF-8, or any other input that is passed through.
    Bytes,
    /// UTF-16.
    Utf16 {
        /// Whether the text is big-endian.
        high_first: bool,
    },
    /// UTF-32, which is only detected in order to refuse it.
    Utf32,
}

/// The encoding detected from the first bytes of an input.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct DetectedEncoding {
    /// The encoding.
    pub encoding: Encoding,
    /// Length of the byte order mark. Without a mark, UTF-16 is a heuristic guess.
    pub mark_bytes: usize,
}

const LOW_FIRST: Encoding = Encoding::Utf16 { high_first: false };
const HIGH_FIRST: Encoding = Encoding::Utf16 { high_first: true };

/// Where one mark is a prefix of another, the longer one comes first.
const MARKS: [(&[u8], Encoding); 5] = [
    (&[0xff, 0xfe, 0, 0], Encoding::Utf32),
    (&[0, 0, 0xfe, 0xff], Encoding::Utf32),
    (&[0xef, 0xbb, 0xbf], Encoding::Bytes),
    (&[0xff, 0xfe], LOW_FIRST),
    (&[0xfe, 0xff], HIGH_FIRST),
];

/// Without a mark, this many bytes of ASCII in UTF-16 suffice to detect it.
const HEURISTIC_BYTES: usize = 16;
/// The most bytes that are examined if the first characters are not ASCII.
pub const EXAMINED_BYTES_MAX: usize = 4096;

/// Detects the encoding from the first bytes of an input. Returns `None` if more bytes are needed,
/// which never happens if `is_complete` is set.
pub fn detect(first: &[u8], is_complete: bool) -> Option<DetectedEncoding> {
    let is_partial_mark = |mark: &[u8]| mark.len() > first.len() && mark.starts_with(first);
    if !is_complete && MARKS.iter().any(|(mark, _)| is_partial_mark(mark)) {
        return None;
    }
    let start = |encoding, mark_bytes| {
        Some(DetectedEncoding {
            encoding,
            mark_bytes,
        })
    };
    if let Some((mark, encoding)) = MARKS.iter().find(|(mark, _)| first.starts_with(mark)) {
        return start(*encoding, mark.len());
    }
    let likely = [LOW_FIRST, HIGH_FIRST]
        .into_iter()
        .find(|&encoding| looks_like(first, encoding));
    match likely {
        Some(encoding) if first.len() >= HEURISTIC_BYTES => start(encoding, 0),
        Some(_) if !is_complete => None,
        Some(encoding) if first.len() >= 4 && first.len().is_multiple_of(2) => start(encoding, 0),
        // Waiting for the end of the first line delays no line.
        None if !is_complete && first.len() < EXAMINED_BYTES_MAX && !first.contains(&b'\n') => None,
        None if is_complete && !first.len().is_multiple_of(2) => start(Encoding::Bytes, 0),
        None => start(guess(&first[..first.len().min(EXAMINED_BYTES_MAX)]), 0),
        Some(_) => start(Encoding::Bytes, 0),
    }
}

/// Detects UTF-16 in any script by its ASCII characters, such as spaces and line ends, whose zero
/// bytes UTF-8 text never has.
fn guess(first: &[u8]) -> Encoding {
    let counted =
        [LOW_FIRST, HIGH_FIRST].map(|encoding| (ascii_characters(first, encoding), encoding));
    let likely = counted
        .into_iter()
        .filter_map(|(count, encoding)| Some((count?, encoding)));
    let Some((ascii, encoding)) = likely.max_by_key(|(count, _)| *count) else {
        return Encoding::Bytes;
    };
    // Fields of ordinary text may be separated by zero bytes. In doubt, the bytes stay unchanged.
    let is_field_text = |character| character == '\0' || is_text(character);
    let is_separated_utf8 = || {
        let text = first.utf8_chunks().next().map_or("", |chunk| chunk.valid());
        // The last character may be cut off.
        let is_cut = str::from_utf8(first).is_err_and(|error| error.error_len().is_none());
        (is_cut || text.len() == first.len()) && text.chars().all(is_field_text)
    };
    let is_separated_latin1 = || {
        first
            .iter()
            .map(|&byte| char::from(byte))
            .all(is_field_text)
    };
    let is_nearly_ascii = 3 * ascii >= first.len();
    if first.len() >= 4 && !is_separated_utf8() && (is_nearly_ascii || !is_separated_latin1()) {
        encoding
    } else {
        Encoding::Bytes
    }
}

/// Counts the ASCII characters, or returns `None` unless the bytes are text in this form of UTF-16.
fn ascii_characters(first: &[u8], encoding: Encoding) -> Option<usize> {
    let mut decoded = BytesMut::new();
    Utf16::new(encoding == HIGH_FIRST)
        .decode(first, &mut decoded)
        .ok()?;
    let text = str::from_utf8(&decoded).ok()?;
    let has_line_end = text.contains(['\n', '\r']);
    let ascii = text.bytes().filter(u8::is_ascii).count();
    // Binary data often decodes to a few characters of unrelated scripts.
    (text.chars().all(is_text) && (has_line_end || 4 * ascii > first.len())).then_some(ascii)
}

/// Whether a text file may contain the character: it is no control character, and not for private
/// use.
fn is_text(character: char) -> bool {
    match character {
        '\t' | '\n' | '\r' => true,
        '\u{e000}'..='\u{f8ff}' | '\u{fffe}' | '\u{ffff}' => false,
        other => !other.is_control(),
    }
}

/// Whether the bytes alternate between printable ASCII and 0. An empty first line does not count,
/// so that interactive input does not block.
fn looks_like(first: &[u8], encoding: Encoding) -> bool {
    let letters_at = usize::from(encoding == HIGH_FIRST);
    let is_letter = |byte: u8| matches!(byte, b' '..=b'~' | b'\t' | b'\r' | b'\n');
    let mut bytes = first.iter().enumerate().take(HEURISTIC_BYTES);
    first.first() != Some(&b'\n')
        && bytes.all(|(at, &byte)| {
            if at % 2 == letters_at {
                is_letter(byte)
            } else {
                byte == 0
            }
        })
}

/// Converts streamed UTF-16 to UTF-8.
#[derive(Debug)]
pub struct Utf16 {
    high_first: bool,
    /// The first byte of an incomplete code unit.
    byte: Option<u8>,
    /// The high surrogate of an incomplete character.
    unit: Option<u16>,
}

impl Utf16 {
    /// Creates a decoder, for big-endian text if `high_first` is set.
    pub fn new(high_first: bool) -> Utf16 {
        Utf16 {
            high_first,
            byte: None,
            unit: None,
        }
    }

    /// Appends the text of `bytes` to `out`.
    ///
    /// # Errors
    /// Fails on an unpaired surrogate. The text before it is in `out`.
    pub fn decode(&mut self, bytes: &[u8], out: &mut BytesMut) -> Result<(), TextError> {
        for &byte in bytes {
            let Some(first) = self.byte.take() else {
                self.byte = Some(byte);
                continue;
            };
            let unit = if self.high_first {
                u16::from_be_bytes([first, byte])
            } else {
                u16::from_le_bytes([first, byte])
            };
            self.push(unit, out)?;
        }
        Ok(())
    }

    fn push(&mut self, unit: u16, out: &mut BytesMut) -> Result<(), TextError> {
        let before = self.unit.take();
        if before.is_none() && (0xd800..0xdc00).contains(&unit) {
            self.unit = Some(unit);
            return Ok(());
        }
        for character in char::decode_utf16(before.into_iter().chain([unit])) {
            let character = character.map_err(|_| TextError::IncompleteUtf16)?;
            out.extend_from_slice(character.encode_utf8(&mut [0; 4]).as_bytes());
        }
        Ok(())
    }

    /// # Errors
    /// Fails if the input ended within a character.
    pub fn finish(&self) -> Result<(), TextError> {
        if self.byte.is_some() || self.unit.is_some() {
            return Err(TextError::IncompleteUtf16);
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn encodings_are_detected_as_soon_as_they_are_unambiguous() {
        let cases: [(&[u8], Encoding, usize); 8] = [
            (b"\xef\xbb\xbfann", Encoding::Bytes, 3),
            (b"\xff\xfea\0", LOW_FIRST, 2),
            (b"\xfe\xff\0a", HIGH_FIRST, 2),
            (b"\xff\xfe\0\0a\0\0\0", Encoding::Utf32, 4),
            (b"\0\0\xfe\xff\0\0\0a", Encoding::Utf32, 4),
            (b"a\0n\0n\0\n\0a\0n\0n\0\n\0", LOW_FIRST, 0),
            (b"\0a\0n\0n\0\n\0a\0n\0n\0\n", HIGH_FIRST, 0),
            (b"ann\n", Encoding::Bytes, 0),
        ];
        for (bytes, encoding, mark_bytes) in cases {
            let detected = (0..=bytes.len()).find_map(|end| detect(&bytes[..end], false));
            let expected = DetectedEncoding {
                encoding,
                mark_bytes,
            };
            assert_eq!(detected, Some(expected), "{}", bytes.escape_ascii());
        }
    }

    #[test]
    fn utf16_without_a_mark_is_detected_in_any_script() {
        for text in [
            "Jörg Müller",
            "Jörg Müller\r\nÅsa\r\n",
            "éa\nb\n",
            "Привет\nмир\n",
            "中文\r日本語\r",
            "😀 ok\n",
        ] {
            let little: Vec<_> = text.encode_utf16().flat_map(u16::to_le_bytes).collect();
            let big: Vec<_> = text.encode_utf16().flat_map(u16::to_be_bytes).collect();
            for (bytes, expected) in [(little, LOW_FIRST), (big, HIGH_FIRST)] {
                let detected = detect(&bytes, false).or(detect(&bytes, true));
                assert_eq!(detected.unwrap().encoding, expected, "{text:?}");
            }
        }
    }

    #[test]
    fn binary_data_and_fields_with_zero_bytes_stay_bytes() {
        for bytes in [
            b"key\0value\nother\0value\n" as &[u8],
            b"10\0Y\0N\0\n11\0N\0Y\0\n",
            b"J\xf6rg\0\nM\xfcller\0Bonn\n",
            b"ab\0\nkey\0value\n",
            b"\0\0\0\0\x01\x06Ann\n",
            b"\x08\x96\x01\x12\x04test\0",
            b"f\xfcr\nJ\xf6rg\n\n",
        ] {
            let detected = detect(bytes, true).unwrap();
            assert_eq!(
                detected.encoding,
                Encoding::Bytes,
                "{}",
                bytes.escape_ascii()
            );
        }
    }

    #[test]
    fn interactive_input_does_not_wait_for_more_bytes() {
        for line in ["\n", "a\n", "é\n"] {
            assert!(detect(line.as_bytes(), false).is_some(), "{line:?}");
        }
    }

    #[test]
    fn partial_marks_are_plain_bytes() {
        for bytes in [
            b"" as &[u8],
            b"\xef\xbb",
            b"a\0",
            b"a\0b",
            b"a\0b\0c",
            b"a\0\n",
        ] {
            let start = detect(bytes, true).unwrap();
            let plain = start.encoding == Encoding::Bytes && start.mark_bytes == 0;
            assert!(plain, "{}: {start:?}", bytes.escape_ascii());
        }
    }

    #[test]
    fn incomplete_characters_are_rejected() {
        let mut out = BytesMut::new();
        for bytes in [[0x00, 0xdc, 0x61, 0x00], [0x3d, 0xd8, 0x61, 0x00]] {
            Utf16::new(false).decode(&bytes, &mut out).unwrap_err();
        }
        for bytes in [b"a" as &[u8], b"\x3d\xd8"] {
            let mut cut = Utf16::new(false);
            cut.decode(bytes, &mut out).unwrap();
            cut.finish().unwrap_err();
        }
    }
}

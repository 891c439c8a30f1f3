//! Reads text files that users write: settings, passwords, tokens, PEM and offsets.
//!
//! It accepts UTF-8 and UTF-16, with or without a byte order mark, and any line ends. For anything
//! else the error names the cause and the remedy. Trailing whitespace is left to each format,
//! because it is part of a password but not of a PEM line.
//!
//! [`encoding`] detects and decodes a stream, and [`properties`] and [`jaas`] parse Java's formats.
//! [`invisible`] explains a syntax error that people cannot see.

pub mod encoding;
pub mod invisible;
pub mod jaas;
pub mod properties;

use bytes::BytesMut;
use encoding::{Encoding, Utf16, detect};
use std::borrow::Cow;
use std::io::{self, BufRead};
use std::path::Path;

const BYTE_ORDER_MARK: char = '\u{feff}';

/// Why bytes cannot be read as text.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub enum TextError {
    /// The text is UTF-32, which is not supported.
    #[error("the text is UTF-32; save it as UTF-8")]
    Utf32,
    /// The text is UTF-16, and one of its characters is incomplete.
    #[error("the text is UTF-16 with an incomplete character; save it as UTF-8")]
    IncompleteUtf16,
    /// A line is not valid UTF-8.
    #[error("line {line} is not UTF-8: save the file as UTF-8")]
    NotUtf8 {
        /// The line number, starting at 1.
        line: usize,
    },
    /// A line has a NUL byte.
    #[error("line {line} has a NUL byte, so the file is binary or UTF-16: save it as UTF-8")]
    Nul {
        /// The line number, starting at 1.
        line: usize,
    },
}

impl From<TextError> for io::Error {
    fn from(error: TextError) -> io::Error {
        io::Error::new(io::ErrorKind::InvalidData, error)
    }
}

/// Reads and [decodes](decode) a file.
///
/// # Errors
/// Returns an I/O error, or a [`TextError`] as [`io::ErrorKind::InvalidData`].
pub fn read(path: impl AsRef<Path>) -> io::Result<String> {
    Ok(decode(&std::fs::read(path)?)?)
}

/// Decodes the text, removing byte order marks and normalizing line ends to `\n`.
///
/// # Errors
/// Fails if the bytes are neither UTF-8 nor UTF-16.
pub fn decode(bytes: &[u8]) -> Result<String, TextError> {
    decode_lines(bytes, |line, _| Err(TextError::NotUtf8 { line }))
}

/// Like [`decode`], but decodes a line that is not UTF-8 as Latin-1, the encoding of Java's
/// properties files.
///
/// # Errors
/// Fails if the bytes are UTF-32, incomplete UTF-16 or binary.
pub fn decode_or_latin1(bytes: &[u8]) -> Result<String, TextError> {
    decode_lines(bytes, |_, line| {
        Ok(line.iter().copied().map(char::from).collect())
    })
}

/// Reads the first line without its line end but with its whitespace, as needed for a password.
/// Does not wait for further input unless it is UTF-16.
///
/// # Errors
/// See [`read`].
pub fn first_line(mut input: impl BufRead) -> io::Result<String> {
    let mut bytes = Vec::new();
    input.read_until(b'\n', &mut bytes)?;
    if bytes.contains(&0) || str::from_utf8(&bytes).is_err() {
        // In UTF-16 that byte is only half of a character.
        input.read_to_end(&mut bytes)?;
    }
    let text = decode(&bytes)?;
    Ok(text.lines().next().unwrap_or_default().to_owned())
}

/// Returns PEM as strict parsers expect it: decoded, and without whitespace around lines. Other
/// input, such as a binary keystore, is returned unchanged.
pub fn normalize_pem(bytes: &[u8]) -> Cow<'_, [u8]> {
    match decode_or_latin1(bytes) {
        Ok(text) if text.contains("-----BEGIN") => {
            let lines = text.lines().flat_map(|line| [line.trim(), "\n"]);
            Cow::Owned(lines.collect::<String>().into_bytes())
        }
        _ => Cow::Borrowed(bytes),
    }
}

/// `not_utf8` gets the number and the bytes of each line that is not UTF-8.
fn decode_lines(
    bytes: &[u8],
    not_utf8: impl Fn(usize, &[u8]) -> Result<String, TextError>,
) -> Result<String, TextError> {
    let bytes = without_utf16(bytes)?;
    let line_end = if bytes.contains(&b'\n') { b'\n' } else { b'\r' };
    let mut text = String::with_capacity(bytes.len());
    for (number, line) in (1..).zip(bytes.split(|byte| *byte == line_end)) {
        if line.contains(&0) {
            return Err(TextError::Nul { line: number });
        }
        let line = match str::from_utf8(line) {
            Ok(line) => Cow::Borrowed(line),
            Err(_) => Cow::Owned(not_utf8(number, line)?),
        };
        if number > 1 {
            text.push('\n');
        }
        // Concatenated files have a mark at the start of each part.
        let line = line.trim_start_matches(BYTE_ORDER_MARK);
        text.push_str(line.trim_end_matches('\r'));
    }
    Ok(text)
}

/// The bytes after the byte order mark, converted to UTF-8 if they are UTF-16.
fn without_utf16(bytes: &[u8]) -> Result<Cow<'_, [u8]>, TextError> {
    let start = detect(bytes, true).expect("the encoding of a complete input is always detected");
    let bytes = &bytes[start.mark_bytes..];
    match start.encoding {
        Encoding::Bytes => Ok(Cow::Borrowed(bytes)),
        Encoding::Utf32 => Err(TextError::Utf32),
        Encoding::Utf16 { high_first } => {
            let (mut decoder, mut text) = (Utf16::new(high_first), BytesMut::new());
            decoder.decode(bytes, &mut text)?;
            decoder.finish()?;
            Ok(Cow::Owned(text.into()))
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The text in every supported encoding, with every kind of line end.
    fn variants(text: &str) -> Vec<Vec<u8>> {
        let mut all = Vec::new();
        for line_end in ["\n", "\r\n", "\r"] {
            for mark in ["", "\u{feff}"] {
                let text = format!("{mark}{}", text.replace('\n', line_end));
                all.push(text.encode_utf16().flat_map(u16::to_le_bytes).collect());
                all.push(text.encode_utf16().flat_map(u16::to_be_bytes).collect());
                all.push(text.into_bytes());
            }
        }
        all
    }

    #[test]
    fn every_variant_gives_the_same_text() {
        let text = "password = ü\u{10a}𝄞 \n\nlast\n";
        for bytes in variants(text) {
            assert_eq!(decode(&bytes).as_deref(), Ok(text), "{bytes:?}");
            let first = first_line(&bytes[..]).expect("a line");
            assert_eq!(first, "password = ü\u{10a}𝄞 ", "{bytes:?}");
        }
        assert_eq!(first_line(&b""[..]).expect("a line"), "");
        assert_eq!(first_line(&b"a\n\xfc"[..]).expect("a line"), "a");
    }

    #[test]
    fn undecodable_input_has_a_specific_error() {
        for (bytes, error) in [
            (&b"\xff\xfe\0\0a\0\0\0"[..], TextError::Utf32),
            (b"\xff\xfea\0b", TextError::IncompleteUtf16),
            (b"a\nf\xfcr", TextError::NotUtf8 { line: 2 }),
            (b"\xfc\0b\0", TextError::Nul { line: 1 }),
        ] {
            assert_eq!(decode(bytes), Err(error));
        }
    }

    #[test]
    fn latin1_applies_only_to_lines_that_are_not_utf8() {
        let mixed = decode_or_latin1(b"# f\xfcr\nf\xc3\xbcr");
        assert_eq!(mixed.as_deref(), Ok("# für\nfür"));
    }

    #[test]
    fn pem_is_normalized_and_keystores_are_not() {
        let pem = "-----BEGIN A-----\nAA==\n-----END A-----\n";
        let part = pem.replace('\n', " \t\n");
        for bytes in variants(&format!("{part}\u{feff}{part}")) {
            assert_eq!(normalize_pem(&bytes), pem.repeat(2).as_bytes());
        }
        let keystore = b"\xfe\xed\xfe\xed\0\0\0\x02\r\n";
        assert_eq!(normalize_pem(keystore), &keystore[..]);
    }
}

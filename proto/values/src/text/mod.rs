//! Reads text files that users write: settings, passwords, tokens, PEM and offsets.
//!
//! Text is UTF-8 unless a byte order mark says that it is UTF-16, and its lines end with LF or CRLF.
//! For anything else the error names the cause and the remedy. Trailing whitespace is left to each
//! format, because it is part of a password but not of a PEM line.
//!
//! [`properties`] and [`jaas`] parse Java's formats. [`invisible`] explains a syntax error that
//! people cannot see.

pub mod invisible;
pub mod jaas;
pub mod properties;

use std::borrow::Cow;
use std::io::{self, BufRead};
use std::path::Path;

const BYTE_ORDER_MARK: char = '\u{feff}';
const UTF8_MARK: &[u8] = "\u{feff}".as_bytes();
const PEM_BEGIN: &str = "-----BEGIN";

/// Why bytes cannot be read as text. Line numbers start at 1.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub enum TextError {
    /// The text has the byte order mark of UTF-32, which is not supported.
    #[error("the text is UTF-32; save it as UTF-8")]
    Utf32,
    /// The text is UTF-16, and one of its characters is incomplete.
    #[error("the text is UTF-16 with an incomplete character; save it as UTF-8")]
    IncompleteUtf16,
    /// A line is not valid UTF-8.
    #[error("line {line} is not UTF-8: save the file as UTF-8")]
    NotUtf8 {
        /// The line number.
        line: usize,
    },
    /// A line of a properties file has a byte that is a control character in Latin-1.
    #[error(
        "line {line} is neither UTF-8 nor Latin-1, and may be Windows-1252: save the file as UTF-8"
    )]
    NotLatin1 {
        /// The line number.
        line: usize,
    },
    /// A line has a NUL byte.
    #[error(
        "line {line} has a NUL byte, so the file is binary, or UTF-16 without a byte order mark: \
         save it as UTF-8"
    )]
    Nul {
        /// The line number.
        line: usize,
    },
    /// A line has a carriage return before its end.
    #[error(
        "line {line} has a carriage return without a line feed: save the file with LF or CRLF line \
         ends"
    )]
    CarriageReturn {
        /// The line number.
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
/// Fails as [`decode_json`] does, and if a carriage return is not at the end of its line.
pub fn decode(bytes: &[u8]) -> Result<String, TextError> {
    let text = decode_json(bytes)?;
    let lines = (1..).zip(text.split('\n')).map(|(number, line)| {
        // Concatenated files have a mark at the start of each part.
        let line = line.trim_start_matches(BYTE_ORDER_MARK);
        match line.trim_end_matches('\r') {
            line if line.contains('\r') => Err(TextError::CarriageReturn { line: number }),
            line => Ok(line),
        }
    });
    Ok(lines.collect::<Result<Vec<_>, _>>()?.join("\n"))
}

/// Decodes the text and keeps its line ends, all of which are whitespace in JSON.
///
/// # Errors
/// Fails if the bytes are neither UTF-8 nor UTF-16 with a byte order mark.
pub fn decode_json(bytes: &[u8]) -> Result<String, TextError> {
    let bytes = obey_mark(bytes)?;
    match str::from_utf8(&bytes) {
        Ok(text) => Ok(text.trim_start_matches(BYTE_ORDER_MARK).to_owned()),
        Err(error) => Err(TextError::NotUtf8 {
            line: line_at(&bytes, error.valid_up_to()),
        }),
    }
}

/// Like [`decode`], but with the rules of Java's properties files: a carriage return alone ends a
/// line too, and a line that is not UTF-8 is Latin-1, unless the file has a byte order mark.
///
/// # Errors
/// Fails if the bytes are in another encoding, or binary.
pub fn decode_or_latin1(bytes: &[u8]) -> Result<String, TextError> {
    let is_marked = bytes.starts_with(UTF8_MARK);
    let bytes = obey_mark(bytes)?;
    let lines = bytes
        .split(|byte| *byte == b'\n')
        .map(|line| line.strip_suffix(b"\r").unwrap_or(line))
        .flat_map(|line| line.split(|byte| *byte == b'\r'));
    let lines = (1..)
        .zip(lines)
        .map(|(number, line)| match str::from_utf8(line) {
            Ok(line) => Ok(line.trim_start_matches(BYTE_ORDER_MARK).to_owned()),
            Err(_) if is_marked => Err(TextError::NotUtf8 { line: number }),
            Err(_) => from_latin1(line).ok_or(TextError::NotLatin1 { line: number }),
        });
    Ok(lines.collect::<Result<Vec<_>, _>>()?.join("\n"))
}

/// Returns `None` for a setting with one of the bytes that Windows-1252 uses for `€` and quotation
/// marks, because Latin-1 would turn it into a control character.
fn from_latin1(line: &[u8]) -> Option<String> {
    let is_comment = matches!(line.trim_ascii_start(), [b'#' | b'!', ..]);
    (is_comment || !line.iter().any(|byte| (0x80..0xa0).contains(byte)))
        .then(|| line.iter().copied().map(char::from).collect())
}

/// Reads the first line without its line end but with its whitespace, as needed for a password.
/// Does not wait for further input unless it is UTF-16.
///
/// # Errors
/// See [`read`].
pub fn first_line(mut input: impl BufRead) -> io::Result<String> {
    let mut bytes = Vec::new();
    input.read_until(b'\n', &mut bytes)?;
    if has_utf16_mark(&bytes) {
        // In UTF-16 that byte is only half of a character.
        input.read_to_end(&mut bytes)?;
    }
    let text = decode(&bytes)?;
    Ok(text.lines().next().unwrap_or_default().to_owned())
}

/// Returns PEM as strict parsers expect it: decoded, and with each label and each other word on a
/// line of its own. The input may have any line ends or none, because PEM in Java's properties is
/// one continued line (KIP-651). Other input, such as a binary keystore, is returned unchanged.
///
/// # Errors
/// Fails if the input is PEM in an encoding that is not supported.
pub fn normalize_pem(bytes: &[u8]) -> Result<Cow<'_, [u8]>, TextError> {
    // Without its NUL bytes, the label is the same in every Unicode encoding.
    let narrow = Vec::from_iter(bytes.iter().copied().filter(|byte| *byte != 0));
    if !String::from_utf8_lossy(&narrow).contains(PEM_BEGIN) {
        return Ok(Cow::Borrowed(bytes));
    }
    // Only the remarks between the blocks can have other characters than ASCII.
    let text = String::from_utf8_lossy(&obey_mark(bytes)?).replace(BYTE_ORDER_MARK, "");
    let mut lines = String::new();
    for part in text.split("-----") {
        if part.starts_with("BEGIN ") || part.starts_with("END ") {
            lines.extend(["-----", part, "-----\n"]);
        } else {
            lines.extend(part.split_whitespace().flat_map(|word| [word, "\n"]));
        }
    }
    Ok(Cow::Owned(lines.into_bytes()))
}

/// Checks the first four bytes of an input. Decoders would take the little-endian mark of UTF-32
/// for that of UTF-16.
///
/// # Errors
/// Fails if they are a byte order mark of UTF-32.
pub fn reject_utf32(first: &[u8]) -> Result<(), TextError> {
    match first {
        [0xff, 0xfe, 0, 0, ..] | [0, 0, 0xfe, 0xff, ..] => Err(TextError::Utf32),
        _ => Ok(()),
    }
}

fn has_utf16_mark(bytes: &[u8]) -> bool {
    matches!(bytes, [0xff, 0xfe, ..] | [0xfe, 0xff, ..])
}

/// The bytes after the byte order mark, converted to UTF-8 if they are UTF-16. None of them is NUL.
fn obey_mark(bytes: &[u8]) -> Result<Cow<'_, [u8]>, TextError> {
    reject_utf32(bytes)?;
    let utf16 = match bytes {
        [0xff, 0xfe, rest @ ..] => Some(String::from_utf16le(rest)),
        [0xfe, 0xff, rest @ ..] => Some(String::from_utf16be(rest)),
        _ => None,
    };
    let bytes = match utf16 {
        Some(text) => Cow::Owned(text.map_err(|_| TextError::IncompleteUtf16)?.into_bytes()),
        None => Cow::Borrowed(bytes.strip_prefix(UTF8_MARK).unwrap_or(bytes)),
    };
    match bytes.iter().position(|byte| *byte == 0) {
        Some(at) => Err(TextError::Nul {
            line: line_at(&bytes, at),
        }),
        None => Ok(bytes),
    }
}

fn line_at(bytes: &[u8], position: usize) -> usize {
    bytes[..position].split(|byte| *byte == b'\n').count()
}

#[cfg(test)]
mod tests {
    use super::*;

    const PEM: &str = "-----BEGIN A-----\nAA==\n-----END A-----\n";

    fn utf16(text: &str) -> [Vec<u8>; 2] {
        [u16::to_le_bytes, u16::to_be_bytes]
            .map(|order| text.encode_utf16().flat_map(order).collect())
    }

    /// The text in every supported encoding, with each of the line ends.
    fn variants(text: &str, line_ends: &[&str]) -> Vec<Vec<u8>> {
        let mut all = Vec::new();
        for line_end in line_ends {
            let text = text.replace('\n', line_end);
            let marked = format!("\u{feff}{text}");
            all.extend(utf16(&marked));
            all.extend([text.into_bytes(), marked.into_bytes()]);
        }
        all
    }

    #[test]
    fn every_variant_gives_the_same_text() {
        let text = "password = ü\u{10a}𝄞\u{fffd} \n\nlast\n";
        for bytes in variants(text, &["\n", "\r\n"]) {
            assert_eq!(decode(&bytes).as_deref(), Ok(text), "{bytes:?}");
            let first = first_line(&bytes[..]).expect("a line");
            assert_eq!(first, "password = ü\u{10a}𝄞\u{fffd} ", "{bytes:?}");
        }
        assert_eq!(first_line(&b""[..]).expect("a line"), "");
        assert_eq!(first_line(&b"a\n\xfc"[..]).expect("a line"), "a");
    }

    #[test]
    fn undecodable_input_has_a_specific_error() {
        let broken = TextError::IncompleteUtf16;
        for (bytes, error) in [
            (&b"\xff\xfe\0\0a\0\0\0"[..], TextError::Utf32),
            (b"\0\0\xfe\xff\0\0\0a", TextError::Utf32),
            (b"\xff\xfea\0b", broken),
            (b"\xfe\xff\xd8\x34\0a", broken),
            (b"a\0\n\0", TextError::Nul { line: 1 }),
            (b"\0\xfc\0\n", TextError::Nul { line: 1 }),
            (b"\xef\xbb\xbff\xfcr", TextError::NotUtf8 { line: 1 }),
        ] {
            assert_eq!(decode(bytes), Err(error));
            assert_eq!(decode_json(bytes), Err(error));
            assert_eq!(decode_or_latin1(bytes), Err(error));
            let first = first_line(bytes).expect_err("no text");
            assert_eq!(first.to_string(), error.to_string());
        }
        assert_eq!(decode(b"a\nf\xfcr"), Err(TextError::NotUtf8 { line: 2 }));
    }

    #[test]
    fn a_carriage_return_alone_ends_a_line_only_where_the_format_says_so() {
        let error = TextError::CarriageReturn { line: 2 };
        assert_eq!(decode(b"a\r\nb\rc\r"), Err(error));
        first_line(&b"secret\rmore\r"[..]).expect_err("two lines");
        assert_eq!(decode_json(b"[1,\r2]").as_deref(), Ok("[1,\r2]"));
        let properties = "a=ü\n\nb=2\nc=3";
        for bytes in variants(properties, &["\n", "\r\n", "\r"]) {
            assert_eq!(decode_or_latin1(&bytes).as_deref(), Ok(properties));
        }
    }

    #[test]
    fn latin1_applies_only_to_lines_that_are_not_utf8() {
        let mixed = decode_or_latin1(b"# f\xfcr\nf\xc3\xbcr");
        assert_eq!(mixed.as_deref(), Ok("# für\nfür"));
        let euro = decode_or_latin1(b"# \x93a\x94\npassword=\x80");
        assert_eq!(euro, Err(TextError::NotLatin1 { line: 2 }));
    }

    #[test]
    fn pem_is_normalized_and_keystores_are_not() {
        let part = PEM.replace('\n', " \t\n");
        for bytes in variants(&format!("{part}\u{feff}{part}"), &["\n", "\r\n", "\r"]) {
            let pem = normalize_pem(&bytes).expect("PEM");
            assert_eq!(pem, PEM.repeat(2).as_bytes());
        }
        for joint in ["", " "] {
            let joined = PEM.repeat(2).replace('\n', joint);
            let pem = normalize_pem(joined.as_bytes()).expect("PEM");
            assert_eq!(pem, PEM.repeat(2).as_bytes());
        }
        let keystore = b"\xfe\xed\xfe\xed\0\0\0\x02\r\n";
        assert_eq!(normalize_pem(keystore).expect("a store"), &keystore[..]);
    }

    #[test]
    fn pem_in_another_encoding_is_rejected_with_the_cause() {
        for bytes in utf16(PEM) {
            assert_eq!(normalize_pem(&bytes), Err(TextError::Nul { line: 1 }));
        }
        let marked = format!("\u{feff}{PEM}");
        let utf32 = Vec::from_iter(marked.chars().flat_map(|c| u32::from(c).to_le_bytes()));
        assert_eq!(normalize_pem(&utf32), Err(TextError::Utf32));
    }
}

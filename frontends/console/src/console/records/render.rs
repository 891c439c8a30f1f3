//! Renders keys, values and headers as text. The format is detected or chosen by the user.

use super::decode::Encoded;
use super::indent::indented;
use bytes::Bytes;
use serde::de::IgnoredAny;
use serde::{Deserialize, Serialize};
use std::fmt::Write as _;
use tidelog_client::Header;
use tidelog_client::schemas::SchemaId;
use tidelog_ops::search::is_text;

/// Maximum number of characters shown in a list.
pub const SHORT: usize = 300;
/// Maximum number of bytes shown on a record's own page. The rest is available as a download.
pub const LONG_BYTES: usize = 64 << 10;
/// The same limit for binary data, lower because each byte takes five characters.
const HEX_BYTES: usize = 8 << 10;
/// Confluent's serializers prefix a payload with this byte and a four-byte schema id.
const MAGIC: u8 = 0;
const MAGIC_BYTES: usize = 5;

/// The format in which bytes are displayed.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum Form {
    /// Detected from the bytes.
    #[default]
    Auto,
    Json,
    Text,
    Number,
    Hex,
}

impl Form {
    /// The formats that the user can choose, with their URL value and their label.
    pub const ALL: [(Form, &'static str, &'static str); 5] = [
        (Form::Auto, "auto", "Auto"),
        (Form::Json, "json", "JSON"),
        (Form::Text, "text", "Text"),
        (Form::Number, "number", "Number"),
        (Form::Hex, "hex", "Hex"),
    ];

    pub fn word(self) -> &'static str {
        let mut forms = Form::ALL.iter();
        let form = forms.find(|(form, ..)| *form == self);
        form.map_or("auto", |(_, word, _)| word)
    }
}

/// The part of a record being rendered. Keys are often numbers.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Part {
    Key,
    Value,
}

/// Rendered bytes, optionally split around a search match.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct Rendered {
    pub text: String,
    /// The matched text. Empty outside a search.
    pub hit: String,
    pub behind: String,
    /// The name of the format that was used.
    pub form: String,
    pub bytes: usize,
    /// Whether the text is truncated.
    pub is_cut: bool,
    /// Set until a [`Decoder`](super::decode::Decoder) has tried to decode the bytes.
    pub encoded: Option<Encoded>,
    pub schema: Option<SchemaLink>,
    /// Why the bytes were not decoded although they name a schema.
    pub failure: Option<String>,
}

/// A link to the schema of a key or value.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
pub struct SchemaLink {
    pub label: String,
    pub url: String,
}

impl SchemaLink {
    pub fn of(id: SchemaId) -> SchemaLink {
        SchemaLink {
            label: match id {
                SchemaId::Id(id) => format!("schema {id}"),
                SchemaId::Guid(guid) => format!("schema {:.8}", guid.to_string()),
            },
            url: format!("/ui/schemas/ids/{id}"),
        }
    }
}

/// The detected format, and the payload without its schema registry prefix.
struct Detected<'a> {
    form: Form,
    schema: Option<u32>,
    payload: &'a [u8],
}

impl Detected<'_> {
    fn name(&self) -> String {
        let form = match self.form {
            Form::Json => "JSON",
            Form::Text => "text",
            Form::Number => "number",
            Form::Hex | Form::Auto => "hex",
        };
        match self.schema {
            Some(id) => format!("schema {id}, {form}"),
            None => form.to_owned(),
        }
    }
}

/// The start of `bytes` as a string, if it looks like text.
fn text(bytes: &[u8]) -> Option<&str> {
    let (start, is_cut) = match bytes.get(..LONG_BYTES) {
        Some(start) => (start, start.len() < bytes.len()),
        None => (bytes, false),
    };
    let text = match std::str::from_utf8(start) {
        Ok(text) => text,
        // Truncation may have split the last character.
        Err(error) if is_cut && error.error_len().is_none() => {
            std::str::from_utf8(&start[..error.valid_up_to()]).ok()?
        }
        Err(_) => return None,
    };
    is_text(text.as_bytes()).then_some(text)
}

fn is_json(bytes: &[u8], text: &str) -> bool {
    let begins = text.trim_start().starts_with(['{', '[']);
    // A long value is judged by its first character alone.
    begins && (bytes.len() > LONG_BYTES || serde_json::from_str::<IgnoredAny>(text).is_ok())
}

fn number(bytes: &[u8]) -> Option<i64> {
    match *bytes {
        [a, b, c, d] => Some(i32::from_be_bytes([a, b, c, d]).into()),
        _ => Some(i64::from_be_bytes(bytes.try_into().ok()?)),
    }
}

/// Splits off a schema registry prefix. Schema ids start at 1.
fn schema(bytes: &[u8]) -> Option<(u32, &[u8])> {
    let (&[magic, ref id @ ..], payload) = bytes.split_first_chunk::<MAGIC_BYTES>()?;
    if magic != MAGIC {
        return None;
    }
    let id = u32::from_be_bytes(*id);
    (id > 0).then_some((id, payload))
}

fn read(bytes: &[u8], part: Part, requested: Form) -> Detected<'_> {
    let plain = |form| Detected {
        form,
        schema: None,
        payload: bytes,
    };
    let guess = |bytes: &[u8]| match text(bytes) {
        Some(text) if is_json(bytes, text) => Form::Json,
        Some(_) => Form::Text,
        None => Form::Hex,
    };
    match (requested, guess(bytes)) {
        (Form::Number, _) if number(bytes).is_some() => plain(Form::Number),
        (Form::Text, _) => plain(Form::Text),
        (Form::Hex, _) => plain(Form::Hex),
        (_, Form::Hex) => {
            if part == Part::Key && number(bytes).is_some() {
                return plain(Form::Number);
            }
            match schema(bytes) {
                Some((id, payload)) => Detected {
                    form: guess(payload),
                    schema: Some(id),
                    payload,
                },
                None => plain(Form::Hex),
            }
        }
        (_, guess) => plain(guess),
    }
}

/// Renders the start of the bytes on one line.
#[must_use]
pub fn short(bytes: &[u8], part: Part, requested: Form) -> Rendered {
    let read = read(bytes, part, requested);
    let (text, is_cut) = match read.form {
        Form::Number => (number(bytes).unwrap_or_default().to_string(), false),
        Form::Hex => {
            let shown = &read.payload[..read.payload.len().min(SHORT / 3)];
            (hex(shown), shown.len() < read.payload.len())
        }
        _ => {
            // A UTF-8 character has at most four bytes.
            let start = &read.payload[..read.payload.len().min(4 * SHORT)];
            cut(
                &String::from_utf8_lossy(start),
                SHORT,
                start.len() < read.payload.len(),
            )
        }
    };
    Rendered {
        text,
        form: read.name(),
        bytes: bytes.len(),
        is_cut,
        ..Rendered::default()
    }
}

/// Like [`short`], for a key or value that may name a schema.
pub fn field(bytes: &Bytes, part: Part, headers: &[Header], requested: Form) -> Rendered {
    Rendered {
        encoded: Encoded::of(bytes, part, headers, requested),
        ..short(bytes, part, requested)
    }
}

/// Like [`short`], for decoded JSON.
pub fn short_json(json: &str) -> Rendered {
    short(json.as_bytes(), Part::Value, Form::Text)
}

/// Like [`long`], for decoded JSON.
pub fn long_json(json: &str) -> Rendered {
    let plain = long(json.as_bytes(), Part::Value, Form::Text);
    Rendered {
        text: indented(&plain.text),
        ..plain
    }
}

/// `00 ff 1a`.
fn hex(bytes: &[u8]) -> String {
    const DIGITS: &[u8; 16] = b"0123456789abcdef";
    let mut text = String::with_capacity(bytes.len() * 3);
    for byte in bytes {
        let digits = [byte >> 4, byte & 15].map(|digit| char::from(DIGITS[usize::from(digit)]));
        text.extend(digits);
        text.push(' ');
    }
    text.pop();
    text
}

/// The text that lists show for bytes that are not text themselves: a number, or hex digits for as
/// many bytes as a message's page shows.
pub fn rendered(bytes: &[u8], part: Part) -> Option<String> {
    if text(bytes).is_some() {
        return None;
    }
    let read = read(bytes, part, Form::Auto);
    match read.form {
        Form::Number => number(bytes).map(|number| number.to_string()),
        Form::Hex => Some(hex(&read.payload[..read.payload.len().min(HEX_BYTES)])),
        _ => None,
    }
}

/// The bytes after a schema registry's prefix, if they have one.
pub fn without_schema_id(bytes: &[u8]) -> &[u8] {
    schema(bytes).map_or(bytes, |(_, payload)| payload)
}

fn cut(text: &str, characters: usize, is_cut: bool) -> (String, bool) {
    match text.char_indices().nth(characters) {
        Some((end, _)) => (text[..end].to_owned(), true),
        None => (text.to_owned(), is_cut),
    }
}

/// Renders the context of a search match on one line. `hit` is a range of `bytes`.
#[must_use]
pub fn around(bytes: &[u8], part: Part, hit: std::ops::Range<usize>) -> Rendered {
    let seen = read(bytes, part, Form::Auto);
    if !matches!(seen.form, Form::Json | Form::Text) {
        return short(bytes, part, Form::Auto);
    }
    Rendered {
        form: seen.name(),
        ..text_around(bytes, hit)
    }
}

/// Like [`around`], for bytes that are known to be text.
pub fn text_around(bytes: &[u8], hit: std::ops::Range<usize>) -> Rendered {
    let before = &bytes[hit.start.saturating_sub(SHORT / 3)..hit.start];
    // Skip the rest of a character that was split.
    let begins = before.iter().position(|byte| (*byte as i8) >= -0x40);
    let before = &before[begins.unwrap_or(before.len())..];
    let text = String::from_utf8_lossy(before).into_owned();
    let (found, found_is_cut) = cut(&String::from_utf8_lossy(&bytes[hit.clone()]), SHORT, false);
    let rest = &bytes[hit.end..(hit.end + SHORT).min(bytes.len())];
    let remaining = SHORT.saturating_sub(text.chars().count() + found.chars().count());
    let (behind, is_cut) = match found_is_cut {
        true => (String::new(), true),
        false => cut(
            String::from_utf8_lossy(rest).trim_end_matches(char::REPLACEMENT_CHARACTER),
            remaining,
            hit.end + rest.len() < bytes.len(),
        ),
    };
    let sign = if before.len() < hit.start { "…" } else { "" };
    Rendered {
        text: format!("{sign}{text}"),
        hit: found,
        behind,
        bytes: bytes.len(),
        is_cut,
        ..Rendered::default()
    }
}

/// Renders the bytes for a record's own page, with JSON pretty-printed.
#[must_use]
pub fn long(bytes: &[u8], part: Part, requested: Form) -> Rendered {
    let read = read(bytes, part, requested);
    let limit = if read.form == Form::Hex {
        HEX_BYTES
    } else {
        LONG_BYTES
    };
    let start = &read.payload[..read.payload.len().min(limit)];
    let is_cut = start.len() < read.payload.len();
    let lossy = || {
        let text = String::from_utf8_lossy(start);
        match is_cut {
            true => text
                .trim_end_matches(char::REPLACEMENT_CHARACTER)
                .to_owned(),
            false => text.into_owned(),
        }
    };
    let text = match read.form {
        Form::Number => number(bytes).unwrap_or_default().to_string(),
        Form::Hex | Form::Auto => dump(start),
        Form::Json => indented(&lossy()),
        Form::Text => lossy(),
    };
    Rendered {
        text,
        form: read.name(),
        bytes: bytes.len(),
        is_cut,
        ..Rendered::default()
    }
}

/// A hex dump with 16 bytes per line: the offset, the bytes, and their printable characters.
fn dump(bytes: &[u8]) -> String {
    let mut text = String::with_capacity(bytes.len() * 5);
    for (line, bytes) in bytes.chunks(16).enumerate() {
        let _ = write!(text, "{:08x} ", line * 16);
        for column in 0..16 {
            let gap = if column % 8 == 0 { " " } else { "" };
            let _ = match bytes.get(column) {
                Some(byte) => write!(text, "{gap}{byte:02x} "),
                None => write!(text, "{gap}   "),
            };
        }
        text.push(' ');
        let printable = bytes.iter().map(|byte| match byte {
            b' '..=b'~' => char::from(*byte),
            _ => '·',
        });
        text.extend(printable);
        text.push('\n');
    }
    text
}

#[cfg(test)]
mod tests {
    use super::*;

    fn forms(part: Part, bytes: &[u8]) -> (String, String) {
        let shown = short(bytes, part, Form::Auto);
        (shown.form, shown.text)
    }

    #[test]
    fn the_format_is_detected_from_the_bytes() {
        let is = |form: &str, text: &str| (form.to_owned(), text.to_owned());
        for (bytes, expected) in [
            (&br#"{"a":1}"#[..], is("JSON", r#"{"a":1}"#)),
            (b"[1, 2]", is("JSON", "[1, 2]")),
            (b"{not json}", is("text", "{not json}")),
            (b"42", is("text", "42")),
            (
                "gr\u{fc}\u{df}e\n".as_bytes(),
                is("text", "gr\u{fc}\u{df}e\n"),
            ),
            (b"", is("text", "")),
            (b"\xff\x01", is("hex", "ff 01")),
            (b"\0\0\0\0\x07{\"a\":1}", is("schema 7, JSON", r#"{"a":1}"#)),
            (
                b"\0\0\0\x01\0\x06ab\x01",
                is("schema 256, hex", "06 61 62 01"),
            ),
            (b"\0\0\0\0\0\0\0\x2a", is("hex", "00 00 00 00 00 00 00 2a")),
        ] {
            assert_eq!(forms(Part::Value, bytes), expected);
        }
        for (bytes, expected) in [
            (&b"\0\0\0\0\0\0\0\x2a"[..], is("number", "42")),
            (b"\xff\xff\xff\xff", is("number", "-1")),
            (b"abcd", is("text", "abcd")),
        ] {
            assert_eq!(forms(Part::Key, bytes), expected);
        }
    }

    #[test]
    fn a_requested_format_is_used_where_possible() {
        let form = |bytes: &[u8], requested| short(bytes, Part::Value, requested).form;
        assert_eq!(form(b"abcd", Form::Number), "number");
        assert_eq!(form(b"abcde", Form::Number), "text");
        assert_eq!(form(b"{}", Form::Text), "text");
        assert_eq!(form(b"{}", Form::Hex), "hex");
        assert_eq!(form(b"\xff", Form::Text), "text");
        assert_eq!(form(b"no", Form::Json), "text");
    }

    #[test]
    fn lists_and_detail_pages_truncate_at_their_limits() {
        let text = "\u{e4}".repeat(100_000);
        let shown = short(text.as_bytes(), Part::Value, Form::Auto);
        assert_eq!((shown.text.chars().count(), shown.is_cut), (SHORT, true));
        let shown = long(text.as_bytes(), Part::Value, Form::Auto);
        assert_eq!((shown.text.len(), shown.is_cut), (LONG_BYTES, true));
        // The limit splits a character.
        let odd = format!("a{text}");
        let shown = long(odd.as_bytes(), Part::Value, Form::Auto);
        assert_eq!((shown.text.len(), &*shown.form), (LONG_BYTES - 1, "text"));
        let shown = long(&[0xff; 100_000], Part::Value, Form::Auto);
        assert!(shown.is_cut && shown.text.len() < 64 << 10);
    }

    #[test]
    fn a_hex_dump_shows_bytes_and_printable_characters() {
        let shown = long(b"\xffHello, world, hello", Part::Value, Form::Auto);
        let first = "00000000  ff 48 65 6c 6c 6f 2c 20  77 6f 72 6c 64 2c 20 68  ·Hello, world, h";
        assert_eq!(shown.text.lines().next(), Some(first));
        let second = shown.text.lines().nth(1).expect("a second line");
        assert_eq!(second.find("ello"), first.find("·Hello"));
    }

    #[test]
    fn a_match_is_shown_with_its_context() {
        let text = format!("{}needle{}", "\u{e4}".repeat(500), "b".repeat(500));
        let at = text.find("needle").expect("the needle");
        let shown = around(text.as_bytes(), Part::Value, at..at + 6);
        assert_eq!(shown.hit, "needle");
        assert!(shown.text.starts_with("…\u{e4}") && shown.text.ends_with('\u{e4}'));
        assert!(shown.behind.starts_with("bbb") && shown.is_cut);
        let length = |text: &str| text.chars().count();
        assert!(length(&shown.text) + length(&shown.behind) < SHORT);
        let shown = around(b"a needle", Part::Value, 2..8);
        assert_eq!(
            (&*shown.text, &*shown.behind, shown.is_cut),
            ("a ", "", false)
        );
    }
}

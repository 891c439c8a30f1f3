//! Formats a record from a template of literal text and record fields, or as JSON.

use super::decode::{DecodedRecord, Outcome};
use crate::color;
use crate::date_time::rfc3339;
use crate::output::unescape;
use base64::Engine;
use base64::engine::general_purpose::STANDARD as BASE64;
use bytes::Bytes;
use serde::Serialize;
use serde_json::value::RawValue;
use serde_json::{Map, Value, json};
use std::io::Write;
use tidelog_client::ConsumerRecord;
use tidelog_client::schemas::SchemaId;
use tidelog_ops::dead_letters::deaths;

/// A parsed `--format` template.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Format(Vec<Part>);

#[derive(Debug, Clone, PartialEq, Eq)]
enum Part {
    Text(Vec<u8>),
    Key,
    Value,
    KeyBytes,
    ValueBytes,
    Offset,
    Partition,
    Topic,
    TimeMs,
    Time,
    Headers,
    /// Also decodes the history of a dead letter.
    ReadableHeaders,
}

/// Options for printing record data, which is untrusted.
#[derive(Debug, Clone, Copy)]
pub struct Style<'a> {
    /// The text printed for a null key, value or header value.
    pub null: &'a str,
    /// Whether to escape control characters, so that records cannot control the terminal.
    pub on_terminal: bool,
}

/// Parses a format.
pub fn format(text: &str) -> Result<Format, String> {
    let mut parts = Vec::new();
    let mut rest = text;
    while let Some(at) = rest.find('%') {
        parts.push(Part::Text(unescape(&rest[..at])?));
        let mut after = rest[at + 1..].chars();
        parts.push(match after.next() {
            Some('k') => Part::Key,
            Some('v' | 's') => Part::Value,
            Some('K') => Part::KeyBytes,
            Some('V' | 'S') => Part::ValueBytes,
            Some('o') => Part::Offset,
            Some('p') => Part::Partition,
            Some('t') => Part::Topic,
            Some('T') => Part::TimeMs,
            Some('d') => Part::Time,
            Some('h') => Part::Headers,
            Some('%') => Part::Text(b"%".to_vec()),
            Some(other) => return Err(format!("unknown placeholder %{other}; see --help")),
            None => {
                return Err(
                    "the format ends with a single %; write %% for a percent sign".to_owned(),
                );
            }
        });
        rest = after.as_str();
    }
    parts.push(Part::Text(unescape(rest)?));
    parts.retain(|piece| !matches!(piece, Part::Text(text) if text.is_empty()));
    Ok(Format(parts))
}

impl Format {
    /// The format of `--long`: `TIME TOPIC-PARTITION OFFSET key=… headers=[…] value=…`.
    pub fn long() -> Format {
        let text = |text: &str| Part::Text(text.as_bytes().to_vec());
        Format(vec![
            Part::Time,
            text(" "),
            Part::Topic,
            text("-"),
            Part::Partition,
            text(" "),
            Part::Offset,
            text(" key="),
            Part::Key,
            text(" headers=["),
            Part::ReadableHeaders,
            text("] value="),
            Part::Value,
            text("\n"),
        ])
    }

    pub fn write(
        &self,
        out: &mut impl Write,
        record: &ConsumerRecord,
        decoded: &DecodedRecord,
        style: Style<'_>,
    ) -> std::io::Result<()> {
        for piece in &self.0 {
            match piece {
                Part::Text(text) => out.write_all(text)?,
                Part::Key => style.write(out, decoded.key.or(record.key.as_deref()))?,
                Part::Value => style.write(out, decoded.value.or(record.value.as_deref()))?,
                Part::KeyBytes => write_length(out, record.key.as_deref())?,
                Part::ValueBytes => write_length(out, record.value.as_deref())?,
                Part::Offset => write!(out, "{}", record.offset)?,
                Part::Partition => write!(out, "{}", record.partition)?,
                Part::Topic => out.write_all(record.topic.as_bytes())?,
                Part::TimeMs => write!(out, "{}", record.timestamp_ms)?,
                Part::Time => match rfc3339(record.timestamp_ms) {
                    Some(time) if record.timestamp_ms >= 0 => out.write_all(time.as_bytes())?,
                    // Records in the oldest format have no timestamp, which is printed as -1.
                    _ => write!(out, "{}", record.timestamp_ms)?,
                },
                Part::Headers => style.write_headers(out, record, false)?,
                Part::ReadableHeaders => style.write_headers(out, record, true)?,
            }
        }
        Ok(())
    }
}

/// Writes the length in bytes, or -1 for null as in Kafka's record format.
fn write_length(out: &mut impl Write, of: Option<&[u8]>) -> std::io::Result<()> {
    match of {
        Some(bytes) => write!(out, "{}", bytes.len()),
        None => write!(out, "-1"),
    }
}

impl Style<'_> {
    fn write(self, out: &mut impl Write, bytes: Option<&[u8]>) -> std::io::Result<()> {
        match bytes {
            None => out.write_all(self.null.as_bytes()),
            Some(bytes) if self.on_terminal => {
                let text = color::plain(&String::from_utf8_lossy(bytes));
                out.write_all(text.as_bytes())
            }
            Some(bytes) => out.write_all(bytes),
        }
    }

    /// `name=value,name=value`.
    fn write_headers(
        self,
        out: &mut impl Write,
        record: &ConsumerRecord,
        decodes: bool,
    ) -> std::io::Result<()> {
        for (i, header) in record.headers.iter().enumerate() {
            if i > 0 {
                out.write_all(b",")?;
            }
            self.write(out, Some(header.key.as_bytes()))?;
            out.write_all(b"=")?;
            match decodes.then(|| deaths::describe(header)).flatten() {
                Some(text) => self.write(out, Some(text.as_bytes()))?,
                None => self.write(out, header.value.as_deref())?,
            }
        }
        Ok(())
    }

    /// One line of JSON.
    pub fn write_json(
        self,
        out: &mut impl Write,
        record: &ConsumerRecord,
        decoded: &DecodedRecord,
    ) -> std::io::Result<()> {
        let printed = Printed::new(record, decoded);
        if !self.on_terminal {
            serde_json::to_writer(&mut *out, &printed)?;
            return writeln!(out);
        }
        let line = color::plain_json(serde_json::to_string(&printed)?);
        writeln!(out, "{line}")
    }
}

/// A record as a JSON object, with fields in alphabetical order.
#[derive(Serialize)]
pub struct Printed<'a> {
    headers: Vec<PrintedHeader<'a>>,
    #[serde(skip_serializing_if = "Option::is_none")]
    key: Option<Content<'a>>,
    #[serde(skip_serializing_if = "Option::is_none")]
    key_base64: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    key_error: Option<&'a str>,
    #[serde(skip_serializing_if = "Option::is_none")]
    key_schema_id: Option<Value>,
    offset: i64,
    partition: i32,
    timestamp_ms: i64,
    topic: &'a str,
    #[serde(skip_serializing_if = "Option::is_none")]
    value: Option<Content<'a>>,
    #[serde(skip_serializing_if = "Option::is_none")]
    value_base64: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    value_error: Option<&'a str>,
    #[serde(skip_serializing_if = "Option::is_none")]
    value_schema_id: Option<Value>,
}

#[derive(Serialize)]
struct PrintedHeader<'a> {
    key: &'a str,
    #[serde(skip_serializing_if = "Option::is_none")]
    value: Text<'a>,
    #[serde(skip_serializing_if = "Option::is_none")]
    value_base64: Option<String>,
}

/// `Some(None)` is null. `None` means that the bytes are not UTF-8; they are printed in a field
/// with the suffix `_base64` instead.
type Text<'a> = Option<Option<&'a str>>;

fn text_or_base64(bytes: Option<&Bytes>) -> (Text<'_>, Option<String>) {
    match bytes.map(|bytes| std::str::from_utf8(bytes).map_err(|_| bytes)) {
        None => (Some(None), None),
        Some(Ok(text)) => (Some(Some(text)), None),
        Some(Err(bytes)) => (None, Some(BASE64.encode(bytes))),
    }
}

/// A key or a value in a JSON object.
#[derive(Serialize)]
#[serde(untagged)]
enum Content<'a> {
    Text(Option<&'a str>),
    Decoded(&'a RawValue),
}

/// The fields that describe a key or a value.
#[derive(Default)]
struct PrintedPart<'a> {
    content: Option<Content<'a>>,
    base64: Option<String>,
    error: Option<&'a str>,
    schema_id: Option<Value>,
}

impl<'a> PrintedPart<'a> {
    fn new(bytes: Option<&'a Bytes>, outcome: &'a Outcome) -> PrintedPart<'a> {
        let error = match outcome {
            Outcome::Unchanged => None,
            Outcome::Failed(error) => Some(error.as_str()),
            Outcome::Decoded(id, json) => {
                return PrintedPart {
                    content: Some(Content::Decoded(json)),
                    schema_id: Some(match id {
                        SchemaId::Id(id) => json!(id),
                        SchemaId::Guid(guid) => json!(guid.to_string()),
                    }),
                    ..PrintedPart::default()
                };
            }
        };
        let (text, base64) = text_or_base64(bytes);
        PrintedPart {
            content: text.map(Content::Text),
            base64,
            error,
            schema_id: None,
        }
    }
}

impl<'a> Printed<'a> {
    pub fn new(record: &'a ConsumerRecord, decoded: &'a DecodedRecord) -> Printed<'a> {
        let headers = record.headers.iter().map(|header| {
            let (value, value_base64) = text_or_base64(header.value.as_ref());
            PrintedHeader {
                key: &header.key,
                value,
                value_base64,
            }
        });
        let key = PrintedPart::new(record.key.as_ref(), &decoded.key);
        let value = PrintedPart::new(record.value.as_ref(), &decoded.value);
        Printed {
            headers: headers.collect(),
            key: key.content,
            key_base64: key.base64,
            key_error: key.error,
            key_schema_id: key.schema_id,
            offset: record.offset,
            partition: record.partition,
            timestamp_ms: record.timestamp_ms,
            topic: &record.topic,
            value: value.content,
            value_base64: value.base64,
            value_error: value.error,
            value_schema_id: value.schema_id,
        }
    }
}

/// Inserts `bytes` into a JSON object as text, as null or, under `{name}_base64`, as Base64.
pub fn insert_bytes(object: &mut Map<String, Value>, name: &str, bytes: Option<&Bytes>) {
    match bytes.map(|bytes| std::str::from_utf8(bytes).map_err(|_| bytes)) {
        None => object.insert(name.to_owned(), Value::Null),
        Some(Ok(text)) => object.insert(name.to_owned(), json!(text)),
        Some(Err(bytes)) => object.insert(format!("{name}_base64"), json!(BASE64.encode(bytes))),
    };
}

#[cfg(test)]
mod tests {
    use super::*;
    use tidelog_client::Header;

    const PIPED: Style<'_> = Style {
        null: "",
        on_terminal: false,
    };

    fn record() -> ConsumerRecord {
        let header = |key: &str, value: Option<&'static str>| Header {
            key: key.to_owned(),
            value: value.map(Bytes::from),
        };
        ConsumerRecord {
            topic: "t".into(),
            partition: 3,
            offset: 7,
            timestamp_ms: 1234,
            key: Some("k".into()),
            value: Some(Bytes::from_static(b"\xff")),
            headers: vec![header("a", Some("1")), header("b", None)],
        }
    }

    fn written(format: &Format, record: &ConsumerRecord, style: Style<'_>) -> Vec<u8> {
        let mut out = Vec::new();
        format
            .write(&mut out, record, &DecodedRecord::default(), style)
            .unwrap();
        out
    }

    #[test]
    fn a_format_prints_each_part() {
        let all = format(r"%t %p %o %T %d %k %v %h 100%%\n").unwrap();
        let expected = b"t 3 7 1234 1970-01-01T00:00:01.234Z k \xff a=1,b= 100%\n";
        assert_eq!(written(&all, &record(), PIPED), expected);
        for wrong in ["%q", "%", r"\q"] {
            format(wrong).unwrap_err();
        }
        let lengths = format("%K %V %S").unwrap();
        assert_eq!(written(&lengths, &record(), PIPED), b"1 1 1");
        let mut tombstone = record();
        tombstone.value = None;
        assert_eq!(written(&lengths, &tombstone, PIPED), b"1 -1 -1");
        let mut timeless = record();
        timeless.timestamp_ms = -1;
        assert_eq!(written(&format("%d").unwrap(), &timeless, PIPED), b"-1");
    }

    #[test]
    fn the_long_format_distinguishes_null_from_empty() {
        let mut record = record();
        (record.key, record.value) = (None, Some(Bytes::new()));
        let style = Style {
            null: "null",
            ..PIPED
        };
        let expected = b"1970-01-01T00:00:01.234Z t-3 7 key=null headers=[a=1,b=null] value=\n";
        assert_eq!(written(&Format::long(), &record, style), expected);
    }

    #[test]
    fn control_characters_are_escaped_on_a_terminal() {
        let mut record = record();
        record.value = Some("a\x1b[2J\u{9b}b".into());
        let style = Style {
            on_terminal: true,
            ..PIPED
        };
        let value = format(r"\x1b[1m%v").unwrap();
        let expected = "\x1b[1ma\\u{1b}[2J\\u{9b}b";
        assert_eq!(written(&value, &record, style), expected.as_bytes());
        let mut line = Vec::new();
        style
            .write_json(&mut line, &record, &DecodedRecord::default())
            .unwrap();
        let line = String::from_utf8(line).unwrap();
        assert!(!line.trim_end().contains(char::is_control), "{line}");
        let read: Value = serde_json::from_str(&line).unwrap();
        assert_eq!(read["value"], "a\x1b[2J\u{9b}b");
    }

    #[test]
    fn decoded_parts_are_json_and_the_others_keep_their_bytes() {
        let json = RawValue::from_string(r#"{"b":1,"a":2}"#.to_owned()).unwrap();
        let decoded = DecodedRecord {
            key: Outcome::Decoded(SchemaId::Id(5), json),
            value: Outcome::Failed("why".to_owned()),
        };
        let (mut text, mut line) = (Vec::new(), Vec::new());
        let template = format("%k %K %v").unwrap();
        template
            .write(&mut text, &record(), &decoded, PIPED)
            .unwrap();
        assert_eq!(text, b"{\"b\":1,\"a\":2} 1 \xff");
        PIPED.write_json(&mut line, &record(), &decoded).unwrap();
        let line = String::from_utf8(line).unwrap();
        let key = r#""key":{"b":1,"a":2},"key_schema_id":5,"#;
        let value = r#""value_base64":"/w==","value_error":"why"}"#;
        assert!(line.contains(key) && line.contains(value), "{line}");
    }

    #[test]
    fn json_encodes_non_utf8_bytes_as_base64() {
        let expected = json!({
            "topic": "t", "partition": 3, "offset": 7, "timestamp_ms": 1234, "key": "k",
            "value_base64": "/w==",
            "headers": [{"key": "a", "value": "1"}, {"key": "b", "value": null}],
        });
        let mut line = Vec::new();
        PIPED
            .write_json(&mut line, &record(), &DecodedRecord::default())
            .unwrap();
        assert_eq!(String::from_utf8(line).unwrap(), format!("{expected}\n"));
    }
}

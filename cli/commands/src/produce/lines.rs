//! Turns input lines into records.

use super::encode::Encoder;
use super::json;
use super::line_set::LineSet;
use super::resume::count;
use anyhow::{Context, Error, Result, anyhow, bail};
use bytes::Bytes;
use serde::de::IgnoredAny;
use tidelog_client::Record;
use tidelog_client::schemas::Part;

/// The bytes that suggest an unsupported kind of text, each with its name and the remedy.
const SUSPECTS: [(u8, &str, &str); 2] = [
    (
        0,
        "a NUL byte",
        "if the input is UTF-16 without a byte order mark, save it as UTF-8",
    ),
    (
        b'\r',
        "a carriage return without a line feed",
        "if that should end a line, save the input with LF or CRLF line ends",
    ),
];

/// The layout of a line.
#[derive(Debug, Default)]
pub enum Layout {
    #[default]
    Value,
    /// A key and a value with this separator between them.
    KeyAndValue(Vec<u8>),
    /// A JSON object as printed by `consume`.
    Json { keep_partition: bool },
}

/// Describes how lines are turned into records.
#[derive(Debug, Default)]
pub struct LineFormat {
    /// The fields shared by all records.
    pub common: Record,
    pub layout: Layout,
    pub encoder: Encoder,
    /// A key or value equal to this text is null.
    pub null: Option<Vec<u8>>,
    /// Whether every byte except the line feed belongs to the line.
    pub raw: bool,
    /// The lines to read; all others are skipped.
    pub selected: LineSet,
}

#[derive(Debug)]
pub struct Lines {
    line_format: LineFormat,
    /// The number of lines read.
    number: u64,
    /// The first of the most recent run of blank lines. They are allowed only at the end of the
    /// input.
    blank: Option<u64>,
    /// The bytes of [`SUSPECTS`] that would still be a surprise.
    unexpected: Vec<u8>,
    /// Total size of the lines that became records.
    pub bytes: u64,
}

/// The result of reading a line.
#[derive(Debug)]
pub enum Line {
    Record(Record),
    /// A blank line in a layout that ignores them, or another line that stands for no record.
    Blank,
    /// A line that is not selected, or a blank line that may be trailing.
    Skipped,
}

impl Lines {
    pub fn new(line_format: LineFormat) -> Lines {
        let separates = |byte: &u8| matches!(&line_format.layout, Layout::KeyAndValue(separator) if separator.contains(byte));
        let suspects = SUSPECTS.into_iter().map(|(byte, ..)| byte);
        Lines {
            unexpected: suspects
                .filter(|byte| !line_format.raw && !separates(byte))
                .collect(),
            line_format,
            number: 0,
            blank: None,
            bytes: 0,
        }
    }

    /// The number of the last line read, counted from 1.
    pub fn number(&self) -> u64 {
        self.number
    }

    /// Whether all selected lines have been read.
    pub fn is_done(&self) -> bool {
        self.line_format.selected.ends_at(self.number)
    }

    /// Reads the next line.
    ///
    /// # Errors
    /// Fails if the line is invalid; [`Lines::number`] returns its number.
    pub fn read(&mut self, line: Bytes) -> Result<Line> {
        self.number += 1;
        let line = match line.strip_suffix(b"\r") {
            Some(text) if !self.line_format.raw => line.slice_ref(text),
            _ => line,
        };
        if let Some(warning) = self.warning(&line) {
            eprintln!("tidelog: {warning}");
        }
        if !self.line_format.selected.contains(self.number) {
            return Ok(Line::Skipped);
        }
        if line.is_empty() {
            match self.line_format.layout {
                Layout::Value if self.line_format.skips_blank_values() => return Ok(Line::Blank),
                Layout::Value => {}
                Layout::KeyAndValue(_) => {
                    self.blank.get_or_insert(self.number);
                    return Ok(Line::Skipped);
                }
                Layout::Json { .. } => return Ok(Line::Blank),
            }
        }
        if let Some(blank) = self.blank {
            self.number = blank;
            bail!("blank lines are only allowed at the end of the input");
        }
        let bytes = line.len() as u64;
        let record = self.line_format.record(line.clone());
        let record = record.and_then(|record| {
            record
                .map(|it| self.line_format.encoder.encode(it))
                .transpose()
        });
        let Some(record) = record.map_err(|error| self.line_format.explain(error, &line))? else {
            return Ok(Line::Blank);
        };
        self.bytes += bytes;
        Ok(Line::Record(record))
    }

    /// Warns once, about the first unexpected byte of the input.
    fn warning(&mut self, line: &[u8]) -> Option<String> {
        let is_found = |byte: &u8| self.unexpected.contains(byte) && line.contains(byte);
        let (_, name, remedy) = SUSPECTS.iter().find(|(byte, ..)| is_found(byte))?;
        self.unexpected.clear();
        Some(format!(
            "line {} has {name} and is read unchanged; {remedy}, and if it is binary, use --raw",
            self.number
        ))
    }

    /// # Errors
    /// Fails if the input ended before the first selected line.
    pub fn finish(&self) -> Result<()> {
        let first = self.line_format.selected.first().unwrap_or(1);
        // Resuming just past the last line is valid after a run that wrote every line.
        if self.number + 1 < first {
            let has = count(self.number, "line");
            bail!("the input has {has}, but the first line to read is line {first}");
        }
        Ok(())
    }
}

impl LineFormat {
    /// A blank line is not JSON, but it may stand for null.
    fn skips_blank_values(&self) -> bool {
        self.encoder.encodes(Part::Value) && self.null.as_deref() != Some(b"")
    }

    /// Replaces the parser's error if the input is JSON, but not one value on each line.
    fn explain(&self, error: Error, line: &[u8]) -> Error {
        let whole = match self.layout {
            Layout::Value if self.encoder.encodes(Part::Value) => {
                "--whole sends the input as one value, and "
            }
            Layout::Json { .. } => "",
            _ => return error,
        };
        let mut values = serde_json::Deserializer::from_slice(line).into_iter::<IgnoredAny>();
        let is_list = line.trim_ascii_start().starts_with(b"[");
        let (problem, filter) = match (values.next(), values.next()) {
            (Some(Err(cause)), _) if cause.is_eof() => (
                "the JSON value does not end on this line",
                if is_list { "'.[]'" } else { "." },
            ),
            (Some(Ok(_)), Some(Ok(_))) => ("the line has several JSON values", "."),
            (Some(Ok(_)), None) if is_list => {
                return anyhow!(
                    "{error:#}; if the list has one item for each record, `jq -c '.[]'` puts each on a line"
                );
            }
            _ => return error,
        };
        anyhow!(
            "{problem}, but each line must be one whole value; {whole}`jq -c {filter}` puts each value on a line"
        )
    }

    fn record(&self, line: Bytes) -> Result<Option<Record>> {
        let non_null = |bytes: Bytes| (self.null.as_deref() != Some(&*bytes)).then_some(bytes);
        let (key, value) = match &self.layout {
            Layout::Value => (self.common.key.clone(), line),
            Layout::Json { keep_partition } => {
                let encoded = [Part::Key, Part::Value].map(|part| self.encoder.encodes(part));
                return json::record(&line, &self.common, *keep_partition, encoded);
            }
            Layout::KeyAndValue(separator) => {
                let at = find(&line, separator).with_context(|| {
                    let separator = separator.escape_ascii();
                    format!("missing separator \"{separator}\" after the key")
                })?;
                let value = line.slice(at + separator.len()..);
                (non_null(line.slice(..at)), value)
            }
        };
        Ok(Some(Record {
            key,
            value: non_null(value),
            ..self.common.clone()
        }))
    }
}

fn find(text: &[u8], selected: &[u8]) -> Option<usize> {
    text.windows(selected.len())
        .position(|window| window == selected)
}

/// Splits a block into its lines.
pub fn split(block: &Bytes) -> impl Iterator<Item = Bytes> {
    let text = block.strip_suffix(b"\n").unwrap_or(block);
    text.split(|&byte| byte == b'\n')
        .map(|line| block.slice_ref(line))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::produce::input::read_blocks;
    use crate::produce::input::tests::ChunkedReader;
    use proptest::prelude::*;
    use tokio::sync::mpsc;

    /// The records of an input that arrives in chunks of `chunk_bytes` bytes.
    fn read(
        input: &[u8],
        chunk_bytes: usize,
        line_format: LineFormat,
    ) -> (Vec<Record>, Result<()>, u64) {
        let (sender, mut receiver) = mpsc::channel(1 << 16);
        let done = read_blocks(
            ChunkedReader(input.to_vec(), chunk_bytes),
            line_format.raw,
            &sender,
        );
        drop(sender);
        let (mut lines, mut records) = (Lines::new(line_format), Vec::new());
        while let Ok(block) = receiver.try_recv() {
            for line in split(&block.text) {
                match lines.read(line) {
                    Ok(Line::Record(record)) => records.push(record),
                    Ok(_) => {}
                    Err(error) => return (records, Err(error), lines.number()),
                }
            }
        }
        (records, done.and_then(|()| lines.finish()), lines.number())
    }

    fn plain() -> LineFormat {
        LineFormat {
            selected: LineSet::from(1),
            ..LineFormat::default()
        }
    }

    fn keyed() -> LineFormat {
        LineFormat {
            layout: Layout::KeyAndValue(b":".to_vec()),
            ..plain()
        }
    }

    fn key_and_value(record: &Record) -> (String, String) {
        let text = |bytes: &Option<Bytes>| String::from_utf8(bytes.as_ref().unwrap().to_vec());
        (text(&record.key).unwrap(), text(&record.value).unwrap())
    }

    /// Encodes `text` as an editor would save it.
    fn save(text: &str, encoding: usize) -> Vec<u8> {
        let units = || text.encode_utf16();
        match encoding {
            0 => text.as_bytes().to_vec(),
            1 => [b"\xef\xbb\xbf", text.as_bytes()].concat(),
            2 => [0xfeff]
                .into_iter()
                .chain(units())
                .flat_map(u16::to_le_bytes)
                .collect(),
            _ => [0xfeff]
                .into_iter()
                .chain(units())
                .flat_map(u16::to_be_bytes)
                .collect(),
        }
    }

    proptest! {
        #![proptest_config(ProptestConfig::with_cases(200))]

        #[test]
        fn records_are_the_same_however_a_file_is_saved(
            pairs in prop::collection::vec(("[a-zé😀]{1,4}", "[a-z :é😀]{0,6}"), 1..8),
            encoding in 0_usize..4,
            newline in prop::sample::select(&["\n", "\r\n"][..]),
            ends in 0_usize..3,
            chunk_bytes in 1_usize..40,
        ) {
            let lines: Vec<_> = pairs.iter().map(|(k, v)| format!("{k}:{v}")).collect();
            let text = lines.join(newline) + &newline.repeat(ends);
            let (records, done, _) = read(&save(&text, encoding), chunk_bytes, keyed());
            done.unwrap();
            let read: Vec<_> = records.iter().map(key_and_value).collect();
            prop_assert_eq!(read, pairs);
        }
    }

    #[test]
    fn signs_of_unsupported_text_get_one_warning() {
        for (line, cause) in [(b"a\0\r\0", "UTF-16"), (b"a\rb\r", "carriage return")] {
            let mut lines = Lines::new(plain());
            assert_eq!(lines.warning(b"f\xfcr"), None);
            assert!(lines.warning(line).unwrap().contains(cause));
            assert_eq!(lines.warning(line), None);
            let raw = LineFormat {
                raw: true,
                ..plain()
            };
            assert_eq!(Lines::new(raw).warning(line), None);
        }
    }

    #[test]
    fn raw_lines_keep_all_their_bytes() {
        let line_format = LineFormat {
            raw: true,
            ..plain()
        };
        let (records, ..) = read(b"\xef\xbb\xbfa\r\n\r\nb\0", 3, line_format);
        let values: Vec<_> = records.iter().flat_map(|r| r.value.clone()).collect();
        assert_eq!(values, [&b"\xef\xbb\xbfa\r"[..], b"\r", b"b\0"]);
    }

    #[test]
    fn without_a_separator_a_blank_line_is_an_empty_value() {
        let (records, done, number) = read(b"a\n\n\nb\n\n", 64, plain());
        done.unwrap();
        let sizes: Vec<_> = records.iter().flat_map(|r| r.value.as_ref()).collect();
        assert_eq!(sizes, [&b"a"[..], b"", b"", b"b", b""]);
        assert_eq!(number, 5);
    }

    #[test]
    fn an_invalid_line_is_reported_with_its_number() {
        for (text, line, expected) in [
            (
                "a:1\nb:2\nc\nd:4\n",
                3,
                "missing separator \":\" after the key",
            ),
            (
                "a:1\nb:2\n\n\nd:4\n",
                3,
                "blank lines are only allowed at the end of the input",
            ),
        ] {
            let (records, done, number) = read(text.as_bytes(), 5, keyed());
            assert_eq!(format!("{:#}", done.unwrap_err()), expected);
            assert_eq!((records.len(), number), (2, line));
        }
    }

    #[test]
    fn the_null_text_applies_to_keys_and_values() {
        let line_format = LineFormat {
            null: Some(b"-".to_vec()),
            ..keyed()
        };
        let (records, ..) = read(b"a:-\n-:b\nc:\n", 64, line_format);
        let parts: Vec<_> = records
            .iter()
            .map(|r| (r.key.as_deref(), r.value.as_deref()))
            .collect();
        type Part = Option<&'static [u8]>;
        let expected: [(Part, Part); 3] = [
            (Some(b"a"), None),
            (None, Some(b"b")),
            (Some(b"c"), Some(b"")),
        ];
        assert_eq!(parts, expected);
    }

    #[test]
    fn skipped_lines_are_counted_but_not_parsed() {
        let line_format = |selected: &str| LineFormat {
            selected: selected.parse().unwrap(),
            ..keyed()
        };
        let (records, done, number) = read(b"name\n\nb:2\nc\n", 4, line_format("3"));
        done.unwrap();
        assert_eq!((records.len(), number), (1, 4));
        let (_, done, _) = read(b"a:1\n", 4, line_format("3-"));
        assert!(done.unwrap_err().to_string().contains("has 1 line,"));
        let (_, done, _) = read(b"a:1\n", 4, line_format("2-"));
        done.unwrap();
    }

    #[test]
    fn a_key_ends_at_the_first_separator() {
        assert_eq!(find(b"a::b::c", b"::"), Some(1));
        assert_eq!(find(b"abc", b"::"), None);
        assert_eq!(find(b":", b"::"), None);
    }
}

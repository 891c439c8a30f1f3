//! Makes records of lines.

use super::json;
use super::line_set::LineSet;
use super::resume::count;
use anyhow::{Context, Result, bail};
use bytes::Bytes;
use tidelog_client::Record;

/// What a line has.
#[derive(Debug, Default)]
pub enum Layout {
    #[default]
    Value,
    /// With this between them.
    KeyAndValue(Vec<u8>),
    /// An object as `consume` prints it.
    Json { keep_partition: bool },
}

/// What lines are made into.
#[derive(Debug, Default)]
pub struct Form {
    /// What all records have in common.
    pub common: Record,
    pub layout: Layout,
    /// A key or value that is this stands for none.
    pub null: Option<Vec<u8>>,
    /// Everything but the line feed belongs to the line.
    pub raw: bool,
    /// The others are left out.
    pub wanted: LineSet,
}

#[derive(Debug)]
pub struct Lines {
    form: Form,
    /// How many were read.
    number: u64,
    /// The first of the blank lines that were read last: the end of the input, or a mistake.
    blank: Option<u64>,
    /// Of the lines that records were made of.
    pub bytes: u64,
}

/// What a line stands for.
#[derive(Debug)]
pub enum Line {
    Record(Record),
    /// Blank where that means nothing.
    Blank,
    /// Not to be read, or the end of the input unless others come after it.
    LeftOut,
}

impl Lines {
    pub fn new(form: Form) -> Lines {
        Lines {
            form,
            number: 0,
            blank: None,
            bytes: 0,
        }
    }

    /// The number of the line that was read last, counted from 1.
    pub fn number(&self) -> u64 {
        self.number
    }

    /// Whether nothing more is to be read.
    pub fn is_done(&self) -> bool {
        self.form.wanted.ends_at(self.number)
    }

    /// Reads the next line.
    ///
    /// # Errors
    /// Those of the line, whose number is [`Lines::number`].
    pub fn read(&mut self, line: Bytes) -> Result<Line> {
        self.number += 1;
        if !self.form.wanted.contains(self.number) {
            return Ok(Line::LeftOut);
        }
        let line = match line.strip_suffix(b"\r") {
            Some(text) if !self.form.raw => line.slice_ref(text),
            _ => line,
        };
        if line.is_empty() {
            match self.form.layout {
                Layout::Value => {}
                Layout::KeyAndValue(_) => {
                    self.blank.get_or_insert(self.number);
                    return Ok(Line::LeftOut);
                }
                Layout::Json { .. } => return Ok(Line::Blank),
            }
        }
        if let Some(blank) = self.blank {
            self.number = blank;
            bail!("it is blank, and others come after it");
        }
        let bytes = line.len() as u64;
        let record = self.form.record(line)?;
        self.bytes += bytes;
        Ok(Line::Record(record))
    }

    /// # Errors
    /// When the input ended before the line it was to begin with.
    pub fn finish(&self) -> Result<()> {
        let first = self.form.wanted.first().unwrap_or(1);
        // A run that has written all lines may be told to go on behind the last one.
        if self.number + 1 < first {
            let has = count(self.number, "line");
            bail!("the input has {has}, and line {first} is the first to be read");
        }
        Ok(())
    }
}

impl Form {
    fn record(&self, line: Bytes) -> Result<Record> {
        let given = |bytes: Bytes| (self.null.as_deref() != Some(&*bytes)).then_some(bytes);
        let (key, value) = match &self.layout {
            Layout::Value => (self.common.key.clone(), line),
            Layout::Json { keep_partition } => {
                return json::record(&line, &self.common, *keep_partition);
            }
            Layout::KeyAndValue(separator) => {
                let at = find(&line, separator).with_context(|| {
                    let separator = separator.escape_ascii();
                    format!("there is no \"{separator}\" after a key")
                })?;
                let value = line.slice(at + separator.len()..);
                (given(line.slice(..at)), value)
            }
        };
        Ok(Record {
            key,
            value: given(value),
            ..self.common.clone()
        })
    }
}

fn find(text: &[u8], wanted: &[u8]) -> Option<usize> {
    text.windows(wanted.len())
        .position(|window| window == wanted)
}

/// The lines of a block of whole ones.
pub fn split(block: &Bytes) -> impl Iterator<Item = Bytes> {
    let text = block.strip_suffix(b"\n").unwrap_or(block);
    text.split(|&byte| byte == b'\n')
        .map(|line| block.slice_ref(line))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::produce::input::read_blocks;
    use crate::produce::input::tests::Pieces;
    use proptest::prelude::*;
    use tokio::sync::mpsc;

    /// The records of an input that comes in pieces of so many bytes.
    fn read(input: &[u8], piece: usize, form: Form) -> (Vec<Record>, Result<()>, u64) {
        let (sender, mut receiver) = mpsc::channel(1 << 16);
        let done = read_blocks(Pieces(input.to_vec(), piece), form.raw, &sender);
        drop(sender);
        let (mut lines, mut records) = (Lines::new(form), Vec::new());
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

    fn plain() -> Form {
        Form {
            wanted: LineSet::from(1),
            ..Form::default()
        }
    }

    fn keyed() -> Form {
        Form {
            layout: Layout::KeyAndValue(b":".to_vec()),
            ..plain()
        }
    }

    fn key_and_value(record: &Record) -> (String, String) {
        let text = |bytes: &Option<Bytes>| String::from_utf8(bytes.as_ref().unwrap().to_vec());
        (text(&record.key).unwrap(), text(&record.value).unwrap())
    }

    /// As an editor saves it.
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
            crlf: bool,
            ends in 0_usize..3,
            piece in 1_usize..40,
        ) {
            let newline = if crlf { "\r\n" } else { "\n" };
            let lines: Vec<_> = pairs.iter().map(|(k, v)| format!("{k}:{v}")).collect();
            let text = lines.join(newline) + &newline.repeat(ends);
            let (records, done, _) = read(&save(&text, encoding), piece, keyed());
            done.unwrap();
            let read: Vec<_> = records.iter().map(key_and_value).collect();
            prop_assert_eq!(read, pairs);
        }
    }

    #[test]
    fn raw_lines_keep_all_their_bytes() {
        let form = Form {
            raw: true,
            ..plain()
        };
        let (records, ..) = read(b"\xef\xbb\xbfa\r\n\r\nb\0", 3, form);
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
    fn a_bad_line_is_named() {
        for (text, line, told) in [
            ("a:1\nb:2\nc\nd:4\n", 3, "there is no \":\" after a key"),
            (
                "a:1\nb:2\n\n\nd:4\n",
                3,
                "it is blank, and others come after it",
            ),
        ] {
            let (records, done, number) = read(text.as_bytes(), 5, keyed());
            assert_eq!(format!("{:#}", done.unwrap_err()), told);
            assert_eq!((records.len(), number), (2, line));
        }
    }

    #[test]
    fn one_text_can_stand_for_no_key_and_no_value() {
        let form = Form {
            null: Some(b"-".to_vec()),
            ..keyed()
        };
        let (records, ..) = read(b"a:-\n-:b\nc:\n", 64, form);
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
    fn lines_that_are_left_out_are_counted_and_not_read() {
        let form = |wanted: &str| Form {
            wanted: wanted.parse().unwrap(),
            ..keyed()
        };
        let (records, done, number) = read(b"name\n\nb:2\nc\n", 4, form("3"));
        done.unwrap();
        assert_eq!((records.len(), number), (1, 4));
        let (_, done, _) = read(b"a:1\n", 4, form("3-"));
        assert!(done.unwrap_err().to_string().contains("has 1 line,"));
        let (_, done, _) = read(b"a:1\n", 4, form("2-"));
        done.unwrap();
    }

    #[test]
    fn a_key_ends_at_the_first_separator() {
        assert_eq!(find(b"a::b::c", b"::"), Some(1));
        assert_eq!(find(b"abc", b"::"), None);
        assert_eq!(find(b":", b"::"), None);
    }
}

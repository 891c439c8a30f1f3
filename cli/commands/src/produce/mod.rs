//! `tidelog produce`: writes each input line, a single argument or a whole file as a record.
//!
//! `source` selects the input. `input` reads ahead in whole lines and obeys a byte order mark,
//! `lines` turns the lines in a `line_set` into records, and `json` parses the output of `consume`.
//! `encode` applies schemas, and `run` sends the records. If a run ends early, for example on an
//! interrupt, `resume` works out how to continue. `meter` and `new_topic` report progress and
//! auto-created topics. `tombstone` finds the partitions that hold a key.

mod encode;
mod input;
mod json;
mod line_set;
mod lines;
mod meter;
mod new_topic;
mod resume;
mod run;
mod source;
mod tombstone;

use crate::acl;
use crate::interrupts::Interrupts;
use crate::output::{self, Target, name_value, unescape};
use anyhow::Result;
use bytes::Bytes;
use clap::error::ErrorKind;
use clap::{Args, ValueEnum};
use encode::{Encoder, SchemaOptions};
use input::LINE_BYTES_MAX;
use line_set::LineSet;
use lines::{Layout, LineFormat};
use new_topic::MissingTopic;
use run::Run;
use source::Source;
use std::path::{Path, PathBuf};
use tidelog_client::{Acks, Compression, Header, Operation, Producer, ProducerConfig, Record};
use tidelog_ops::position;

#[derive(Debug, Args)]
#[command(
    after_help = "Examples:\n  tidelog produce greetings hello --key ann\n  \
                        seq 1 10 | tidelog produce numbers\n  \
                        tidelog produce pictures --whole --file cat.png --key cat\n  \
                        tidelog produce users --file users.txt --key-separator : --compression zstd\n  \
                        tidelog produce orders --schema orders-value --file orders.jsonl\n  \
                        tidelog produce users --tombstone --key ann"
)]
pub struct Produce {
    #[command(flatten)]
    target: Target,
    /// Topic to write to; the brokers may create it if it does not exist
    topic: String,
    /// Value of a single record; without it, each line of standard input is a record
    #[arg(allow_negative_numbers = true, conflicts_with_all = LINE_OPTIONS)]
    value: Option<String>,
    /// Read lines from this file instead of standard input
    #[arg(long, value_name = "FILE", conflicts_with_all = ["value", "tombstone"])]
    file: Option<PathBuf>,
    /// Write the entire input unchanged as one record, for example a document or an image
    #[arg(long, conflicts_with_all = ["value", "tombstone"], conflicts_with_all = LINE_OPTIONS)]
    whole: bool,
    /// Input format
    #[arg(long, value_enum, default_value = "lines")]
    input: Input,
    /// Write each record to the partition named in the output of `consume`
    #[arg(long, conflicts_with = "partition")]
    keep_partitions: bool,
    /// Separator between key and value on each line; \t and other escapes are supported
    #[arg(long, short = 'K', value_name = "TEXT", value_parser = separator)]
    key_separator: Option<Separator>,
    /// Text that stands for a null key or value; a key with a null value is a tombstone
    #[arg(long, value_name = "TEXT")]
    null: Option<String>,
    /// Skip this many lines at the start, such as a header or lines written by an earlier run
    #[arg(long, value_name = "N", default_value_t = 0, hide_default_value = true)]
    skip_lines: u64,
    /// Read only these lines, such as 6,8- for line 6 and all lines from 8 on
    #[arg(long, value_name = "LIST", conflicts_with = "skip_lines")]
    lines: Option<LineSet>,
    /// Keep the bytes between line feeds unchanged: do not strip byte-order marks or carriage
    /// returns, and do not convert UTF-16 to UTF-8
    #[arg(long)]
    raw: bool,
    /// Key of the record, or of every line
    #[arg(long, short, value_name = "TEXT", conflicts_with = "key_separator")]
    key: Option<String>,
    /// Write a null value to each partition that holds the key, which deletes it from a compacted topic
    #[arg(long, requires = "key", conflicts_with = "value", conflicts_with_all = LINE_OPTIONS)]
    tombstone: bool,
    /// Header for every record, as NAME=VALUE or NAME:VALUE. Can be repeated
    #[arg(long, short = 'H', value_name = "NAME=VALUE", value_parser = header)]
    header: Vec<(String, String)>,
    /// Record timestamp, as 2026-11-25T13:30:00Z or milliseconds since 1970; defaults to now
    #[arg(long, value_name = "TIME", value_parser = timestamp)]
    timestamp: Option<i64>,
    /// Acknowledgements to wait for: all in-sync replicas, the leader, or none
    #[arg(long, value_enum, default_value = "all")]
    acks: AcksArg,
    /// Batch compression
    #[arg(
        long,
        short = 'z',
        default_value = "none",
        value_name = "none|gzip|snappy|lz4|zstd"
    )]
    compression: Compression,
    /// Write to this partition only
    #[arg(long, short, value_name = "N", value_parser = clap::value_parser!(i32).range(0..))]
    partition: Option<i32>,
    #[command(flatten)]
    schemas: SchemaOptions,
}

/// Options for reading lines, which conflict with writing a single record.
const LINE_OPTIONS: [&str; 7] = [
    "input",
    "keep_partitions",
    "key_separator",
    "null",
    "skip_lines",
    "lines",
    "raw",
];

#[derive(Debug, Clone, Copy, PartialEq, Eq, ValueEnum)]
enum Input {
    /// One value per line, preceded by a key if --key-separator is given
    Lines,
    /// One object per line, as printed by `tidelog consume --output json`
    Json,
}

#[derive(Debug, Clone, Copy, ValueEnum)]
enum AcksArg {
    All,
    #[value(alias = "1")]
    Leader,
    #[value(alias = "0")]
    None,
}

#[derive(Debug, Clone)]
struct Separator(Vec<u8>);

fn separator(text: &str) -> Result<Separator, String> {
    match unescape(text)? {
        bytes if bytes.is_empty() => Err("must not be empty".to_owned()),
        bytes => Ok(Separator(bytes)),
    }
}

/// Parses `NAME=VALUE`, or `NAME: VALUE` as in HTTP and other tools.
fn header(text: &str) -> Result<(String, String), String> {
    match text.split_once(':') {
        Some((name, rest))
            if !name.contains('=')
                && !rest.starts_with(' ')
                && rest.split('=').next().is_some_and(|it| it.contains(": ")) =>
        {
            Err("either colon could end the name; write NAME=VALUE".to_owned())
        }
        // `=` ends the name, unless a colon and a space come first.
        Some((name, value))
            if !name.is_empty()
                && !name.contains('=')
                && (value.starts_with(' ') || !value.contains('=')) =>
        {
            Ok((name.to_owned(), value.trim_start().to_owned()))
        }
        _ => name_value(text),
    }
}

fn timestamp(text: &str) -> Result<i64, String> {
    let number = text.strip_prefix('@').unwrap_or(text).parse().ok();
    let ms = number.or_else(|| position::date_ms(text));
    ms.filter(|&ms| ms >= 0)
        .ok_or_else(|| "expected a time after 1970, such as 2026-11-25T13:30:00Z".to_owned())
}

/// Large enough for the longest line with its key and headers, so that only the topic's limit
/// applies.
const BUFFER_BYTES: usize = LINE_BYTES_MAX + (1 << 20);
/// The conventional shell exit code after Ctrl-C.
const INTERRUPTED: i32 = 130;

impl Produce {
    pub fn run(self) -> Result<()> {
        if let Some(conflict) = self.conflict() {
            let error = clap::Error::raw(ErrorKind::ArgumentConflict, format!("{conflict}\n"));
            error.exit();
        }
        acl::set_topic_operation(Operation::Write);
        let mut is_interrupted = false;
        output::run(async {
            is_interrupted = self.send().await?;
            Ok(())
        })?;
        if is_interrupted {
            std::process::exit(INTERRUPTED);
        }
        Ok(())
    }

    /// Sends the records and returns whether the run was interrupted.
    async fn send(&self) -> Result<bool> {
        let encoder = Encoder::load(&self.schemas, &self.target).await?;
        let mut source = Source::open(self, &encoder)?;
        let client = self.target.client()?;
        if let Source::Messages(records) = &mut source
            && let Some(record) = records.pop_if(|_| self.tombstone && self.partition.is_none())
        {
            *records = tombstone::for_each_holder(&client, record).await?;
        }
        let producer = Producer::new(client.clone(), self.config()).await?;
        let missing = MissingTopic::find(&client, &self.topic).await;
        if source.is_typed() {
            eprintln!("tidelog: each line is a record; press Ctrl-D to finish");
        }
        if let Some(name) = self
            .value
            .as_deref()
            .filter(|text| Path::new(text).is_file())
        {
            eprintln!(
                "tidelog: the record value is the text {name:?}; use --file {name} to write \
                 the lines of that file"
            );
        }
        let mut interrupts = Interrupts::new()?;
        let mut run = Run::new(self, producer, missing, &source, encoder);
        let (sent, mut is_interrupted) = tokio::select! {
            sent = run.send(source) => (sent, false),
            () = interrupts.next() => (Ok(()), true),
        };
        // Records sent before an invalid line are still flushed.
        let flushed = run.flush(&mut interrupts, &mut is_interrupted).await;
        run.end(sent.and(flushed), is_interrupted)?;
        Ok(is_interrupted)
    }

    /// Describes a conflict between options, if there is one.
    fn conflict(&self) -> Option<&'static str> {
        let has_text_options =
            self.key.is_some() || self.key_separator.is_some() || self.null.is_some();
        match self.input {
            Input::Json if has_text_options => Some(
                "--input json reads keys and nulls from each line; omit --key, --key-separator \
                 and --null",
            ),
            Input::Lines if self.keep_partitions => Some(
                "--keep-partitions requires --input json, because plain lines have no \
                     partition",
            ),
            Input::Lines
                if self.schemas.has_key_schema()
                    && self.key.is_none()
                    && self.key_separator.is_none() =>
            {
                Some("--key-schema requires keys: add --key, --key-separator or --input json")
            }
            _ => None,
        }
    }

    fn config(&self) -> ProducerConfig {
        let (acks, idempotent) = match self.acks {
            AcksArg::All => (Acks::All, true),
            AcksArg::Leader => (Acks::Leader, false),
            AcksArg::None => (Acks::None, false),
        };
        ProducerConfig::default()
            .with_acks(acks)
            .with_idempotent(idempotent)
            .with_compression(self.compression)
            .with_buffer_bytes(BUFFER_BYTES)
    }

    /// The lines to read.
    fn selected_lines(&self) -> LineSet {
        let rest = || LineSet::from(self.skip_lines.saturating_add(1));
        self.lines.clone().unwrap_or_else(rest)
    }

    /// The fields that all records share.
    fn common_record(&self) -> Record {
        let headers = self.header.iter().map(|(key, value)| Header {
            key: key.clone(),
            value: Some(value.clone().into()),
        });
        Record {
            topic: self.topic.as_str().into(),
            partition: self.partition,
            key: self.key.clone().map(Bytes::from),
            value: None,
            headers: headers.collect(),
            timestamp_ms: self.timestamp,
        }
    }

    fn line_format(&self, encoder: Encoder) -> LineFormat {
        let layout = match (self.input, &self.key_separator) {
            (Input::Json, _) => Layout::Json {
                keep_partition: self.keep_partitions,
            },
            (Input::Lines, Some(separator)) => Layout::KeyAndValue(separator.0.clone()),
            (Input::Lines, None) => Layout::Value,
        };
        LineFormat {
            common: self.common_record(),
            encoder,
            layout,
            null: self.null.clone().map(String::into_bytes),
            raw: self.raw,
            selected: self.selected_lines(),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_header_value_follows_an_equals_sign_or_a_colon() {
        for (text, name, value) in [
            ("lang=en", "lang", "en"),
            ("lang:en", "lang", "en"),
            ("Content-Type: text/plain", "Content-Type", "text/plain"),
            ("urn:a=b:c", "urn:a", "b:c"),
            ("at=13:30", "at", "13:30"),
        ] {
            assert_eq!(header(text), Ok((name.to_owned(), value.to_owned())));
        }
        for wrong in ["lang", "=en", ":en", "", "ce:type: x"] {
            header(wrong).unwrap_err();
        }
    }

    #[test]
    fn a_time_is_a_date_or_milliseconds() {
        for text in ["1795613436000", "@1795613436000", "2026-11-25T13:30:36Z"] {
            assert_eq!(timestamp(text), Ok(1_795_613_436_000), "{text}");
        }
        for wrong in ["", "-1", "soon", "1969-12-31"] {
            timestamp(wrong).unwrap_err();
        }
    }
}

//! `tidelog produce`: every line is a record, or one argument is, or a whole file.
//!
//! `source` says where records come from: `input` reads whole lines ahead, `encoding` tells what
//! they are saved in, `lines` makes records of those in a `line_set`, and `json` does of what
//! `consume` printed. `run` sends them. When one ends early, which `interrupts` may ask for,
//! `resume` knows how another can go on. `meter` and `new_topic` tell a person what happens.

mod input;
mod json;
mod line_set;
mod lines;
mod meter;
mod new_topic;
mod resume;
mod run;
mod source;

use crate::acl;
use crate::date_time;
use crate::interrupts::Interrupts;
use crate::output::{self, Target, name_value, unescape};
use anyhow::Result;
use bytes::Bytes;
use clap::error::ErrorKind;
use clap::{Args, ValueEnum};
use input::LINE_BYTES_MAX;
use line_set::LineSet;
use lines::{Form, Layout};
use new_topic::Missing;
use run::Run;
use source::Source;
use std::path::{Path, PathBuf};
use tidelog_client::{Acks, Compression, Header, Operation, Producer, ProducerConfig, Record};

#[derive(Debug, Args)]
#[command(
    after_help = "Examples:\n  tidelog produce greetings hello --key ann\n  \
                        seq 1 10 | tidelog produce numbers\n  \
                        tidelog produce pictures --whole --file cat.png --key cat\n  \
                        tidelog produce users --file users.txt --key-separator : --compression zstd\n  \
                        tidelog consume users --output json | tidelog produce copy --input json"
)]
pub struct Produce {
    #[command(flatten)]
    target: Target,
    /// The topic to write to; the brokers may make it if there is none
    topic: String,
    /// Write this as one record; without it every line of standard input is one
    #[arg(allow_negative_numbers = true, conflicts_with_all = OF_LINES)]
    value: Option<String>,
    /// Read lines from this file, not from standard input
    #[arg(long, value_name = "FILE", conflicts_with_all = ["value", "tombstone"])]
    file: Option<PathBuf>,
    /// Write all of the input as one record, byte for byte: a document, or a picture
    #[arg(long, conflicts_with_all = ["value", "tombstone"], conflicts_with_all = OF_LINES)]
    whole: bool,
    /// What a line is
    #[arg(long, value_enum, default_value = "lines")]
    input: Input,
    /// Write each record to the partition that it was printed with by `consume`
    #[arg(long, conflicts_with = "partition")]
    keep_partitions: bool,
    /// What stands between key and value on each line; \t and other escapes are known
    #[arg(long, short = 'K', value_name = "TEXT", value_parser = separator)]
    key_separator: Option<Separator>,
    /// A key or value on a line that is this text is none: with a key, no value is a tombstone
    #[arg(long, value_name = "TEXT")]
    null: Option<String>,
    /// Leave out so many lines at the beginning: a heading, or what an earlier run has written
    #[arg(long, value_name = "N", default_value_t = 0, hide_default_value = true)]
    skip_lines: u64,
    /// Read these lines only, such as 6,8- for the sixth and all from the eighth on
    #[arg(long, value_name = "LIST", conflicts_with = "skip_lines")]
    lines: Option<LineSet>,
    /// Take the bytes between line feeds as they are: byte-order marks and carriage returns belong
    /// to them, and UTF-16 is not made UTF-8
    #[arg(long)]
    raw: bool,
    /// The key of the record, or of every line
    #[arg(long, short, value_name = "TEXT", conflicts_with = "key_separator")]
    key: Option<String>,
    /// Write one record without a value: a compacted topic forgets the key
    #[arg(long, requires = "key", conflicts_with = "value", conflicts_with_all = OF_LINES)]
    tombstone: bool,
    /// A header for every record, as NAME=VALUE or NAME:VALUE; may be given several times
    #[arg(long, short = 'H', value_name = "NAME=VALUE", value_parser = header)]
    header: Vec<(String, String)>,
    /// When the record was made, if not now: 2026-11-25T13:30:00Z, or milliseconds since 1970
    #[arg(long, value_name = "TIME", value_parser = timestamp)]
    timestamp: Option<i64>,
    /// Who must have a record: all replicas in sync, the leader, or nobody
    #[arg(long, value_enum, default_value = "all")]
    acks: AcksArg,
    /// How batches of records are compressed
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
}

/// What says how to read lines, and so does not go with a single record.
const OF_LINES: [&str; 7] = [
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
    /// A value, with a key before it if there is a --key-separator
    Lines,
    /// An object as `tidelog consume --output json` prints it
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
        bytes if bytes.is_empty() => Err("is empty".to_owned()),
        bytes => Ok(Separator(bytes)),
    }
}

/// With a colon where there is no equals sign, as HTTP and other tools have it.
fn header(text: &str) -> Result<(String, String), String> {
    match text.split_once(':') {
        Some((name, value)) if !text.contains('=') && !name.is_empty() => {
            Ok((name.to_owned(), value.trim_start().to_owned()))
        }
        _ => name_value(text),
    }
}

fn timestamp(text: &str) -> Result<i64, String> {
    let number = text.strip_prefix('@').unwrap_or(text).parse().ok();
    let ms = number.or_else(|| date_time::parse_ms(text));
    ms.filter(|&ms| ms >= 0)
        .ok_or_else(|| "give a time since 1970, such as 2026-11-25T13:30:00Z".to_owned())
}

/// The longest line fits, with a key and headers: the topic says whether it takes it.
const BUFFER_BYTES: usize = LINE_BYTES_MAX + (1 << 20);
/// The exit code of what Ctrl-C ended, as shells have it.
const INTERRUPTED: i32 = 130;

impl Produce {
    pub fn run(self) -> Result<()> {
        if let Some(conflict) = self.conflict() {
            let error = clap::Error::raw(ErrorKind::ArgumentConflict, format!("{conflict}\n"));
            error.exit();
        }
        acl::note_purpose(Operation::Write);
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

    /// Says whether it was interrupted.
    async fn send(&self) -> Result<bool> {
        let source = Source::open(self)?;
        let client = self.target.client()?;
        let producer = Producer::new(client.clone(), self.config()).await?;
        let missing = Missing::find(&client, &self.topic).await;
        if source.is_typed() {
            eprintln!("tidelog: every line is a record; Ctrl-D ends");
        }
        if let Some(name) = self
            .value
            .as_deref()
            .filter(|text| Path::new(text).is_file())
        {
            eprintln!(
                "tidelog: the record is {name:?} itself; --file {name} writes the lines of that file"
            );
        }
        let mut interrupts = Interrupts::new()?;
        let mut run = Run::new(self, producer, missing, &source);
        let (sent, mut is_interrupted) = tokio::select! {
            sent = run.send(source) => (sent, false),
            () = interrupts.next() => (Ok(()), true),
        };
        // What was sent before a bad line is still written.
        let flushed = run.flush(&mut interrupts, &mut is_interrupted).await;
        run.end(sent.and(flushed), is_interrupted)?;
        Ok(is_interrupted)
    }

    /// What is wrong with options that do not go with others.
    fn conflict(&self) -> Option<&'static str> {
        let of_text = self.key.is_some() || self.key_separator.is_some() || self.null.is_some();
        match self.input {
            Input::Json if of_text => Some(
                "--input json finds keys and nulls in the lines; leave out --key, --key-separator \
                 and --null",
            ),
            Input::Lines if self.keep_partitions => {
                Some("--keep-partitions goes with --input json; other lines name no partition")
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
    fn wanted(&self) -> LineSet {
        let rest = || LineSet::from(self.skip_lines.saturating_add(1));
        self.lines.clone().unwrap_or_else(rest)
    }

    fn form(&self) -> Form {
        let headers = self.header.iter().map(|(key, value)| Header {
            key: key.clone(),
            value: Some(value.clone().into()),
        });
        let layout = match (self.input, &self.key_separator) {
            (Input::Json, _) => Layout::Json {
                keep_partition: self.keep_partitions,
            },
            (Input::Lines, Some(separator)) => Layout::KeyAndValue(separator.0.clone()),
            (Input::Lines, None) => Layout::Value,
        };
        Form {
            common: Record {
                topic: self.topic.as_str().into(),
                partition: self.partition,
                key: self.key.clone().map(Bytes::from),
                value: None,
                headers: headers.collect(),
                timestamp_ms: self.timestamp,
            },
            layout,
            null: self.null.clone().map(String::into_bytes),
            raw: self.raw,
            wanted: self.wanted(),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_header_has_its_value_behind_an_equals_sign_or_a_colon() {
        for (text, name, value) in [
            ("lang=en", "lang", "en"),
            ("lang:en", "lang", "en"),
            ("Content-Type: text/plain", "Content-Type", "text/plain"),
            ("urn:a=b:c", "urn:a", "b:c"),
            ("at=13:30", "at", "13:30"),
        ] {
            assert_eq!(header(text), Ok((name.to_owned(), value.to_owned())));
        }
        for wrong in ["lang", "=en", ":en", ""] {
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

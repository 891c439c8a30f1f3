//! `tidelog consume`: prints the records of topics.
//!
//! [`reader`] consumes up to the [`bounds`], optionally as a group [`member`], and picks up new
//! partitions through [`discovery`]. [`printer`] prints records in a [`format`], [`decode`]
//! converts those with a schema to JSON, and [`interrupt`] handles Ctrl-C.

pub(crate) mod bounds;
pub(crate) mod decode;
mod discovery;
pub(crate) mod format;
mod interrupt;
mod isolation;
mod member;
mod printer;
mod reader;
mod warnings;

pub use format::insert_bytes;

use crate::acl;
use crate::output::{self, Target};
use crate::partitions::position::{Position, position, seconds_hint};
use crate::partitions::{PartitionSelector, parse_selector};
use anyhow::Result;
use clap::Args;
use decode::DecodeOption;
use format::{Format, format};
use interrupt::Interrupt;
use printer::Printer;
use reader::{Reader, StopReason};
use tidelog_client::Operation;

#[derive(Debug, Args)]
#[command(after_help = "Examples:\n  tidelog consume numbers\n  \
                        tidelog consume users --follow --format '%d %p:%o %k=%v\\n'\n  \
                        tidelog consume users --partition 0 --offset -10\n  \
                        tidelog consume 'orders-*' --offset 1h --until 30m --long\n  \
                        tidelog consume orders --decode\n  \
                        tidelog consume orders --group billing --follow")]
pub struct Consume {
    #[command(flatten)]
    target: Target,
    /// Topics, each as TOPIC or TOPIC:PARTITION,...; in a quoted name, * matches any characters and
    /// ? matches one
    #[arg(required = true, value_name = "TOPIC", value_parser = topics)]
    topics: Vec<PartitionSelector>,
    /// Start at the first record (the default without --follow). With --group, applies to
    /// partitions without a committed offset
    #[arg(long, conflicts_with = "offset")]
    from_beginning: bool,
    /// Start position: an offset, earliest, latest, now, -N for the last N records, a time such as
    /// 2026-12-20 or 2026-12-20T13:30:00+01:00, @MILLISECONDS since 1970, or a duration ago such as
    /// 5m, 1h30m or 7d
    #[arg(long, short, value_name = "POSITION", allow_hyphen_values = true, value_parser = position)]
    #[arg(alias = "since")]
    offset: Option<Position>,
    /// Stop before this position, in the same format as --offset; with --follow it may be in the
    /// future
    #[arg(long, value_name = "POSITION", allow_hyphen_values = true, value_parser = position)]
    until: Option<Position>,
    /// Read only this partition. Can be repeated
    #[arg(long, short, value_name = "N", value_parser = clap::value_parser!(i32).range(0..))]
    partition: Vec<i32>,
    /// Consume as a member of this consumer group: resume from its committed offsets, share
    /// partitions with its other members, and commit the printed records. Use `tidelog group
    /// reset-offsets` to rewind the group
    #[arg(long, short, value_name = "NAME", conflicts_with_all = ["offset", "partition"])]
    #[arg(value_parser = clap::builder::NonEmptyStringValueParser::new())]
    group: Option<String>,
    /// Wait for new records, including those of topics and partitions created later. Starts at the
    /// end unless a start position is given
    #[arg(long, short)]
    follow: bool,
    /// Whether to print the records of open and aborted transactions. Defaults to isolation.level in
    /// --command-config, then read_committed
    #[arg(long, value_enum, value_name = "LEVEL", ignore_case = true)]
    isolation_level: Option<isolation::Level>,
    /// Stop after this many records
    #[arg(long, short = 'n', short_alias = 'c', value_name = "N")]
    max_records: Option<u64>,
    /// Record format: %k key, %v value, %o offset, %p partition, %t topic, %d time as
    /// 2026-12-20T13:30:00.000Z, %T time in milliseconds since 1970, %h headers, %K and %V key and
    /// value size in bytes, %% a percent sign; \n, \t and other escapes are supported
    #[arg(long, default_value = "%v\\n", value_parser = format)]
    format: Format,
    /// Print time, partition, offset, key and headers before each value
    #[arg(long, short, conflicts_with = "format")]
    long: bool,
    /// Text to print for a null key, value or header; empty by default, or `null` with --long
    #[arg(long, value_name = "TEXT")]
    null: Option<String>,
    #[command(flatten)]
    decoding: DecodeOption,
}

/// Parses one topic argument. Rejects format strings, which other tools accept after `-f`.
fn topics(text: &str) -> Result<PartitionSelector, String> {
    if text.contains('%') {
        return Err(
            "a topic name cannot contain %; use --format to format records (-f means --follow)"
                .to_owned(),
        );
    }
    parse_selector(text)
}

impl Consume {
    pub fn run(self) -> Result<()> {
        acl::set_topic_operation(Operation::Read);
        let positions = [self.offset, self.until].into_iter().flatten();
        for hint in positions.filter_map(seconds_hint) {
            eprintln!("tidelog: {hint}");
        }
        output::run(async move {
            let decoder = self.decoding.decoder(&self.target)?;
            let interrupt = Interrupt::listen(self.group.is_some())?;
            let mut reader = tokio::select! {
                reader = Reader::begin(&self) => reader?,
                () = interrupt.pressed() => return Ok(()),
            };
            let mut printer = Printer::new(&self, decoder);
            let ended = reader.read(&interrupt, &mut printer).await;
            let next = reader.next().clone();
            reader.close().await;
            let ended = ended?;
            if let (StopReason::Unassigned, Some(group)) = (ended, &self.group) {
                eprintln!(
                    "tidelog: all partitions are assigned to other members of group {group:?}; \
                     `tidelog group describe {group}` shows them"
                );
            }
            printer.finish(ended, &next)
        })
    }
}

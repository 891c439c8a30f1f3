//! `tidelog consume`: prints the records of topics.
//!
//! [`reader`] reads, as a group's [`member`] if told so, between the [`ends`] that it finds, also
//! [`newcomers`]; [`printer`] prints by a [`format`]; [`interrupt`] hears Ctrl-C.

pub(crate) mod ends;
pub(crate) mod format;
mod interrupt;
mod member;
mod newcomers;
mod printer;
mod reader;

pub use format::insert_bytes;

use crate::acl;
use crate::output::{self, Target};
use crate::places::position::{Position, position, seconds_hint};
use crate::places::{Places, places};
use anyhow::Result;
use clap::Args;
use format::{Format, format};
use interrupt::Interrupt;
use printer::Printer;
use reader::{Ended, Reader};
use tidelog_client::Operation;

#[derive(Debug, Args)]
#[command(after_help = "Examples:\n  tidelog consume numbers\n  \
                        tidelog consume users --follow --format '%d %p:%o %k=%v\\n'\n  \
                        tidelog consume users --partition 0 --offset -10\n  \
                        tidelog consume 'orders-*' --offset 1h --until 30m --long\n  \
                        tidelog consume orders --group billing --follow")]
pub struct Consume {
    #[command(flatten)]
    target: Target,
    /// Topics, or TOPIC:PARTITION,...; in quotes, * stands for any characters of a name and ? for
    /// one
    #[arg(required = true, value_name = "TOPIC", value_parser = topics)]
    topics: Vec<Places>,
    /// Start at the first record; what happens anyway without --follow. With --group, where the
    /// group has committed nothing yet
    #[arg(long, conflicts_with = "offset")]
    from_beginning: bool,
    /// Start here: an offset, earliest, latest, now, -N for the last N, a time such as 2026-12-20
    /// or 2026-12-20T13:30:00+01:00, @MILLISECONDS since 1970, or a time ago such as 5m, 1h30m or
    /// 7d
    #[arg(long, short, value_name = "PLACE", allow_hyphen_values = true, value_parser = position)]
    offset: Option<Position>,
    /// End before this place, said as for --offset; with --follow also one that is yet to come
    #[arg(long, value_name = "PLACE", allow_hyphen_values = true, value_parser = position)]
    until: Option<Position>,
    /// Read this partition only; may be given several times
    #[arg(long, short, value_name = "N", value_parser = clap::value_parser!(i32).range(0..))]
    partition: Vec<i32>,
    /// Read as a member of this consumer group: go on from what it has committed, share the
    /// partitions with its other members, and commit what is printed. `tidelog group reset-offsets`
    /// sets it back
    #[arg(long, short, value_name = "NAME", conflicts_with_all = ["offset", "partition"])]
    #[arg(value_parser = clap::builder::NonEmptyStringValueParser::new())]
    group: Option<String>,
    /// Wait for new records, also those of topics and partitions that are yet to be made; starts
    /// after the last one there is unless told where
    #[arg(long, short)]
    follow: bool,
    /// Stop after this many
    #[arg(long, short = 'n', short_alias = 'c', value_name = "N")]
    max_records: Option<u64>,
    /// How to print a record: %k key, %v value, %o offset, %p partition, %t topic, %d time as
    /// 2026-12-20T13:30:00.000Z, %T time in milliseconds since 1970, %h headers, %K and %V how many
    /// bytes key and value have, %% a percent sign; \n, \t and other escapes are known
    #[arg(long, default_value = "%v\\n", value_parser = format)]
    format: Format,
    /// Print time, partition, offset, key and headers before each value
    #[arg(long, short, conflicts_with = "format")]
    long: bool,
    /// Print this for a key, value or header that is null; without it nothing, and null with --long
    #[arg(long, value_name = "TEXT")]
    null: Option<String>,
}

/// Parses one argument. Other tools take a format after `-f`.
fn topics(text: &str) -> Result<Places, String> {
    if text.contains('%') {
        return Err(
            "no topic has % in its name; --format says how to print records, and -f waits for new \
             ones"
                .to_owned(),
        );
    }
    places(text)
}

impl Consume {
    pub fn run(self) -> Result<()> {
        acl::note_purpose(Operation::Read);
        let places = [self.offset, self.until].into_iter().flatten();
        for hint in places.filter_map(seconds_hint) {
            eprintln!("tidelog: {hint}");
        }
        output::run(async move {
            let interrupt = Interrupt::listen(self.group.is_some())?;
            let mut reader = tokio::select! {
                reader = Reader::begin(&self) => reader?,
                () = interrupt.pressed() => return Ok(()),
            };
            let mut printer = Printer::new(&self);
            let ended = reader.read(&interrupt, &mut printer).await;
            let next = reader.next().clone();
            reader.close().await;
            let ended = ended?;
            if let (Ended::LeftOut, Some(group)) = (ended, &self.group) {
                eprintln!(
                    "tidelog: the other members of group {group:?} read all partitions; \
                     `tidelog group describe {group}` shows them"
                );
            }
            printer.finish(ended, &next);
            Ok(())
        })
    }
}

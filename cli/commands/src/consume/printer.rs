//! Prints and counts records, and prints a final summary.

use super::decode::Decoder;
use super::format::{Format, Style};
use super::reader::StopReason;
use super::{Consume, bounds::Offsets};
use anyhow::Result;
use std::io::{BufWriter, IsTerminal, Write, stderr, stdout};
use tidelog_client::Fetched;

/// With more partitions than this, the summary does not list a resume command for each.
const SHOWN_MAX: usize = 4;

pub struct Printer<'a> {
    args: &'a Consume,
    style: Style<'a>,
    long: Option<Format>,
    out: BufWriter<std::io::Stdout>,
    decoder: Decoder,
    count: u64,
}

impl<'a> Printer<'a> {
    pub fn new(args: &'a Consume, decoder: Decoder) -> Printer<'a> {
        let null = if args.long { "null" } else { "" };
        Printer {
            args,
            style: Style {
                null: args.null.as_deref().unwrap_or(null),
                on_terminal: stdout().is_terminal(),
            },
            long: args.long.then(Format::long),
            out: BufWriter::with_capacity(64 << 10, stdout()),
            decoder,
            count: 0,
        }
    }

    pub fn is_done(&self) -> bool {
        self.args.max_records.is_some_and(|max| self.count >= max)
    }

    /// Prints the records before `end` and flushes the output. Returns the offset of the first
    /// record not printed, and the error if the schema registry failed for that record.
    pub async fn print(
        &mut self,
        fetched: &Fetched,
        end: Option<i64>,
    ) -> Result<(i64, Result<()>)> {
        let (mut next, mut outcome) = (fetched.next_offset, Ok(()));
        for record in &fetched.records {
            if self.is_done() || end.is_some_and(|end| record.offset >= end) {
                next = record.offset;
                break;
            }
            let decoded = match self.decoder.decode(record).await {
                Ok(decoded) => decoded,
                Err(error) => {
                    (next, outcome) = (record.offset, Err(error));
                    break;
                }
            };
            if self.args.target.json() {
                self.style.write_json(&mut self.out, record, &decoded)?;
            } else {
                let format = self.long.as_ref().unwrap_or(&self.args.format);
                format.write(&mut self.out, record, &decoded, self.style)?;
            }
            self.count += 1;
        }
        self.out.flush()?;
        Ok((next, outcome))
    }

    /// On a terminal, prints the record count and how to resume. Fails if records could not be
    /// decoded.
    pub fn finish(&self, ended: StopReason, next: &Offsets) -> Result<()> {
        if self.style.on_terminal && stderr().is_terminal() {
            eprintln!("{}", summary(self.count, ended, self.args, next));
        }
        self.decoder.finish()
    }
}

fn summary(count: u64, ended: StopReason, args: &Consume, next: &Offsets) -> String {
    let records = match count {
        1 => "1 record".to_owned(),
        _ => format!("{count} records"),
    };
    if ended != StopReason::Interrupted || next.is_empty() {
        return records;
    }
    if let Some(group) = &args.group {
        return format!("{records}; the next member of group {group:?} resumes from here");
    }
    if next.len() > SHOWN_MAX {
        return format!("{records}; use --group NAME to resume where you stopped");
    }
    let follow = if args.follow { " --follow" } else { "" };
    let mut text = format!("{records}; to resume from here:");
    for (topic_partition, next) in next {
        let (topic, partition) = (&topic_partition.topic, topic_partition.partition);
        text += "\n  tidelog consume ";
        text += &format!("{topic} --partition {partition} --offset {next}{follow}");
    }
    text
}

#[cfg(test)]
mod tests {
    use super::*;
    use clap::Parser;
    use tidelog_client::TopicPartition;

    #[derive(Parser)]
    struct Line {
        #[command(flatten)]
        consume: Consume,
    }

    #[test]
    fn the_summary_shows_how_to_resume_after_an_interrupt() {
        let summary_for = |line: &str, ended, partitions| {
            let args = Line::parse_from(line.split(' ')).consume;
            let offsets = (0..partitions).map(|p| (TopicPartition::new("t", p), i64::from(p) + 7));
            summary(12, ended, &args, &offsets.collect())
        };
        let stopped = StopReason::Interrupted;
        assert_eq!(summary_for("consume t", StopReason::Done, 1), "12 records");
        let next = "12 records; to resume from here:\n  tidelog consume t --partition 0 --offset 7";
        assert_eq!(summary_for("consume t", stopped, 1), next);
        let two = summary_for("consume t -f", stopped, 2);
        assert!(two.ends_with("--partition 1 --offset 8 --follow"), "{two}");
        assert_eq!(summary_for("consume t", stopped, 0), "12 records");
        assert!(summary_for("consume t", stopped, 50).contains("--group NAME"));
        assert!(summary_for("consume t -g g", stopped, 1).contains("group \"g\" resumes"));
    }
}

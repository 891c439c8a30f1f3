//! Prints and counts records, and prints a final summary.

use super::format::{Format, Style};
use super::reader::Ended;
use super::{Consume, ends::Offsets};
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
    count: u64,
}

impl<'a> Printer<'a> {
    pub fn new(args: &'a Consume) -> Printer<'a> {
        let null = if args.long { "null" } else { "" };
        Printer {
            args,
            style: Style {
                null: args.null.as_deref().unwrap_or(null),
                on_terminal: stdout().is_terminal(),
            },
            long: args.long.then(Format::long),
            out: BufWriter::with_capacity(64 << 10, stdout()),
            count: 0,
        }
    }

    pub fn is_done(&self) -> bool {
        self.args.max_records.is_some_and(|max| self.count >= max)
    }

    /// Prints the records before `end` and flushes the output. Returns the offset of the first
    /// record not printed.
    pub fn print(&mut self, fetched: &Fetched, end: Option<i64>) -> Result<i64> {
        let mut next = fetched.next_offset;
        for record in &fetched.records {
            if self.is_done() || end.is_some_and(|end| record.offset >= end) {
                next = record.offset;
                break;
            }
            if self.args.target.json() {
                self.style.write_json(&mut self.out, record)?;
            } else {
                let format = self.long.as_ref().unwrap_or(&self.args.format);
                format.write(&mut self.out, record, self.style)?;
            }
            self.count += 1;
        }
        self.out.flush()?;
        Ok(next)
    }

    /// On a terminal, prints the record count and how to resume.
    pub fn finish(&self, ended: Ended, next: &Offsets) {
        if self.style.on_terminal && stderr().is_terminal() {
            eprintln!("{}", summary(self.count, ended, self.args, next));
        }
    }
}

fn summary(count: u64, ended: Ended, args: &Consume, next: &Offsets) -> String {
    let records = match count {
        1 => "1 record".to_owned(),
        _ => format!("{count} records"),
    };
    if ended != Ended::Interrupted || next.is_empty() {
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
    for (place, next) in next {
        let (topic, partition) = (&place.topic, place.partition);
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
    fn who_stops_is_told_how_to_go_on() {
        let said = |line: &str, ended, partitions| {
            let args = Line::parse_from(line.split(' ')).consume;
            let places = (0..partitions).map(|p| (TopicPartition::new("t", p), i64::from(p) + 7));
            summary(12, ended, &args, &places.collect())
        };
        let stopped = Ended::Interrupted;
        assert_eq!(said("consume t", Ended::Done, 1), "12 records");
        let next = "12 records; to resume from here:\n  tidelog consume t --partition 0 --offset 7";
        assert_eq!(said("consume t", stopped, 1), next);
        let two = said("consume t -f", stopped, 2);
        assert!(two.ends_with("--partition 1 --offset 8 --follow"), "{two}");
        assert_eq!(said("consume t", stopped, 0), "12 records");
        assert!(said("consume t", stopped, 50).contains("--group NAME"));
        assert!(said("consume t -g g", stopped, 1).contains("group \"g\" resumes"));
    }
}

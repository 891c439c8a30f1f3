//! Tracks the outcome of each line, and works out how a second run can resume without duplicates.

use super::line_set::LineSet;
use std::collections::VecDeque;
use std::ops::Range;
use tidelog_client::{Deliveries, Delivery, Error};

/// A set with more ranges than this is not listed.
const PIECES_MAX: usize = 8;

/// The delivery state of the lines of a run.
pub struct Written {
    wanted: LineSet,
    /// Lines that were written or held no record.
    done: LineSet,
    on_their_way: Deliveries,
    /// The line numbers of `in_flight`, in the same order.
    lines: VecDeque<Range<u64>>,
    refused: Option<Refused>,
    /// The number of lines that failed because of their own content.
    blamed: u64,
}

/// A line that was not written.
#[derive(Debug, Clone)]
pub struct Refused {
    pub line: u64,
    pub error: Error,
}

impl Refused {
    /// Whether the line itself caused the error.
    pub fn is_to_blame(&self) -> bool {
        self.error.blames_record()
    }
}

impl Written {
    pub fn new(wanted: LineSet) -> Written {
        Written {
            wanted,
            done: LineSet::default(),
            on_their_way: Deliveries::default(),
            lines: VecDeque::new(),
            refused: None,
            blamed: 0,
        }
    }

    /// Marks a line that holds no record as done.
    pub fn skip(&mut self, line: u64) {
        self.done.insert(line..line + 1);
    }

    pub fn sent(&mut self, line: u64, delivery: Delivery) {
        self.on_their_way.push(delivery);
        self.follow(line);
    }

    fn follow(&mut self, line: u64) {
        match self.lines.back_mut() {
            Some(last) if last.end == line => last.end += 1,
            _ => self.lines.push_back(line..line + 1),
        }
    }

    /// Collects the outcomes of completed deliveries.
    pub fn look(&mut self) {
        while let Some((records, outcome)) = self.on_their_way.next_known() {
            self.note(records, &outcome);
        }
    }

    /// Applies `outcome` to the next `records` lines.
    fn note(&mut self, mut records: u64, outcome: &Result<(), Error>) {
        while records > 0
            && let Some(next) = self.lines.front_mut()
        {
            let end = next.end.min(next.start + records);
            let lines = next.start..end;
            records -= end - next.start;
            next.start = end;
            if next.is_empty() {
                self.lines.pop_front();
            }
            match outcome {
                Ok(()) => self.done.insert(lines),
                Err(error) => self.refuse(lines.start, error),
            }
        }
    }

    /// Keeps the first failure, unless a later line is its actual cause.
    fn refuse(&mut self, line: u64, error: &Error) {
        self.blamed += u64::from(error.blames_record());
        let known = self.refused.as_ref();
        if known.is_none_or(|known| !known.is_to_blame() && error.blames_record()) {
            let error = error.clone();
            self.refused = Some(Refused { line, error });
        }
    }

    pub fn refused(&self) -> Option<&Refused> {
        self.refused.as_ref()
    }

    /// The message for a run that ended early: how many records were written, and how to resume.
    pub fn advice(&self, written_records: u64) -> String {
        let mut twice: u64 = self.lines.iter().map(|range| range.end - range.start).sum();
        let mut left = self.wanted.without(&self.done);
        if left.pieces() > PIECES_MAX {
            let before = LineSet::from(left.first().unwrap_or(1));
            let earlier = self.wanted.without(&before);
            twice += self.done.without(&earlier).count();
            left = self.wanted.without(&earlier);
        }
        let again = format!("writes up to {} again", count(twice, "record"));
        let go_on = match (option(&left), twice) {
            (None, 0) => None,
            (None, _) => Some(format!("another run {again}")),
            (Some(option), 0) => Some(format!("resume with {option}")),
            (Some(option), _) => Some(format!("resume with {option}, which {again}")),
        };
        let written = count(written_records, "record");
        match (go_on, self.without_refused(&left)) {
            (None, None) => format!("{written} written"),
            (Some(go_on), None) => format!("{written} written; {go_on}"),
            (None, Some(without)) => format!("{written} written; resume {without}"),
            (Some(go_on), Some(without)) => format!("{written} written; {go_on}, or {without}"),
        }
    }

    /// How to resume without the offending line. `None` if there are several, because more may
    /// follow.
    fn without_refused(&self, left: &LineSet) -> Option<String> {
        let line = self.refused.as_ref().filter(|_| self.blamed == 1)?.line;
        let mut this = LineSet::default();
        this.insert(line..line + 1);
        let option = option(&left.without(&this))?;
        Some(format!("without line {line} with {option}"))
    }
}

/// The option that selects these lines; `None` for all lines.
fn option(lines: &LineSet) -> Option<String> {
    match lines.first() {
        Some(1) if lines.pieces() == 1 && *lines == LineSet::from(1) => None,
        Some(first) if *lines == LineSet::from(first) => {
            Some(format!("--skip-lines {}", first - 1))
        }
        _ => Some(format!("--lines {lines}")),
    }
}

/// `1 record`, `2 records`.
pub fn count(number: u64, what: &str) -> String {
    let plural = if number == 1 { "" } else { "s" };
    format!("{number} {what}{plural}")
}

#[cfg(test)]
mod tests {
    use super::*;

    /// A run that has sent `lines`.
    fn run(wanted: &str, lines: Range<u64>) -> Written {
        let mut written = Written::new(wanted.parse().unwrap());
        lines.for_each(|line| written.follow(line));
        written
    }

    fn too_large() -> Result<(), Error> {
        Err(Error::RecordTooLarge {
            bytes: 5,
            limit: 4,
            setting: "buffer_bytes",
        })
    }

    #[test]
    fn a_second_run_goes_on_with_what_is_not_written() {
        let mut written = run("1-", 1..8);
        written.note(5, &Ok(()));
        assert_eq!(
            written.advice(5),
            "5 records written; resume with --skip-lines 5, which writes up to 2 records again"
        );
        written.note(1, &too_large());
        written.note(1, &Ok(()));
        assert_eq!(
            written.advice(6),
            "6 records written; resume with --lines 6,8-, or without line 6 with --skip-lines 7"
        );
        assert_eq!(written.refused().map(|refused| refused.line), Some(6));
    }

    #[test]
    fn lines_that_were_left_out_stay_so() {
        let mut written = run("3,5-9", 3..4);
        written.skip(5);
        written.follow(6);
        written.note(2, &Ok(()));
        assert_eq!(
            written.advice(2),
            "2 records written; resume with --lines 7-9"
        );
    }

    #[test]
    fn the_line_to_blame_is_told_of_and_not_its_neighbours() {
        let mut written = run("1-", 1..4);
        let closed = Err(Error::Closed);
        written.note(1, &closed);
        written.note(1, &too_large());
        written.note(1, &closed);
        let refused = written.refused().unwrap();
        assert!(refused.line == 2 && refused.is_to_blame());
        assert_eq!(
            written.advice(0),
            "0 records written; resume without line 2 with --lines 1,3-"
        );
        written.follow(4);
        written.note(1, &too_large());
        assert_eq!(written.advice(0), "0 records written");
    }

    #[test]
    fn many_pieces_are_not_listed() {
        let mut written = run("1-", 1..101);
        for _ in 0..50 {
            written.note(1, &Ok(()));
            written.note(1, &Err(Error::Closed));
        }
        assert_eq!(
            written.advice(50),
            "50 records written; resume with --skip-lines 1, which writes up to 49 records again"
        );
    }
}
